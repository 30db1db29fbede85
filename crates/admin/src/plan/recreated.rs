//! Leaves the topics that the source has recreated out of a failover that does not name them.
//!
//! Their copies have the records of the former topics, from which the applications have moved on.
//! A topic that was only deleted takes part: its copy is the latest that exists, and the deletion
//! may be the disaster.

use std::collections::BTreeSet;

use tarn_mirror_model::config::patterns::exactly;
use tarn_mirror_model::consistent::RejectedFailover;

use super::{ChangePlan, FAILOVER_DESCRIBE_LIMIT};
use crate::action::{Action, PointChoice, TopicChange};
use crate::client::Admin;
use crate::describe::PartitionRow;
use crate::error::AdminError;

fn error(change: &TopicChange, topics: &[String]) -> AdminError {
    let failover = RejectedFailover {
        mirror: &change.mirror,
        topics: Some(topics),
        has_consistent_option: false,
        offset_gap: change.offset_gap,
        fence: None,
    };
    // No point covers the former topics, and the source's new ones are never fenced.
    let mut command = failover.command(&[]);
    if change.point_choice == PointChoice::Declined || change.needs_point {
        command = command.with("--consistent=false");
    }
    if change.fence {
        command = command.with("--fence=false");
    }
    AdminError::Precondition(format!(
        "These topics stay read-only, because the source has deleted them and created them again: \
         {}. Tarn has only the records from before the deletion.\nTo continue with those \
         records: {}\nTo continue with empty topics instead, delete and create them on Tarn.",
        topics.join(", "),
        command.full_line()
    ))
}

impl Admin {
    /// Whether a failover needs a plan to leave topics out. `false` if that is unknown.
    pub async fn has_recreated_topics(&self, mirror: &str) -> bool {
        let described = tokio::time::timeout(FAILOVER_DESCRIBE_LIMIT, self.describe(Some(mirror)));
        matches!(described.await, Ok(Ok(it)) if it.rows.iter().any(PartitionRow::is_recreated))
    }

    /// Removes them from `chosen`, and returns the error with which the failover must end. Fails if
    /// no topic remains.
    pub(super) fn leave_out_recreated(
        &self,
        change: &TopicChange,
        rows: &[PartitionRow],
        chosen: &mut BTreeSet<String>,
    ) -> Result<Option<AdminError>, AdminError> {
        if change.action != Action::Failover {
            return Ok(None);
        }
        // The scripts have only patterns.
        let entries = change.topics.entries();
        let is_named = |it: &String| entries.contains(it) || entries.contains(&exactly(it));
        let recreated = rows
            .iter()
            .filter(|it| it.is_recreated() && !it.is_removed());
        let mut topics = Vec::new();
        for row in recreated {
            if !is_named(&row.topic) {
                topics.extend(chosen.take(&row.topic));
            }
        }
        if topics.is_empty() {
            return Ok(None);
        }
        if chosen.is_empty() {
            return Err(error(change, &topics));
        }
        self.events.warn(format!(
            "These topics are left out unless you name them, because the source has recreated \
             them: {}",
            topics.join(", ")
        ));
        Ok(Some(error(change, &topics)))
    }
}

impl ChangePlan {
    /// Fails if the failover leaves a selected topic out, as its run does at the end.
    pub fn check_complete(&self) -> Result<(), AdminError> {
        self.left_out.clone().map_or(Ok(()), Err)
    }
}
