//! Resolves the topics of an undo, and whether their records go to the source or to Tarn.

use std::collections::{BTreeMap, BTreeSet};

use tarn_admin::brokers::{Offsets, Result, Retry};
use tarn_admin::{Admin, AdminError, Description, LogEnd, Topics};
use tarn_mirror_model::undo::Selected;
use tarn_wire::Str;

use crate::undo::checkpoint::Checkpoint;
use crate::undo::context::{STAGING_PREFIX, UndoOptions, UndoScope, parse};
use crate::undo::survey::losses::{check_name_length, restore_options};

/// The state that all topics of a run are in.
pub(crate) enum Standing {
    Mirrored,
    FailedOver,
    /// With the time of each topic's last restore point.
    DeletedOnTarn(BTreeMap<String, i64>),
    /// The same for topics that had not failed over, so their records go to the source.
    Retired(BTreeMap<String, i64>),
}

impl Standing {
    /// Otherwise the records go to Tarn.
    pub(crate) fn targets_source(&self) -> bool {
        matches!(self, Standing::Mirrored | Standing::Retired(_))
    }
}

pub(crate) struct Selection {
    /// Sorted.
    pub(crate) names: Vec<Str>,
    pub(crate) standing: Standing,
    pub(crate) selected: Selected,
}

fn mixed(text: String) -> AdminError {
    AdminError::Precondition(format!("{text}. Undo them separately"))
}

fn selected(topics: &Topics, options: &UndoOptions) -> Selected {
    match (topics, options.scope) {
        (Topics::Names(_), UndoScope::Since(_)) if options.force => Selected::ByForce,
        (Topics::Names(_), _) => Selected::ByName,
        (Topics::All | Topics::Patterns(_), _) => Selected::WithOthers,
    }
}

/// Finds out whether topics that were deleted on Tarn had failed over. `deleted` has the time of
/// each topic's last restore point.
async fn standing_of_deleted(
    admin: &Admin,
    mirror: &str,
    description: &Description,
    deleted: BTreeMap<String, i64>,
    mut retry: Retry,
) -> Result<Standing> {
    let time_ms = deleted.values().copied().min().unwrap_or(0);
    let mut options = restore_options(time_ms, Some(time_ms));
    options.force = true;
    let topics = Topics::Names(deleted.keys().cloned().collect());
    // The brokers may still be deleting the logs.
    let plan = loop {
        let attempt = admin.plan_logs(mirror, &topics, &options, LogEnd::MirrorDeletion);
        match attempt.await {
            Ok(plan) => break plan,
            Err(error) => retry.after(error).await?,
        }
    };
    let accepted = admin.acceptances(mirror).await?;
    // A failover of the whole mirror can be later than the last point.
    let is_mirroring = description.rows.iter().any(|row| !row.is_removed());
    let mut retired = Vec::new();
    for original in &plan.originals {
        if original.is_mirrored && (is_mirroring || accepted.has_topic(original.topic_id)) {
            retired.push(&original.topic_name);
        }
    }
    match retired.first() {
        None => Ok(Standing::DeletedOnTarn(deleted)),
        Some(_) if retired.len() == deleted.len() => Ok(Standing::Retired(deleted)),
        Some(name) => Err(mixed(format!(
            "Topic {name} had not failed over, and others had"
        ))),
    }
}

/// A topic that was deleted on Tarn is selected only by its name, or to finish its undo.
pub(crate) async fn select(
    admin: &Admin,
    mirror: &str,
    topics: &Topics,
    options: &UndoOptions,
    description: &Description,
    stored: &Offsets,
) -> Result<Selection> {
    let mut known = BTreeSet::from_iter(description.rows.iter().map(|row| row.topic.clone()));
    let mut deleted = BTreeMap::new();
    // An interrupted run may have deleted a mirror topic, and not added it again.
    for key in stored.keys() {
        if let Some(name) = key.0.strip_prefix(STAGING_PREFIX)
            && let Some(checkpoint) = parse::<Checkpoint>(stored, key)?
        {
            known.insert(name.to_owned());
            deleted.extend(
                checkpoint
                    .task
                    .last_point_ms
                    .map(|time_ms| (name.to_owned(), time_ms)),
            );
        }
    }
    if let Topics::Names(names) = topics
        && names.iter().any(|name| !known.contains(name))
    {
        // The latest topic of a name comes last.
        for topic in admin.archive(mirror, None, i64::MAX).await?.topics {
            if !known.contains(&topic.topic) {
                deleted.extend(topic.last_ms.map(|time_ms| (topic.topic, time_ms)));
            }
        }
    }
    let chosen = topics.choose(
        known.iter().chain(deleted.keys()).map(String::as_str),
        admin.events(),
    )?;
    chosen.iter().try_for_each(|name| check_name_length(name))?;
    deleted.retain(|name, _| chosen.contains(name));
    let removed = description
        .rows
        .iter()
        .filter(|row| row.is_removed() && chosen.contains(&row.topic));
    let failed_over = BTreeSet::from_iter(removed.map(|row| &row.topic));
    let standing = match (deleted.keys().next(), failed_over.first()) {
        (Some(name), _) if deleted.len() < chosen.len() => {
            return Err(mixed(format!(
                "Topic {name} was deleted on Tarn, and others were not"
            )));
        }
        (Some(_), _) if matches!(options.scope, UndoScope::Since(_)) => {
            let retry = Retry::new(options.retry_limit);
            standing_of_deleted(admin, mirror, description, deleted, retry).await?
        }
        (Some(_), _) => Standing::DeletedOnTarn(deleted),
        (None, Some(name)) if failed_over.len() < chosen.len() => {
            return Err(mixed(format!(
                "Topic {name} has failed over, and others have not"
            )));
        }
        (None, Some(_)) => Standing::FailedOver,
        (None, None) => Standing::Mirrored,
    };
    Ok(Selection {
        names: chosen.iter().map(Str::from).collect(),
        standing,
        selected: selected(topics, options),
    })
}
