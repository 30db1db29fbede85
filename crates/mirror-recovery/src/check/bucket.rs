//! Whether this broker can use the bucket for a mirror's archive and its tiered topics.

use std::time::Duration;

use tarn_mirror_control::broker::Broker;
use tarn_mirror_restore::archive::Archive;
use tarn_wire::messages::check_mirror_response::MirrorCheckItem;

use super::facts::mirrored_topics;
use super::report::Item::Disk;
use super::report::{Problem, Remedy};

/// Shorter than the coordinator's wait for this broker.
const WAIT_MAX: Duration = Duration::from_secs(2);

const REPAIR: &str = "Restore access to the bucket of archive.url. Until then, consumers can read \
                      only the records that are on disk.";
const UNREADABLE: Problem<'_> = Disk.fail(
    "Brokers that cannot read remote records:",
    REPAIR,
    Remedy::RestoreBucket,
);
const SILENT: Problem<'_> = Disk.unknown(
    "Brokers whose bucket did not respond:",
    REPAIR,
    Remedy::RestoreBucket,
);
const FAILING: Problem<'_> = Disk.warn(
    "Problems with the bucket:",
    "Correct what the error names. Until then, records stay on disk, and the bucket may lack \
     restore points.",
    Remedy::RestoreBucket,
);

/// Reads the archive's marker, and adds what the background work has found.
pub(super) async fn probe(
    broker: &Broker,
    archive: &Archive,
    mirror: &str,
) -> Vec<MirrorCheckItem> {
    let image = broker.image();
    let topics = mirrored_topics(&image, mirror);
    let has_remote_part =
        broker.replicas.partitions().iter().any(|partition| {
            partition.log().has_remote_part() && topics.contains(partition.topic())
        });
    let mut found = Vec::new();
    match archive.remote().and_then(|remote| remote.folder(&image)) {
        None if has_remote_part => found.push((UNREADABLE, "archive.url is not set".to_owned())),
        Some(folder) if has_remote_part || archive.uses_bucket(mirror) => {
            let severe = |problem| if has_remote_part { problem } else { FAILING };
            found.push(match tokio::time::timeout(WAIT_MAX, folder.check()).await {
                Ok(Ok(())) => (Disk.note(), "the bucket responds".to_owned()),
                Ok(Err(error)) => (severe(UNREADABLE), error.to_string()),
                Err(_) => (severe(SILENT), format!("no response within {WAIT_MAX:?}")),
            });
        }
        _ => {}
    }
    let failures = archive.bucket_failures(mirror, Duration::ZERO);
    found.extend(failures.into_iter().map(|text| (FAILING, text)));
    let id = broker.id();
    let item = |(problem, text): (Problem<'_>, String)| {
        problem.to_wire(None, format!("Broker {id}: {text}"))
    };
    found.into_iter().map(item).collect()
}
