//! Makes a verification INCOMPLETE when it left out data that it was asked to compare.

use std::pin::pin;
use std::time::{Duration, Instant};

use tarn_client::Cluster;
use tarn_mirror_model::findings::FindingKind;
use tarn_wire::ErrorCode;
use tarn_wire::messages::verify_mirror_response::VerifiedPartition;

use crate::client::Admin;
use crate::findings;
use crate::loss::{Loss, LossState};
use crate::topics::Topics;

/// After a longer comparison, the source is asked again.
const LOSS_AGE_MAX: Duration = Duration::from_secs(5);

/// Runs `comparison`, and meanwhile reads what only the source has. That is returned if it is
/// complete and still recent.
pub(super) async fn read_during<T>(
    admin: &Admin,
    mirror: &str,
    topics: &[String],
    comparison: impl Future<Output = T>,
) -> (T, Option<Loss>) {
    let began = Instant::now();
    // On the same connections, the comparison would wait behind this request.
    let separate = admin.through(Cluster::new(admin.cluster.options().clone()));
    let mut comparison = pin!(comparison);
    let loss = tokio::select! {
        biased;
        result = &mut comparison => return (result, None),
        loss = separate.current_loss(mirror, topics) => loss,
    };
    let result = comparison.await;
    let is_complete = loss.notes.is_empty() && loss.has_all_leaders();
    let is_usable = is_complete && began.elapsed() <= LOSS_AGE_MAX;
    (result, is_usable.then_some(loss))
}

/// A failed result for each partition with records, and each included topic (as partition -1), that
/// only the source has.
pub(super) fn not_copied(loss: Loss, topics: &Topics) -> Vec<VerifiedPartition> {
    let result = |topic, partition_index, source_end_offset, reason: &str| VerifiedPartition {
        topic,
        partition_index,
        source_end_offset,
        error_code: ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0,
        error_message: Some(reason.into()),
        ..Default::default()
    };
    let missing = loss
        .partitions()
        .filter(|it| it.state == Some(LossState::Missing));
    let mut results = Vec::from_iter(missing.filter_map(|it| {
        let end = it.source_end.filter(|end| *end > 0)?;
        Some(result(
            it.topic.as_str().into(),
            it.partition,
            end,
            "it exists only at the source",
        ))
    }));
    let findings = findings::selected(loss.findings, topics).into_iter();
    let unjoined = findings.filter(|it| it.kind == FindingKind::Join);
    results.extend(unjoined.filter_map(|it| Some(result(it.topic?, -1, -1, &it.text))));
    results
}
