//! How a client secures its connections. Not here: TLS and logins themselves.

use crate::ClientTls;

/// The default is plain text.
#[derive(Clone, Debug, Default)]
pub struct ClientSecurity {
    /// Encrypts, and checks who answers.
    pub tls: Option<ClientTls>,
}
