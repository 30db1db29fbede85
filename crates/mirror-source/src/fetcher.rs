//! Data plane: fetching from source leaders and appending unchanged batches to local logs.
//!
//! [`FetchPlane`] holds one independent part per mirror, so that a dead source stalls nothing else:
//! its connections, one fetcher manager, and one fetcher for each (source broker, index), on
//! threads apart from those that serve clients. It keeps no intent: whatever is lost with the
//! process the control plane hands over again.

mod answers;
mod checks;
mod demand;
mod ends;
mod gap;
mod lag;
mod manager;
mod mirror;
mod overlap;
mod partition_response;
mod partition_state;
mod policy;
mod proof;
mod ranges;
mod rate;
mod read_replica;
#[cfg(test)]
mod testing;
mod threads;
mod throttles;
mod watchdog;

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tarn_client::LeaderView;
use tarn_mirror_model::config::SourceSettings;
use tarn_mirror_model::counters::FetchCounters;
use tarn_mirror_model::partition::{FailureKind, MirrorPartition};
use tarn_replica::ReplicaManager;
use tarn_types::{BoxFuture, TopicIdPartition};
use tarn_wire::Str;
use tokio_util::sync::CancellationToken;

use crate::prepare;
use crate::seam::{
    DataPlane, FetchEvents, FetchFailure, FetchProgress, PartitionAssignment, PersistIntent,
    PlannedCut, PrepareOutcome, PrepareRequest, Source, SourceError, SourceLog, SourceTopic,
};
use crate::source::{SourceClient, SourceReader};
use crate::throttles::ThrottleSettings;
use mirror::MirrorPlane;
use threads::Threads;
use throttles::Throttles;

/// How long the end of a mirror's tasks is waited for; they have nothing to finish, so this is
/// never reached.
const END_WAIT_MAX: Duration = Duration::from_secs(1);

/// The data plane of all mirrors of this broker.
pub struct FetchPlane {
    replicas: Arc<ReplicaManager>,
    events: OnceLock<Arc<dyn FetchEvents>>,
    mirrors: Mutex<HashMap<Str, Arc<MirrorPlane>>>,
    /// By mirror. A reader can start before its mirror is configured.
    views: Mutex<HashMap<Str, LeaderView>>,
    throttles: Arc<ArcSwap<Throttles>>,
    threads: Threads,
    cancel: CancellationToken,
}

impl FetchPlane {
    /// A plane without mirrors. [`FetchPlane::bind`] must follow before the first
    /// [`DataPlane::add_partition`].
    pub fn new(replicas: Arc<ReplicaManager>) -> Arc<FetchPlane> {
        Arc::new(FetchPlane {
            replicas,
            events: OnceLock::new(),
            mirrors: Mutex::default(),
            views: Mutex::default(),
            throttles: Arc::default(),
            threads: Threads::default(),
            cancel: CancellationToken::new(),
        })
    }

    /// Tells whom to report to. Only the first call counts.
    pub fn bind(&self, events: Arc<dyn FetchEvents>) {
        let _ = self.events.set(events);
    }

    /// Ends all tasks and connections. No append is in flight afterwards.
    pub async fn shutdown(&self) {
        self.cancel.cancel();
        let names: Vec<Str> = self.mirrors.lock().keys().cloned().collect();
        for name in names {
            self.forget_mirror(name).await;
        }
    }

    fn mirror(&self, name: &Str) -> Option<Arc<MirrorPlane>> {
        self.mirrors.lock().get(name).cloned()
    }
}

impl DataPlane for FetchPlane {
    fn threads(&self) -> tokio::runtime::Handle {
        self.threads.handle()
    }

    fn configure(&self, settings: SourceSettings) -> Arc<dyn Source> {
        let mut mirrors = self.mirrors.lock();
        if let Some(mirror) = mirrors.get(&settings.mirror) {
            mirror.configure(settings);
            return mirror.source();
        }
        let Some(events) = self.events.get() else {
            // Nobody to report to yet: good for questions only.
            return Arc::new(SourceClient::new(&settings, LeaderView::default()));
        };
        let name = settings.mirror.clone();
        let mirror = MirrorPlane::new(
            settings,
            self.leaders(&name),
            self.replicas.clone(),
            events.clone(),
            self.throttles.clone(),
            self.cancel.child_token(),
        );
        mirror
            .tasks
            .spawn_on(manager::keep(mirror.clone()), &self.threads.handle());
        let source = mirror.source();
        mirrors.insert(name, mirror);
        source
    }

    fn throttle(&self, settings: ThrottleSettings) {
        let old = self.throttles.load();
        if old.settings == settings {
            return;
        }
        let renewed = old.renewed(settings, tokio::time::Instant::now());
        self.throttles.store(Arc::new(renewed));
        self.mirrors
            .lock()
            .values()
            .for_each(|mirror| mirror.wake());
    }

    fn comparisons_max(&self, mirror: &Str) -> usize {
        match self.mirror(mirror) {
            Some(mirror) => mirror.source().comparisons_max(),
            None => crate::seam::COMPARISONS_MIN,
        }
    }

    fn leaders(&self, mirror: &Str) -> LeaderView {
        self.views.lock().entry(mirror.clone()).or_default().clone()
    }

    fn probe(&self, settings: SourceSettings) -> Arc<dyn Source> {
        Arc::new(SourceClient::new(&settings, LeaderView::default()))
    }

    fn forget_mirror(&self, mirror: Str) -> BoxFuture<'static, ()> {
        self.views.lock().remove(&mirror);
        let Some(mirror) = self.mirrors.lock().remove(&mirror) else {
            return Box::pin(std::future::ready(()));
        };
        let closed = mirror.close_all();
        mirror.cancel.cancel();
        mirror.tasks.close();
        Box::pin(async move {
            closed.await;
            let _ = tokio::time::timeout(END_WAIT_MAX, mirror.tasks.wait()).await;
        })
    }

    fn add_partition(&self, assignment: PartitionAssignment) {
        match self.mirror(&assignment.partition.mirror) {
            Some(mirror) => mirror.add(assignment),
            None => {
                tracing::warn!(
                    partition = %assignment.partition,
                    "the partition's mirror is not configured"
                )
            }
        }
    }

    fn remove_partition<'a>(&'a self, partition: &'a MirrorPartition) -> BoxFuture<'a, ()> {
        match self.mirror(&partition.mirror) {
            Some(mirror) => mirror.remove(partition.key()),
            None => Box::pin(std::future::ready(())),
        }
    }

    fn prepare(
        &self,
        request: PrepareRequest,
        intent: PersistIntent,
    ) -> BoxFuture<'static, PrepareOutcome> {
        let partition = &request.assignment.partition;
        let key = partition.key();
        let Some(mirror) = self.mirror(&partition.mirror) else {
            let reason = format!("mirror {} is not configured", partition.mirror);
            return Box::pin(std::future::ready(PrepareOutcome::Retry { reason }));
        };
        let (source, replicas) = (mirror.source(), self.replicas.clone());
        Box::pin(async move {
            let cut = |offsets| mirror.count_truncated(key, offsets);
            prepare::run(&source, &replicas, &request, &intent, &*mirror.events, &cut).await
        })
    }

    fn preview(
        &self,
        request: PrepareRequest,
    ) -> BoxFuture<'_, Result<Option<PlannedCut>, FetchFailure>> {
        Box::pin(async move {
            let mirror = self.mirror(&request.assignment.partition.mirror);
            let source = mirror
                .ok_or_else(|| FetchFailure {
                    kind: FailureKind::Connectivity,
                    text: "this broker has not loaded the mirror yet".into(),
                })?
                .source();
            prepare::preview(&source, &self.replicas, request).await
        })
    }

    fn is_throttled(&self, mirror: &Str) -> bool {
        self.throttles.load().settings.limits(mirror)
    }

    fn pool(&self, mirror: &Str, node: tarn_types::NodeId) -> Option<tarn_fetch::ConnectionPool> {
        let mirror = self.mirror(mirror)?;
        Some(mirror.source().pool(node, &mirror.settings()))
    }

    fn source_log(
        &self,
        assignment: PartitionAssignment,
    ) -> BoxFuture<'_, Result<Box<dyn SourceLog>, SourceError>> {
        Box::pin(async move {
            let unknown = || SourceError::Other("the mirror is not configured yet".into());
            let mirror = self
                .mirror(&assignment.partition.mirror)
                .ok_or_else(unknown)?;
            let settings = mirror.settings();
            let reader = SourceReader::open(&mirror.source(), &settings, assignment).await?;
            Ok(Box::new(reader) as Box<dyn SourceLog>)
        })
    }

    fn progress(&self, partition: &MirrorPartition) -> Option<FetchProgress> {
        self.mirror(&partition.mirror)?.progress(partition.key())
    }

    fn position(&self, partition: &MirrorPartition) -> Option<FetchProgress> {
        let (progress, _) = self.mirror(&partition.mirror)?.position(partition.key())?;
        Some(progress)
    }

    fn source_log_starts(&self, mirror: &Str) -> HashMap<TopicIdPartition, i64> {
        (self.mirror(mirror)).map_or_else(HashMap::new, |it| it.source_log_starts())
    }

    fn counters(&self, mirror: &Str) -> Option<Arc<FetchCounters>> {
        Some(self.mirror(mirror)?.counters.clone())
    }

    fn forget_partition(&self, partition: &MirrorPartition) {
        if let Some(mirror) = self.mirror(&partition.mirror) {
            mirror.forget(partition.key());
        }
    }

    fn source_metadata(&self, mirror: &Str, topics: &[SourceTopic]) {
        if let Some(mirror) = self.mirror(mirror) {
            mirror.learn_leaders(topics);
        }
    }
}
