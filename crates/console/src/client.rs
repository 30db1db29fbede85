//! The Kafka client that acts for a user.

use tarn_admin::{Admin, AdminError, Events};
use tarn_security::ClientSecurity;
use tarn_wire::ProtocolRevision;

/// How one user connects to the cluster.
#[derive(Clone)]
pub(crate) struct Client {
    /// `None` if the listener does not authenticate.
    pub(crate) user: Option<String>,
    pub(crate) bootstrap: String,
    pub(crate) security: ClientSecurity,
}

impl Client {
    /// New connections. A broker responds in order, so slow requests must not share them.
    pub(crate) async fn connect(&self, events: Events) -> Result<Admin, AdminError> {
        let revision = ProtocolRevision::April2026;
        Admin::connect(&self.bootstrap, &self.security, revision, events).await
    }
}
