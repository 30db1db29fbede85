//! The listener's side of a login: which mechanism is set up how, and the order of its steps. Not
//! here: the messages of each mechanism, and the delay after a failure (`server`).

use std::fmt;

use tarn_metadata::ScramUsers;

use super::kerberos::server::{KerberosOutcome, KerberosServer, KerberosStep};
use super::oauth::validator::Validator;
use super::plain::PlainUsers;
use super::scram::random_text;
use super::scram::server::{Challenge, ScramServer};
use super::{LoginRules, Mechanism, jaas, keys};
use crate::{InvalidKey, Principal, Properties, Secret};

const ENABLED_MECHANISMS: &str = "sasl.enabled.mechanisms";
pub(super) const SERVER_HANDLER: &str = "sasl.server.callback.handler.class";

/// Who has logged in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// Whose rights the connection has.
    pub principal: Principal,
    /// When the credential runs out, in epoch milliseconds; a password never does.
    pub expires_at_ms: Option<i64>,
}

impl Identity {
    /// Of a user who is proven. Nobody acts for another one (CVE-2017-12610).
    pub(super) fn new(user: &str, authorization_id: &str) -> Result<Identity, Rejection> {
        if !authorization_id.is_empty() && authorization_id != user {
            return Err(Rejection::new(
                "the authorization id does not match the user name",
            ));
        }
        Ok(Identity {
            principal: Principal::user(user),
            expires_at_ms: None,
        })
    }
}

/// Why a login failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    /// For the client. It does not tell whether a user exists.
    pub told: String,
    /// For the broker's log. It quotes nothing that a stranger chose: a name that is not known may
    /// be a password in the wrong field.
    pub logged: String,
    /// To be sent, and answered by the client, before the failure is told (RFC 7628, 3.2.2).
    pub challenge: Option<&'static str>,
}

impl Rejection {
    /// With a reason that the client may know.
    pub fn new(reason: &str) -> Rejection {
        Rejection {
            told: format!("Authentication failed: {reason}"),
            logged: reason.to_owned(),
            challenge: None,
        }
    }

    pub(super) fn malformed() -> Rejection {
        Rejection::new("the message is malformed for this SASL mechanism")
    }

    pub(super) fn wrong_password(known_user: Option<&str>) -> Rejection {
        Rejection {
            logged: match known_user {
                Some(user) => format!("wrong password for user {user:?}"),
                None => "unknown user".to_owned(),
            },
            ..Rejection::new("invalid user name or password")
        }
    }
}

/// One mechanism of one listener.
pub struct Authenticator {
    mechanism: Mechanism,
    verifier: Verifier,
}

enum Verifier {
    Plain(PlainUsers),
    Scram(ScramServer),
    OAuthBearer(Box<Validator>),
    Kerberos(KerberosServer),
}

impl fmt::Debug for Authenticator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Authenticator({})", self.mechanism.name())
    }
}

impl Authenticator {
    /// The mechanisms that the keys of a listener enable, each with the keys as it sees them:
    /// `plain.KEY` is the `KEY` of PLAIN.
    pub fn enabled(listener: &Properties) -> Result<Vec<(Mechanism, Properties)>, InvalidKey> {
        let mut names = keys::list(listener, ENABLED_MECHANISMS);
        if names.is_empty() {
            names.push(Mechanism::Gssapi.name().to_owned());
        }
        let with_keys = |name: &String| {
            let mechanism = Mechanism::parse(name)
                .map_err(|reason| InvalidKey::new(ENABLED_MECHANISMS, reason))?;
            let prefix = format!("{}.", name.to_ascii_lowercase());
            Ok((mechanism, listener.overridden_by(&prefix)))
        };
        names.iter().map(with_keys).collect()
    }

    /// Checks the keys of one mechanism. Reads a keytab, so it may block.
    pub fn new(
        mechanism: Mechanism,
        properties: &Properties,
        rules: &LoginRules,
    ) -> Result<Authenticator, InvalidKey> {
        let unusable = |reason| InvalidKey::new(ENABLED_MECHANISMS, reason);
        if mechanism == Mechanism::Gssapi && !jaas::is_for_kerberos(properties) {
            return Err(unusable(
                "has GSSAPI, or is not set, but listener.name.NAME.gssapi.sasl.jaas.config has \
                 no Krb5LoginModule; add one, or list only other mechanisms",
            ));
        }
        let options = jaas::options(properties, mechanism)?;
        let verifier = match mechanism {
            Mechanism::Plain => {
                keys::class(properties, SERVER_HANDLER, &["PlainServerCallbackHandler"])?;
                Verifier::Plain(PlainUsers::new(&options)?)
            }
            Mechanism::Scram(hash) => {
                keys::class(properties, SERVER_HANDLER, &["ScramServerCallbackHandler"])?;
                let decoy_key = Secret::new(random_text().map_err(unusable)?);
                Verifier::Scram(ScramServer { hash, decoy_key })
            }
            Mechanism::OAuthBearer => {
                Verifier::OAuthBearer(Box::new(Validator::new(properties, &options, rules)?))
            }
            Mechanism::Gssapi => {
                keys::class(properties, SERVER_HANDLER, &["SaslServerCallbackHandler"])?;
                Verifier::Kerberos(KerberosServer::new(properties, &options)?)
            }
            Mechanism::AwsMskIam => {
                return Err(unusable(
                    "AWS_MSK_IAM can be verified only by Amazon MSK; remove it from the list",
                ));
            }
        };
        Ok(Authenticator {
            mechanism,
            verifier,
        })
    }

    /// Its mechanism.
    pub fn mechanism(&self) -> Mechanism {
        self.mechanism
    }

    /// Whether it takes tokens without a signature, so that everybody can be anybody.
    pub fn is_unsecured(&self) -> bool {
        matches!(&self.verifier, Verifier::OAuthBearer(validator) if validator.is_unsecured())
    }

    /// Follows the keys of its identity provider until it is cancelled; ends at once without one.
    pub async fn keep_keys_fresh(&self) {
        if let Verifier::OAuthBearer(validator) = &self.verifier {
            validator.keep_keys_fresh().await;
        }
    }

    /// An exchange that waits for the client's first message.
    pub fn begin(&self) -> ServerExchange<'_> {
        ServerExchange {
            verifier: &self.verifier,
            challenge: None,
            kerberos: None,
        }
    }
}

/// One login on a listener. It ends with the third message at the latest.
pub struct ServerExchange<'a> {
    verifier: &'a Verifier,
    challenge: Option<Challenge>,
    kerberos: Option<KerberosStep>,
}

/// What follows a message that was good.
pub struct ServerStep {
    /// For the client. `None` if the mechanism has no further message, not even an empty one.
    pub answer: Option<Vec<u8>>,
    /// Who it is, once that is proven.
    pub identity: Option<Identity>,
}

impl ServerExchange<'_> {
    /// Takes the client's next message. Waits only for a keytab or the keys of an identity
    /// provider.
    pub async fn step(
        &mut self,
        message: &[u8],
        users: &ScramUsers,
    ) -> Result<ServerStep, Rejection> {
        let text = || str::from_utf8(message).map_err(|_| Rejection::malformed());
        let (answer, identity) = match (self.verifier, self.challenge.take()) {
            (Verifier::Kerberos(server), _) => return self.kerberos_step(server, message).await,
            (Verifier::Plain(users), _) => (String::new(), Some(users.check(text()?)?)),
            (Verifier::OAuthBearer(tokens), _) => {
                (String::new(), Some(tokens.check(text()?).await?))
            }
            (Verifier::Scram(server), None) => {
                let nonce = random_text().map_err(Rejection::new)?;
                let challenge = server.challenge(text()?, users, &nonce)?;
                (self.challenge.insert(challenge).server_first.clone(), None)
            }
            (Verifier::Scram(_), Some(challenge)) => {
                let (answer, identity) = challenge.verify(text()?)?;
                (answer, Some(identity))
            }
        };
        let answer = Some(answer.into_bytes());
        Ok(ServerStep { answer, identity })
    }

    async fn kerberos_step(
        &mut self,
        server: &KerberosServer,
        message: &[u8],
    ) -> Result<ServerStep, Rejection> {
        let (answer, identity) = match server.step(self.kerberos.take(), message).await? {
            KerberosOutcome::Continue(next, answer) => {
                self.kerberos = Some(next);
                (Some(answer), None)
            }
            KerberosOutcome::Authenticated(identity) => (None, Some(identity)),
        };
        Ok(ServerStep { answer, identity })
    }
}
