//! Runs `tarn mirror` as an operator does, such as `setup` with `apply`.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use tarn_tests::process::{self, Scratch};
use tarn_tests::tarn::mirror_command;

const LIMIT: Duration = Duration::from_secs(600);
/// The pause between two dry runs, each of which is work for the brokers.
const POINT_POLL: Duration = Duration::from_millis(200);

/// The name of the mirror that these commands create and use.
pub(crate) const MIRROR: &str = "bench";

/// Runs `tarn mirror LINE`, which must succeed.
pub(crate) fn run(bootstrap: &str, line: &str) -> Result<()> {
    let output = process::run(mirror_command(bootstrap, line), LIMIT)?;
    ensure!(output.code == 0, "tarn mirror {line} failed: {output:?}");
    Ok(())
}

/// Applies the file that `setup` writes, and returns its lines without the comments. `configs` are
/// properties that replace the choices of `setup`.
pub(crate) fn set_up(bootstrap: &str, source: &str, configs: &str) -> Result<String> {
    let scratch = Scratch::new("setup");
    let file = scratch.path().join("mirror.yaml");
    let mut setup = format!(
        "setup {MIRROR} --source {source} --output {}",
        file.display()
    );
    if !configs.is_empty() {
        let properties = scratch.path().join("mirror.properties");
        fs::write(&properties, configs)?;
        setup.push_str(&format!(" --config-file {}", properties.display()));
    }
    run(bootstrap, &setup)?;
    run(bootstrap, &format!("apply {} --no-wait", file.display()))?;
    let text = fs::read_to_string(&file)?;
    let lines = text.lines().map(str::trim);
    let chosen = lines.filter(|line| line.starts_with("mirror."));
    Ok(Vec::from_iter(chosen).join(", "))
}

/// Waits until a consistent failover is possible.
pub(crate) fn await_point(bootstrap: &str) -> Result<()> {
    let dry_run = format!("failover {MIRROR} --all --consistent --dry-run");
    let started = Instant::now();
    while let Err(error) = run(bootstrap, &dry_run) {
        ensure!(started.elapsed() < LIMIT, "no consistent point: {error:#}");
        std::thread::sleep(POINT_POLL);
    }
    Ok(())
}
