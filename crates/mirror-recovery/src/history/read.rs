//! ReadMirrorHistory: one page of the events of a mirror, read backwards from the disk of the
//! broker that leads the history. Not here: their order by time; the tool sorts.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use tarn_coordinator::{LedPartition, LoadedRecord, Store};
use tarn_mirror_consistency::topics::{self, decode, encode};
use tarn_mirror_control::access::need;
use tarn_mirror_control::error::{MirrorError, unavailable};
use tarn_mirror_control::history::EventKind;
use tarn_mirror_control::revision::Caller;
use tarn_mirror_model::config::patterns::Patterns;
use tarn_security::acl::{Operation, Resource, Rights};
use tarn_types::topics::MIRROR_HISTORY;
use tarn_wire::Str;
use tarn_wire::messages::read_mirror_history_response::MirrorHistoryEntry;
use tarn_wire::messages::{
    DescribeMirrorLossResponse, MirrorEventValue, ReadMirrorHistoryRequest,
    ReadMirrorHistoryResponse,
};

use super::{HistoryLog, hide_groups};

/// A log is read forwards, so the way back goes in steps of this many records.
const STEP_RECORDS: i64 = 1_000;
/// Bytes of one read.
const READ_BYTES: usize = 128 << 10;
/// Most records that one request looks at.
const SCANNED_RECORDS_MAX: i64 = 50_000;
/// A page is closed when it has this size.
const PAGE_BYTES: usize = 1 << 20;
/// Most kinds that a request names.
const KINDS_MAX: usize = 64;

/// What a caller wants to see, and may.
struct Filter {
    request: ReadMirrorHistoryRequest,
    topics: Arc<Patterns>,
    rights: Rights,
}

impl Filter {
    fn shows_topic(&self, topic: &str) -> bool {
        self.topics.is_empty() || (!topic.is_empty() && self.topics.matches(topic))
    }

    /// The value of a record as the caller gets it. The tool counts those that cannot be read.
    fn apply(&self, record: &LoadedRecord) -> Option<Bytes> {
        let asked = &self.request;
        if record.key != asked.mirror_name.as_bytes() {
            return None;
        }
        let Some(mut event) = decode::<MirrorEventValue>(record.value.as_ref()?) else {
            return Some(Bytes::new());
        };
        let is_wanted = (asked.kinds.is_empty() || asked.kinds.contains(&event.kind))
            && event.time_ms >= asked.since_ms
            && (asked.until_ms < 0 || event.time_ms <= asked.until_ms)
            && (event.kind != EventKind::Acl.name()
                || self.rights.may(Operation::Describe, Resource::CLUSTER));
        if !is_wanted {
            return None;
        }
        if event.loss.is_empty() {
            return self
                .shows_topic(&event.topic)
                .then(|| encode(&event).unwrap_or_default());
        }
        let Some(mut table) = decode::<DescribeMirrorLossResponse>(&event.loss) else {
            return Some(Bytes::new());
        };
        table.topics.retain(|topic| self.shows_topic(&topic.name));
        hide_groups(&mut table, &self.rights);
        event.loss = encode(&table).ok()?;
        (!table.topics.is_empty()).then(|| encode(&event).unwrap_or_default())
    }

    /// Reads the page; `read` gives the records of a range of offsets within `log`.
    fn page(
        &self,
        log: Range<i64>,
        read: impl Fn(Range<i64>) -> Result<Vec<LoadedRecord>, MirrorError>,
    ) -> Result<ReadMirrorHistoryResponse, MirrorError> {
        let mut before = match self.request.before_offset {
            ..0 => log.end,
            offset => offset.min(log.end),
        };
        let lowest = log.start.max(before - SCANNED_RECORDS_MAX);
        let events_max = self.request.max_events.max(1) as usize;
        let (mut events, mut bytes) = (Vec::new(), 0);
        'full: while before > lowest {
            let from = lowest.max(before - STEP_RECORDS);
            for record in read(from..before)?.iter().rev() {
                let Some(value) = self.apply(record) else {
                    continue;
                };
                let offset = record.offset;
                bytes += value.len();
                events.push(MirrorHistoryEntry {
                    offset,
                    value,
                    ..Default::default()
                });
                if events.len() >= events_max || bytes >= PAGE_BYTES {
                    before = offset;
                    break 'full;
                }
            }
            before = from;
        }
        let next_offset = if before > log.start { before } else { -1 };
        Ok(ReadMirrorHistoryResponse {
            events,
            next_offset,
            ..Default::default()
        })
    }
}

/// Blocks on disk.
fn read(
    store: &dyn Store,
    led: LedPartition,
    mut offsets: Range<i64>,
) -> Result<Vec<LoadedRecord>, MirrorError> {
    let mut records = Vec::new();
    while !offsets.is_empty() {
        let chunk = store.read(led, offsets.start, READ_BYTES)?;
        records.extend(
            chunk
                .records
                .into_iter()
                .filter(|it| it.offset < offsets.end),
        );
        offsets.start = chunk.next_offset.max(offsets.start + 1);
    }
    Ok(records)
}

impl HistoryLog {
    /// Serves ReadMirrorHistory.
    pub async fn read(
        &self,
        caller: &Caller,
        request: ReadMirrorHistoryRequest,
    ) -> Result<ReadMirrorHistoryResponse, MirrorError> {
        let rights = caller.rights.clone();
        need(
            &rights,
            Operation::Describe,
            Resource::mirror(&request.mirror_name),
        )?;
        if request.kinds.len() > KINDS_MAX {
            return Err(MirrorError::InvalidRequest(format!(
                "a request can contain at most {KINDS_MAX} event kinds"
            )));
        }
        if self.broker.image().topic(MIRROR_HISTORY).is_none() {
            return Ok(ReadMirrorHistoryResponse {
                retained_since_ms: 0,
                ..Default::default()
            });
        }
        let leader = self.topics.leader(MIRROR_HISTORY)?;
        if leader != self.broker.id() {
            return Ok(ReadMirrorHistoryResponse {
                leader_id: leader.0,
                ..Default::default()
            });
        }
        let patterns =
            Patterns::prepared(request.patterns.iter().map(Str::to_string).collect()).await;
        let filter = Filter {
            topics: patterns.map_err(|error| MirrorError::InvalidRequest(error.to_string()))?,
            request,
            rights,
        };
        let (store, led) = self.local_replica()?;
        let now_ms = self.broker.now_ms();
        let page = tokio::task::spawn_blocking(move || {
            let (start, end) = store.bounds(led)?;
            let mut page = filter.page(start..end, |offsets| read(&*store, led, offsets))?;
            page.retained_since_ms = 0;
            if start > 0 {
                let oldest = read(&*store, led, start..end.min(start + 1))?.pop();
                page.retained_since_ms = oldest.map_or(now_ms, |record| record.timestamp_ms);
            }
            Ok(page)
        });
        topics::in_time(MIRROR_HISTORY, async { page.await.map_err(unavailable)? }).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Pages through a log in which every `nth` record is of the mirror; gives the count of pages.
    fn pages(log: Range<i64>, nth: i64, max_events: i32) -> usize {
        let text = "x".repeat(1_000).into();
        let value = encode(&MirrorEventValue {
            text,
            ..Default::default()
        })
        .ok();
        let record = |offset| LoadedRecord {
            offset,
            timestamp_ms: 0,
            key: Bytes::from(if offset % nth == 0 { "m" } else { "other" }),
            value: value.clone(),
            producer: None,
        };
        let mut filter = Filter {
            request: ReadMirrorHistoryRequest {
                mirror_name: "m".into(),
                max_events,
                ..Default::default()
            },
            topics: Arc::new(Patterns::new::<&str>(&[]).unwrap()),
            rights: Rights::ALL,
        };
        let (mut found, mut pages) = (Vec::new(), 0);
        while pages == 0 || filter.request.before_offset >= 0 {
            let page = filter
                .page(log.clone(), |it| Ok(it.map(record).collect()))
                .unwrap();
            found.extend(page.events.iter().map(|event| event.offset));
            filter.request.before_offset = page.next_offset;
            pages += 1;
        }
        assert_eq!(
            found,
            Vec::from_iter(log.rev().filter(|offset| offset % nth == 0))
        );
        pages
    }

    #[test]
    fn pages_end_at_each_limit_and_leave_nothing_out() {
        assert_eq!(pages(5..30, 1, 10), 3);
        assert_eq!(pages(0..2_500, 1, i32::MAX), 3);
        assert_eq!(pages(7..SCANNED_RECORDS_MAX + 9, 999, i32::MAX), 2);
    }
}
