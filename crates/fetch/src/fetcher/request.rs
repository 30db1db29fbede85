//! Building and sending a Fetch: which partitions it names, from which offsets, for how many bytes.

use tarn_client::Connection;
use tarn_wire::messages::FetchRequest;
use tarn_wire::messages::fetch_request::{
    FetchPartition, FetchTopic, ForgottenTopic, ReplicaState,
};
use tarn_wire::{Str, Uuid};
use tokio::time::Instant;

use super::handover::RETURN_WAIT;
use super::{FETCH_FENCED_FROM, FETCH_SESSIONS_FROM, Fetcher, Result};
use crate::size_limits::Scope;
use crate::{
    FetchOptions, FetchPolicy, FetchedPartition, NextRequest, PartitionRequest, Plan,
    RequestLimits, fetch_name,
};

/// First version in which a replica names itself with its epoch.
const REPLICA_STATE_FROM: i16 = 15;
/// First version with the rack of a consumer.
const RACK_FROM: i16 = 11;

impl<P: FetchPolicy> Fetcher<P> {
    pub(super) async fn send(
        &mut self,
        connection: &mut Connection,
        version: i16,
    ) -> Result<(), P> {
        let with_sessions = version >= FETCH_SESSIONS_FROM;
        let plan = self
            .told
            .session
            .plan(&mut self.told.requests, with_sessions);
        self.sent.at = Instant::now();
        let request = self.request(&plan, version);
        self.sent.bytes_max = request.max_bytes;
        self.sent.fences = version >= FETCH_FENCED_FROM;
        self.held_back.asked(request.max_wait_ms);
        connection.send_fetch(&request, version).await?;
        Ok(())
    }

    /// Asks anew for what was touched, with offsets as they are on our disk.
    pub(super) fn renew_requests(&mut self, version: i16) {
        let now = Instant::now();
        let mut configured = self.policy.options().partition_bytes_max;
        configured = configured.max(self.sizing.room().min(self.sizing.bytes_max()));
        if self.own.throttling.is_on() {
            // Each limit that is reached cuts a batch, whose bytes would use up the rate in vain.
            configured = configured.max(self.sizing.bytes_max());
        }
        // The limit per partition keeps them fair; where few lag, they share what one response may
        // hold.
        let lagging = i32::try_from(self.lagging.count.max(1)).unwrap_or(i32::MAX);
        let share = configured.max(self.sizing.bytes_max() / lagging);
        // Kafka starts as many reads from remote storage as their limits fit into the response.
        let per_partition = self.policy.options().partition_bytes_max;
        let share = share.max(per_partition.saturating_mul(self.sizing.growth()));
        self.admit(share, now);
        self.told
            .touched
            .extend(std::mem::take(&mut self.handed_over));
        for index in self.told.touched.drain(..) {
            if self.own.catch_up.is_waiting(index) {
                self.told.requests.set(index, None);
                continue;
            }
            let bytes_max = match self.own.backlog_bytes_max {
                Some(_) if self.own.catch_up.is_live(index) => {
                    share.max(self.own.response_bytes_max)
                }
                Some(bytes_max) if self.own.catch_up.is_admitted(index) => share.min(bytes_max),
                _ if self.lagging.by_index[index] => share,
                _ => configured,
            };
            let limits = RequestLimits {
                version,
                bytes_max: self.size_limits.apply(Scope::Partition(index), bytes_max),
            };
            let partition = &self.assignment.partitions[index];
            if let Some(at) = self.policy.renew_at(partition, now) {
                self.renewals.add(index, at);
            }
            let request = match self.policy.next_request(partition, limits, now) {
                NextRequest::Now(request) => Some(request),
                NextRequest::NotBefore(until) => {
                    self.scan.at = self.scan.at.min(until);
                    None
                }
                NextRequest::HandedOver => {
                    self.handed_over.insert(index);
                    None
                }
                NextRequest::Never => None,
            };
            if request.is_none() {
                self.own.catch_up.release(index);
            }
            self.told.requests.set(index, request);
        }
    }

    fn request(&self, plan: &Plan, version: i16) -> FetchRequest {
        let options = self.policy.options();
        let by_topic = plan.named.chunk_by(|(a, _), (b, _)| {
            let partitions = &self.assignment.partitions;
            let (a, b) = (&partitions[*a], &partitions[*b]);
            a.topic_id() == b.topic_id() && a.topic() == b.topic()
        });
        let topics = by_topic.map(|named| self.fetch_topic(named)).collect();
        let forget = |&index: &usize| {
            let (topic, topic_id) = self.fetch_name(index);
            ForgottenTopic {
                topic,
                topic_id,
                partitions: vec![self.assignment.partitions[index].partition()],
                ..Default::default()
            }
        };
        let mut request = FetchRequest {
            max_wait_ms: self.wait_ms(options),
            min_bytes: options.min_bytes.min(self.own.response_bytes_max.max(1)),
            max_bytes: self.own.response_bytes_max,
            isolation_level: i8::from(options.read_committed),
            session_id: plan.session_id,
            session_epoch: plan.session_epoch,
            topics,
            forgotten_topics_data: plan.forgotten.iter().map(forget).collect(),
            ..Default::default()
        };
        if version < FETCH_SESSIONS_FROM {
            (request.session_id, request.session_epoch) = (0, -1);
        }
        if version >= RACK_FROM {
            request.rack_id = self.policy.rack();
        }
        if version < REPLICA_STATE_FROM {
            request.replica_id = options.replica_id;
        } else {
            request.replica_state = ReplicaState {
                replica_id: options.replica_id,
                replica_epoch: options.replica_epoch,
                ..Default::default()
            };
        }
        request
    }

    /// The entry for partitions of one topic. `named` is not empty.
    fn fetch_topic(&self, named: &[(usize, PartitionRequest)]) -> FetchTopic {
        let (topic, topic_id) = self.fetch_name(named[0].0);
        let partitions = named.iter().map(|&(index, request)| FetchPartition {
            partition: self.assignment.partitions[index].partition(),
            current_leader_epoch: request.current_leader_epoch.0,
            fetch_offset: request.fetch_offset,
            last_fetched_epoch: request.last_fetched_epoch.0,
            log_start_offset: request.log_start_offset,
            partition_max_bytes: request.bytes_max,
            ..Default::default()
        });
        FetchTopic {
            topic,
            topic_id,
            partitions: partitions.collect(),
            ..Default::default()
        }
    }

    fn wait_ms(&self, options: FetchOptions) -> i32 {
        if self.own.yields() {
            let wait = RETURN_WAIT.max(self.held_back.rest() * 2);
            return options.wait_ms_max.min(wait.as_millis() as i32);
        }
        if self.own.catch_up.has_waiting() {
            // If those that are asked for have nothing, others have.
            return 0;
        }
        if !self.handed_over.is_empty() && !self.own.catch_up.is_behind() {
            return options.wait_ms_max.min(RETURN_WAIT.as_millis() as i32);
        }
        let wait_ms = if options.acknowledges && self.lagging.count > 0 {
            options.wait_ms_max
        } else {
            let partitions = self.assignment.partitions.len();
            self.sizing.wait_ms(&options, partitions)
        };
        if !options.acknowledges {
            return wait_ms;
        }
        // What may not be asked for yet is scanned or renewed then.
        let due = self.renewals.at.unwrap_or(self.scan.at).min(self.scan.at);
        let until_due = due.saturating_duration_since(self.sent.at);
        let until_due = i32::try_from(until_due.as_millis()).unwrap_or(i32::MAX);
        wait_ms.min(until_due.max(1))
    }

    fn fetch_name(&self, index: usize) -> (Str, Uuid) {
        let partition = &self.assignment.partitions[index];
        fetch_name(partition.topic(), partition.topic_id(), self.told.by_id)
    }
}
