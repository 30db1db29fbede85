//! `tarn cluster`.

use std::time::{Duration, Instant};

use serde_json::json;
use tarn_admin::ErrorKind;
use tarn_admin::administration::{ClusterAdmin, ConfigOwner, Goal};
use tarn_admin::effects::EffectKind;
use tarn_client::HostPort;
use tarn_mirror_model::standby::{StandbyMode, StandbyPhase};
use tarn_mirror_model::words::count;

use super::configs::{self, Edits};
use super::moves::{self, Moves};
use super::session::{Change, Session, usage};
use super::table::table;
use crate::error::CliError;
use crate::options::Confirm;
use crate::render::Layout;

/// How often the status is read again while `--timeout` allows a wait for a controller.
const QUORUM_POLL: Duration = Duration::from_millis(500);

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Show the brokers, the controllers and the health of the partitions.
    Status,
    /// Show or alter the dynamic configs of all brokers. Asks if records may be removed.
    Config {
        /// Only those of this broker.
        #[arg(long, value_name = "ID")]
        broker: Option<i32>,
        #[command(flatten)]
        edits: Edits,
    },
    /// Move all replicas off brokers. Run it again to continue after an interrupt.
    Drain {
        #[arg(required = true, value_name = "BROKER")]
        brokers: Vec<i32>,
        /// Cancel the moves off these brokers that are still in progress.
        #[arg(long, conflicts_with = "throttle")]
        cancel: bool,
        #[command(flatten)]
        options: Moves,
    },
    /// Spread replicas and leaders evenly. Run it again to continue after an interrupt.
    Rebalance {
        /// Cancel every move that is in progress, whatever has started it.
        #[arg(long, conflicts_with = "throttle")]
        cancel: bool,
        #[command(flatten)]
        options: Moves,
    },
    /// Remove a drained and stopped broker from the cluster.
    Unregister {
        broker: i32,
        #[command(flatten)]
        confirm: Confirm,
    },
    /// Show a standby listener, or open or close it regardless of its mirror.
    Listener {
        name: String,
        /// open, closed, or auto to follow the mirror again.
        #[arg(value_parser = standby_mode)]
        mode: Option<StandbyMode>,
        #[command(flatten)]
        confirm: Confirm,
    },
    /// Make a running controller a voter, also after its disk was replaced.
    AddController {
        /// Its node.id.
        node: i32,
        /// Its controller listeners, as the other nodes reach them.
        #[arg(long, required = true, value_delimiter = ',')]
        #[arg(value_name = "NAME://HOST:PORT", value_parser = listener)]
        listener: Vec<(String, HostPort)>,
        #[command(flatten)]
        confirm: Confirm,
    },
    /// Remove a controller from the voters.
    RemoveController {
        /// Its node.id.
        node: i32,
        #[command(flatten)]
        confirm: Confirm,
    },
}

fn listener(text: &str) -> Result<(String, HostPort), &'static str> {
    let parse = |(name, address): (&str, &str)| Some((name.to_uppercase(), address.parse().ok()?));
    let parsed = text.split_once("://").and_then(parse);
    parsed.ok_or("expected NAME://HOST:PORT")
}

fn standby_mode(text: &str) -> Result<StandbyMode, &'static str> {
    StandbyMode::parse(text).ok_or("expected open, closed or auto")
}

pub(super) async fn run(command: &Command, session: &Session<'_>) -> Result<(), CliError> {
    let admin = session.connect().await?;
    match command {
        Command::Status => status(&admin, session).await,
        Command::Config { broker, edits } => {
            let owner = broker.map_or(ConfigOwner::AllBrokers, ConfigOwner::Broker);
            configs::run(&admin, session, &owner, edits).await
        }
        Command::Drain {
            brokers,
            cancel,
            options,
        } => match cancel {
            true => moves::cancel(&admin, session, brokers, options).await,
            false => moves::reassign(&admin, session, &Goal::Drain(brokers.clone()), options).await,
        },
        Command::Rebalance { cancel, options } => match cancel {
            true => moves::cancel(&admin, session, &[], options).await,
            false => moves::reassign(&admin, session, &Goal::Rebalance, options).await,
        },
        Command::Unregister { broker, confirm } => {
            unregister(&admin, session, *broker, confirm).await
        }
        Command::Listener {
            name,
            mode,
            confirm,
        } => standby_listener(&admin, session, name, *mode, confirm).await,
        Command::AddController {
            node,
            listener,
            confirm,
        } => {
            let directory = admin.running_directory(*node).await?;
            let subject = format!("node {node} with directory {directory} as a voter.\n");
            let fields = json!({"node": node, "directory": directory.to_string()});
            let work = admin.add_controller(*node, directory, listener);
            let change = Change::new(["add", "Added"], &subject, fields);
            session.run(&admin, confirm, change, work).await
        }
        Command::RemoveController { node, confirm } => {
            remove_controller(&admin, session, *node, confirm).await
        }
    }
}

async fn remove_controller(
    admin: &ClusterAdmin,
    session: &Session<'_>,
    node: i32,
    confirm: &Confirm,
) -> Result<(), CliError> {
    let console = &session.console;
    let mut others = Vec::from_iter(admin.quorum().await?.voters.iter().map(|voter| voter.node));
    if !others.contains(&node) {
        let fields = json!({"dryRun": confirm.dry_run, "node": node, "changed": false});
        console.report(
            fields,
            &format!("Node {node} is not a voter. Nothing changed.\n"),
        );
        return Ok(());
    }
    let tolerated = |voters: &[i32]| voters.len().saturating_sub(1) / 2;
    let before = tolerated(&others);
    others.retain(|id| *id != node);
    if tolerated(&others) < before {
        let failures = count(tolerated(&others), "failed controller");
        let text = format!("The quorum will survive {failures} instead of {before}");
        console.add_effects([EffectKind::Protection.with(text)]);
    }
    let subject = format!("node {node} from the voters, leaving {others:?}.\n");
    let fields = json!({"node": node, "changed": !confirm.dry_run});
    let change = Change::new(["remove", "Removed"], &subject, fields);
    session
        .run(admin, confirm, change, admin.remove_controller(node))
        .await
}

async fn standby_listener(
    admin: &ClusterAdmin,
    session: &Session<'_>,
    name: &str,
    mode: Option<StandbyMode>,
    confirm: &Confirm,
) -> Result<(), CliError> {
    let console = &session.console;
    let mut listener = admin.standby_listener(name).await?;
    let name = &listener.name.to_string();
    if let Some(mode) = mode {
        if listener.is_in_use && mode != StandbyMode::Open {
            return Err(usage(format!(
                "This command is connected through listener {name}. Pass the address of another \
                 listener with --bootstrap-server"
            )));
        }
        let effect = match mode {
            StandbyMode::Open => "Topics that have not failed over reject the writes of clients",
            StandbyMode::Closed => "Its clients are disconnected",
            StandbyMode::Auto => "Its clients are disconnected unless the mirror has failed over",
        };
        if mode != StandbyMode::Auto {
            let text = "The listener no longer opens and closes with its mirror";
            console.add_effects([EffectKind::Protection.with(text)]);
        }
        let plan = format!("Will set listener {name} to {}. {effect}.\n", mode.name());
        let fields = json!({"listener": name, "mode": mode.name()});
        if !session.ask(admin, confirm, fields, &plan)? {
            return Ok(());
        }
        admin.set_standby_mode(name, mode).await?;
        listener = admin.standby_listener(name).await?;
    }
    let fields = json!({
        "listener": name,
        "mode": listener.mode.as_str(),
        "open": listener.phase == StandbyPhase::Open as i8,
    });
    console.report(fields, &format!("Listener {name} is {}\n", listener.text));
    Ok(())
}

async fn unregister(
    admin: &ClusterAdmin,
    session: &Session<'_>,
    broker: i32,
    confirm: &Confirm,
) -> Result<(), CliError> {
    admin.check_retired(broker).await?;
    let console = &session.console;
    console.add_effects(admin.archive_effects(broker).await);
    console.add_effects(admin.saved_record_effects(&[broker]).await);
    let plan = format!("Will unregister broker {broker}.\n");
    if session.ask(admin, confirm, json!({"broker": broker}), &plan)? {
        let changed = admin.unregister(broker).await?;
        let text = match changed {
            true => format!("Unregistered broker {broker}.\n"),
            false => format!("Broker {broker} is not registered. Nothing changed.\n"),
        };
        console.report(json!({"broker": broker, "changed": changed}), &text);
    }
    Ok(())
}

async fn status(admin: &ClusterAdmin, session: &Session<'_>) -> Result<(), CliError> {
    let began = Instant::now();
    let mut status = admin.status().await?;
    while !status.has_controller && began.elapsed() < session.common.timeout.unwrap_or_default() {
        tokio::time::sleep(QUORUM_POLL).await;
        status = admin.status().await?;
    }
    let mut text = format!(
        "Cluster {:?}: {} partitions, {} offline, {} under-replicated, {} being reassigned\n\n",
        status.cluster_id,
        status.partitions,
        status.offline,
        status.under_replicated,
        status
            .reassigning
            .map_or("an unknown number".into(), |moves| moves.to_string())
    );
    let columns = [
        "broker", "address", "rack", "running", "replicas", "leaders",
    ];
    text += &table(Layout::Full, columns, &status.brokers);
    if let Some(quorum) = &status.quorum {
        let voters = table(Layout::Full, ["node", "directory", "lag"], &quorum.voters);
        text += &format!("\nVoters, led by node {}:\n{voters}", quorum.leader);
    }
    if let Some(problem) = &status.problem {
        eprintln!("{problem}");
    }
    session.console.report(&status, &text);
    match status.has_controller {
        true => Ok(()),
        false => Err(CliError::new(
            ErrorKind::Unavailable,
            "The cluster has no active controller",
        )),
    }
}
