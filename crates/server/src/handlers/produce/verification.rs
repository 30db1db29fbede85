//! Confirms with the coordinator that transactional batches belong to an open transaction.

use tarn_records::BatchHeader;
use tarn_replica::{Partition, Producer, ReplicaError, VerificationGuard};
use tarn_transaction::{DISABLED, Verification};
use tarn_types::{TopicPartition, topics};
use tarn_wire::{ErrorCode, Str};

use super::{Part, PartRefusal, append_refusal};
use crate::dispatch::Call;
use crate::node::Node;

/// Why a transactional batch is not appended.
pub(super) enum Unverified {
    Partition(ReplicaError),
    Coordinator(ErrorCode),
}

/// The partitions to which a transaction has not written yet.
pub(super) struct Question {
    id: Str,
    producer: Producer,
    partitions: Vec<TopicPartition>,
}

/// Takes a guard for each transactional batch. If it returns a question, that must be asked before
/// any append.
pub(super) fn begin(id: &Str, parts: &mut [Part], body: &[u8]) -> Option<Question> {
    let (mut first, mut partitions) = (None, Vec::new());
    for part in parts {
        let batch = part.range.clone().and_then(|range| body.get(range));
        let header = batch.and_then(|batch| BatchHeader::parse(batch).ok());
        let (Ok(partition), Some(header)) = (&part.target, header) else {
            continue;
        };
        if !header.is_transactional() || topics::is_internal(partition.topic()) {
            continue;
        }
        let producer = Producer {
            id: header.producer_id,
            epoch: header.producer_epoch,
        };
        let guard = match *first.get_or_insert(producer) == producer {
            true => partition
                .begin_verification(producer)
                .map_err(Unverified::Partition),
            false => Err(Unverified::Coordinator(
                ErrorCode::INVALID_PRODUCER_ID_MAPPING,
            )),
        };
        if guard.as_ref().is_ok_and(|guard| !guard.is_open()) {
            partitions.push(TopicPartition::new(partition.topic(), part.index));
        }
        part.verified = Some(Box::new(guard));
    }
    first
        .filter(|_| !partitions.is_empty())
        .map(|producer| Question {
            id: id.detach(),
            producer,
            partitions,
        })
}

impl Question {
    /// Withdraws the guards that the coordinator does not confirm.
    pub(super) async fn ask(self, node: &Node, version: i16, parts: &mut [Part]) {
        let how = Verification::of_produce(version);
        let verified = node
            .transactions
            .verify(&self.id, self.producer, &self.partitions, how);
        let Err(code) = verified.await else { return };
        for verified in parts
            .iter_mut()
            .filter_map(|part| part.verified.as_deref_mut())
        {
            if verified.as_ref().is_ok_and(|guard| !guard.is_open()) {
                *verified = Err(Unverified::Coordinator(code));
            }
        }
    }
}

/// The guard of a transactional batch, or its error.
pub(super) fn guard(
    node: &Node,
    call: &Call,
    partition: &Partition,
    verified: Option<Result<VerificationGuard, Unverified>>,
) -> Result<VerificationGuard, PartRefusal> {
    let refusal = |error: ReplicaError| append_refusal(node, call, partition, &error);
    let (code, text) = match verified {
        Some(Ok(guard)) => return Ok(guard),
        Some(Err(Unverified::Partition(error))) => return Err(refusal(error)),
        Some(Err(Unverified::Coordinator(code))) => match code {
            ErrorCode::INVALID_TXN_STATE if !node.transactions.is_enabled() => (code, DISABLED),
            ErrorCode::NOT_ENOUGH_REPLICAS => (
                code,
                "the transaction coordinator cannot confirm the transaction now; retry",
            ),
            ErrorCode::INVALID_TXN_STATE | ErrorCode::TRANSACTION_ABORTABLE => {
                (code, "the partition is not part of an open transaction")
            }
            _ => (code, code.message()),
        },
        None => {
            partition.check_writable().map_err(refusal)?;
            let code = ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED;
            (code, "a transactional batch requires a transactional id")
        }
    };
    Err(PartRefusal::new(code, text))
}
