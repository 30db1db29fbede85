//! Resolves the topics of an undo, and whether their records go to the source or to Tarn.

use std::collections::{BTreeMap, BTreeSet};

use tarn_admin::brokers::{Offsets, Result};
use tarn_admin::{Admin, AdminError, Description, Topics};
use tarn_wire::Str;

use super::checkpoint::Checkpoint;
use super::context::{STAGING_PREFIX, parse};

/// The state that all topics of a run are in.
pub(super) enum Standing {
    Mirrored,
    FailedOver,
    /// With the time of each topic's last restore point.
    DeletedOnTarn(BTreeMap<String, i64>),
}

pub(super) struct Selection {
    /// Sorted.
    pub(super) names: Vec<Str>,
    pub(super) standing: Standing,
}

/// A topic that was deleted on Tarn is selected only by its name, or to finish its undo.
pub(super) async fn select(
    admin: &Admin,
    mirror: &str,
    topics: &Topics,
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
    deleted.retain(|name, _| chosen.contains(name));
    let removed = description
        .rows
        .iter()
        .filter(|row| row.is_removed() && chosen.contains(&row.topic));
    let failed_over = BTreeSet::from_iter(removed.map(|row| &row.topic));
    let mixed = |text: String| AdminError::Precondition(format!("{text}. Undo them separately"));
    let standing = match (deleted.keys().next(), failed_over.first()) {
        (Some(name), _) if deleted.len() < chosen.len() => {
            return Err(mixed(format!(
                "Topic {name} was deleted on Tarn, and others were not"
            )));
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
    })
}
