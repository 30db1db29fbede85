//! Writes on their way to another broker: one request at a time, and what comes meanwhile goes out
//! together in the next. The broker answers the requests of a connection one after the other, and
//! each costs a round of syncs; many small ones would wait for each other until they time out.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tarn_mirror_model::task::Tasks;
use tarn_types::{BoxFuture, NodeId};
use tokio::sync::oneshot;

use super::Answers;
use super::table::{Entry, StateKey, Write};
use crate::error::MirrorError;

type Answer = Result<Entry, MirrorError>;

/// What waits for one broker: at most one write for each state, the newest.
#[derive(Default)]
struct Waiting {
    writes: Mutex<BTreeMap<StateKey, (Write, oneshot::Sender<Answer>)>>,
    /// Held by whoever sends.
    sending: tokio::sync::Mutex<()>,
}

/// The writes that wait, for each broker that was ever written to.
#[derive(Clone, Default)]
pub(super) struct Outbox(Arc<Mutex<BTreeMap<NodeId, Arc<Waiting>>>>);

impl Outbox {
    /// Resolves when `send` has brought these writes to the broker, alone or with others. A caller
    /// that gives up ends nobody else's request.
    pub(super) async fn write(
        &self,
        tasks: &Tasks,
        node: NodeId,
        writes: Vec<Write>,
        send: impl FnOnce(Vec<Write>) -> BoxFuture<'static, Answers<Entry>> + Send + 'static,
    ) -> Answers<Entry> {
        let waiting = self.0.lock().entry(node).or_default().clone();
        let mut answers = Vec::with_capacity(writes.len());
        {
            let mut queue = waiting.writes.lock();
            for write in writes {
                let (answer, answered) = oneshot::channel();
                // One that is replaced belongs to a job that was given up.
                queue.insert(write.key.clone(), (write, answer));
                answers.push(answered);
            }
        }
        tasks.spawn(async move {
            let _turn = waiting.sending.lock().await;
            let mut queued = std::mem::take(&mut *waiting.writes.lock());
            // What nobody waits for any more may not be true any more.
            queued.retain(|_, (_, answer)| !answer.is_closed());
            let (writes, senders): (Vec<_>, Vec<_>) = queued.into_values().unzip();
            if !writes.is_empty() {
                for (sender, answer) in senders.into_iter().zip(send(writes).await) {
                    // Whoever was given up hears nothing.
                    sender.send(answer).ok();
                }
            }
        });
        let mut all = Vec::with_capacity(answers.len());
        for answered in answers {
            let given_up = || {
                Err(super::remote::unavailable(
                    node,
                    "the request was cancelled",
                ))
            };
            all.push(answered.await.unwrap_or_else(|_| given_up()));
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use tarn_types::LeaderEpoch;
    use tarn_wire::{Str, Uuid};

    use super::*;
    use tarn_mirror_model::transition::PartitionRecord;

    fn write_of(partition: i32) -> Write {
        Write {
            key: StateKey {
                mirror: Str::from("m"),
                topic_id: Uuid::ZERO,
                partition,
            },
            change_offset: 1,
            leader_epoch: LeaderEpoch(1),
            expected_state_epoch: 0,
            record: PartitionRecord::default(),
        }
    }

    /// While one request is under way, all others wait and leave as one.
    #[tokio::test]
    async fn what_comes_during_a_request_goes_out_together() {
        let outbox = Outbox::default();
        let sizes = Arc::new(Mutex::new(Vec::new()));
        let (begun, first_begun) = oneshot::channel();
        let (end, first_ends) = oneshot::channel::<()>();
        let entries = |writes: Vec<Write>| writes.iter().map(|_| Ok(Entry::default())).collect();
        let first = tokio::spawn({
            let (outbox, sizes) = (outbox.clone(), sizes.clone());
            async move {
                let send = move |writes: Vec<Write>| -> BoxFuture<'static, _> {
                    Box::pin(async move {
                        sizes.lock().push(writes.len());
                        begun.send(()).ok();
                        first_ends.await.ok();
                        entries(writes)
                    })
                };
                outbox
                    .write(&Tasks::default(), NodeId(2), vec![write_of(0)], send)
                    .await
            }
        });
        first_begun.await.unwrap();
        let others: Vec<_> = (1..=20)
            .map(|partition| {
                let (outbox, sizes) = (outbox.clone(), sizes.clone());
                tokio::spawn(async move {
                    let send = move |writes: Vec<Write>| -> BoxFuture<'static, _> {
                        sizes.lock().push(writes.len());
                        Box::pin(async move { entries(writes) })
                    };
                    outbox
                        .write(
                            &Tasks::default(),
                            NodeId(2),
                            vec![write_of(partition)],
                            send,
                        )
                        .await
                })
            })
            .collect();
        // Its answer is waited for by nobody; the request goes on.
        first.abort();
        assert!(first.await.is_err());
        end.send(()).unwrap();
        for other in others {
            let answers = other.await.unwrap();
            assert!(answers.len() == 1 && answers[0].is_ok(), "{answers:?}");
        }
        assert_eq!(*sizes.lock(), [1, 20]);
    }
}
