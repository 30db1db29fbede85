//! The loss report by topic, as a failover prints it. Pure.

use std::collections::BTreeSet;

use tarn_client::ConnectFault;
use tarn_mirror_model::lists::{by_topic, names};
use tarn_mirror_model::notice::SourceRule;
use tarn_mirror_model::words::count;

use super::report::{Loss, PartitionLoss};
use crate::findings::finding_lines;
use crate::format::utc;
use crate::layout::Layout;

/// The start of the note with which brokers report a source that does not respond.
pub(crate) fn no_response() -> &'static str {
    SourceRule::of(ConnectFault::NoResponse).loss_note
}

impl Loss {
    /// What follows [`Loss::headline_by_topic`]: every other kind of loss and every warning,
    /// without a line for each partition. The caller words the risk of a missing offset gap.
    pub(crate) fn lines_by_topic(&self, layout: Layout) -> Vec<String> {
        let mut lines = Vec::new();
        let inexact = self.known_rows().filter(|row| !row.exact);
        if let Some(time_ms) = inexact.map(|row| row.source_end_at_ms).min() {
            let time = time_ms.map_or("its last response".into(), utc);
            lines.push(format!(
                "Records that the source accepted after {time} can be lost too."
            ));
        }
        if let truncated @ 1.. = self.truncated() {
            lines.push(format!(
                "The loss includes {} that the mirror has truncated and not copied again. See \
                 tarn mirror truncated list.",
                count(truncated, "record")
            ));
        }
        if let unknown @ 1.. = self.unknown() {
            let rows = self.partitions().filter(|row| row.lost.is_none());
            lines.push(format!(
                "The loss of {} is not known: {}.",
                count(unknown, "partition"),
                by_topic(rows.map(|row| (row.topic.as_str(), 1)))
            ));
        }
        lines.extend(self.unfinished().lines());
        let ahead = self.partitions().filter(|row| row.groups_ahead > Some(0));
        let (lossy, others): (Vec<_>, Vec<_>) = ahead.partition(|row| row.lost > Some(0));
        lines.extend(groups_line(&lossy, "have consumed lost records"));
        lines.extend(groups_line(
            &others,
            "have offsets beyond the end of the copy",
        ));
        for note in &self.notes {
            // The rest of that note is the error of each address.
            let is_shortened = layout == Layout::Summary && note.starts_with(no_response());
            lines.push(match is_shortened {
                true => format!("{}.", no_response()),
                false => note.clone(),
            });
        }
        let mut findings = Vec::from_iter(&self.findings);
        if self.lacks_gap() {
            findings.retain(|finding| self.reuse_warning.as_ref() != Some(&finding.text));
        }
        let warnings = finding_lines(findings, layout);
        lines.extend(warnings.iter().map(|text| format!("Warning: {text}")));
        lines
    }

    /// Whether new records can reuse the offsets of lost ones, because no offset is skipped.
    pub(crate) fn lacks_gap(&self) -> bool {
        self.offset_gap == 0 && self.reuse_warning.is_some()
    }

    /// Whether the headline of this result would only repeat that of its `preview`.
    pub(crate) fn repeats(&self, preview: &Loss) -> bool {
        let figure = |row: &PartitionLoss| (row.topic.clone(), row.lost, row.exact);
        let previewed = preview.partitions().map(figure);
        self.partitions().map(figure).eq(previewed)
    }

    pub(crate) fn headline_by_topic(&self) -> Option<String> {
        let Some(lost @ 1..) = self.lost() else {
            return self.headline();
        };
        let verb = match self.is_after_failover() {
            true => "The failover lost",
            false => "A failover now loses",
        };
        let is_exact = self.is_exact() && self.truncated() == 0;
        let bound = if is_exact { "" } else { "at least " };
        let rows = self.partitions();
        Some(format!(
            "{verb} {bound}{}, counting transaction markers and aborted records: {}.",
            count(lost, "record"),
            by_topic(rows.map(|row| (row.topic.as_str(), row.lost.unwrap_or(0))))
        ))
    }
}

/// What the groups that are ahead in these partitions have in common.
fn groups_line(rows: &[&PartitionLoss], predicate: &str) -> Option<String> {
    if rows.is_empty() {
        return None;
    }
    let topics = names(BTreeSet::from_iter(rows.iter().map(|row| &row.topic)));
    let groups = names(BTreeSet::from_iter(rows.iter().flat_map(|row| &row.groups)));
    let examples = match groups.is_empty() {
        true => String::new(),
        false => format!(", such as {groups},"),
    };
    Some(format!("Groups{examples} {predicate} of {topics}."))
}

#[cfg(test)]
mod tests {
    use tarn_wire::messages::DescribeMirrorLossResponse;
    use tarn_wire::messages::describe_mirror_loss_response::{
        MirrorLossPartition, MirrorLossTopic,
    };

    use super::*;

    #[test]
    fn only_a_known_loss_is_said_to_be_consumed() {
        let consumed = "Groups, such as g, have consumed lost records of t.";
        let beyond = "Groups, such as g, have offsets beyond the end of the copy of t.";
        for (source_end, expected) in [(100, consumed), (90, beyond), (-1, beyond)] {
            let row = MirrorLossPartition {
                state: "STOPPED".into(),
                local_end: 90,
                source_end,
                group_count: 1,
                groups: vec!["g".into()],
                ..Default::default()
            };
            let mut response = DescribeMirrorLossResponse::default();
            response.topics.push(MirrorLossTopic {
                name: "t".into(),
                partition_count: 1,
                partitions: vec![row],
                ..Default::default()
            });
            let mut loss = Loss::default();
            loss.add(response);
            let mut lines = loss.lines_by_topic(Layout::Summary);
            lines.retain(|line| line.starts_with("Groups, such as"));
            assert_eq!(lines, [expected]);
        }
    }
}
