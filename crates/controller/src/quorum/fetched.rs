//! The check of fetched batches: nothing of a wrong answer is stored.

use bytes::Bytes;
use tarn_raft::{BatchSpan, LogEnd, Voters};
use tarn_records::batches;

use crate::quorum::voter_records;

/// Whole batches that continue a log, and their spans for the core.
#[derive(Debug, Default)]
pub(crate) struct Fetched {
    pub(crate) bytes: Bytes,
    pub(crate) spans: Vec<BatchSpan>,
    /// Voter sets among them, each with the offset after its batch.
    pub(crate) voters: Vec<(i64, Voters)>,
}

/// Checks that `bytes` are batches that continue a log which ends at `log_end`: checksums, offsets
/// without gaps, epochs that never fall. A cut-off batch at the end is left out. The error says
/// what is wrong with what the peer sent.
pub(crate) fn check(bytes: &Bytes, log_end: LogEnd) -> Result<Fetched, String> {
    let mut end = log_end;
    let mut spans: Vec<BatchSpan> = Vec::new();
    let mut voters = Vec::new();
    let mut walk = batches(bytes);
    for view in walk.by_ref() {
        let view = view.map_err(|error| error.to_string())?;
        view.check_crc().map_err(|error| error.to_string())?;
        let header = &view.header;
        if header.base_offset != end.offset || header.next_offset() <= header.base_offset {
            return Err(format!(
                "a batch with offsets {} to {}, expected offset {}",
                header.base_offset,
                header.last_offset(),
                end.offset
            ));
        }
        if header.leader_epoch < end.epoch {
            return Err(format!(
                "a batch of epoch {} after one of epoch {}",
                header.leader_epoch, end.epoch
            ));
        }
        if let Some(set) = voter_records::in_batch(&view)? {
            voters.push((header.next_offset(), set));
        }
        end = LogEnd {
            epoch: header.leader_epoch,
            offset: header.next_offset(),
        };
        match spans.last_mut().filter(|span| span.epoch == end.epoch) {
            Some(span) => span.end_offset = end.offset,
            None => spans.push(BatchSpan {
                epoch: end.epoch,
                end_offset: end.offset,
            }),
        }
    }
    let whole = bytes.len() - walk.rest();
    if whole == 0 && !bytes.is_empty() {
        return Err(format!(
            "{} bytes that are not a complete batch",
            bytes.len()
        ));
    }
    Ok(Fetched {
        bytes: bytes.slice(..whole),
        spans,
        voters,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use tarn_records::BatchBuilder;

    fn batch(offset: i64, epoch: i32, records: usize) -> Vec<u8> {
        let mut batch = BatchBuilder::new().base_offset(offset).leader_epoch(epoch);
        for _ in 0..records {
            batch.add(1, None, Some(b"value"), &[]);
        }
        batch.build().unwrap()
    }

    const END: LogEnd = LogEnd {
        epoch: 2,
        offset: 10,
    };

    #[test]
    fn batches_that_continue_the_log_are_taken_and_a_cut_off_one_is_left() {
        let mut bytes = [batch(10, 2, 3), batch(13, 2, 1), batch(14, 5, 2)].concat();
        let whole = bytes.len();
        bytes.extend_from_slice(&batch(16, 5, 1)[..30]);
        let fetched = check(&Bytes::from(bytes), END).unwrap();
        assert_eq!(fetched.bytes.len(), whole);
        let span = |epoch, end_offset| BatchSpan { epoch, end_offset };
        assert_eq!(fetched.spans, [span(2, 14), span(5, 16)]);
        assert!(check(&Bytes::new(), END).unwrap().spans.is_empty());
    }

    #[test]
    fn what_does_not_continue_the_log_is_refused_whole() {
        let mut flipped = batch(10, 2, 3);
        *flipped.last_mut().unwrap() ^= 1;
        for (bad, why) in [
            (batch(11, 2, 1), "expected offset 10"),
            (batch(9, 2, 2), "expected offset 10"),
            (batch(10, 1, 1), "a batch of epoch 1 after one of epoch 2"),
            (
                [batch(10, 3, 1), batch(12, 3, 1)].concat(),
                "expected offset",
            ),
            (batch(10, 2, 3)[..40].to_vec(), "not a complete batch"),
            (flipped, ""),
        ] {
            let error = check(&Bytes::from(bad), END).unwrap_err();
            assert!(error.contains(why), "{error}");
        }
    }
}
