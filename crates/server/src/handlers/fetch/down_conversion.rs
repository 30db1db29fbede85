//! Fetch v0 to v3: reads batches and converts them into message sets, one partition at a time.
//!
//! The response is built in memory, so it has a size limit and is charged to
//! `queued.max.response.bytes`. No decompression thread waits for a disk or for the bucket.

use std::time::Duration;

use bytes::Bytes;
use tarn_message_set::{ConversionError, Converted, DownConversion, Format};
use tarn_metadata::config::topic::DOWN_CONVERSION;
use tarn_records::{Compression, RecordsError, StreamPace};
use tarn_replica::{FetchData, FetchParams, FetchRead, Partition};
use tarn_wire::{ErrorCode, Records, Uuid};
use tokio::time::{Instant, timeout_at};

use super::{failed, long_poll};
use crate::dispatch::Call;
use crate::log_limit::LogLimit;
use crate::net::cold;
use crate::node::Node;

/// No partition is added to a response that has reached this size.
const RESPONSE_BYTES_MAX: i32 = 8 << 20;
/// A request that gets no memory for this long has a response without records.
const MEMORY_WAIT_MAX: Duration = Duration::from_secs(5);
/// A message is at most this many times as large as the uncompressed record.
const GROWTH_MAX: usize = 5;
/// How often one request reads, to get past batches that have no record for the consumer.
const READS_MAX: usize = 1024;
/// The minimum size of each read after the first.
const SKIPPING_READ_BYTES: i32 = 256 << 10;
/// The first version whose consumers rotate their partitions (KIP-74).
const ORDERED_FROM: i16 = 3;

/// The message format of a Fetch version, unless it has record batches.
pub(super) fn format_for(version: i16) -> Option<Format> {
    match version {
        0 | 1 => Some(Format::V0),
        2 | 3 => Some(Format::V1),
        _ => None,
    }
}

/// A partition for which the response has neither messages nor an error yet.
struct Pending {
    /// Its position in the request.
    index: usize,
    read: FetchRead,
    /// The consumer's limit for this partition.
    bytes_max: usize,
}

/// Returns the data of each partition, in the order of `reads`.
pub(super) async fn fetch(
    node: &Node,
    call: &Call,
    format: Format,
    mut params: FetchParams,
    reads: Vec<FetchRead>,
) -> Vec<FetchData> {
    let started = Instant::now();
    let wait_ms = params.max_wait_ms.max(0);
    let mut response = Response {
        node,
        call,
        format,
        bytes: 0,
        bytes_max: params.max_bytes.clamp(1, RESPONSE_BYTES_MAX) as usize,
        memory_deadline: started + Duration::from_millis(wait_ms as u64) + MEMORY_WAIT_MAX,
        partitions: vec![FetchData::default(); reads.len()],
    };
    let mut pending = response.admit(reads);
    for _ in 0..READS_MAX {
        let waited_ms = i32::try_from(started.elapsed().as_millis()).unwrap_or(i32::MAX);
        let has_result = pending.len() < response.partitions.len();
        params.max_wait_ms = if has_result { 0 } else { wait_ms - waited_ms };
        if response.bytes == 0 {
            // A long poll holds no memory.
            drop(call.connection.meter.finish());
        }
        let reads = Vec::from_iter(pending.iter().map(|partition| partition.read.clone()));
        let fetched = long_poll(node, &mut params, &reads).await;
        let mut has_skipped = false;
        for (partition, data) in pending.iter_mut().zip(fetched) {
            if let Some(offset) = response.add(partition, data).await {
                partition.read.fetch_offset = offset;
                partition.read.max_bytes = partition.read.max_bytes.max(SKIPPING_READ_BYTES);
                has_skipped = true;
            }
        }
        if !has_skipped {
            break;
        }
        params.max_bytes = params.max_bytes.max(SKIPPING_READ_BYTES);
        pending.retain(|partition| {
            let data = &response.partitions[partition.index];
            data.is_empty() && !data.is_urgent()
        });
    }
    // The first message of a partition may have exceeded what was reserved.
    if !response.wait_for_memory(response.bytes).await {
        for data in &mut response.partitions {
            data.records = Records::EMPTY;
        }
    }
    response.partitions
}

/// The response so far.
struct Response<'a> {
    node: &'a Node,
    call: &'a Call,
    format: Format,
    bytes: usize,
    bytes_max: usize,
    memory_deadline: Instant,
    partitions: Vec<FetchData>,
}

impl Response<'_> {
    /// Rejects the partitions whose topic rules out a conversion, and returns the others.
    fn admit(&mut self, reads: Vec<FetchRead>) -> Vec<Pending> {
        let mut pending = Vec::with_capacity(reads.len());
        for (index, mut read) in reads.into_iter().enumerate() {
            if let Err(code) = self.check_configs(&read.partition) {
                self.partitions[index] = failed(code);
                continue;
            }
            read.max_bytes = read.max_bytes.clamp(0, RESPONSE_BYTES_MAX);
            pending.push(Pending {
                index,
                bytes_max: read.max_bytes as usize,
                read,
            });
        }
        // Otherwise the first partitions could fill every response.
        if self.call.version < ORDERED_FROM && !pending.is_empty() {
            let random = u128::from_be_bytes(Uuid::random().0) as usize;
            let first = random % pending.len();
            pending.rotate_left(first);
        }
        pending
    }

    fn check_configs(&self, partition: &Partition) -> Result<(), ErrorCode> {
        let compressor = partition.log().target_compression();
        if compressor.is_some_and(|compressor| compressor.codec == Compression::Zstd) {
            return Err(self.report(partition, &ConversionError::Zstd));
        }
        let image = self.node.image();
        let configs = image.topic_configs(partition.topic());
        let enabled = configs.and_then(|configs| configs.get(DOWN_CONVERSION));
        if enabled.is_some_and(|value| value.trim().eq_ignore_ascii_case("false")) {
            let reason = format!("topic {} has {DOWN_CONVERSION}=false", partition.topic());
            self.call.log_rejected_version(self.node, &reason);
            return Err(ErrorCode::UNSUPPORTED_VERSION);
        }
        Ok(())
    }

    /// Adds the result of a read. Returns the offset of the next read, if one is necessary.
    async fn add(&mut self, partition: &Pending, mut data: FetchData) -> Option<i64> {
        let stored = std::mem::take(&mut data.records);
        let mut next_offset = None;
        match self.convert(partition, stored).await {
            Ok(None) => {}
            Ok(Some(Converted::NothingBefore(offset))) => next_offset = Some(offset),
            Ok(Some(Converted::Messages(set))) => {
                self.bytes += set.len();
                data.records = Records::Bytes(set.into());
            }
            Err(code) => data = failed(code),
        }
        self.partitions[partition.index] = data;
        next_offset.filter(|offset| *offset > partition.read.fetch_offset)
    }

    /// Returns `None` if there are no batches, or if they must wait for a later response.
    async fn convert(
        &self,
        partition: &Pending,
        stored: Records,
    ) -> Result<Option<Converted>, ErrorCode> {
        let room = self.bytes_max.saturating_sub(self.bytes);
        if stored.is_empty() || room == 0 {
            return Ok(None);
        }
        let stored_bytes = stored.len() as usize;
        let conversion = DownConversion {
            format: self.format,
            fetch_offset: partition.read.fetch_offset,
            bytes_max: partition.bytes_max.min(room).min(stored_bytes * GROWTH_MAX),
        };
        let memory = self.bytes + stored_bytes + conversion.bytes_max;
        let has_memory = match self.bytes {
            0 => self.wait_for_memory(memory).await,
            _ => self.call.connection.meter.try_hold(memory),
        };
        if !has_memory {
            return Ok(None);
        }
        let partition = &partition.read.partition;
        let stored = load(stored).await.map_err(|error| {
            log_unreadable(partition, &error);
            ErrorCode::KAFKA_STORAGE_ERROR
        })?;
        let work = move |pace: &mut dyn StreamPace| conversion.convert(&stored, pace);
        match self.node.decompression.run(work).await {
            Ok(Ok(converted)) => Ok(Some(converted)),
            Ok(Err(error)) => Err(self.report(partition, &error)),
            Err(_) => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
        }
    }

    async fn wait_for_memory(&self, bytes: usize) -> bool {
        let held = self.call.connection.meter.hold(bytes);
        timeout_at(self.memory_deadline, held).await.is_ok()
    }

    /// Logs the error, and returns its code.
    fn report(&self, partition: &Partition, error: &ConversionError) -> ErrorCode {
        let code = match error {
            ConversionError::Zstd => ErrorCode::UNSUPPORTED_COMPRESSION_TYPE,
            ConversionError::Records(RecordsError::TooLarge { .. }) => ErrorCode::MESSAGE_TOO_LARGE,
            _ => {
                log_unreadable(partition, error);
                return ErrorCode::CORRUPT_MESSAGE;
            }
        };
        let reason = format!("cannot convert topic {}: {error}", partition.topic());
        self.call.log_rejected_version(self.node, &reason);
        code
    }
}

async fn load(stored: Records) -> std::io::Result<Bytes> {
    match stored {
        Records::Bytes(bytes) => Ok(bytes),
        Records::File(range) => cold::copy(range).await,
        Records::Segments(_) => Err(std::io::Error::other("a read returned several ranges")),
    }
}

fn log_unreadable(partition: &Partition, error: &dyn std::error::Error) {
    static LIMIT: LogLimit = LogLimit::new();
    if let Some(suppressed) = LIMIT.pass() {
        tracing::warn!(
            topic = %partition.topic(), partition = partition.index(), %error, suppressed,
            "failed to read records for conversion to an old message format"
        );
    }
}
