//! Starts the previous release of Tarn, which `bin/bench.sh` builds.

use std::path::PathBuf;

use anyhow::{Context, Result};
use tarn_tests::ports::placements;
use tarn_tests::process::Scratch;
use tarn_tests::tarn::{Tarn, run_under, write_config};

use crate::scenario::DEFAULTS_THAT_TESTS_CHANGE;

const VARIABLE: &str = "TARN_PREVIOUS_BIN";

fn program() -> Result<PathBuf> {
    let path = std::env::var(VARIABLE)
        .with_context(|| format!("set {VARIABLE} to the binary of the previous release"))?;
    std::fs::canonicalize(&path).with_context(|| format!("{VARIABLE}={path}"))
}

/// The file name of its binary.
///
/// # Errors
/// There is no such binary.
pub fn name() -> Result<String> {
    let program = program()?;
    Ok(program
        .file_name()
        .unwrap_or_default()
        .display()
        .to_string())
}

/// A fresh node with its defaults.
///
/// # Errors
/// There is no such binary.
pub fn start() -> Result<Tarn> {
    let (scratch, alone) = (Scratch::new("previous"), placements(1).remove(0));
    let program = program()?.display().to_string();
    // The launcher is given the current binary as its first argument, and drops it.
    let launcher = ["sh", "-c", r#"shift; exec "$0" "$@""#, &program];
    run_under(scratch.path(), &launcher.map(str::to_owned));
    write_config(scratch.path(), &alone, DEFAULTS_THAT_TESTS_CHANGE);
    let mut tarn = Tarn::launch_in(scratch, &alone);
    tarn.await_ready();
    Ok(tarn)
}
