//! The recovery features of mirroring, on top of its control plane: loss reports, salvages, the
//! event history, verification, repairs, the readiness check and promotions. Each is a struct that
//! receives the parts that it uses and serves its own requests. [`Recovery`] starts them together
//! with those of `tarn_mirror_consistency` and `tarn_mirror_restore`. A plain failover does not
//! depend on any of them succeeding.

pub mod check;
mod configs;
mod failback;
mod history;
mod hooks;
mod loss;
mod outlook;
mod promotion;
mod readiness;
mod rejected_requests;
mod repair;
mod salvage;
mod source_health;
mod standby;
mod timeline;
pub mod verify;

use std::sync::Arc;

use tarn_coordinator::TopicCreator;
use tarn_metadata::Image;
use tarn_mirror_consistency::consistent::ConsistentPoints;
use tarn_mirror_consistency::offsets::GroupSync;
use tarn_mirror_control::access::need_broker;
use tarn_mirror_control::describe::Describer;
use tarn_mirror_control::error::MirrorError;
use tarn_mirror_control::history::History;
use tarn_mirror_control::revision::Caller;
use tarn_types::topics::{MIRROR_HISTORY, MIRROR_SOURCE_ENDS};
use tarn_wire::messages::{
    DescribeMirrorGroupsRequest, DescribeMirrorGroupsResponse, WriteMirrorRecordsRequest,
    WriteMirrorRecordsResponse,
};

use self::check::Checks;
use self::configs::ConfigComparer;
pub use self::failback::Failbacks;
pub use self::history::HistoryLog;
use self::hooks::RecoveryHooks;
pub use self::loss::Losses;
pub use self::promotion::Promotions;
pub use self::readiness::Readiness;
pub use self::repair::Repairs;
pub use self::salvage::Salvages;
pub use self::timeline::Timeline;
use self::verify::Verifier;
pub use tarn_mirror_consistency::consistent::{LocalTransactions, SourceTransactions};
pub use tarn_mirror_consistency::offsets::{GroupSyncStats, LocalGroups};
pub use tarn_mirror_consistency::topics::RecordTopics;
pub use tarn_mirror_restore::archive::{Archive, ArchiveMetrics};
pub use tarn_mirror_restore::drill::Drills;
pub use tarn_tiering::Remote;

/// The running features.
pub struct Recovery {
    /// The internal topics of the history and the source ends.
    pub topics: RecordTopics,
    /// The stored events.
    pub history: Arc<HistoryLog>,
    /// The RPO and throughput over time.
    pub timeline: Arc<Timeline>,
    /// Consumer group offsets.
    pub groups: Arc<GroupSync>,
    /// Consistent failovers.
    pub points: Arc<ConsistentPoints>,
    /// Loss reports.
    pub losses: Arc<Losses>,
    /// Repairs of compacted replicas.
    pub repairs: Arc<Repairs>,
    /// Comparisons with the source.
    pub verifier: Arc<Verifier>,
    /// Notices and findings.
    pub readiness: Arc<Readiness>,
    /// Readiness checks.
    pub checks: Arc<Checks>,
    /// Switchovers.
    pub promotions: Arc<Promotions>,
    /// Drills.
    pub drills: Drills,
    /// Restores and uploads.
    pub archive: Arc<Archive>,
    /// Failbacks to Apache Kafka.
    pub failbacks: Failbacks,
    /// Salvages of lost records.
    pub salvages: Arc<Salvages>,
}

fn new_verifier(describer: &Describer, events: &History) -> Arc<Verifier> {
    Verifier::new(
        describer.broker.clone(),
        describer.store.clone(),
        describer.life.clone(),
        events.clone(),
        describer.data.clone(),
    )
}

/// What this broker offers besides its replicas; `None` if it lacks it.
pub struct LocalServices {
    /// The group coordinator.
    pub groups: Option<Arc<dyn LocalGroups>>,
    /// The transaction coordinator.
    pub transactions: Option<Arc<dyn LocalTransactions>>,
    /// The bucket.
    pub remote: Option<Arc<Remote>>,
}

impl Recovery {
    /// Starts every feature, and then the life cycle with their hooks.
    pub fn start(
        describer: &Arc<Describer>,
        events: &History,
        creator: TopicCreator,
        local: LocalServices,
    ) -> Recovery {
        let (broker, data, life) = (&describer.broker, &describer.data, &describer.life);
        let (store, refresher) = (&describer.store, &describer.refresher);
        let topics = RecordTopics {
            broker: broker.clone(),
            creator,
        };
        let history = HistoryLog::start(topics.clone(), events.clone(), &data.threads());
        let groups = GroupSync::new(describer, events.clone(), local.groups);
        let points = ConsistentPoints::new(groups.clone(), topics.clone(), local.transactions);
        let losses = Losses::start(describer, groups.clone(), history.clone(), topics.clone());
        let repairs = Repairs::start(broker.clone(), data.clone(), events.clone());
        let verifier = new_verifier(describer, events);
        let archive = Archive::start(groups.clone(), points.clone(), local.remote);
        let readiness = Arc::new(Readiness {
            broker: broker.clone(),
            store: store.clone(),
            life: life.clone(),
            refresher: refresher.clone(),
            describer: describer.clone(),
            losses: losses.clone(),
            groups: groups.clone(),
            points: points.clone(),
            repairs: repairs.clone(),
            verifier: verifier.clone(),
            archive: archive.clone(),
            configs: ConfigComparer::new(broker.clone()),
            rejected: Default::default(),
        });
        life.start(RecoveryHooks::new(&groups, &losses));
        let checks = Checks::start(readiness.clone(), history.clone(), &data.threads());
        let promotions = Promotions::start(
            store.clone(),
            events.clone(),
            refresher.clone(),
            groups.clone(),
            readiness.clone(),
            checks.clone(),
        );
        standby::start(broker, store, &points);
        let restores = archive.clone();
        let is_in_use = move |id: &str| restores.is_restoring(id);
        Recovery {
            archive,
            checks,
            promotions,
            drills: Drills::start(broker.clone(), events.clone(), groups.clone(), is_in_use),
            salvages: Salvages::new(describer, &losses, events),
            timeline: Timeline::start(&readiness, &history, &topics),
            failbacks: Failbacks::new(broker.clone(), events.clone()),
            topics,
            history,
            groups,
            points,
            losses,
            repairs,
            verifier,
            readiness,
        }
    }

    /// Starts and stops the offset sync, transaction tracking and restore points of each mirror.
    pub fn apply_groups(&self, image: &Image) {
        self.groups.apply(image);
        self.points.apply(image);
        self.archive.apply(image);
    }

    /// Writes what is pending and closes the internal topics. Call it after the tasks have ended.
    pub async fn shutdown(&self) {
        self.losses.shutdown().await;
        self.timeline.shutdown().await;
        self.points.checkpoints.shutdown().await;
    }

    /// Serves DescribeMirrorGroups.
    pub async fn describe_groups(
        &self,
        caller: &Caller,
        request: DescribeMirrorGroupsRequest,
    ) -> Result<DescribeMirrorGroupsResponse, MirrorError> {
        let held = self.points.held_groups(&request.mirror_name);
        self.groups.describe(caller, &request, held).await
    }

    /// Serves WriteMirrorRecords, with which other brokers write to the internal topics.
    pub async fn write_records(
        &self,
        caller: &Caller,
        request: WriteMirrorRecordsRequest,
    ) -> Result<WriteMirrorRecordsResponse, MirrorError> {
        need_broker::<WriteMirrorRecordsRequest>(caller)?;
        match request.topic.as_str() {
            _ if request.records.is_empty() => {}
            MIRROR_SOURCE_ENDS => self.losses.merge_source_ends(request.records).await?,
            MIRROR_HISTORY => self.history.append(request.records).await?,
            _ => {
                let text = format!(
                    "this request can write only to {MIRROR_HISTORY} and {MIRROR_SOURCE_ENDS}"
                );
                return Err(MirrorError::InvalidRequest(text));
            }
        }
        Ok(WriteMirrorRecordsResponse::default())
    }
}
