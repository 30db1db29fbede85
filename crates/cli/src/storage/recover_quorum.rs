//! `tarn storage recover-quorum`: its options, the check for running nodes, and its report.

use std::collections::BTreeSet;
use std::net::{TcpStream, ToSocketAddrs};
use std::path::PathBuf;
use std::time::Duration;

use tarn_client::HostPort;
use tarn_server::Config;
use tarn_server::quorum_recovery::{self, Outcome, Recovery};
use tarn_types::NodeId;

use crate::CliError;

const CONNECT_LIMIT: Duration = Duration::from_secs(2);

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(super) config: super::ConfigArguments,
    /// The ids of all controllers and brokers that are permanently lost.
    #[arg(long, value_name = "ID,...", value_delimiter = ',', required = true)]
    lost: Vec<i32>,
    /// A directory with copies of meta.properties and __cluster_metadata-0 from another kept
    /// node. Repeat it for each broker and controller. The latest metadata is recovered.
    #[arg(long, value_name = "DIR")]
    survivor: Vec<PathBuf>,
    /// The ids of kept nodes whose metadata cannot be copied. It is lost, even if it is later.
    #[arg(long, value_name = "ID,...", value_delimiter = ',')]
    discard_metadata: Vec<i32>,
    /// Recover. Without it, the command only reports what may be lost.
    #[arg(long)]
    execute: bool,
    /// Recover although the address of another node accepts connections, as a proxy may.
    #[arg(long, requires = "execute")]
    force: bool,
}

/// Returns the report.
pub(super) fn run(config: &Config, arguments: &Arguments) -> Result<String, CliError> {
    let nodes = |ids: &[i32]| BTreeSet::from_iter(ids.iter().copied().map(NodeId));
    let (lost, discarded) = (nodes(&arguments.lost), nodes(&arguments.discard_metadata));
    let planned = quorum_recovery::plan(config, lost.clone(), &arguments.survivor, discarded);
    let (recovery, _locks) = planned.map_err(CliError::failed)?;
    let kept = recovery.others.keys().filter(|id| !lost.contains(*id));
    let mut lines = vec![
        format!("Node {} becomes the only voter.", config.node_id),
        format!("Nodes removed: {}", list(&lost)),
        format!(
            "Nodes kept: {}",
            list([&config.node_id].into_iter().chain(kept))
        ),
        format!(
            "\nThe metadata of node {} ends at offset {}. Later changes to topics, configs, ACLs \
             and mirrors are lost.",
            recovery.latest, recovery.last_offset
        ),
    ];
    for (outcome, topics) in &recovery.partitions {
        lines.push(format!("\n{}", heading(*outcome)));
        lines.extend(
            topics
                .iter()
                .map(|(topic, partitions)| format!("  {topic}: {}", list(partitions))),
        );
    }
    if arguments.execute {
        if !arguments.force {
            check_stopped(&recovery)?;
        }
        if !recovery.unread.is_empty() {
            return Err(CliError::Failed(ask_for_copies(&recovery.unread)));
        }
        let snapshot = recovery.execute().map_err(CliError::failed)?;
        lines.push(format!(
            "\nWrote {}.\nStart this node, then the other kept nodes. Never start a removed node \
             with its old disks.\n",
            snapshot.display()
        ));
    } else if recovery.unread.is_empty() {
        lines.push("\nNothing was changed. Add --execute to recover.\n".to_owned());
    } else {
        lines.push(format!("\n{}\n", ask_for_copies(&recovery.unread)));
    }
    Ok(lines.join("\n"))
}

/// Guards C-10.
fn ask_for_copies(unread: &BTreeSet<NodeId>) -> String {
    format!(
        "These kept nodes may have later metadata: {}. Copy meta.properties and \
         __cluster_metadata-0 from each into its own directory on this machine, and repeat the \
         command with --survivor DIR for each. If a node cannot be reached, name it with \
         --discard-metadata. Nothing was changed.",
        list(unread)
    )
}

fn heading(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::InSync => {
            "IN SYNC: a kept replica was complete at that offset. Records written with acks=0 or \
             acks=1, or after it stopped or was cut off, may be lost."
        }
        Outcome::OutOfSync => {
            "OUT OF SYNC: no kept replica is known to be complete. Acknowledged records may be \
             lost."
        }
        Outcome::Offline => {
            "NO REPLICA: all records are lost. The partitions stay offline until the topic is \
             deleted."
        }
        Outcome::Emptied => {
            "RECREATED EMPTY: the group offsets or mirror state in these partitions are lost."
        }
    }
}

fn list(items: impl IntoIterator<Item = impl ToString>) -> String {
    let texts: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    texts.join(",")
}

/// A running node may belong to a working quorum, or still lead partitions.
fn check_stopped(recovery: &Recovery) -> Result<(), CliError> {
    let accepts = |address: &&HostPort| {
        let resolved = (address.host.as_str(), address.port).to_socket_addrs();
        let mut resolved = resolved.into_iter().flatten();
        resolved.any(|socket| TcpStream::connect_timeout(&socket, CONNECT_LIMIT).is_ok())
    };
    for (id, addresses) in &recovery.others {
        if let Some(address) = addresses.iter().find(accepts) {
            return Err(CliError::Failed(format!(
                "Node {id} accepts connections at {address}. Stop every node first, or add --force \
                 if another program listens there. Nothing was changed."
            )));
        }
    }
    Ok(())
}
