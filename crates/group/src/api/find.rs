//! Which broker coordinates a group. Not here: what is answered for it (`FindCoordinator` is the
//! server's, which knows of every kind of coordinator).

use tarn_coordinator::CoordinatorError;
use tarn_types::{NodeId, topics};
use tarn_wire::ErrorCode;

use crate::coordinator::GroupCoordinator;

impl GroupCoordinator {
    /// Creates `__consumer_offsets` when it is missing.
    ///
    /// # Errors
    /// Why it could not be created.
    pub async fn ensure_topic(&self) -> Result<(), CoordinatorError> {
        self.runtime.ensure_topic().await.map(|_| ())
    }

    /// The broker that coordinates `group`.
    ///
    /// # Errors
    /// COORDINATOR_NOT_AVAILABLE while no broker leads its partition or `__consumer_offsets` does
    /// not exist.
    pub fn coordinator_of(&self, group: &str) -> Result<NodeId, ErrorCode> {
        let image = self.replicas.image();
        let topic = image
            .topic(topics::CONSUMER_OFFSETS)
            .ok_or(ErrorCode::COORDINATOR_NOT_AVAILABLE)?;
        let partition = tarn_types::partition_for_key(group, topic.partition_count());
        topic
            .partition(partition)
            .and_then(|partition| partition.leader.known())
            .ok_or(ErrorCode::COORDINATOR_NOT_AVAILABLE)
    }
}
