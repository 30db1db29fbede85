//! What the background tasks of a broker share.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tarn_archive::{OBJECT_BYTES, ObjectId, PartitionFolder, UploadBuffers};
use tarn_controller::Controller;
use tarn_metadata::archive::PartitionArchive;
use tarn_replica::ReplicaManager;
use tarn_types::now_ms;
use tarn_wire::Str;

use crate::error::TieringError;
use crate::health::Operation;
use crate::remote::Remote;

pub(crate) struct Service {
    pub remote: Arc<Remote>,
    pub controller: Controller,
    pub replicas: Arc<ReplicaManager>,
    pub buffers: Arc<UploadBuffers>,
    /// The marker was read after the last failure.
    has_marker: AtomicBool,
}

impl Service {
    pub(crate) fn new(
        remote: &Arc<Remote>,
        controller: &Controller,
        replicas: &Arc<ReplicaManager>,
    ) -> Service {
        Service {
            remote: remote.clone(),
            controller: controller.clone(),
            replicas: replicas.clone(),
            buffers: UploadBuffers::new(OBJECT_BYTES),
            has_marker: AtomicBool::new(false),
        }
    }

    /// Reads the marker, which shows that this is the bucket that the other brokers use.
    pub(crate) async fn check_marker(&self) -> Result<(), TieringError> {
        let result = self.remote.open(&self.controller).await;
        self.has_marker.store(result.is_ok(), Ordering::Relaxed);
        self.report(Operation::Marker, &Str::default(), result.as_ref().err());
        result.map(drop)
    }

    /// The folder of a partition, once this broker has seen the marker and may change the archive.
    pub(crate) async fn folder(
        &self,
        archive: &PartitionArchive,
    ) -> Result<PartitionFolder, TieringError> {
        if !self.has_marker.load(Ordering::Relaxed) || self.remote.has_second_writer() {
            self.check_marker().await?;
        }
        Ok(self.remote.partition(&self.controller.image(), archive))
    }

    /// Records the result of an operation; `None` is a success.
    pub(crate) fn report(&self, operation: Operation, mirror: &Str, error: Option<&TieringError>) {
        if error.is_some() {
            self.has_marker.store(false, Ordering::Relaxed);
        }
        self.remote.health.report(operation, mirror, error);
    }

    /// The name of the manifest after that of `archive`. Its sequence number is a time, so it gives
    /// the age of garbage, and it increases even if the metadata has gone back.
    pub(crate) fn next_manifest_id(&self, archive: &PartitionArchive) -> ObjectId {
        let identity = self
            .controller
            .image()
            .archive_identity()
            .unwrap_or_default();
        let earliest = now_ms()
            .max(identity.replaced_ms)
            .max(identity.recovered_ms);
        ObjectId::new(earliest.max(archive.contents.sequence + 1))
    }
}
