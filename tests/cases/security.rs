//! TLS, SASL and ACLs: towards clients, between nodes, and towards the source of a mirror.

mod acl_sync;
pub(crate) mod acls;
mod between_nodes;
mod clients;
mod guide;
mod hostile_source;
mod kerberos;
mod sasl;
mod secrets;
mod sources;
mod tls;
mod tls_limits;

pub(crate) const AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
