//! Tries the passwords of an import at the source, where the applications use them today.
//!
//! The source logs each failed login, so this runs only on request and tries each user once. It
//! only warns, because the passwords of the two clusters may differ on purpose.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use tarn_admin::administration::ClusterAdmin;
use tarn_admin::cluster_client;
use tarn_client::ConnectFault;
use tarn_mirror_model::words::count;
use tarn_security::sasl::{Mechanism, ScramHash, jaas_with_password};
use tarn_security::{ClientSecurity, Login, LoginRules, Properties, Secret};

use super::session::{Session, usage};
use crate::error::CliError;
use crate::properties;

/// So many rejections mean a wrong file or listener, and more would only fill the source's log.
const REJECTIONS_MAX: usize = 10;
/// How long the source gets to list its users.
const LISTING_LIMIT: Duration = Duration::from_secs(5);

type Users = BTreeMap<String, Vec<ScramHash>>;

#[derive(Debug, clap::Args)]
pub(crate) struct SourceLogins {
    /// Log in to this cluster once as each user, and warn of each password that it rejects. That
    /// cluster logs the failed logins.
    #[arg(long, value_name = "HOST:PORT", requires = "config_file")]
    source: Option<String>,
    /// The mirror's client properties for --source. The logins use its TLS settings and mechanism.
    #[arg(long, value_name = "FILE", requires = "source")]
    config_file: Option<PathBuf>,
}

pub(super) fn password_login(
    name: &str,
    password: &Secret,
    mechanism: Mechanism,
) -> Result<Login, CliError> {
    let jaas = jaas_with_password(mechanism, name, password.expose());
    let mechanism = mechanism.name();
    let jaas = jaas.ok_or_else(|| usage(format!("{mechanism} has no password")))?;
    let sasl = [("sasl.mechanism", mechanism), ("sasl.jaas.config", &jaas)];
    Login::new(&Properties::from_iter(sasl), &LoginRules::unrestricted()).map_err(CliError::failed)
}

/// Only the mirror's own mechanism is known to be enabled on its listener.
fn usable_mechanism(security: &ClientSecurity) -> Option<Mechanism> {
    match security.login.as_ref()?.mechanism() {
        mechanism @ Mechanism::Scram(_) => Some(mechanism),
        // PLAIN sends the password itself.
        Mechanism::Plain if security.tls.is_some() => Some(Mechanism::Plain),
        _ => None,
    }
}

/// Whether a login would fail with any password. `users` is `None` if the source hides them.
fn lacks_user(users: Option<&Users>, name: &str, mechanism: Mechanism) -> bool {
    let (Some(users), Mechanism::Scram(hash)) = (users, mechanism) else {
        return false;
    };
    !users.get(name).is_some_and(|hashes| hashes.contains(&hash))
}

async fn list_users(
    session: &Session<'_>,
    address: &str,
    security: &ClientSecurity,
) -> Option<Users> {
    let events = session.console.events();
    let admin = ClusterAdmin::connect(address, security, LISTING_LIMIT, events).await;
    admin.ok()?.users().await.ok()
}

impl SourceLogins {
    /// Fails only if an option or its file is invalid.
    pub(super) async fn check(
        &self,
        session: &Session<'_>,
        passwords: &BTreeMap<String, Secret>,
    ) -> Result<(), CliError> {
        let (Some(source), Some(file)) = (&self.source, &self.config_file) else {
            return Ok(());
        };
        let events = session.console.events();
        let mut security = properties::mirror_security(file)?;
        let Some(mechanism) = usable_mechanism(&security) else {
            events.warn("No password was tried: --config-file needs SCRAM, or PLAIN with TLS");
            return Ok(());
        };
        let cluster = cluster_client(source, &security)
            .map_err(|_| usage(format!("Invalid --source: '{source}' is not HOST:PORT")))?;
        // With several addresses, a client would repeat a rejected login at each.
        let address = match cluster.any().await {
            Ok(broker) => broker.peer().address.to_string(),
            Err(error) => {
                events.warn(format!("No password was tried: {error}"));
                return Ok(());
            }
        };
        let users = list_users(session, &address, &security).await;
        let (mut accepted, mut rejected) = (0_usize, 0_usize);
        for (name, password) in passwords {
            if lacks_user(users.as_ref(), name, mechanism) {
                let mechanism = mechanism.name();
                events.warn(format!(
                    "The source has no {mechanism} password of user {name:?}"
                ));
                continue;
            }
            security.login = Some(password_login(name, password, mechanism)?);
            match cluster_client(&address, &security)?.any().await {
                Ok(_) => accepted += 1,
                Err(error) if error.fault() == ConnectFault::Rejected => {
                    events.warn(format!("The source rejects the password of user {name:?}"));
                    rejected += 1;
                }
                Err(error) => {
                    events.warn(format!("The remaining passwords were not tried: {error}"));
                    break;
                }
            }
            if rejected == REJECTIONS_MAX {
                events.warn(format!("No password is tried after {rejected} rejections"));
                break;
            }
        }
        let all = count(passwords.len(), "password");
        eprintln!("The source accepts {accepted} of {all}.");
        Ok(())
    }
}
