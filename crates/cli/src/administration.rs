//! `tarn user`, `tarn acl`, `tarn topic`, `tarn group` and `tarn cluster`, which also work with
//! Apache Kafka. Doc comments of subcommands and options are the help text.

mod acl;
mod cluster;
mod configs;
mod group;
mod moves;
mod passwords;
mod session;
mod source_logins;
mod table;
mod tail;
mod topic;
mod transactions;
mod user;

use std::process::ExitCode;

use clap::{Args, Parser, Subcommand};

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
    /// Create, describe, alter and delete topics, and print their last records.
    Topic(Line<topic::Command>),
    /// List, describe, reset and delete groups.
    Group(Line<group::Command>),
    /// Show the nodes, alter broker configs, move replicas, and add and remove nodes.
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
    fn session(&self) -> Session<'_> {
        Session {
            common: &self.common,
            console: Console::of(&self.common),
        }
    }

    fn run(&self, run: impl AsyncFnOnce(&C, &Session<'_>) -> Result<(), CliError>) -> ExitCode {
        if self.common.verbose {
            logging::start(logging::LogFormat::Text, "debug");
        }
        let session = self.session();
        let outcome = crate::block_on(run(&self.command, &session));
        session.console.finish(outcome.and_then(|outcome| outcome))
    }
}

#[derive(Debug, Parser)]
struct ClusterLine {
    #[command(flatten)]
    line: Line<cluster::Command>,
}

/// As [`main`] for the `words` after `tarn cluster`, on the current runtime.
pub(crate) async fn run_cluster(words: Vec<String>) -> Result<ExitCode, clap::Error> {
    let line = ClusterLine::try_parse_from(["cluster".to_owned()].into_iter().chain(words))?.line;
    let session = line.session();
    let outcome = cluster::run(&line.command, &session).await;
    Ok(session.console.finish(outcome))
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
