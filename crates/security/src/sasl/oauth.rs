//! OAUTHBEARER (RFC 7628, KIP-255, KIP-768): a client gets a token (`oauth/retriever.rs`), a
//! listener checks it (`oauth/validator.rs`). Not here: JWT assertions as a grant (KIP-1139).

mod endpoint;
mod jwk;
mod jwks;
mod jwt;
pub(super) mod retriever;
pub(super) mod validator;
