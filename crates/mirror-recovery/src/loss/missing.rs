//! What only the source has: new partitions of mirror topics, and included topics that have not
//! joined. The leader of partition 0 tracks the former, the mirror's coordinator the latter.

use std::time::Duration;

use tarn_metadata::Image;
use tarn_mirror_control::refresh::ask;
use tarn_mirror_model::findings::MISSING_STATE;
use tarn_mirror_model::notice::{Cause, Notice};
use tarn_mirror_model::partition::MirrorPartition;
use tarn_mirror_source::seam::LogEndsByPartition;
use tarn_wire::Str;
use tarn_wire::messages::mirror_source_end_value::MissingPartition;

use super::Losses;
use super::known::Known;
use super::table::Row;

/// The lowest index that does not exist in this cluster; `None` unless `of` is partition 0.
fn first_missing(image: &Image, of: &MirrorPartition) -> Option<i32> {
    let topic = image
        .topic_by_id(&of.topic_id)
        .filter(|_| of.partition == 0)?;
    Some(topic.partition_count())
}

pub(super) fn partitions(
    image: &Image,
    of: &MirrorPartition,
    ends: &LogEndsByPartition,
    at_ms: i64,
) -> Vec<MissingPartition> {
    let from = |first| ends.range((of.topic.clone(), first)..=(of.topic.clone(), i32::MAX));
    let missing = first_missing(image, of).into_iter().flat_map(from);
    missing
        .map(|((_, index), end)| MissingPartition {
            partition_index: *index,
            source_end: *end,
            source_end_at_ms: at_ms,
            ..Default::default()
        })
        .collect()
}

/// The `row` of a partition, followed by the rows of the missing partitions that it tracks.
pub(super) fn with_rows(
    image: &Image,
    of: &MirrorPartition,
    known: &Known,
    row: Row,
) -> Vec<(MirrorPartition, Row)> {
    let (first, failed_over_at_ms) = (first_missing(image, of), row.failed_over_at_ms);
    let mut rows = vec![(of.clone(), row)];
    for it in &known.missing_partitions {
        let partition = it.partition_index;
        if first.is_some_and(|first| partition >= first) {
            let row = Row {
                state: MISSING_STATE.into(),
                local_end: 0,
                source_end: it.source_end,
                source_end_at_ms: it.source_end_at_ms,
                failed_over_at_ms,
                ..Default::default()
            };
            rows.push((
                MirrorPartition {
                    partition,
                    ..of.clone()
                },
                row,
            ));
        }
    }
    rows
}

/// Asks the source for included topics that are not in the mirror. Empty on other brokers than the
/// coordinator, and if the source does not respond within `wait`.
pub(super) async fn topics(losses: &Losses, mirror: &str, wait: Duration) -> Vec<Str> {
    let find = async {
        let is_asked = !wait.is_zero() && losses.store.is_name_coordinator(mirror);
        let source = losses.refresher.source(mirror).filter(|_| is_asked)?;
        let config = losses.broker.config(mirror);
        let _compiled = config.prepare_patterns().await;
        let (include, exclude) = config.topic_patterns().ok().filter(|it| !it.0.is_empty())?;
        let all = source.all_topics().await.ok()?;
        Some(ask::select(all, &include, &exclude).await)
    };
    let found = tokio::time::timeout(wait, find).await.ok().flatten();
    let (image, names) = (
        losses.broker.image(),
        found.into_iter().flatten().map(|it| it.name),
    );
    names.filter(|it| image.membership(it).is_none()).collect()
}

/// Notes for the history about the topics that could not join.
pub(super) async fn notes(losses: &Losses, mirror: &Str) -> Vec<Str> {
    const NOTES_MAX: usize = 100;
    let config = losses.broker.config(mirror);
    let mut notices = losses.describer.notices(mirror);
    if !config.topic_lists().0.is_empty() && !losses.store.is_name_coordinator(mirror) {
        let mut others = losses
            .describer
            .ask_others(std::slice::from_ref(mirror))
            .await;
        others.take_notices(mirror, &mut notices);
    }
    notices.retain(|notice| notice.cause == Cause::Unjoined);
    let unjoined = notices.iter().filter_map(Notice::finding);
    unjoined.take(NOTES_MAX).map(|it| it.text.into()).collect()
}
