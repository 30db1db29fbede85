//! Listeners and connections of this process: who accepts, which node answers, and how all of it
//! ends. Not here: what a connection does (`net`), and the order of a start (`startup.rs`).

use std::sync::Arc;

use parking_lot::RwLock;
use tarn_metadata::Image;
use tarn_mirror::revision::RevisionSetting;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::settings;
use crate::config::{Config, ListenerSasl, keys};
use crate::dispatch::ListenerContext;
use crate::metrics::requests::{RequestCounters, Traffic};
use crate::net::budget::{ByteBudget, Shares};
use crate::net::connection::{self, ConnectionSettings};
use crate::net::listener::{self, ConnectionCounter};
use crate::net::standby::StandbyPort;
use crate::node::Node;

/// Bytes of large login frames in memory. Strangers must not use up the budget of requests.
const LOGIN_BYTES_MAX: u64 = 32 << 20;
const LOGIN_SHARES: Shares = Shares {
    connection_percent: 10,
    address_percent: 10,
};

/// Bytes of requests in memory on a broker's controller listener. It has a budget of its own, so
/// that the broker's clients cannot delay the quorum.
const CONTROLLER_REQUEST_BYTES_MAX: u64 = 32 << 20;
const CONTROLLER_SHARES: Shares = Shares {
    connection_percent: 25,
    address_percent: 50,
};

/// The port of a listener.
pub(super) enum Port {
    Open(tarn_transport::Listener),
    Standby(StandbyPort),
}

/// A listener that is bound but not served yet.
pub(super) struct Socket {
    pub(super) port: Port,
    pub(super) name: Arc<str>,
    pub(super) controller: bool,
    pub(super) sasl: Option<ListenerSasl>,
}

/// What all listeners share.
#[derive(Clone)]
pub(super) struct Serving {
    /// Nothing is accepted or read any more and long polls end; requests that run get their
    /// answers.
    pub(super) closing: CancellationToken,
    /// Ends connections at once, whatever they do.
    pub(super) stop: CancellationToken,
    pub(super) connections: TaskTracker,
    /// Open connections and their caps.
    pub(super) counter: Arc<ConnectionCounter>,
    /// Bytes of requests in memory.
    requests: ByteBudget,
    logins: ByteBudget,
    /// Bytes of large answers in memory.
    answers: ByteBudget,
    request_counters: Arc<RequestCounters>,
}

impl Serving {
    pub(super) fn new(config: &Config, image: &Image) -> Serving {
        let (requests, answers) = settings::budgets(config);
        Serving {
            requests,
            logins: ByteBudget::new(LOGIN_BYTES_MAX, LOGIN_SHARES),
            answers,
            request_counters: Arc::new(RequestCounters::new(config)),
            closing: CancellationToken::new(),
            stop: CancellationToken::new(),
            connections: TaskTracker::new(),
            counter: ConnectionCounter::new(settings::caps(config, image)),
        }
    }

    /// What metrics read.
    pub(super) fn traffic(&self) -> Traffic {
        Traffic {
            counters: self.request_counters.clone(),
            connections: self.counter.clone(),
            requests: self.requests.clone(),
            responses: self.answers.clone(),
        }
    }

    /// Ends everything without waiting.
    pub(super) fn abort(&self) {
        self.closing.cancel();
        self.stop.cancel();
    }
}

/// The node that answers connections that come from now on. A combined node of a quorum of several
/// begins as a controller alone, and is replaced once it is a broker too.
#[derive(Clone)]
pub(super) struct ServedNode(Arc<RwLock<Arc<Node>>>);

impl ServedNode {
    pub(super) fn new(node: Arc<Node>) -> ServedNode {
        ServedNode(Arc::new(RwLock::new(node)))
    }

    pub(super) fn replace(&self, node: Arc<Node>) {
        *self.0.write() = node;
    }

    fn get(&self) -> Arc<Node> {
        self.0.read().clone()
    }
}

/// Accepts connections on these sockets until `serving` closes.
pub(super) fn serve(served: &ServedNode, sockets: Vec<Socket>, serving: &Serving) {
    let node = served.get();
    let config = &node.config;
    let revision = config
        .text(keys::MIRROR_WIRE_DIALECT)
        .and_then(RevisionSetting::parse)
        .unwrap_or_default();
    let limits = settings::read_limits(config);
    for socket in sockets {
        let listener = ListenerContext {
            inter_broker: config.is_for_brokers_only(&socket.name),
            protocol: config.protocol_of(&socket.name),
            name: socket.name.clone(),
            controller: socket.controller,
            revision,
            answers: serving.answers.clone(),
            counters: serving.request_counters.clone(),
            answer_bytes_max: config.number(keys::RESPONSE_MAX_BYTES).max(0) as usize,
        };
        let mut settings = ConnectionSettings {
            handshake: node.tls.handshake(&listener.name),
            listener: Arc::new(listener),
            sasl: socket.sasl.map(Arc::new),
            limits: limits.clone(),
            requests: serving.requests.clone(),
            logins: serving.logins.clone(),
            unread_bytes_max: config.number(keys::SOCKET_UNREAD_RESPONSE_MAX_BYTES).max(1) as usize,
            socket: settings::socket_options(config),
        };
        if socket.controller && config.is_broker {
            settings.requests = ByteBudget::new(CONTROLLER_REQUEST_BYTES_MAX, CONTROLLER_SHARES);
            settings.logins = ByteBudget::new(LOGIN_BYTES_MAX, LOGIN_SHARES);
        }
        if let Some(sasl) = settings.sasl.clone() {
            let follow = serving
                .closing
                .clone()
                .run_until_cancelled_owned(sasl.keep_keys_fresh());
            serving.connections.spawn(follow);
        }
        spawn_acceptor(served, socket.port, settings, serving);
    }
}

fn spawn_acceptor(
    served: &ServedNode,
    port: Port,
    settings: ConnectionSettings,
    serving: &Serving,
) {
    let gate = served.get().standby_gate(&settings.listener.name).cloned();
    let acceptor = Acceptor {
        served: served.clone(),
        settings,
        serving: serving.clone(),
    };
    let stop = serving.stop.clone();
    match port {
        Port::Open(listener) => {
            serving.connections.spawn(acceptor.run(listener, stop));
        }
        Port::Standby(port) => {
            let gate = gate.expect("the port and the gate come from the same config");
            let accept = move |listener, stop| acceptor.clone().run(listener, stop);
            let work = port.serve(gate, stop, accept);
            let closing = serving.closing.clone();
            serving
                .connections
                .spawn(closing.run_until_cancelled_owned(work));
        }
    }
}

/// Serves the connections of one listener.
#[derive(Clone)]
struct Acceptor {
    served: ServedNode,
    settings: ConnectionSettings,
    serving: Serving,
}

impl Acceptor {
    /// Accepts until the server closes. `stop` ends the connections.
    async fn run(self, socket: tarn_transport::Listener, stop: CancellationToken) {
        let Acceptor {
            served,
            settings,
            serving,
        } = self;
        let name = settings.listener.name.clone();
        let serve = move |incoming, peer, permit| {
            let work = connection::serve(
                incoming,
                peer,
                permit,
                served.get(),
                settings.clone(),
                stop.child_token(),
            );
            serving.connections.spawn(work);
        };
        listener::accept_loop(socket, name, serving.counter, serving.closing, serve).await;
    }
}
