//! Predicts what the target keeps once it has the returned records, from all that it will hold and
//! the configs that it will have. Changes nothing. `size_guard.rs` checks the real appends.
//!
//! Guards A-8.

use std::collections::BTreeMap;
use std::time::Duration;

use tarn_admin::brokers::{Brokers, Key, Result, label};
use tarn_admin::cluster_plan::ClusterPlan;
use tarn_admin::overlap::overlap;
use tarn_admin::{AdminError, span, utc};
use tarn_mirror_model::compaction_pause::SIZE_LIMIT;
use tarn_mirror_model::undo::{
    self, Cause, Decision, Facts, Keeping, Loss, Partition, Removal, Selected,
};
use tarn_mirror_model::words::count;
use tarn_wire::Str;

use crate::copy::configs::TopicConfigs;
use crate::copy::limits::Limits;
use crate::copy::size_meter::{
    Protected, Shortage, SizeLimit, SizeMeter, config_command, sufficient,
};
use crate::copy::target::{TargetTopics, Topic};
use crate::undo::context::{Context, Displaced, Loads, Step, TopicUndo};
use crate::undo::producer::own;
use crate::undo::report::rows::UndoReport;
use crate::undo::run::{compaction, target};

/// Kafka's default of `log.retention.check.interval.ms`.
const CHECK_INTERVAL_MS: u64 = 300_000;
const CHECK_INTERVAL_MS_MAX: u64 = 3_600_000;
/// How long a retention check may take.
const CHECK_DURATION_MS: u64 = 5_000;

/// What the target does with the records of one topic.
pub(crate) struct Outlook {
    decision: Decision,
    /// The partitions whose newer records `retention.bytes` deletes to make room.
    displaced: Vec<Shortage>,
    /// The returned records alone exceed that limit.
    is_full: bool,
}

/// By topic.
pub(crate) type Outlooks = BTreeMap<Str, Outlook>;

/// The configs that a topic will have on the target.
pub(crate) fn future(
    current: Option<&TopicConfigs>,
    lacking: Option<&Topic>,
) -> Option<TopicConfigs> {
    match (current, lacking) {
        (Some(current), Some(topic)) => Some(current.with_settable(&topic.differences)),
        (None, Some(topic)) => Some(topic.configs.clone()),
        (current, None) => current.cloned(),
    }
}

/// What a partition gets, and whether that displaces its newer records. `end` is its log end.
async fn partition(
    target: &Brokers,
    topic: &TopicUndo,
    key: Key,
    loads: &Loads,
    limit: Option<SizeLimit>,
    end: i64,
) -> Result<(Partition, Option<Shortage>)> {
    let state = &topic.partitions[key.1 as usize];
    if state.lost_from(state.next).is_none() {
        return Ok((Partition::default(), None));
    }
    let addition = loads.get(&key).map(|it| it.addition).unwrap_or_default();
    let mut bytes = addition.bytes();
    let mut shortage = None;
    if let Some(limit) = limit.filter(|_| bytes > 0) {
        let newer = Protected::Foreign(0, own(state.planned_end));
        let mut meter = SizeMeter::new(key.clone(), newer);
        shortage = meter
            .shortage(target, end, limit, addition.bytes_max())
            .await?;
        // What earlier runs have returned must stay too. The load of a table includes that.
        if !topic.task.is_table {
            let mut meter = SizeMeter::new(key, Protected::From(state.planned_end));
            let of_returned = meter.shortage(target, end, limit, bytes).await?;
            bytes = of_returned.map_or(bytes, |it| it.needed_bytes);
        }
    }
    let extent = topic.task.extent;
    let loss = Loss {
        cause: Cause::UnusualDeletion,
        offsets: state.lost.clone(),
        first_ms: extent.oldest_ms,
        last_ms: extent.newest_ms,
        bytes,
    };
    let partition = Partition {
        losses: vec![loss],
        accepted_below: 0,
        grows: addition.grows,
    };
    Ok((partition, shortage))
}

/// The topic will have these `configs` on the target.
fn facts(topic: &TopicUndo, configs: &TopicConfigs, partitions: Vec<Partition>) -> Facts {
    let extent = topic.task.extent;
    let as_planned = Keeping {
        compacts: topic.task.is_table,
        ..configs.keeping()
    };
    let segment = |name: &str| {
        let value = configs.get(name).filter(|_| !extent.awaits_retention);
        value.and_then(|it| it.parse().ok()).unwrap_or(0)
    };
    Facts {
        former: extent.former.unwrap_or(as_planned),
        is_former_certain: extent.is_former_certain,
        target: Some(configs.keeping()),
        segment_ms: segment("segment.ms"),
        segment_bytes: segment("segment.bytes"),
        // The survey has selected the records.
        selected: Selected::ByName,
        expects_deletions: false,
        now_ms: tarn_types::now_ms(),
        partitions,
    }
}

/// Fails if the target would remove returned or newer records, unless the operator accepts it.
/// `lacking` has what the lost topics have yet to get.
pub(crate) async fn check(
    context: &Context<'_>,
    topics: &[TopicUndo],
    lacking: &TargetTopics,
    loads: &Loads,
) -> Result<Outlooks> {
    let current = target::read_configs(context).await?;
    let mut checked = Vec::new();
    let mut limited = Vec::new();
    for topic in topics.iter().filter(|topic| topic.step != Step::Verified) {
        if let Some(configs) = future(current.get(&topic.name), lacking.get(&topic.name)) {
            let limit = Limits::of(&configs).size;
            limited.extend(limit.map(|_| &topic.name));
            checked.push((topic, configs, limit));
        }
    }
    let logs = context.target_logs(&limited).await?;
    let mut jobs = Vec::new();
    for (topic, _, limit) in &checked {
        for key in topic.keys() {
            let end = logs.get(&key).map_or(0, |log| log.end);
            jobs.push(partition(&context.target, topic, key, loads, *limit, end));
        }
    }
    let mut measured = overlap(jobs).await?.into_iter();
    let mut outlooks = Outlooks::new();
    for (topic, configs, limit) in checked {
        let of_topic = measured.by_ref().take(topic.partitions.len());
        let (partitions, shortages): (Vec<_>, Vec<_>) = of_topic.unzip();
        let losses = partitions.iter().flat_map(|it| &it.losses);
        let largest_bytes = losses.map(|loss| loss.bytes).max().unwrap_or(0);
        let facts = facts(topic, &configs, partitions);
        let mut outlook = Outlook {
            decision: undo::decide(&facts),
            displaced: shortages.into_iter().flatten().collect(),
            is_full: limit.is_some_and(|limit| largest_bytes > limit.bytes),
        };
        if !context.options.accept_removal {
            // A suspended limit deletes nothing, and returns only once the compacted log fits.
            if compaction::is_suspended(&configs) {
                outlook.displaced.clear();
            }
            let exists = current.contains_key(&topic.name);
            outlook.require_no_loss(&context.target, topic, facts.former, &configs, exists)?;
        }
        outlooks.insert(topic.name.clone(), outlook);
    }
    Ok(outlooks)
}

impl Outlook {
    fn largest_shortage(&self) -> Option<&Shortage> {
        self.displaced.iter().max_by_key(|it| it.needed_bytes)
    }

    /// An upper bound of the displaced records, and the words for it.
    fn displacement(&self) -> Option<(i64, String)> {
        let largest = self.largest_shortage()?;
        let records = self.displaced.iter().map(|it| it.records).sum();
        let words = format!(
            "up to {}, because retention.bytes is {}, and a partition needs about {}",
            count(records, "newer record"),
            largest.limit.bytes,
            largest.needed_bytes
        );
        Some((records, words))
    }

    /// The topic will have these `configs`, and had kept what `former` says.
    fn require_no_loss(
        &self,
        target: &Brokers,
        topic: &TopicUndo,
        former: Keeping,
        configs: &TopicConfigs,
        exists: bool,
    ) -> Result<()> {
        let (name, keeping) = (&topic.name, configs.keeping());
        let problem = match (self.decision.removal, self.displacement()) {
            (Some(removal), _) => format!("be deleted again: {}", reason(removal, former, keeping)),
            (None, Some((_, words))) => format!("displace {words}"),
            (None, None) => return Ok(()),
        };
        let remedy = match exists {
            true if keeping.compacts && !former.compacts => {
                "Tarn cannot know which policy is right".to_owned()
            }
            true => format!("Change that config on {}", target.name),
            false => format!("Create the topic on {} with another value", target.name),
        };
        let consent = match topic.is_lost() && former.compacts && !keeping.compacts {
            true => {
                " if it is a table. Only the last value of each key then returns. If it is a log, \
                 --accept-removal returns all its records"
            }
            false => ". --accept-removal skips this check, and records can then be lost",
        };
        let mut lines = vec![format!(
            "The records of {name} would {problem}. {remedy}{consent}"
        )];
        let mut needed_bytes = self.largest_shortage().map(|it| it.needed_bytes);
        if let Some(Removal::Size { bytes, .. }) = self.decision.removal {
            needed_bytes = needed_bytes.max(Some(bytes));
        }
        let needed = Limits::of(configs)
            .size
            .zip(needed_bytes)
            .filter(|_| exists);
        lines.extend(needed.map(|(limit, bytes)| commands(target, name, limit, former, bytes)));
        Err(AdminError::Precondition(lines.join("\n")))
    }
}

/// A limit below the `former` one may be the mistake, so nothing advises setting it again.
fn commands(target: &Brokers, name: &str, limit: SizeLimit, former: Keeping, bytes: i64) -> String {
    let raised_bytes = match former.retention_bytes {
        Some(earlier) if earlier <= limit.bytes => return limit.commands(target, name, bytes),
        Some(earlier) => earlier.max(sufficient(bytes)),
        None => -1,
    };
    let raise = config_command(target, name).set(SIZE_LIMIT, &raised_bytes.to_string());
    format!("To raise the limit, run: {}", raise.full_line())
}

/// Repeats the check of the plan before the first append. The lost topics have their configs, and
/// producers may have written more.
pub(crate) async fn check_again(
    context: &Context<'_>,
    topics: &[TopicUndo],
    loads: &Loads,
    plan: &ClusterPlan,
) -> Result<()> {
    let outlooks = check(context, topics, &TargetTopics::new(), loads).await?;
    unplanned_displacement(&outlooks, plan).map_or(Ok(()), |it| Err(AdminError::Precondition(it)))
}

/// The partitions whose newer records the outlooks count as displaced.
pub(crate) fn displaced(outlooks: &Outlooks) -> Displaced {
    let shortages = outlooks.values().flat_map(|outlook| &outlook.displaced);
    shortages.map(|it| (it.key.clone(), it.end)).collect()
}

/// `--accept-removal` covers a displacement only if the plan has shown it.
fn unplanned_displacement(outlooks: &Outlooks, plan: &ClusterPlan) -> Option<String> {
    for (name, outlook) in outlooks {
        let is_planned = plan.deletes.iter().any(|row| row.topic == name.as_str());
        if let Some((_, words)) = outlook.displacement().filter(|_| !is_planned) {
            return Some(format!(
                "The records of {name} would displace {words}. The plan did not show that. Change \
                 that config, or run the command again to accept it"
            ));
        }
    }
    None
}

fn reason(removal: Removal, former: Keeping, target: Keeping) -> String {
    match removal {
        Removal::Policy => format!(
            "cleanup.policy is {}, and was {}",
            target.policy(),
            former.policy()
        ),
        Removal::TimestampType => "message.timestamp.type is no longer LogAppendTime".to_owned(),
        Removal::Age {
            retention_ms,
            age_ms,
        } => format!(
            "retention.ms is {retention_ms}, and the oldest is {} old",
            span(age_ms)
        ),
        Removal::Size {
            retention_bytes,
            bytes,
        } => format!("retention.bytes is {retention_bytes}, and a partition needs about {bytes}"),
    }
}

/// Stores the decisions in the tasks, and states them in the plan.
pub(crate) fn apply(outlooks: &Outlooks, topics: &mut [TopicUndo], report: &mut UndoReport) {
    for topic in topics {
        let Some(outlook) = outlooks.get(&topic.name) else {
            continue;
        };
        let decision = &outlook.decision;
        let may_stop = outlook.is_full && topic.is_lost() && !topic.task.is_table;
        // An archive keeps a deleted copy only for its window, and only while there is room.
        let is_only_copy = topic.is_snapshot();
        let name = topic.name.as_str();
        let extent = &mut topic.task.extent;
        extent.awaits_retention = decision.is_in_doubt && is_only_copy;
        if topic.step == Step::Planned {
            extent.expired_before_ms = decision.expired_before_ms;
        }
        if let Some(time_ms) = extent.expired_before_ms {
            report.warnings.push(format!(
                "The first records of {name} are left out if they are from before {}, because \
                 its retention.ms no longer covers them. They return if you raise that config",
                utc(time_ms)
            ));
        }
        if decision.is_in_doubt {
            report.warnings.push(format!(
                "The records of {name} are far beyond its last known retention, so the next \
                 retention check can delete them. If that retention was a mistake, correct it first"
            ));
        }
        if let Some((records, words)) = outlook.displacement() {
            report.plan.delete(name, records, words);
        } else if may_stop {
            report.warnings.push(format!(
                "{name} was full. If a producer writes to it before the undo ends, the undo can \
                 stop until you raise its retention.bytes"
            ));
        }
    }
}

async fn check_interval_ms(context: &Context<'_>) -> u64 {
    // An undo needs no permission to describe brokers.
    let configs = context.target.broker_configs().await.unwrap_or_default();
    let mut configs = configs.iter();
    let config = configs.find(|it| it.name.as_str() == "log.retention.check.interval.ms");
    let value: Option<u64> = config.and_then(|it| it.value.as_ref()?.as_str().parse().ok());
    let interval_ms = value.unwrap_or(CHECK_INTERVAL_MS);
    interval_ms.min(CHECK_INTERVAL_MS_MAX)
}

/// Waits for the target's next retention check if Tarn has the only copy of records that it may
/// delete, and fails if it does.
pub(crate) async fn await_check(context: &Context<'_>, topics: &[TopicUndo]) -> Result<()> {
    let awaits = |it: &&TopicUndo| it.step == Step::Staged && it.task.extent.awaits_retention;
    let waiting = Vec::from_iter(topics.iter().filter(awaits));
    if waiting.is_empty() || context.options.accept_removal {
        return Ok(());
    }
    let wait_ms = check_interval_ms(context).await + CHECK_DURATION_MS;
    let cluster = context.target.name;
    context.admin.events().warn(format!(
        "The records are on {cluster}. Tarn keeps its copy for {}, until the next retention check",
        span(wait_ms.cast_signed())
    ));
    tokio::time::sleep(Duration::from_millis(wait_ms)).await;
    let names = Vec::from_iter(waiting.iter().map(|topic| &topic.name));
    let logs = context.target_logs(&names).await?;
    for topic in waiting {
        for (key, state) in topic.keys().iter().zip(&topic.partitions) {
            let log = logs.get(key).ok_or_else(|| context.target.omitted(key))?;
            let copy = state.copy.as_ref();
            if copy.is_some_and(|copy| log.start > copy.start) {
                return Err(AdminError::NotReached(format!(
                    "The retention on {cluster} has deleted returned records of {}, and Tarn has \
                     kept their only copy. If that retention is right, finish the undo with \
                     --accept-removal. Otherwise correct it, run the command with --abandon, and \
                     then with --force --dry-run",
                    label(key)
                )));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consent_covers_only_a_displacement_that_the_plan_has_shown() {
        let limit = SizeLimit {
            bytes: 100,
            is_set: true,
            may_be_tiered: false,
            compacts: false,
        };
        let shortage = Shortage {
            key: ("full".into(), 0),
            limit,
            needed_bytes: 150,
            records: 5,
            end: 5,
        };
        let outlook = |displaced: Vec<Shortage>| Outlook {
            decision: Decision::default(),
            displaced,
            is_full: false,
        };
        let decisions = Outlooks::from([
            (Str::from("fits"), outlook(Vec::new())),
            (Str::from("full"), outlook(vec![shortage])),
        ]);
        let mut plan = ClusterPlan::default();
        let text = unplanned_displacement(&decisions, &plan).unwrap();
        assert!(text.contains("full would displace up to 5 newer"), "{text}");
        plan.delete("full", 4, String::new());
        assert_eq!(unplanned_displacement(&decisions, &plan), None);
    }
}
