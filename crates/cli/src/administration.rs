//! `tarn user`, `tarn acl`, `tarn topic`, `tarn group` and `tarn cluster`, which also work with
//! Apache Kafka. Doc comments of subcommands and options are the help text.

mod acl;
mod cluster;
mod group;
mod passwords;
mod session;
mod table;
mod topic;
mod user;

use std::process::ExitCode;

use clap::{Args, Subcommand};

use self::session::Session;
use crate::console::Console;
use crate::error::CliError;
use crate::logging;
use crate::options::Common;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create, list and delete SCRAM users, and test a login.
    User(Line<user::Command>),
    /// Create, list and delete ACLs.
    Acl(Line<acl::Command>),
    /// List, describe and delete topics, and print their last records.
    Topic(Line<topic::Command>),
    /// List, describe and delete groups.
    Group(Line<group::Command>),
    /// Show the nodes, move replicas between brokers, and add and remove nodes.
    Cluster(Line<cluster::Command>),
}

#[derive(Debug, Args)]
#[command(mut_arg("bootstrap_server", |it| it.help("The cluster [env: TARN_BOOTSTRAP_SERVER]")))]
#[command(mut_arg("command_config", |it| {
    it.help("Client properties (TLS, SASL) [env: TARN_COMMAND_CONFIG]")
}))]
pub(crate) struct Line<C: Subcommand> {
    #[command(subcommand)]
    command: C,
    #[command(flatten)]
    common: Common,
}

impl<C: Subcommand> Line<C> {
    fn run(&self, run: impl AsyncFnOnce(&C, &Session<'_>) -> Result<(), CliError>) -> ExitCode {
        if self.common.verbose {
            logging::start(logging::LogFormat::Text, "debug");
        }
        let session = Session {
            common: &self.common,
            console: Console::of(&self.common),
        };
        let outcome = crate::block_on(run(&self.command, &session));
        session.console.finish(outcome.and_then(|outcome| outcome))
    }
}

pub(crate) fn main(command: &Command) -> ExitCode {
    match command {
        Command::User(line) => line.run(user::run),
        Command::Acl(line) => line.run(acl::run),
        Command::Topic(line) => line.run(topic::run),
        Command::Group(line) => line.run(group::run),
        Command::Cluster(line) => line.run(cluster::run),
    }
}
