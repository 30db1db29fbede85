//! The decision about one StreamsGroupHeartbeat.

use tarn_metadata::group_config::StreamsSettings;
use tarn_wire::messages::StreamsGroupHeartbeatResponse;
use tarn_wire::messages::create_topics_request::CreatableTopic;
use tarn_wire::messages::streams_group_heartbeat_response::{Status, TaskIds};
use tarn_wire::{ErrorCode, Str};

use super::assignment::Peer;
use super::assignor::{self, Candidate, Work};
use super::group::{Resolved, StreamsGroup};
use super::layout::{NotReady, summary};
use super::records::Inputs;
use super::request::{Heartbeat, JOIN, LEAVE, member_bytes};
use super::tasks::{Tasks, task_ids};
use crate::managed::{GroupError, Turn};

/// The conditions that a response reports, with their codes.
#[derive(Clone, Copy)]
enum Condition {
    StaleTopology = 0,
    MissingSourceTopics = 1,
    IncorrectlyPartitionedTopics = 2,
    MissingInternalTopics = 3,
    ShutdownApplication = 4,
    AssignmentDelayed = 5,
}

impl Condition {
    fn status(self, detail: impl Into<Str>) -> Status {
        Status {
            status_code: self as i8,
            status_detail: detail.into(),
            ..Default::default()
        }
    }
}

/// The result of a StreamsGroupHeartbeat.
#[derive(Debug)]
pub struct StreamsHeartbeat {
    /// The response.
    pub response: StreamsGroupHeartbeatResponse,
    /// Internal topics that the broker should create on behalf of the caller.
    pub missing_topics: Vec<CreatableTopic>,
}

impl StreamsHeartbeat {
    /// Adds the reasons why topics could not be created to the status of the response.
    pub fn report_creation_problems(&mut self, problems: &[String]) {
        let mut statuses = self.response.status.iter_mut().flatten();
        let missing = statuses.find(|it| it.status_code == Condition::MissingInternalTopics as i8);
        if let Some(Status { status_detail, .. }) = missing.filter(|_| !problems.is_empty()) {
            *status_detail =
                format!("{status_detail}; creation failed: {}", summary(problems)).into();
        }
    }
}

impl StreamsGroup {
    pub(crate) fn heartbeat(
        &mut self,
        beat: &Heartbeat,
        turn: &mut Turn<'_>,
    ) -> Result<StreamsHeartbeat, GroupError> {
        turn.check_lengths(beat.strings())?;
        self.check_member(beat, turn)?;
        self.check_size(beat, turn)?;
        self.check_topology(beat, turn)?;
        let id = &beat.member_id;
        if beat.shutdown && self.shutdown_by.is_none() {
            tracing::info!(group = %turn.group_id, member = %id, "a member requests a shutdown");
            self.shutdown_by = Some(id.clone());
        }
        let mut response = StreamsGroupHeartbeatResponse {
            member_id: id.clone(),
            member_epoch: LEAVE,
            status: Some(Vec::new()),
            ..Default::default()
        };
        if beat.epoch == LEAVE {
            self.remove(id, turn);
            return Ok(StreamsHeartbeat {
                response,
                missing_topics: Vec::new(),
            });
        }
        let settings = turn
            .config
            .defaults
            .streams_settings(turn.image, turn.group_id);
        self.update_member(beat, settings, turn);
        let delay = self.update_target(settings, turn);
        let epoch_before = self.state.members[id].current.epoch;
        let changed = self.reconcile(id, beat.owned.as_ref(), turn);

        let current = &self.state.members[id].current;
        // A member that missed a response shows it by its epoch or by the tasks that it reports.
        let is_behind = beat.epoch == JOIN || beat.epoch != epoch_before;
        if changed
            || is_behind
            || beat
                .owned
                .as_ref()
                .is_some_and(|it| !current.assigned.equals(it))
        {
            response.active_tasks = Some(task_ids!(TaskIds, current.assigned.active.keys()));
            response.standby_tasks = Some(task_ids!(TaskIds, &current.assigned.standby));
            response.warmup_tasks = Some(Vec::new());
        }
        response.member_epoch = current.epoch;
        response.heartbeat_interval_ms = settings.heartbeat_interval_ms;
        response.status = Some(self.statuses(id, delay));
        response.endpoint_information_epoch = self.endpoints_epoch();
        if response.endpoint_information_epoch != beat.endpoints_epoch {
            response.partitions_by_user_endpoint = Some(self.endpoints());
        }
        let missing_topics = match self.resolved.as_ref().map(|it| &it.layout) {
            Some(Err(NotReady::MissingInternal(topics))) => topics.clone(),
            _ => Vec::new(),
        };
        Ok(StreamsHeartbeat {
            response,
            missing_topics,
        })
    }

    fn check_member(&self, beat: &Heartbeat, turn: &Turn<'_>) -> Result<(), GroupError> {
        let (id, max_size) = (&beat.member_id, turn.config.defaults.streams.max_size);
        let Some(member) = self.state.members.get(id) else {
            return match beat.epoch {
                JOIN if self.state.members.len() < max_size => Ok(()),
                JOIN => Err(GroupError::new(
                    ErrorCode::GROUP_MAX_SIZE_REACHED,
                    format!("The group already has {max_size} members (group.streams.max.size)."),
                )),
                _ => Err(GroupError::new(
                    ErrorCode::UNKNOWN_MEMBER_ID,
                    format!("Group {} has no member {id}.", turn.group_id),
                )),
            };
        };
        let current = &member.current;
        let missed_response = beat.epoch == current.previous_epoch
            && beat
                .owned
                .as_ref()
                .is_some_and(|owned| current.assigned.includes(owned));
        let is_current = beat.epoch == current.epoch || missed_response;
        // Without a topology, its record was corrupt; the member sends it again when it rejoins.
        if beat.epoch <= JOIN || (is_current && self.state.topology.is_some()) {
            return Ok(());
        }
        let message = format!(
            "The member has epoch {}, not {}. It must give up its tasks and rejoin.",
            current.epoch, beat.epoch
        );
        Err(GroupError::new(ErrorCode::FENCED_MEMBER_EPOCH, message))
    }

    /// Rejects a member that is new or grows if the group would exceed `group.max.bytes`.
    fn check_size(&self, beat: &Heartbeat, turn: &Turn<'_>) -> Result<(), GroupError> {
        let (id, members) = (&beat.member_id, &self.state.members);
        let old = members.get(id).map(|it| &it.metadata);
        let before = old.map_or(0, |it| member_bytes(id, it));
        let growth = member_bytes(id, &beat.apply_to(old)).saturating_sub(before);
        let all = members
            .iter()
            .map(|(id, it)| member_bytes(id, &it.metadata));
        let max = turn.config.group_bytes_max;
        if growth == 0 || beat.epoch == LEAVE || all.sum::<usize>() + growth <= max {
            return Ok(());
        }
        let message = format!("The members of the group exceed {max} bytes (group.max.bytes).");
        Err(GroupError::new(ErrorCode::GROUP_MAX_SIZE_REACHED, message))
    }

    /// Compares the heartbeat with the topology, after applying that to the latest metadata.
    fn check_topology(&mut self, beat: &Heartbeat, turn: &Turn<'_>) -> Result<(), GroupError> {
        let stored = self.state.topology.as_ref();
        if let Some((stored, sent)) = stored.zip(beat.topology.as_ref())
            && sent.epoch >= stored.epoch
            && sent != stored
        {
            return Err(GroupError::invalid(
                "The topology differs from that of the group. Delete the group or use another \
                 application.id; topology updates are not supported.",
            ));
        }
        let Some(topology) = stored
            .or(beat.topology.as_ref())
            .filter(|_| beat.epoch != LEAVE)
        else {
            return Ok(());
        };
        if self
            .resolved
            .as_ref()
            .is_none_or(|it| it.image_offset < turn.topics_changed_at)
        {
            self.resolved = Some(Resolved::new(topology, turn.image));
            self.endpoints_epoch = None;
        }
        let (Some(layout), Some(owned)) = (self.layout(), &beat.owned) else {
            return Ok(());
        };
        // A member may still hold a task of a topic that was recreated with fewer partitions.
        let member = self.state.members.get(&beat.member_id);
        let known = |task| layout.contains(task) || member.is_some_and(|it| it.current.holds(task));
        match owned
            .active
            .iter()
            .chain(&owned.standby)
            .find(|task| !known(task))
        {
            Some(task) => Err(GroupError::invalid(format!(
                "The topology has no task {:.300}_{}.",
                task.subtopology.as_str(),
                task.partition
            ))),
            None => Ok(()),
        }
    }

    /// Stores what the heartbeat changes, and starts a new group epoch if there is anything.
    fn update_member(&mut self, beat: &Heartbeat, settings: StreamsSettings, turn: &mut Turn<'_>) {
        let (id, state) = (&beat.member_id, &mut self.state);
        if state.members.is_empty() {
            self.delayed_until_ms = turn.now_ms + i64::from(settings.initial_rebalance_delay_ms);
        }
        self.sessions
            .set(id, turn.now_ms + i64::from(settings.session_timeout_ms));
        let old = state.members.get(id).map(|it| &it.metadata);
        let metadata = beat.apply_to(old);
        let changed = old != Some(&metadata);
        if changed {
            state.set_metadata(id, metadata, turn);
            self.endpoints_epoch = None;
        }
        if let (None, Some(topology)) = (&state.topology, &beat.topology) {
            state.set_topology(topology.clone(), turn);
        }
        let inputs = Inputs {
            metadata_hash: self.resolved.as_ref().map_or(0, |it| it.hash),
            ready: self.layout().is_some(),
            standby_replicas: settings.num_standby_replicas,
        };
        if changed || inputs != self.state.inputs {
            self.state.set_inputs(inputs, turn);
        }
    }

    /// Computes the target assignment of the group epoch, or returns the config that delays it.
    fn update_target(
        &mut self,
        settings: StreamsSettings,
        turn: &mut Turn<'_>,
    ) -> Option<&'static str> {
        let state = &self.state;
        if state.target_epoch >= state.epoch {
            return None;
        }
        if turn.now_ms < self.delayed_until_ms {
            return Some("streams.initial.rebalance.delay.ms");
        }
        let since_ms = turn.now_ms.saturating_sub(state.target_ms);
        if (0..settings.assignment_interval_ms.into()).contains(&since_ms) {
            return Some("streams.assignment.interval.ms");
        }
        let members = state.members.values().map(|it| Candidate {
            process: &it.metadata.process_id,
            previous: &it.target,
        });
        let mut work = Vec::new();
        if let Some((topology, layout)) = state.topology.as_ref().zip(self.layout()) {
            work.extend(topology.subtopologies.iter().map(|it| Work {
                subtopology: &it.subtopology_id,
                tasks: layout.tasks[&it.subtopology_id],
                stateful: !it.state_changelog_topics.is_empty(),
            }));
        }
        let standbys = usize::try_from(settings.num_standby_replicas).unwrap_or(0);
        let targets = assignor::assign(&Vec::from_iter(members), &work, standbys);
        self.state.set_targets(targets, turn);
        None
    }

    /// Moves a member one step toward its target. Returns whether its tasks have changed.
    fn reconcile(&mut self, id: &Str, owned: Option<&Tasks>, turn: &mut Turn<'_>) -> bool {
        let member = &self.state.members[id];
        let others = self.state.members.iter().filter(|(other, _)| *other != id);
        let peers = others.map(|(_, peer)| Peer {
            assignment: &peer.current,
            same_process: peer.metadata.process_id == member.metadata.process_id,
        });
        let target = (self.state.target_epoch, &member.target);
        let Some(next) = member.current.step(target, owned, peers) else {
            return false;
        };
        let changed = next.assigned != member.current.assigned;
        self.state.set_current(id, next, turn);
        self.watch_revocation(id, turn.now_ms);
        if changed {
            self.endpoints_epoch = None;
        }
        changed
    }

    fn statuses(&self, id: &Str, delay: Option<&str>) -> Vec<Status> {
        let own = self.state.members[id].metadata.topology_epoch;
        let stale = self
            .state
            .topology
            .as_ref()
            .filter(|it| own < it.epoch)
            .map(|it| {
                let detail = format!(
                    "the member has topology epoch {own}, the group {}",
                    it.epoch
                );
                Condition::StaleTopology.status(detail)
            });
        let delayed = delay.map(|key| {
            Condition::AssignmentDelayed.status(format!("the assignment waits for {key}"))
        });
        let not_ready = self
            .resolved
            .as_ref()
            .and_then(|it| it.layout.as_ref().err());
        let not_ready = not_ready.map(|reason| {
            let condition = match reason {
                NotReady::MissingSources(_) => Condition::MissingSourceTopics,
                NotReady::MissingInternal(_) => Condition::MissingInternalTopics,
                NotReady::NotCopartitioned(_)
                | NotReady::WrongCount { .. }
                | NotReady::TooManyTasks(_) => Condition::IncorrectlyPartitionedTopics,
            };
            condition.status(reason.to_string())
        });
        let shutdown = self.shutdown_by.as_ref().map(|member| {
            let detail = format!("member {member} failed and asked the application to shut down");
            Condition::ShutdownApplication.status(detail)
        });
        [stale, delayed, not_ready, shutdown]
            .into_iter()
            .flatten()
            .collect()
    }
}
