//! `tarn cluster`.

use std::time::Duration;

use serde_json::json;
use tarn_admin::administration::{ClusterAdmin, Goal};
use tarn_admin::{AdminError, ErrorKind};
use tarn_client::HostPort;
use tarn_mirror_model::standby::{StandbyMode, StandbyPhase};
use tarn_mirror_model::words::count;
use tarn_types::topics::is_internal;

use super::session::{Change, Session, usage};
use super::table::table;
use crate::console::Console;
use crate::error::CliError;
use crate::options::Confirm;
use crate::render::Layout;
use crate::terminal::Interrupts;
use crate::values::RATE;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Show the brokers, the controllers and the health of the partitions.
    Status,
    /// Move all replicas off brokers. Run it again to continue after an interrupt.
    Drain {
        #[arg(required = true, value_name = "BROKER")]
        brokers: Vec<i32>,
        #[command(flatten)]
        options: Moves,
    },
    /// Spread replicas and leaders evenly. Run it again to continue after an interrupt.
    Rebalance(Moves),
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

#[derive(Debug, clap::Args)]
pub(crate) struct Moves {
    /// Bytes per second that each broker sends and receives for the moves, or unlimited.
    #[arg(long, value_name = "BYTES", default_value = "100MB", value_parser = RATE.parser())]
    throttle: i64,
    #[command(flatten)]
    confirm: Confirm,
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
    let (admin, console) = (session.connect().await?, &session.console);
    match command {
        Command::Status => status(&admin, console).await,
        Command::Drain { brokers, options } => {
            reassign(&admin, session, &Goal::Drain(brokers.clone()), options).await
        }
        Command::Rebalance(options) => reassign(&admin, session, &Goal::Rebalance, options).await,
        Command::Unregister { broker, confirm } => {
            unregister(&admin, console, *broker, confirm).await
        }
        Command::Listener {
            name,
            mode,
            confirm,
        } => standby_listener(&admin, console, name, *mode, confirm).await,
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
            session.run(confirm, change, work).await
        }
        Command::RemoveController { node, confirm } => {
            let mut others = Vec::from_iter(admin.quorum().await?.voters.iter().map(|it| it.node));
            if !others.contains(node) {
                let fields = json!({"dryRun": confirm.dry_run, "node": node, "changed": false});
                console.report(
                    fields,
                    &format!("Node {node} is not a voter. Nothing changed.\n"),
                );
                return Ok(());
            }
            others.retain(|id| id != node);
            let subject = format!("node {node} from the voters, leaving {others:?}.\n");
            let change = Change::new(
                ["remove", "Removed"],
                &subject,
                json!({"node": node, "changed": !confirm.dry_run}),
            );
            let work = admin.remove_controller(*node);
            session.run(confirm, change, work).await
        }
    }
}

async fn standby_listener(
    admin: &ClusterAdmin,
    console: &Console,
    name: &str,
    mode: Option<StandbyMode>,
    confirm: &Confirm,
) -> Result<(), CliError> {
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
        let plan = format!("Will set listener {name} to {}. {effect}.\n", mode.name());
        console.record(json!({"dryRun": confirm.dry_run}));
        let fields = json!({"listener": name, "mode": mode.name()});
        if !console.ask("Continue?", confirm, fields, &plan)? {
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
    console: &Console,
    broker: i32,
    confirm: &Confirm,
) -> Result<(), CliError> {
    admin.check_retired(broker).await?;
    console.record(json!({"dryRun": confirm.dry_run}));
    let plan = format!("Will unregister broker {broker}.\n");
    if console.ask("Continue?", confirm, json!({"broker": broker}), &plan)? {
        let changed = admin.unregister(broker).await?;
        let text = match changed {
            true => format!("Unregistered broker {broker}.\n"),
            false => format!("Broker {broker} is not registered. Nothing changed.\n"),
        };
        console.report(json!({"broker": broker, "changed": changed}), &text);
    }
    Ok(())
}

async fn status(admin: &ClusterAdmin, console: &Console) -> Result<(), CliError> {
    let layout = admin.layout().await?;
    let all = || layout.partitions.values();
    let offline = all().filter(|it| it.leader.is_none()).count();
    let lagging = all().filter(|it| it.is_under_replicated()).count();
    let moving = all().filter(|it| it.is_moving()).count();
    let (id, total) = (&layout.cluster_id, layout.partitions.len());
    let fields = json!({
        "clusterId": id,
        "partitions": total,
        "offline": offline,
        "underReplicated": lagging,
        "reassigning": moving,
    });
    let text = format!(
        "Cluster {id:?}: {total} partitions, {offline} offline, {lagging} under-replicated, \
         {moving} being reassigned\n\n"
    );
    console.report(fields, &text);
    let brokers = Vec::from_iter(layout.brokers.iter().map(|(id, it)| {
        json!({
            "broker": id,
            "address": it.address,
            "rack": it.rack,
            "running": it.is_running,
            "replicas": layout.hosted_by(*id).count(),
            "leaders": all().filter(|it| it.leader == Some(*id)).count(),
        })
    }));
    let columns = [
        "broker", "address", "rack", "running", "replicas", "leaders",
    ];
    let text = table(Layout::Full, columns, &brokers);
    console.report(json!({"brokers": brokers}), &text);
    if admin.has_quorum().await? {
        let quorum = admin.quorum().await?;
        let voters = table(Layout::Full, ["node", "directory", "lag"], &quorum.voters);
        let text = format!("\nVoters, led by node {}:\n{voters}", quorum.leader);
        console.report(json!({"quorum": quorum}), &text);
    }
    Ok(())
}

async fn reassign(
    admin: &ClusterAdmin,
    session: &Session<'_>,
    goal: &Goal,
    options: &Moves,
) -> Result<(), CliError> {
    let console = &session.console;
    let rate = (options.throttle > 0).then_some(options.throttle);
    console.record(json!({"dryRun": options.confirm.dry_run, "throttle": rate}));
    let plan = admin.plan(goal).await?;
    if plan.losing_racks > 0 {
        let partitions = count(plan.losing_racks, "partition");
        eprintln!("Warning: {partitions} will span fewer racks");
    }
    let columns = ["topic", "partition", "from", "to"];
    // A short table shows the first rows.
    let mut rows = Vec::from_iter(&plan.moves);
    rows.sort_by_key(|it| is_internal(&it.topic));
    let rows = table(console.layout, columns, &rows);
    let moves = count(plan.moves.len(), "partition");
    let megabytes = plan.bytes.unsigned_abs().div_ceil(1_000_000);
    let pace = match rate {
        Some(rate) => format!("at {rate} bytes per second and broker"),
        None => "without a throttle".to_owned(),
    };
    let text = format!("Will reassign {moves} and copy up to {megabytes} MB, {pace}:\n{rows}");
    if !console.ask("Continue?", &options.confirm, &plan, &text)? {
        return Ok(());
    }
    let Interrupts { cancellation, .. } = &Interrupts::listen()?;
    let work = cancellation.unless_aborted(admin.reassign(goal, rate));
    let limit = session.common.timeout.unwrap_or(Duration::MAX);
    let moves = match tokio::time::timeout(limit, work).await {
        Ok(Err(AdminError::Interrupted)) | Err(_) => {
            let message = "Stopped waiting. The moves continue, and their throttle stays until you \
                           run the command again";
            return Err(CliError::new(ErrorKind::NotReached, message));
        }
        Ok(outcome) => outcome?,
    };
    let text = format!("Reassigned {}.\n", count(moves.len(), "partition"));
    console.report(json!({"moves": moves}), &text);
    Ok(())
}
