//! Applies the policy's throttles, its order of catch-up and the precedence of live partitions to a
//! fetcher. The decisions are in [`crate::throttle`], [`crate::catch_up`] and [`crate::live`].

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::Fetcher;
use crate::catch_up::{CatchUp, Window};
use crate::live::{Division, PASSED_OVER_MAX};
use crate::size_limits::Scope;
use crate::sizing::{Answer, Sizing};
use crate::throttle::{Demand, Throttling};
use crate::{FetchPolicy, Moment, SharedRate};

/// Without a limit, partitions for so many responses are admitted: sizes are estimates, and a
/// response that is not full costs throughput.
const WINDOW_RESPONSES: i64 = 2;
/// A response that may begin with a batch that is here already keeps room for a few large batches.
const OVERLAPPING_BYTES_MIN: i32 = 4 << 20;

/// The shortest wait of other reads for live partitions.
const YIELD_MIN: Duration = Duration::from_millis(250);

/// What holds partitions of a fetcher back on our side.
#[derive(Default)]
pub(super) struct OwnLimits {
    pub(super) throttling: Throttling,
    pub(super) catch_up: CatchUp,
    pub(super) division: Division,
    /// Of the link and the broker's quota.
    pub(super) source: Arc<SharedRate>,
    /// The room for backlogs in the next response, if it is divided. With 0, they wait.
    pub(super) backlog_bytes_max: Option<i32>,
    /// Most bytes of the next response.
    pub(super) response_bytes_max: i32,
    /// A throttle, live partitions or the handover of backlogs have set that size.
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

    /// Whether backlogs wait for live partitions.
    pub(super) fn yields(&self) -> bool {
        self.backlog_bytes_max == Some(0)
    }

    /// Whether a partition is behind that the next Fetch may request.
    pub(super) fn has_more_to_fetch(&self) -> bool {
        (self.catch_up.is_behind() && self.admits(Instant::now())) || self.is_live_behind()
    }

    fn is_live_behind(&self) -> bool {
        let catch_up = &self.catch_up;
        catch_up.all_behind().any(|it| catch_up.is_live(it))
    }

    fn admits(&self, now: Instant) -> bool {
        self.shared_rates().all(|it| it.admits(now))
    }

    /// Makes other reads wait for `time` if live partitions of the current response are late.
    pub(super) fn report_lateness(&self, time: Duration, now: Instant) {
        if self.division.is_late(now) {
            self.make_others_yield(time.max(YIELD_MIN), now);
        }
    }

    fn make_others_yield(&self, time: Duration, now: Instant) {
        // Readers that are not under a throttle take nothing from it.
        let reached = Vec::from_iter(self.throttling.all().filter(|it| it.is_reached(now)));
        if reached.is_empty() {
            self.source.yield_for(time, now);
        }
        for throttle in reached {
            throttle.shared.yield_for(time, now);
        }
    }

    fn shared_rates(&self) -> impl Iterator<Item = &SharedRate> {
        let of_throttles = self.throttling.all().map(|it| &it.shared);
        of_throttles.chain([&*self.source])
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
            self.own.source = self.policy.shared_rate(self.key);
            let throttles = self.policy.throttles(&self.assignment.partitions);
            self.own.throttling.configure(throttles);
        }
        let now = Instant::now();
        let Some(wait) = self.own.throttling.wait(now) else {
            return true;
        };
        if self.own.division.is_overdue(now) {
            self.own.make_others_yield(wait + YIELD_MIN, now);
        }
        self.record_progress();
        self.policy.partitions_wait();
        let _ = tokio::time::timeout(wait, self.shared.changed()).await;
        false
    }

    /// Asks which of the waiting partitions are live. After a start, their lag becomes known while
    /// no response mentions them.
    pub(super) fn find_live(&mut self) {
        let catch_up = &mut self.own.catch_up;
        let now = Moment::now();
        for index in Vec::from_iter(catch_up.all_behind()) {
            let partition = &self.assignment.partitions[index];
            catch_up.lags(index, self.policy.lag(partition, now.time), now.instant);
        }
    }

    /// Sizes the next response and admits partitions to it, each with at most `share` bytes.
    pub(super) fn admit(&mut self, share: i32, now: Instant) {
        let unthrottled = self.sizing.bytes_max().min(self.handover_bytes_max());
        let served_max = self.size_limits.apply(Scope::Response, unthrottled);
        let own = &mut self.own;
        let demand = Demand {
            is_behind: own.catch_up.is_behind(),
            may_overlap: !self.assignment.all_have_ids,
        };
        let mut bytes_max = own.throttling.bytes_max(demand, now).min(served_max);
        let is_throttled = own.throttling.is_on();
        let yields = demand.is_behind && !own.admits(now);
        own.backlog_bytes_max = yields.then_some(0);
        // Partitions count as lagging until a response has mentioned them.
        let is_short = is_throttled || served_max < unthrottled || self.lagging.count > 0;
        if is_short && own.source.has_live(now) {
            let (division, is_new) = (&own.division, own.catch_up.is_new());
            // Without a session, a backlog is seldom the first partition with records.
            let needs_batches = demand.may_overlap || !(is_new || self.told.session.is_open());
            let rests = !self.held_back.rest().is_zero();
            let backlogs = || division.backlog_bytes(bytes_max, needs_batches, rests, now);
            let backlogs = *own.backlog_bytes_max.get_or_insert_with(backlogs);
            let live_max = own.throttling.bytes_per_second().min(served_max);
            let live = division.live_bytes(if is_new { 0 } else { live_max }, now);
            let bytes_min = if demand.may_overlap {
                bytes_max.min(OVERLAPPING_BYTES_MIN)
            } else {
                1
            };
            // A backlog that comes first gets a whole batch, which must not take the others' room.
            let backlogs = match backlogs {
                1 if live > 1 => division.backlogs.batch_bytes,
                bytes => bytes,
            };
            bytes_max = backlogs.saturating_add(live).min(served_max).max(bytes_min);
        }
        own.response_bytes_max = bytes_max;
        let is_limited = is_throttled || own.backlog_bytes_max.is_some();
        own.has_small_responses = is_limited || unthrottled < self.sizing.bytes_max();
        let responses = if is_limited { 1 } else { WINDOW_RESPONSES };
        let backlog_bytes = own.backlog_bytes_max.unwrap_or(bytes_max);
        let window = Window {
            live_bytes: bytes_max.into(),
            bytes: i64::from(backlog_bytes) * responses,
            partition_bytes: share.min(backlog_bytes).into(),
        };
        own.catch_up.admit(window, now, &mut self.told.touched);
        if own.catch_up.has_waiting() {
            self.policy.partitions_wait();
        }
    }

    /// Whether the partitions that were admitted have used their room in the current response.
    pub(super) fn has_filled_window(&self, mut answer: Answer) -> bool {
        if let Some(bytes_max) = self.own.backlog_bytes_max {
            (answer.asked_bytes, answer.bytes) = (bytes_max, self.own.division.backlogs.bytes);
        }
        // A backlog whose limit is one byte gets nothing behind live partitions.
        let division = &self.own.division;
        let is_crowded = division.live.bytes > 0 && division.passed_over < PASSED_OVER_MAX;
        let waits = self.own.yields() || (self.own.backlog_bytes_max == Some(1) && is_crowded);
        waits || (answer.bytes > 0 && Sizing::is_full(answer))
    }

    /// Tells the other readers what a complete response has brought, and whether they must wait.
    pub(super) fn share_rate(&mut self, answer: Answer) {
        let (own, now) = (&mut self.own, Instant::now());
        for rate in own.shared_rates() {
            rate.count_live(own.division.live.bytes, now);
            rate.count_other(own.division.backlogs.bytes, now);
        }
        let is_live_behind = own.is_live_behind();
        // Those that are left behind need about as long for the next response.
        own.report_lateness(own.division.cycle(now) * u32::from(is_live_behind), now);
        let is_left_out = own.catch_up.admitted().any(|it| !own.catch_up.is_live(it));
        own.division.passed_over = match is_left_out && own.division.backlogs.bytes == 0 {
            true => own.division.passed_over.saturating_add(1),
            false => 0,
        };
        own.division.answered(answer, is_live_behind, now);
    }
}
