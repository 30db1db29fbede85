//! TLS, SASL and ACLs: towards clients, between nodes, and towards the source of a mirror.

mod acls;
mod tls;
mod tls_limits;
mod sasl;
mod between_nodes;
mod hostile_source;
mod secrets;
mod sources;
