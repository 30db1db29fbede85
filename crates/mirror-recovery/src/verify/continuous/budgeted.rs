//! A comparison within `mirror.verify.budget.percent`: measures the logs against their marks, runs
//! the two passes, and moves the marks. Not here: the choice of windows (`budget`).

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use tarn_log::PartitionLog;
use tarn_mirror_model::partition::MirrorPartition;
use tarn_mirror_model::verify::ALL_PPM;
use tarn_types::TopicIdPartition;
use tarn_wire::Str;
use tarn_wire::messages::VerifyMirrorRequest;
use tarn_wire::messages::verify_mirror_request::VerifyTopic;
use tokio::time::Instant;

use super::Rounds;
use crate::verify::VerifiedPartition;
use crate::verify::budget::{Account, Budget, Extent, plan};
use crate::verify::marks::{Mark, Marks};
use crate::verify::pass::{Pass, Samples};

/// How much of a pass a crash can repeat.
const SAVE_PAUSE: Duration = Duration::from_secs(60);

/// The marks that the partitions get once they are compared.
type NextMarks = HashMap<(Str, i32), (TopicIdPartition, Mark)>;

impl Rounds {
    /// Only a round, and the first sample of a copy, spend budget. Between rounds, the previous
    /// leader may have spent it already.
    pub(super) async fn compare_within(
        &self,
        budget: Budget,
        topics: Vec<VerifyTopic>,
        is_round: bool,
    ) -> Vec<VerifiedPartition> {
        let broker = &self.verifier.broker;
        let marks = self
            .verifier
            .marks
            .get_or_init(|| Marks::load(broker))
            .await;
        self.mark_followed(marks);
        let (mut names, mut extents) = (Vec::new(), Vec::new());
        let mut next_marks = NextMarks::new();
        for topic in topics {
            for index in topic.partitions {
                let name = (topic.name.clone(), index);
                let (mut extent, next) = self.measure(&name, marks, is_round).unwrap_or_default();
                extent.difference = self.findings.lock().differences.get(&name).map(|it| it.0);
                next_marks.extend(next.map(|next| (name.clone(), next)));
                names.push(name);
                extents.push(extent);
            }
        }
        let (mut places, mut samples) = (Samples::new(), Samples::new());
        let mut accounts = HashMap::new();
        for (name, plan) in names.into_iter().zip(plan(&extents, budget)) {
            places.extend(plan.places.map(|sample| (name.clone(), sample)));
            accounts.insert(name.clone(), plan.account);
            samples.insert(name, plan.sample);
        }
        let mut results = BTreeMap::new();
        if !places.is_empty() {
            let mut pass = self.pass_over(places);
            while !pass.id().is_zero() {
                for result in self.step(&mut pass).await {
                    // Its places remain due, and its sample must not hide the result.
                    if result.error_code != 0 || !result.differences.is_empty() {
                        let name = (result.topic.clone(), result.partition_index);
                        samples.remove(&name);
                        results.insert(name, result);
                    }
                }
            }
        }
        let mut pass = self.pass_over(samples);
        let mut saved = Instant::now();
        while !pass.id().is_zero() {
            for result in self.step(&mut pass).await {
                let name = (result.topic.clone(), result.partition_index);
                if let (0, Some(&(key, mark))) = (result.error_code, next_marks.get(&name)) {
                    let debt = accounts.get(&name).map_or(mark.debt, Account::debt);
                    marks.set(key, Mark { debt, ..mark });
                }
                results.insert(name, result);
            }
            if pass.id().is_zero() || saved.elapsed() >= SAVE_PAUSE {
                marks.save(broker).await;
                saved = Instant::now();
            }
        }
        results.into_values().collect()
    }

    fn pass_over(&self, samples: Samples) -> Pass {
        let topics = samples.keys().map(|(name, index)| VerifyTopic {
            name: name.clone(),
            partitions: vec![*index],
            ..Default::default()
        });
        let scope = VerifyMirrorRequest {
            sample_ppm: ALL_PPM,
            ..self.scope(topics.collect())
        };
        Pass::sampling(&self.verifier, scope, samples)
    }

    /// `None` if the replica is not online.
    fn measure(
        &self,
        (topic, index): &(Str, i32),
        marks: &Marks,
        is_round: bool,
    ) -> Option<(Extent, Option<(TopicIdPartition, Mark)>)> {
        let broker = &self.verifier.broker;
        let partition = MirrorPartition {
            mirror: self.mirror.clone(),
            topic: topic.clone(),
            topic_id: broker.image().topic(topic)?.id,
            partition: *index,
        };
        let replica = broker
            .replicas
            .partition_by_id(&partition.topic_id, *index)
            .ok()?;
        let log = replica.log();
        let (start, end) = (log.log_start_offset(), replica.high_watermark());
        let stored = marks.get(partition.key());
        let earns = match stored {
            Some(_) => is_round,
            // A paused partition has no progress.
            None => self.has_caught_up(&partition).unwrap_or(start < end),
        };
        let mut mark = stored.unwrap_or(Mark {
            end_offset: start,
            source_epoch: -1,
            ..Mark::default()
        });
        // The log may have been truncated.
        mark.end_offset = mark.end_offset.min(log.log_end_offset()).max(0);
        let mut extent = Extent {
            offsets: start..end,
            bytes: log.total_bytes(),
            new_from: mark.end_offset,
            rounds: mark.rounds,
            debt: mark.debt,
            is_between_rounds: !is_round,
            ..Extent::default()
        };
        let has_both_sides = |place: i64| start < place && place < end;
        let elected_at = replica.elected_at();
        if elected_at != mark.elected_at && has_both_sides(elected_at) {
            extent.places.push(elected_at);
            mark.elected_at = elected_at;
        }
        let compared_epoch = mark.source_epoch;
        for entry in log.epochs().iter().rev() {
            if entry.epoch.0 > compared_epoch && has_both_sides(entry.start_offset) {
                extent.places.push(entry.start_offset);
                mark.source_epoch = mark.source_epoch.max(entry.epoch.0);
            }
        }
        if earns {
            extent.new_bytes = bytes_from(log, mark.end_offset);
            // After a restart, the high watermark can be lower for a moment.
            mark.end_offset = mark.end_offset.max(end);
            mark.at_ms = broker.now_ms();
            mark.rounds = mark.rounds.wrapping_add(1);
        }
        let next = (earns || stored.is_some()).then_some((partition.key(), mark));
        Some((extent, next))
    }

    /// Moves the marks of the replicas that follow, once in each interval. Their leaders sample
    /// those records, which must not earn budget again after a leader change.
    fn mark_followed(&self, marks: &Marks) {
        let broker = &self.verifier.broker;
        let (image, now_ms) = (broker.image(), broker.now_ms());
        let interval_ms = self.schedule.interval.as_millis() as u64;
        let members = image.members_of(&self.mirror);
        for topic in members.filter_map(|(_, member)| image.topic_by_id(&member.topic_id)) {
            for index in 0..topic.partition_count() {
                let Ok(replica) = broker.replicas.partition_by_id(&topic.id, index) else {
                    continue;
                };
                let key = TopicIdPartition::new(topic.id, index);
                let mut mark = marks.get(key).unwrap_or_default();
                let is_followed = replica.leader().is_known() && !replica.is_leader();
                if is_followed && now_ms.abs_diff(mark.at_ms) >= interval_ms {
                    mark.end_offset = replica.log().log_end_offset();
                    mark.at_ms = now_ms;
                    mark.source_epoch = replica.log().latest_epoch().map_or(-1, |epoch| epoch.0);
                    marks.set(key, mark);
                }
            }
        }
    }
}

/// Estimates what was appended from `offset` on. Remote and deleted records have the average size.
fn bytes_from(log: &PartitionLog, offset: i64) -> u64 {
    let local_start = log.local_start_offset();
    let retained = (log.log_end_offset() - log.log_start_offset()).max(1);
    let average = log.total_bytes() as f64 / retained as f64;
    let elsewhere = (local_start - offset).max(0) as f64 * average;
    let local = log.local_bytes_from(offset.max(local_start));
    local.saturating_add(elsewhere as u64)
}
