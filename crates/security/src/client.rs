//! How a client secures its connections. Not here: TLS and logins themselves.

use crate::{ClientTls, Login};

/// The default is plain text.
#[derive(Clone, Debug, Default)]
pub struct ClientSecurity {
    /// Encrypts, and checks who answers.
    pub tls: Option<ClientTls>,
    /// Proves who calls.
    pub login: Option<Login>,
}
