//! What the replicas must retain for the point and for offsets that wait, and when the brokers have
//! to be told. Pure.

use std::collections::BTreeMap;

use tarn_types::TopicIdPartition;
use tarn_wire::Uuid;

use crate::consistent::tracker::point::Hold;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Delivery {
    #[default]
    Sent,
    Due,
    /// The last holds have ended, so even an empty list is due.
    Lifting,
}

#[derive(Debug, Default)]
pub(super) struct Holds {
    current: Vec<Hold>,
    /// The inputs that must stay readable from these offsets, because later ones are not synced.
    retained_inputs: BTreeMap<TopicIdPartition, i64>,
    delivery: Delivery,
    /// A complete poll has been processed, so `current` has every hold that is needed.
    is_complete: bool,
}

impl Holds {
    pub(super) fn are_due(&self) -> bool {
        self.delivery != Delivery::Sent
    }

    fn make_due(&mut self) {
        if self.delivery == Delivery::Sent {
            self.delivery = Delivery::Due;
        }
    }

    /// A broker may have restarted, and lost its holds.
    pub(super) fn metadata_changed(&mut self) {
        if !self.current.is_empty() {
            self.make_due();
        }
    }

    /// The next step can retain less.
    pub(super) fn offsets_written(&mut self) {
        if !self.retained_inputs.is_empty() {
            self.make_due();
        }
    }

    pub(super) fn complete_poll_processed(&mut self) {
        if !self.is_complete {
            self.is_complete = true;
            self.make_due();
        }
    }

    /// Takes effect with the next [`Holds::update`].
    pub(super) fn retain_inputs(&mut self, inputs: BTreeMap<TopicIdPartition, i64>) {
        self.retained_inputs = inputs;
    }

    /// Combines the tracker's holds with the retained inputs.
    pub(super) fn update(&mut self, mut holds: Vec<Hold>) {
        let mut inputs = self.retained_inputs.clone();
        for hold in &mut holds {
            let key = TopicIdPartition::new(Uuid(hold.topic_id), hold.partition);
            if let Some(offset) = inputs.remove(&key) {
                hold.delete_below = hold.delete_below.min(offset);
            }
        }
        holds.extend(inputs.into_iter().map(|(key, delete_below)| Hold {
            topic_id: key.topic_id.0,
            partition: key.partition,
            compact_below: i64::MAX,
            delete_below,
        }));
        if holds != self.current {
            self.delivery = if holds.is_empty() {
                Delivery::Lifting
            } else {
                Delivery::Due
            };
            self.current = holds;
        }
    }

    /// The list that replaces the brokers' holds; `None` leaves those as they are.
    ///
    /// The holds of an earlier coordinator stay until this one knows its own. Even an empty list is
    /// then sent, which also ends those from before a topic's last failover.
    pub(super) fn to_send(&self, renews: bool) -> Option<&[Hold]> {
        let has_own = self.is_complete || !self.current.is_empty();
        let sends = match self.delivery {
            Delivery::Sent => renews && has_own,
            Delivery::Due => has_own,
            Delivery::Lifting => true,
        };
        sends.then_some(&self.current)
    }

    /// Every broker has responded to a request with [`Holds::to_send`].
    pub(super) fn delivered(&mut self) {
        self.delivery = Delivery::Sent;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hold(partition: i32, compact_below: i64, delete_below: i64) -> Hold {
        Hold {
            topic_id: [1; 16],
            partition,
            compact_below,
            delete_below,
        }
    }

    #[test]
    fn the_holds_of_an_earlier_coordinator_stay_until_a_complete_poll() {
        let mut holds = Holds::default();
        holds.update(Vec::new());
        holds.metadata_changed();
        assert_eq!(holds.to_send(true), None);
        holds.complete_poll_processed();
        assert_eq!(holds.to_send(false), Some(&[][..]));
        holds.delivered();
        holds.complete_poll_processed();
        assert!(!holds.are_due());
    }

    #[test]
    fn holds_are_sent_until_they_are_delivered_and_their_end_too() {
        let mut holds = Holds::default();
        holds.update(vec![hold(0, 5, 5)]);
        assert_eq!(holds.to_send(false), Some(&[hold(0, 5, 5)][..]));
        holds.delivered();
        holds.update(vec![hold(0, 5, 5)]);
        assert_eq!(holds.to_send(false), None);
        assert!(holds.to_send(true).is_some());
        holds.metadata_changed();
        assert!(holds.to_send(false).is_some());

        holds.update(Vec::new());
        holds.metadata_changed();
        assert_eq!(holds.to_send(false), Some(&[][..]));
        holds.delivered();
        assert!(!holds.are_due());
    }

    #[test]
    fn an_input_is_retained_from_the_lower_offset_and_may_be_compacted() {
        let key = |partition| TopicIdPartition::new(Uuid([1; 16]), partition);
        let mut holds = Holds::default();
        holds.retain_inputs([(key(0), 3), (key(1), 9), (key(2), 4)].into());
        holds.update(vec![hold(0, 5, 5), hold(1, 5, 5)]);
        let expected = [hold(0, 5, 3), hold(1, 5, 5), hold(2, i64::MAX, 4)];
        assert_eq!(holds.to_send(false), Some(&expected[..]));
    }
}
