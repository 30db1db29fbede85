//! Makes a verification INCOMPLETE when it left out data that it was asked to compare.

use tarn_mirror::findings::FindingKind;
use tarn_types::{TimeMs, now_ms};
use tarn_wire::ErrorCode;
use tarn_wire::messages::verify_mirror_response::VerifiedPartition;

use super::Verified;
use crate::mirrors::findings;
use crate::mirrors::loss::report::Loss;

/// Fails all partitions if `--from` lies past the end of every one of them. A time in the past does
/// not count: the topics were merely idle.
pub(super) fn check_start(verified: &mut Verified, from_offset: i64, from_time: Option<TimeMs>) {
    let is_empty = |it: &VerifiedPartition| {
        it.error_code == 0 && it.batches == 0 && it.start_offset >= it.next_offset
    };
    let is_past_end = from_offset > 0 || from_time.is_some_and(|it| it.0 > now_ms());
    if is_past_end && verified.partitions.iter().all(is_empty) {
        for partition in verified
            .partitions
            .iter_mut()
            .filter(|it| it.differences.is_empty())
        {
            partition.error_code = ErrorCode::OFFSET_OUT_OF_RANGE.0;
            partition.error_message = Some("--from is past the end of the log".into());
        }
    }
}

/// A failed result for each partition with records, and each included topic (as partition -1), that
/// only the source has.
pub(super) fn not_copied(loss: Loss, patterns: &[String]) -> Vec<VerifiedPartition> {
    let result = |topic, partition_index, source_end_offset, reason: &str| VerifiedPartition {
        topic,
        partition_index,
        source_end_offset,
        error_code: ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0,
        error_message: Some(reason.into()),
        ..Default::default()
    };
    let partitions = loss.missing_partitions().filter(|it| it.2 > 0);
    let mut results: Vec<_> = partitions
        .map(|(topic, index, end)| {
            result(topic.clone(), index, end, "it exists only at the source")
        })
        .collect();
    let findings = findings::selected(loss.findings, patterns).into_iter();
    let unjoined = findings.filter(|it| it.kind == FindingKind::Join);
    results.extend(unjoined.filter_map(|it| Some(result(it.topic?, -1, -1, &it.text))));
    results
}
