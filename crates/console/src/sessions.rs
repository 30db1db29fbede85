//! Logins and sessions. A password is checked by connecting to the broker with it.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde::Deserialize;
use tarn_admin::ErrorKind;
use tarn_client::{ClientError, Connection, ConnectionOptions, HostPort, Peer};
use tarn_security::sasl::{Mechanism, jaas_with_password};
use tarn_security::{ClientSecurity, Login, LoginRules, Properties, Secret};
use tarn_server::ConsoleSettings;
use tarn_wire::Uuid;

use crate::client::Client;
use crate::error::{ApiError, Kind};
use crate::plan::Plans;
use crate::status::StatusCache;

const SESSIONS_MAX: usize = 128;
/// A further login ends the user's oldest session.
const USER_SESSIONS_MAX: usize = 8;
/// Failed logins of one user from one address within [`FAILURE_WINDOW`].
const FAILURES_MAX: u32 = 10;
const FAILURE_WINDOW: Duration = Duration::from_secs(60);
const USER_BYTES_MAX: usize = 256;

/// The body of a login.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Credentials {
    user: String,
    password: String,
}

pub(crate) struct Session {
    token: Secret,
    began: Instant,
    pub(crate) client: Client,
    pub(crate) status: StatusCache,
    pub(crate) plans: Plans,
}

impl Session {
    fn new(client: Client) -> Arc<Session> {
        Arc::new(Session {
            token: Secret::new(format!("{}{}", Uuid::random(), Uuid::random())),
            began: Instant::now(),
            client,
            status: StatusCache::default(),
            plans: Plans::default(),
        })
    }

    pub(crate) fn token(&self) -> &str {
        self.token.expose()
    }
}

pub(crate) struct Sessions {
    settings: ConsoleSettings,
    /// The session of all users, if the listener does not authenticate.
    anonymous: Option<Arc<Session>>,
    /// Oldest first.
    open: Mutex<Vec<Arc<Session>>>,
    /// The start of the window and its count. The connection rate limit bounds the entries.
    failures: Mutex<HashMap<(IpAddr, String), (Instant, u32)>>,
}

fn client(settings: &ConsoleSettings, login: Option<(&str, Login)>) -> Client {
    let (user, login) = login.unzip();
    let tls = settings.broker_tls.clone();
    Client {
        user: user.map(String::from),
        bootstrap: settings.bootstrap.clone(),
        security: ClientSecurity {
            tls,
            login,
            ..ClientSecurity::default()
        },
    }
}

impl Credentials {
    /// `None` if the mechanism cannot log in with them.
    fn login(&self, mechanism: Mechanism) -> Option<Login> {
        let jaas = jaas_with_password(mechanism, &self.user, &self.password)?;
        let properties = Properties::from_iter([
            ("sasl.mechanism", mechanism.name()),
            ("sasl.jaas.config", &jaas),
        ]);
        Login::new(&properties, &LoginRules::default()).ok()
    }
}

/// Adds a session to the `open` ones. At a limit, it replaces the oldest one.
fn admit(open: &mut Vec<Arc<Session>>, session: Arc<Session>) {
    let is_own = |it: &Arc<Session>| it.client.user == session.client.user;
    if open.iter().filter(|it| is_own(it)).count() >= USER_SESSIONS_MAX {
        open.extract_if(.., |it| is_own(it)).next();
    }
    if open.len() >= SESSIONS_MAX {
        open.remove(0);
    }
    open.push(session);
}

impl Sessions {
    pub(crate) fn new(settings: ConsoleSettings) -> Sessions {
        let is_open = settings.mechanisms.is_empty();
        Sessions {
            anonymous: is_open.then(|| Session::new(client(&settings, None))),
            settings,
            open: Mutex::default(),
            failures: Mutex::default(),
        }
    }

    pub(crate) fn find(&self, token: Option<&str>) -> Option<Arc<Session>> {
        if self.anonymous.is_some() {
            return self.anonymous.clone();
        }
        let (token, open) = (Secret::new(token?), self.unexpired());
        open.iter().find(|it| it.token == token).cloned()
    }

    fn unexpired(&self) -> parking_lot::MutexGuard<'_, Vec<Arc<Session>>> {
        let mut open = self.open.lock();
        open.retain(|it| it.began.elapsed() < self.settings.session_timeout);
        open
    }

    pub(crate) fn log_out(&self, session: &Arc<Session>) {
        self.open.lock().retain(|it| !Arc::ptr_eq(it, session));
    }

    pub(crate) async fn log_in(
        &self,
        peer: IpAddr,
        credentials: &Credentials,
    ) -> Result<Arc<Session>, ApiError> {
        if self.anonymous.is_some() {
            return Err(ApiError::usage("This console has no login"));
        }
        if credentials.user.len() > USER_BYTES_MAX {
            return Err(ApiError::usage("The user name is too long"));
        }
        let key = (peer, credentials.user.clone());
        self.count_attempt(key.clone())?;
        let outcome = self.authenticate(credentials).await;
        if !matches!(&outcome, Err(error) if error.kind == Kind::Unauthenticated) {
            self.failures
                .lock()
                .entry(key)
                .and_modify(|it| it.1 = it.1.saturating_sub(1));
        }
        let session = Session::new(outcome?);
        admit(&mut self.unexpired(), session.clone());
        // The brokers see this node's address, so only this line has the user's.
        tracing::info!(target: "tarn_audit", user = credentials.user, %peer, "console login");
        Ok(session)
    }

    /// Counts an attempt as failed before it is made, so that parallel attempts count too.
    fn count_attempt(&self, key: (IpAddr, String)) -> Result<(), ApiError> {
        let mut failures = self.failures.lock();
        failures.retain(|_, (since, _)| since.elapsed() < FAILURE_WINDOW);
        let (_, count) = failures.entry(key).or_insert((Instant::now(), 0));
        if *count >= FAILURES_MAX {
            return Err(ApiError::new(
                Kind::TooMany,
                format!("The login has failed {FAILURES_MAX} times within a minute. Wait a minute"),
            ));
        }
        *count += 1;
        Ok(())
    }

    /// Tries each mechanism, because a user may have credentials for only one.
    async fn authenticate(&self, credentials: &Credentials) -> Result<Client, ApiError> {
        let unavailable = |error: ClientError| {
            ApiError::new(
                ErrorKind::Unavailable,
                format!("Cannot reach the broker: {error}"),
            )
        };
        let address: HostPort = self.settings.bootstrap.parse().map_err(unavailable)?;
        for mechanism in &self.settings.mechanisms {
            let Some(login) = credentials.login(*mechanism) else {
                continue;
            };
            let client = client(&self.settings, Some((&credentials.user, login)));
            let options = ConnectionOptions {
                security: client.security.clone(),
                ..ConnectionOptions::default()
            };
            match Connection::open(Peer::bootstrap(address.clone()), options).await {
                Ok(_) => return Ok(client),
                Err(ClientError::Login { .. }) => {}
                Err(error) => return Err(unavailable(error)),
            }
        }
        Err(ApiError::new(
            Kind::Unauthenticated,
            "Wrong user name or password",
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_at_a_limit_ends_the_oldest_session_of_the_user_or_of_all() {
        let session_of = |user: usize| {
            Session::new(Client {
                user: Some(user.to_string()),
                bootstrap: String::new(),
                security: ClientSecurity::default(),
            })
        };
        for (users, limit) in [(1, USER_SESSIONS_MAX), (usize::MAX, SESSIONS_MAX)] {
            let sessions = Vec::from_iter((0..=limit).map(|login| session_of(login % users)));
            let mut open = Vec::new();
            for session in &sessions {
                admit(&mut open, session.clone());
            }
            let newest = sessions[1..].iter().map(|it| it.token());
            assert!(open.iter().map(|it| it.token()).eq(newest), "{limit}");
        }
    }

    #[tokio::test]
    async fn credentials_cannot_add_jaas_options() {
        let (user, password) = ("a\" tokenauth=\"true", "\\\";\n\\101 // ${file:x}\\");
        let credentials = Credentials {
            user: user.into(),
            password: password.into(),
        };
        let login = credentials.login(Mechanism::Plain).unwrap();
        let (_, message) = login.begin("host").await.unwrap();
        assert_eq!(message.expose(), format!("\0{user}\0{password}").as_bytes());
    }
}
