//! PLAIN (RFC 4616): its one message, and the users of a listener. Not here: encryption, without
//! which everybody on the way reads the password.

use std::collections::HashMap;

use ring::digest::{Digest, SHA256, digest};
use subtle::ConstantTimeEq;

use super::{Identity, Mechanism, Rejection, jaas};
use crate::properties_file::latin_1;
use crate::{InvalidKey, Properties, Secret};

pub(super) fn message(user: &str, password: &Secret) -> String {
    format!("\0{user}\0{}", password.expose())
}

/// Hashes of the passwords, by user: they have one length, so a comparison tells none. Each
/// user is also known as Java reads a UTF-8 file, which is what its clients then send.
pub(super) struct PlainUsers(HashMap<String, [Digest; 2]>);

impl PlainUsers {
    /// From the options `user_NAME="PASSWORD"`.
    pub(super) fn new(options: &Properties) -> Result<PlainUsers, InvalidKey> {
        let user = |(option, password): (&str, &str)| {
            let hashes = [hash(password), hash(&latin_1(password))];
            Some((option.strip_prefix("user_")?.to_owned(), hashes))
        };
        let written = || options.iter().filter_map(user);
        let as_java = written().map(|(name, hashes)| (latin_1(&name), hashes));
        let users: HashMap<_, _> = as_java.chain(written()).collect();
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
        let hashes = known.copied().unwrap_or([given; 2]);
        let [as_written, as_java] = hashes.map(|hash| given.as_ref().ct_eq(hash.as_ref()));
        let is_same = bool::from(as_written | as_java);
        if !is_same || known.is_none() {
            return Err(Rejection::wrong_password(known.map(|_| user)));
        }
        Identity::new(user, authorization_id)
    }
}

fn hash(password: &str) -> Digest {
    digest(&SHA256, password.as_bytes())
}
