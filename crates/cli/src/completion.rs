//! `tarn completion SHELL`: the script that completes the command lines of `tarn` or of one of the
//! mirror tools. Not here: the options; they come from the tables that the parsers use.

use std::io::Write;
use std::path::Path;
use std::process::ExitCode;

use clap::{Command, CommandFactory};
use clap_complete::Shell;

use crate::{Arguments, CliError, ToolStyle, kip_scripts, tool_style_of};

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
    let tool = |name, style| kip_scripts::for_completion(Command::new(name), style);
    let mut command = match tool_style_of(Path::new(&arguments.program)) {
        Some(ToolStyle::Mirrors) => tool(PROGRAMS[1], ToolStyle::Mirrors),
        Some(ToolStyle::ClusterMirrors) => tool(PROGRAMS[2], ToolStyle::ClusterMirrors),
        None => Arguments::command()
            .mut_subcommand("mirrors", |_| tool("mirrors", ToolStyle::Mirrors))
            .mut_subcommand("cluster-mirrors", |_| {
                tool("cluster-mirrors", ToolStyle::ClusterMirrors)
            }),
    };
    let mut script = Vec::new();
    clap_complete::generate(
        arguments.shell,
        &mut command,
        &arguments.program,
        &mut script,
    );
    kip_scripts::finish(
        std::io::stdout()
            .write_all(&script)
            .map_err(CliError::failed),
    )
}
