//! Copies until Tarn's producers and consumers have stopped.
//!
//! These steps precede the first record of a run:
//!
//! 1. Wait until Kafka has had no other writer for the quiet period, and the groups that must move
//!    have no members there.
//! 2. Record on Tarn that the run may write records. A kill leaves Kafka unchanged.
//! 3. Lower the group offsets that are beyond the end of Kafka's log (`groups.rs`). A kill leaves
//!    some of them too high, and the next run lowers them before it copies.
//!
//! `copier.rs` has the steps of the copy. The run does not wait for the topics that have returned.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tarn_admin::brokers::{Key, Result, label};
use tarn_admin::failback_marks::FailbackMarks;
use tarn_admin::{AdminError, POLL};
use tarn_client::{PartitionEnd, Undrained, text_cut};
use tarn_mirror_model::failback::FailbackAction;
use tarn_wire::Str;

use crate::copy::groups;
use crate::copy::lanes::Meter;
use crate::failback::checks::size_guard::{Checked, SizeGuard};
use crate::failback::context::{Context, PlannedEnds, Transfer};
use crate::failback::phase::{Activity, Wait};
use crate::failback::run::partition::Course;
use crate::failback::run::{members, tables};

/// After this time beyond the quiet period, a warning says what the command is waiting for.
const EXPLAIN_AFTER: Duration = Duration::from_secs(10);
/// The copy has caught up once it copies all that Tarn has within this time. That is about how long
/// it will still need when the applications have stopped.
const CAUGHT_UP_WITHIN: Duration = Duration::from_secs(10);
/// How long the owner of an open transaction is looked up.
const LOOKUP_WAIT_MAX: Duration = Duration::from_secs(2);
/// How often Kafka's groups are listed during the copy.
const GROUP_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// What a run has told the operator about stopping the applications.
#[derive(Default)]
struct StopAdvice {
    has_read_ahead: bool,
    caught_up_at: Option<Instant>,
    is_reported: bool,
    has_warned: bool,
}

pub(crate) struct Follow<'a> {
    pub(crate) context: &'a Context<'a>,
    pub(crate) copy: &'a Transfer,
    pub(crate) activity: &'a Activity,
    pub(crate) size_guard: SizeGuard<'a>,
    /// Tarn rejects writes, so no quiet period is needed there.
    pub(crate) is_cut_over: bool,
}

impl Follow<'_> {
    /// `will_write` makes it check Kafka as for a copy, even if there is nothing to copy.
    /// Returns the ends that Tarn's logs have kept for the quiet period.
    pub(crate) async fn run(&self, will_write: bool, checked: &mut Checked) -> Result<PlannedEnds> {
        let Follow { context, copy, .. } = *self;
        let quiet_period = match self.is_cut_over {
            true => Duration::ZERO,
            false => context.options.quiet_period,
        };
        let events = context.admin.events();
        let progress = events.progress("offsets copied and verified");
        let meter = Arc::new(Meter::new(progress.logged()));
        let followed = copy
            .lanes
            .filter_map(|it| (it.course != Course::Returned).then_some(()));
        let keys = Vec::from_iter(followed.await.into_keys());
        let (mut last, mut moved_at) = match &context.planned_ends {
            Some(planned) if planned.keys == keys => (planned.ends.clone(), planned.listed_at),
            _ => (context.tarn.ends(&keys).await?, Instant::now()),
        };
        let mut moved = None;
        let mut has_copied = false;
        let mut advice = StopAdvice::default();
        let mut groups_checked_at = Instant::now();
        loop {
            context.fence.confirm(&copy.topics).await?;
            let listed_at = Instant::now();
            let ends = context.tarn.ends(&keys).await?;
            if let Some(at) = (0..keys.len()).find(|at| ends[*at].has_moved(&last[*at])) {
                (moved_at, moved) = (Instant::now(), Some(label(&keys[at])));
            }
            let remaining = self.set_ends(&keys, &ends).await;
            last = ends;
            if remaining > 0 || (will_write && !has_copied) {
                meter.set_remaining(remaining);
                if !has_copied {
                    self.before_first_write(&keys, &meter).await?;
                    groups_checked_at = Instant::now();
                } else if groups_checked_at.elapsed() >= GROUP_CHECK_INTERVAL {
                    self.await_groups_on_kafka().await?;
                    groups_checked_at = Instant::now();
                }
                has_copied = true;
                self.copy_if_admitted(&meter, checked).await?;
            }
            if listed_at.elapsed() <= CAUGHT_UP_WITHIN {
                advice.caught_up_at.get_or_insert_with(Instant::now);
            }
            let is_quiet = keys.is_empty() || listed_at >= moved_at + quiet_period;
            let wait = match (first_undrained(&keys, &last), &moved) {
                (_, Some(name)) if !is_quiet => Wait::Producers(name.clone()),
                (Some((key, end)), _) => self.explain(key, end).await,
                _ if !is_quiet => Wait::QuietTarn,
                _ => match self.active_group(&keys).await? {
                    Some(group) => Wait::Consumers(group),
                    None => break,
                },
            };
            self.advise_stopping(&mut advice, &wait, checked).await?;
            self.wait_for(&meter, wait);
            if remaining == 0 {
                tokio::time::sleep(POLL.min(quiet_period.max(POLL / 4))).await;
            }
        }
        if has_copied {
            copy.lanes.check_only_writer().await?;
        }
        Ok(PlannedEnds {
            keys,
            ends: last,
            listed_at: moved_at,
        })
    }

    async fn copy_if_admitted(&self, meter: &Arc<Meter>, checked: &mut Checked) -> Result<()> {
        let mut outcome = Box::pin(self.size_guard.admit(checked)).await;
        if outcome.is_ok() {
            outcome = self.copy(meter).await;
        }
        if matches!(outcome, Err(AdminError::NotReached(_))) {
            Box::pin(self.context.fence.report_stop(&self.copy.topics)).await;
        }
        outcome
    }

    /// Applications that stop before the copy has caught up stand still until it has.
    async fn advise_stopping(
        &self,
        advice: &mut StopAdvice,
        wait: &Wait,
        checked: &mut Checked,
    ) -> Result<()> {
        let Follow { context, copy, .. } = *self;
        let Some(caught_up_at) = advice.caught_up_at else {
            return Ok(());
        };
        if matches!(wait, Wait::QuietTarn) {
            return Ok(());
        }
        if !advice.has_read_ahead {
            advice.has_read_ahead = true;
            // The copy must catch up again afterwards.
            advice.caught_up_at = None;
            return Box::pin(self.read_ahead(checked)).await;
        }
        if !advice.is_reported {
            advice.is_reported = context.fence.report_caught_up(&copy.topics).await;
        }
        let patience = context.options.quiet_period + EXPLAIN_AFTER;
        if !advice.has_warned && caught_up_at.elapsed() >= patience {
            advice.has_warned = true;
            context.admin.events().warn(format!(
                "waiting for {wait}. Stop the applications on Tarn now; the copy has caught up, \
                 and the cutover follows once they have stopped"
            ));
        }
        Ok(())
    }

    /// Makes the reads that grow with a log, and that would otherwise follow the stop.
    pub(crate) async fn read_ahead(&self, checked: &mut Checked) -> Result<()> {
        if !self.context.options.reconciles() {
            tables::finish_early(&self.copy.lanes).await?;
        }
        self.size_guard.watch_all(checked).await
    }

    /// Whether Tarn has appended anything that is not copied.
    pub(crate) async fn has_new_records(&self) -> Result<bool> {
        let copied = self
            .copy
            .lanes
            .filter_map(|it| (!it.is_left()).then_some(it.state.next.offset));
        let copied = copied.await;
        let keys = Vec::from_iter(copied.keys().cloned());
        let ends = self.context.tarn.ends(&keys).await?;
        Ok(copied
            .into_values()
            .zip(ends)
            .any(|(next, end)| next < end.end()))
    }

    fn wait_for(&self, meter: &Meter, wait: Wait) {
        meter.progress.detail(format!("(waiting for {wait})"));
        self.activity.wait_for(wait);
    }

    /// Returns the number of offsets to copy. A partition that lacks only a gap or its padding
    /// counts as one.
    async fn set_ends(&self, keys: &[Key], ends: &[PartitionEnd]) -> u64 {
        let remaining = self.copy.lanes.map(|it| {
            if let Ok(at) = keys.binary_search(&it.key)
                && !it.is_left()
            {
                it.end = ends[at].last_stable;
            }
            let offsets = it.used_offsets(it.state.next.offset..it.end);
            offsets.unsigned_abs().max(it.is_behind().into())
        });
        remaining.await.into_values().sum()
    }

    async fn before_first_write(&self, keys: &[Key], meter: &Meter) -> Result<()> {
        self.wait_for(meter, Wait::QuietKafka);
        self.await_idle_kafka().await?;
        let mut topics = Vec::from_iter(keys.iter().map(|(topic, _)| topic.clone()));
        topics.dedup();
        let Follow { context, copy, .. } = *self;
        let (fence, marks) = (&context.fence, FailbackMarks::default());
        fence.step(FailbackAction::Copy, &topics, marks).await?;
        copy.lower_groups_to_log_end(&context.tarn).await
    }

    /// Fails if applications still use the topics on Kafka.
    pub(crate) async fn await_idle_kafka(&self) -> Result<()> {
        let quiet_period = self.context.options.quiet_period;
        tokio::time::sleep(quiet_period.saturating_sub(self.copy.surveyed_at.elapsed())).await;
        self.copy.lanes.check_only_writer().await?;
        self.await_groups_on_kafka().await
    }

    /// Waits until the groups that must move have no members on Kafka, which would receive the
    /// copy. A Kafka that has just started lists their former members for a session timeout.
    pub(crate) async fn await_groups_on_kafka(&self) -> Result<()> {
        let Follow { context, copy, .. } = *self;
        let (began, mut has_warned) = (Instant::now(), false);
        loop {
            let clusters = (&context.tarn, &copy.kafka);
            let active = copy.groups.active_on_kafka(clusters, &copy.lanes).await?;
            if active.is_empty() {
                return Ok(());
            }
            if began.elapsed() >= copy.kafka.retry_limit {
                let names = active.join(", ");
                let listed = members::sentence(&copy.kafka, &active).await;
                return Err(AdminError::NotReached(format!(
                    "These groups have members on Kafka, which would process the copied records \
                     again: {names}{listed}. Stop them and run the command again. If they have \
                     crashed, run it at a terminal without --yes, where it offers to remove them"
                )));
            }
            let wait = Wait::MembersOnKafka(active.clone());
            if !has_warned {
                let listed = members::sentence(&copy.kafka, &active).await;
                let events = context.admin.events();
                events.warn(format!("waiting for {wait}{listed}"));
                has_warned = true;
            }
            self.activity.wait_for(wait);
            tokio::time::sleep(GROUP_CHECK_INTERVAL / 2).await;
        }
    }

    async fn copy(&self, meter: &Arc<Meter>) -> Result<()> {
        self.copy.lanes.check_only_writer().await?;
        self.activity.end_wait();
        meter.progress.detail("");
        let copy = self.copy.lanes.each(|mut lane| {
            let meter = meter.clone();
            async move { lane.copy(&meter).await }
        });
        copy.await.map(drop)
    }

    /// What to wait for in a partition that is not drained.
    async fn explain(&self, key: &Key, end: &PartitionEnd) -> Wait {
        let partition = label(key);
        if matches!(end.undrained(), Some(Undrained::Unreplicated)) {
            let state = end.replication();
            return Wait::Replication { partition, state };
        }
        let lookup = tokio::time::timeout(LOOKUP_WAIT_MAX, self.transactional_id(key));
        let id = lookup.await.ok().flatten();
        Wait::Transaction {
            partition,
            transactional_id: id.map(|id| text_cut(&id).to_string()),
        }
    }

    async fn transactional_id(&self, key: &Key) -> Option<Str> {
        let tarn = &self.context.tarn;
        let producers = tarn.open_producers(key).await.ok()?;
        let listed = tarn.transaction_of(producers.first()?.producer_id);
        Some(listed.await.ok()??.transactional_id)
    }

    /// A group with members on Tarn that has an offset in one of the sorted `keys`. One that the
    /// mirror does not sync counts too, because the truncation would make it skip records.
    async fn active_group(&self, keys: &[Key]) -> Result<Option<String>> {
        let is_followed = |key: &Key| keys.binary_search(key).is_ok();
        let active = groups::read(&self.context.tarn, &|it| it.has_members, &is_followed).await?;
        Ok(active.first().map(|it| it.0.id.to_string()))
    }
}

fn first_undrained<'a>(
    keys: &'a [Key],
    ends: &'a [PartitionEnd],
) -> Option<(&'a Key, &'a PartitionEnd)> {
    keys.iter()
        .zip(ends)
        .find(|(_, end)| end.undrained().is_some())
}
