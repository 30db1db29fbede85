//! Runs a scenario's code on the previous release of Tarn, which `bin/bench.sh` builds.

use std::path::PathBuf;

use anyhow::{Context, Result};
use tarn_tests::tarn::Substitute;

use crate::scenario::Side;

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

/// Runs `work` for `side`. For [`Side::Previous`], every node and command that `work` starts is of
/// the previous release.
///
/// # Errors
/// There is no such binary, or `work` fails.
pub fn run_as<T>(side: Side, work: impl FnOnce() -> Result<T>) -> Result<T> {
    let _substitute = match side {
        Side::Previous => Some(Substitute::new(program()?)),
        Side::Tarn | Side::Kafka | Side::Mm2 => None,
    };
    work()
}
