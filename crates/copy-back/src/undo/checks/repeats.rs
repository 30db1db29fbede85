//! Rejects the undo of a log that a synced group would read twice or after newer records, unless
//! the operator accepts that. `groups.rs` finds those records for the plan and for the run. Pure.
//!
//! Guards A-5.

use std::collections::BTreeSet;

use tarn_admin::AdminError;
use tarn_admin::brokers::Result;
use tarn_admin::some_of;
use tarn_mirror_model::remedy::Command;
use tarn_mirror_model::words::count;

use crate::copy::space::reject_if_any;
use crate::undo::context::{Context, TopicUndo};
use crate::undo::report::rows::{GroupEffect, Harm};

const SUMMARY: &str = "Groups could read records twice, or end with an older value";
const STOP: &str = "\
Stop the producers, let the consumers read to the end, and stop them too. Then run the command \
again.";
const CONSENT: &str = "\
If the consumers tolerate repeated records, and old records after newer ones, add --accept-repeats";

fn harmed(effects: &[GroupEffect]) -> impl Iterator<Item = &GroupEffect> {
    effects.iter().filter(|it| it.harm != Harm::default())
}

/// Fails if a group would be harmed. `effects` is sorted by group and topic.
pub(crate) fn check(
    context: &Context<'_>,
    topics: &[TopicUndo],
    effects: &[GroupEffect],
) -> Result<()> {
    let mut findings = Vec::new();
    for rows in effects.chunk_by(|one, other| one.group == other.group && one.topic == other.topic)
    {
        let GroupEffect { group, topic, .. } = &rows[0];
        if let repeated @ 1.. = rows.iter().map(|it| it.harm.repeated).sum::<i64>() {
            findings.push(format!(
                "{group} would read up to {} of {topic} again, because it cannot be moved past \
                 them",
                count(repeated, "record")
            ));
        }
        if let doubtful @ 1.. = rows.iter().map(|it| it.harm.doubtful).sum::<i64>() {
            findings.push(format!(
                "{group} gets up to {} of {topic} even if it is stopped, because Tarn does not \
                 know that it has read them",
                count(doubtful, "record")
            ));
        }
    }
    let names = BTreeSet::from_iter(harmed(effects).map(|it| it.topic.as_str()));
    let topics = Vec::from_iter(topics.iter().filter(|it| names.contains(it.name.as_str())));
    let mut choices = vec![STOP.to_owned(), context.restore_advice(&topics)];
    if topics.iter().any(|topic| topic.is_resumed) {
        let abandon = Command::abandon_undo(&context.mirror, names);
        let advice = format!(
            "What the undo has appended stays. If it is still rejected, give it up: {abandon}"
        );
        choices.push(advice);
    }
    choices.push(CONSENT.to_owned());
    reject_if_any(SUMMARY, &findings, &choices)
}

/// Fails if an application has started too late for the copy to stop. The next run finds nothing
/// left to append, and finishes the undo.
pub(crate) fn confirm(effects: &[GroupEffect]) -> Result<()> {
    let groups = BTreeSet::from_iter(harmed(effects).map(|it| it.group.clone()));
    if groups.is_empty() {
        return Ok(());
    }
    Err(AdminError::NotReached(format!(
        "The records have returned, but an application has started meanwhile. So these groups can \
         read records twice, or end with an older value: {}. Run the command again to finish the \
         undo",
        some_of(&Vec::from_iter(groups))
    )))
}
