//! Runs an operator's commands, and writes them to the step log.

use std::fs;
use std::time::Duration;

use super::applications::{Applications, TENANT_TOPIC};
use super::world::{IGNORED_USER, KAFKA, TARN, World};
use crate::cluster::text;
use crate::in_use::{Clusters, DRY_RUN, Outcome, Status, Stop, Topic};
use crate::incident::{Interruption, KILLED};
use crate::requests::{MIRROR, Result};

const COMMAND_LIMIT: Duration = Duration::from_secs(300);

/// The timeouts of an incident, which keep the simulated outages short.
const TIMEOUTS: &str = "\
request.timeout.ms=4000
mirror.socket.timeout.ms=4000
socket.connection.setup.timeout.ms=4000
";

fn show(world: &World<'_>, outcome: Outcome) -> Outcome {
    let Outcome {
        code,
        report,
        stderr,
        ..
    } = &outcome;
    world.note(format!("  exit code {code}: {report}\n{stderr}").trim_end());
    outcome
}

/// Runs a line that begins with `tarn`, while the applications wait.
pub(super) fn run(world: &World<'_>, line: &str) -> Result<Outcome> {
    world.note(&format!("$ {line}"));
    Ok(show(world, world.query(line)?))
}

/// Runs a line that begins with `tarn mirror` while the applications of a scene work. `watch`
/// follows each of their rounds.
pub(super) fn run_beside<'a, S: AsMut<Applications<'a>>>(
    scene: &mut S,
    line: &str,
    stop: Option<Stop>,
    mut watch: impl FnMut(&mut S) -> Result,
) -> Result<Outcome> {
    let world = scene.as_mut().world;
    let host = world.host;
    world.note(&format!("$ {line}"));
    host.interrupt(None);
    match stop {
        Some(Stop::Kill(request)) => _ = host.interrupt(Some((Interruption::Kill, request))),
        Some(Stop::CtrlC(ctrl_c)) => host.press(ctrl_c),
        None => {}
    }
    let completed = world.complete(line);
    let words = Vec::from_iter(completed.split(' ').skip(2));
    let deadline = host.now() + COMMAND_LIMIT;
    let mut command = host.start_mirror_command(&words);
    while host.now() < deadline {
        if let Some(output) = command.wait(scene.as_mut().time_to_next_round()) {
            let mut outcome = Outcome::new(output.code, &output.stdout, output.stderr);
            let is_killed = outcome.code == i32::from(KILLED);
            let has_stopped = is_killed || outcome.error().contains("was interrupted");
            outcome.is_interrupted = stop.is_some() && has_stopped;
            outcome.requests = host.interrupt(None);
            world.note(&format!(
                "  {} requests, and the stop {stop:?}",
                outcome.requests
            ));
            return Ok(show(world, outcome));
        }
        scene.as_mut().run_round_now()?;
        watch(scene)?;
    }
    Err(format!("`{line}` does not end"))
}

/// Creates the mirror, and waits until it has a consistent point. The lines of `periods` shorten
/// its periods.
pub(super) fn start_mirror(world: &World<'_>, periods: &str) -> Result {
    let logs = Topic::Logs.name();
    let exclusion = format!("mirror.topics.exclude=__.*,{TENANT_TOPIC},{logs}\n");
    let properties = exclusion + TIMEOUTS + periods;
    match world.site.has_default_mirror {
        true => create_with_defaults(world, &properties)?,
        false => set_up(world, &properties)?,
    }
    await_protection(world)
}

fn create_with_defaults(world: &World<'_>, properties: &str) -> Result {
    let configs = world.dir.join("mirror.properties");
    fs::write(&configs, format!("mirror.topics.include=.*\n{properties}")).map_err(text)?;
    let (source, configs) = (world.bootstrap(KAFKA), configs.display());
    let line = format!("tarn mirror create {MIRROR} --source {source} --config-file {configs}");
    let created = run(world, &line)?;
    match created.code {
        0 => Ok(()),
        _ => Err(format!("create failed: {}", created.error())),
    }
}

/// Applies the file that `setup` writes.
fn set_up(world: &World<'_>, properties: &str) -> Result {
    let configs = world.dir.join("mirror.properties");
    let file = world.dir.join("mirror.yaml");
    fs::write(&configs, format!("{properties}{IGNORED_USER}")).map_err(text)?;
    run(
        world,
        &format!(
            "tarn mirror setup {MIRROR} --source {} --config-file {} --output {}",
            world.bootstrap(KAFKA),
            configs.display(),
            file.display()
        ),
    )?;
    let yaml = fs::read_to_string(&file).map_err(|error| format!("setup failed: {error}"))?;
    let sets = |entry: &str| yaml.lines().any(|line| line.trim() == entry);
    let fences = sets("mirror.failover.fence: true");
    if fences != world.site.has_acls {
        return Err(format!("setup has chosen other configs:\n{yaml}"));
    }
    let applied = run(world, &format!("tarn mirror apply {}", file.display()))?;
    if applied.code != 0 {
        return Err(format!("apply failed: {}", applied.error()));
    }
    Ok(())
}

fn await_protection(world: &World<'_>) -> Result {
    let preview = format!("tarn mirror failover {MIRROR} --all {DRY_RUN}");
    let mut status = Status::default();
    world.retry(TARN, "protect Kafka", |_| {
        let verdict = status.read(world)?;
        let is_protected = verdict["diagnosis"] == "healthy"
            && world.query(&preview)?.report["consistency"]["available"] == true;
        is_protected.then_some(()).ok_or(status.shown.clone())
    })
}
