//! The connections and the event callback of a client, and copies of it that replace one of them.

use tarn_client::Cluster;

use super::Admin;
use crate::events::Events;

impl Admin {
    /// The connections of this client.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// The callback that receives this client's events.
    pub fn events(&self) -> &Events {
        &self.events
    }

    /// A client of the same cluster, through the connections of `cluster`.
    pub fn through(&self, cluster: Cluster) -> Admin {
        Admin {
            events: self.events.clone(),
            cluster,
            ..*self
        }
    }

    /// A client with the same connections, whose events go to another callback.
    pub fn with_events(&self, events: Events) -> Admin {
        Admin {
            events,
            ..self.through(self.cluster.clone())
        }
    }
}
