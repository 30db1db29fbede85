//! Finds what fetches do not show of a source that responds: records behind a high watermark that
//! stands still, and partitions that it cannot serve.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tarn_client::{EndError, PartitionEnd, PartitionEnds, PartitionKey, Undrained};
use tarn_mirror_control::describe::Describer;
use tarn_mirror_control::replicas::led_by;
use tarn_mirror_model::notice::{Cause, Notice, Subject};
use tarn_mirror_model::partition::MirrorPartition;
use tarn_mirror_model::task::{Task, join_all};
use tarn_mirror_model::words::count;
use tarn_mirror_source::seam::{Reachability, Source};
use tarn_wire::{Str, Uuid};
use tokio::time::{Instant, sleep};

/// The pause between background probes, and how it grows with the partitions that they list.
const PAUSE_MIN: Duration = Duration::from_secs(15);
const PAUSE_PER_PARTITION: Duration = Duration::from_millis(10);
/// The time for a background probe.
const PROBE_WAIT: Duration = Duration::from_secs(10);
/// A high watermark that stays below the log end for this long is stalled.
const STALL: Duration = Duration::from_secs(3);
const STALL_POLL: Duration = Duration::from_millis(250);
/// The most stalled partitions of a mirror that get a notice, and the most brokers that one names.
const NAMED_MAX: usize = 100;

/// Names, with the topic IDs at the source.
type Topics = BTreeMap<Str, Option<Uuid>>;
type Stalled = BTreeMap<PartitionKey, PartitionEnd>;

#[derive(Default)]
struct Probed {
    /// An entry outlives its leader, because a failover then loses those records.
    stalled: Stalled,
    outage: Option<String>,
    partitions: usize,
    hides_log_ends: bool,
}

/// The last probe of each mirror's source.
pub(crate) struct SourceHealth {
    describer: Arc<Describer>,
    mirrors: Mutex<BTreeMap<Str, Probed>>,
}

impl SourceHealth {
    /// Starts the background probes.
    pub(crate) fn start(describer: &Arc<Describer>) -> Arc<SourceHealth> {
        let health = Arc::new(SourceHealth {
            describer: describer.clone(),
            mirrors: Mutex::default(),
        });
        let own = health.clone();
        let run = move |task| own.clone().run(task);
        let threads = describer.data.threads();
        describer
            .broker
            .tasks
            .start("source-health", None, &threads, run);
        health
    }

    async fn run(self: Arc<Self>, task: Task) {
        loop {
            let listed: usize = self
                .mirrors
                .lock()
                .values()
                .map(|probed| probed.partitions)
                .sum();
            task.idle(sleep(PAUSE_MIN + PAUSE_PER_PARTITION * listed as u32))
                .await;
            let image = self.describer.broker.image();
            self.mirrors
                .lock()
                .retain(|name, _| image.mirror(name).is_some());
            let probes = Vec::from_iter(
                image
                    .mirrors()
                    .map(|(name, _)| self.probe(name, PROBE_WAIT)),
            );
            join_all(probes).await;
        }
    }

    /// The mirror's coordinator probes all topics that have not failed over. Another broker probes
    /// those of which it leads a partition.
    fn topics(&self, mirror: &Str) -> Topics {
        let broker = &self.describer.broker;
        let image = broker.image();
        let is_coordinator = self.describer.store.is_name_coordinator(mirror);
        let mut topics = Topics::new();
        for (name, member) in image.members_of(mirror) {
            if let Some(topic) = image.topic_by_id(&member.topic_id)
                && !member.stopped
                && (is_coordinator || led_by(topic, broker.id()).next().is_some())
            {
                let id = Some(member.source_topic_id).filter(|id| !id.is_zero());
                topics.insert(name.clone(), id);
            }
        }
        topics
    }

    /// Probes the source for about `wait`, unless that is zero.
    pub(crate) async fn probe(&self, mirror: &Str, wait: Duration) {
        if wait.is_zero() {
            return;
        }
        let topics = self.topics(mirror);
        let mut found = None;
        if let Some(source) = self.describer.refresher.source(mirror)
            && !topics.is_empty()
            && source.reachability() == Reachability::Reachable
            && let Ok(ends) = source
                .partition_ends(Vec::from_iter(topics.clone()), wait / 2)
                .await
        {
            let stalled = find_stalled(&*source, &topics, &ends, STALL.min(wait / 2)).await;
            found = Some((ends, stalled));
        }
        let mut mirrors = self.mirrors.lock();
        let probed = mirrors.entry(mirror.detach()).or_default();
        probed
            .stalled
            .retain(|(topic, _), _| topics.contains_key(topic));
        if let Some((ends, stalled)) = found {
            let is_unknown =
                |key: &PartitionKey| ends.partitions.get(key).is_some_and(Result::is_err);
            let unchanged = still_stalled(&probed.stalled, &ends);
            probed.stalled.retain(|key, _| is_unknown(key));
            probed.stalled.extend(unchanged);
            probed.stalled.extend(stalled);
            probed.outage = outage(&ends);
            probed.partitions = ends.partitions.len();
            let mut known = ends.partitions.values().flatten();
            probed.hides_log_ends = known.any(|end| end.log_end.is_none());
        } else if topics.is_empty() {
            *probed = Probed::default();
        }
    }

    /// The source's log end, if records are known to wait behind this `high_watermark`.
    pub(crate) fn stalled_end(&self, of: &MirrorPartition, high_watermark: i64) -> Option<i64> {
        let mirrors = self.mirrors.lock();
        let end = mirrors
            .get(&of.mirror)?
            .stalled
            .get(&(of.topic.clone(), of.partition))?;
        (high_watermark <= end.high_watermark).then(|| end.end())
    }

    /// Whether [`SourceHealth::notices`] is the origin of this notice.
    pub(crate) fn reports(notice: &Notice) -> bool {
        use Cause::{SourceHidesEnds, SourceUnavailable, SourceUnreplicated};
        matches!(
            notice.cause,
            SourceHidesEnds | SourceUnavailable | SourceUnreplicated
        )
    }

    /// Only the mirror's coordinator has notices, because it probes all topics.
    pub(crate) fn notices(&self, mirror: &Str) -> Vec<Notice> {
        let is_coordinator = self.describer.store.is_name_coordinator(mirror);
        let source = self.describer.refresher.source(mirror);
        let responds =
            source.is_some_and(|source| source.reachability() == Reachability::Reachable);
        let image = self.describer.broker.image();
        let mirrors = self.mirrors.lock();
        let Some(probed) = mirrors.get(mirror).filter(|_| is_coordinator) else {
            return Vec::new();
        };
        let of_source = |cause, text| Notice::new(cause, Subject::Mirror("source".into()), text);
        let mut notices = Vec::new();
        if let Some(text) = probed.outage.as_deref().filter(|_| responds) {
            notices.push(of_source(Cause::SourceUnavailable, text));
        }
        if probed.hides_log_ends {
            let text = "its log ends cannot be read, so unreplicated records are not counted";
            notices.push(of_source(Cause::SourceHidesEnds, text));
        }
        for ((topic, partition), end) in probed.stalled.iter().take(NAMED_MAX) {
            if image
                .membership(topic)
                .is_some_and(|member| !member.stopped)
            {
                let text = format!(
                    "the source has not replicated {}, which the mirror cannot copy yet ({})",
                    count(end.end() - end.high_watermark, "offset"),
                    end.replication()
                );
                let subject = Subject::Partition(topic.clone(), *partition);
                notices.push(Notice::new(Cause::SourceUnreplicated, subject, text));
            }
        }
        notices
    }
}

fn unreplicated(ends: &PartitionEnds) -> Stalled {
    let mut found = Stalled::new();
    for (key, result) in &ends.partitions {
        if let Ok(end) = result
            && end.undrained() == Some(Undrained::Unreplicated)
        {
            found.insert(key.clone(), end.clone());
        }
    }
    found
}

/// A busy partition always has unreplicated records, but its high watermark moves.
fn still_stalled(suspects: &Stalled, later: &PartitionEnds) -> Stalled {
    let mut stalled = unreplicated(later);
    stalled.retain(|key, end| {
        suspects
            .get(key)
            .is_some_and(|earlier| earlier.high_watermark == end.high_watermark)
    });
    stalled
}

async fn find_stalled(
    source: &dyn Source,
    topics: &Topics,
    first: &PartitionEnds,
    window: Duration,
) -> Stalled {
    let until = Instant::now() + window;
    let mut suspects = unreplicated(first);
    while !suspects.is_empty() && Instant::now() < until {
        sleep(STALL_POLL).await;
        let with_id =
            |(topic, _): &PartitionKey| (topic.clone(), topics.get(topic).copied().flatten());
        let mut names = Vec::from_iter(suspects.keys().map(with_id));
        names.dedup();
        let later = source.partition_ends(names, window).await;
        suspects = still_stalled(&suspects, &later.unwrap_or_default());
    }
    suspects
}

/// Describes the partitions that have no leader that responds, unless no broker does.
fn outage(ends: &PartitionEnds) -> Option<String> {
    let errors = ends
        .partitions
        .values()
        .filter_map(|end| end.as_ref().err());
    let unserved = errors
        .filter(|error| matches!(error, EndError::NoLeader) || error.silent_leader().is_some())
        .count();
    if unserved == 0 || ends.silent == ends.brokers {
        return None;
    }
    let all = count(ends.partitions.len(), "partition");
    let partitions = format!("the source cannot serve {unserved} of {all}");
    let verb = match ends.silent.len() {
        0 => return Some(partitions),
        1 => "does",
        _ => "do",
    };
    let ids = Vec::from_iter(ends.silent.iter().take(NAMED_MAX).map(ToString::to_string));
    Some(format!(
        "{} of {} source brokers {verb} not respond ({}), and {partitions}",
        ends.silent.len(),
        ends.brokers.len(),
        ids.join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use tarn_types::NodeId;

    use super::*;

    fn end(high_watermark: i64, log_end: i64) -> PartitionEnd {
        PartitionEnd {
            log_end: Some(log_end),
            high_watermark,
            last_stable: high_watermark,
            leader: NodeId(1),
            isr: vec![1, 2],
        }
    }

    fn ends(result: Result<PartitionEnd, EndError>, silent: &[i32]) -> PartitionEnds {
        PartitionEnds {
            partitions: [(("t".into(), 0), result)].into(),
            brokers: [1, 2, 3].map(NodeId).into(),
            silent: silent.iter().copied().map(NodeId).collect(),
        }
    }

    #[test]
    fn only_a_high_watermark_that_stands_still_below_the_log_end_is_stalled() {
        let cases = [
            (end(5, 9), end(5, 9), true),
            (end(5, 9), end(5, 12), true),
            (end(5, 9), end(6, 12), false),
            (end(5, 9), end(5, 5), false),
            (end(5, 5), end(5, 9), false),
        ];
        for (first, later, is_stalled) in cases {
            let suspects = unreplicated(&ends(Ok(first), &[]));
            let stalled = still_stalled(&suspects, &ends(Ok(later), &[]));
            assert_eq!(!stalled.is_empty(), is_stalled, "{suspects:?}");
        }
    }

    #[test]
    fn a_source_is_judged_by_the_partitions_that_it_serves() {
        let late = || EndError::Late(NodeId(2));
        assert_eq!(outage(&ends(Ok(end(5, 5)), &[3])), None);
        assert_eq!(outage(&ends(Err(late()), &[1, 2, 3])), None);
        assert_eq!(
            outage(&ends(Err(EndError::NoLeader), &[])).unwrap(),
            "the source cannot serve 1 of 1 partition"
        );
        let text = outage(&ends(Err(late()), &[2, 3])).unwrap();
        assert!(text.starts_with("2 of 3 source brokers do not respond (2, 3)"));
    }
}
