//! `tarn mirror from-mm2 FILE…`: makes a mirror's configuration of each flow in the properties of
//! MirrorMaker 2, and says what has no counterpart (docs/choosing.md). It talks to no cluster.
//!
//! [`flows`] finds the keys that hold for each flow, [`convert`] translates them; both are pure.

mod convert;
mod documents;
mod flows;
mod yaml;

use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use tarn_mirror_model::remedy::{Command, Subcommand};

use self::convert::Mirror;
use crate::CliError;

/// Convert MirrorMaker 2 configs into mirror configs.
#[derive(Debug, clap::Args)]
pub(crate) struct FromMm2Arguments {
    /// Properties of connect-mirror-maker.sh, configs of its connectors (properties or JSON), or
    /// Kubernetes resources.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Write MIRROR.properties for each flow into this directory. Without it they are printed,
    /// with their secrets left out.
    #[arg(long, value_name = "DIR")]
    output: Option<PathBuf>,
}

pub(crate) fn run(arguments: &FromMm2Arguments) -> Result<(), CliError> {
    let mut configs = Vec::new();
    for path in &arguments.files {
        for config in documents::read(path)? {
            match flows::irrelevance(&config) {
                Some(reason) => eprintln!("{}: skipped {reason}", path.display()),
                None => configs.push(config),
            }
        }
    }
    let flows = flows::of_configs(configs).map_err(CliError::Failed)?;
    let mut are_usable = true;
    for flow in &flows {
        let mirror = convert::mirror(flow, &flows);
        let name = &mirror.name;
        let file = PathBuf::from(format!("{name}.properties"));
        if !mirror.errors.is_empty() {
            are_usable = false;
        } else if let Some(directory) = &arguments.output {
            let path = directory.join(file);
            write(&path, &mirror)
                .map_err(|e| CliError::failed(format!("cannot write {}: {e}", path.display())))?;
            println!("{}", create_command(name, &path));
        } else {
            println!("# {}\n{}", create_command(name, &file), mirror.text(false));
        }
        for line in mirror.remarks.iter().chain(&mirror.errors) {
            eprintln!("{name}: {line}");
        }
    }
    are_usable.then_some(()).ok_or(CliError::Partly)
}

fn create_command(mirror: &str, file: &Path) -> String {
    let create = Command::mirror(Subcommand::Create, mirror);
    create
        .option("--config-file", &file.to_string_lossy())
        .full_line()
}

/// The file may hold passwords, and one that exists may have been edited.
fn write(path: &Path, mirror: &Mirror) -> std::io::Result<()> {
    path.parent().map(std::fs::create_dir_all).transpose()?;
    let file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path);
    file?.write_all(mirror.text(true).as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_printed_command_quotes_its_path() {
        let line = create_command("m", Path::new("DR plans/m.properties"));
        assert_eq!(
            line,
            "tarn mirror create m --config-file 'DR plans/m.properties'"
        );
    }
}
