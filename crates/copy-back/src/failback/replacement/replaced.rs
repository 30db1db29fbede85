//! What a replaced log does to the other users of a topic, and the sentences that say so in a plan.
//! Changes nothing.

use std::collections::BTreeMap;

use tarn_admin::brokers::Result;
use tarn_admin::{AdminError, some_of, utc};
use tarn_mirror_model::remedy::{Command, Subcommand};
use tarn_mirror_model::words::count;
use tarn_types::now_ms;
use tarn_wire::Str;

use crate::copy::space::at_most;
use crate::failback::context::{Context, Transfer};
use crate::failback::replacement::deletion::{can_give_up, is_same_replacement};
use crate::failback::replacement::usage::{self, Usage};
use crate::failback::report::rows::{FailbackReport, ReplacedTopic};

/// The warning for every use of the option.
pub const DELETION_IS_DEPRECATED: &str = "\
--delete-lost-records is deprecated. A failback without the option only appends to Kafka";

/// The topics that an error explains.
const EXPLAINED_MAX: usize = 5;

const SKIPS_BY_TIME: &str = "A group that is reset to a time can then skip records.";

const EMPTY_STANDBY: &str = "\
When mirroring resumes, Tarn discards the replaced logs. The standby has none of their records \
until it has copied them again.";

const CAN_GIVE_UP: &str = "\
Until Kafka has appended the first batch of a replaced log, a run without the option gives up the \
replacement, and a group can then repeat the last lost record. After that batch, every failback \
finishes the replacement.";

const MUST_FINISH: &str = "\
An earlier run has begun to copy the replaced logs, so every failback finishes the replacement. \
The only other choice is to run no failback. Kafka then keeps the old logs and that part of the \
copy, which its consumers receive as new records, and it lacks the rest of Tarn's records.";

impl Context<'_> {
    /// Adds the effects of the replacements to the report. Fails if they would erase a topic that
    /// the applications have used only on Kafka.
    pub(crate) async fn plan_replacements(&mut self, copy: &Transfer) -> Result<()> {
        let replacing = copy.lanes.replacing().await;
        if replacing.is_empty() {
            return Ok(());
        }
        let usages = usage::of_replaced_topics(self, copy).await?;
        reject_erasure(&self.mirror.mirror, &usages)?;
        let mut repeated: BTreeMap<Str, i64> = BTreeMap::new();
        for (key, state) in replacing {
            if let Some(stored) = copy.known.checkpoints.get(&key)
                && is_same_replacement(stored, &state)
            {
                self.report.must_finish_replacements |= !can_give_up(stored, &state);
            }
            let mirrored = state.start - state.origin.unwrap_or(0);
            *repeated.entry(key.0).or_default() += mirrored.max(0);
        }
        for (topic, repeated_records) in repeated {
            let retention_ms = copy.known.topics[&topic].kafka_retention_ms;
            // The old log has ended by now, so its segment expires no later than a new record.
            let until_ms = retention_ms
                .filter(|limit_ms| *limit_ms >= 0)
                .and_then(|limit_ms| now_ms().checked_add(limit_ms));
            self.report.replaced_topics.push(ReplacedTopic {
                topic: topic.to_string(),
                repeated_records,
                searches_fail_until_ms: until_ms,
                written_on_tarn: usages[&topic].is_written_on_tarn,
            });
        }
        let clusters = (&self.tarn, &copy.kafka);
        let rewinds = copy
            .groups
            .rewinds(clusters, &copy.lanes, &|_| true)
            .await?;
        self.report.rewinds = rewinds;
        Ok(())
    }
}

fn reject_erasure(mirror: &str, usages: &BTreeMap<Str, Usage>) -> Result<()> {
    let mut topics = Vec::new();
    let mut lines = Vec::new();
    for (topic, usage) in usages.iter().filter(|(_, usage)| usage.is_only_on_kafka()) {
        topics.push(topic.to_string());
        lines.push(format!(
            "{topic}: Kafka has accepted at least {} since the failover, and Tarn none",
            count(usage.later_records, "record")
        ));
    }
    if topics.is_empty() {
        return Ok(());
    }
    let add = Command::mirror(Subcommand::Add, mirror).on_topics(topics);
    Err(AdminError::Precondition(format!(
        "Deleting the lost records would erase topics that the applications have used only on \
         Kafka, so this run has changed nothing:\n{}\nThese topics need no failback. To mirror \
         them again, run: {}",
        at_most(EXPLAINED_MAX, &lines).join("\n"),
        add.full_line()
    )))
}

impl FailbackReport {
    /// What a plan says about the effects of its replacements, and about giving them up.
    pub fn replacement_notes(&self) -> Vec<String> {
        let topics = &self.replaced_topics;
        if topics.is_empty() {
            return Vec::from_iter(self.given_up_note());
        }
        let mut notes = Vec::new();
        if let Some(names) = self.replaced_where(|topic| !topic.written_on_tarn) {
            notes.push(format!(
                "Tarn has no new record in these topics, so nothing has repeated their lost \
                 records: {names}. If the applications stayed on Kafka, those records are their \
                 current work."
            ));
        }
        let repeated: i64 = topics.iter().map(|topic| topic.repeated_records).sum();
        notes.push(format!(
            "Readers that are not group members, such as MirrorMaker 2 and applications that store \
             their own offsets, will receive everything again: up to {}. Tarn cannot see these \
             readers, so make sure that there are none.",
            count(repeated, "mirrored record")
        ));
        notes.extend(self.search_notes());
        notes.push(EMPTY_STANDBY.to_owned());
        let way_out = match self.must_finish_replacements {
            true => MUST_FINISH,
            false => CAN_GIVE_UP,
        };
        notes.push(way_out.to_owned());
        notes
    }

    fn replaced_where(&self, applies: fn(&ReplacedTopic) -> bool) -> Option<String> {
        let topics = self.replaced_topics.iter().filter(|topic| applies(topic));
        let names = Vec::from_iter(topics.map(|topic| topic.topic.clone()));
        (!names.is_empty()).then(|| some_of(&names))
    }

    fn search_notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        let topics = self.replaced_topics.iter();
        let latest_ms = topics
            .filter_map(|topic| topic.searches_fail_until_ms)
            .max();
        let expiring = self.replaced_where(|topic| topic.searches_fail_until_ms.is_some());
        if let Some((names, latest_ms)) = expiring.zip(latest_ms) {
            notes.push(format!(
                "Searches by time can find nothing in the replaced partitions of {names} until \
                 about {}, when retention.ms removes the end of the old log. {SKIPS_BY_TIME}",
                utc(latest_ms)
            ));
        }
        if let Some(names) = self.replaced_where(|topic| topic.searches_fail_until_ms.is_none()) {
            notes.push(format!(
                "Searches by time can find nothing in the replaced partitions of {names} \
                 indefinitely, because retention.ms never removes the end of the old log. \
                 {SKIPS_BY_TIME}"
            ));
        }
        notes
    }

    fn given_up_note(&self) -> Option<String> {
        let names = self.partitions_where(|row| row.gives_up_replacement);
        (!names.is_empty()).then(|| {
            format!(
                "This run gives up the replacement that an earlier run has chosen, and only \
                 appends to: {}. The lost records stay on Kafka, and groups can receive some of \
                 them again.",
                some_of(&names)
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replaced(topic: &str, searches_fail_until_ms: Option<i64>) -> ReplacedTopic {
        ReplacedTopic {
            topic: topic.into(),
            repeated_records: 500,
            searches_fail_until_ms,
            written_on_tarn: topic != "idle",
        }
    }

    #[test]
    fn a_plan_states_the_effects_on_readers_searches_and_the_standby() {
        let mut report = FailbackReport {
            replaced_topics: vec![
                replaced("clicks", Some(86_400_000)),
                replaced("idle", Some(1_000)),
                replaced("ledger", None),
            ],
            ..FailbackReport::default()
        };
        let text = report.replacement_notes().join("\n");
        for words in [
            "nothing has repeated their lost records: idle.",
            "MirrorMaker 2 and applications that store their own offsets",
            "everything again: up to 1500 mirrored records. Tarn cannot see these readers",
            "partitions of clicks, idle until about 1970-01-02T00:00:00Z",
            "partitions of ledger indefinitely",
            "The standby has none of their records until it has copied them again",
            "a run without the option gives up the replacement",
        ] {
            assert!(text.contains(words), "{words}: {text}");
        }
        report.must_finish_replacements = true;
        let text = report.replacement_notes().join("\n");
        assert!(text.contains("so every failback finishes"), "{text}");
        assert!(!text.contains("gives up"), "{text}");
        assert_eq!(FailbackReport::default().replacement_notes(), [""; 0]);
    }

    #[test]
    fn the_rejection_names_every_topic_to_mirror_again_and_no_other() {
        let mut usages = BTreeMap::from([(Str::from("idle"), Usage::default())]);
        assert!(reject_erasure("m", &usages).is_ok());
        for topic in ["a", "b", "c", "d", "e", "f"] {
            let usage = Usage {
                is_written_on_tarn: false,
                later_records: 999,
            };
            usages.insert(topic.into(), usage);
        }
        let error = reject_erasure("m", &usages).unwrap_err().to_string();
        assert!(error.contains("a: Kafka has accepted at least 999 records"));
        assert!(error.contains("and 1 more"), "{error}");
        assert!(error.ends_with("tarn mirror add m a b c d e f"), "{error}");
    }
}
