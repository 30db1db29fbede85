//! The client's side of GSSAPI.

use std::sync::Arc;
use std::time::Duration;

use tarn_gssapi::{Context, Credential, Initiator, Name};
use tokio::time::{Instant, timeout_at};

use super::tickets::{TicketKey, TicketSlot};
use super::{LAYER_MESSAGE, NO_SECURITY_LAYER, SERVICE_NAME};
use super::{check_keytab, keytab, load_library, on_thread, service_name};
use crate::sasl::{LoginError, LoginRules, jaas, keys};
use crate::{InvalidKey, Properties};

const TIMEOUT: &str = "sasl.login.read.timeout.ms";
const TIMEOUT_MS_DEFAULT: u64 = 4_000;
/// A tool makes one attempt, in which the library must get past the KDCs that are down. Its own
/// `--timeout` usually ends sooner.
const TOOL_TIMEOUT_MS_DEFAULT: u64 = 300_000;

/// Where a client's tickets come from.
#[derive(Clone)]
enum Tickets {
    Keytab {
        principal: String,
        keytab: String,
    },
    /// The cache that `kinit` fills.
    UserCache {
        principal: Option<String>,
        cache: Option<String>,
    },
}

impl Tickets {
    fn of(options: &Properties, rules: &LoginRules) -> Result<Tickets, InvalidKey> {
        let principal = options.get("principal").map(str::to_owned);
        let uses_cache = keys::flag(options, "useTicketCache");
        let keytab = keytab(options).filter(|_| keys::flag(options, "useKeyTab") || !uses_cache);
        match (keytab, principal) {
            (Some(keytab), Some(principal)) => {
                check_keytab(keytab, &principal)?;
                let keytab = keytab.to_owned();
                Ok(Tickets::Keytab { principal, keytab })
            }
            (None, principal) if uses_cache && rules.ticket_cache => {
                let cache = options.get("ticketCache").map(str::to_owned);
                Ok(Tickets::UserCache { principal, cache })
            }
            (None, _) if uses_cache => Err(jaas::invalid(
                "a mirror cannot use a ticket cache; set useKeyTab=true, keyTab and principal",
            )),
            _ => Err(jaas::invalid(
                "GSSAPI requires useKeyTab=true keyTab=\"PATH\" principal=\"NAME@REALM\"",
            )),
        }
    }

    fn owner(&self) -> String {
        match self {
            Tickets::Keytab { principal, keytab } => format!("{principal} (keytab {keytab})"),
            Tickets::UserCache { .. } => "the user of the ticket cache".to_owned(),
        }
    }
}

/// One principal.
pub(in crate::sasl) struct KerberosClient {
    tickets: Tickets,
    service: String,
    timeout: Duration,
}

impl KerberosClient {
    /// Reads the keytab, and does not contact the KDC.
    pub(in crate::sasl) fn new(
        properties: &Properties,
        options: &Properties,
        rules: &LoginRules,
    ) -> Result<KerberosClient, InvalidKey> {
        load_library("sasl.mechanism")?;
        let unnamed = || InvalidKey::new(SERVICE_NAME, "is required for GSSAPI; usually kafka");
        let timeout_ms = keys::number(properties, TIMEOUT, 1..=u64::from(u32::MAX))?;
        let default_ms = if rules.is_tool {
            TOOL_TIMEOUT_MS_DEFAULT
        } else {
            TIMEOUT_MS_DEFAULT
        };
        Ok(KerberosClient {
            service: service_name(properties, options)?
                .ok_or_else(unnamed)?
                .to_owned(),
            tickets: Tickets::of(options, rules)?,
            timeout: Duration::from_millis(timeout_ms.unwrap_or(default_ms)),
        })
    }

    /// The exchange with the broker on `host`, and its first message.
    pub(in crate::sasl) async fn begin(
        &self,
        host: &str,
    ) -> Result<(KerberosExchange, Vec<u8>), LoginError> {
        let deadline = Instant::now() + self.timeout;
        let initiate = self.initiate(format!("{}@{host}", self.service));
        let reason = match timeout_at(deadline, initiate).await {
            Ok(Ok(begun)) => return Ok(begun),
            Ok(Err(reason)) => match timeout_at(deadline, self.renamed(host)).await {
                Ok(Some(principal)) => format!(
                    "{reason}; the Kerberos library requests {principal}, because it resolves the \
                     host name; to prevent that, set dns_canonicalize_hostname=false in krb5.conf"
                ),
                Ok(None) | Err(_) => reason,
            },
            Err(_) => format!(
                "the KDC did not respond within {} ms ({TIMEOUT})",
                self.timeout.as_millis()
            ),
        };
        Err(LoginError::new(format!(
            "cannot get a Kerberos ticket of {} for {}/{host}: {reason}",
            self.tickets.owner(),
            self.service
        )))
    }

    /// The broker's principal, if the library has replaced `host` by another of its names.
    async fn renamed(&self, host: &str) -> Option<String> {
        let service = format!("{}@{host}", self.service);
        let full = on_thread(move || Name::service(&service)?.full())
            .await
            .ok()?;
        let (requested, _realm) = full.split_once('@')?;
        let expected = format!("{}/{}", self.service, host.trim_end_matches('.'));
        (!requested.eq_ignore_ascii_case(&expected)).then(|| requested.to_owned())
    }

    async fn initiate(&self, service: String) -> Result<(KerberosExchange, Vec<u8>), String> {
        match self.tickets.clone() {
            Tickets::Keytab { principal, keytab } => {
                let slot = TicketSlot::of(TicketKey {
                    principal,
                    keytab,
                    service,
                });
                let (initiator, token) = slot.clone().initiate().await?;
                Ok((KerberosExchange::Proof(initiator, Some(slot)), token))
            }
            Tickets::UserCache { principal, cache } => {
                let (initiator, token) = on_thread(move || {
                    let name = principal.as_deref().map(Name::principal).transpose()?;
                    let credential = Credential::of_user(name.as_ref(), cache.as_deref())?;
                    credential.initiate(Name::service(&service)?)
                })
                .await?;
                Ok((KerberosExchange::Proof(initiator, None), token))
            }
        }
    }
}

/// What the client waits for.
pub(in crate::sasl) enum KerberosExchange {
    /// The broker's proof of its identity, in response to a ticket from this slot.
    Proof(Initiator, Option<Arc<TicketSlot>>),
    /// The security layers that the broker offers.
    Offer(Context),
}

impl KerberosExchange {
    /// The broker has responded with an error.
    pub(in crate::sasl) fn rejected(&self) {
        if let KerberosExchange::Proof(_, Some(slot)) = self {
            slot.rejected();
        }
    }

    /// Takes the broker's message. Returns the next state unless the reply is the last message.
    pub(in crate::sasl) fn step(
        self,
        message: &[u8],
    ) -> Result<(Option<KerberosExchange>, Vec<u8>), LoginError> {
        let invalid =
            |error| LoginError::new(format!("the broker's Kerberos token is invalid: {error}"));
        match self {
            KerberosExchange::Proof(initiator, _) => {
                let context = initiator.finish(message).map_err(invalid)?;
                Ok((Some(KerberosExchange::Offer(context)), Vec::new()))
            }
            KerberosExchange::Offer(mut context) => {
                let offer = context.verify(message).map_err(invalid)?;
                if !matches!(offer[..], [layers, _, _, _] if layers & NO_SECURITY_LAYER != 0) {
                    return Err(LoginError::new(
                        "the broker requires a SASL security layer, which Kafka does not use",
                    ));
                }
                Ok((None, context.wrap(&LAYER_MESSAGE).map_err(invalid)?))
            }
        }
    }
}
