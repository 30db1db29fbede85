//! The choice about the records that the failover has lost. Changes nothing.
//!
//! A group misses such a record in these cases:
//!
//! * It continues on Kafka behind the record (`bounds.rs`).
//! * Kafka has deleted the record, and only a salvage has it.
//! * It has processed the record on Kafka, and Tarn's tables replace the result.
//!
//! The choice about a table also decides about its own lost records.
//!
//! Guards M-61.

use std::collections::{BTreeMap, BTreeSet};

use tarn_admin::brokers::Result;
use tarn_admin::failback_choices::{Answer, ChoiceKind, OpenChoice};
use tarn_admin::{Topics, Truncation};
use tarn_mirror_model::lists::names;
use tarn_mirror_model::remedy::{Command, Subcommand};

use crate::export::count_unreplayed;
use crate::failback::context::{Context, Transfer};
use crate::failback::run::partition::Partition;
use crate::failback::survey::readers::Readers;
use crate::failback::uncounted::Uncounted;

/// The most topics whose replay an error has. The next error has the others.
const REPLAYS_MAX: usize = 10;

/// Whether only Kafka may have committed some mirrored records. No salvage can find them.
fn is_undecided(partition: &Partition) -> bool {
    Uncounted::of(partition).first_skippable().is_some()
}

/// `None` if no group misses a lost record. Notes the topics whose replay is complete.
pub(super) async fn choice(context: &Context<'_>, copy: &Transfer) -> Result<Option<OpenChoice>> {
    let may_have_lost = |it: &Partition| {
        let has_deleted = it.kafka_start.get() > it.state.start;
        let has_lost = it.state.lost().records > 0 || copy.known.has_unmirrored(&it.key.0);
        !it.rules.is_table && (has_lost || has_deleted || is_undecided(it))
    };
    let mut topics = copy.topics_where(may_have_lost).await;
    topics.retain(|topic| !context.options.skip_lost.contains(topic));
    topics.retain(|topic| !copy.replayed.lock().contains(topic));
    if topics.is_empty() {
        return Ok(None);
    }
    let is_open = |topic: &String| topics.binary_search(topic).is_ok();
    let (admin, mirror) = (context.admin, Some(context.mirror.mirror.as_str()));
    let mut list = admin.truncations(mirror, &Topics::All, &[]).await?;
    list.truncations
        .retain(|file| file.salvaged && is_open(&file.topic));
    admin.drop_earlier_failovers(&mut list).await?;
    let readers = Readers::read(context, copy).await?;
    let mut lost = Lost {
        context,
        copy,
        ends: BTreeMap::new(),
        files: &list.truncations,
        missing: readers.skipping_groups(context, copy).await,
        results: BTreeSet::new(),
    };
    for file in &list.truncations {
        let end = lost.ends.entry((&file.topic, file.partition)).or_insert(0);
        *end = file.end_offset.max(*end);
    }
    lost.add_other_groups(&readers).await;
    lost.missing
        .retain(|topic, groups| is_open(topic) && !groups.is_empty());
    let unsalvaged = lost.settle_replays().await?;
    if lost.missing.is_empty() {
        return Ok(None);
    }
    Ok(Some(OpenChoice {
        kind: ChoiceKind::LostRecords,
        problem: lost.problem(&readers).await,
        answers: lost.answers(unsalvaged),
        names: lost.missing.into_keys().collect(),
    }))
}

struct Lost<'a> {
    context: &'a Context<'a>,
    copy: &'a Transfer,
    /// The salvaged files of this failover, sorted by topic.
    files: &'a [Truncation],
    /// Where they end in each partition.
    ends: BTreeMap<(&'a str, i32), i64>,
    /// For each topic, the groups that miss lost records.
    missing: BTreeMap<String, BTreeSet<String>>,
    /// The topics whose lost records have results that Tarn's tables would replace.
    results: BTreeSet<String>,
}

impl Lost<'_> {
    fn salvaged_to(&self, topic: &str, partition: i32) -> i64 {
        self.ends.get(&(topic, partition)).copied().unwrap_or(0)
    }

    /// Adds the groups whose offsets on Kafka do not pass the records that they miss.
    async fn add_other_groups(&mut self, readers: &Readers) {
        let copy = self.copy;
        let replaces_tables = !copy
            .topics_where(Partition::mixes_histories)
            .await
            .is_empty();
        let logs = copy.lanes.filter_map(|it| {
            let salvaged_to = self.salvaged_to(&it.key.0, it.key.1);
            let deleted_to = it.kafka_start.get().min(salvaged_to);
            (!it.is_left()).then_some((it.state.lost(), it.state.start..deleted_to))
        });
        for (key, (lost, deleted)) in logs.await {
            let topic = key.0.to_string();
            let groups = self.missing.entry(topic.clone()).or_default();
            if !deleted.is_empty() {
                groups.extend(readers.groups_at(copy, &key, |offset| offset < Some(deleted.end)));
            }
            if replaces_tables && (lost.records > 0 || !deleted.is_empty()) {
                let first = match deleted.is_empty() {
                    true => lost.from.get(),
                    false => deleted.start,
                };
                let processed = readers.groups_at(copy, &key, |offset| offset > Some(first));
                self.results
                    .extend((!processed.is_empty()).then_some(topic));
                groups.extend(processed);
            }
        }
    }

    /// Removes the topics whose lost records are all salvaged and replayed. Returns those whose
    /// salvage is incomplete.
    async fn settle_replays(&mut self) -> Result<Vec<String>> {
        let lacks_files = |it: &Partition| {
            let lost = it.state.lost();
            let is_saved = self.salvaged_to(&it.key.0, it.key.1) >= lost.to.get();
            (lost.records > 0 && !is_saved) || is_undecided(it)
        };
        let mut unsalvaged = BTreeSet::from_iter(self.copy.topics_where(lacks_files).await);
        for it in &self.copy.known.unmirrored {
            let is_saved = self.salvaged_to(&it.topic, it.partition) >= it.end_offset;
            unsalvaged.extend((it.records() > 0 && !is_saved).then(|| it.topic.clone()));
        }
        let files = self.files.chunk_by(|one, other| one.topic == other.topic);
        let files = BTreeMap::from_iter(files.map(|files| (&files[0].topic, files)));
        let mut open = Vec::new();
        for topic in Vec::from_iter(self.missing.keys().cloned()) {
            let Some(files) = files.get(&topic).filter(|_| !unsalvaged.contains(&topic)) else {
                open.push(topic);
                continue;
            };
            if count_unreplayed(self.context.admin, files, &topic).await? == 0 {
                self.missing.remove(&topic);
                self.copy.replayed.lock().insert(topic);
            }
        }
        Ok(open)
    }

    async fn problem(&self, readers: &Readers) -> String {
        let is_open = |topic: &&String| self.missing.contains_key(*topic);
        let mut problem = format!(
            "The failover has lost acknowledged records of {}, and these groups would miss them: \
             {}.",
            names(self.missing.keys()),
            names(BTreeSet::from_iter(self.missing.values().flatten()))
        );
        if let results @ [_, ..] = &Vec::from_iter(self.results.iter().filter(is_open))[..] {
            problem += &format!(
                " Some of {} were processed on Kafka, but Tarn's tables lack those results.",
                names(results)
            );
        }
        // Only the topic's own records show a replay.
        let has_deleted = |it: &Partition| {
            readers.tarn_starts[&it.key] > it.state.start
                && self.salvaged_to(&it.key.0, it.key.1) > 0
        };
        let deleted = self.copy.topics_where(has_deleted).await;
        if let deleted @ [_, ..] = &Vec::from_iter(deleted.iter().filter(is_open))[..] {
            problem += &format!(
                " Tarn has deleted new records of {}, so it cannot see an earlier replay. If the \
                 groups have read one, give the records up.",
                names(deleted)
            );
        }
        problem + " Decide for each topic. Replay only input, and not what applications compute."
    }

    fn answers(&self, mut unsalvaged: Vec<String>) -> Vec<Answer> {
        let mirror = &self.context.mirror.mirror;
        let topics = Vec::from_iter(self.missing.keys().cloned());
        // A salvage reads only the topic that was mirrored, and a replay needs a writable topic.
        let can_replay = |topic: &String| {
            !self.copy.known.topics[topic.as_str()].is_new && !self.context.fence.is_cut_over(topic)
        };
        let mut answers = Vec::new();
        unsalvaged.retain(can_replay);
        if !unsalvaged.is_empty() {
            let salvage = Command::mirror(Subcommand::Salvage, mirror).on_topics(unsalvaged);
            let effect = "Before a replay, save them";
            answers.push(Answer::command(effect, salvage.full_line()));
        }
        for topic in topics.iter().filter(|it| can_replay(it)).take(REPLAYS_MAX) {
            let export = Command::mirror(Subcommand::ExportTruncated, mirror).on_topics([topic]);
            let replay = export.with("--salvaged").option("--to-topic", topic);
            let effect = format!("To replay those of {topic}");
            answers.push(Answer::command(effect, replay.full_line()));
        }
        let skip = format!("--skip-lost={}", topics.join(","));
        answers.push(Answer::option("To give them up", skip));
        answers
    }
}
