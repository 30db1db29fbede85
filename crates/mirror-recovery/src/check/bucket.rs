//! Whether this broker could serve the remote records of a mirror's tiered topics. An idle topic
//! makes no requests, so nothing else would notice that the bucket is gone.

use std::time::Duration;

use tarn_mirror_control::broker::Broker;
use tarn_wire::messages::check_mirror_response::MirrorCheckItem;

use super::facts::mirrored_topics;
use super::report::Item::Disk;
use super::report::Problem;
use crate::archive::Remote;

/// Shorter than the coordinator's wait for this broker.
const WAIT_MAX: Duration = Duration::from_secs(2);

const REPAIR: &str = "Restore access to the bucket of archive.url. Until then, consumers can read \
                      only the records that are on disk.";
const UNREADABLE: Problem = Disk.fail("Brokers that cannot read remote records:", REPAIR);
const SILENT: Problem = Disk.unknown("Brokers whose bucket did not respond:", REPAIR);

/// Reads the archive's marker. `None` if no replica on this broker has a remote part.
pub(super) async fn probe(
    broker: &Broker,
    remote: Option<&Remote>,
    mirror: &str,
) -> Option<MirrorCheckItem> {
    let (id, image) = (broker.id(), broker.image());
    let topics = mirrored_topics(&image, mirror);
    let mut replicas = broker.replicas.partitions().into_iter();
    replicas.find(|it| it.log().has_remote_part() && topics.contains(it.topic()))?;
    let (problem, text) = match remote.and_then(|it| it.folder(&image)) {
        None => (UNREADABLE, "archive.url is not set".to_owned()),
        Some(folder) => match tokio::time::timeout(WAIT_MAX, folder.check()).await {
            Ok(Ok(())) => (Disk.note(), "the bucket responds".to_owned()),
            Ok(Err(error)) => (UNREADABLE, error.to_string()),
            Err(_) => (SILENT, format!("no response within {WAIT_MAX:?}")),
        },
    };
    Some(problem.to_wire(None, format!("Broker {id}: {text}")))
}
