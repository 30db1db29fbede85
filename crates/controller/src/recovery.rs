//! Offline recovery of a metadata quorum that has permanently lost its majority.
//!
//! The whole change is one snapshot, written atomically, that names this node as the only voter. It
//! lies far beyond the old log, so every node replaces its own log with it, and nothing that the
//! lost majority may have issued (offsets, epochs, producer ids) is issued again.

mod partitions;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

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
}

/// Partition indexes by outcome and topic.
pub type Outcomes = BTreeMap<Outcome, BTreeMap<Str, Vec<i32>>>;

/// A planned recovery. Nothing changes before [`Recovery::execute`].
#[derive(Debug)]
pub struct Recovery {
    /// The last offset of this node's metadata log.
    pub last_offset: i64,
    /// The other nodes of the cluster, lost or not, with their addresses.
    pub others: BTreeMap<NodeId, Vec<HostPort>>,
    /// What is left of each partition.
    pub partitions: Outcomes,
    dir: PathBuf,
    image: Image,
    voters: Voters,
}

impl Recovery {
    /// Plans a cluster without the `lost` nodes. The caller holds the lock of the directory.
    pub fn plan(settings: &Settings, lost: &BTreeSet<NodeId>) -> Result<Self, RecoveryError> {
        if !settings.is_controller || settings.endpoints.is_empty() {
            return Err(RecoveryError::NotController);
        }
        let journal = Journal::open(settings, now_ms())?;
        let (image, voters, end) = load(settings, &journal)?;
        if image.feature(METADATA_VERSION) == 0 {
            return Err(RecoveryError::Empty);
        }
        let others = others(settings, &image, &voters);
        if let Some(id) = lost.iter().find(|id| !others.contains_key(id)) {
            return Err(RecoveryError::UnknownNode(*id));
        }
        if voters.ids().difference(lost).count() > voters.len() / 2 {
            return Err(RecoveryError::HasMajority);
        }
        let (records, partitions) = records_without(&image, lost);
        let epoch = end.epoch.saturating_add(EPOCH_MARGIN);
        let recovered = Image::default().apply(&records, end.offset + OFFSET_MARGIN, epoch);
        Ok(Recovery {
            last_offset: end.offset - 1,
            others,
            partitions,
            dir: journal.dir().to_owned(),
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

/// Everything in this node's log, whose tail the majority may have committed; and the highest
/// offset and epoch that the node has seen.
fn load(
    settings: &Settings,
    journal: &Journal,
) -> Result<(Image, Voters, LogEnd), ControllerError> {
    let base = snapshot::load_newest(journal.dir())?.unwrap_or_default();
    let (mut replay, mut voters) = (Replay::new(base.image), base.voters);
    let mut end = journal.history().end().max(base.end);
    if end > base.end {
        journal.replay(base.end.offset..end.offset, &mut replay)?;
        let newest = journal.voters(base.end.offset)?.pop();
        voters = newest.map(|(_, voters)| voters).or(voters);
    }
    let state = QuorumStateFile::new(journal.dir());
    end.epoch = end.epoch.max(state.read()?.unwrap_or_default().epoch);
    // The operator may have edited controller.quorum.voters already.
    let mut configured = state.configured_voters()?;
    configured.extend(settings.configured_voters().ids());
    let voters = voters.unwrap_or(Voters::Static(configured));
    Ok((replay.finish().0, voters, end))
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
    use tarn_wire::messages::{MirrorPartitionRecord, PartitionRecord, TopicRecord};

    use super::*;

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
