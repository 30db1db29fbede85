//! A model of Kafka's brokers behind a link, in virtual time: their order in a fetch session, their
//! size limits and their quotas. A batch has one offset, and all its bytes are zero.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tarn_wire::messages::api_versions_response::ApiVersion;
use tarn_wire::messages::fetch_request::FetchPartition;
use tarn_wire::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use tarn_wire::messages::{ApiVersionsResponse, FetchRequest, FetchResponse};
use tarn_wire::{ApiKey, Records, Uuid, decode_exact, decode_request_header, response_frame};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep, sleep_until};

use super::quota::Quota;

pub(super) const TOPIC_ID: Uuid = Uuid([1; 16]);
/// Connections take turns on the link for this time each.
const TURN: Duration = Duration::from_millis(5);
/// A fetcher that connects again does not read its old connection.
const HOLD_MAX: Duration = Duration::from_millis(500);

/// One partition.
#[derive(Clone, Copy, Debug)]
pub(super) struct Log {
    /// Its leaders on the source and on the mirror's side.
    pub(super) broker: usize,
    pub(super) node: usize,
    /// The average size of a batch.
    pub(super) batch_bytes: usize,
    /// Where it begins in a cycle of sizes, if they differ.
    pub(super) uneven_from: Option<usize>,
    pub(super) old_batches: i64,
    /// When the first new batch is written, and the time between two.
    pub(super) writes: Option<(Instant, Duration)>,
}

impl Log {
    pub(super) fn size(&self, offset: i64) -> usize {
        let cycle = |from| [10, 7, 13, 12, 5, 10, 13][(from + offset as usize) % 7];
        self.batch_bytes * self.uneven_from.map_or(10, cycle) / 10
    }

    pub(super) fn written_at(&self, offset: i64) -> Option<Instant> {
        let (first, interval) = self.writes?;
        Some(first + interval * u32::try_from(offset - self.old_batches).ok()?)
    }

    pub(super) fn end(&self) -> i64 {
        let begun = self.writes.filter(|it| it.0 <= Instant::now());
        let new = begun.map(|(first, interval)| first.elapsed().div_duration_f64(interval));
        self.old_batches + new.map_or(0, |count| count as i64 + 1)
    }

    /// The last batch is cut at `limit`. Only the first records of a response may exceed it.
    fn read(&self, offset: i64, limit: usize, is_first: bool) -> usize {
        let mut bytes = 0;
        for size in (offset..self.end()).map(|it| self.size(it)) {
            if bytes == 0 && size > limit {
                return if is_first { size } else { 0 };
            }
            bytes += size;
            if bytes >= limit {
                return limit;
            }
        }
        bytes
    }
}

/// The partitions of a connection in their order, with the high watermark that was last sent.
type Session = Vec<(FetchPartition, i64)>;

pub(super) struct Link {
    round_trip: Duration,
    bytes_per_second: f64,
    free_at: Mutex<Instant>,
}

impl Link {
    pub(super) fn start(round_trip: Duration, bytes_per_second: f64) -> Arc<Link> {
        // The clock jumps to the next timer even if a socket has become ready.
        tokio::spawn(async {
            loop {
                sleep(Duration::from_millis(1)).await;
            }
        });
        Arc::new(Link {
            round_trip,
            bytes_per_second,
            free_at: Mutex::new(Instant::now()),
        })
    }

    /// Returns when so many bytes have crossed the link.
    fn reserve(&self, bytes: usize) -> Instant {
        let mut free_at = self.free_at.lock();
        // Timers fire late by up to a millisecond.
        let start = (*free_at).max(Instant::now() - Duration::from_millis(2));
        *free_at = start + Duration::from_secs_f64(bytes as f64 / self.bytes_per_second);
        *free_at
    }
}

pub(super) struct Broker {
    pub(super) port: u16,
    /// The partitions of responses that the mirror has not taken yet.
    pub(super) unread: Mutex<BTreeSet<i32>>,
    pub(super) quota: Option<Mutex<Quota>>,
    /// Those of all brokers.
    logs: Vec<Log>,
    link: Arc<Link>,
    zeros: Bytes,
}

impl Broker {
    pub(super) async fn start(logs: &[Log], link: &Arc<Link>, quota: Option<Quota>) -> Arc<Broker> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let broker = Arc::new(Broker {
            port: listener.local_addr().unwrap().port(),
            unread: Mutex::default(),
            quota: quota.map(Mutex::new),
            logs: logs.to_vec(),
            link: link.clone(),
            zeros: vec![0; 64 << 20].into(),
        });
        let accepting = broker.clone();
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                socket.set_nodelay(true).unwrap();
                tokio::spawn(accepting.clone().serve(socket));
            }
        });
        broker
    }

    async fn serve(self: Arc<Self>, mut socket: TcpStream) -> Option<()> {
        let (mut session, mut muted_until) = (Session::new(), Instant::now());
        loop {
            let mut request = vec![0; socket.read_u32().await.ok()? as usize];
            socket.read_exact(&mut request).await.ok()?;
            let (header, body) = decode_request_header(request.into()).unwrap();
            let (key, version, id) = (header.key, header.version, header.correlation_id);
            sleep(self.link.round_trip / 2).await;
            if muted_until > Instant::now() {
                sleep_until(muted_until).await;
            }
            let mut partitions = BTreeSet::new();
            let frame = if key == ApiKey::FETCH {
                let request = decode_exact(body, version).unwrap();
                let response = self.fetch(&request, &mut session).await;
                let throttle_time = Duration::from_millis(response.throttle_time_ms as u64);
                muted_until = Instant::now() + throttle_time;
                let all = response.responses.iter().flat_map(|it| &it.partitions);
                partitions.extend(all.map(|it| it.partition_index));
                self.unread.lock().extend(&partitions);
                response_frame(key, id, version, &response)
            } else {
                let quota = self.quota.as_ref();
                let time = quota.and_then(|it| it.lock().throttle_time_of_request());
                muted_until = Instant::now() + time.unwrap_or_default();
                let response = ApiVersionsResponse {
                    throttle_time_ms: time.unwrap_or_default().as_millis() as i32,
                    ..versions()
                };
                response_frame(key, id, version, &response)
            };
            sleep(self.link.round_trip / 2).await;
            let turn_bytes = self.link.bytes_per_second * TURN.as_secs_f64();
            for piece in frame.unwrap().to_bytes()?.chunks(turn_bytes as usize) {
                sleep_until(self.link.reserve(piece.len())).await;
                let held = async {
                    hold_clock(|| true).await;
                    std::future::pending().await
                };
                tokio::select! {
                    biased;
                    written = socket.write_all(piece) => written.ok()?,
                    () = held => {}
                }
            }
            let mut next_byte = [0];
            tokio::select! {
                biased;
                _ = socket.peek(&mut next_byte) => {}
                () = hold_clock(|| !self.unread.lock().is_disjoint(&partitions)) => {}
            }
        }
    }

    async fn fetch(&self, request: &FetchRequest, session: &mut Session) -> FetchResponse {
        update(session, request);
        let until = Instant::now() + Duration::from_millis(request.max_wait_ms as u64);
        let log = |asked: &FetchPartition| &self.logs[asked.partition as usize];
        let has_records = |(it, _): &(FetchPartition, i64)| log(it).end() > it.fetch_offset;
        while Instant::now() < until && !session.iter().any(has_records) {
            sleep(TURN).await;
        }
        let mut total = 0;
        let sizes = Vec::from_iter(session.iter().map(|(asked, _)| {
            let room = (request.max_bytes as usize).saturating_sub(total);
            let limit = room.min(asked.partition_max_bytes as usize);
            let bytes = log(asked).read(asked.fetch_offset, limit, total == 0);
            total += bytes;
            bytes
        }));
        let mut response = FetchResponse {
            session_id: 1,
            ..Default::default()
        };
        if let Some(time) = self
            .quota
            .as_ref()
            .and_then(|it| it.lock().throttle_time(total))
        {
            // A withheld response opens no session.
            response.session_id = i32::from(request.session_epoch > 0);
            response.throttle_time_ms = time.as_millis() as i32;
            return response;
        }
        let (mut served, mut partitions) = (Vec::new(), Vec::new());
        for ((asked, told), bytes) in std::mem::take(session).into_iter().zip(sizes) {
            let end = log(&asked).end();
            if bytes > 0 || end != told {
                partitions.push(PartitionData {
                    partition_index: asked.partition,
                    high_watermark: end,
                    records: Some(Records::Bytes(self.zeros.slice(..bytes))),
                    ..Default::default()
                });
            }
            if bytes > 0 {
                &mut served
            } else {
                &mut *session
            }
            .push((asked, end));
        }
        session.extend(served);
        response.responses = vec![FetchableTopicResponse {
            topic_id: TOPIC_ID,
            partitions,
            ..Default::default()
        }];
        response.responses.retain(|it| !it.partitions.is_empty());
        response
    }
}

/// The kernel takes real time for large transfers, in which the clock would run ahead.
async fn hold_clock(condition: impl Fn() -> bool) {
    let began = std::time::Instant::now();
    while condition() && began.elapsed() < HOLD_MAX {
        tokio::task::yield_now().await;
    }
}

fn update(session: &mut Session, request: &FetchRequest) {
    if request.session_epoch <= 0 {
        session.clear();
    }
    for asked in request.topics.iter().flat_map(|it| &it.partitions) {
        match session
            .iter_mut()
            .find(|it| it.0.partition == asked.partition)
        {
            Some(known) => known.0 = asked.clone(),
            None => session.push((asked.clone(), -1)),
        }
    }
    for forgotten in &request.forgotten_topics_data {
        session.retain(|it| !forgotten.partitions.contains(&it.0.partition));
    }
}

fn versions() -> ApiVersionsResponse {
    let api = |(key, max_version): (ApiKey, i16)| ApiVersion {
        api_key: key.0,
        max_version,
        ..Default::default()
    };
    ApiVersionsResponse {
        api_keys: [(ApiKey::FETCH, 16), (ApiKey::API_VERSIONS, 3)]
            .map(api)
            .into(),
        ..Default::default()
    }
}
