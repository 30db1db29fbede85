//! The SCRAM users of the image: what a broker needs to check a password without knowing it. Not
//! here: how these keys are derived, and the exchange that uses them (`tarn-security`).

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use tarn_wire::Str;
use tarn_wire::messages::{RemoveUserScramCredentialRecord, UserScramCredentialRecord};

use crate::Record;

/// What is kept of one password (RFC 5802, section 3). `Debug` shows no key: a password can be
/// guessed from them.
#[derive(Clone, PartialEq, Eq)]
pub struct ScramCredential {
    /// Salt of the key derivation.
    pub salt: Vec<u8>,
    /// Its rounds.
    pub iterations: i32,
    /// Checks the proof of a client.
    pub stored_key: Vec<u8>,
    /// Proves the broker to the client.
    pub server_key: Vec<u8>,
}

impl ScramCredential {
    /// The record that gives it to a user. `mechanism` is the number of the wire.
    pub fn to_record(&self, user: &str, mechanism: i8) -> Record {
        Record::from(UserScramCredentialRecord {
            name: Str::from(user),
            mechanism,
            salt: self.salt.clone().into(),
            stored_key: self.stored_key.clone().into(),
            server_key: self.server_key.clone().into(),
            iterations: self.iterations,
            ..UserScramCredentialRecord::default()
        })
    }
}

impl fmt::Debug for ScramCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScramCredential")
            .field("iterations", &self.iterations)
            .finish_non_exhaustive()
    }
}

/// Credentials by user and number of the mechanism. A user exists while it has one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScramUsers(BTreeMap<Str, BTreeMap<i8, Arc<ScramCredential>>>);

impl ScramUsers {
    /// All users, sorted.
    pub fn names(&self) -> impl Iterator<Item = &Str> {
        self.0.keys()
    }

    /// The credentials of a user, with their mechanisms.
    pub fn of(&self, user: &str) -> impl Iterator<Item = (i8, &Arc<ScramCredential>)> {
        let all = self.0.get(user).into_iter().flatten();
        all.map(|(mechanism, credential)| (*mechanism, credential))
    }

    /// One credential.
    pub fn get(&self, user: &str, mechanism: i8) -> Option<&Arc<ScramCredential>> {
        self.0.get(user)?.get(&mechanism)
    }

    /// The records that build all of it.
    pub fn to_records(&self) -> impl Iterator<Item = Record> {
        self.names().flat_map(|user| {
            let all = self.of(user);
            all.map(|(mechanism, credential)| credential.to_record(user, mechanism))
        })
    }

    pub(super) fn set(&mut self, record: &UserScramCredentialRecord) {
        let credential = ScramCredential {
            salt: record.salt.to_vec(),
            iterations: record.iterations,
            stored_key: record.stored_key.to_vec(),
            server_key: record.server_key.to_vec(),
        };
        let of_user = self.0.entry(record.name.detach()).or_default();
        of_user.insert(record.mechanism, Arc::new(credential));
    }

    pub(super) fn remove(&mut self, record: &RemoveUserScramCredentialRecord) {
        if let Some(of_user) = self.0.get_mut(&record.name) {
            of_user.remove(&record.mechanism);
            if of_user.is_empty() {
                self.0.remove(&record.name);
            }
        }
    }
}
