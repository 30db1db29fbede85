//! Reads the source's final state after a switchover.
//!
//! Without KIP-890, EndTxn does not say which transaction of an epoch it means. So a commit is
//! adopted with the position of the read, from which `source_transactions` confirms a repetition.

use std::collections::BTreeSet;
use std::time::Duration;

use tarn_mirror_control::error::{MirrorError, unavailable};
use tarn_wire::Str;
use tokio::time::{Instant, timeout};

use super::Cycle;
use super::pace::Occasion;
use crate::consistent::follower::Internal;

/// How long the commits can be repeated: Kafka's default of `transaction.max.timeout.ms`.
const REPEATABLE_MS: i64 = 900_000;
const READ_LIMIT: Duration = Duration::from_secs(5);

impl Cycle<'_> {
    /// Has the final commits in `topics` adopted. An error is worth a retry.
    pub(super) async fn adopt_final(&mut self, topics: &BTreeSet<Str>) -> Result<(), MirrorError> {
        if let Some(topic) = topics
            .iter()
            .find(|topic| self.view.active.contains_key(*topic))
        {
            return Err(unavailable(format!("topic {topic} has not failed over")));
        }
        if self.tracker().is_none() {
            return Ok(());
        }
        self.last_active = Instant::now();
        self.pace.is_source_busy = true;
        let has_responded = timeout(READ_LIMIT, self.read_source(Occasion::Event))
            .await
            .is_ok();
        self.scan(false, &mut BTreeSet::new()).await;
        let is_read = self
            .follower
            .as_ref()
            .is_some_and(|follower| follower.is_at_end(Internal::State));
        if !has_responded || self.pace.is_source_down || !is_read {
            return Err(unavailable(
                "cannot read the source's transaction log to its end",
            ));
        }
        self.adopting.switched_topics.extend(topics.iter().cloned());
        self.adopting.repeatable_until_ms = self.round.broker.now_ms() + REPEATABLE_MS;
        Ok(())
    }
}
