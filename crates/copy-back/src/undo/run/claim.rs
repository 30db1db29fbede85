//! Lets only one undo of a topic write, without a lock that a killed run could leave behind.
//!
//! Only one staging topic can have the name. A run that finds it without checkpoints cannot tell
//! whether its creator is dead or slow, so both append a vote to it, and the first vote counts. No
//! run copies from a staging topic unless that vote keeps it, or replaces it unless it discards it.
//!
//! A vote is one record on Tarn. A kill after a vote to keep leaves a staging topic that the next
//! run continues with. A kill after a vote to discard leaves one that the next run deletes.

use std::collections::BTreeMap;

use tarn_admin::AdminError;
use tarn_admin::brokers::{Brokers, Key, Result};
use tarn_client::Bound;
use tarn_records::{BatchBuilder, Record};
use tarn_wire::{Str, Uuid};

use crate::copy::records;
use crate::undo::checkpoint::Receipt;
use crate::undo::context::{Context, TopicUndo, parse, staging_name};
use crate::undo::producer::producer_id;
use crate::undo::reader::{Deleted, Reader};

/// The votes are among so many offsets at the end of the first partition.
const VOTES_MAX: i64 = 64;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Vote {
    Keep,
    Discard,
}

impl Vote {
    /// It has the topic's ID, because a delayed request can reach a later topic of the same name.
    fn key(self, staging_id: Uuid) -> String {
        match self {
            Vote::Keep => format!("keep {staging_id}"),
            Vote::Discard => format!("discard {staging_id}"),
        }
    }
}

pub(crate) fn overtaken(topic: &str) -> AdminError {
    AdminError::NotReached(format!(
        "Another undo of {topic} has run since this one was planned. Run the command again"
    ))
}

/// A batch with one record that has no value.
pub(crate) fn marker(key: Option<&[u8]>) -> Result<bytes::Bytes> {
    let mut batch = BatchBuilder::new().producer(producer_id(&Uuid::random().0), 0, 0);
    batch.add(tarn_types::now_ms(), key, None, &[]);
    Ok(batch.build().map_err(AdminError::failed)?.into())
}

async fn first_vote(tarn: &Brokers, key: &Key, staging_id: Uuid) -> Result<Option<Vote>> {
    let end = records::offset(tarn, key, Bound::HighWatermark).await?;
    let mut first = None;
    let visit = |_, record: &Record| {
        let is_cast = |vote: &Vote| record.key.as_deref() == Some(vote.key(staging_id).as_bytes());
        first = first.or([Vote::Keep, Vote::Discard].into_iter().find(is_cast));
    };
    let reader = Reader::new(tarn, key, (end - VOTES_MAX).max(0)..end, Deleted::Skip);
    reader.for_each(visit).await?;
    Ok(first)
}

/// Votes on the staging topic of `topic`, and returns the outcome. That is valid if the staging
/// topic still has this ID afterwards.
pub(crate) async fn decide(
    tarn: &Brokers,
    topic: &Str,
    staging_id: Uuid,
    vote: Vote,
) -> Result<Vote> {
    let key = (staging_name(topic), 0);
    // A log without checkpoints may not be sealed, and can be read only after an append.
    if vote == Vote::Keep
        && let Some(outcome) = first_vote(tarn, &key, staging_id).await?
    {
        return Ok(outcome);
    }
    let batches = BTreeMap::from([(key.clone(), marker(Some(vote.key(staging_id).as_bytes()))?)]);
    tarn.retrying(|| records::produce(tarn, &batches)).await?;
    first_vote(tarn, &key, staging_id)
        .await?
        .ok_or_else(|| overtaken(topic))
}

/// Fails if another run has finished an undo of one of the topics, or replaced its staging topic.
/// A run stores its receipts before it deletes that topic.
pub(crate) async fn check(context: &Context<'_>, topics: &[TopicUndo]) -> Result<()> {
    let existing = context.tarn.topics().await?;
    let current = context.tarn.committed(&context.group).await?;
    for topic in topics {
        let found_id = existing
            .get(&staging_name(&topic.name))
            .map(|info| info.id.0);
        let is_replaced = topic.task.staging_id.is_some() && topic.task.staging_id != found_id;
        let mut has_new_receipt = false;
        for key in topic.keys() {
            let planned: Receipt = parse(&context.stored, &key)?.unwrap_or_default();
            let found = parse(&current, &key)?.map(Receipt::without_beginning);
            has_new_receipt |= found.is_some_and(|found| found != planned.without_beginning());
        }
        if is_replaced || has_new_receipt {
            return Err(overtaken(&topic.name));
        }
    }
    Ok(())
}
