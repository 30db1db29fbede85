//! The listener's side of GSSAPI. It needs only its keytab, and never contacts the KDC or DNS.

use std::env;
use std::fs::{self, File};
use std::path::PathBuf;
use std::sync::Arc;

use tarn_gssapi::{Accepted, Context, Credential, Name};
use tarn_wire::Uuid;
use tokio::sync::Semaphore;

use super::rules::KerberosRules;
use super::{LAYER_MESSAGE, NO_SECURITY_LAYER};
use super::{check_keytab, keytab, load_library, on_thread, service_name};
use crate::sasl::{Identity, Rejection, jaas};
use crate::{InvalidKey, Principal, Properties};

/// Tickets that one listener verifies at a time.
const THREADS_MAX: usize = 2;
/// The library's errors quote names from the ticket, which anyone can choose.
const LOGGED_CHARS_MAX: usize = 400;

/// Accepts tickets for any host of its service whose key is in the keytab.
pub(in crate::sasl) struct KerberosServer {
    service: String,
    keytab: String,
    rules: KerberosRules,
    threads: Arc<Semaphore>,
}

/// What the listener waits for. The client is authenticated only after the last step.
pub(in crate::sasl) enum KerberosStep {
    /// The empty message with which a client accepts the listener's proof of its identity.
    Acknowledgement(Context, Principal),
    /// The client's choice of a security layer.
    Choice(Context, Principal),
}

/// The result of one message.
pub(in crate::sasl) enum KerberosOutcome {
    Continue(KerberosStep, Vec<u8>),
    Authenticated(Identity),
}

impl KerberosServer {
    /// Reads the keytab and `krb5.conf`.
    pub(in crate::sasl) fn new(
        properties: &Properties,
        options: &Properties,
    ) -> Result<KerberosServer, InvalidKey> {
        load_library("sasl.enabled.mechanisms")?;
        let (Some(keytab), Some(principal)) = (keytab(options), options.get("principal")) else {
            return Err(jaas::invalid(
                "GSSAPI requires useKeyTab=true keyTab=\"PATH\" principal=\"kafka/HOST@REALM\"",
            ));
        };
        check_keytab(keytab, principal)?;
        let Some((service, _)) = principal.split_once('/') else {
            let reason = format!("the principal {principal} must have the form SERVICE/HOST@REALM");
            return Err(jaas::invalid(reason));
        };
        // Kafka's listeners also take their service from the principal.
        service_name(properties, options)?;
        check_replay_cache();
        Ok(KerberosServer {
            service: service.to_owned(),
            keytab: keytab.to_owned(),
            rules: KerberosRules::new(properties, &default_realm())?,
            threads: Arc::new(Semaphore::new(THREADS_MAX)),
        })
    }

    /// Takes the client's next message. `awaited` is `None` for the first one.
    pub(in crate::sasl) async fn step(
        &self,
        awaited: Option<KerberosStep>,
        message: &[u8],
    ) -> Result<KerberosOutcome, Rejection> {
        match awaited {
            None => {
                let accepted = self.accept(message.to_vec()).await.map_err(rejected)?;
                let principal = self.user(&accepted.client)?;
                if accepted.reply.is_empty() {
                    return offer(accepted.context, principal);
                }
                let next = KerberosStep::Acknowledgement(accepted.context, principal);
                Ok(KerberosOutcome::Continue(next, accepted.reply))
            }
            Some(KerberosStep::Acknowledgement(context, principal)) if message.is_empty() => {
                offer(context, principal)
            }
            Some(KerberosStep::Acknowledgement(..)) => Err(Rejection::malformed()),
            Some(KerberosStep::Choice(mut context, principal)) => {
                // An authorization id may follow. As in Kafka, only the ticket names the user.
                match context.verify(message).map_err(rejected)?[..] {
                    [NO_SECURITY_LAYER, _, _, _, ..] => {
                        Ok(KerberosOutcome::Authenticated(Identity {
                            principal,
                            expires_at_ms: None,
                        }))
                    }
                    _ => Err(Rejection::new("SASL security layers are not supported")),
                }
            }
        }
    }

    /// Opens the keytab for each ticket, so that a new key needs no restart.
    async fn accept(&self, token: Vec<u8>) -> Result<Accepted, String> {
        let permit = self.threads.clone().acquire_owned().await;
        let (service, keytab) = (self.service.clone(), self.keytab.clone());
        on_thread(move || {
            let _permit = permit;
            Credential::of_service_on_any_host(&service, &keytab)?.accept(&token)
        })
        .await
    }

    fn user(&self, client: &str) -> Result<Principal, Rejection> {
        let user = self.rules.user(client).map_err(|reason| {
            Rejection::new(&format!(
                "the principal {client:?} has no user name: {reason}"
            ))
        })?;
        Ok(Principal::user(&user))
    }
}

/// Empty if `krb5.conf` has none.
fn default_realm() -> String {
    let full = Name::principal("user").and_then(|name| name.full());
    let full = full.unwrap_or_default();
    let (_, realm) = full.split_once('@').unwrap_or_default();
    if realm.is_empty() {
        tracing::warn!("krb5.conf has no default_realm, so the rule DEFAULT matches no principal");
    }
    realm.to_owned()
}

/// Only warns, because `krb5.conf` can put the replay cache elsewhere.
fn check_replay_cache() {
    let configured = ["KRB5RCACHEDIR", "TMPDIR"]
        .into_iter()
        .find_map(env::var_os);
    let dir = PathBuf::from(configured.unwrap_or_else(|| "/var/tmp".into()));
    let probe = dir.join(format!("tarn-probe-{}", Uuid::random()));
    if let Err(error) = File::create_new(&probe).and_then(|_| fs::remove_file(&probe)) {
        tracing::warn!(
            dir = %dir.display(),
            %error,
            "GSSAPI cannot write its replay cache and will reject all clients; set KRB5RCACHEDIR"
        );
    }
}

fn offer(mut context: Context, principal: Principal) -> Result<KerberosOutcome, Rejection> {
    let message = context.wrap(&LAYER_MESSAGE).map_err(rejected)?;
    let next = KerberosStep::Choice(context, principal);
    Ok(KerberosOutcome::Continue(next, message))
}

/// The cause may also be the listener's keytab or replay cache.
fn rejected(reason: impl ToString) -> Rejection {
    let reason = reason.to_string();
    let shown = String::from_iter(reason.chars().take(LOGGED_CHARS_MAX));
    Rejection {
        logged: format!("cannot verify the Kerberos ticket: {shown}"),
        ..Rejection::new("the broker cannot verify the Kerberos ticket; its log has the cause")
    }
}
