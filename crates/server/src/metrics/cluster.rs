//! Metrics of the metadata quorum, and of the cluster as the metadata of this node has it. Not
//! here: the partitions of this broker (`storage`).

use tarn_controller::Controller;
use tarn_metadata::{Image, PartitionImage};
use tarn_types::NodeId;

use super::PART_WAIT_MAX;
use super::scrape::{Metric, Scrape, gauge, labels};

/// The default stands for a controller whose thread does not answer.
#[derive(Default)]
struct Quorum {
    has_leader: bool,
    is_leader: bool,
    epoch: Option<i32>,
    high_watermark: Option<i64>,
    voters: Option<usize>,
}

#[rustfmt::skip]
const QUORUM: &[Metric<Quorum>] = &[
    gauge("tarn_controller_active", |quorum| quorum.is_leader.into(),
        "1 if this node is the active controller (the quorum leader)."),
    gauge("tarn_quorum_has_leader", |quorum| quorum.has_leader.into(),
        "1 if this node knows the quorum leader. Also 0 while its own metadata log is stalled."),
    gauge("tarn_quorum_epoch", |quorum| quorum.epoch.into(),
        "Current quorum epoch. It increases with each election."),
    gauge("tarn_quorum_high_watermark", |quorum| quorum.high_watermark.into(),
        "High watermark of the metadata log."),
    gauge("tarn_quorum_voters", |quorum| quorum.voters.into(), "Number of voters in the quorum."),
];

#[rustfmt::skip]
const VOTERS: &[Metric<Option<i64>>] = &[
    gauge("tarn_quorum_voter_lag_records", |lag| (*lag).into(),
        "Committed metadata records that a voter has not replicated. Reported only by the leader."),
];

#[rustfmt::skip]
const METADATA: &[Metric<Image>] = &[
    gauge("tarn_metadata_offset", |image| image.offset().into(),
        "Latest metadata offset that this node has applied."),
    gauge("tarn_cluster_active_brokers", |image| image.active_brokers().count().into(),
        "Number of unfenced brokers."),
    gauge("tarn_cluster_fenced_brokers",
        |image| image.brokers().values().filter(|broker| broker.fenced).count().into(),
        "Number of fenced brokers."),
    gauge("tarn_cluster_topics", |image| image.topics().len().into(),
        "Number of topics, including internal topics."),
    gauge("tarn_cluster_partitions", |image| partitions(image).count().into(),
        "Number of partitions across all topics."),
    gauge("tarn_cluster_offline_partitions",
        |image| partitions(image).filter(|p| !p.leader.is_known()).count().into(),
        "Number of partitions without a leader."),
];

pub(super) async fn quorum(scrape: &mut Scrape, controller: &Controller, node: NodeId) {
    let status = tokio::time::timeout(PART_WAIT_MAX, controller.quorum_status()).await;
    let Ok(Ok(status)) = status else {
        return scrape.add_one(QUORUM, &Quorum::default());
    };
    let quorum = Quorum {
        has_leader: status.leader.is_some(),
        is_leader: status.leader == Some(node),
        epoch: Some(status.epoch),
        high_watermark: status.high_watermark,
        voters: Some(status.voters.len()),
    };
    scrape.add_one(QUORUM, &quorum);
    let voters = status.voters.iter().map(|voter| {
        let is_known = quorum.is_leader && voter.end_offset >= 0;
        let end = status.high_watermark.filter(|_| is_known);
        let lag = end.map(|end| (end - voter.end_offset).max(0));
        (labels([("voter", &voter.id.to_string())]), lag)
    });
    scrape.add(VOTERS, voters);
}

pub(super) fn metadata(scrape: &mut Scrape, image: &Image) {
    scrape.add_one(METADATA, image);
}

pub(super) fn partitions(image: &Image) -> impl Iterator<Item = &PartitionImage> {
    let all = image.topics().iter().flat_map(|topic| &topic.partitions);
    all.map(|partition| &**partition)
}
