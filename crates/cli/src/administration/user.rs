//! `tarn user`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use clap::builder::NonEmptyStringValueParser as NonEmpty;
use serde_json::json;
use tarn_admin::AdminError;
use tarn_admin::effects::EffectKind;
use tarn_mirror_model::words::count;
use tarn_security::sasl::{Mechanism, ScramHash, jaas_options};
use tarn_security::{Properties, Providers, Secret};

use super::passwords::{PasswordSource, read_users};
use super::session::{Change, DELETE, Session, unasked};
use super::source_logins::{SourceLogins, password_login};
use super::table::table;
use crate::error::CliError;
use crate::literals::{Lookalike, warn_of_password};
use crate::options::Confirm;
use crate::properties;
use crate::render::Layout;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Create a user, or set the password of an existing one.
    Create {
        #[arg(value_parser = NonEmpty::new())]
        name: String,
        #[command(flatten)]
        password: PasswordSource,
        #[command(flatten)]
        options: Options,
    },
    /// Create the users of a file of NAME=PASSWORD lines, or set their passwords.
    Import {
        file: PathBuf,
        #[command(flatten)]
        options: Options,
        #[command(flatten)]
        logins: SourceLogins,
    },
    /// List the users and their mechanisms.
    List,
    /// Delete users. Their ACLs and open connections stay.
    Delete {
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
        #[command(flatten)]
        confirm: Confirm,
    },
    /// Test a password. Only the TLS settings of --command-config are used.
    Login {
        name: String,
        #[command(flatten)]
        password: PasswordSource,
        /// SCRAM-SHA-512, SCRAM-SHA-256 or PLAIN.
        #[arg(long, default_value = "SCRAM-SHA-512", value_parser = Mechanism::parse)]
        mechanism: Mechanism,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Set only this mechanism's password [default: SCRAM-SHA-256 and SCRAM-SHA-512]
    #[arg(long, value_parser = scram_hash)]
    mechanism: Option<ScramHash>,

    /// Print what would be done and change nothing.
    #[arg(long)]
    dry_run: bool,
}

fn scram_hash(text: &str) -> Result<ScramHash, &'static str> {
    match Mechanism::parse(text) {
        Ok(Mechanism::Scram(hash)) => Ok(hash),
        _ => Err("expected SCRAM-SHA-256 or SCRAM-SHA-512"),
    }
}

pub(super) async fn run(command: &Command, session: &Session<'_>) -> Result<(), CliError> {
    match command {
        Command::Create {
            name,
            password,
            options,
        } => {
            let password = password.read(&["Password", "Password again"])?;
            warn_of_password(&format!("user {name:?}"), password.expose());
            if let Some(lookalike) = Lookalike::of_name(name) {
                eprintln!("Warning: {}", lookalike.explain(name));
            }
            set(session, BTreeMap::from([(name.clone(), password)]), options).await
        }
        Command::Import {
            file,
            options,
            logins,
        } => {
            let passwords = read_users(file)?;
            logins.check(session, &passwords).await?;
            set(session, passwords, options).await
        }
        Command::List => {
            let mut users = Vec::new();
            for (user, hashes) in session.connect().await?.users().await? {
                let names = hashes.into_iter().map(|hash| Mechanism::Scram(hash).name());
                users.push(json!({"user": user, "mechanisms": BTreeSet::from_iter(names)}));
            }
            let text = table(Layout::Full, ["user", "mechanisms"], &users);
            session.console.report(json!({"users": users}), &text);
            Ok(())
        }
        Command::Delete { names, confirm } => {
            let admin = session.connect().await?;
            let users = admin.users().await?;
            if let Some(name) = names.iter().find(|name| !users.contains_key(*name)) {
                return Err(AdminError::NotFound(format!("User {name:?}")).into());
            }
            let names = Vec::from_iter(users.into_keys().filter(|user| names.contains(user)));
            if let Some(name) = own_user(session).filter(|name| names.contains(name)) {
                let text = format!("You are logged in as {name:?}, and cannot log in again");
                session
                    .console
                    .add_effects([EffectKind::Protection.with(text)]);
            }
            let lines = session.console.layout.lines("  ", &names);
            let subject = format!("{}:\n{lines}", count(names.len(), "user"));
            let change = Change::new(DELETE, &subject, json!({"users": names}));
            session
                .run(&admin, confirm, change, admin.delete_users(&names))
                .await
        }
        Command::Login {
            name,
            password,
            mechanism,
        } => {
            let password = password.read(&["Password"])?;
            warn_of_password(&format!("user {name:?}"), password.expose());
            login(session, name, &password, *mechanism).await
        }
    }
}

/// The SCRAM user of `--command-config`.
fn own_user(session: &Session<'_>) -> Option<String> {
    let written = Properties::from_iter(properties::read(&session.common.client_config()?).ok()?);
    let configs = Providers::of_tool(&written)
        .ok()?
        .resolve_all(&written)
        .ok()?;
    let mechanism = Mechanism::Scram(scram_hash(configs.get("sasl.mechanism")?).ok()?);
    Some(
        jaas_options(&configs, mechanism)
            .ok()?
            .get("username")?
            .to_owned(),
    )
}

async fn set(
    session: &Session<'_>,
    passwords: BTreeMap<String, Secret>,
    options: &Options,
) -> Result<(), CliError> {
    let admin = session.connect().await?;
    let existing = admin.users().await?;
    let (updated, created): (Vec<_>, Vec<_>) =
        passwords.keys().partition(|it| existing.contains_key(*it));
    if let Some(name) = own_user(session).filter(|name| updated.contains(&name)) {
        let text = format!("You are logged in as {name:?}. --command-config needs this password");
        session
            .console
            .add_effects([EffectKind::Protection.with(text)]);
    }
    let mut hashes = vec![ScramHash::Sha256, ScramHash::Sha512];
    hashes.retain(|hash| options.mechanism.is_none_or(|it| it == *hash));
    let layout = session.console.layout;
    let lines = layout.lines("  new: ", &created) + &layout.lines("  existing: ", &updated);
    let subject = format!("{}:\n{lines}", count(passwords.len(), "password"));
    let fields = json!({"created": created, "updated": updated});
    let change = Change::new(["set", "Set"], &subject, fields);
    let work = admin.set_passwords(&passwords, &hashes);
    session
        .run(&admin, &unasked(options.dry_run), change, work)
        .await
}

async fn login(
    session: &Session<'_>,
    name: &str,
    password: &Secret,
    mechanism: Mechanism,
) -> Result<(), CliError> {
    let file = session.common.client_config();
    let mut configs = file.map_or(Ok(Vec::new()), |path| properties::read(&path))?;
    configs.retain(|(key, _)| !key.starts_with("sasl."));
    let protocol = configs.iter_mut().find(|it| it.0 == "security.protocol");
    if let Some((_, protocol)) = protocol {
        *protocol = protocol.to_uppercase().replace("SASL_", "");
    }
    let mut security = properties::security(configs).map_err(CliError::failed)?;
    security.login = Some(password_login(name, password, mechanism)?);
    let mechanism = mechanism.name();
    session.connect_with(&security).await?;
    let text = format!("Logged in as {name:?} with {mechanism}.\n");
    let fields = json!({"user": name, "mechanism": mechanism});
    session.console.report(fields, &text);
    Ok(())
}
