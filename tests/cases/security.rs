//! TLS, SASL and ACLs: towards clients, between nodes, and towards the source of a mirror.

mod acl_sync;
mod clients;
mod guide;

const AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
