//! TLS, SASL and ACLs: towards clients, between nodes, and towards the source of a mirror.

mod acls;
mod between_nodes;
mod hostile_source;
mod sasl;
mod secrets;
mod sources;
mod tls;
mod tls_limits;
