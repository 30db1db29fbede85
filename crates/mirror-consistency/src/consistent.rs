//! Consistent failover.
//!
//! The coordinator of each mirror runs a loop ([`cycle`]). It reads the source's internal topics
//! ([`follower`]), matches their transactions with the copied logs ([`tracker`]), and stores the
//! resulting point ([`checkpoint`]). The same loop writes the offsets of the regular sync, so that
//! they are never ahead of the stored point. A failover runs between two of its steps.

mod adopter;
mod checkpoint;
mod cycle;
mod follower;
mod requests;
mod signs;
mod source_logs;
mod source_transactions;
pub mod status;
mod tracker;

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tarn_metadata::Image;
use tarn_mirror_control::error::{MirrorError, unavailable};
use tarn_mirror_model::notice::Notice;
use tarn_mirror_model::task::Task;
use tarn_wire::Str;
use tokio::sync::{mpsc, oneshot};

use self::adopter::Adopter;
pub use self::adopter::LocalTransactions;
use self::checkpoint::Checkpoints;
pub use self::cycle::CurrentPoint;
use self::cycle::{Context, Shared};
pub use self::source_transactions::SourceTransactions;
use self::status::SyncStatus;
use crate::offsets::bounds::Bounds;
use crate::offsets::round::Round;
use crate::offsets::{GroupSync, LocalGroups, MirrorGroups, schedule};
use crate::topics::RecordTopics;

/// The consistent points of the mirrors that this broker coordinates.
pub struct ConsistentPoints {
    sync: Arc<GroupSync>,
    /// The stored points.
    pub checkpoints: Checkpoints,
    /// Hands the source's transactions over after a failover.
    pub adopter: Adopter,
    /// Confirms the commits that are repeated after a switchover.
    pub source_transactions: SourceTransactions,
    mirrors: Mutex<BTreeMap<Str, RunningLoop>>,
}

struct RunningLoop {
    shared: Arc<Mutex<Shared>>,
    task: Task,
}

/// What the task of one mirror owns.
#[derive(Clone)]
struct MirrorLoop {
    points: Arc<ConsistentPoints>,
    local: Arc<dyn LocalGroups>,
    mirror: Str,
    groups: Arc<MirrorGroups>,
    shared: Arc<Mutex<Shared>>,
}

impl MirrorLoop {
    /// Never ends.
    async fn run(self, task: Task) {
        let round = Round::new(&self.points.sync, &self.local, &self.mirror);
        let context = Context {
            round: &round,
            checkpoints: &self.points.checkpoints,
            adopter: &self.points.adopter,
            groups: &self.groups,
            shared: &self.shared,
        };
        let (polls, polled) = mpsc::channel(1);
        tokio::select! {
            () = schedule::run(&round, &self.groups, &task, polls) => {}
            () = cycle::run(context, polled) => {}
        }
    }
}

impl ConsistentPoints {
    /// Without a `local` transaction coordinator, no transaction is adopted.
    pub fn new(
        sync: Arc<GroupSync>,
        topics: RecordTopics,
        local: Option<Arc<dyn LocalTransactions>>,
    ) -> Arc<ConsistentPoints> {
        let broker = sync.broker.clone();
        Arc::new(ConsistentPoints {
            adopter: Adopter { broker, local },
            source_transactions: SourceTransactions::new(sync.clone()),
            sync,
            checkpoints: Checkpoints::new(topics),
            mirrors: Mutex::default(),
        })
    }

    /// Starts and stops the loops. [`GroupSync::apply`] must have seen the same image.
    pub fn apply(self: &Arc<Self>, image: &Image) {
        let Some(local) = &self.sync.local else {
            return;
        };
        self.checkpoints.apply(image);
        let mut mirrors = self.mirrors.lock();
        for (name, deleted) in mirrors.extract_if(.., |name, _| image.mirror(name).is_none()) {
            deleted.task.stop();
            let points = self.clone();
            let delete = async move { points.checkpoints.delete(&name).await };
            self.sync.broker.tasks.spawn(delete);
        }
        for (name, _) in image.mirrors() {
            if !mirrors.contains_key(name)
                && let Some(groups) = self.sync.of(name)
            {
                mirrors.insert(name.clone(), self.start(local, name, groups));
            }
        }
    }

    fn start(
        self: &Arc<Self>,
        local: &Arc<dyn LocalGroups>,
        mirror: &Str,
        groups: Arc<MirrorGroups>,
    ) -> RunningLoop {
        let shared = Arc::<Mutex<Shared>>::default();
        let mirror_loop = MirrorLoop {
            points: self.clone(),
            local: local.clone(),
            mirror: mirror.clone(),
            groups,
            shared: shared.clone(),
        };
        let run = move |task| mirror_loop.clone().run(task);
        let threads = self.sync.data.threads();
        let tasks = &self.sync.broker.tasks;
        let task = tasks.start("group-sync", Some(mirror.clone()), &threads, run);
        RunningLoop { shared, task }
    }

    fn shared(&self, mirror: &str) -> Option<Arc<Mutex<Shared>>> {
        Some(self.mirrors.lock().get(mirror)?.shared.clone())
    }

    /// The mirror's topics after the next step of its loop. The loop reads the logs again, unless
    /// the caller has just `seen` that they are unchanged.
    pub async fn current(
        &self,
        mirror: &str,
        seen: Arc<Bounds>,
    ) -> Result<CurrentPoint, MirrorError> {
        let (response, receiver) = oneshot::channel();
        let request = cycle::CurrentRequest { seen, response };
        let requests = self.shared(mirror).and_then(|it| it.lock().current.clone());
        let moving = || unavailable("the mirror's coordinator is moving or loading");
        let sent = requests.ok_or_else(moving)?.send(request).await;
        sent.map_err(|_| moving())?;
        receiver.await.map_err(|_| moving())
    }

    /// Held offsets and the consistent point; `None` unless this broker coordinates the mirror.
    pub fn status(&self, mirror: &str) -> Option<SyncStatus> {
        self.shared(mirror)?.lock().status.clone()
    }

    /// Warns of held groups, if this broker coordinates the mirror, and of prepared transactions.
    pub fn notices(&self, mirror: &str) -> Vec<Notice> {
        let now_ms = self.sync.broker.now_ms();
        let notices = self.status(mirror).map(|status| status.notices(now_ms));
        let mut notices = notices.unwrap_or_default();
        notices.extend(status::prepared_notices(&self.sync.broker, mirror));
        notices
    }
}
