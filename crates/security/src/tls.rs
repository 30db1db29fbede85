//! Kafka's `ssl.*` keys, turned into what a listener ([`ServerTls`]) or a client ([`ClientTls`])
//! needs for a handshake. Not here: sessions and sockets (`tarn_transport`).
//!
//! `stores` finds keys and certificates in the formats `pem`, `pkcs12` and `jks`; `reloading` reads
//! them again; `trust` decides who is believed; `subject` and `mapping` make a principal of a
//! certificate; `suites` chooses versions and ciphers; `causes` puts failures into words.

mod causes;
mod certificate;
mod client;
mod der;
mod jks;
mod mapping;
mod pem;
mod pkcs12;
mod reloading;
mod server;
mod stores;
mod subject;
mod suites;
mod trust;

pub use causes::{cause_at_client, cause_at_listener};
pub use client::ClientTls;
pub(crate) use client::client_config;
pub use mapping::KEY as CERTIFICATE_RULES;
pub use server::ServerTls;
pub use suites::provider;

#[cfg(test)]
mod tests;
