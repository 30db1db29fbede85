//! SCRAM users. Passwords are salted and hashed here, and never sent.

use std::collections::BTreeMap;

use tarn_client::Handle;
use tarn_security::Secret;
use tarn_security::sasl::{SCRAM_ITERATIONS, ScramHash};
use tarn_wire::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use tarn_wire::{ErrorCode, Uuid, messages as m};

use super::connection::{BATCH_MAX, ClusterAdmin, check};
use crate::brokers::Result;

type Users = BTreeMap<String, Vec<ScramHash>>;

async fn users_at(broker: Handle) -> Result<Users> {
    let request = m::DescribeUserScramCredentialsRequest {
        // Null means the same, but Kafka never responds if it denies that request.
        users: Some(Vec::new()),
        ..Default::default()
    };
    let (response, what) = (broker.call(&request).await?, "list the users");
    check(response.error_code, &response.error_message, what)?;
    let mut users = Users::new();
    for user in response.results {
        check(user.error_code, &user.error_message, what)?;
        let codes = user.credential_infos.iter().map(|it| it.mechanism);
        users.insert(
            user.user.into(),
            codes.filter_map(ScramHash::from_code).collect(),
        );
    }
    Ok(users)
}

impl ClusterAdmin {
    /// The credentials of each user.
    pub async fn users(&self) -> Result<Users> {
        let list = async || users_at(self.broker().await?).await;
        self.retry(list).await
    }

    /// Creates or replaces the credentials of each user for these mechanisms.
    pub async fn set_passwords(
        &self,
        passwords: &BTreeMap<String, Secret>,
        hashes: &[ScramHash],
    ) -> Result<()> {
        let iterations = *SCRAM_ITERATIONS.start();
        // Kafka alters only one credential of a user in a request.
        for &hash in hashes {
            for users in Vec::from_iter(passwords).chunks(BATCH_MAX) {
                let upsertions = users.iter().map(|(name, password)| {
                    let salt = Uuid::random().0.to_vec();
                    let salted = hash.salted_password(password.expose(), &salt, iterations);
                    ScramCredentialUpsertion {
                        name: name.as_str().into(),
                        mechanism: hash as i8,
                        iterations,
                        salted_password: salted.into(),
                        salt: salt.into(),
                        ..Default::default()
                    }
                });
                let request = m::AlterUserScramCredentialsRequest {
                    upsertions: upsertions.collect(),
                    ..Default::default()
                };
                self.alter_users(&request).await?;
            }
        }
        self.await_applied(async |broker| {
            let users = users_at(broker).await?;
            let has_all = |own: &Vec<ScramHash>| hashes.iter().all(|it| own.contains(it));
            let exists = |name| users.get(name).is_some_and(has_all);
            Ok(passwords.keys().all(exists))
        })
        .await
    }

    /// Deletes every credential of the users. Their ACLs and open connections stay.
    pub async fn delete_users(&self, names: &[String]) -> Result<()> {
        for hash in [ScramHash::Sha256, ScramHash::Sha512] {
            for names in names.chunks(BATCH_MAX) {
                let deletions = names.iter().map(|name| ScramCredentialDeletion {
                    name: name.into(),
                    mechanism: hash as i8,
                    ..Default::default()
                });
                let request = m::AlterUserScramCredentialsRequest {
                    deletions: deletions.collect(),
                    ..Default::default()
                };
                self.alter_users(&request).await?;
            }
        }
        self.await_applied(async |broker| {
            let users = users_at(broker).await?;
            Ok(!names.iter().any(|name| users.contains_key(name)))
        })
        .await
    }

    async fn alter_users(&self, request: &m::AlterUserScramCredentialsRequest) -> Result<()> {
        let send = async || {
            for result in self.call(request).await?.results {
                // A credential to delete does not exist.
                if result.error_code != ErrorCode::RESOURCE_NOT_FOUND.0 {
                    let what = format!("alter user {}", tarn_types::escape_text(&result.user));
                    check(result.error_code, &result.error_message, &what)?;
                }
            }
            Ok(())
        };
        self.retry(send).await
    }
}
