//! Keeps the bucket up to date with the logs, for tiered topics and for archives. The server runs
//! it whenever `archive.url` is set.
//!
//! `schedule` and `garbage` decide, and do no I/O. `uploader` runs their actions for the partitions
//! that this broker leads, and `collector` for those that need no leader.
//!
//! Objects are written first, then their manifest, then the metadata that names it, and only then
//! is anything deleted. So a crash leaves only objects that no committed manifest names, and a
//! later audit deletes them. That is safe only with one writer, which `ownership` ensures.

mod audit;
mod claim;
mod collector;
mod draft;
mod error;
mod expiry;
mod garbage;
mod grace;
mod health;
mod observe;
mod ownership;
mod recall;
mod remote;
mod schedule;
mod service;
pub mod staging;
mod uploader;

use std::sync::Arc;

use tarn_controller::Controller;
use tarn_replica::ReplicaManager;
use tokio::runtime::Handle;

pub use self::audit::is_loss;
pub use self::claim::Claim;
pub use self::error::TieringError;
pub use self::expiry::ExpiryLimit;
pub use self::grace::Grace;
pub use self::health::{Failure, Health, Operation};
pub use self::observe::has_expired_objects;
pub use self::remote::{Remote, borrowed_manifests, commit, manifest_id};
pub use self::schedule::{Holder, Periods, is_released};
use self::service::Service;

/// Starts the background work, which ends with [`Remote::tasks`]. A node that `has_mirroring` moves
/// the [`ExpiryLimit`] itself.
pub fn start(
    remote: &Arc<Remote>,
    controller: &Controller,
    replicas: &Arc<ReplicaManager>,
    has_mirroring: bool,
) {
    let service = Arc::new(Service::new(remote, controller, replicas));
    let runtime = Handle::current();
    let shared = service.clone();
    let upload = move |task| uploader::run(shared.clone(), task);
    remote.tasks.start("archive-upload", None, &runtime, upload);
    let shared = service.clone();
    let recall = move |task| recall::run(shared.clone(), task);
    remote.tasks.start("archive-recall", None, &runtime, recall);
    if !has_mirroring {
        let shared = service.clone();
        let expire = move |task| expiry::run(shared.clone(), task);
        remote.tasks.start("archive-expiry", None, &runtime, expire);
    }
    let collect = move |task| collector::run(service.clone(), task);
    remote
        .tasks
        .start("archive-collect", None, &runtime, collect);
}
