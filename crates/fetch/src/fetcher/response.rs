//! Reading one response: its records go to the policy piece by piece, as they arrive.

use std::time::Duration;

use tarn_client::{ClientError, Connection};
use tarn_wire::ErrorCode;
use tarn_wire::fetch_stream::{FetchEvent, FetchHeader, FetchPartitionEnd, FetchPartitionStart};
use tokio::time::Instant;

use super::{Fetcher, Result};
use crate::assignment::TopicIndices;
use crate::size_limits::Scope;
use crate::sizing::{Answer, Sizing};
use crate::{AfterError, FetchPolicy, Finished, HeldBackReason, Moment, Requested};

/// Sessions refused in a row before the connection is given up.
const SESSION_LOSSES_MAX: u32 = 5;
/// Pause before the next session, when the one before was refused too.
const SESSION_LOST_WAIT: Duration = Duration::from_millis(100);
/// A limit after a throttled response leaves room for what is usually fetched in this time.
const THROTTLED_ROOM: Duration = Duration::from_millis(250);
/// A response that takes longer than this to arrive would gain from more connections.
const SLOW_RESPONSE: Duration = Duration::from_millis(200);

/// The response being read.
pub(super) struct ResponseState {
    /// When its Fetch went out.
    sent: Instant,
    begun: Instant,
    /// [`SLOW_RESPONSE`] after it began.
    slow_after: Instant,
    /// The wait for its first byte, and the linger.
    excused: Duration,
    /// When its latest piece arrived, and how many bytes were still to come then.
    received: Moment,
    bytes_to_come: u64,
    number: u64,
    /// By partition the last response that spoke of it.
    answered_in: Vec<u64>,
    /// By partition the last response with records, an error or a redirect for it.
    served_in: Vec<u64>,
}

impl ResponseState {
    pub(super) fn new(now: Instant) -> ResponseState {
        ResponseState {
            sent: now,
            begun: now,
            slow_after: now,
            excused: Duration::ZERO,
            received: Moment::now(),
            bytes_to_come: 0,
            number: 0,
            answered_in: Vec::new(),
            served_in: Vec::new(),
        }
    }

    /// A new assignment of so many partitions: no response spoke of them yet.
    pub(super) fn forget(&mut self, partitions: usize) {
        self.answered_in = vec![0; partitions];
        self.served_in = vec![0; partitions];
    }

    /// The number of the latest response.
    pub(super) fn number(&self) -> u64 {
        self.number
    }

    /// The number of the latest response that mentioned the partition.
    pub(super) fn answered_in(&self, index: usize) -> u64 {
        self.answered_in[index]
    }

    fn begin(&mut self, sent: Instant, bytes_to_come: u64) {
        self.sent = sent;
        self.received = Moment::now();
        self.begun = self.received.instant;
        self.slow_after = self.begun + SLOW_RESPONSE;
        self.bytes_to_come = bytes_to_come;
        self.number += 1;
    }

    /// Reads the clocks if another piece has arrived, so that its partitions need not.
    fn note_progress(&mut self, bytes_to_come: u64) {
        if std::mem::replace(&mut self.bytes_to_come, bytes_to_come) != bytes_to_come {
            self.received = Moment::now();
        }
    }

    /// False when this response spoke of the partition before.
    fn is_first(&mut self, index: usize) -> bool {
        std::mem::replace(&mut self.answered_in[index], self.number) != self.number
    }
}

/// The partition whose part of the response is being read.
struct CurrentPartition<R> {
    index: usize,
    requested: Requested,
    code: ErrorCode,
    /// Of its records.
    bytes: u32,
    /// `None` = after an error.
    response: Option<R>,
}

impl<P: FetchPolicy> Fetcher<P> {
    /// Takes one response.
    pub(super) async fn read(
        &mut self,
        connection: &mut Connection,
        first: FetchEvent,
    ) -> Result<(), P> {
        let limits = self.limits();
        let mut current: Option<CurrentPartition<P::PartitionResponse>> = None;
        let assignment = self.assignment.clone();
        let mut topic: Option<&TopicIndices> = None;
        let mut event = first;
        self.response
            .begin(self.sent.at, connection.fetch_bytes_to_come());
        let begun = self.response.begun;
        let waited = begun.saturating_duration_since(self.sent.at);
        self.response.excused = waited + self.policy.options().linger.unwrap_or_default();
        let mut bytes = 0;
        loop {
            match event {
                FetchEvent::Header(header) => {
                    self.held_back.begin(header.throttle_time_ms);
                    if header.throttle_time_ms > 0 {
                        self.policy.throttled(self.key, header.throttle_time_ms);
                        self.own.source.throttled(begun);
                    }
                    self.header(connection, &header).await?;
                }
                FetchEvent::Topic { name, id, .. } => topic = assignment.topic(&name, id),
                FetchEvent::PartitionStart(start) => {
                    let index = topic.and_then(|it| it.find(start.partition_index));
                    current = index.and_then(|index| self.begin(index, start));
                }
                FetchEvent::Records(piece) => {
                    bytes += piece.len() as u64;
                    if let Some(current) = &mut current {
                        self.push(current, &piece);
                    }
                }
                FetchEvent::PartitionEnd(tags) => {
                    let backlog = current
                        .take()
                        .and_then(|mut it| self.finish(&mut it, &tags));
                    if let Some(index) = backlog {
                        self.pace(index).await;
                    }
                }
                FetchEvent::End { node_endpoints } => {
                    for endpoint in &node_endpoints {
                        self.policy.learn_broker(endpoint);
                    }
                    let answer = Answer {
                        asked_bytes: self.sent.bytes_max,
                        waited,
                        receiving: begun.elapsed(),
                        bytes,
                    };
                    self.report_live(answer);
                    self.hand_over(answer);
                    self.learn(answer);
                    self.share_rate(answer);
                    return Ok(());
                }
            }
            while let Some(index) = self.take_plain_partitions(connection, topic, &mut bytes) {
                self.pace(index).await;
            }
            event = connection.next_fetch_event(limits).await?;
            self.response
                .note_progress(connection.fetch_bytes_to_come());
        }
    }

    /// Takes the partitions of `topic` that have arrived whole, and adds the size of their records
    /// to `bytes`. Stops after a partition that needs [`Self::pace`], and returns its index.
    fn take_plain_partitions(
        &mut self,
        connection: &mut Connection,
        topic: Option<&TopicIndices>,
        bytes: &mut u64,
    ) -> Option<usize> {
        let tags = FetchPartitionEnd::default();
        loop {
            let (start, records) = connection.next_plain_partition()?;
            *bytes += records.len() as u64;
            let index = topic.and_then(|it| it.find(start.partition_index));
            let Some(mut current) = index.and_then(|index| self.begin(index, start)) else {
                continue;
            };
            if !records.is_empty() {
                self.push(&mut current, &records);
            }
            if let Some(backlog) = self.finish(&mut current, &tags) {
                return Some(backlog);
            }
        }
    }

    /// Learns from a complete response how large the next Fetch should be.
    fn learn(&mut self, answer: Answer) {
        let is_news = self
            .held_back
            .end(answer.waited + answer.receiving, answer.bytes);
        if answer.bytes > 0 {
            self.size_limits.served(Scope::Response);
        }
        if self.told.losses == 0 {
            self.limit_withheld(answer);
        }
        if is_news {
            self.scan.complete_sent = Some(self.response.sent);
            let was_full = self.has_filled_window(answer);
            self.own.catch_up.answered(was_full);
            if self.policy.options().acknowledges {
                // A larger response takes longer to be acknowledged.
                self.sizing.heard(answer);
            } else {
                self.sizing.answered(answer);
            }
        }
    }

    /// Requests less where the response had room for records that the broker has and did not send.
    fn limit_withheld(&mut self, answer: Answer) {
        let (is_empty, now) = (answer.bytes == 0, self.response.begun);
        if matches!(self.held_back.reason(), Some(HeldBackReason::Throttled(_))) {
            // A small response fits into the quota before other reads have taken its room.
            let time = THROTTLED_ROOM + self.held_back.rest() * 2;
            let needed = self.own.division.bytes_in(time, now);
            self.size_limits.throttled(needed, now);
            return;
        }
        // A small response often has no room for another batch.
        if !is_empty && (Sizing::is_full(answer) || self.own.has_small_responses) {
            return;
        }
        for index in self.own.catch_up.admitted() {
            if self.response.served_in[index] != self.response.number
                && let Some(request) = self.told.session.asked(index)
            {
                let requested = request.bytes_max.min(answer.asked_bytes);
                let bytes = self.size_limits.withheld(index, requested, now);
                self.told.touched.push(index);
                self.policy
                    .withheld(&self.assignment.partitions[index], bytes);
            }
        }
    }

    async fn header(&mut self, connection: &Connection, header: &FetchHeader) -> Result<(), P> {
        match ErrorCode(header.error_code) {
            ErrorCode::NONE => {
                self.told.session.answered(header.session_id);
                self.told.losses = 0;
                self.answered = true;
                self.policy.answered();
                Ok(())
            }
            ErrorCode::FETCH_SESSION_ID_NOT_FOUND
            | ErrorCode::INVALID_FETCH_SESSION_EPOCH
            | ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR
            | ErrorCode::INCONSISTENT_TOPIC_ID
            | ErrorCode::UNKNOWN_TOPIC_ID
                if self.told.losses < SESSION_LOSSES_MAX =>
            {
                self.told.session.lost();
                self.told.losses += 1;
                // Twice in a row is not an eviction any more.
                if self.told.losses > 1 {
                    tokio::time::sleep(SESSION_LOST_WAIT).await;
                }
                Ok(())
            }
            code => Err(ClientError::refused(connection.peer(), "Fetch", code.0, None).into()),
        }
    }

    /// A partition's part of the response begins; `None` when it is nothing we asked for.
    #[inline]
    fn begin(
        &mut self,
        index: usize,
        start: FetchPartitionStart,
    ) -> Option<CurrentPartition<P::PartitionResponse>> {
        let bytes = start.records_len.unwrap_or(0);
        self.own.throttling.count(index, bytes, self.response.begun);
        let known = self.told.session.asked(index)?;
        let epoch = known.current_leader_epoch.known();
        let requested = Requested {
            offset: known.fetch_offset,
            fenced_with: epoch.filter(|_| self.sent.fences),
            sent: self.response.sent,
            begun: self.response.begun,
            received: self.response.received,
        };
        if !self.response.is_first(index) {
            return None;
        }
        self.told.touched.push(index);
        let code = ErrorCode(start.error_code);
        if bytes > 0 || code != ErrorCode::NONE || start.preferred_read_replica >= 0 {
            self.response.served_in[index] = self.response.number;
            self.size_limits.served(Scope::Partition(index));
        }
        let Moment { time, instant } = requested.received;
        let lag = self.policy.lag(&self.assignment.partitions[index], time);
        if let Some(lag) = self.own.catch_up.lags(index, lag, instant) {
            let excused = self.response.excused;
            self.own.division.begin_live(lag, excused, instant);
        }
        let response = if code == ErrorCode::NONE {
            let partition = &self.assignment.partitions[index];
            Some(self.policy.begin(partition, start, requested)?)
        } else {
            None
        };
        Some(CurrentPartition {
            index,
            requested,
            code,
            bytes,
            response,
        })
    }

    fn push(&self, current: &mut CurrentPartition<P::PartitionResponse>, piece: &[u8]) {
        let Some(response) = &mut current.response else {
            return;
        };
        let partition = &self.assignment.partitions[current.index];
        self.policy.push(partition, response, piece);
        if self.response.received.instant > self.response.slow_after {
            self.policy.busy();
            let now = self.response.received.instant;
            self.own.report_lateness(Duration::ZERO, now);
        }
    }

    /// Returns the partition's index if it received a backlog, which needs [`Self::pace`].
    #[inline]
    fn finish(
        &mut self,
        current: &mut CurrentPartition<P::PartitionResponse>,
        tags: &FetchPartitionEnd,
    ) -> Option<usize> {
        let index = current.index;
        let Some(response) = current.response.take() else {
            self.held_back.moved();
            self.name_again(index);
            let (code, requested) = (current.code, current.requested);
            let partition = &self.assignment.partitions[index];
            let after = self.policy.error(partition, code, tags, requested);
            if after == AfterError::AskBounds {
                self.out_of_range.push(index);
            }
            return None;
        };
        if let Some(diverging) = tags.diverging_epoch {
            self.held_back.moved();
            self.name_again(index);
            let partition = &self.assignment.partitions[index];
            self.policy
                .diverged(partition, diverging, current.requested);
            return None;
        }
        let partition = &self.assignment.partitions[index];
        match self.policy.finish(partition, response) {
            Finished::Good {
                progress,
                appended,
                lagging,
            } => {
                if appended {
                    self.held_back.moved();
                }
                self.lagging.set(index, lagging);
                let served = self.policy.served(partition, &progress);
                self.own.throttling.measure(current.bytes, served.batches);
                if served.batches > 0 {
                    self.sizing.served(current.bytes, served.bytes);
                }
                let is_backlog = self.own.catch_up.is_backlog(index, served);
                self.own.catch_up.served(index, served);
                let is_live = self.own.catch_up.is_live(index);
                self.own.division.served(served, current.bytes, is_live);
                if P::RECORDS_PROGRESS {
                    self.progress.push((partition.clone(), progress));
                }
                if is_backlog {
                    return Some(index);
                }
            }
            Finished::Unused => self.own.throttling.measure(current.bytes, 0),
            Finished::Failed => self.name_again(index),
        }
        None
    }

    /// Lets the policy slow down a partition that received a backlog.
    async fn pace(&mut self, index: usize) {
        // The partitions before it must not wait for the end of a long response.
        self.record_progress();
        self.policy.pace(&self.assignment.partitions[index]).await;
        self.response.received = Moment::now();
    }

    fn name_again(&mut self, index: usize) {
        self.told.session.name_again(index, &mut self.told.requests);
    }
}
