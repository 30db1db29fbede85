//! Pauses the compaction of a table on the target until its undo is complete.
//!
//! An old value can land just after a producer's newer one, which is then appended again. If the
//! run is killed in between, the cleaner must not remove that newer record before the next run.
//!
//! The pause also suspends `retention.bytes`, which would delete keys from the uncompacted log.
//! Pausing twice changes nothing, and the paused configs alone say how to resume.
//!
//! A pause changes all configs of a topic in one request, so a kill leaves each topic either paused
//! or not. A paused topic grows until its undo is finished or abandoned. It resumes in two steps:
//!
//! 1. Restore the lags. A kill leaves the size limit suspended.
//! 2. Restore the size limit, once it cannot delete a key that compaction would keep.
//!
//! Guards A-8.

use std::time::Duration;

use tarn_admin::AdminError;
use tarn_admin::brokers::{Result, Retry};
use tarn_admin::overlap::overlap;
use tarn_mirror_model::compaction_pause::{MAX_LAG, MIN_LAG, SIZE_LIMIT, paused, resumed};
use tarn_wire::Str;

use crate::copy::configs::{self, TopicConfigs};
use crate::copy::limits::Limits;
use crate::copy::size_meter::{Protected, Shortage, SizeLimit, SizeMeter};
use crate::undo::context::{Context, Displaced, TopicUndo};
use crate::undo::producer::own;

const LAGS: [&str; 2] = [MIN_LAG, MAX_LAG];
/// Kafka's default of `log.cleaner.backoff.ms`.
const CLEANER_WAIT: Duration = Duration::from_secs(15);
const CLEANER_WAITS_MAX: usize = 4;

#[derive(Clone, Copy)]
enum Change {
    Pause,
    RestoreLags,
    RestoreLimit,
}

/// The configs to set, and without a value to delete.
fn changes(configs: &TopicConfigs, wanted: Change) -> Vec<(Str, Option<Str>)> {
    let names: &[&str] = match wanted {
        Change::Pause if configs.has_policy("delete") => &[MIN_LAG, MAX_LAG, SIZE_LIMIT],
        Change::Pause | Change::RestoreLags => &LAGS,
        Change::RestoreLimit => &[SIZE_LIMIT],
    };
    let mut changes = Vec::new();
    for &name in names {
        let Some(value) = configs.get(name) else {
            continue;
        };
        let change = match wanted {
            Change::Pause => paused(name, value, configs.is_set(name)).map(Some),
            Change::RestoreLags | Change::RestoreLimit => resumed(name, value),
        };
        if let Some(new) = change {
            changes.push((name.into(), new.map(|number| number.to_string().into())));
        }
    }
    changes
}

/// Whether an undo has suspended the size limit of the topic with these configs.
pub(crate) fn is_suspended(configs: &TopicConfigs) -> bool {
    !changes(configs, Change::RestoreLimit).is_empty()
}

/// Whether the size limit of the topic with these configs is suspended during a pause.
pub(crate) fn suspends(configs: &TopicConfigs) -> bool {
    let pause = changes(configs, Change::Pause);
    is_suspended(configs) || pause.iter().any(|(name, _)| name.as_str() == SIZE_LIMIT)
}

/// Whether a pause changes the topic with these configs.
pub(crate) fn needs_pause(configs: &TopicConfigs) -> bool {
    !changes(configs, Change::Pause).is_empty()
}

/// What a resumption does to the topic with these configs. `None` if nothing of a pause is left.
pub(crate) fn resumption(configs: &TopicConfigs) -> Option<&'static str> {
    let is_paused = !changes(configs, Change::RestoreLags).is_empty();
    match (is_paused, is_suspended(configs)) {
        (true, true) => Some("resume its compaction and its retention.bytes"),
        (true, false) => Some("resume its compaction"),
        (false, true) => Some("resume its retention.bytes"),
        (false, false) => None,
    }
}

/// Returns when the target shows the change in all these topics.
async fn apply(context: &Context<'_>, names: &[Str], wanted: Change) -> Result<()> {
    let target = &context.target;
    let mut retry = Retry::new(target.retry_limit);
    loop {
        let current = configs::read(target, names.to_vec()).await?;
        let mut requests = Vec::new();
        for (name, configs) in &current {
            let changes = changes(configs, wanted);
            if !changes.is_empty() {
                requests.push(configs::alter(target, name, changes, false));
            }
        }
        if requests.is_empty() && current.len() == names.len() {
            return Ok(());
        }
        overlap(requests).await?;
        let text = format!("The new topic configs are not visible on {}", target.name);
        // The requests have succeeded. The next round waits until a broker shows their effect.
        retry.after(AdminError::Retriable(text)).await?;
    }
}

pub(crate) async fn pause(context: &Context<'_>, names: &[Str]) -> Result<()> {
    apply(context, names, Change::Pause).await
}

/// What the end of a pause may remove.
#[derive(Clone, Copy)]
pub(crate) struct Consent<'a> {
    /// The undos that have appended to the paused topics, as far as they are known.
    pub(crate) topics: &'a [TopicUndo],
    pub(crate) displaced: &'a Displaced,
}

/// That of the largest partition that does not allow the limit yet.
async fn largest_shortage(
    context: &Context<'_>,
    name: &Str,
    limit: SizeLimit,
    consent: Consent<'_>,
) -> Result<Option<Shortage>> {
    let topic = consent.topics.iter().find(|topic| topic.name == *name);
    let mut jobs = Vec::new();
    for (key, log) in context.target_logs(&[name]).await? {
        let own = own(topic.map_or(0, |topic| topic.planned_end(&key)));
        let protected = match consent.displaced.get(&key) {
            Some(end) => Protected::Foreign(*end, own),
            None => Protected::Table(own),
        };
        let mut meter = SizeMeter::new(key, protected);
        jobs.push(async move { meter.shortage(&context.target, log.end, limit, 0).await });
    }
    let shortages = overlap(jobs).await?.into_iter().flatten();
    Ok(shortages.max_by_key(|it| it.needed_bytes))
}

/// The limit that a resumption gives the topic. The broker's default can have changed during the
/// pause, so a topic that inherits its limit gets the current one.
async fn future_limit(
    context: &Context<'_>,
    name: &Str,
    configs: &TopicConfigs,
) -> Result<Option<SizeLimit>> {
    let restoration = changes(configs, Change::RestoreLimit);
    let inherits = restoration.iter().any(|(_, value)| value.is_none());
    let mut future = configs.clone();
    if inherits && let Some(value) = configs::inherited(&context.target, name, SIZE_LIMIT).await? {
        future.insert(&SIZE_LIMIT.into(), &value, false);
    }
    let is_set = !inherits;
    Ok(Limits::of(&future)
        .size
        .map(|it| SizeLimit { is_set, ..it }))
}

/// Takes both steps of a resumption without waiting for the cleaner. Returns a shortage for each
/// topic whose size limit stays suspended.
pub(crate) async fn try_resume(
    context: &Context<'_>,
    names: &[Str],
    consent: Consent<'_>,
) -> Result<Vec<Shortage>> {
    apply(context, names, Change::RestoreLags).await?;
    let mut current = configs::read(&context.target, names.to_vec()).await?;
    current.retain(|_, configs| is_suspended(configs));
    let mut excesses = Vec::new();
    for (name, configs) in current {
        if let Some(limit) = future_limit(context, &name, &configs).await?
            && let Some(shortage) = largest_shortage(context, &name, limit, consent).await?
        {
            excesses.push(shortage);
        } else {
            apply(context, &[name], Change::RestoreLimit).await?;
        }
    }
    Ok(excesses)
}

/// Fails if a size limit is still suspended after about a minute.
pub(crate) async fn resume(
    context: &Context<'_>,
    names: &[Str],
    consent: Consent<'_>,
) -> Result<()> {
    let mut excesses = try_resume(context, names, consent).await?;
    for _ in 0..CLEANER_WAITS_MAX {
        if excesses.is_empty() {
            break;
        }
        tokio::time::sleep(CLEANER_WAIT).await;
        excesses = try_resume(context, names, consent).await?;
    }
    if excesses.is_empty() {
        return Ok(());
    }
    let target = &context.target;
    let sentences = Vec::from_iter(excesses.iter().map(|it| it.sentence(target)));
    let commands = Vec::from_iter(excesses.iter().map(|it| it.commands(target, 0)));
    Err(AdminError::NotReached(format!(
        "Compaction has resumed on {}, but retention.bytes stays suspended, because it could \
         delete keys. {}. The undo is unfinished. If compaction can shrink the log that far, \
         run the command again afterwards. Compaction skips the active segment. Otherwise set \
         retention.bytes to a value of your choice, which ends the suspension, and run the \
         command again\n{}",
        target.name,
        sentences.join(". "),
        commands.join("\n")
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_suspends_only_a_size_limit_that_applies() {
        for (policy, limit, expected) in [
            ("compact,delete", "500", true),
            ("compact,delete", "-1", false),
            ("compact", "500", false),
        ] {
            let mut configs = TopicConfigs::default();
            configs.insert(&"cleanup.policy".into(), &policy.into(), true);
            configs.insert(&SIZE_LIMIT.into(), &limit.into(), false);
            let keeping = configs.keeping();
            assert_eq!(suspends(&configs), expected, "{policy} {limit}");
            for (name, value) in changes(&configs, Change::Pause) {
                configs.insert(&name, &value.unwrap(), true);
            }
            assert_eq!(resumption(&configs).is_some(), expected, "{policy} {limit}");
            assert_eq!(configs.keeping(), keeping);
            assert!(changes(&configs, Change::RestoreLags).is_empty());
        }
    }

    #[test]
    fn a_pause_is_idempotent_and_ends_with_the_earlier_configs() {
        for name in LAGS {
            for (lag_ms, is_set) in [(0, false), (0, true), (60_000, false), (60_000, true)] {
                let lag = Str::from(lag_ms.to_string());
                let mut configs = TopicConfigs::default();
                configs.insert(&name.into(), &lag, is_set);
                assert!(changes(&configs, Change::RestoreLags).is_empty());
                let (_, paused) = changes(&configs, Change::Pause).remove(0);
                configs.insert(&name.into(), &paused.unwrap(), true);
                assert!(changes(&configs, Change::Pause).is_empty());
                assert_eq!(
                    changes(&configs, Change::RestoreLags),
                    [(name.into(), is_set.then_some(lag))]
                );

                configs.insert(&name.into(), &i64::MAX.to_string().into(), true);
                assert!(changes(&configs, Change::Pause).is_empty());
                assert!(changes(&configs, Change::RestoreLags).is_empty());
            }
        }
    }
}
