//! Every kind of response to a read, and the retries of a read.

use std::collections::VecDeque;
use std::convert::Infallible;

use tarn_records::BatchBuilder;

use super::IsolationLevel::{ReadCommitted, ReadUncommitted};
use super::ReadError::{BeyondLogEnd, Malformed, NoBatch, PartitionRejected, RequestRejected};
use super::ReadOutcome::{Batches, DeletedUpTo, EndGap, LogEnd};
use super::*;
use crate::PerPartition;

/// The offset of every read.
const OFFSET: i64 = 10;
const WAIT: Result<ReadOutcome, ReadError> = Err(NoBatch { throttle_ms: 0 });

fn key() -> PartitionKey {
    ("t".into(), 0)
}

/// A batch of two records.
fn batch(base_offset: i64) -> Vec<u8> {
    let mut builder = BatchBuilder::new().base_offset(base_offset);
    builder.add(0, None, Some(b"first"), &[]);
    builder.add(0, None, Some(b"second"), &[]);
    builder.build().unwrap()
}

fn fetched(parts: &[&[u8]], last_stable_offset: i64, high_watermark: i64) -> Fetched {
    Fetched {
        records: parts.concat().into(),
        aborted: vec![(7, 3)],
        last_stable_offset,
        high_watermark,
    }
}

fn response(result: Option<Result<Fetched, PartitionError>>) -> FetchResult {
    FetchResult {
        code: ErrorCode::NONE,
        throttle_ms: 0,
        partitions: PerPartition::from_iter(result.map(|result| (key(), result))),
    }
}

fn error(code: ErrorCode) -> PartitionError {
    PartitionError {
        code,
        message: None,
    }
}

#[test]
fn an_empty_response_below_the_end_of_the_log_is_never_the_end() {
    let partial = &batch(12)[..70];
    let mut old_format = batch(12);
    old_format[16] = 1;
    let unparsable = BatchView::first(&old_format).err().unwrap();

    let below_end = |parts: &[&[u8]]| fetched(parts, 50, 50);
    let batches = |parts: &[&[u8]], next_offset| {
        let fetched = below_end(parts);
        let outcome = Batches {
            fetched: fetched.clone(),
            next_offset,
        };
        (ReadCommitted, Some(Ok(fetched)), None, Ok(outcome))
    };
    let waits = |isolation, fetched| (isolation, Some(Ok(fetched)), None, WAIT);
    let ends = |isolation, fetched: Fetched| {
        let outcome = LogEnd(fetched.clone());
        (isolation, Some(Ok(fetched)), None, Ok(outcome))
    };
    let rejects =
        |code, log_start, expected| (ReadCommitted, Some(Err(error(code))), log_start, expected);
    let rejected = |code| rejects(code, None, Err(PartitionRejected(error(code))));
    let out_of_range = ErrorCode::OFFSET_OUT_OF_RANGE;
    let cases = [
        batches(&[&batch(10), &batch(12)], 14),
        batches(&[&batch(9)], 11),
        batches(&[&batch(8), &batch(10)], 12),
        // Compaction has removed offsets 10 to 29.
        batches(&[&batch(30)], 32),
        batches(&[&batch(10), partial], 12),
        batches(&[&batch(10), &old_format], 12),
        waits(ReadCommitted, below_end(&[])),
        waits(ReadCommitted, below_end(&[partial])),
        waits(ReadCommitted, below_end(&[&batch(8)])),
        waits(ReadCommitted, fetched(&[], 11, 11)),
        waits(ReadCommitted, fetched(&[], -1, 10)),
        waits(ReadUncommitted, fetched(&[], 10, 11)),
        waits(ReadUncommitted, fetched(&[], -1, -1)),
        (ReadCommitted, None, None, WAIT),
        ends(ReadCommitted, fetched(&[], 10, 50)),
        ends(ReadCommitted, fetched(&[], 4, 50)),
        // Old brokers report no last stable offset with read_uncommitted.
        ends(ReadUncommitted, fetched(&[], -1, 10)),
        rejects(out_of_range, Some(11), Ok(DeletedUpTo(11))),
        rejects(out_of_range, Some(10), Err(BeyondLogEnd)),
        rejected(out_of_range),
        rejected(ErrorCode::FENCED_LEADER_EPOCH),
        (
            ReadCommitted,
            Some(Ok(below_end(&[&old_format]))),
            None,
            Err(Malformed(unparsable, old_format.clone().into())),
        ),
    ];
    for (row, (isolation, result, log_start, expected)) in cases.into_iter().enumerate() {
        let listed = Listed {
            log_start,
            is_local: false,
        };
        let decided = decide(&key(), OFFSET, isolation, response(result), listed);
        assert_eq!(decided, expected, "row {row}");
    }
}

#[test]
fn only_an_unthrottled_empty_response_at_a_local_offset_is_a_gap() {
    let partial = &batch(12)[..70];
    let with = |fetched| response(Some(Ok(fetched)));
    let empty =
        |last_stable_offset, high_watermark| fetched(&[], last_stable_offset, high_watermark);
    let throttled = FetchResult {
        throttle_ms: 1,
        ..with(empty(50, 50))
    };
    let cases = [
        (
            ReadCommitted,
            with(empty(50, 50)),
            Ok(EndGap(empty(50, 50))),
        ),
        // An open transaction follows the gap.
        (
            ReadCommitted,
            with(empty(11, 50)),
            Ok(EndGap(empty(11, 50))),
        ),
        (
            ReadUncommitted,
            with(empty(-1, 11)),
            Ok(EndGap(empty(-1, 11))),
        ),
        (
            ReadCommitted,
            with(empty(10, 50)),
            Ok(LogEnd(empty(10, 50))),
        ),
        (ReadCommitted, with(empty(-1, 50)), WAIT),
        (ReadCommitted, with(fetched(&[partial], 50, 50)), WAIT),
        (ReadCommitted, with(fetched(&[&batch(8)], 50, 50)), WAIT),
        (ReadCommitted, response(None), WAIT),
        (ReadCommitted, throttled, Err(NoBatch { throttle_ms: 1 })),
    ];
    let listed = Listed {
        log_start: None,
        is_local: true,
    };
    for (row, (isolation, response, expected)) in cases.into_iter().enumerate() {
        let decided = decide(&key(), OFFSET, isolation, response, listed);
        assert_eq!(decided, expected, "row {row}");
    }
}

/// Returns prepared responses, and records the size and the leader epoch of each fetch.
struct Scripted {
    responses: VecDeque<FetchResult>,
    requests: Vec<(i32, i32)>,
    /// The results of [`Leader::is_local`].
    local: VecDeque<bool>,
}

impl Leader for Scripted {
    type Error = Infallible;

    async fn fetch_one(
        &mut self,
        read: Read,
        options: FetchOptions,
    ) -> Result<FetchResult, Infallible> {
        self.requests.push((read.max_bytes, options.leader_epoch));
        Ok(self.responses.pop_front().unwrap())
    }

    async fn is_local(&mut self, _: &PartitionKey, _: i64) -> Result<bool, Infallible> {
        Ok(self.local.pop_front().unwrap())
    }
}

#[tokio::test]
async fn a_gap_needs_a_local_offset_before_and_after_an_empty_response() {
    let empty = || fetched(&[], 50, 50);
    let whole = || fetched(&[&batch(10)], 50, 50);
    let batches = Batches {
        fetched: whole(),
        next_offset: 12,
    };
    for (responses, local, expected) in [
        (
            vec![empty(), empty()],
            vec![true, true],
            Ok(EndGap(empty())),
        ),
        (vec![empty(), whole()], vec![true], Ok(batches)),
        (vec![empty(), empty()], vec![true, false], WAIT),
        (vec![empty()], vec![false], WAIT),
    ] {
        let responses = responses.into_iter().map(|data| response(Some(Ok(data))));
        let mut leader = Scripted {
            responses: responses.collect(),
            requests: Vec::new(),
            local: local.into(),
        };
        let mut reader = LogReader::new(key(), ReadCommitted, FetchSize::fixed(1));
        let Ok(result) = reader.read(&mut leader, OFFSET).await;
        assert_eq!(result, expected);
        assert!(leader.responses.is_empty() && leader.local.is_empty());
    }
}

#[tokio::test]
async fn a_read_retries_with_smaller_fetches_up_to_its_limit() {
    let throttled = FetchResult {
        throttle_ms: 1,
        ..response(None)
    };
    let rejected = FetchResult {
        code: ErrorCode::UNKNOWN_SERVER_ERROR,
        ..response(None)
    };
    let whole = response(Some(Ok(fetched(&[&batch(10)], 50, 50))));
    let mut leader = Scripted {
        responses: [response(None), throttled, response(None), whole, rejected].into(),
        requests: Vec::new(),
        local: VecDeque::new(),
    };
    let mut reader = LogReader::new(key(), ReadCommitted, FetchSize::up_to(4096));
    reader.leader_epoch = 3;
    reader.retries_max = 1;

    let Ok(first) = reader.read(&mut leader, OFFSET).await;
    assert_eq!(first, Err(NoBatch { throttle_ms: 1 }));
    let Ok(second) = reader.read(&mut leader, OFFSET).await;
    assert!(matches!(second, Ok(Batches { .. })), "{second:?}");
    let Ok(third) = reader.read(&mut leader, OFFSET).await;
    assert_eq!(third, Err(RequestRejected(ErrorCode::UNKNOWN_SERVER_ERROR)));
    let sizes = [4096, 512, 64, 8, 16];
    assert_eq!(leader.requests, sizes.map(|bytes| (bytes, 3)));
}
