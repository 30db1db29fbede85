//! `config-doc`: writes docs/configuration.md. The generator is in `tarn-server`, with the config
//! tables; it runs as an example so that the other tasks do not have to build the server.

use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};

/// Writes the page.
pub(crate) fn run() -> Result<()> {
    let cargo = std::env::var("CARGO").unwrap_or_else(|_| "cargo".to_owned());
    let made = Command::new(cargo)
        .args(["run", "-q", "-p", "tarn-server", "--example", "config-doc"])
        .current_dir(super::repository())
        .output()?;
    let problem = String::from_utf8_lossy(&made.stderr);
    ensure!(
        made.status.success(),
        "the page could not be generated: {problem}"
    );
    fs::write(
        super::repository().join("docs/configuration.md"),
        made.stdout,
    )?;
    Ok(())
}
