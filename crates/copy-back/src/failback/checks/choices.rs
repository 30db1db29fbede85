//! Rejects a failback that would end wrong, until the operator has chosen. Changes nothing.
//!
//! The plan makes this check. The run repeats it before the cutover, because the applications have
//! read and written more by then.
//!
//! Guards M-61.

use std::collections::{BTreeMap, BTreeSet};

use tarn_admin::brokers::Result;
use tarn_admin::failback_choices::{Answer, ChoiceKind, OpenChoice};
use tarn_admin::failback_marks::StoredOption;
use tarn_admin::{AdminError, Topics, Truncation};
use tarn_metadata::failback::FailbackPhase;
use tarn_mirror_model::lists::names;
use tarn_mirror_model::remedy::{Command, Subcommand};

use crate::export::count_unreplayed;
use crate::failback::context::{Context, Transfer};
use crate::failback::report::rows::StateItem;
use crate::failback::run::partition::Partition;
use crate::failback::survey::dating;
use crate::failback::survey::readers::Readers;
use crate::failback::uncounted::Uncounted;

/// The most topics whose replay an error has. The next error has the others.
const REPLAYS_MAX: usize = 10;

fn option(effect: &str, option: StoredOption) -> Answer {
    Answer::option(effect, option.flag())
}

/// Whether only Kafka may have committed some mirrored records. No salvage can find them.
fn is_undecided(partition: &Partition) -> bool {
    Uncounted::of(partition).first_skippable().is_some()
}

/// Fails with all open choices. Notes the topics whose replay is complete.
pub(crate) async fn check(context: &Context<'_>, copy: &Transfer) -> Result<()> {
    let check = Check { context, copy };
    let mut open = Vec::new();
    open.extend(Box::pin(check.lost_records()).await?);
    open.extend(Box::pin(check.tables()).await?);
    open.extend(check.offsets().await);
    open.extend(context.open_differences.iter().cloned());
    match open.is_empty() {
        true => Ok(()),
        false => Err(AdminError::OpenChoices(open)),
    }
}

/// The choice about these differences of topics, of configs or of ACLs.
pub(crate) fn of_differences(kind: ChoiceKind, items: &[StateItem]) -> Option<OpenChoice> {
    let subjects = BTreeSet::from_iter(items.iter().map(|item| item.name.clone()));
    let described = items
        .iter()
        .map(|it| format!("{} ({})", it.name, it.detail));
    let listed = names(described);
    let (problem, answers) = match kind {
        ChoiceKind::NewTopics => (
            format!("These topics are in no mirror, and Kafka lacks their records: {listed}."),
            [
                option("To append them to Kafka", StoredOption::CopyNewTopics),
                option("To leave them on Tarn", StoredOption::LeaveNewTopics),
            ],
        ),
        ChoiceKind::Configs => (
            format!("The configs of these topics differ: {listed}."),
            [
                option("To set Tarn's values on Kafka", StoredOption::CopyConfigs),
                option("To keep Kafka's values", StoredOption::KeepConfigs),
            ],
        ),
        _ => (
            format!("The ACLs of these resources differ: {listed}."),
            [
                option("To give Kafka only Tarn's ACLs", StoredOption::CopyAcls),
                option("To keep Kafka's ACLs", StoredOption::KeepAcls),
            ],
        ),
    };
    (!subjects.is_empty()).then(|| OpenChoice {
        kind,
        names: Vec::from_iter(subjects),
        problem,
        answers: answers.into(),
    })
}

struct Check<'a> {
    context: &'a Context<'a>,
    copy: &'a Transfer,
}

impl Check<'_> {
    /// The sorted topics with a partition that is still copied, and meets the `condition`.
    async fn topics_where(&self, condition: impl Fn(&Partition) -> bool) -> Vec<String> {
        let matches = |it: &Partition| !it.is_left() && condition(it);
        let present = self.copy.lanes.filter_map(|it| matches(it).then_some(()));
        let mut topics = BTreeSet::from_iter(present.await.into_keys().map(|key| key.0));
        let absent = self.copy.absent.iter().filter(|it| matches(it));
        topics.extend(absent.map(|partition| partition.key.0.clone()));
        topics.iter().map(ToString::to_string).collect()
    }

    /// The choice about a table also decides about its lost records.
    async fn lost_records(&self) -> Result<Option<OpenChoice>> {
        let Check { context, copy } = *self;
        let has_lost = |it: &Partition| {
            !it.rules.is_table && (it.state.lost().records > 0 || is_undecided(it))
        };
        let mut topics = self.topics_where(has_lost).await;
        topics.retain(|topic| !context.options.skip_lost.contains(topic));
        topics.retain(|topic| !copy.replayed.lock().contains(topic));
        if topics.is_empty() {
            return Ok(None);
        }
        let skipping = Readers::read(context, copy).await?;
        let mut skipping = skipping.skipping_groups(context, copy).await;
        skipping.retain(|topic, _| topics.binary_search(topic).is_ok());
        let unsalvaged = self.settle_replays(&mut skipping).await?;
        let groups = BTreeSet::from_iter(skipping.values().flatten());
        let topics = Vec::from_iter(skipping.keys().cloned());
        Ok((!topics.is_empty()).then(|| OpenChoice {
            kind: ChoiceKind::LostRecords,
            problem: format!(
                "Only Kafka has some acknowledged records of {}, and these groups would skip them: \
                 {}. Decide for each topic. Replay only input, and not what applications compute.",
                names(&topics),
                names(groups)
            ),
            answers: self.lost_record_answers(&topics, unsalvaged),
            names: topics,
        }))
    }

    /// Removes the topics whose lost records are all salvaged and replayed. Returns those whose
    /// salvage is incomplete.
    async fn settle_replays(
        &self,
        skipping: &mut BTreeMap<String, BTreeSet<String>>,
    ) -> Result<Vec<String>> {
        let Check { context, copy } = *self;
        if skipping.is_empty() {
            return Ok(Vec::new());
        }
        let (admin, mirror) = (context.admin, Some(context.mirror.mirror.as_str()));
        let mut list = admin.truncations(mirror, &Topics::All, &[]).await?;
        list.truncations
            .retain(|file| file.salvaged && skipping.contains_key(&file.topic));
        admin.drop_earlier_failovers(&mut list).await?;
        let mut ends = BTreeMap::new();
        for file in &list.truncations {
            let end = ends
                .entry((file.topic.as_str(), file.partition))
                .or_insert(0);
            *end = file.end_offset.max(*end);
        }
        let lacks_files = |partition: &Partition| {
            let end = ends.get(&(partition.key.0.as_str(), partition.key.1));
            let lost = partition.state.lost();
            let is_incomplete = lost.records > 0 && end.is_none_or(|end| *end < lost.to.get());
            is_incomplete || is_undecided(partition)
        };
        let mut unsalvaged = self.topics_where(lacks_files).await;
        let has_files = |topic: &String| list.truncations.iter().any(|it| it.topic == *topic);
        unsalvaged.extend(skipping.keys().filter(|topic| !has_files(topic)).cloned());
        let unsalvaged = BTreeSet::from_iter(unsalvaged);
        let same_topic = |one: &Truncation, other: &Truncation| one.topic == other.topic;
        for files in Vec::from_iter(list.truncations.chunk_by(same_topic)) {
            let topic = &files[0].topic;
            if !unsalvaged.contains(topic) && count_unreplayed(admin, files, topic).await? == 0 {
                skipping.remove(topic);
                copy.replayed.lock().insert(topic.clone());
            }
        }
        let unsalvaged = unsalvaged.into_iter();
        Ok(unsalvaged.filter(|it| skipping.contains_key(it)).collect())
    }

    fn lost_record_answers(&self, topics: &[String], mut unsalvaged: Vec<String>) -> Vec<Answer> {
        let mirror = &self.context.mirror.mirror;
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

    async fn tables(&self) -> Result<Option<OpenChoice>> {
        let Check { context, copy } = *self;
        if context.options.reconciles() {
            return Ok(None);
        }
        let tables = self.topics_where(Partition::mixes_histories).await;
        if tables.is_empty() {
            return Ok(None);
        }
        let mut problem = format!(
            "These compacted topics have another history on Kafka than on Tarn: {}.",
            names(&tables)
        );
        let mut answers = Vec::new();
        let newer = dating::written_since_failover(context, &copy.lanes, &tables).await?;
        if newer.is_empty() {
            let effect = "To keep Tarn's tables, and replace Kafka's values";
            answers.push(option(effect, StoredOption::ReconcileTables));
        } else {
            problem += &format!(
                " Kafka has accepted writes to {} since the failover, so its values can be newer \
                 than Tarn's. --reconcile-tables would replace them.",
                names(newer)
            );
        }
        let begun = self.topics_where(|it| it.mixes_histories() && it.state.records > 0);
        if let begun @ [_, ..] = &begun.await[..] {
            let begun = names(begun);
            problem += &format!(" Kafka keeps what an earlier run has copied of {begun}.");
        }
        // No truncation would save Tarn's records of such a topic.
        if tables
            .iter()
            .any(|it| copy.known.topics[it.as_str()].is_new)
        {
            problem += " To keep Kafka's table of a topic that was not mirrored, leave that topic \
                        out of the failback.";
        } else {
            let effect = "To keep Kafka's tables, and save Tarn's records in files";
            answers.push(option(effect, StoredOption::KeepTables));
        }
        Ok(Some(OpenChoice {
            kind: ChoiceKind::Tables,
            names: tables,
            problem,
            answers,
        }))
    }

    /// An offset gap shows that applications store offsets outside Kafka.
    async fn offsets(&self) -> Option<OpenChoice> {
        let Check { context, copy } = *self;
        let is_open = |partition: &Partition| {
            let topic = &partition.key.0;
            (copy.has_offset_gap || !partition.gap.is_empty())
                && !context.fence.keeps_offsets(topic)
                && context.fence.candidate(topic).phase < FailbackPhase::Copying
                && partition.state.copy.is_none()
        };
        let topics = self.topics_where(is_open).await;
        let keep = "To keep the offsets, with markers that some clients deliver as records";
        let change = "To change the offsets, which invalidates the stored ones";
        (context.options.keep_offsets.is_none() && !topics.is_empty()).then(|| OpenChoice {
            kind: ChoiceKind::Offsets,
            problem: format!(
                "An offset gap is set for {}, so applications may store offsets outside Kafka.",
                names(&topics)
            ),
            names: topics,
            answers: vec![
                Answer::option(keep, "--keep-offsets"),
                option(change, StoredOption::ChangeOffsets),
            ],
        })
    }
}
