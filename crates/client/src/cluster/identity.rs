//! Which cluster the connections must lead to, and the advertised addresses that lead to another.

use tarn_types::NodeId;
use tarn_wire::Str;

use super::{BROKERS_MAX, Cluster, MetadataTopics, brokers_of, node_peer};
use crate::ClientError;

impl Cluster {
    /// Requires every later shared connection to lead to the cluster that has responded last.
    pub fn pin_id(&self) {
        if let Some(id) = self.view().cluster_id {
            self.inner.pinned_id.get_or_init(|| id);
        }
    }

    pub(super) fn expected_id(&self) -> Option<&Str> {
        let configured = self.inner.options.cluster_id.as_ref();
        configured.or(self.inner.pinned_id.get())
    }

    pub(super) fn suspect(&self, node: NodeId) {
        let mut suspects = self.inner.suspects.lock();
        if suspects.len() < BROKERS_MAX {
            suspects.insert(node);
        }
    }

    /// The error of a broker that the right cluster advertises at the address of another cluster.
    /// It sends no request unless an earlier connection has met another cluster.
    pub async fn misadvertised_broker(&self) -> Option<ClientError> {
        let suspects = self.inner.suspects.lock().clone();
        if suspects.is_empty() {
            return None;
        }
        // If this fails, the whole cluster may have been replaced, which is a different fault.
        let (_, response) = self.any_metadata(&MetadataTopics::None).await.ok()?;
        let advertised = brokers_of(&response);
        for node in suspects {
            if let Some(peer) = advertised.get(&node).map(node_peer) {
                let outcome = self.connect(&peer).await;
                if let Err(error @ ClientError::WrongCluster { .. }) = outcome {
                    return Some(error);
                }
            }
            self.inner.suspects.lock().remove(&node);
        }
        None
    }
}
