//! An embedded cluster of the demo: one node or several on free loopback ports, with their data in
//! a temporary directory that is removed at the end.
//!
//! Not here: what the cluster is used for.

use std::fmt::Display;
use std::path::Path;
use std::time::Duration;

use tarn_console::Console;
use tarn_server::storage::{self, FirstVoters};
use tarn_server::{Config, Server};
use tarn_transport::ReservedPorts;

use crate::CliError;

/// How long a shutdown may take. After that it is not waited for, since the data is removed anyway.
const STOP_LIMIT: Duration = Duration::from_secs(5);

/// Running nodes that are broker and controller each.
pub(super) struct Cluster {
    nodes: Vec<Server>,
    console: Option<Console>,
    _dir: tempfile::TempDir,
}

fn failed(what: &str, e: impl Display) -> CliError {
    CliError::failed(format!("cannot start the embedded {what}: {e}"))
}

/// Where a node listens: for clients, and for the metadata quorum.
struct Ports {
    clients: u16,
    quorum: u16,
}

impl Cluster {
    /// Starts the cluster called `name` with so many nodes. The first may serve the web console.
    pub(super) async fn start(name: &str, nodes: u8, has_console: bool) -> Result<Self, CliError> {
        let dir = tempfile::Builder::new()
            .prefix(&format!("tarn-demo-{name}-"))
            .tempdir()
            .map_err(|e| failed(name, e))?;
        let reserved = ReservedPorts::new(2 * usize::from(nodes)).map_err(|e| failed(name, e))?;
        let (pairs, _) = reserved.addresses().as_chunks();
        let ports: Vec<Ports> = pairs
            .iter()
            .map(|[clients, quorum]| Ports {
                clients: clients.port(),
                quorum: quorum.port(),
            })
            .collect();
        let voters = (1..).zip(&ports);
        let voters: Vec<String> = voters
            .map(|(id, ports)| format!("{id}@127.0.0.1:{}", ports.quorum))
            .collect();
        let cluster_id = storage::random_cluster_id();
        let mut starting = tokio::task::JoinSet::new();
        for (id, ports) in (1..).zip(&ports) {
            let data = dir.path().join(format!("node-{id}"));
            let config = config(id, ports, &voters.join(","), &data, has_console && id == 1)
                .map_err(|e| failed(name, e))?;
            storage::format(&config, &cluster_id, &FirstVoters::Configured, false)
                .map_err(|e| failed(name, e))?;
            // None is ready before a majority is there.
            starting.spawn(Server::start(config));
        }
        let mut nodes = Vec::new();
        while let Some(started) = starting.join_next().await {
            let started = started.map_err(|e| failed(name, e))?;
            nodes.push(started.map_err(|e| failed(name, e))?);
        }
        let console = nodes.iter_mut().find_map(Console::start);
        Ok(Self {
            nodes,
            console,
            _dir: dir,
        })
    }

    /// The address of the web console.
    pub(super) fn console_url(&self) -> Option<&str> {
        self.console.as_ref().map(Console::url)
    }

    /// `host:port` of each node, for clients.
    pub(super) fn address(&self) -> String {
        let addresses: Vec<String> = self.nodes.iter().map(|n| n.address().to_string()).collect();
        addresses.join(",")
    }

    /// Ends the nodes and removes their data.
    pub(super) async fn stop(self) {
        if let Some(console) = self.console {
            console.stop().await;
        }
        let mut ending = tokio::task::JoinSet::new();
        for node in self.nodes {
            ending.spawn(node.shutdown());
        }
        // The data is removed in any case, so a shutdown beyond the limit loses nothing.
        let _ = tokio::time::timeout(STOP_LIMIT, ending.join_all()).await;
    }
}

fn config(
    id: i32,
    ports: &Ports,
    voters: &str,
    data: &Path,
    has_console: bool,
) -> Result<Config, impl Display> {
    let clients = format!("PLAINTEXT://127.0.0.1:{}", ports.clients);
    let listeners = format!("{clients},CONTROLLER://127.0.0.1:{}", ports.quorum);
    let replicas = if voters.split(',').count() >= 3 {
        "3"
    } else {
        "1"
    };
    let console = if has_console {
        "http://127.0.0.1:0"
    } else {
        ""
    };
    Config::from_pairs(&[
        ("process.roles", "broker,controller"),
        ("node.id", &id.to_string()),
        ("listeners", &listeners),
        ("advertised.listeners", &clients),
        ("controller.listener.names", "CONTROLLER"),
        ("controller.quorum.voters", voters),
        ("console.listener", console),
        ("log.dirs", &data.display().to_string()),
        ("default.replication.factor", replicas),
        ("mirror.metadata.refresh.interval.ms", "2000"),
    ])
}
