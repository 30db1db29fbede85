//! Detects a log directory that was restored from an older copy, or has lost its journal.
//!
//! Each process adds its incarnation id to a file in every log directory before it registers. A
//! directory that lacks the id of the broker's last registration was copied before that process
//! started. Unlike the clean-shutdown marker, the file survives a kill.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tarn_controller::plan::plan_stale_directories;
use tarn_controller::{ApiError, Controller};
use tarn_log::LogDir;
use tarn_metadata::BrokerImage;
use tarn_replica::directory_id;
use tarn_types::NodeId;
use tarn_wire::Uuid;
use tarn_wire::messages::BrokerRegistrationRequest;

use super::registration::{self, Registration};
use crate::error::StartError;

const FILE: &str = "incarnations";
/// The content of the file in a directory that may have lost records.
const STALE: &str = "stale\n";
/// Earlier ids that are kept: their registrations may still be committed. All fit in one sector.
const KEPT_MAX: usize = 16;
/// Releases that support this format write the file.
const FILE_FORMAT: i16 = 3;
/// Releases that support this format keep the record of whether a directory has a journal.
const JOURNAL_MARKER_FORMAT: i16 = 4;

/// Registers the broker. Its replicas in stale directories lose their eligibility for leadership.
pub(super) async fn register(
    controller: &Controller,
    request: BrokerRegistrationRequest,
    dirs: &[Arc<LogDir>],
    session: Duration,
) -> Result<Registration, StartError> {
    let (image, broker, own) = (
        controller.image(),
        NodeId(request.broker_id),
        request.incarnation_id,
    );
    let last = image.broker(broker);
    let is_stale = |dir: &&Arc<LogDir>| {
        let is_marked = || fs::read(dir.path().join(FILE)).is_ok_and(|it| it == STALE.as_bytes());
        last.zip(directory_id(dir)).is_some_and(|(last, id)| {
            let was_stamped = last.newest_format() >= FILE_FORMAT && last.log_dirs.contains(&id);
            reports_lost_journal(dir, last)
                || is_marked()
                || was_stamped && !read(dir.path()).contains(&last.incarnation)
        })
    };
    let (stale, current): (Vec<_>, Vec<_>) = dirs.iter().partition(is_stale);
    let stamp = |dir: &Arc<LogDir>| {
        if let Err(error) = add(dir.path(), own, last.map(|last| last.incarnation)) {
            tracing::warn!(
                dir = %dir.path().display(), %error,
                "cannot write the incarnation id; the next start treats the directory as stale"
            );
        }
    };
    current.into_iter().for_each(stamp);
    let registration = registration::register(controller, request, session).await?;
    for dir in stale {
        tracing::warn!(
            dir = %dir.path().display(),
            "the log directory is older than this broker's last run; its replicas may lack records \
             and have to catch up before they can lead"
        );
        let ids: Vec<Uuid> = directory_id(dir).into_iter().collect();
        let demoted = controller.submit("stale log directory", move |image, ctx| {
            Ok::<_, ApiError>((plan_stale_directories(image, &ctx.rules, broker, &ids), ()))
        });
        demoted.await.map_err(|error| StartError::Component {
            component: "the log directories",
            reason: error.to_string(),
        })?;
        // Only now: after a crash before this point the directory is found stale again.
        stamp(dir);
    }
    for dir in dirs {
        let accepted = dir.accept_lost_journal();
        accepted.map_err(|error| StartError::LogDir {
            path: dir.path().to_owned(),
            reason: error.to_string(),
        })?;
    }
    Ok(registration)
}

/// Logs the loss of the journal that the process of `last` left, and returns whether there is one.
fn reports_lost_journal(dir: &LogDir, last: &BrokerImage) -> bool {
    // After a rollback, the earlier release removes the journal without the record of it.
    let is_lost = dir.has_lost_journal() && last.newest_format() >= JOURNAL_MARKER_FORMAT;
    if is_lost {
        tracing::error!(
            dir = %dir.path().display(),
            "the journal of the log directory is missing after an unclean shutdown; acknowledged \
             records are lost unless another replica has them"
        );
    }
    is_lost
}

/// Makes a directory stale, also if an operator later removes the reason why it cannot be opened.
pub(super) fn mark_stale(dir: &Path) {
    if let Err(error) = write(dir, STALE) {
        tracing::warn!(dir = %dir.display(), %error, "cannot mark the log directory as stale");
    }
}

/// The ids in a directory, newest first. An unreadable file proves nothing, so it has none.
fn read(dir: &Path) -> Vec<Uuid> {
    let text = fs::read_to_string(dir.join(FILE)).unwrap_or_default();
    text.lines().filter_map(|line| line.parse().ok()).collect()
}

/// Adds `own`, and keeps `registered` however old it is.
fn add(dir: &Path, own: Uuid, registered: Option<Uuid>) -> io::Result<()> {
    let mut ids = read(dir);
    ids.sort_by_key(|id| Some(*id) != registered);
    ids.truncate(KEPT_MAX);
    ids.insert(0, own);
    let text: String = ids.iter().map(|id| format!("{id}\n")).collect();
    write(dir, &text)
}

/// Writes in place, so it needs no space.
fn write(dir: &Path, text: &str) -> io::Result<()> {
    let mut options = File::options();
    options.write(true).create(true).truncate(false).mode(0o600);
    let mut file = options.open(dir.join(FILE))?;
    file.write_all(text.as_bytes())?;
    file.set_len(text.len() as u64)?;
    file.sync_all()?;
    File::open(dir)?.sync_all()
}
