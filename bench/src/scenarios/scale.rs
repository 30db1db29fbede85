//! Owns what the scenarios of scale share: topics made by one raw request, and a producer that
//! tries until it is accepted. Not here: any figure.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{CreateTopicsRequest, ProduceRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use tarn_tests::raw::{self, RawClient};

use crate::scenario::Ctx;

/// Descriptors that a broker with 10,000 partitions may need.
const DESCRIPTORS: u64 = 200_000;
/// Memory mappings that a Java broker with 10,000 partitions may need: two index files a segment.
const MAPPINGS: u64 = 262_144;
const MAPPINGS_FILE: &str = "/proc/sys/vm/max_map_count";
/// How often a producer that was refused tries again.
const TRY_AGAIN: Duration = Duration::from_micros(500);
/// Longest wait for one answer.
const ANSWER_LIMIT: Duration = Duration::from_secs(60);
/// Shortest wait for one, however little time is left.
const ANSWER_LEAST: Duration = Duration::from_secs(1);
const PRODUCE_VERSION: i16 = 9;
const CREATE_TOPICS_VERSION: i16 = 6;
/// Partitions that one produce request tries at most.
const TRIED_AT_ONCE: usize = 2_000;

/// Raises the limits that thousands of partitions need, for this process and what it starts; says
/// it when it could not.
pub(super) fn raise_limits(ctx: &Ctx) {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let now = getrlimit(Resource::Nofile);
    if now.current.is_some_and(|current| current < DESCRIPTORS) {
        let maximum = now.maximum.map(|maximum| maximum.max(DESCRIPTORS));
        let wanted = Rlimit {
            current: Some(DESCRIPTORS),
            maximum,
        };
        if setrlimit(Resource::Nofile, wanted).is_err() {
            ctx.remark(format!(
                "the descriptor limit could not be raised to {DESCRIPTORS}; it is {:?}",
                now.current
            ));
        }
    }
    let mappings = || {
        std::fs::read_to_string(MAPPINGS_FILE)
            .ok()?
            .trim()
            .parse::<u64>()
            .ok()
    };
    if mappings().is_some_and(|count| count < MAPPINGS)
        && std::fs::write(MAPPINGS_FILE, MAPPINGS.to_string()).is_err()
    {
        ctx.remark(format!(
            "vm.max_map_count could not be raised to {MAPPINGS}; it is {:?}",
            mappings()
        ));
    }
}

/// A topic to be made, and to be produced to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Wanted {
    pub(super) name: String,
    pub(super) partitions: i32,
}

/// `partitions` in topics of at most `each`, called `prefix`-0000 and so on.
pub(super) fn topics(prefix: &str, partitions: u64, each: u64) -> Vec<Wanted> {
    (0..partitions.div_ceil(each))
        .map(|i| Wanted {
            name: format!("{prefix}-{i:04}"),
            partitions: each.min(partitions - i * each) as i32,
        })
        .collect()
}

/// Makes the topics with one request.
pub(super) fn create(port: u16, topics: &[Wanted]) -> Result<()> {
    let wanted = topics.iter().map(|topic| {
        CreatableTopic::default()
            .with_name(TopicName(StrBytes::from_string(topic.name.clone())))
            .with_num_partitions(topic.partitions)
            .with_replication_factor(1)
    });
    let request = CreateTopicsRequest::default()
        .with_topics(wanted.collect())
        .with_timeout_ms(ANSWER_LIMIT.as_millis() as i32);
    let mut client = RawClient::connect(port)?;
    client.set_read_limit(ANSWER_LIMIT)?;
    let answer = client.call(CREATE_TOPICS_VERSION, &request)?;
    match answer.topics.iter().find(|topic| topic.error_code != 0) {
        None => Ok(()),
        Some(refused) => bail!(
            "topic {} was refused with {}: {:?}",
            refused.name.as_str(),
            refused.error_code,
            refused.error_message.as_deref().unwrap_or_default()
        ),
    }
}

/// Makes all topics in steps of `partitions_at_once` partitions.
pub(super) fn create_in_steps(port: u16, topics: &[Wanted], partitions_at_once: i32) -> Result<()> {
    let mut steps = steps(topics, partitions_at_once).into_iter();
    steps.try_for_each(|step| create(port, step))
}

/// How many partitions `topics` have together.
pub(super) fn count(topics: &[Wanted]) -> i32 {
    topics.iter().map(|topic| topic.partitions).sum()
}

/// Cuts `topics` into runs of at most `partitions_at_once` partitions, each of one topic at least.
fn steps(topics: &[Wanted], partitions_at_once: i32) -> Vec<&[Wanted]> {
    let mut steps = Vec::new();
    let (mut from, mut partitions) = (0, 0);
    for (at, topic) in topics.iter().enumerate() {
        if at > from && partitions + topic.partitions > partitions_at_once {
            steps.push(&topics[from..at]);
            (from, partitions) = (at, 0);
        }
        partitions += topic.partitions;
    }
    if from < topics.len() {
        steps.push(&topics[from..]);
    }
    steps
}

/// A partition: index of its topic in a list of [`Wanted`], and its own.
pub(super) type At = (usize, i32);

/// Every partition of `topics`.
pub(super) fn everywhere(topics: &[Wanted]) -> Vec<At> {
    let partitions = |t: usize| (0..topics[t].partitions).map(move |p| (t, p));
    (0..topics.len()).flat_map(partitions).collect()
}

/// The last partition of `topics`.
pub(super) fn last(topics: &[Wanted]) -> Vec<At> {
    everywhere(topics).pop().into_iter().collect()
}

/// Produces one record to each of `open`, partitions of `topics`, again and again until each was
/// accepted once; to one alone until the first is. Returns the time since `started`.
pub(super) fn produce_until_accepted(
    port: u16,
    topics: &[Wanted],
    mut open: Vec<At>,
    started: Instant,
    limit: Duration,
) -> Result<Duration> {
    let batch = raw::batch(raw::PLAIN, &["accepted?"]);
    let wanted = open.len();
    let mut is_accepting = false;
    let mut client: Option<RawClient> = None;
    let mut last_refusal = "nobody listens".to_owned();
    while !open.is_empty() {
        ensure!(
            started.elapsed() < limit,
            "{} of {wanted} partitions accepted nothing within {limit:?}: {last_refusal}",
            open.len()
        );
        // A producer's first request is for one partition; an answer for thousands comes when the
        // last of them is done.
        let most = if is_accepting { TRIED_AT_ONCE } else { 1 };
        let at_once = open.len().min(most);
        let connected = match client.take() {
            Some(client) => Ok(client),
            None => RawClient::connect(port),
        };
        let tried = connected.and_then(|mut connected| {
            let patience = limit.saturating_sub(started.elapsed()).max(ANSWER_LEAST);
            let refused = produce_once(&mut connected, topics, &open[..at_once], &batch, patience)?;
            Ok((connected, refused))
        });
        match tried {
            Err(error) => last_refusal = format!("{error:#}"),
            Ok((connected, refused)) => {
                if let Some((_, code)) = refused.iter().next() {
                    last_refusal = format!("error code {code}");
                }
                is_accepting |= refused.len() < at_once;
                let tail = open.split_off(at_once);
                open.retain(|at| refused.contains_key(at));
                // Those that wait behind come first, so that one that stays closed holds up nobody.
                open.splice(0..0, tail);
                client = Some(connected);
                if refused.is_empty() {
                    continue;
                }
            }
        }
        thread::sleep(TRY_AGAIN);
    }
    Ok(started.elapsed())
}

/// One produce request for all of `open`; gives those that were refused, with the error code.
fn produce_once(
    client: &mut RawClient,
    topics: &[Wanted],
    open: &[At],
    batch: &Bytes,
    patience: Duration,
) -> Result<BTreeMap<At, i16>> {
    let mut by_topic: BTreeMap<usize, Vec<PartitionProduceData>> = BTreeMap::new();
    for &(topic, partition) in open {
        by_topic.entry(topic).or_default().push(
            PartitionProduceData::default()
                .with_index(partition)
                .with_records(Some(batch.clone())),
        );
    }
    let indices: BTreeMap<&str, usize> = by_topic
        .keys()
        .map(|&topic| (topics[topic].name.as_str(), topic))
        .collect();
    let data = by_topic.into_iter().map(|(topic, partitions)| {
        TopicProduceData::default()
            .with_name(TopicName(StrBytes::from_string(topics[topic].name.clone())))
            .with_partition_data(partitions)
    });
    let request = ProduceRequest::default()
        .with_acks(-1)
        .with_timeout_ms(ANSWER_LIMIT.as_millis() as i32)
        .with_topic_data(data.collect());
    client.set_read_limit(patience)?;
    let answer = client.call(PRODUCE_VERSION, &request)?;
    let mut refused = BTreeMap::new();
    for topic in &answer.responses {
        let index = indices.get(topic.name.as_str());
        let index = *index.context("an answer about a topic that was not asked for")?;
        for partition in &topic.partition_responses {
            if partition.error_code != 0 {
                refused.insert((index, partition.index), partition.error_code);
            }
        }
    }
    Ok(refused)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_are_cut_into_topics_and_none_is_lost() {
        let made = topics("t", 250, 100);
        let sizes: Vec<i32> = made.iter().map(|topic| topic.partitions).collect();
        assert_eq!(
            (sizes, made[2].name.as_str()),
            (vec![100, 100, 50], "t-0002")
        );
    }

    #[test]
    fn topics_are_made_in_steps_of_whole_topics() {
        let made = topics("t", 250, 100);
        let sizes =
            |at_once| -> Vec<i32> { steps(&made, at_once).iter().map(|s| count(s)).collect() };
        assert_eq!(sizes(200), [200, 50]);
        assert_eq!(sizes(10), [100, 100, 50]);
        assert_eq!(sizes(1_000), [250]);
        assert!(steps(&[], 10).is_empty());
    }
}
