//! The task that aborts promotions whose lease ran out, lifts released fences and starts to set
//! late ones, for the mirrors whose name this broker coordinates. It keeps nothing but times: a
//! broker that takes over begins each wait anew. Not here: the requests of the tool.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tarn_metadata::Image;
use tarn_mirror_control::commands::fence::Fence;
use tarn_mirror_control::commands::promotion::{self, Promotion};
use tarn_mirror_control::durable;
use tarn_mirror_model::task::Task;
use tarn_wire::Str;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::{Promotions, late_fence};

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
pub(super) async fn run(promotions: Arc<Promotions>, task: Task) {
    let mut images = promotions.broker.replicas.progress();
    // One task for each mirror, so that a silent source holds up no other.
    let mut watches: BTreeMap<Str, JoinSet<()>> = BTreeMap::new();
    let mut fencers: BTreeMap<Str, JoinSet<()>> = BTreeMap::new();
    loop {
        watches.retain(|_, task| task.try_join_next().is_none());
        fencers.retain(|_, task| task.try_join_next().is_none());
        for (mirror, _) in promotions.broker.image().mirrors() {
            if !fencers.contains_key(mirror) && late_fence::is_due(&promotions, mirror) {
                let set = late_fence::run(promotions.clone(), mirror.clone());
                fencers.entry(mirror.clone()).or_default().spawn(set);
            }
            if !watches.contains_key(mirror) && needs_watch(&promotions, mirror) {
                watches
                    .entry(mirror.clone())
                    .or_default()
                    .spawn(watch(promotions.clone(), mirror.clone()));
            }
        }
        tokio::time::sleep(ROUND_PAUSE).await;
        if watches.is_empty() && fencers.is_empty() && task.idle(images.changed()).await.is_err() {
            return;
        }
    }
}

fn needs_watch(promotions: &Promotions, mirror: &str) -> bool {
    let image = promotions.broker.image();
    promotions.store.coordinates(&image, mirror)
        && (Promotion::of(&image, mirror).is_some()
            || !Fence::Released.topics(&image, mirror).is_empty())
}

async fn watch(promotions: Arc<Promotions>, mirror: Str) {
    let mut watch = Watch::default();
    while needs_watch(&promotions, &mirror) {
        watch.expire(&promotions, &mirror).await;
        watch.lift(&promotions, &mirror).await;
        tokio::time::sleep(ROUND_PAUSE).await;
    }
}

impl Watch {
    async fn expire(&mut self, promotions: &Promotions, mirror: &Str) {
        let now = Promotion::of(&promotions.broker.image(), mirror);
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
            false => Err(tarn_mirror_control::error::MirrorError::InvalidStates(
                "renewed".into(),
            )),
        };
        // After an error the next round tries again.
        if promotions
            .broker
            .decide_records(durable::STORE_PROMOTION, end)
            .await
            .is_ok()
        {
            promotions.note_promotion(
                mirror,
                "aborted: the promote command did not renew its lease".into(),
            );
        }
    }

    async fn lift(&mut self, promotions: &Promotions, mirror: &Str) {
        let released = Fence::Released.topics(&promotions.broker.image(), mirror);
        if released != self.released {
            (self.released, self.tried, self.lifted) = (released.clone(), None, None);
        }
        if released.is_empty() || self.tried.is_some_and(|at| at.elapsed() < LIFT_PAUSE) {
            return;
        }
        let lifted = promotions.lift_released(mirror).await;
        self.tried = Some(Instant::now());
        let was_failing = std::mem::replace(&mut self.failing, lifted.is_err());
        if let Err(error) = lifted {
            if !was_failing {
                promotions.note_promotion(mirror, format!("fences cannot be lifted yet: {error}"));
            }
            return;
        }
        if self.lifted.is_none() || was_failing {
            // Ends the notice about these fences.
            promotions.refresher.refresh_soon(mirror);
        }
        if self.lifted.get_or_insert_with(Instant::now).elapsed() >= LIFTED_WATCH {
            let name = mirror.clone();
            let forget = move |image: &Image| Ok(promotion::forget(image, &name, &released));
            // After an error the next round tries again.
            let _ = promotions
                .broker
                .decide_records(durable::STORE_PROMOTION, forget)
                .await;
        }
    }
}
