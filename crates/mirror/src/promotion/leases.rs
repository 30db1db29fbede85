//! The task that aborts promotions whose lease ran out and lifts released fences, for the mirrors
//! whose name this broker coordinates. It keeps nothing but times: a broker that takes over begins
//! each wait anew. Not here: the requests of the tool.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tarn_metadata::Image;
use tarn_wire::Str;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::commands::promotion::{self, Fence, Promotion};
use crate::durable;
use crate::service::MirrorService;

/// Pause between two rounds.
const ROUND_PAUSE: Duration = Duration::from_millis(500);
/// Pause between two looks at the source for released fences.
const LIFT_PAUSE: Duration = Duration::from_secs(5);
/// How long a lifted fence is remembered: a request that sets it may still be under way, and a
/// broker of the source may not show it yet.
const LIFTED_WATCH: Duration = Duration::from_secs(60);

/// What was seen of one mirror, and since when.
#[derive(Default)]
struct Watch {
    promotion: Option<(Promotion, Instant)>,
    released: BTreeSet<Str>,
    tried: Option<Instant>,
    lifted: Option<Instant>,
    failing: bool,
}

/// Runs until it is dropped. Without a promotion it only wakes up for new metadata.
pub(crate) async fn run(service: &Arc<MirrorService>) {
    let mut images = service.tools.replicas.progress();
    // One task for each mirror, so that a silent source holds up no other.
    let mut watches: BTreeMap<Str, JoinSet<()>> = BTreeMap::new();
    loop {
        watches.retain(|_, task| task.try_join_next().is_none());
        for (mirror, _) in service.tools.metadata.image().mirrors() {
            if !watches.contains_key(mirror) && needs_watch(service, mirror) {
                let task = watches.entry(mirror.clone()).or_default();
                task.spawn(watch(service.clone(), mirror.clone()));
            }
        }
        tokio::time::sleep(ROUND_PAUSE).await;
        if watches.is_empty() && images.changed().await.is_err() {
            return;
        }
    }
}

fn needs_watch(service: &MirrorService, mirror: &str) -> bool {
    let image = service.tools.metadata.image();
    service.tools.store.coordinates(&image, mirror)
        && (Promotion::of(&image, mirror).is_some()
            || !Fence::Released.topics(&image, mirror).is_empty())
}

async fn watch(service: Arc<MirrorService>, mirror: Str) {
    let mut watch = Watch::default();
    while needs_watch(&service, &mirror) {
        watch.expire(&service, &mirror).await;
        watch.lift(&service, &mirror).await;
        tokio::time::sleep(ROUND_PAUSE).await;
    }
}

impl Watch {
    async fn expire(&mut self, service: &MirrorService, mirror: &Str) {
        let now = Promotion::of(&service.tools.metadata.image(), mirror);
        let Some((seen, since)) = self.promotion.filter(|(seen, _)| Some(*seen) == now) else {
            self.promotion = now.map(|promotion| (promotion, Instant::now()));
            return;
        };
        if since.elapsed() < Duration::from_millis(seen.lease_ms.into()) {
            return;
        }
        let name = mirror.clone();
        let end = move |image: &Image| match Promotion::of(image, &name) == Some(seen) {
            true => Ok(promotion::end(image, &name)),
            false => Err(crate::error::MirrorError::InvalidStates("renewed".into())),
        };
        // After an error the next round tries again.
        if service
            .decide_records(durable::STORE_PROMOTION, end)
            .await
            .is_ok()
        {
            service.note_promotion(mirror, "aborted: the tool did not renew its lease".into());
        }
    }

    async fn lift(&mut self, service: &MirrorService, mirror: &Str) {
        let released = Fence::Released.topics(&service.tools.metadata.image(), mirror);
        if released != self.released {
            (self.released, self.tried, self.lifted) = (released.clone(), None, None);
        }
        if released.is_empty() || self.tried.is_some_and(|at| at.elapsed() < LIFT_PAUSE) {
            return;
        }
        let lifted = service.lift_released(mirror).await;
        self.tried = Some(Instant::now());
        let was_failing = std::mem::replace(&mut self.failing, lifted.is_err());
        if let Err(error) = lifted {
            if !was_failing {
                service.note_promotion(mirror, format!("fences cannot be lifted yet: {error}"));
            }
            return;
        }
        if self.lifted.is_none() || was_failing {
            // Ends the notice about these fences.
            service.refresher.refresh_soon(mirror);
        }
        if self.lifted.get_or_insert_with(Instant::now).elapsed() >= LIFTED_WATCH {
            let name = mirror.clone();
            let forget = move |image: &Image| Ok(promotion::forget(image, &name, &released));
            // After an error the next round tries again.
            let _ = service
                .decide_records(durable::STORE_PROMOTION, forget)
                .await;
        }
    }
}
