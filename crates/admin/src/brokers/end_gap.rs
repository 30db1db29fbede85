//! Recognizes a log that ends with offsets that have no batch. A restored topic does if the source
//! deleted records before they were mirrored.
//!
//! A broker returns the first batch of a fetch whatever its size, unless it enforces a quota or
//! must read remote storage. An empty response is therefore a gap if both are ruled out.

use std::ops::Range;
use std::slice;

use tarn_client::{ClientError, FetchOptions, FetchResult, Handle, Read};
use tarn_wire::VersionRange;
use tarn_wire::messages::ListOffsetsRequest;
use tarn_wire::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};

use super::{Brokers, Key, Result, label};

const CONSUMER_ID: i32 = -1;
const EARLIEST_LOCAL_TIMESTAMP: i64 = -4;
/// A broker without these versions has no tiered storage.
const LOCAL_START_VERSIONS: VersionRange = VersionRange::new(8..=i16::MAX);

impl Brokers {
    /// Whether the log is known to have no batch from the start of `offsets` to its high watermark.
    pub(crate) async fn ends_with_gap(&self, key: &Key, offsets: &Range<i64>) -> Result<bool> {
        let leader = self.cluster.broker(self.leader(key)?).await?;
        if !self.is_local(&leader, key, offsets.start).await? {
            return Ok(false);
        }
        let read = Read {
            key: key.clone(),
            offset: offsets.start,
            max_bytes: 1,
        };
        let options = FetchOptions::new(read.max_bytes);
        let response = leader.fetch(slice::from_ref(&read), options).await?;
        // The offset can have moved to remote storage in the meantime.
        Ok(is_empty_up_to(&response, key, offsets.end)
            && self.is_local(&leader, key, offsets.start).await?)
    }

    /// Whether the leader has `offset` on its own disk.
    async fn is_local(&self, leader: &Handle, key: &Key, offset: i64) -> Result<bool> {
        let partition = ListOffsetsPartition {
            partition_index: key.1,
            timestamp: EARLIEST_LOCAL_TIMESTAMP,
            ..Default::default()
        };
        let topic = ListOffsetsTopic {
            name: key.0.clone(),
            partitions: vec![partition],
            ..Default::default()
        };
        let request = leader.fence_list_offsets(ListOffsetsRequest {
            replica_id: CONSUMER_ID,
            topics: vec![topic],
            ..Default::default()
        });
        let response = match leader.call_within(&request, LOCAL_START_VERSIONS).await {
            Err(ClientError::Unsupported { .. }) => return Ok(true),
            response => response?,
        };
        let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        let local_start = partitions.next().ok_or_else(|| self.omitted(key))?;
        let action = || format!("list the offsets of {}", label(key));
        self.check(local_start.error_code, None, action)?;
        Ok((0..=offset).contains(&local_start.offset))
    }
}

/// A new leader can have a lower high watermark, which hides the batches up to `end`.
fn is_empty_up_to(response: &FetchResult, key: &Key, end: i64) -> bool {
    let Some(Ok(fetched)) = response.partitions.get(key) else {
        return false;
    };
    response.code.is_none()
        && response.throttle_ms == 0
        && fetched.records.is_empty()
        && fetched.high_watermark >= end
}

#[cfg(test)]
mod tests {
    use tarn_client::{Fetched, PerPartition};
    use tarn_wire::ErrorCode;

    use super::*;

    #[test]
    fn only_a_complete_and_unthrottled_response_shows_a_gap() {
        let key: Key = ("t".into(), 0);
        let response = |records: &'static [u8], high_watermark, throttle_ms| {
            let fetched = Fetched {
                records: records.into(),
                aborted: Vec::new(),
                last_stable_offset: high_watermark,
                high_watermark,
            };
            FetchResult {
                code: ErrorCode::NONE,
                throttle_ms,
                partitions: PerPartition::from_iter([(key.clone(), Ok(fetched))]),
            }
        };
        let omitted = FetchResult {
            partitions: PerPartition::new(),
            ..response(b"", 50, 0)
        };
        let rejected = FetchResult {
            code: ErrorCode::UNKNOWN_SERVER_ERROR,
            ..response(b"", 50, 0)
        };
        for (response, is_gap) in [
            (response(b"", 50, 0), true),
            (response(b"", 49, 0), false),
            (response(b"", 50, 1), false),
            (response(b"part of a batch", 50, 0), false),
            (omitted, false),
            (rejected, false),
        ] {
            assert_eq!(is_empty_up_to(&response, &key, 50), is_gap, "{response:?}");
        }
    }
}
