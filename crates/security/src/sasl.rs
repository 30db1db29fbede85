//! SASL mechanisms as steps from bytes to bytes: [`Login`] for a client, [`Authenticator`] for a
//! listener. Not here: the requests that carry these bytes, deadlines, and the end of a session
//! (`client` and `server`).
//!
//! What takes long (deriving a key from a password, asking an identity provider or a KDC) runs on
//! other threads, with a limit for each login or listener.

mod authenticator;
mod aws;
mod cache;
mod http;
pub(crate) mod jaas;
mod kerberos;
mod keys;
mod login;
mod mechanism;
mod oauth;
mod plain;
mod rules;
mod scram;
#[cfg(test)]
mod tests;

pub use authenticator::{Authenticator, Identity, Rejection, ServerExchange, ServerStep};
pub use aws::{AwsCredentials, AwsKeys, AwsSource};
pub use jaas::{options as jaas_options, user_name, with_password as jaas_with_password};
pub use kerberos::keytab_of;
pub use kerberos::rules::{KEY as KERBEROS_RULES, KerberosRules, Unmapped};
pub use login::{ClientExchange, ClientMessage, Login, LoginError};
pub use mechanism::Mechanism;
pub use rules::LoginRules;
pub use scram::{SCRAM_ITERATIONS, ScramHash, scram_user_record};
