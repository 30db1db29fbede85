//! Stores the opening of standby listeners after a failover, and removes it after a failback.
//!
//! Clients arrive as soon as a listener opens, and some repeat their last commit. So the mirror's
//! coordinator first has the source's transactions adopted. A failover must not depend on that, so
//! after a time limit any broker with the listener opens it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tarn_metadata::Image;
use tarn_mirror_consistency::consistent::ConsistentPoints;
use tarn_mirror_control::broker::Broker;
use tarn_mirror_control::commands::standby::{self, Stage};
use tarn_mirror_control::durable::STORE_STANDBY;
use tarn_mirror_control::error::MirrorError;
use tarn_mirror_control::store::StateStore;
use tarn_mirror_model::task::Task;
use tarn_wire::Str;
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};

const ADOPTION_WAIT_MAX: Duration = Duration::from_secs(10);
const ADOPTION_POLL: Duration = Duration::from_millis(50);
const RETRY_BACKOFF: Duration = Duration::from_millis(500);

/// Starts a task for each mirror that a listener of this broker follows.
pub(crate) fn start(broker: &Arc<Broker>, store: &StateStore, points: &Arc<ConsistentPoints>) {
    let listeners = broker.settings.standby_listeners.iter();
    for mirror in BTreeSet::from_iter(listeners.map(|listener| &listener.mirror)) {
        let opener = Opener {
            broker: broker.clone(),
            store: store.clone(),
            points: points.clone(),
            mirror: mirror.clone(),
        };
        let run = move |task| opener.clone().run(task);
        broker
            .tasks
            .start("standby", Some(mirror.clone()), &Handle::current(), run);
    }
}

#[derive(Clone)]
struct Opener {
    broker: Arc<Broker>,
    store: StateStore,
    points: Arc<ConsistentPoints>,
    mirror: Str,
}

impl Opener {
    async fn run(self, task: Task) {
        let mut images = self.broker.controller.subscribe();
        while task.idle(images.next()).await.is_some() {
            let stage @ (Stage::Due | Stage::Returned) = self.stage() else {
                continue;
            };
            if timeout(ADOPTION_WAIT_MAX, self.await_adoption())
                .await
                .is_err()
            {
                tracing::warn!(
                    mirror = %self.mirror,
                    "opening the standby listeners although the transactions of the source may \
                     not be adopted yet"
                );
            }
            while let Err(error) = self.advance(stage.clone()).await {
                task.report(Some(error));
                sleep(RETRY_BACKOFF).await;
            }
            task.report(None::<MirrorError>);
        }
    }

    fn stage(&self) -> Stage {
        Stage::of(&self.broker.image(), &self.mirror)
    }

    /// On a broker that is not the coordinator, this waits for the opening itself.
    async fn await_adoption(&self) {
        let mut has_begun = false;
        while self.stage() == Stage::Due {
            if self.store.is_name_coordinator(&self.mirror) {
                has_begun = has_begun || self.points.begin_adoption(&self.mirror).await;
                if has_begun && !self.points.is_adopting(&self.mirror) {
                    return;
                }
            }
            sleep(ADOPTION_POLL).await;
        }
    }

    /// Does nothing if the mirror has left the stage `from`.
    async fn advance(&self, from: Stage) -> Result<(), MirrorError> {
        if self.stage() != from {
            return Ok(());
        }
        let mirror = self.mirror.clone();
        let decide = move |image: &Image| match Stage::of(image, &mirror) == from {
            true => Ok(standby::advance(image, &mirror)),
            false => Ok(Vec::new()),
        };
        self.broker.decide_records(STORE_STANDBY, decide).await
    }
}
