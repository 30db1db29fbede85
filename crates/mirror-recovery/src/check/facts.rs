//! Everything that the items of a check are derived from.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tarn_metadata::{DesiredState, Image};
use tarn_mirror_consistency::consistent::status::SyncStatus;
use tarn_mirror_consistency::offsets::GroupSyncStats;
use tarn_mirror_consistency::offsets::promotion::GroupFinding;
use tarn_mirror_control::broker::Broker;
use tarn_mirror_control::describe::DescribedTopic;
use tarn_mirror_model::config::MirrorConfig;
use tarn_mirror_model::config::applications::is_connect_offsets;
use tarn_mirror_model::config::check::CheckSettings;
use tarn_mirror_model::config::patterns::Patterns;
use tarn_mirror_model::notice::Notice;
use tarn_mirror_source::seam::Reachability;
use tarn_types::NodeId;
use tarn_wire::Str;
use tarn_wire::messages::check_mirror_response::MirrorCheckItem;

use super::local::LocalNode;
use super::report::Item;
use super::survey::Survey;
use crate::configs::{Comparison, ReadErrors};

/// The state of one mirror, its source and this cluster.
pub(super) struct Facts {
    pub broker: Arc<Broker>,
    pub node: Option<Arc<dyn LocalNode>>,
    pub mirror: Str,
    pub image: Arc<Image>,
    pub now_ms: i64,
    pub config: MirrorConfig,
    pub settings: CheckSettings,
    /// `mirror.check.ignore.names`.
    pub ignored: Arc<Patterns>,
    /// The topics that a failover would move: those that exist here and have not failed over.
    pub mirrored: BTreeSet<Str>,
    pub survey: Survey,
    /// What this broker has last seen of the source.
    pub reachability: Reachability,
    pub comparison: Comparison,
    pub config_errors: ReadErrors,
    pub described: Vec<DescribedTopic>,
    /// Of all brokers.
    pub notices: Vec<Notice>,
    /// What a promote would report about groups.
    pub group_findings: Result<Vec<GroupFinding>, String>,
    pub group_stats: Option<GroupSyncStats>,
    pub sync_status: Option<SyncStatus>,
    /// What each active broker reports about itself.
    pub brokers: BTreeMap<NodeId, Result<Vec<MirrorCheckItem>, String>>,
    /// Why the controller quorum did not respond.
    pub quorum_error: Option<String>,
    /// Whether this broker is the mirror's coordinator, and not standing in for it.
    pub is_coordinator: bool,
}

impl Facts {
    /// The highest measurement of any broker for an item.
    pub(super) fn measured(&self, item: Item) -> Option<i64> {
        let reported = self.brokers.values().flatten().flatten();
        let measurements = reported.filter(|it| it.details.is_empty() && it.id == item.id());
        measurements.map(|it| it.value).max()
    }

    /// Whether the quorum and all registered brokers have responded.
    pub(super) fn is_every_node_up(&self) -> bool {
        let has_reported = |id| self.brokers.get(id).is_some_and(Result::is_ok);
        self.quorum_error.is_none() && self.image.brokers().keys().all(has_reported)
    }

    /// Whether the mirrored topics have transactions. Without tracking, only their logs tell.
    pub(super) fn has_transactions(&self) -> bool {
        self.sync_status
            .as_ref()
            .is_some_and(|it| it.has_transactions)
            || self.measured(Item::ConsistentPoint) > Some(0)
    }

    /// Whether a mirrored topic has the source offsets of Kafka Connect.
    pub(super) fn has_connect_offsets(&self) -> bool {
        let patterns = Patterns::shared(&self.config.connect_offsets_topics()).unwrap_or_default();
        let mut topics = self.mirrored.iter();
        topics.any(|topic| is_connect_offsets(&self.image, &self.config, &patterns, topic))
    }
}

pub(super) fn mirrored_topics(image: &Image, mirror: &str) -> BTreeSet<Str> {
    let members = image.members_of(mirror);
    let members = members.filter(|(_, it)| it.desired != DesiredState::Stopped && !it.is_wanted());
    members.map(|it| it.0.clone()).collect()
}
