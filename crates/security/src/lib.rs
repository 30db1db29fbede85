//! The `security` crate: who is at the other end of a connection, and what they may do.
//!
//! It turns Kafka's `ssl.*` and `sasl.*` keys into what a listener or a client needs, has the SASL
//! mechanisms as steps from bytes to bytes, and decides by ACLs. It knows no Kafka request
//! and opens no connection to a broker: `transport` encrypts, `client` and `server` carry the
//! exchanges.
//!
//! No secret gets into an error, a log line or `Debug` output: whatever holds one is a [`Secret`].

pub mod acl;
mod client;
mod connection;
mod credentials;
pub mod input;
mod java_regex;
mod login_secrets;
mod principal;
mod properties;
pub mod properties_file;
mod protocol;
mod providers;
pub mod sasl;
mod secret;
pub mod tls;

pub use client::ClientSecurity;
pub use connection::{ConnectionProperties, IdleLimit};
pub use credentials::{Credentials, NamedResources, RemoteRules};
pub use login_secrets::LoginSecrets;
pub use principal::Principal;
pub use properties::{InvalidKey, Properties};
pub use protocol::SecurityProtocol;
pub use providers::{Providers, REMOTE_PATHS, REMOTE_VARIABLES};
pub use sasl::{Login, LoginRules};
pub use secret::Secret;
pub use tls::{ClientTls, ServerTls};
