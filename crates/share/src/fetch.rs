//! ShareFetch: the session, the acknowledgements that it carries, and the wait for records. The log
//! is read as for a Fetch, and the response refers to ranges of segment files.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tarn_metadata::group_config::ShareSettings;
use tarn_replica::{FetchData, FetchParams, FetchRead, Isolation, Reader};
use tarn_types::LeaderEpoch;
use tarn_wire::messages::share_fetch_response::{PartitionData, ShareFetchableTopicResponse};
use tarn_wire::messages::{ShareFetchRequest, ShareFetchResponse};
use tarn_wire::{ErrorCode, FileRange, Records, Segment, Str};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use crate::PartitionKey;
use crate::acknowledgement::{self, Rejection};
use crate::manager::ShareManager;
use crate::partition::{Next, Position, SharePartition};
use crate::requests::{Caller, Parsed, Pending, rejection};
use crate::scan::Scan;
use crate::session::{CLOSE_EPOCH, Member, OPEN_EPOCH};
use crate::state::{Acquisition, Demand};

/// `ShareAcquireMode` values.
const BATCH_OPTIMIZED: i8 = 0;
const RECORD_LIMIT: i8 = 1;
/// How long a request waits for a share partition to load, even beyond its `MaxWaitMs`.
const LOAD_WAIT: Duration = Duration::from_secs(1);
/// The most bytes that are examined in one partition, unless `MinBytes` needs more.
const PARTITION_BYTES_MAX: i32 = 8 << 20;
/// The most records that one request asks for.
const RECORDS_MAX: i32 = 100_000;

/// A ShareFetch whose session and acknowledgements have been processed.
pub struct ShareFetch {
    manager: Arc<ShareManager>,
    begun: Instant,
    max_wait: Duration,
    admitted: Result<Admitted, Rejection>,
}

struct Admitted {
    settings: ShareSettings,
    demand: Demand,
    params: FetchParams,
    /// The partitions to acquire from, in order.
    sources: Vec<(PartitionKey, Arc<SharePartition>)>,
    acknowledgements: Vec<Pending>,
    results: BTreeMap<PartitionKey, PartitionData>,
}

impl ShareManager {
    /// Begins a ShareFetch. With `MaxBytes` or `MaxRecords` of zero it only acknowledges.
    pub fn fetch(self: &Arc<Self>, caller: &Caller<'_>, request: &ShareFetchRequest) -> ShareFetch {
        ShareFetch {
            manager: self.clone(),
            begun: Instant::now(),
            max_wait: Duration::from_millis(request.max_wait_ms.max(0) as u64),
            admitted: self.admit_fetch(caller, request),
        }
    }

    fn admit_fetch(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        request: &ShareFetchRequest,
    ) -> Result<Admitted, Rejection> {
        let (group, id) = (request.group_id.as_ref(), request.member_id.as_ref());
        let (member, settings) = self.admit(caller, group, id)?;
        let parsed = validate(request)?;
        let mut session = self.update_session(caller, &member, request)?;
        let mut fetch = Admitted {
            settings,
            demand: Demand {
                member: member.id.clone(),
                records: request.max_records.min(RECORDS_MAX).into(),
                is_strict: request.share_acquire_mode == RECORD_LIMIT,
                batch_size: request.batch_size.into(),
            },
            params: FetchParams {
                reader: Reader::Consumer,
                rack: None,
                max_wait_ms: 0,
                min_bytes: request.min_bytes.min(request.max_bytes),
                max_bytes: request.max_bytes,
                isolation: Isolation::from_wire(settings.read_committed.into()),
                may_copy: false,
            },
            sources: Vec::new(),
            acknowledgements: self.apply(caller, &member, settings, parsed),
            results: BTreeMap::new(),
        };
        if request.share_session_epoch == CLOSE_EPOCH {
            self.release(&member);
        }
        // Each request starts with another partition, so that none starves.
        let first = request.share_session_epoch.max(1) as usize - 1;
        let first = first.checked_rem(session.len()).unwrap_or(0);
        session.rotate_left(first);
        for (key, is_new) in session {
            match self.led(caller, &key) {
                Ok(replica) => {
                    let partition = self.find_or_add(&member.group, replica, settings);
                    partition.prepare(settings, is_new);
                    fetch.sources.push((key, partition));
                }
                Err(code) => fetch.result(key).error_code = code.0,
            }
        }
        Ok(fetch)
    }

    /// Returns the partitions of the session, each with whether it is new.
    fn update_session(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        member: &Member,
        request: &ShareFetchRequest,
    ) -> Result<Vec<(PartitionKey, bool)>, Rejection> {
        let named = request.topics.iter().flat_map(|topic| {
            let partitions = topic.partitions.iter();
            partitions.map(|partition| (topic.topic_id, partition.partition_index))
        });
        let forgotten = (request.forgotten_topics_data.iter())
            .flat_map(|topic| topic.partitions.iter().map(|it| (topic.topic_id, *it)));
        let mut sessions = self.sessions.lock();
        let valid = match request.share_session_epoch {
            OPEN_EPOCH => sessions.open(member, caller.connection.id(self)),
            epoch => sessions.advance(member, epoch),
        };
        (valid.and_then(|()| sessions.update(member, named, forgotten))).map_err(rejection)
    }
}

/// Checks the fields of a request and parses its acknowledgements.
fn validate(request: &ShareFetchRequest) -> Result<Parsed, Rejection> {
    let invalid = |message| Err((ErrorCode::INVALID_REQUEST, message));
    let (bytes, wait) = ([request.min_bytes, request.max_bytes], request.max_wait_ms);
    if request.is_renew_ack && (bytes, wait, request.max_records) != ([0, 0], 0, 0) {
        return invalid("IsRenewAck requires MaxWaitMs, MinBytes, MaxBytes and MaxRecords of 0.");
    }
    if !matches!(request.share_acquire_mode, BATCH_OPTIMIZED | RECORD_LIMIT) {
        return invalid("The acquire mode is unknown.");
    }
    let mut parsed = Parsed::new();
    for topic in &request.topics {
        let partitions = topic.partitions.iter();
        for partition in partitions.filter(|it| !it.acknowledgement_batches.is_empty()) {
            let batches = partition.acknowledgement_batches.iter();
            let batches =
                batches.map(|it| (it.first_offset, it.last_offset, &it.acknowledge_types[..]));
            let key = (topic.topic_id, partition.partition_index);
            parsed.insert(key, acknowledgement::parse(batches, request.is_renew_ack));
        }
    }
    if request.share_session_epoch == OPEN_EPOCH && !parsed.is_empty() {
        return invalid("A request that opens a share session cannot acknowledge records.");
    }
    Ok(parsed)
}

impl ShareFetch {
    /// Waits for records and for the writes of the acknowledgements. Dropping the future loses no
    /// acknowledgement.
    pub async fn respond(self) -> ShareFetchResponse {
        let (manager, deadline) = (&self.manager, self.begun + self.max_wait);
        let mut response = ShareFetchResponse::default();
        let mut fetch = match self.admitted {
            Ok(fetch) => fetch,
            Err((code, message)) => {
                if code == ErrorCode::SHARE_SESSION_LIMIT_REACHED {
                    // Consumers retry at once.
                    manager
                        .stop
                        .run_until_cancelled(sleep_until(deadline))
                        .await;
                }
                response.error_code = code.0;
                response.error_message = Some(Str::from_static(message));
                return response;
            }
        };
        if fetch.demand.records > 0 && fetch.params.max_bytes > 0 {
            let waits = fetch.params.min_bytes > 0;
            let poll = fetch.poll(self.begun, if waits { deadline } else { self.begun });
            manager.stop.run_until_cancelled(poll).await;
        }
        for pending in std::mem::take(&mut fetch.acknowledgements) {
            let (key, code, message) = manager.confirm(pending).await;
            let result = fetch.result(key);
            (
                result.acknowledge_error_code,
                result.acknowledge_error_message,
            ) = (code.0, message);
        }
        response.acquisition_lock_timeout_ms = fetch.settings.record_lock_duration_ms;
        for (key, mut result) in fetch.results {
            if let Some(hint) = manager.leader_hint(&key, ErrorCode(result.error_code)) {
                let leader = &mut result.current_leader;
                (leader.leader_id, leader.leader_epoch) = hint;
            }
            match response.responses.last_mut() {
                Some(topic) if topic.topic_id == key.0 => topic.partitions.push(result),
                _ => response.responses.push(ShareFetchableTopicResponse {
                    topic_id: key.0,
                    partitions: vec![result],
                    ..Default::default()
                }),
            }
        }
        response
    }
}

impl Admitted {
    fn result(&mut self, key: PartitionKey) -> &mut PartitionData {
        self.results.entry(key).or_insert_with(|| PartitionData {
            partition_index: key.1,
            records: Some(Records::EMPTY),
            ..Default::default()
        })
    }

    /// Acquires records, waiting for them until `deadline`.
    async fn poll(&mut self, begun: Instant, deadline: Instant) {
        let changed = Arc::new(Notify::new());
        self.params.min_bytes = self.params.min_bytes.max(1);
        loop {
            let (positions, is_loading) = self.plan(&changed);
            if self.sources.is_empty() {
                return;
            }
            let until = deadline.max(if is_loading { begun + LOAD_WAIT } else { begun });
            let left = until.saturating_duration_since(Instant::now());
            self.params.max_wait_ms = left.as_micros().div_ceil(1000) as i32;
            let all = tokio::select! {
                biased;
                all = self.read(&positions, until) => all,
                () = changed.notified() => continue,
            };
            let mut has_news = false;
            for ((at, position), data) in positions.into_iter().zip(&all) {
                has_news |= self.acquire(at, position, data);
            }
            if has_news || Instant::now() >= until {
                return;
            }
            tokio::task::yield_now().await;
        }
    }

    /// Drops the sources that have failed. Returns where to read the others, by their index, and
    /// whether one is loading.
    fn plan(&mut self, changed: &Arc<Notify>) -> (Vec<(usize, Position)>, bool) {
        let (mut positions, mut is_loading) = (Vec::new(), false);
        for (key, partition) in std::mem::take(&mut self.sources) {
            match partition.next(changed) {
                Next::Read(position) => positions.push((self.sources.len(), position)),
                Next::Loading => is_loading = true,
                Next::Blocked => {}
                Next::Failed(code) => {
                    self.result(key).error_code = code.0;
                    continue;
                }
            }
            self.sources.push((key, partition));
        }
        (positions, is_loading)
    }

    async fn read(&self, positions: &[(usize, Position)], until: Instant) -> Vec<FetchData> {
        if positions.is_empty() {
            sleep_until(until).await;
            return Vec::new();
        }
        let share = self.params.max_bytes / positions.len() as i32;
        let max_bytes = share.min(PARTITION_BYTES_MAX).max(self.params.min_bytes);
        let read = |(at, position): &(usize, Position)| FetchRead {
            partition: self.sources[*at].1.replica().clone(),
            fetch_offset: position.offset,
            max_bytes,
            current_leader_epoch: LeaderEpoch::NONE,
            last_fetched_epoch: LeaderEpoch::NONE,
            log_start_offset: -1,
        };
        let reads: Vec<_> = positions.iter().map(read).collect();
        tarn_replica::fetch(&self.params, &reads).await
    }

    /// Acquires from what was read. Returns whether there are records or an error to report.
    fn acquire(&mut self, at: usize, position: Position, data: &FetchData) -> bool {
        let (key, partition) = self.sources[at].clone();
        let Records::File(range) = &data.records else {
            // The share partition follows the bounds of the log by itself.
            let has_failed =
                !matches!(data.error, ErrorCode::NONE | ErrorCode::OFFSET_OUT_OF_RANGE);
            if has_failed {
                self.result(key).error_code = data.error.0;
            }
            return has_failed;
        };
        let mut scan = Scan::new(range, data);
        let mut got = Acquisition {
            cursor: position.offset,
            ..Acquisition::default()
        };
        while !got.is_closed {
            match scan.step(got.cursor, &self.demand) {
                Ok(batches) if !batches.is_empty() => {
                    partition.acquire(position, &batches, &mut self.demand, &mut got);
                }
                Err(code) if got.ranges.is_empty() => {
                    self.result(key).error_code = code.0;
                    return true;
                }
                _ => break,
            }
        }
        if got.ranges.is_empty() {
            return false;
        }
        let segment = |bytes: Range<u64>| {
            Segment::File(FileRange {
                file: range.file.clone(),
                offset: bytes.start,
                len: bytes.end - bytes.start,
            })
        };
        let result = self.result(key);
        result.records = Some(Records::Segments(
            got.bytes.into_iter().map(segment).collect(),
        ));
        result.acquired_records = got.ranges;
        true
    }
}
