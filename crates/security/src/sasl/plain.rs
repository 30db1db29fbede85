//! PLAIN (RFC 4616): its one message, and the users of a listener. Not here: encryption, without
//! which everybody on the way reads the password.

use std::collections::HashMap;

use ring::digest::{Digest, SHA256, digest};
use subtle::ConstantTimeEq;

use super::{Identity, Mechanism, Rejection, jaas};
use crate::{InvalidKey, Properties, Secret};

pub(super) fn message(user: &str, password: &Secret) -> String {
    format!("\0{user}\0{}", password.expose())
}

/// Hashes of the passwords, by user: they have one length, so a comparison tells none.
pub(super) struct PlainUsers(HashMap<String, Digest>);

impl PlainUsers {
    /// From the options `user_NAME="PASSWORD"`.
    pub(super) fn new(options: &Properties) -> Result<PlainUsers, InvalidKey> {
        let user = |(option, password): (&str, &str)| {
            Some((option.strip_prefix("user_")?.to_owned(), hash(password)))
        };
        let users: HashMap<_, _> = options.iter().filter_map(user).collect();
        if users.is_empty() {
            return Err(jaas::invalid(format!(
                "PLAIN has no users; set listener.name.NAME.plain.sasl.jaas.config to {} required \
                 user_alice=\"PASSWORD\";",
                jaas::module_of(Mechanism::Plain)
            )));
        }
        Ok(PlainUsers(users))
    }

    pub(super) fn check(&self, message: &str) -> Result<Identity, Rejection> {
        let parts: Vec<&str> = message.splitn(4, '\0').collect();
        let [authorization_id, user, password] = parts[..] else {
            return Err(Rejection::malformed());
        };
        if user.is_empty() || password.is_empty() {
            return Err(Rejection::new("the user name or the password is empty"));
        }
        // A user who is not known costs the same work (CVE-2021-38153).
        let (given, known) = (hash(password), self.0.get(user));
        let is_same: bool = given
            .as_ref()
            .ct_eq(known.unwrap_or(&given).as_ref())
            .into();
        if !is_same || known.is_none() {
            return Err(Rejection::wrong_password(known.map(|_| user)));
        }
        Identity::new(user, authorization_id)
    }
}

fn hash(password: &str) -> Digest {
    digest(&SHA256, password.as_bytes())
}
