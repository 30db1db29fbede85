//! Questions about log bounds, and everything a preparation asks of the leader of one source
//! partition.

use std::sync::Arc;

use tarn_client::Handle;
use tarn_replica::Partition;
use tarn_types::LeaderEpoch;
use tarn_wire::messages::{ListOffsetsRequest, ListOffsetsResponse};
use tarn_wire::{ErrorCode, Message, Str, Uuid, VersionRange};

use super::content::{Compared, compare_batches};
use super::{
    AskError, EpochQuestion, Finding, NoValue, SourceClient, SourceError, Subject, ends_of_epochs,
    is_denial, source_topic,
};
use crate::chain::{ChainMatch, ChainStep, ChainWalk, EpochChain};
use crate::source::believed_bound;

/// Replica id of a consumer.
const CONSUMER: i32 = -1;
const READ_COMMITTED: i8 = 1;
/// The versions of ListOffsets that have an isolation level.
const WITH_ISOLATION: VersionRange = VersionRange::new(2..=ListOffsetsRequest::VERSIONS.max);

fn bounds_request(handle: &Handle, partitions: &[(Str, i32)], end: bool) -> ListOffsetsRequest {
    handle.fence_list_offsets(tarn_fetch::bounds_request(CONSUMER, partitions, end))
}

/// The offset answered for one partition, unless it is not believed.
fn read_bounds(
    response: &ListOffsetsResponse,
    topic: &Str,
    partition: i32,
) -> Result<i64, NoValue> {
    let offset = tarn_fetch::read_bounds(response, &[(topic.clone(), partition)])[0];
    offset.map_err(NoValue::from).and_then(believed_bound)
}

/// One end of the logs of these partitions, all led by the broker behind `handle`; one answer each.
pub async fn list_bounds(
    client: &SourceClient,
    handle: &Handle,
    partitions: &[(Str, i32)],
    end: bool,
) -> Result<Vec<Result<i64, NoValue>>, AskError> {
    let request = bounds_request(handle, partitions, end);
    let wanted = ListOffsetsRequest::VERSIONS;
    let response = client.note_broker(handle.call_within(&request, wanted).await)?;
    let offsets = tarn_fetch::read_bounds(&response, partitions).into_iter();
    Ok(offsets.map(|it| believed_bound(it?)).collect())
}

/// The leader of one partition at the source, for one preparation.
pub(crate) struct LeaderOf<'a> {
    client: &'a SourceClient,
    handle: Handle,
    topic: Str,
    partition: i32,
    /// Leader epoch, unless the source does not tell.
    leader_epoch: LeaderEpoch,
    /// Topic id at the source, `None` = it has none.
    pub topic_id: Option<Uuid>,
}

impl<'a> LeaderOf<'a> {
    /// Finds and connects the leader.
    pub(crate) async fn find(
        client: &'a SourceClient,
        topic: &Str,
        partition: i32,
    ) -> Result<LeaderOf<'a>, AskError> {
        let response = client.topic_metadata(topic).await?;
        let found = response
            .topics
            .iter()
            .find(|t| t.name.as_ref() == Some(topic));
        let found = found
            .ok_or_else(|| other(format!("the source returned no metadata for topic {topic}")))?;
        let found = source_topic(found).map_err(other)?;
        let of_partition = found.partitions.iter().find(|p| p.partition == partition);
        let leader_epoch = of_partition
            .and_then(|p| p.leader_epoch)
            .unwrap_or_default();
        let leader = of_partition.and_then(|p| p.leader.known()).ok_or_else(|| {
            other(format!(
                "partition {partition} of {topic} has no leader at the source"
            ))
        })?;
        let handle = client.note_broker(client.cluster()?.broker(leader).await)?;
        Ok(LeaderOf {
            client,
            handle,
            topic: topic.clone(),
            partition,
            leader_epoch,
            topic_id: found.id,
        })
    }

    pub(crate) async fn log_start(&self) -> Result<i64, AskError> {
        self.bound(false).await
    }

    pub(crate) async fn high_watermark(&self) -> Result<i64, AskError> {
        self.bound(true).await
    }

    /// Whether the source can be asked what it has mirrored. One broker that cannot decides that.
    pub(crate) fn has_mirror_apis(&self) -> bool {
        self.handle.versions().has_prototype_mirror_apis()
    }

    async fn bound(&self, end: bool) -> Result<i64, AskError> {
        let request = bounds_request(&self.handle, &[(self.topic.clone(), self.partition)], end);
        let wanted = ListOffsetsRequest::VERSIONS;
        let response = self
            .client
            .note_broker(self.handle.call_within(&request, wanted).await)?;
        read_bounds(&response, &self.topic, self.partition)
            .map_err(|e| refusal("ListOffsets", e, &self.topic, self.partition))
    }

    /// The first offset with a timestamp at or after `time_ms`, but at most the last stable offset,
    /// so that no open transaction is split.
    pub(crate) async fn stable_offset_at(&self, time_ms: i64) -> Result<i64, AskError> {
        let mut request =
            bounds_request(&self.handle, &[(self.topic.clone(), self.partition)], true);
        request.isolation_level = READ_COMMITTED;
        let ask = async |request: &ListOffsetsRequest| {
            (self.client).note_broker(self.handle.call_within(request, WITH_ISOLATION).await)
        };
        let offset_in = |response: &ListOffsetsResponse| {
            read_bounds(response, &self.topic, self.partition)
                .map_err(|e| refusal("ListOffsets", e, &self.topic, self.partition))
        };
        // The end comes first, so that a record that arrives between the requests is not skipped.
        let end = offset_in(&ask(&request).await?)?;
        request.topics[0].partitions[0].timestamp = time_ms;
        let response = ask(&request).await?;
        let mut answers = response.topics.iter().flat_map(|it| &it.partitions);
        match answers.any(|it| it.error_code == ErrorCode::NONE.0 && it.offset == -1) {
            true => Ok(end),
            false => Ok(offset_in(&response)?.min(end)),
        }
    }

    /// Whether this leader was elected after `epoch`. Only then can it lack records of that epoch
    /// without being out of date.
    pub(crate) async fn succeeds(&self, epoch: LeaderEpoch) -> Result<bool, AskError> {
        // A source that becomes a mirror truncates its log before it raises its epoch.
        let may_be_mirror = crate::source::lookup::has_mirroring(self.handle.versions());
        match self.client.fencing_epoch(self.leader_epoch).known() {
            Some(current) => Ok(current > epoch || (current == epoch && may_be_mirror)),
            // Before Kafka 2.4 only the leader knows. It has no end for an epoch above its own.
            None => Ok(self.end_of_epoch(epoch.plus(1)).await?.0.is_known()),
        }
    }

    /// Whether this leader's epoch is known to be below `epoch`.
    pub(crate) fn precedes(&self, epoch: LeaderEpoch) -> bool {
        let current = self.client.fencing_epoch(self.leader_epoch);
        current.is_known() && current < epoch
    }

    /// Walks down our epochs until the chains meet.
    pub(crate) async fn compare(&self, chain: EpochChain) -> Result<ChainMatch, AskError> {
        let mut walk = ChainWalk::new(chain);
        let mut step = walk.begin();
        loop {
            let epoch = match step {
                ChainStep::Done(found) => return Ok(found),
                ChainStep::Ask(epoch) => epoch,
            };
            match self.end_of_written_epoch(epoch).await {
                Ok((epoch, end)) => step = walk.answered(epoch, end).map_err(other)?,
                Err(AskError::Source(SourceError::Unsupported(_) | SourceError::Denied(_))) => {
                    return Ok(ChainMatch::NotAskable);
                }
                Err(e) => return Err(e),
            }
        }
    }

    /// For its consumers a mirror lets every epoch between that of its last batch and its own end
    /// at its log end, also one whose records it has cut. Then the epoch below ends there too, and
    /// that is the answer.
    async fn end_of_written_epoch(
        &self,
        epoch: LeaderEpoch,
    ) -> Result<(LeaderEpoch, i64), AskError> {
        let (found, end) = self.end_of_epoch(epoch).await?;
        if found == epoch
            && epoch.0 > 0
            && crate::source::lookup::has_mirroring(self.handle.versions())
        {
            let (below, below_end) = self.end_of_epoch(epoch.plus(-1)).await?;
            // Epochs whose records have expired all end at the log start.
            if below_end >= end && end > self.bound(false).await? {
                return Ok((below, below_end));
            }
        }
        Ok((found, end))
    }

    async fn end_of_epoch(&self, epoch: LeaderEpoch) -> Result<(LeaderEpoch, i64), AskError> {
        let question = EpochQuestion {
            topic: self.topic.clone(),
            partition: self.partition,
            leader_epoch: self.client.fencing_epoch(self.leader_epoch),
            epoch,
        };
        let answers = ends_of_epochs(self.client, &self.handle, &[question]).await?;
        let answer = answers
            .into_iter()
            .next()
            .unwrap_or_else(|| Err(NoValue::left_out(0)));
        let refused = |e| refusal("OffsetForLeaderEpoch", e, &self.topic, self.partition);
        answer.map_err(refused)
    }

    /// Compares the newest batch below `agreed` that both logs have.
    pub(crate) async fn compare_content(
        &self,
        local: &Arc<Partition>,
        agreed: i64,
    ) -> Result<Finding, AskError> {
        self.compare_batch(local, agreed, Compared::LastOrFirstCommon)
            .await
    }

    /// As [`Self::compare_content`], for a log that this mirror did not write.
    pub(crate) async fn compare_unknown_log(
        &self,
        local: &Arc<Partition>,
        end: i64,
    ) -> Result<Finding, AskError> {
        self.compare_batch(local, end, Compared::LastOrFirstCommonOfUnknownLog)
            .await
    }

    /// Compares our last batch below `agreed`, and no other.
    pub(crate) async fn compare_last_batch(
        &self,
        local: &Arc<Partition>,
        agreed: i64,
    ) -> Result<Finding, AskError> {
        self.compare_batch(local, agreed, Compared::Last).await
    }

    async fn compare_batch(
        &self,
        local: &Arc<Partition>,
        agreed: i64,
        compared: Compared,
    ) -> Result<Finding, AskError> {
        let subject = Subject {
            topic: self.topic.clone(),
            topic_id: self.topic_id,
            partition: self.partition,
            leader_epoch: self.client.fencing_epoch(self.leader_epoch),
            local: local.clone(),
            agreed,
        };
        let room = Some(&self.client.comparisons.batch_bytes);
        let findings =
            compare_batches(self.client, &self.handle, &[subject], compared, room).await?;
        match findings.into_iter().next() {
            Some(Finding::Refused(code)) => {
                let refused = NoValue::Refused(code);
                Err(refusal("Fetch", refused, &self.topic, self.partition))
            }
            Some(finding) => Ok(finding),
            None => Ok(Finding::NothingInCommon),
        }
    }
}

fn other(text: impl Into<String>) -> AskError {
    AskError::Source(SourceError::Other(text.into()))
}

fn refusal(api: &str, why: NoValue, topic: &str, partition: i32) -> AskError {
    let text = why.text(api, format_args!("{topic}-{partition}"));
    AskError::Source(match why {
        NoValue::Refused(code) if is_denial(code) => SourceError::Denied(text),
        _ => SourceError::Other(text),
    })
}
