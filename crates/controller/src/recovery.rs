//! Offline recovery of a metadata quorum that has permanently lost its majority.
//!
//! The whole change is one snapshot, written atomically, that names this node as the only voter. It
//! lies far beyond the old log, so every node replaces its own log with it, and nothing that the
//! lost majority may have issued (offsets, epochs, producer ids) is issued again.
//!
//! Brokers keep a copy of the metadata too, which can be later than that of every surviving
//! controller, and they act on it: for example, they delete the segments that it has in the bucket.
//! So the snapshot is made from the latest copy of all kept nodes (C-10).

mod partitions;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use tarn_client::HostPort;
use tarn_metadata::{Image, METADATA_VERSION, Record, Replay};
use tarn_raft::{LogEnd, Voters};
use tarn_types::{NodeId, now_ms};
use tarn_wire::Str;

use crate::journal::Journal;
use crate::quorum::voter_records::{self, this_voter};
use crate::quorum_state::QuorumStateFile;
use crate::{ControllerError, Settings, snapshot};

pub use partitions::Outcome;

/// Margins over what the lost majority may have issued without this node.
const OFFSET_MARGIN: i64 = 1_000_000_000;
const EPOCH_MARGIN: i32 = 10_000;
const PRODUCER_ID_MARGIN: i64 = 10_000_000;

/// Why the quorum is not recovered.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The metadata log cannot be read.
    #[error(transparent)]
    Storage(#[from] ControllerError),
    /// This node cannot become a voter.
    #[error("run this on a node with `controller` in process.roles and a controller listener")]
    NotController,
    /// There is nothing to recover from.
    #[error("this node has no cluster metadata")]
    Empty,
    /// Probably a typing error.
    #[error("--lost lists {0}, which is not another node of this cluster")]
    UnknownNode(NodeId),
    /// An election works, and loses nothing.
    #[error("a majority of the voters remains, so no recovery is needed; start those voters")]
    HasMajority,
    /// Probably a typing error.
    #[error("--discard-metadata lists {0}, which is not another kept node of this cluster")]
    NotKept(NodeId),
}

/// What the operator says about the other nodes.
#[derive(Debug, Default)]
pub struct Survey {
    /// The nodes that are removed.
    pub lost: BTreeSet<NodeId>,
    /// The directories that have the metadata logs of other nodes.
    pub copies: BTreeMap<NodeId, PathBuf>,
    /// The kept nodes that may discard their metadata, even if it is later.
    pub discarded: BTreeSet<NodeId>,
}

/// Partition indexes by outcome and topic.
pub type Outcomes = BTreeMap<Outcome, BTreeMap<Str, Vec<i32>>>;

/// A planned recovery. Nothing changes before [`Recovery::execute`].
#[derive(Debug)]
pub struct Recovery {
    /// The node that has the latest metadata.
    pub latest: NodeId,
    /// The last offset of its metadata log.
    pub last_offset: i64,
    /// The kept nodes that may have later metadata. There must be none for [`Recovery::execute`].
    pub unread: BTreeSet<NodeId>,
    /// The other nodes of the cluster, lost or not, with their addresses.
    pub others: BTreeMap<NodeId, Vec<HostPort>>,
    /// What is left of each partition.
    pub partitions: Outcomes,
    dir: PathBuf,
    image: Image,
    voters: Voters,
}

impl Recovery {
    /// Plans a cluster without the lost nodes. The caller holds the locks of the directories.
    pub fn plan(settings: &Settings, survey: &Survey) -> Result<Self, RecoveryError> {
        if !settings.is_controller || settings.endpoints.is_empty() {
            return Err(RecoveryError::NotController);
        }
        let Survey {
            lost,
            copies,
            discarded,
        } = survey;
        let own = Stored::load(settings, settings.me(), &settings.metadata_dir)?;
        if own.image.feature(METADATA_VERSION) == 0 {
            return Err(RecoveryError::Empty);
        }
        let (dir, mut highest_epoch) = (own.dir.clone(), own.highest_epoch);
        let mut latest = own;
        for (node, path) in copies {
            let copy = Stored::load(settings, *node, path)?;
            highest_epoch = highest_epoch.max(copy.highest_epoch);
            // As in an election, the epoch counts before the offset.
            if copy.end > latest.end {
                latest = copy;
            }
        }
        let others = others(settings, &latest.image, &latest.voters);
        if let Some(id) = lost.iter().find(|id| !others.contains_key(id)) {
            return Err(RecoveryError::UnknownNode(*id));
        }
        if latest.voters.ids().difference(lost).count() > latest.voters.len() / 2 {
            return Err(RecoveryError::HasMajority);
        }
        let mut unread = BTreeSet::from_iter(others.keys().copied());
        unread.retain(|id| !lost.contains(id));
        if let Some(id) = discarded.difference(&unread).next() {
            return Err(RecoveryError::NotKept(*id));
        }
        unread.retain(|id| !copies.contains_key(id) && !discarded.contains(id));
        let (records, partitions) = records_without(&latest.image, lost);
        let epoch = highest_epoch.saturating_add(EPOCH_MARGIN);
        let recovered = Image::default().apply(&records, latest.end.offset + OFFSET_MARGIN, epoch);
        Ok(Recovery {
            latest: latest.node,
            last_offset: latest.end.offset - 1,
            unread,
            others,
            partitions,
            dir,
            image: recovered.map_err(ControllerError::from)?.0,
            voters: Voters::Dynamic(BTreeMap::from([(settings.me(), this_voter(settings))])),
        })
    }

    /// Writes the snapshot, which takes effect at the next start, and returns its path.
    pub fn execute(&self) -> Result<PathBuf, ControllerError> {
        let end = snapshot::write(&self.dir, &self.image, &self.voters, now_ms())?;
        Ok(self.dir.join(snapshot::name(end)))
    }
}

/// The image as records, edited in place so that those that depend on a partition still follow it.
fn records_without(image: &Image, lost: &BTreeSet<NodeId>) -> (Vec<Record>, Outcomes) {
    let (mut records, mut outcomes) = (image.to_records(), Outcomes::new());
    records.retain(|record| {
        !matches!(record, Record::RegisterBroker(it) if lost.contains(&NodeId(it.broker_id)))
    });
    for record in &mut records {
        match record {
            Record::RegisterBroker(broker) => broker.fenced = true,
            Record::ProducerIds(ids) => {
                ids.next_producer_id = ids.next_producer_id.saturating_add(PRODUCER_ID_MARGIN);
            }
            Record::Partition(record) => {
                let index = record.partition_id;
                if let Some(topic) = image.topic_by_id(&record.topic_id)
                    && let Some(before) = topic.partition(index)
                {
                    let (mut after, outcome) =
                        partitions::without(image, &topic.name, before, lost);
                    after.leader_epoch = after.leader_epoch.plus(EPOCH_MARGIN);
                    after.partition_epoch = after.partition_epoch.saturating_add(EPOCH_MARGIN);
                    *record = after.to_record(topic.id, index);
                    let topics = outcomes.entry(outcome).or_default();
                    topics.entry(topic.name.clone()).or_default().push(index);
                }
            }
            _ => {}
        }
    }
    records.extend(image.archive_recovery(now_ms()).map(Record::from));
    (records, outcomes)
}

/// Everything in the metadata log of one node, whose tail the majority may have committed.
struct Stored {
    node: NodeId,
    dir: PathBuf,
    image: Image,
    voters: Voters,
    end: LogEnd,
    /// It includes the elections that have left no record.
    highest_epoch: i32,
}

impl Stored {
    fn load(settings: &Settings, node: NodeId, path: &Path) -> Result<Stored, ControllerError> {
        let mut at_path = settings.clone();
        path.clone_into(&mut at_path.metadata_dir);
        let journal = Journal::open(&at_path, now_ms())?;
        let base = snapshot::load_newest(journal.dir())?.unwrap_or_default();
        let (mut replay, mut voters) = (Replay::new(base.image), base.voters);
        let end = journal.history().end().max(base.end);
        if end > base.end {
            journal.replay(base.end.offset..end.offset, &mut replay)?;
            let newest = journal.voters(base.end.offset)?.pop();
            voters = newest.map(|(_, voters)| voters).or(voters);
        }
        let state = QuorumStateFile::new(journal.dir());
        // The operator may have edited controller.quorum.voters already.
        let mut configured = state.configured_voters()?;
        configured.extend(settings.configured_voters().ids());
        Ok(Stored {
            node,
            dir: journal.dir().to_owned(),
            image: replay.finish().0,
            voters: voters.unwrap_or(Voters::Static(configured)),
            end,
            highest_epoch: end.epoch.max(state.read()?.unwrap_or_default().epoch),
        })
    }
}

/// Whether the quorum was recovered between two ends of its log. The earlier one may be ahead of
/// the metadata that was recovered, so half of each margin counts.
fn lies_between(earlier: LogEnd, later: LogEnd) -> bool {
    later.offset - earlier.offset >= OFFSET_MARGIN / 2
        && later.epoch - earlier.epoch >= EPOCH_MARGIN / 2
}

/// Whether the quorum was ever recovered, so that the metadata may have lost changes.
pub fn was_recovered(image: &Image) -> bool {
    lies_between(LogEnd::default(), snapshot::end_of(image))
}

/// Why a node must not replace its log, which ends at `own`, by a snapshot of the leader. A
/// recovery asks only for the metadata of the nodes that it knows of and keeps.
///
/// Guards C-10.
pub(crate) fn objection(settings: &Settings, own: LogEnd, snapshot: &Image) -> Option<String> {
    let is_left_out = settings.is_broker && !snapshot.brokers().contains_key(&settings.me());
    let has_old_log = own.offset > 0 && lies_between(own, snapshot::end_of(snapshot));
    (is_left_out && has_old_log).then(|| {
        "the quorum was recovered without this node, whose metadata may be later. If that was a \
         mistake and only the recovered node has run since, stop it, restore the backup of its \
         metadata, and repeat `tarn storage recover-quorum` with --survivor for this node. \
         Otherwise move this directory away to discard the metadata, and start this node again"
            .to_owned()
    })
}

fn others(settings: &Settings, image: &Image, voters: &Voters) -> BTreeMap<NodeId, Vec<HostPort>> {
    let mut others: BTreeMap<NodeId, Vec<HostPort>> = BTreeMap::new();
    for id in voters.ids() {
        let configured = settings.voters.iter().find(|voter| voter.id == id);
        let address = match voters.voter(id) {
            Some(voter) => voter_records::address(settings, voter),
            None => configured.map(|voter| voter.address()),
        };
        others.entry(id).or_default().extend(address);
    }
    for broker in image.brokers().values() {
        let addresses = broker.endpoints.iter().map(|endpoint| HostPort {
            host: endpoint.host.clone(),
            port: endpoint.port,
        });
        others.entry(broker.id).or_default().extend(addresses);
    }
    others.remove(&settings.me());
    others
}

#[cfg(test)]
mod tests {
    use tarn_wire::Uuid;
    use tarn_wire::messages::{
        MirrorPartitionRecord, PartitionRecord, RegisterBrokerRecord, TopicRecord,
    };

    use super::*;

    #[test]
    fn only_a_broker_that_a_recovery_has_left_out_keeps_its_metadata() {
        let broker = Record::from(RegisterBrokerRecord {
            broker_id: 1,
            ..Default::default()
        });
        let recovered = (50 + OFFSET_MARGIN, 3 + EPOCH_MARGIN);
        // The node, the end of its log, the end of the snapshot, and whether the node objects.
        for (node, own, snapshot, expected) in [
            (2, (90, 4), recovered, true),
            (1, (90, 4), recovered, false),
            (2, (0, 0), recovered, false),
            (2, (90, 4), (5_000, 7), false),
            (2, (90, 4), (2 * OFFSET_MARGIN, 7), false),
            (2, recovered, (recovered.0 + 5_000, recovered.1 + 1), false),
        ] {
            let (offset, epoch) = own;
            let records = std::slice::from_ref(&broker);
            let image = Image::default().apply(records, snapshot.0, snapshot.1);
            let image = image.unwrap().0;
            let settings = Settings::single(node, "cluster", "unused");
            let objects = objection(&settings, LogEnd { epoch, offset }, &image).is_some();
            assert_eq!(objects, expected, "{node} {own:?} {snapshot:?}");
            assert_eq!(was_recovered(&image), snapshot.1 > EPOCH_MARGIN);
        }
    }

    #[test]
    fn a_partition_keeps_its_failover_and_gets_an_unused_epoch() {
        let topic_id = Uuid([1; 16]);
        let records = [
            Record::from(TopicRecord {
                name: "t".into(),
                topic_id,
                ..Default::default()
            }),
            Record::from(PartitionRecord {
                topic_id,
                partition_id: 0,
                replicas: vec![2, 1],
                isr: vec![2],
                leader: 2,
                leader_epoch: 5,
                ..Default::default()
            }),
            Record::from(MirrorPartitionRecord {
                topic_id,
                failover_epoch: 5,
                ..Default::default()
            }),
        ];
        let image = |records: &[Record]| Image::default().apply(records, 9, 1).unwrap().0;
        let (records, outcomes) = records_without(&image(&records), &BTreeSet::from([NodeId(2)]));
        let after = image(&records);
        let after = after.partition("t", 0).unwrap();
        assert_eq!(outcomes[&Outcome::OutOfSync]["t"], [0]);
        assert_eq!([&after.replicas, &after.isr], [&[NodeId(1)]; 2]);
        assert_eq!(after.leader_epoch.0, 5 + EPOCH_MARGIN);
        assert_eq!(after.mirror.failover.unwrap().epoch.0, 5);
    }
}
