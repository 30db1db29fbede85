//! More connections for a lane that copies much over a long distance. With Kafka's default socket
//! buffers, one connection carries only about 100 KiB in each round trip.

use std::time::{Duration, Instant};

use tarn_admin::brokers::{Brokers, Key, Result};
use tarn_mirror_model::task::join_all;
use tarn_types::NodeId;

use crate::failback::run::copier::Copier;
use crate::failback::run::partition::Partition;

/// The connections of one lane to Kafka. Each holds a few fetch responses at most.
const CONNECTIONS_MAX: usize = 10;
/// The round trip from which one connection limits a lane.
const DISTANT: Duration = Duration::from_millis(10);
/// A round that takes longer is limited by the link or by a quota.
const ROUND_TIME_MAX: Duration = Duration::from_secs(10);

/// At `max.connections`, Kafka stops accepting. A connection that takes longer than this time and
/// so many round trips is taken as that limit.
const CONNECT_TIME: Duration = Duration::from_millis(800);
const CONNECT_ROUND_TRIPS: u32 = 12;
/// How long that limit holds. The handshake may only have been slow.
const LIMIT_TIME: Duration = Duration::from_secs(300);

/// How many connections the next round uses. Pure.
struct Width {
    count: usize,
    max: usize,
    /// A lower maximum that Kafka has caused, and for how much longer it holds.
    limit: Option<(usize, Duration)>,
}

impl Width {
    fn new(round_trip: Duration) -> Width {
        let max = match round_trip >= DISTANT {
            true => CONNECTIONS_MAX,
            false => 1,
        };
        Width {
            count: max,
            max,
            limit: None,
        }
    }

    fn limit_to(&mut self, count: usize) {
        self.count = self.count.min(count);
        self.limit = Some((count, LIMIT_TIME));
    }

    fn after_round(&mut self, is_ok: bool, time: Duration) {
        let count = match is_ok && time <= ROUND_TIME_MAX {
            true => self.count + 1,
            false => self.count / 2,
        };
        self.count = count.clamp(1, self.limit.map_or(self.max, |(max, _)| max));
        self.limit = self
            .limit
            .and_then(|(max, left)| Some((max, left.checked_sub(time)?)));
    }
}

/// Dropping it closes the additional connections.
pub(crate) struct Connections<'a> {
    lane: Copier<'a>,
    width: Width,
    /// Each with the leader that it was opened for.
    open: Vec<(Option<NodeId>, Brokers)>,
}

impl<'a> Connections<'a> {
    pub(crate) fn new(lane: Copier<'a>) -> Connections<'a> {
        let [tarn, kafka] = [lane.tarn, lane.kafka].map(|side| side.cluster.round_trip_min());
        Connections {
            lane,
            width: Width::new(tarn.max(kafka).unwrap_or_default()),
            open: Vec::new(),
        }
    }

    pub(crate) fn is_single(&self) -> bool {
        self.width.count == 1
    }

    /// Divides the partitions among the connections, and runs a round on each. An error does not
    /// interrupt the others, whose batches would be left in flight.
    pub(crate) async fn round(&mut self, partitions: &mut [&mut Partition]) -> Result<()> {
        let lane = self.lane;
        let leader = |partition: &Partition| lane.kafka.leader(&partition.key).ok();
        partitions.sort_by_cached_key(|partition| leader(partition));
        let shares = divide(partitions, self.width.count);
        let leaders = Vec::from_iter(shares.iter().skip(1).map(|share| leader(share[0])));
        self.connect(leaders).await;
        let mut connections = vec![lane.kafka];
        connections.extend(self.open.iter().map(|(_, kafka)| kafka));
        let mut rounds = Vec::new();
        for (kafka, share) in connections.into_iter().zip(shares) {
            rounds.push(Copier { kafka, ..lane }.round(share));
        }
        let began = Instant::now();
        let outcome: Result<()> = join_all(rounds).await.into_iter().collect();
        self.width.after_round(outcome.is_ok(), began.elapsed());
        if outcome.is_err() {
            self.open.clear();
        }
        outcome
    }

    /// A connection for each of `keys`. Only that of the lane retries.
    pub(crate) async fn assign(&mut self, keys: &[&Key]) -> Vec<&Brokers> {
        let lane = self.lane.kafka;
        let leaders = Vec::from_iter(keys.iter().map(|key| lane.leader(key).ok()));
        let additional = leaders.iter().take(self.width.count).skip(1);
        self.connect(additional.copied().collect()).await;
        let mut assigned = Vec::new();
        for (index, leader) in leaders.into_iter().enumerate() {
            let to_leader = self.open.iter().filter(|(node, _)| *node == leader);
            let mut candidates = vec![lane];
            candidates.extend(to_leader.map(|(_, kafka)| kafka));
            assigned.push(candidates[index % candidates.len()]);
        }
        assigned
    }

    /// Has one connection open for each of `leaders`, as far as Kafka accepts them.
    async fn connect(&mut self, leaders: Vec<Option<NodeId>>) {
        let mut unused = std::mem::take(&mut self.open);
        for leader in leaders {
            let mut kafka = match unused.iter().position(|(node, _)| *node == leader) {
                Some(index) => unused.remove(index).1,
                None => self.lane.kafka.with_own_connections(),
            };
            // The lane retries. A search for new leaders would connect to every broker.
            kafka.retry_limit = Duration::ZERO;
            self.open.push((leader, kafka));
        }
        drop(unused);
        let round_trip = self.lane.kafka.cluster.round_trip_min().unwrap_or_default();
        let limit = CONNECT_TIME.max(round_trip * CONNECT_ROUND_TRIPS);
        let mut attempts = Vec::new();
        for (leader, kafka) in &self.open {
            attempts.push(async move {
                let Some(leader) = *leader else { return true };
                let attempt = tokio::time::timeout(limit, kafka.cluster.broker(leader));
                matches!(attempt.await, Ok(Ok(_)))
            });
        }
        let accepted = join_all(attempts).await;
        if accepted.contains(&false) {
            let mut accepted = accepted.into_iter();
            self.open.retain(|_| accepted.next() == Some(true));
            // The other half is left to Kafka's other clients.
            self.open.truncate(self.open.len() / 2);
            self.width.limit_to(1 + self.open.len());
        }
    }
}

/// At most `count` parts of about the same length, none of them empty.
fn divide<T>(mut items: &mut [T], count: usize) -> Vec<&mut [T]> {
    let mut parts = Vec::new();
    for remaining in (1..=count.min(items.len())).rev() {
        let length = items.len() / remaining;
        parts.extend(items.split_off_mut(..length));
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_distant_cluster_gets_more_connections_and_errors_or_slow_rounds_reduce_them() {
        let mut near = Width::new(DISTANT / 2);
        let mut far = Width::new(DISTANT);
        for (is_ok, seconds, count) in [
            (true, 1, 10),
            (false, 1, 5),
            (true, 11, 2),
            (false, 1, 1),
            (false, 1, 1),
            (true, 1, 2),
        ] {
            near.after_round(is_ok, Duration::from_secs(seconds));
            far.after_round(is_ok, Duration::from_secs(seconds));
            assert_eq!((near.count, far.count), (1, count));
        }
    }

    #[test]
    fn a_limit_of_kafka_is_tried_again_after_five_minutes() {
        let mut width = Width::new(DISTANT);
        width.limit_to(3);
        for (rounds, count) in [(30, 3), (10, 10)] {
            for _ in 0..rounds {
                width.after_round(true, ROUND_TIME_MAX);
            }
            assert_eq!(width.count, count);
        }
    }

    #[test]
    fn each_partition_belongs_to_exactly_one_connection() {
        for length in 0..25 {
            let mut items = Vec::from_iter(0..length);
            let parts = divide(&mut items, 10);
            assert_eq!(parts.len(), length.min(10));
            assert!(parts.iter().all(|part| (1..=3).contains(&part.len())));
            assert_eq!(parts.concat(), Vec::from_iter(0..length));
        }
    }
}
