//! The client properties that name and time a tool's connections. They come from the same file as
//! the security settings, and go wherever those go. Not here: the defaults, which are the tools'.

use std::time::Duration;

use crate::Properties;

const CLIENT_ID: &str = "client.id";
const CONNECT_TIMEOUT: &str = "socket.connection.setup.timeout.ms";
const IDLE_MAX: &str = "connections.max.idle.ms";
/// The longest client id that a mirror accepts.
const CLIENT_ID_BYTES_MAX: usize = 1024;
/// A longer timeout is shortened to this one, so that no deadline overflows.
const CONNECT_TIMEOUT_MAX: Duration = Duration::from_secs(86_400);

/// When a connection without requests is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IdleLimit {
    /// It stays open.
    Never,
    /// After this time.
    After(Duration),
}

/// A field is `None` if its property is not set or is invalid.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConnectionProperties {
    /// `client.id`.
    pub client_id: Option<String>,
    /// `socket.connection.setup.timeout.ms`.
    pub connect_timeout: Option<Duration>,
    /// `connections.max.idle.ms`.
    pub idle_limit: Option<IdleLimit>,
}

impl ConnectionProperties {
    /// Reads the values as a mirror does.
    pub fn of(keys: &Properties) -> ConnectionProperties {
        let number = |key: &str| keys.get(key)?.parse::<i64>().ok();
        let client_id = keys.get(CLIENT_ID);
        let client_id = client_id.filter(|id| id.len() <= CLIENT_ID_BYTES_MAX);
        let connect_timeout = number(CONNECT_TIMEOUT).filter(|ms| *ms > 0);
        let connect_timeout = connect_timeout.map(|ms| Duration::from_millis(ms.unsigned_abs()));
        let idle_limit = match number(IDLE_MAX) {
            Some(-1 | 0) => Some(IdleLimit::Never),
            Some(ms @ 1..) => Some(IdleLimit::After(Duration::from_millis(ms.unsigned_abs()))),
            _ => None,
        };
        ConnectionProperties {
            client_id: client_id.map(str::to_owned),
            connect_timeout: connect_timeout.map(|it| it.min(CONNECT_TIMEOUT_MAX)),
            idle_limit,
        }
    }

    /// Whether a value was taken from the property `key`.
    pub fn has(&self, key: &str) -> bool {
        match key {
            CLIENT_ID => self.client_id.is_some(),
            CONNECT_TIMEOUT => self.connect_timeout.is_some(),
            IDLE_MAX => self.idle_limit.is_some(),
            _ => false,
        }
    }
}
