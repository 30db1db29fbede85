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
        "1 on the node that leads the metadata quorum."),
    gauge("tarn_quorum_has_leader", |quorum| quorum.has_leader.into(),
        "1 when this node knows a leader of the quorum; 0 also while its own metadata log hangs."),
    gauge("tarn_quorum_epoch", |quorum| quorum.epoch.into(), "Rises with each election."),
    gauge("tarn_quorum_high_watermark", |quorum| quorum.high_watermark.into(),
        "Committed end of the metadata log."),
    gauge("tarn_quorum_voters", |quorum| quorum.voters.into(), "Voters of the quorum."),
];

#[rustfmt::skip]
const VOTERS: &[Metric<Option<i64>>] = &[
    gauge("tarn_quorum_voter_lag_records", |lag| (*lag).into(),
        "Committed metadata records that a voter lacks. Only the leader tells it."),
];

#[rustfmt::skip]
const METADATA: &[Metric<Image>] = &[
    gauge("tarn_metadata_offset", |image| image.offset().into(),
        "Offset of the newest metadata of this node."),
    gauge("tarn_cluster_active_brokers", |image| image.active_brokers().count().into(),
        "Brokers that may lead partitions."),
    gauge("tarn_cluster_fenced_brokers",
        |image| image.brokers().values().filter(|broker| broker.fenced).count().into(),
        "Registered brokers that the controller has fenced."),
    gauge("tarn_cluster_topics", |image| image.topics().len().into(),
        "Topics, internal ones included."),
    gauge("tarn_cluster_partitions", |image| partitions(image).count().into(),
        "Partitions of all topics."),
    gauge("tarn_cluster_offline_partitions",
        |image| partitions(image).filter(|p| !p.leader.is_known()).count().into(),
        "Partitions without a leader."),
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
