//! The client's side of a login: what its keys ask for, and the order of the steps. Not here: the
//! messages of each mechanism, and when a connection logs in again (`client`).

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::aws::AwsSigner;
use super::kerberos::client::{KerberosClient, KerberosExchange};
use super::mechanism::NO_DELEGATION_TOKENS;
use super::oauth::retriever::Retriever;
use super::scram::client::ScramClient;
use super::scram::random_text;
use super::{LoginRules, Mechanism, jaas, keys, plain};
use crate::properties_file::latin_1;
use crate::{InvalidKey, Properties, Secret};

const MECHANISM: &str = "sasl.mechanism";
pub(super) const LOGIN_HANDLER: &str = "sasl.login.callback.handler.class";

/// Why a client cannot log in, in words that hold no secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct LoginError(String);

impl LoginError {
    pub(super) fn new(reason: impl Into<String>) -> LoginError {
        LoginError(reason.into())
    }
}

/// One message of a client. `Debug` does not show it, because it may contain a secret.
pub struct ClientMessage(Vec<u8>);

impl ClientMessage {
    /// The bytes to send.
    pub fn expose(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for ClientMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}

/// How a client proves who it is. Clones share the token, or the key derived from the password.
#[derive(Clone)]
pub struct Login {
    mechanism: Mechanism,
    /// As written; then, if a user name or password is not ASCII, as Java reads a UTF-8 file.
    encodings: Arc<[Credentials]>,
    /// Index of the encoding to use. A rejection advances it.
    current: Arc<AtomicUsize>,
}

enum Credentials {
    Plain { user: String, password: Secret },
    Scram(ScramClient),
    OAuthBearer(Retriever),
    AwsMskIam(AwsSigner),
    Kerberos(KerberosClient),
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Login({})", self.mechanism.name())
    }
}

impl Login {
    /// Checks the `sasl.*` keys of a client. Reads a keytab, so it may block.
    pub fn new(properties: &Properties, rules: &LoginRules) -> Result<Login, InvalidKey> {
        let mechanism = Mechanism::parse(properties.get(MECHANISM).unwrap_or("GSSAPI"))
            .map_err(|reason| InvalidKey::new(MECHANISM, reason))?;
        if mechanism == Mechanism::Gssapi && !jaas::is_for_kerberos(properties) {
            let reason = "is GSSAPI, or is not set, but sasl.jaas.config has no Krb5LoginModule; \
                          add one, or set another mechanism";
            return Err(InvalidKey::new(MECHANISM, reason));
        }
        let options = jaas::options(properties, mechanism)?;
        check_classes(properties, mechanism)?;
        let encodings = match mechanism {
            Mechanism::Plain => encodings(user_and_password(&options, mechanism)?)
                .map(|(user, password)| Credentials::Plain { user, password })
                .collect(),
            Mechanism::Scram(hash) => encodings(user_and_password(&options, mechanism)?)
                .map(|(user, password)| Credentials::Scram(ScramClient::new(hash, user, password)))
                .collect(),
            Mechanism::OAuthBearer => {
                vec![Credentials::OAuthBearer(Retriever::new(
                    properties, &options, rules,
                )?)]
            }
            Mechanism::AwsMskIam => vec![Credentials::AwsMskIam(AwsSigner::new(&options, rules)?)],
            Mechanism::Gssapi => {
                let client = KerberosClient::new(properties, &options, rules)?;
                vec![Credentials::Kerberos(client)]
            }
        };
        Ok(Login {
            mechanism,
            encodings: encodings.into(),
            current: Arc::default(),
        })
    }

    /// Whether the attempt after a rejection sends the credentials in another encoding.
    pub fn has_other_encoding(&self) -> bool {
        self.encodings.len() > 1
    }

    /// Its mechanism.
    pub fn mechanism(&self) -> Mechanism {
        self.mechanism
    }

    /// An exchange with the broker on `host`, and its first message. Waits only for a token or a
    /// ticket, and no longer than the `sasl.login.*.timeout.ms` say.
    pub async fn begin(
        &self,
        host: &str,
    ) -> Result<(ClientExchange<'_>, ClientMessage), LoginError> {
        let encoding = self.current.load(Ordering::Relaxed);
        let (awaited, message, sent) = match &self.encodings[encoding] {
            Credentials::Plain { user, password } => (
                Awaited::Consent,
                plain::message(user, password).into_bytes(),
                Some(password.clone()),
            ),
            Credentials::Scram(client) => {
                let nonce = random_text().map_err(LoginError::new)?;
                let message = client.first_message(&nonce).into_bytes();
                (Awaited::ScramChallenge(client, nonce), message, None)
            }
            Credentials::OAuthBearer(retriever) => {
                let token = retriever.token().await?;
                (
                    Awaited::TokenVerdict(retriever),
                    retriever.message(&token).into_bytes(),
                    Some(token),
                )
            }
            Credentials::AwsMskIam(signer) => {
                let message = signer.message(host, jiff::Timestamp::now()).await?;
                (Awaited::Consent, message.into_bytes(), None)
            }
            Credentials::Kerberos(client) => {
                let (exchange, message) = client.begin(host).await?;
                (Awaited::Kerberos(exchange), message, None)
            }
        };
        let exchange = ClientExchange {
            login: self,
            encoding,
            awaited,
            sent,
        };
        Ok((exchange, ClientMessage(message)))
    }
}

fn check_classes(properties: &Properties, mechanism: Mechanism) -> Result<(), InvalidKey> {
    let (handler, login) = match mechanism {
        Mechanism::Plain | Mechanism::Scram(_) => ("SaslClientCallbackHandler", "DefaultLogin"),
        Mechanism::OAuthBearer => (
            "OAuthBearerSaslClientCallbackHandler",
            "OAuthBearerRefreshingLogin",
        ),
        Mechanism::AwsMskIam => ("IAMClientCallbackHandler", "DefaultLogin"),
        Mechanism::Gssapi => ("KerberosClientCallbackHandler", "KerberosLogin"),
    };
    keys::class(properties, "sasl.client.callback.handler.class", &[handler])?;
    keys::class(properties, "sasl.login.class", &[login])?;
    if mechanism != Mechanism::OAuthBearer {
        keys::class(
            properties,
            LOGIN_HANDLER,
            &["AbstractLogin$DefaultLoginCallbackHandler"],
        )?;
    }
    Ok(())
}

fn encodings(written: (String, Secret)) -> impl Iterator<Item = (String, Secret)> {
    let as_java = (
        latin_1(&written.0),
        Secret::new(latin_1(written.1.expose())),
    );
    let other = (as_java != written).then_some(as_java);
    std::iter::once(written).chain(other)
}

fn user_and_password(
    options: &Properties,
    mechanism: Mechanism,
) -> Result<(String, Secret), InvalidKey> {
    if keys::flag(options, "tokenauth") {
        return Err(jaas::invalid(NO_DELEGATION_TOKENS));
    }
    let option = |name| {
        options
            .raw(name)
            .filter(|v| !v.is_empty() && !v.contains('\0'))
    };
    match (option("username"), option("password")) {
        (Some(user), Some(password)) => Ok((user.to_owned(), Secret::new(password))),
        _ => Err(jaas::invalid(format!(
            "{} requires credentials; use {} required username=\"NAME\" password=\"PASSWORD\";",
            mechanism.name(),
            jaas::module_of(mechanism)
        ))),
    }
}

/// One login of a client. It ends with the third answer at the latest.
pub struct ClientExchange<'a> {
    login: &'a Login,
    encoding: usize,
    awaited: Awaited<'a>,
    /// The secret that the broker was sent as it is.
    sent: Option<Secret>,
}

/// What the broker's next answer is to be.
enum Awaited<'a> {
    /// Any answer without an error.
    Consent,
    /// Salt and iterations, for the exchange with this nonce.
    ScramChallenge(&'a ScramClient, String),
    /// This proof that the broker knows the user.
    ScramVerifier(Secret),
    /// Nothing, or the complaint about a token.
    TokenVerdict(&'a Retriever),
    /// The broker's next Kerberos token.
    Kerberos(KerberosExchange),
    /// The error that follows such a complaint.
    Failure,
}

impl ClientExchange<'_> {
    /// Takes an answer without an error code; gives the next message, or `None` when the client has
    /// logged in.
    pub async fn step(&mut self, bytes: &[u8]) -> Result<Option<ClientMessage>, LoginError> {
        let answer = String::from_utf8_lossy(bytes);
        match std::mem::replace(&mut self.awaited, Awaited::Failure) {
            Awaited::Consent => Ok(None),
            Awaited::ScramChallenge(client, nonce) => {
                let (message, verifier) = client.final_message(&nonce, &answer).await?;
                self.awaited = Awaited::ScramVerifier(verifier);
                Ok(Some(ClientMessage(message.into_bytes())))
            }
            Awaited::ScramVerifier(expected) => {
                if Secret::new(answer.split(',').next().unwrap_or_default()) == expected {
                    return Ok(None);
                }
                Err(LoginError::new(
                    "the broker's SCRAM signature is invalid; check that the address is correct",
                ))
            }
            Awaited::TokenVerdict(_) if answer.is_empty() => Ok(None),
            Awaited::TokenVerdict(retriever) => {
                retriever.token_refused();
                Ok(Some(ClientMessage(vec![1])))
            }
            Awaited::Kerberos(exchange) => {
                let (next, message) = exchange.step(bytes)?;
                self.awaited = next.map_or(Awaited::Consent, Awaited::Kerberos);
                Ok(Some(ClientMessage(message)))
            }
            Awaited::Failure => Err(LoginError::new("the broker rejected the token")),
        }
    }

    /// Takes an answer with an error code; gives the broker's text without the secret, which a
    /// broker may quote.
    pub fn refused(self, text: &str) -> String {
        let next = (self.encoding + 1) % self.login.encodings.len();
        self.login.current.store(next, Ordering::Relaxed);
        match self.awaited {
            Awaited::TokenVerdict(retriever) => retriever.token_refused(),
            Awaited::Kerberos(exchange) => exchange.rejected(),
            _ => {}
        }
        match &self.sent {
            // The word alone cannot be blanked out: a gap in a well-known sentence gives it away.
            Some(secret) if text.contains(secret.expose()) => {
                "Authentication failed: the credentials were not accepted".to_owned()
            }
            _ => text.to_owned(),
        }
    }
}
