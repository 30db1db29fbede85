//! The first two lines of a verdict: what is the case, and what is lost. Pure.

use tarn_mirror_model::lists::names;
use tarn_mirror_model::notice::Cause;
use tarn_mirror_model::state::MirrorState;
use tarn_mirror_model::words::{count, subject};

use super::diagnosis::Diagnosis;
use super::facts::{Facts, SourceFault, is_live_item};
use crate::describe::PartitionRow;
use crate::format::{span, utc};
use crate::health::Health;
use crate::lag::Lag;

impl Facts<'_> {
    /// The reason that all stalled partitions share, unless others have failed.
    fn stall_reason(&self) -> Option<&str> {
        let healths = self.active().map(PartitionRow::health);
        let mut faults = healths.filter(|(health, _)| *health <= Health::Stalled);
        let first @ (health, reason) = faults.next()?;
        let is_shared = health == Health::Stalled && faults.all(|other| other == first);
        is_shared.then_some(reason?.trim_end_matches('.'))
    }

    /// Such as `1 of 8 partitions`.
    fn share(&self, healths: &[Health]) -> String {
        let matching = self
            .active()
            .filter(|row| healths.contains(&row.health().0));
        let all = count(self.active().count(), "partition");
        format!("{} of {all}", matching.count())
    }

    /// When the source last responded to a fetch, or else when the brokers first missed it. The lag
    /// of a paused or failed partition has been unknown since it stopped fetching.
    fn silent_since_ms(&self) -> Option<i64> {
        let faulty = || self.active().filter(|row| row.tarn.source_fault.is_some());
        let is_paused = |row: &&PartitionRow| row.state == MirrorState::Paused;
        let fetching = faulty().filter(|row| !is_paused(row) && !row.is_failed());
        let since = |row: &PartitionRow| row.tarn.lag_unknown_since_ms.or(row.tarn.error_since_ms);
        let paused = faulty().filter(is_paused);
        let missed_ms = paused.filter_map(|row| row.tarn.error_since_ms).max();
        fetching.filter_map(since).max().or(missed_ms)
    }

    pub(super) fn state(&self, diagnosis: Diagnosis) -> String {
        let mut sentences = vec![self.headline(diagnosis)];
        let failed_over = self.failed_over_topics().len();
        if (1..self.topics().len()).contains(&failed_over) {
            let is = if failed_over == 1 { "is" } else { "are" };
            let topics = subject(failed_over, "topic", ["has", "have"]);
            let moved = match self.is_switched_over() {
                true => "moved to this cluster",
                false => "failed over",
            };
            sentences.push(format!("{topics} {moved}, and {is} not mirrored."));
        }
        let mut failing = self.failing_ids();
        failing.retain(|id| !is_live_item(id));
        if !failing.is_empty() && !matches!(diagnosis, Diagnosis::NotReady | Diagnosis::NoQuorum) {
            sentences.push(format!("Its check fails: {}.", failing.join(", ")));
        }
        if self.serves_applications() && self.clients.is_closed {
            sentences.push("A standby listener is closed, so applications cannot connect.".into());
        }
        sentences.join(" ")
    }

    fn headline(&self, diagnosis: Diagnosis) -> String {
        let mirror = self.mirror;
        match diagnosis {
            Diagnosis::NoQuorum => {
                format!("The cluster of mirror {mirror} has lost its controller quorum.")
            }
            Diagnosis::WrongAddress => self.wrong_address(),
            Diagnosis::SourceDegraded if self.outage().is_none() => {
                format!("The source of mirror {mirror} responds, but cannot replicate its records.")
            }
            Diagnosis::Deletion => {
                let is_at_source = self.is_deleted_at_source();
                let mirrored = self.active_topics();
                let mut topics = self.deleted_topics();
                topics.retain(|topic| mirrored.contains(topic) == is_at_source);
                let place = match is_at_source {
                    true => "at the source",
                    false => "in failed-over topics",
                };
                let topics = names(topics);
                format!("Records were deleted {place} of mirror {mirror}: {topics}.")
            }
            Diagnosis::UnfinishedUndo => {
                let topics = names(self.topics_with_notice(Cause::UndoUnfinished));
                format!("Mirror {mirror} has an unfinished undo: {topics}.")
            }
            Diagnosis::NotReady => self.failed_check(),
            Diagnosis::BadCredentials if self.source_fault() == Some(SourceFault::Rejected) => {
                format!("The source of mirror {mirror} is up, but the mirror cannot authenticate.")
            }
            Diagnosis::SourceDown => {
                let source = format!("The source of mirror {mirror}");
                match self.silent_since_ms().map(utc) {
                    Some(time) => format!("{source} has been unreachable since {time}."),
                    None => format!("{source} is unreachable."),
                }
            }
            _ if self.is_after_failover() => {
                format!("Mirror {mirror} {}.", self.failover_predicate())
            }
            _ => format!("Mirror {mirror} {}.", self.copy_predicate(diagnosis)),
        }
    }

    fn wrong_address(&self) -> String {
        let mirror = self.mirror;
        match self.wrong_advertised_address() {
            Some(text) => {
                format!("The source of mirror {mirror} advertises a wrong address: {text}.")
            }
            None => format!(
                "Mirror {mirror} has not reached its source since bootstrap.servers was changed."
            ),
        }
    }

    fn failed_check(&self) -> String {
        let mirror = self.mirror;
        let ids = self.failing_ids().join(", ");
        let Some(item) = self.failing_item() else {
            return format!("Mirror {mirror} failed its last check: {ids}.");
        };
        let detail = item.detail.trim_end_matches('.');
        format!("Mirror {mirror} fails its check: {ids}. {detail}.")
    }

    /// The rest of a sentence about a mirror that has not failed over as a whole.
    fn copy_predicate(&self, diagnosis: Diagnosis) -> String {
        match diagnosis {
            Diagnosis::Empty => "has no topics".into(),
            Diagnosis::BadCredentials => "cannot load its credentials".into(),
            Diagnosis::PartlyUnreachable => "reaches its source from only some brokers".into(),
            Diagnosis::SourceDegraded | Diagnosis::Failed | Diagnosis::Stalled => {
                let stalled = self.share(&[Health::Failed, Health::Stalled]);
                match self.outage().or_else(|| self.stall_reason()) {
                    Some(cause) => format!("is not copying {stalled}: {cause}"),
                    None => format!("is not copying {stalled}"),
                }
            }
            Diagnosis::Paused => format!("is paused in {}", self.share(&[Health::Paused])),
            // The diagnosis can be about other topics, which have failed over.
            _ if self.is_lagging() => "has not caught up with its source".into(),
            _ if self.has_problem() => "is copying its topics, but has problems".into(),
            _ => "is up to date with its source".into(),
        }
    }

    /// The rest of a sentence about a mirror whose topics have all failed over.
    fn failover_predicate(&self) -> String {
        match self.notice_since_failover() {
            Some(Cause::SplitBrain) if self.has_open_split() => {
                "has failed over, but its source has accepted writes since".into()
            }
            Some(Cause::SplitBrain) => {
                "has failed over. Its source accepted writes after that, and is now fenced".into()
            }
            Some(Cause::FailbackUnfinished) => "is failing back to Kafka".into(),
            Some(Cause::FailbackVerified) => {
                let back = self.topics_with_notice(Cause::FailbackVerified).len();
                match self.topics().len() {
                    all if all == back => "has failed back to Kafka".into(),
                    all => {
                        format!("has failed back only {back} of {all} failed-over topics to Kafka")
                    }
                }
            }
            _ => {
                let stopping = self
                    .rows
                    .iter()
                    .filter(|row| row.state != MirrorState::Stopped);
                match stopping.count() {
                    0 if self.is_switched_over() => {
                        "has moved its topics to this cluster, and they accept writes".into()
                    }
                    0 => "has failed over, and its topics accept writes".into(),
                    stopping => {
                        let partitions = subject(stopping, "partition", ["does", "do"]);
                        format!("is failing over, and {partitions} not accept writes yet")
                    }
                }
            }
        }
    }

    /// The partitions of the failover that the loss is about.
    fn rows_at_stake(&self) -> impl Iterator<Item = &PartitionRow> {
        let selected = self.cost.as_ref().map(|cost| &cost.topics);
        self.active()
            .filter(move |row| selected.is_none_or(|all| all.binary_search(&row.topic).is_ok()))
    }

    pub(super) fn lost_offsets(&self) -> Option<i64> {
        if self.serves_applications() && self.reverted_topics().is_empty() {
            return self.recorded_loss.lost();
        } else if self.rows.is_empty() || self.is_after_failover() {
            return None;
        }
        let planned = self.cost.as_ref().and_then(|cost| cost.lost_offsets);
        let lags = self.rows_at_stake().map(|row| row.lag);
        planned.or_else(|| lags.filter(|lag| *lag >= 0).reduce(i64::saturating_add))
    }

    /// `None` if there is nothing to lose, or if a failover is beside the point.
    pub(super) fn loss(&self, diagnosis: Diagnosis) -> Option<String> {
        let is_irrelevant = matches!(diagnosis, Diagnosis::NoQuorum | Diagnosis::Deletion);
        if self.rows.is_empty() || (is_irrelevant && self.cost.is_none()) {
            return None;
        }
        match self.notice_since_failover() {
            Some(Cause::FailbackUnfinished) => {
                Some("Kafka may still lack records written since the failover.".into())
            }
            Some(Cause::FailbackVerified) => {
                Some("What Kafka has accepted since then has no copy.".into())
            }
            _ if self.is_after_failover() && !self.reverted_topics().is_empty() => {
                Some("Tarn lacks what Kafka accepted after the cutover of the failback.".into())
            }
            _ if self.is_after_failover() => {
                let mut text = self.recorded_loss.headline()?;
                if self.lost_offsets() > Some(0) && self.is_salvaged() {
                    text +=
                        " A salvage has run; for what it saved, see tarn mirror truncated list.";
                }
                Some(text)
            }
            _ => Some(self.expected_loss()),
        }
    }

    fn expected_loss(&self) -> String {
        let is_counted = self.cost.is_some() && self.lost_offsets() > Some(0);
        let mut parts = if is_counted || !self.is_copying() || self.is_lagging() {
            self.lag()
        } else if self.has_problem() {
            vec!["at least the records still being copied".into()]
        } else {
            vec!["only the records that are still being copied".into()]
        };
        if self.has_notice(Cause::SourceUnreplicated) && !is_counted {
            parts.push("the records that the source has not replicated".into());
        }
        let is_of_all = self.rows_at_stake().count() == self.active().count();
        let unjoined = self.topics_with_notice(Cause::Unjoined).len();
        if is_of_all && unjoined > 0 {
            let topics = count(unjoined, "topic");
            parts.push(format!("{topics} that could not be added"));
        }
        let lost = match &parts[..] {
            [first @ .., last] if !first.is_empty() => format!("{}, and {last}", first.join(", ")),
            _ => parts.concat(),
        };
        let failover = match &self.cost {
            Some(cost) if cost.is_consistent => "A consistent failover",
            _ => "A failover",
        };
        let scope = if is_of_all { "" } else { " of these topics" };
        format!("{failover}{scope} would lose {lost}.")
    }

    fn lag(&self) -> Vec<String> {
        let mut parts = Vec::new();
        if let Some(lost @ 1..) = self.lost_offsets() {
            let offsets = format!("at least {}", count(lost, "offset"));
            parts.push(match Lag::of(self.rows).ms {
                Some(ms) if self.is_lagging() => {
                    format!("{offsets}, some of them {} old", span(ms))
                }
                _ => offsets,
            });
        }
        let is_unmeasured = |row: &&PartitionRow| row.lag < 0;
        if let unmeasured @ 1.. = self.rows_at_stake().filter(is_unmeasured).count() {
            let partitions = count(unmeasured, "partition");
            parts.push(format!("an unknown amount in {partitions}"));
        }
        let measured = self.rows_at_stake().filter(|row| !is_unmeasured(row));
        let since = measured.filter_map(|row| {
            let fault_since_ms = row.tarn.source_fault.and(row.tarn.error_since_ms);
            row.tarn.lag_unknown_since_ms.or(fault_since_ms)
        });
        match since.min().map(utc) {
            Some(time) => parts.push(format!("whatever the source accepted after {time}")),
            None if parts.is_empty() => parts.push("whatever the source has not reported".into()),
            None => {}
        }
        parts
    }
}
