//! `tarn completion SHELL`: the script that completes the command lines of `tarn` or of one of the
//! mirror tools. Not here: the options; they come from the tables that the parsers use.

use std::io::Write;
use std::process::ExitCode;

use clap::{Command, CommandFactory};
use clap_complete::Shell;

use crate::from_mm2::FromMm2Arguments;
use crate::{Arguments, CliError, mirrors};

const PROGRAMS: [&str; 3] = ["tarn", "kafka-mirrors.sh", "kafka-cluster-mirrors.sh"];

/// Arguments of `tarn completion`.
#[derive(Debug, clap::Args)]
pub(crate) struct CompletionArguments {
    /// The shell that will read the script.
    shell: Shell,
    /// The program whose command line is completed.
    #[arg(default_value = PROGRAMS[0], value_parser = PROGRAMS)]
    program: String,
}

/// Prints the script.
pub(crate) fn main(arguments: &CompletionArguments) -> ExitCode {
    let tool = |name| mirrors::for_completion(Command::new(name));
    let mut command = match PROGRAMS[1..].iter().find(|it| **it == arguments.program) {
        Some(name) => tool(*name),
        None => Arguments::command()
            .mut_subcommand("mirrors", |_| {
                tool("mirrors").subcommand(FromMm2Arguments::command())
            })
            .mut_subcommand("cluster-mirrors", |_| tool("cluster-mirrors")),
    };
    let mut script = Vec::new();
    clap_complete::generate(
        arguments.shell,
        &mut command,
        &arguments.program,
        &mut script,
    );
    mirrors::finish(
        std::io::stdout()
            .write_all(&script)
            .map_err(CliError::failed),
    )
}
