//! One Fetch for ranges of some partitions, outside of any fetch session.

use tarn_client::Connection;
use tarn_types::LeaderEpoch;
use tarn_wire::fetch_stream::{FetchEvent, FetchLimits, FetchPartitionStart};
use tarn_wire::messages::FetchRequest;
use tarn_wire::messages::fetch_request::FetchPartition;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::memory::Reservation;
use super::plan::Wanted;
use super::{RangeOptions, RangeRead};
use crate::fetcher::{FETCH_BY_NAME_MAX, negotiate};
use crate::pool::{ConnectionPool, Lease};
use crate::{fetch_name, push_partition};

/// The first version in which the broker compares the epoch of the last batch.
const LAST_EPOCH_FROM: i16 = 12;

/// One range of a request, and the response for it.
pub(super) struct Part {
    /// Identifies the read within its reader.
    pub(super) id: u64,
    pub(super) read: RangeRead,
    pub(super) wanted: Wanted,
    pub(super) memory: Reservation,
    /// Held until the response begins, if the broker reads the range from remote storage.
    pub(super) remote_read: Option<OwnedSemaphorePermit>,
    /// `None` if the response omits the partition.
    pub(super) start: Option<FetchPartitionStart>,
    pub(super) records: Vec<u8>,
    pub(super) has_diverged: bool,
}

impl Part {
    fn matches(&self, start: &FetchPartitionStart) -> bool {
        let is_topic = match start.topic_id.is_zero() {
            true => self.read.topic == start.topic,
            false => self.read.topic_id == Some(start.topic_id),
        };
        is_topic && self.read.partition == start.partition_index
    }

    /// Returns whether there is memory for the records. A first batch can exceed the request.
    fn begin(&mut self, start: FetchPartitionStart) -> bool {
        let bytes = start.records_len.unwrap_or(0) as usize;
        // The response's name would keep its receive buffer alive.
        let topic = self.read.topic.clone();
        self.start = Some(FetchPartitionStart { topic, ..start });
        let fits = self.memory.resize(bytes);
        if fits {
            self.records.reserve_exact(bytes);
        }
        fits
    }
}

pub(super) struct Exchange {
    pub(super) parts: Vec<Part>,
    pub(super) sent: Instant,
    pub(super) is_throttled: bool,
}

/// Returns `None`, and closes the pool, if the whole request fails.
pub(super) async fn fetch(
    pool: ConnectionPool,
    (mut connection, lease): (Connection, Lease),
    mut parts: Vec<Part>,
    options: RangeOptions,
) -> Option<Exchange> {
    let sent = Instant::now();
    let exchange = async {
        send(&mut connection, &parts, options).await?;
        receive(&mut connection, &lease, &mut parts).await
    };
    let Some(throttle_ms) = exchange.await else {
        lease.fail();
        return None;
    };
    pool.observe_round_trip(sent.elapsed());
    let is_throttled = throttle_ms > 0;
    if is_throttled {
        pool.observe_throttle(throttle_ms);
        pool.shared_rate.throttled(Instant::now());
    }
    lease.give_back(connection);
    Some(Exchange {
        parts,
        sent,
        is_throttled,
    })
}

async fn send(connection: &mut Connection, parts: &[Part], options: RangeOptions) -> Option<()> {
    let mut version = negotiate(connection).ok()?;
    if parts.iter().any(|part| part.read.topic_id.is_none()) {
        version = version.min(FETCH_BY_NAME_MAX);
    }
    let mut topics = Vec::new();
    let mut total_bytes = 0i32;
    let mut slack_bytes = 0;
    for Part { read, wanted, .. } in parts {
        let bytes = i32::try_from(wanted.bytes).ok()?;
        total_bytes = total_bytes.saturating_add(bytes);
        let slack = i32::try_from(wanted.slack_bytes).ok()?;
        slack_bytes = slack_bytes.max(slack);
        let slack = slack.min(options.response_bytes_max - bytes).max(0);
        let last_epoch = match version >= LAST_EPOCH_FROM {
            true => wanted.last_fetched_epoch,
            false => LeaderEpoch::NONE,
        };
        let partition = FetchPartition {
            partition: read.partition,
            current_leader_epoch: read.leader_epoch.0,
            fetch_offset: wanted.offsets.start,
            last_fetched_epoch: last_epoch.0,
            partition_max_bytes: bytes + slack,
            ..Default::default()
        };
        let name = fetch_name(&read.topic, read.topic_id, version > FETCH_BY_NAME_MAX);
        push_partition(&mut topics, name, partition);
    }
    // A fetcher waits for records that are not written yet.
    let has_known_records = parts.iter().any(|part| !part.wanted.offsets.is_empty());
    let request = FetchRequest {
        max_wait_ms: options.wait_ms * i32::from(has_known_records),
        min_bytes: 1,
        max_bytes: total_bytes
            .saturating_add(slack_bytes)
            .min(options.response_bytes_max),
        isolation_level: i8::from(options.read_committed),
        topics,
        ..Default::default()
    };
    connection.send_fetch(&request, version).await.ok()
}

/// Returns the throttle time of the response.
async fn receive(connection: &mut Connection, lease: &Lease, parts: &mut [Part]) -> Option<i32> {
    let limits = FetchLimits {
        topics_max: parts.len(),
        partitions_max: parts.len(),
        ..FetchLimits::default()
    };
    let mut throttle_ms = 0;
    let mut current = 0;
    let mut keeps_records = false;
    let sent = Instant::now();
    loop {
        match connection.next_fetch_event(limits).await.ok()? {
            FetchEvent::Header(header) if header.error_code != 0 => return None,
            FetchEvent::Header(header) => {
                lease.waited(sent.elapsed());
                parts.iter_mut().for_each(|part| part.remote_read = None);
                throttle_ms = header.throttle_time_ms;
            }
            FetchEvent::Topic { .. } => {}
            FetchEvent::PartitionStart(start) => {
                let is_open = |part: &Part| part.start.is_none() && part.matches(&start);
                current = parts.iter().position(is_open)?;
                keeps_records = parts[current].begin(start);
            }
            FetchEvent::Records(piece) => {
                lease.received(piece.len())?;
                if keeps_records {
                    parts[current].records.extend_from_slice(&piece);
                }
            }
            FetchEvent::PartitionEnd(tags) => {
                parts[current].has_diverged = tags.diverging_epoch.is_some();
            }
            FetchEvent::End { .. } => return Some(throttle_ms),
        }
    }
}
