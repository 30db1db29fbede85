//! Leaves out the first lost records if they have expired anyway. Changes only the plan.
//!
//! A plan cannot read the archive, so it has a time, and the staging topic shows the offset.
//! No receipt covers the records that are left out, so they can return under a longer retention.

use tarn_admin::brokers::{Key, Result};
use tarn_admin::overlap::overlap;

use crate::undo::checkpoint::CopyState;
use crate::undo::context::{Context, Step, TopicUndo, staging_key};
use crate::undo::reader::{Deleted, Reader, visit_records};

/// Call it before the checkpoints of the planned topics are stored.
pub(crate) async fn leave_out(context: &Context<'_>, topics: &mut [TopicUndo]) -> Result<()> {
    let mut jobs = Vec::new();
    for topic in topics.iter_mut().filter(|it| it.step == Step::Planned) {
        let Some(before_ms) = topic.task.extent.expired_before_ms else {
            continue;
        };
        for (key, state) in topic.keys().iter().zip(&mut topic.partitions) {
            jobs.push(trim(context, staging_key(key), state, before_ms));
        }
    }
    overlap(jobs).await.map(drop)
}

async fn trim(
    context: &Context<'_>,
    staging: Key,
    state: &mut CopyState,
    before_ms: i64,
) -> Result<()> {
    let offsets = state.span();
    let mut reader = Reader::new(&context.tarn, &staging, offsets.clone(), Deleted::Fail);
    let mut first_kept: Option<i64> = None;
    while first_kept.is_none()
        && let Some(batches) = reader.next().await?
    {
        visit_records(&staging, &batches, &offsets, |_, record| {
            // A record without a timestamp has no known age.
            let has_expired = (0..before_ms).contains(&record.timestamp);
            if !has_expired && first_kept.is_none() {
                first_kept = Some(record.offset);
            }
        })?;
    }
    begin_at(state, first_kept.unwrap_or(offsets.end));
    Ok(())
}

fn begin_at(state: &mut CopyState, offset: i64) {
    state.lost = state.lost_within(offset..i64::MAX);
    state.next = state.span().start;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_copy_begins_with_the_first_record_that_stays() {
        for (offset, next, left) in [(10, 10, 20), (15, 15, 15), (25, 30, 10), (40, 0, 0)] {
            let mut state = CopyState {
                lost: vec![10..20, 30..40],
                ..CopyState::default()
            };
            begin_at(&mut state, offset);
            assert_eq!(state.next, next, "{offset}");
            assert_eq!(state.lost_below(i64::MAX), left, "{offset}");
        }
    }
}
