//! Combines the requests that wait for the same connection.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use parking_lot::Mutex;
use tarn_wire::{Str, Uuid};
use tokio::sync::{Semaphore, oneshot};

use crate::api::{Answer, Item};

/// A broker processes this many requests of a connection at once.
pub(crate) const IN_FLIGHT_MAX: usize = 16;
/// No further request is added to one with this many partitions.
const COMBINED_ITEMS_MAX: usize = 1_000;

pub(crate) type Answers = Vec<(Uuid, i32, Answer)>;

struct Waiting {
    group: Str,
    items: Vec<Item>,
    reply: oneshot::Sender<Answers>,
}

/// The requests of one API to one broker. Callers do the sending, also for each other.
pub(crate) struct Lane {
    window: Semaphore,
    waiting: Mutex<VecDeque<Waiting>>,
}

impl Default for Lane {
    fn default() -> Self {
        Lane {
            window: Semaphore::new(IN_FLIGHT_MAX),
            waiting: Mutex::default(),
        }
    }
}

fn keys(items: &[Item]) -> impl Iterator<Item = (Uuid, i32)> {
    items.iter().map(|it| (it.topic_id, it.partition))
}

impl Lane {
    /// Sends at once while the window is open. Results are missing if the request failed, or if
    /// the caller that sent it was cancelled.
    pub(crate) async fn call<F: Future<Output = Answers>>(
        &self,
        group: Str,
        items: Vec<Item>,
        send: impl Fn(Str, Vec<Item>) -> F,
    ) -> Answers {
        let (reply, mut answers) = oneshot::channel();
        self.waiting.lock().push_back(Waiting {
            group,
            items,
            reply,
        });
        loop {
            let permit = tokio::select! {
                biased;
                answers = &mut answers => return answers.unwrap_or_default(),
                permit = self.window.acquire() => permit,
            };
            let batch = self.take();
            let Some(group) = batch.first().map(|it| it.group.clone()) else {
                drop(permit);
                return answers.await.unwrap_or_default();
            };
            let items = batch.iter().flat_map(|it| it.items.clone()).collect();
            let results = send(group, items).await.into_iter();
            let mut results = BTreeMap::from_iter(results.map(|it| ((it.0, it.1), it)));
            for it in batch {
                let own = keys(&it.items).filter_map(|key| results.remove(&key));
                let _ = it.reply.send(own.collect());
            }
        }
    }

    /// The oldest request, and those of its group that name other partitions.
    fn take(&self) -> Vec<Waiting> {
        let mut waiting = self.waiting.lock();
        let (mut batch, mut taken) = (Vec::<Waiting>::new(), BTreeSet::new());
        for it in std::mem::take(&mut *waiting) {
            let fits = batch.first().is_none_or(|first| first.group == it.group)
                && taken.len() < COMBINED_ITEMS_MAX
                && !keys(&it.items).any(|key| taken.contains(&key));
            match (it.reply.is_closed(), fits) {
                (true, _) => {}
                (false, true) => {
                    taken.extend(keys(&it.items));
                    batch.push(it);
                }
                (false, false) => waiting.push_back(it),
            }
        }
        batch
    }
}
