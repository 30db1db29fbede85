//! The relayed messages that wait for their recipients, in memory and within bounds.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tarn_types::NodeId;
use tarn_wire::ErrorCode;
use tarn_wire::messages::relay_messages_response::IncomingMessage;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use crate::ApiError;

/// An older message is dropped, because its sender is about to give up.
const AGE_MAX: Duration = Duration::from_secs(3);
/// The capacity of one mailbox. All of it fits in one response.
const BYTES_MAX: usize = 15 << 20;
const MESSAGES_MAX: usize = 4_096;

#[derive(Default)]
struct Mailbox {
    messages: VecDeque<(Instant, IncomingMessage)>,
    bytes: usize,
    /// Wakes the latest poll. An earlier one may belong to a dead connection.
    waiter: Option<oneshot::Sender<()>>,
}

impl Mailbox {
    fn expire(&mut self) {
        let is_old = |(queued_at, _): &mut (Instant, _)| queued_at.elapsed() >= AGE_MAX;
        while let Some((_, message)) = self.messages.pop_front_if(is_old) {
            self.bytes -= message.payload.len();
        }
    }

    fn take(&mut self) -> Vec<IncomingMessage> {
        self.bytes = 0;
        self.messages
            .drain(..)
            .map(|(_, message)| message)
            .collect()
    }
}

/// One mailbox for each broker.
#[derive(Default)]
pub(crate) struct Mailboxes(Mutex<BTreeMap<NodeId, Mailbox>>);

impl Mailboxes {
    fn with<T>(&self, owner: NodeId, action: impl FnOnce(&mut Mailbox) -> T) -> T {
        let mut all = self.0.lock();
        all.values_mut().for_each(Mailbox::expire);
        action(all.entry(owner).or_default())
    }

    pub(super) fn put(
        &self,
        sender: NodeId,
        recipient: NodeId,
        payload: Bytes,
    ) -> Result<(), ApiError> {
        self.with(recipient, |mailbox| {
            if mailbox.bytes + payload.len() > BYTES_MAX || mailbox.messages.len() >= MESSAGES_MAX {
                let message = format!("the relay queue of broker {recipient} is full");
                return Err(ApiError::new(ErrorCode::THROTTLING_QUOTA_EXCEEDED, message));
            }
            mailbox.bytes += payload.len();
            let message = IncomingMessage {
                sender: sender.0,
                payload,
                ..Default::default()
            };
            mailbox.messages.push_back((Instant::now(), message));
            if let Some(waiter) = mailbox.waiter.take() {
                let _ = waiter.send(());
            }
            Ok(())
        })
    }

    /// Takes the messages of `owner`, and waits for the first if there is none.
    pub(super) async fn collect(&self, owner: NodeId, wait: Duration) -> Vec<IncomingMessage> {
        let (waiter, woken) = oneshot::channel();
        let messages = self.with(owner, |mailbox| {
            mailbox.waiter = Some(waiter);
            mailbox.take()
        });
        if messages.is_empty() && matches!(timeout(wait, woken).await, Ok(Ok(()))) {
            return self.with(owner, Mailbox::take);
        }
        messages
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SENDER: NodeId = NodeId(1);
    const OWNER: NodeId = NodeId(2);

    #[tokio::test]
    async fn only_the_latest_poll_of_the_recipient_gets_a_message() {
        let mailboxes = Mailboxes::default();
        let poll = || mailboxes.collect(OWNER, Duration::from_secs(60));
        let put = async { mailboxes.put(SENDER, OWNER, Bytes::new()).unwrap() };
        let (earlier, latest, ()) = tokio::join!(poll(), poll(), put);
        assert_eq!((earlier.len(), latest.len()), (0, 1));
        assert_eq!(latest[0].sender, SENDER.0);
        for broker in [SENDER, OWNER] {
            assert_eq!(mailboxes.collect(broker, Duration::ZERO).await, []);
        }
    }

    #[test]
    fn a_full_mailbox_rejects_messages_until_they_expire() {
        for (count, bytes) in [(1, BYTES_MAX), (MESSAGES_MAX, 1)] {
            let mailboxes = Mailboxes::default();
            let payload = Bytes::from(vec![0; bytes]);
            let put = |recipient| mailboxes.put(SENDER, recipient, payload.clone());
            (0..count).for_each(|_| put(OWNER).unwrap());
            assert!(put(OWNER).is_err());
            put(NodeId(3)).unwrap();
            mailboxes.with(OWNER, |mailbox| {
                for (queued_at, _) in &mut mailbox.messages {
                    *queued_at -= AGE_MAX;
                }
            });
            put(OWNER).unwrap();
            assert_eq!(mailboxes.with(OWNER, Mailbox::take).len(), 1);
        }
    }
}
