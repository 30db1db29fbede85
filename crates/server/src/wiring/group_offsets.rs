//! The group coordinator as mirroring sees it; the two crates do not know each other. Decides
//! nothing.

use std::sync::Arc;
use std::time::Duration;

use tarn_group::GroupCoordinator;
use tarn_mirror::LocalGroups;
use tarn_types::BoxFuture;
use tarn_wire::messages::{
    ReadGroupOffsetsRequest, ReadGroupOffsetsResponse, WriteGroupOffsetsRequest,
    WriteGroupOffsetsResponse,
};

pub(super) struct GroupOffsets(pub(super) Arc<GroupCoordinator>);

impl LocalGroups for GroupOffsets {
    fn accepts_id(&self, group: &str) -> bool {
        self.0.accepts_id(group)
    }

    fn renewal_age(&self) -> Duration {
        self.0.renewal_age()
    }

    fn ensure_topic(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async { self.0.ensure_topic().await.map_err(|e| e.to_string()) })
    }

    fn read(&self, request: ReadGroupOffsetsRequest) -> BoxFuture<'_, ReadGroupOffsetsResponse> {
        Box::pin(self.0.read_offsets(request))
    }

    fn write(&self, request: WriteGroupOffsetsRequest) -> BoxFuture<'_, WriteGroupOffsetsResponse> {
        Box::pin(self.0.write_offsets(request))
    }
}
