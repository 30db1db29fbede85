//! The stored state of a streams group, in Kafka's records (types 17 and 19 to 23).

use std::collections::{BTreeMap, BTreeSet};

use tarn_wire::Str;
use tarn_wire::messages::streams_group_current_member_assignment_value::TaskIds as CurrentTaskIds;
use tarn_wire::messages::streams_group_metadata_value::LastAssignmentConfig;
use tarn_wire::messages::streams_group_target_assignment_member_value::TaskIds as TargetTaskIds;
use tarn_wire::messages::{
    StreamsGroupCurrentMemberAssignmentKey as CurrentKey,
    StreamsGroupCurrentMemberAssignmentValue as CurrentValue,
    StreamsGroupMemberMetadataKey as MemberKey, StreamsGroupMemberMetadataValue as MemberValue,
    StreamsGroupMetadataKey as GroupKey, StreamsGroupMetadataValue as GroupValue,
    StreamsGroupTargetAssignmentMemberKey as TargetKey,
    StreamsGroupTargetAssignmentMemberValue as TargetValue,
    StreamsGroupTargetAssignmentMetadataKey as TargetEpochKey,
    StreamsGroupTargetAssignmentMetadataValue as TargetEpochValue,
    StreamsGroupTopologyKey as TopologyKey, StreamsGroupTopologyValue as TopologyValue,
};

use super::assignment::{Assignment, Held, Progress};
use super::tasks::{Task, Tasks, expand, task_ids, task_set};
use super::topology::Topology;
use crate::managed::{Stored, Turn};

const STANDBY_REPLICAS: &str = "num.standby.replicas";
/// The epoch of a new group. Epoch 0 in a heartbeat means joining.
const FIRST_EPOCH: i32 = 1;

macro_rules! key {
    ($key:ident, $turn:expr $(, $member:expr)?) => {
        &$key {
            group_id: $turn.group_id.clone(),
            $(member_id: $member.clone(),)?
            ..Default::default()
        }
    };
}

/// The inputs of the assignor other than the members. A change starts a new group epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Inputs {
    /// Of the ids and partition counts of the topology's topics.
    pub(crate) metadata_hash: i64,
    /// Whether those topics fit the topology.
    pub(crate) ready: bool,
    pub(crate) standby_replicas: i32,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Member {
    pub(crate) metadata: MemberValue,
    pub(crate) target: Tasks,
    pub(crate) current: Assignment,
}

/// Everything about a group that survives a change of its coordinator. Each `set_` method also
/// writes the record.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct State {
    pub(crate) epoch: i32,
    pub(crate) inputs: Inputs,
    /// `None` until the first member joins.
    pub(crate) topology: Option<Topology>,
    pub(crate) target_epoch: i32,
    /// When the target assignment was computed, or 0.
    pub(crate) target_ms: i64,
    pub(crate) members: BTreeMap<Str, Member>,
}

impl Default for State {
    fn default() -> Self {
        State {
            epoch: FIRST_EPOCH,
            inputs: Inputs::default(),
            topology: None,
            target_epoch: FIRST_EPOCH,
            target_ms: 0,
            members: BTreeMap::new(),
        }
    }
}

impl State {
    pub(crate) fn restore(stored: &Stored, group: &Str) -> State {
        let mut state = State::default();
        if let Some(value) = stored.one::<GroupKey, GroupValue>() {
            let mut configs = value.last_assignment_configs.iter().flatten();
            let standbys = configs.find(|it| it.key == STANDBY_REPLICAS);
            state.epoch = value.epoch;
            state.inputs = Inputs {
                metadata_hash: value.metadata_hash,
                ready: value.validated_topology_epoch >= 0,
                standby_replicas: standbys.and_then(|it| it.value.parse().ok()).unwrap_or(-1),
            };
        }
        if let Some(value) = stored.one::<TopologyKey, TopologyValue>() {
            let topology = Topology::new(value.epoch, value.subtopologies);
            let report = |error: &_| tracing::error!(%group, %error, "skipping a stored topology");
            state.topology = topology.inspect_err(report).ok();
        }
        if let Some(value) = stored.one::<TargetEpochKey, TargetEpochValue>() {
            (state.target_epoch, state.target_ms) =
                (value.assignment_epoch, value.assignment_timestamp);
        }
        for (key, value) in stored.all::<MemberKey, MemberValue>() {
            state.member(&key.member_id).metadata = value;
        }
        for (key, value) in stored.all::<CurrentKey, CurrentValue>() {
            state.member(&key.member_id).current = read_current(&value);
        }
        for (key, value) in stored.all::<TargetKey, TargetValue>() {
            if let Some(member) = state.members.get_mut(&key.member_id) {
                member.target = Tasks {
                    active: task_set!(value.active_tasks),
                    standby: task_set!(value.standby_tasks),
                };
            }
        }
        // If a record was corrupt, a new assignment follows and no epoch goes back.
        let newest = state
            .members
            .values()
            .map(|it| it.current.epoch)
            .max()
            .unwrap_or(0);
        if state.target_epoch < newest {
            (state.target_epoch, state.epoch) = (newest, state.epoch.max(newest.saturating_add(1)));
        }
        state.epoch = state.epoch.max(state.target_epoch);
        state
    }

    fn member(&mut self, id: &Str) -> &mut Member {
        self.members.entry(id.clone()).or_default()
    }

    /// Starts the next group epoch.
    pub(crate) fn set_inputs(&mut self, inputs: Inputs, turn: &mut Turn<'_>) {
        (self.epoch, self.inputs) = (self.epoch.saturating_add(1), inputs);
        let validated = self.topology.as_ref().filter(|_| inputs.ready);
        let standbys = LastAssignmentConfig {
            key: Str::from_static(STANDBY_REPLICAS),
            value: inputs.standby_replicas.to_string().into(),
            ..Default::default()
        };
        let value = GroupValue {
            epoch: self.epoch,
            metadata_hash: inputs.metadata_hash,
            validated_topology_epoch: validated.map_or(-1, |it| it.epoch),
            last_assignment_configs: Some(vec![standbys]),
            ..Default::default()
        };
        turn.put(key!(GroupKey, turn), &value);
    }

    pub(crate) fn set_topology(&mut self, topology: Topology, turn: &mut Turn<'_>) {
        let value = TopologyValue {
            epoch: topology.epoch,
            subtopologies: topology.subtopologies.clone(),
            ..Default::default()
        };
        turn.put(key!(TopologyKey, turn), &value);
        self.topology = Some(topology);
    }

    /// Adds the member if it is new.
    pub(crate) fn set_metadata(&mut self, id: &Str, metadata: MemberValue, turn: &mut Turn<'_>) {
        turn.put(key!(MemberKey, turn, id), &metadata);
        self.member(id).metadata = metadata;
    }

    /// Stores the target assignment of the group epoch. `targets` is in the order of the members.
    pub(crate) fn set_targets(&mut self, targets: Vec<Tasks>, turn: &mut Turn<'_>) {
        for ((id, member), target) in self.members.iter_mut().zip(targets) {
            if member.target != target {
                let value = TargetValue {
                    active_tasks: task_ids!(TargetTaskIds, &target.active),
                    standby_tasks: task_ids!(TargetTaskIds, &target.standby),
                    ..Default::default()
                };
                turn.put(key!(TargetKey, turn, id), &value);
                member.target = target;
            }
        }
        (self.target_epoch, self.target_ms) = (self.epoch, turn.now_ms);
        let value = TargetEpochValue {
            assignment_epoch: self.epoch,
            assignment_timestamp: turn.now_ms,
            ..Default::default()
        };
        turn.put(key!(TargetEpochKey, turn), &value);
    }

    pub(crate) fn set_current(&mut self, id: &Str, current: Assignment, turn: &mut Turn<'_>) {
        let Assignment {
            assigned, revoking, ..
        } = &current;
        let value = CurrentValue {
            member_epoch: current.epoch,
            previous_member_epoch: current.previous_epoch,
            state: match current.progress {
                Progress::Stable => 1,
                Progress::Revoking => 2,
                Progress::Waiting => 3,
            },
            active_tasks: write_active(&assigned.active),
            standby_tasks: task_ids!(CurrentTaskIds, &assigned.standby),
            active_tasks_pending_revocation: write_active(&revoking.active),
            standby_tasks_pending_revocation: task_ids!(CurrentTaskIds, &revoking.standby),
            ..Default::default()
        };
        turn.put(key!(CurrentKey, turn, id), &value);
        self.member(id).current = current;
    }

    /// Removes a member and starts the next group epoch.
    pub(crate) fn remove(&mut self, id: &Str, turn: &mut Turn<'_>) {
        self.members.remove(id);
        turn.delete(key!(CurrentKey, turn, id));
        turn.delete(key!(TargetKey, turn, id));
        turn.delete(key!(MemberKey, turn, id));
        self.set_inputs(self.inputs, turn);
    }
}

fn write_active(active: &BTreeMap<Task, i32>) -> Vec<CurrentTaskIds> {
    let (mut lists, mut epochs) = (task_ids!(CurrentTaskIds, active.keys()), active.values());
    for list in &mut lists {
        let own = epochs.by_ref().take(list.partitions.len());
        list.assignment_epochs = Some(own.copied().collect());
    }
    lists
}

fn read_current(value: &CurrentValue) -> Assignment {
    let held = |active: &[CurrentTaskIds], standby: BTreeSet<Task>| {
        let active = active.iter().flat_map(|list| {
            let epochs = list.assignment_epochs.iter().flatten().copied();
            let epochs = epochs.chain(std::iter::repeat(value.member_epoch));
            expand(&list.subtopology_id, &list.partitions).zip(epochs)
        });
        Held {
            active: active.collect(),
            standby,
        }
    };
    Assignment {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        progress: match value.state {
            1 => Progress::Stable,
            3 => Progress::Waiting,
            // The safe reading of an unknown state: the member must report its tasks first.
            _ => Progress::Revoking,
        },
        assigned: held(&value.active_tasks, task_set!(value.standby_tasks)),
        revoking: held(
            &value.active_tasks_pending_revocation,
            task_set!(value.standby_tasks_pending_revocation),
        ),
    }
}
