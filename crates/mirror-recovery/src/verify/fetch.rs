//! One Fetch of a pass: outside of sessions, at a limited rate, into a buffer that is used again.
//! Not here: what is asked for, and what an answer means (`cursor`).

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tarn_client::{
    ClientError, Connection, FETCH_VERSIONS, FetchOptions, FetchSize, Handle, REMOTE_READ_WAIT_MS,
    RateLimiter, Read, THROTTLE_MS_MAX, fetch_request,
};
use tarn_fetch::{Chunk, RecentRate, SharedRate};
use tarn_mirror_source::source::source_error;
use tarn_records::BatchView;
use tarn_wire::fetch_stream::{FetchEvent, FetchLimits};
use tarn_wire::messages::FetchRequest;
use tarn_wire::{ErrorCode, Str};
use tokio::time::Instant;

use super::batches::BATCH_BYTES_MAX;

/// Bytes of records that one Fetch asks for.
pub(super) const FETCH_BYTES_MAX: i32 = 8 << 20;
/// Under a rate, a Fetch asks for this part of what one second allows.
const FETCHES_PER_SECOND: i64 = 8;
/// A pass can make up for this much time without reads, such as that of opening connections.
const RATE_WINDOW: Duration = Duration::from_secs(1);
/// A lower rate is left to one connection.
const PARALLEL_RATE_MIN: f64 = 5e6;

/// What came for one partition.
pub(super) struct Answer {
    /// The offset that was asked for.
    pub(super) offset: i64,
    /// `None`: the response leaves the partition out.
    pub(super) code: Option<ErrorCode>,
    pub(super) high_watermark: i64,
    pub(super) last_stable_offset: i64,
    /// Only the first partition of a request is sure to have room in the response.
    pub(super) is_first: bool,
    records: Range<usize>,
}

impl Answer {
    /// For a partition that the response has not listed yet.
    pub(super) fn left_out(offset: i64, is_first: bool) -> Answer {
        Answer {
            offset,
            code: None,
            high_watermark: -1,
            last_stable_offset: -1,
            is_first,
            records: 0..0,
        }
    }
}

/// One response.
#[derive(Default)]
pub(super) struct Fetched {
    pub(super) buffer: Vec<u8>,
    pub(super) answers: HashMap<(Str, i32), Answer>,
    pub(super) throttle_ms: i32,
}

impl Fetched {
    pub(super) fn records(&self, answer: &Answer) -> &[u8] {
        &self.buffer[answer.records.clone()]
    }

    /// A broker sends at least one whole batch if it has any. So only in a response without one
    /// does a partition without a batch say something about its log.
    pub(super) fn has_a_batch(&self) -> bool {
        self.answers
            .values()
            .any(|it| BatchView::first(self.records(it)).is_ok())
    }

    pub(super) fn clear(&mut self) {
        self.buffer.clear();
        self.answers.clear();
    }

    /// Becomes the response to a Fetch of this partition at `offset`, which `chunk` covers.
    pub(super) fn set_chunk(&mut self, key: (Str, i32), offset: i64, chunk: &Chunk) {
        self.clear();
        self.buffer.extend_from_slice(&chunk.records);
        let answer = Answer {
            offset,
            code: Some(ErrorCode::NONE),
            high_watermark: chunk.start.high_watermark,
            last_stable_offset: chunk.start.last_stable_offset,
            is_first: true,
            records: 0..self.buffer.len(),
        };
        self.answers.insert(key, answer);
    }

    async fn receive(&mut self, connection: &mut Connection) -> Result<(), String> {
        let limits = FetchLimits {
            topics_max: self.answers.len(),
            partitions_max: self.answers.len(),
            ..FetchLimits::default()
        };
        loop {
            match connection.next_fetch_event(limits).await.map_err(text)? {
                FetchEvent::Header(header) if header.error_code != 0 => {
                    let code = ErrorCode(header.error_code).name();
                    return Err(format!("the source rejected Fetch: {code}"));
                }
                FetchEvent::Header(header) => {
                    self.throttle_ms = header.throttle_time_ms.clamp(0, THROTTLE_MS_MAX);
                }
                FetchEvent::PartitionStart(start) => {
                    let end = self.buffer.len() + start.records_len.unwrap_or(0) as usize;
                    let answer = self.answers.get_mut(&(start.topic, start.partition_index));
                    let Some(answer) = answer.filter(|_| end <= BATCH_BYTES_MAX) else {
                        return Err("the source sent more data than was requested".into());
                    };
                    answer.code = Some(ErrorCode(start.error_code));
                    answer.high_watermark = start.high_watermark;
                    answer.last_stable_offset = start.last_stable_offset;
                    answer.records = self.buffer.len()..end;
                }
                FetchEvent::Records(piece) => self.buffer.extend_from_slice(&piece),
                FetchEvent::End { .. } => return Ok(()),
                FetchEvent::Topic { .. } | FetchEvent::PartitionEnd(_) => {}
            }
        }
    }
}

/// The rate limit of a pass, which all its connections share.
#[derive(Clone)]
pub(super) struct Rate(Arc<Mutex<RateLimiter>>);

impl Rate {
    /// A rate below 1 is no limit.
    pub(super) fn new(bytes_per_second: i64) -> Rate {
        let rate = match bytes_per_second {
            ..=0 => f64::INFINITY,
            rate => rate as f64,
        };
        let limiter = RateLimiter::empty(rate, RATE_WINDOW, Instant::now());
        Rate(Arc::new(Mutex::new(limiter)))
    }

    pub(super) fn bytes_per_second(&self) -> f64 {
        self.0.lock().rate()
    }

    /// Returns how far the pass is then ahead of its rate.
    pub(super) fn record(&self, bytes: usize, at: Instant) -> Duration {
        self.0.lock().record(bytes as u64, at)
    }

    /// Whether the pass is ahead by less than one ordinary Fetch.
    pub(super) fn has_room(&self) -> bool {
        self.record(0, Instant::now()) < Duration::from_secs(1) / FETCHES_PER_SECOND as u32
    }
}

/// Sends the Fetches of one pass to one broker.
pub(super) struct Fetcher {
    pub(super) rate: Rate,
    /// Of the broker. The mirror's live partitions go first.
    shared_rate: Arc<SharedRate>,
    recent: RecentRate,
    size: FetchSize,
    /// The end of the broker's throttle time.
    not_before: Instant,
}

impl Fetcher {
    pub(super) fn new(rate: Rate, shared_rate: Arc<SharedRate>) -> Fetcher {
        Fetcher {
            rate,
            shared_rate,
            recent: RecentRate::default(),
            size: FetchSize::up_to(FETCH_BYTES_MAX),
            not_before: Instant::now(),
        }
    }

    /// Whether the rate and the source's quota leave room for more connections.
    pub(super) fn may_go_faster(&self) -> bool {
        self.rate.bytes_per_second() >= PARALLEL_RATE_MIN && self.size.bytes == FETCH_BYTES_MAX
    }

    /// After an error neither the connection nor the answers are of use.
    pub(super) async fn fetch(
        &mut self,
        connection: &mut Connection,
        leader: &Handle,
        wanted: Vec<Read>,
        into: &mut Fetched,
    ) -> Result<(), String> {
        into.clear();
        if wanted.is_empty() {
            return Ok(());
        }
        let mut allowed = self.rate.bytes_per_second() as i64 / FETCHES_PER_SECOND;
        if self.shared_rate.has_live(Instant::now()) {
            allowed = allowed.min(self.recent.other_read_bytes(Instant::now()).into());
        }
        let options = FetchOptions {
            max_wait_ms: REMOTE_READ_WAIT_MS,
            ..FetchOptions::new(allowed.clamp(1, self.size.bytes.into()) as i32)
        };
        let request = leader.fence_fetch(fetch_request(&wanted, options));
        for (index, wanted) in wanted.into_iter().enumerate() {
            let left_out = Answer::left_out(wanted.offset, index == 0);
            into.answers.insert(wanted.key, left_out);
        }
        let now = Instant::now();
        let due = self.not_before.max(now + self.rate.record(0, now));
        // A timer that is due at once would still wait for the next tick.
        if due > Instant::now() {
            tokio::time::sleep_until(due).await;
        }
        self.shared_rate.admitted().await;
        let sent = Instant::now();
        let version = connection
            .versions()
            .require::<FetchRequest>(connection.peer(), FETCH_VERSIONS);
        connection
            .send_fetch(&request, version.map_err(text)?)
            .await
            .map_err(text)?;
        into.receive(connection).await?;
        let (bytes, now) = (into.buffer.len() as u64, Instant::now());
        self.recent.count(bytes, now);
        self.shared_rate.count_other(bytes, now);
        if into.throttle_ms > 0 {
            self.shared_rate.throttled(now);
            // The rate may have limited the request to less than the current size.
            self.size.bytes = request.max_bytes;
            self.size.shrink();
        } else {
            self.size.grow();
        }
        self.rate.record(into.buffer.len(), sent);
        self.not_before = sent + Duration::from_millis(into.throttle_ms as u64);
        Ok(())
    }
}

pub(super) fn text(error: ClientError) -> String {
    source_error(&error).to_string()
}
