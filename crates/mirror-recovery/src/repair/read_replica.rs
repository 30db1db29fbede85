//! Serves ReadReplica, with which another broker repairs its replica of a compacted partition.

use tarn_log::Integrity;
use tarn_mirror_control::access::need_broker;
use tarn_mirror_control::error::MirrorError;
use tarn_mirror_control::revision::Caller;
use tarn_mirror_model::task::blocking;
use tarn_replica::{ReplicaError, ReplicaManager};
use tarn_types::LeaderEpoch;
use tarn_wire::messages::{ReadReplicaRequest, ReadReplicaResponse};

use super::Repairs;

const READ_BYTES: u64 = 1 << 20;

impl Repairs {
    /// Serves ReadReplica.
    pub async fn read_replica(
        &self,
        caller: &Caller,
        request: ReadReplicaRequest,
    ) -> Result<ReadReplicaResponse, MirrorError> {
        need_broker::<ReadReplicaRequest>(caller)?;
        let replicas = self.broker.replicas.clone();
        let response = blocking(move || read(&replicas, &request)).await;
        response.map_err(|error| MirrorError::Other {
            code: error.code(),
            text: error.to_string(),
        })
    }
}

fn read(
    replicas: &ReplicaManager,
    request: &ReadReplicaRequest,
) -> Result<ReadReplicaResponse, ReplicaError> {
    let partition = replicas.partition_by_id(&request.topic_id, request.partition)?;
    partition.check_epoch(LeaderEpoch(request.current_leader_epoch))?;
    let (log, mut response) = (partition.log(), ReadReplicaResponse::default());
    if request.fetch_offset >= 0 {
        let _permit = log.wait_permit()?;
        if let Some(slice) =
            log.read(request.fetch_offset, READ_BYTES, log.high_watermark(), true)?
        {
            response.batches = slice.read()?;
        }
    }
    // In this order: the integrity then covers the records and offsets that are returned.
    response.high_watermark = log.high_watermark();
    response.log_end_offset = log.log_end_offset();
    response.epoch_at_offset = log
        .epoch_for_offset(request.epoch_offset)
        .unwrap_or_default()
        .0;
    response.integrity = match log.integrity() {
        _ if replicas.needs_repair(&partition) => Integrity::Suspect,
        // No repair will come, so the other replicas must not wait for one.
        Integrity::Suspect if !log.may_be_compacted() => Integrity::Unknown,
        integrity => integrity,
    } as i8;
    response.generation = log.generation().0;
    Ok(response)
}
