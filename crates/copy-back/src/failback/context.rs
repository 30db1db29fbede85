//! What the plan and the steps of a failback share.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use tarn_admin::brokers::{Brokers, Key, Result};
use tarn_admin::failback_choices::OpenChoice;
use tarn_admin::failback_state::checkpoint_group;
use tarn_admin::{Admin, MirrorRow, PartitionRow};
use tarn_client::PartitionEnd;
use tarn_mirror_model::config::MirrorConfig;
use tarn_wire::Str;

use crate::copy::groups::Groups;
use crate::copy::target::Comparison;
use crate::failback::checkpoint::Checkpoint;
use crate::failback::options::FailbackOptions;
use crate::failback::report::rows::FailbackReport;
use crate::failback::run::acls::AclDifferences;
use crate::failback::run::fence::Fence;
use crate::failback::run::lanes::Lanes;
use crate::failback::run::partition::Partition;
use crate::failback::survey::partitions::Known;

/// A failback that is planned, and has changed nothing until it runs.
pub struct Failback<'a> {
    pub(crate) context: Context<'a>,
    pub(crate) leftover: Option<Leftover>,
    /// `None` if no topic has failed over.
    pub(crate) copy: Option<Transfer>,
    /// When the run has begun.
    pub(crate) began: Instant,
}

/// What the plan and all phases of a failback share.
pub(crate) struct Context<'a> {
    pub(crate) admin: &'a Admin,
    pub(crate) mirror: MirrorRow,
    pub(crate) options: FailbackOptions,
    pub(crate) tarn: Brokers,
    pub(crate) fence: Arc<Fence>,
    /// Everything but the partitions and the tables.
    pub(crate) report: FailbackReport,
    pub(crate) planned_ends: Option<PlannedEnds>,
    /// The choices about new topics, configs and ACLs that no option decides.
    pub(crate) open_differences: Vec<OpenChoice>,
    /// The topics that wait for a failback, and that this one does not copy.
    pub(crate) left_topics: Vec<String>,
}

impl Context<'_> {
    /// Whether the run ends by mirroring the topic again.
    pub(crate) fn can_mirror(&self, topic: &str) -> bool {
        let lists = [&self.report.rebuilt, &self.report.excluded];
        !lists
            .iter()
            .any(|list| list.binary_search_by(|it| it.as_str().cmp(topic)).is_ok())
    }

    pub(crate) async fn mirror_config(&self) -> Result<MirrorConfig> {
        let config = || self.admin.mirror_config(&self.mirror.mirror);
        Ok(MirrorConfig::new(self.tarn.retrying(config).await?))
    }
}

/// What an earlier run has left, which was interrupted while it resumed mirroring.
pub(crate) enum Leftover {
    /// Its consent to truncate may still be set. It has added none of the selected topics. Below
    /// format level 6, that consent was `mirror.allow.full.truncation`, for the whole mirror.
    Consent,
    /// It has added the topics of these checkpoints to the mirror.
    Added(BTreeMap<Key, Checkpoint>),
}

/// The plan for the topics that have failed over, and the progress of their copy.
pub(crate) struct Transfer {
    pub(crate) kafka: Brokers,
    /// Sorted.
    pub(crate) topics: Vec<Str>,
    pub(crate) groups: Groups,
    pub(crate) comparison: Comparison,
    pub(crate) known: Arc<Known>,
    pub(crate) lanes: Lanes,
    /// The partitions that Kafka does not have yet.
    pub(crate) absent: Vec<Partition>,
    /// The changes to make on Kafka.
    pub(crate) acls: AclDifferences,
    /// When the survey had read Kafka's logs to their ends.
    pub(crate) surveyed_at: Instant,
    /// Whether `mirror.failover.offset.gap` is above 0.
    pub(crate) has_offset_gap: bool,
    /// The topics whose lost records are known to be replayed.
    pub(crate) replayed: Mutex<BTreeSet<String>>,
}

/// The ends of Tarn's logs at an earlier step. If they stay, the time since then counts as quiet.
pub(crate) struct PlannedEnds {
    pub(crate) keys: Vec<Key>,
    pub(crate) ends: Vec<PartitionEnd>,
    pub(crate) listed_at: Instant,
}

impl PlannedEnds {
    pub(crate) async fn list(tarn: &Brokers, rows: &[PartitionRow]) -> Option<PlannedEnds> {
        let removed = rows.iter().filter(|row| row.is_removed());
        let keys = Vec::from_iter(removed.map(|row| (Str::from(&row.topic), row.partition)));
        if keys.is_empty() {
            return None;
        }
        let ends = tarn.list_ends(&keys).await.ok()?;
        Some(PlannedEnds {
            keys,
            ends,
            listed_at: Instant::now(),
        })
    }
}

pub(crate) async fn checkpoints(tarn: &Brokers, mirror: &str) -> Result<BTreeMap<Key, Checkpoint>> {
    let offsets = tarn.committed(&checkpoint_group(mirror)).await?;
    Ok(Checkpoint::parse_all(offsets))
}
