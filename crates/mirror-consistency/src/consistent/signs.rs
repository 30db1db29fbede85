//! Finds out whether a failover needs the consistent point.
//!
//! It does if the copy has a sign of transactions or of Kafka Connect. The logs show that without
//! the source and without the mirror's coordinator, so no other failover depends on those. The
//! coordinator is asked only if a log cannot be examined, if the point was asked for, or if topics
//! stay behind. A failover goes on without its response.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tarn_metadata::TopicImage;
use tarn_mirror_model::config::applications::is_connect_offsets;
use tarn_mirror_model::config::patterns::Patterns;
use tarn_types::NodeId;
use tarn_wire::Str;
use tarn_wire::messages::ReadMirrorBoundsRequest;
use tokio::time::timeout;

use crate::offsets::{GroupSync, bounds};

/// How long a failover waits for a broker that has the only in-sync replica of a partition.
const SILENT_BROKER_WAIT: Duration = Duration::from_secs(2);

/// Whether the copy has anything for a point to protect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sign {
    Found,
    Absent,
    /// The failover would not heed one.
    Irrelevant,
    /// No in-sync replica of some partition has responded.
    Unanswered,
    /// A broker of an earlier release does not say.
    Unsupported,
}

/// Looks for a sign in the copy.
pub(super) async fn find(sync: &GroupSync, mirror: &Str, is_unasked: bool) -> Sign {
    let (image, config) = (sync.broker.image(), sync.broker.config(mirror));
    // To disable the tracking accepts torn transactions.
    if is_unasked && !config.tracks_transactions() {
        return Sign::Irrelevant;
    }
    let topics = bounds::copied_topics(&image, mirror);
    // With an invalid list, any topic may have the offsets of Kafka Connect.
    let Ok(connect) = Patterns::prepared(config.connect_offsets_topics()).await else {
        return Sign::Found;
    };
    if (topics.iter()).any(|topic| is_connect_offsets(&image, &config, &connect, &topic.name))
        || bounds::has_local_transactions(&sync.broker, mirror)
    {
        return Sign::Found;
    }
    let elsewhere = timeout(SILENT_BROKER_WAIT, find_elsewhere(sync, mirror, &topics));
    elsewhere.await.unwrap_or(Sign::Unanswered)
}

/// Asks other brokers until an in-sync replica of every partition has been examined.
async fn find_elsewhere(sync: &GroupSync, mirror: &Str, topics: &[&TopicImage]) -> Sign {
    let mut unexamined = Vec::from_iter(topics.iter().flat_map(|topic| topic.partitions.iter()));
    unexamined.retain(|it| it.leader.is_known() && !it.isr.contains(&sync.broker.id()));
    let nodes = BTreeSet::from_iter(unexamined.iter().flat_map(|it| it.isr.iter().copied()));
    let ask = |node: NodeId| async move {
        let request = ReadMirrorBoundsRequest {
            mirror_name: mirror.clone(),
            has_selection: true,
            finds_transactions: true,
            ..Default::default()
        };
        let response = bounds::ask_broker(sync, node, request).await;
        (node, response.map(|it| it.has_transactions))
    };
    let mut responses = FuturesUnordered::from_iter(nodes.into_iter().map(ask));
    let mut otherwise = Sign::Unanswered;
    while !unexamined.is_empty() {
        match responses.next().await {
            Some((node, Ok(0))) => unexamined.retain(|partition| !partition.isr.contains(&node)),
            Some((_, Ok(1))) => return Sign::Found,
            Some((_, Ok(_))) => otherwise = Sign::Unsupported,
            Some((_, Err(_))) => {}
            None => return otherwise,
        }
    }
    Sign::Absent
}
