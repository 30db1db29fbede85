//! What a node provides to the web console: a socket, and the way to one of its listeners. The
//! console has no access to the node itself, and no credentials of its own.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tarn_security::sasl::Mechanism;
use tarn_security::{ClientTls, Properties, RemoteRules};
use tarn_types::NodeId;

use crate::config::{CONSOLE_LISTENER_NAME, Config, ConsoleConfig, Listener, keys};
use crate::error::StartError;
use crate::net::http::HttpListener;
use crate::tls::TlsListeners;

/// Open connections, at most half of them from one address.
const CONNECTIONS_MAX: usize = 128;
/// The lifetime of a connection.
const CONNECTION_TIME_MAX: Duration = Duration::from_secs(60);

/// The bound socket of `console.listener`.
pub struct ConsoleListener {
    /// The socket.
    pub http: HttpListener,
    /// What to serve on it.
    pub settings: ConsoleSettings,
}

/// The settings of a console.
#[derive(Debug, Clone)]
pub struct ConsoleSettings {
    /// The node that serves it.
    pub node_id: NodeId,
    /// The bound address.
    pub address: SocketAddr,
    /// Whether it is served with TLS.
    pub is_https: bool,
    /// The accepted names in a Host header, besides `localhost`.
    pub allowed_hosts: Vec<String>,
    /// `console.session.timeout.ms`.
    pub session_timeout: Duration,
    /// The advertised `HOST:PORT` of the broker listener.
    pub bootstrap: String,
    /// TLS for that listener, without a client certificate.
    pub broker_tls: Option<ClientTls>,
    /// Its password mechanisms; none if it does not authenticate.
    pub mechanisms: Vec<Mechanism>,
    /// `mirror.source.allowed.addresses`.
    pub source_addresses: Vec<String>,
    /// What the client properties for a source may name on this node.
    pub source_rules: Arc<RemoteRules>,
}

impl ConsoleListener {
    /// Reads a truststore, so it may block.
    pub(crate) fn new(
        config: &Config,
        console: &ConsoleConfig,
        (socket, address): (tarn_transport::Listener, SocketAddr),
        advertised: &[Listener],
        tls: &TlsListeners,
    ) -> Result<ConsoleListener, StartError> {
        let broker = &console.broker_listener;
        let broker_tls = broker.protocol.has_tls().then(|| {
            // With the keystore, the console would have the permissions of the broker.
            let all = config.listener_properties(&broker.name);
            let public = all.iter().filter(|(key, _)| !key.starts_with("ssl.key"));
            ClientTls::new(&Properties::from_iter(public))
        });
        let broker_tls = broker_tls
            .transpose()
            .map_err(|error| StartError::Component {
                component: "the web console",
                reason: error.to_string(),
            })?;
        let advertised = advertised.iter().find(|it| it.name == broker.name);
        let Listener { host, port, .. } = advertised.unwrap_or(broker);
        let timeout_ms = config.number(keys::CONSOLE_SESSION_TIMEOUT_MS);
        let settings = ConsoleSettings {
            node_id: config.node_id,
            address,
            is_https: console.listener.protocol.has_tls(),
            allowed_hosts: console.allowed_hosts.clone(),
            session_timeout: Duration::from_millis(timeout_ms as u64),
            bootstrap: match host.as_str() {
                "" => format!("localhost:{port}"),
                _ if host.contains(':') => format!("[{host}]:{port}"),
                _ => format!("{host}:{port}"),
            },
            broker_tls,
            mechanisms: console.mechanisms.clone(),
            source_addresses: config.source_addresses(),
            source_rules: Arc::new(config.remote_rules.for_console()),
        };
        let http = HttpListener {
            name: CONSOLE_LISTENER_NAME,
            socket,
            handshake: tls.handshake(CONSOLE_LISTENER_NAME),
            connections_max: CONNECTIONS_MAX,
            time_max: CONNECTION_TIME_MAX,
        };
        Ok(ConsoleListener { http, settings })
    }
}
