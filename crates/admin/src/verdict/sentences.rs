//! The sentences of a verdict. Pure.

use std::collections::BTreeSet;

use tarn_mirror_model::archive::undo_since_ms;
use tarn_mirror_model::notice::Cause;
use tarn_mirror_model::state::MirrorState;
use tarn_mirror_model::words::{count, subject};

use super::situation::{Situation, is_active};
use crate::describe::{NoticeRow, PartitionRow};
use crate::format::{span, utc};
use crate::health::Health;
use crate::lag::Lag;

/// Topics that a command names. For more it has a placeholder.
const NAMED_MAX: usize = 10;

/// The arguments of the undo that returns what the mirror reports as lost.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "camelCase")]
pub struct UndoOffer {
    /// The topics.
    pub topics: Vec<String>,
    /// A time before the first deletion, in epoch ms; `None` if only whole topics are lost.
    pub since_ms: Option<i64>,
}

/// What is known about one mirror.
pub(super) struct Facts<'a> {
    pub situation: Situation,
    pub mirror: &'a str,
    pub rows: &'a [PartitionRow],
    pub notices: &'a [NoticeRow],
}

impl Facts<'_> {
    fn active(&self) -> impl Iterator<Item = &PartitionRow> {
        self.rows.iter().filter(|row| is_active(row))
    }

    fn topics(&self) -> BTreeSet<&str> {
        self.rows.iter().map(|row| row.topic.as_str()).collect()
    }

    fn topics_with_notice(&self, cause: Cause) -> BTreeSet<&str> {
        let notices = self.notices.iter().map(|row| &row.notice);
        let of_cause = notices.filter(|notice| notice.cause == cause);
        of_cause.map(|notice| notice.item.as_str()).collect()
    }

    fn topics_with_health(&self, health: Health) -> BTreeSet<&str> {
        let rows = self.active().filter(|row| row.health().0 == health);
        rows.map(|row| row.topic.as_str()).collect()
    }

    fn failed_over_topics(&self) -> BTreeSet<&str> {
        let rows = self.rows.iter().filter(|row| !is_active(row));
        rows.map(|row| row.topic.as_str()).collect()
    }

    /// What the source cannot serve, if the mirror is stalled although some of its brokers respond.
    fn outage(&self) -> Option<&str> {
        let mut notices = self.notices.iter().map(|row| &row.notice);
        let outage = notices.find(|notice| notice.cause == Cause::SourceUnavailable)?;
        (self.situation == Situation::Stalled).then_some(&outage.text)
    }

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

    /// When the source last responded to any broker.
    fn silent_since_ms(&self) -> Option<i64> {
        let faulty = self.active().filter(|row| row.tarn.source_fault.is_some());
        let since = |row: &PartitionRow| row.tarn.lag_unknown_since_ms.or(row.tarn.error_since_ms);
        faulty.filter_map(since).max()
    }

    pub(super) fn state(&self) -> String {
        let (headline, all) = (self.headline(), self.topics().len());
        match self.failed_over_topics().len() {
            topics if topics == 0 || topics == all => headline,
            topics => {
                let is = if topics == 1 { "is" } else { "are" };
                let topics = subject(topics, "topic", ["has", "have"]);
                format!("{headline} {topics} failed over, and {is} not mirrored.")
            }
        }
    }

    fn headline(&self) -> String {
        let mirror = self.mirror;
        let source = format!("The source of mirror {mirror}");
        let predicate = match self.situation {
            Situation::Rejected => {
                return format!("{source} is up, but the mirror cannot authenticate.");
            }
            Situation::SourceDown => {
                return match self.silent_since_ms().map(utc) {
                    Some(time) => format!("{source} has been unreachable since {time}."),
                    None => format!("{source} is unreachable."),
                };
            }
            Situation::PartlyUnreachable => "reaches its source from only some brokers".into(),
            Situation::CredentialsUnusable => "cannot load its credentials".into(),
            Situation::Empty => "has no topics".into(),
            Situation::Healthy => "is up to date with its source".into(),
            Situation::NeedsAttention => "is copying its topics, but has problems".into(),
            Situation::Lagging => "has not caught up with its source".into(),
            Situation::Paused => format!("is paused in {}", self.share(&[Health::Paused])),
            Situation::Stalled => {
                let stalled = self.share(&[Health::Failed, Health::Stalled]);
                match self.outage().or_else(|| self.stall_reason()) {
                    Some(cause) => format!("is not copying {stalled}: {cause}"),
                    None => format!("is not copying {stalled}"),
                }
            }
            Situation::FailedOver => {
                let stopping = self
                    .rows
                    .iter()
                    .filter(|row| row.state != MirrorState::Stopped);
                match stopping.count() {
                    0 => "has failed over, and its topics accept writes".into(),
                    stopping => {
                        let partitions = subject(stopping, "partition", ["does", "do"]);
                        format!("is failing over, and {partitions} not accept writes yet")
                    }
                }
            }
            Situation::SplitBrain => {
                "has failed over, but its source has accepted writes since".into()
            }
            Situation::FailingBack => "is failing back to Kafka".into(),
            Situation::FailedBack => {
                let back = self.topics_with_notice(Cause::FailbackVerified).len();
                match self.topics().len() {
                    all if all == back => "has failed back to Kafka".into(),
                    all => {
                        format!("has failed back only {back} of {all} failed-over topics to Kafka")
                    }
                }
            }
        };
        format!("Mirror {mirror} {predicate}.")
    }

    /// `None` if there is nothing to lose, or only the brokers' loss reports can tell.
    pub(super) fn loss(&self) -> Option<String> {
        let mut parts = match self.situation {
            Situation::Empty | Situation::FailedOver | Situation::SplitBrain => return None,
            Situation::FailingBack => {
                return Some("Kafka may still lack records written since the failover.".into());
            }
            Situation::FailedBack => {
                return Some("What either cluster has accepted since then has no copy.".into());
            }
            Situation::Healthy => vec!["only the records that are still being copied".into()],
            Situation::NeedsAttention => vec!["at least the records still being copied".into()],
            _ => self.lag(),
        };
        if !self
            .topics_with_notice(Cause::SourceUnreplicated)
            .is_empty()
        {
            parts.push("the records that the source has not replicated".into());
        }
        if let unjoined @ 1.. = self.topics_with_notice(Cause::Unjoined).len() {
            parts.push(format!(
                "{} that could not be added",
                count(unjoined, "topic")
            ));
        }
        let lost = match &parts[..] {
            [first @ .., last] if !first.is_empty() => format!("{}, and {last}", first.join(", ")),
            _ => parts.concat(),
        };
        Some(format!("A failover of all topics would lose {lost}."))
    }

    fn lag(&self) -> Vec<String> {
        let (lag, mut parts) = (Lag::of(self.rows), Vec::new());
        if lag.records_at_least > 0 {
            let offsets = format!("at least {}", count(lag.records_at_least, "offset"));
            parts.push(match lag.ms {
                Some(ms) if self.situation == Situation::Lagging => {
                    format!("{offsets}, some of them {} old", span(ms))
                }
                _ => offsets,
            });
        }
        let is_unmeasured = |row: &&PartitionRow| row.lag < 0;
        if let unmeasured @ 1.. = self.active().filter(is_unmeasured).count() {
            let partitions = count(unmeasured, "partition");
            parts.push(format!("an unknown amount in {partitions}"));
        }
        let measured = self.active().filter(|row| !is_unmeasured(row));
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

    /// A command for these `topics` and no others.
    fn command(&self, verb: &str, topics: &BTreeSet<&str>) -> String {
        let selection = if *topics == self.topics() {
            "--all".to_owned()
        } else if topics.len() > NAMED_MAX {
            "TOPIC...".to_owned()
        } else {
            Vec::from_iter(topics.iter().copied()).join(" ")
        };
        format!("tarn mirror {verb} {} {selection}", self.mirror)
    }

    /// `None` if nothing is reported as lost, or if something else must be done first.
    pub(super) fn undo(&self) -> Option<UndoOffer> {
        use Situation::{FailedOver, Lagging, NeedsAttention, Paused, Stalled};
        let mut topics = self.topics_with_notice(Cause::Deletion);
        topics.extend(self.topics_with_notice(Cause::LostTopic));
        topics = &topics & &self.topics();
        // One undo writes to one cluster.
        let mirrored = &topics - &self.failed_over_topics();
        if !mirrored.is_empty() {
            topics = mirrored;
        }
        let is_possible = matches!(
            self.situation,
            NeedsAttention | Lagging | Paused | Stalled | FailedOver
        );
        if topics.is_empty() || !is_possible || self.outage().is_some() {
            return None;
        }
        let notices = self.notices.iter().map(|row| &row.notice);
        let deletions = notices.filter(|notice| {
            notice.cause == Cause::Deletion && topics.contains(notice.item.as_str())
        });
        Some(UndoOffer {
            since_ms: deletions
                .filter_map(|notice| notice.since_ms)
                .min()
                .map(undo_since_ms),
            topics: topics.into_iter().map(String::from).collect(),
        })
    }

    fn undo_command(&self, offer: &UndoOffer) -> String {
        let mirror = self.mirror;
        // Without a time, an undo applies only to the topics with a notice.
        if offer.topics.len() > NAMED_MAX {
            return format!("tarn mirror undo {mirror} --all");
        }
        let since = offer
            .since_ms
            .map(|time_ms| format!(" --since {}", utc(time_ms)));
        format!(
            "tarn mirror undo {mirror} {}{}",
            offer.topics.join(" "),
            since.unwrap_or_default()
        )
    }

    /// What to do, and the command for it. `address` is this cluster's, for clients.
    pub(super) fn advice(&self, address: &str) -> (String, Option<String>) {
        if let Some(offer) = self.undo() {
            let advice = "Records were deleted. If that was a mistake, stop their consumers and \
                          return them; groups may read some twice:";
            return (advice.into(), Some(self.undo_command(&offer)));
        }
        let of_all = |verb| self.command(verb, &self.topics());
        let resume = |health| self.command("resume", &self.topics_with_health(health));
        let failback = |cause| self.command("failback", &self.topics_with_notice(cause));
        let (advice, command) = match self.situation {
            Situation::Empty => ("To copy the topics of the source:", of_all("add")),
            Situation::Healthy if !self.failed_over_topics().is_empty() => (
                "Promote the other topics too, or return these to Kafka:",
                self.command("failback", &self.failed_over_topics()),
            ),
            Situation::Healthy | Situation::Lagging => {
                ("To switch over without loss:", of_all("promote"))
            }
            Situation::Paused => ("To continue copying:", resume(Health::Paused)),
            Situation::Stalled if self.outage().is_some() => (
                "Mirroring resumes if the source recovers. If it is lost, fail over:",
                of_all("failover"),
            ),
            Situation::Stalled if self.active().any(PartitionRow::is_failed) => (
                "Resolve the errors that the status shows, and then retry:",
                resume(Health::Failed),
            ),
            Situation::NeedsAttention | Situation::Stalled => {
                return ("Resolve the problems that the status shows.".into(), None);
            }
            Situation::Rejected | Situation::CredentialsUnusable => (
                "That is no reason to fail over. Correct the mirror's credentials:",
                format!("tarn mirror config {} --config-file FILE", self.mirror),
            ),
            Situation::PartlyUnreachable => {
                return (
                    "The source is up. Check the network of the other brokers.".into(),
                    None,
                );
            }
            Situation::SourceDown => (
                "Mirroring resumes if the source returns. If it is lost, fail over:",
                of_all("failover"),
            ),
            Situation::FailedOver => {
                let advice = format!("Point the applications at {address}. To return to Kafka:");
                return (advice, Some(of_all("failback")));
            }
            Situation::SplitBrain => {
                let advice = format!("Stop the source's producers, or point them at {address}.");
                return (advice, None);
            }
            Situation::FailingBack => (
                "If its command is no longer running, run it again:",
                failback(Cause::FailbackUnfinished),
            ),
            Situation::FailedBack => (
                "Start the applications of these topics on Kafka. To mirror them again:",
                failback(Cause::FailbackVerified) + " --resume-mirroring",
            ),
        };
        (advice.into(), Some(command))
    }
}
