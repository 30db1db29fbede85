//! Rejects a failback that would end wrong, until the operator has chosen. Changes nothing.
//!
//! The plan makes this check. The run repeats it before the cutover, because the applications have
//! read and written more by then.
//!
//! Guards M-61.

use std::collections::BTreeSet;

use tarn_admin::AdminError;
use tarn_admin::brokers::Result;
use tarn_admin::failback_choices::{Answer, ChoiceKind, OpenChoice};
use tarn_admin::failback_marks::StoredOption;
use tarn_metadata::failback::FailbackPhase;
use tarn_mirror_model::lists::names;

use crate::failback::checks::lost_records;
use crate::failback::context::{Context, Transfer};
use crate::failback::report::rows::StateItem;
use crate::failback::run::partition::Partition;
use crate::failback::survey::dating;

fn option(effect: &str, option: StoredOption) -> Answer {
    Answer::option(effect, option.flag())
}

/// Fails with all open choices. Notes the topics whose replay is complete.
pub(crate) async fn check(context: &Context<'_>, copy: &Transfer) -> Result<()> {
    let check = Check { context, copy };
    let mut open = Vec::new();
    open.extend(Box::pin(lost_records::choice(context, copy)).await?);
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
    async fn tables(&self) -> Result<Option<OpenChoice>> {
        let Check { context, copy } = *self;
        let mut tables = copy.topics_where(Partition::mixes_histories).await;
        // A reconciliation reaches only the partitions that both clusters have.
        let mut shorter = tables.clone();
        shorter.retain(|name| copy.known.has_unmirrored(name));
        if context.options.reconciles() {
            tables.clone_from(&shorter);
        }
        if tables.is_empty() {
            return Ok(None);
        }
        let mut problem = format!(
            "These compacted topics have another history on Kafka than on Tarn: {}.",
            names(&tables)
        );
        let mut answers = Vec::new();
        let newer = dating::written_since_failover(context, &copy.lanes, &tables).await?;
        if newer.is_empty() && shorter.is_empty() {
            let effect = "To keep Tarn's tables, and replace Kafka's values";
            answers.push(option(effect, StoredOption::ReconcileTables));
        } else if newer.is_empty() {
            problem += &format!(" Only Kafka has some partitions of {}.", names(&shorter));
            let name = &shorter[0];
            let count = copy.known.topics[name.as_str()].kafka_partitions;
            let effect = format!("To keep Tarn's table of {name}, first add them on Tarn");
            let command = format!("tarn topic partitions --count {count} -- {name}");
            answers.push(Answer::command(effect, command));
        } else {
            problem += &format!(
                " Kafka has accepted writes to {} since the failover, so its values can be newer \
                 than Tarn's. --reconcile-tables would replace them.",
                names(newer)
            );
        }
        let mut unrepaired = tables.clone();
        unrepaired.retain(|name| copy.known.unrepaired.contains(name.as_str()));
        if !unrepaired.is_empty() {
            problem += &format!(
                " The failover of {} preceded a repair, so Tarn can lack keys. --reconcile-tables \
                 would delete those on Kafka.",
                names(unrepaired)
            );
        }
        let begun = copy.topics_where(|it| it.mixes_histories() && it.state.records > 0);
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
        let topics = copy.topics_where(is_open).await;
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
