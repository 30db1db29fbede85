//! Offers partitions that are behind to the policy, which may read them in ranges for a while.

use std::time::Duration;

use tarn_client::Connection;
use tokio::time::Instant;

use super::{Fetcher, Result};
use crate::pool::ping;
use crate::sizing::Answer;
use crate::{Behind, CatchUpOrder, FetchPolicy};

/// While partitions are handed over, no wait is longer than this, because they may return.
pub(super) const RETURN_WAIT: Duration = Duration::from_millis(50);
/// The size of responses while a backlog can be handed over. Others do not wait long behind it.
const RESPONSE_BYTES: i32 = 256 << 10;
/// Large batches and a fast connection can raise that size to this.
const RESPONSE_BYTES_MAX: i32 = 4 << 20;
/// Keeps a connection open whose partitions are all handed over, and detects a restart.
const PING_EVERY: Duration = Duration::from_secs(5);

impl<P: FetchPolicy> Fetcher<P> {
    /// Tells the policy how old the records of live partitions are after a complete response.
    pub(super) fn report_live(&self, answer: Answer) {
        if self.own.division.live.bytes > 0 {
            // The oldest were written while the response before it was received.
            self.policy.served_live(self.key, answer.receiving * 2);
        }
    }

    /// Follows a complete response.
    pub(super) fn hand_over(&mut self, answer: Answer) {
        if !self.own.catch_up.is_behind() {
            return;
        }
        let catch_up = &self.own.catch_up;
        let is_preferred = catch_up.order == CatchUpOrder::SmallLagFirst;
        let behind = catch_up.all_behind().map(|index| Behind {
            index,
            partition: &self.assignment.partitions[index],
            is_live: is_preferred && catch_up.is_live(index),
        });
        let taken = self
            .policy
            .hand_over(self.key, behind, self.sent.at, answer);
        for index in taken {
            self.own.catch_up.hand_over(index);
            self.lagging.set(index, false);
            self.handed_over.insert(index);
        }
    }

    pub(super) fn handover_bytes_max(&self) -> i32 {
        if self.assignment.all_have_ids && self.policy.takes_backlogs(self.key) {
            let wanted = self.sizing.room().max(self.sizing.prompt_bytes());
            wanted.clamp(RESPONSE_BYTES, RESPONSE_BYTES_MAX)
        } else {
            self.policy.backlog_bytes_max(self.key)
        }
    }

    pub(super) async fn keep_alive(&mut self, connection: &mut Connection) -> Result<(), P> {
        if !self.handed_over.is_empty() && self.sent.at.elapsed() >= PING_EVERY {
            self.sent.at = Instant::now();
            ping(connection).await?;
        }
        Ok(())
    }
}
