//! Applies the policy's throttles and its order of catch-up to a fetcher. The decisions are in
//! [`crate::throttle`] and [`crate::catch_up`].

use tokio::time::Instant;

use super::Fetcher;
use crate::catch_up::{CatchUp, Window};
use crate::live::ShortResponses;
use crate::size_limits::Scope;
use crate::throttle::{Demand, Throttling};
use crate::{CatchUpOrder, FetchPolicy};

/// Without a throttle, partitions for so many responses are admitted: sizes are estimates, and a
/// response that is not full costs throughput.
const WINDOW_RESPONSES: i64 = 2;

/// What holds partitions of a fetcher back on our side.
#[derive(Default)]
pub(super) struct OwnLimits {
    pub(super) throttling: Throttling,
    pub(super) catch_up: CatchUp,
    pub(super) short: ShortResponses,
    /// Most bytes of the next response.
    pub(super) response_bytes_max: i32,
    /// A throttle or the handover of backlogs has set that size.
    pub(super) has_small_responses: bool,
    /// The nudges seen when the policy was last asked for throttles and order.
    nudges_seen: Option<u64>,
}

impl OwnLimits {
    /// A new assignment of so many partitions.
    pub(super) fn forget(&mut self, partitions: usize) {
        self.catch_up = CatchUp::new(partitions);
        self.nudges_seen = None;
    }
}

impl<P: FetchPolicy> Fetcher<P> {
    /// Whether throttles and order are still as the policy last gave them.
    fn knows_own_limits(&self) -> bool {
        self.own.nudges_seen == Some(self.shared.nudges())
    }

    /// True = the next Fetch may go out. Otherwise this has waited for a while, or until the
    /// assignment or the rates changed.
    pub(super) async fn pass_throttles(&mut self) -> bool {
        if !self.knows_own_limits() {
            self.own.nudges_seen = Some(self.shared.nudges());
            self.own.catch_up.order = self.policy.catch_up_order();
            let throttles = self.policy.throttles(&self.assignment.partitions);
            self.own.throttling.configure(throttles);
        }
        let Some(wait) = self.own.throttling.wait(Instant::now()) else {
            return true;
        };
        self.record_progress();
        self.policy.partitions_wait();
        let _ = tokio::time::timeout(wait, self.shared.changed()).await;
        false
    }

    /// The size at which live partitions do not wait long behind a backlog. A throttle has its own.
    fn short_response_bytes(&self) -> Option<i32> {
        let catch_up = &self.own.catch_up;
        let applies = catch_up.order == CatchUpOrder::SmallLagFirst
            && catch_up.is_behind()
            && !self.own.throttling.is_on();
        self.own.short.bytes_max().filter(|_| applies)
    }

    /// Sizes the next response and admits partitions to it, each with at most `share` bytes.
    pub(super) fn admit(&mut self, share: i32, now: Instant) {
        let unthrottled = self.sizing.bytes_max().min(self.handover_bytes_max());
        let short = self.short_response_bytes().filter(|&it| it < unthrottled);
        let unthrottled = short.unwrap_or(unthrottled);
        let own = &mut self.own;
        own.catch_up.serves_live_first = short.is_some();
        let demand = Demand {
            is_behind: own.catch_up.is_behind(),
            may_overlap: !self.assignment.all_have_ids,
        };
        let bytes_max = own
            .throttling
            .bytes_max(demand, now)
            .min(self.size_limits.apply(Scope::Response, unthrottled));
        own.response_bytes_max = bytes_max;
        own.has_small_responses = own.throttling.is_on() || unthrottled < self.sizing.bytes_max();
        let responses = if own.throttling.is_on() || short.is_some() {
            1
        } else {
            WINDOW_RESPONSES
        };
        let window = Window {
            bytes: i64::from(bytes_max) * responses,
            partition_bytes: share.min(bytes_max).into(),
        };
        own.catch_up.admit(window, &mut self.told.touched);
        if own.catch_up.has_waiting() {
            self.policy.partitions_wait();
        }
    }
}
