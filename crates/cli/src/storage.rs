//! `tarn storage`: the options and the output of Kafka's StorageTool.
//!
//! Not here: formatting and reading log directories, which is the server crate's `storage`.

mod recover_quorum;

use std::path::PathBuf;
use std::process::ExitCode;

use tarn_security::Secret;
use tarn_security::sasl::scram_user_record;
use tarn_server::Config;
use tarn_server::storage::{self, FirstVoters};

/// Where the node's configuration comes from.
#[derive(Debug, clap::Args)]
pub(crate) struct ConfigArguments {
    /// Kafka's server.properties.
    #[arg(short, long, value_name = "FILE", required_unless_present = "from_env")]
    config: Option<PathBuf>,
    /// Apply KAFKA_* variables, as `tarn server` does.
    #[arg(long)]
    from_env: bool,
}

/// Subcommands of `tarn storage`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum StorageCommand {
    /// Format the log directories of a configuration.
    Format {
        /// Cluster id, 22 characters (see random-uuid); use the same on every node.
        #[arg(short = 't', long, value_name = "ID")]
        cluster_id: String,
        #[command(flatten)]
        config: ConfigArguments,
        /// Skip directories that are already formatted.
        #[arg(short = 'g', long)]
        ignore_formatted: bool,
        /// The node is the only voter of its metadata quorum at first; others can join.
        #[arg(short, long, group = "first voters")]
        standalone: bool,
        /// The first voters, as ID@HOST:PORT:DIRECTORY_ID,…: the same text for each of them, with
        /// ids of random-uuid.
        #[arg(short = 'I', long, value_name = "VOTERS", group = "first voters")]
        initial_controllers: Option<String>,
        /// The metadata quorum exists; the node follows it, and can become a voter.
        #[arg(short = 'N', long, group = "first voters")]
        no_initial_controllers: bool,
        /// A user that the cluster begins with: SCRAM-SHA-512=[name=alice,password=SECRET]. May be
        /// repeated; give the same to each controller.
        #[arg(short = 'S', long, value_name = "CREDENTIAL", value_parser = secret)]
        add_scram: Vec<Secret>,
    },
    /// Make this stopped node the only voter after a majority is permanently lost.
    RecoverQuorum(recover_quorum::Arguments),
    /// Print a new cluster ID.
    RandomUuid,
    /// Describe the log directories of a configuration.
    Info {
        #[command(flatten)]
        config: ConfigArguments,
    },
}

/// Refuses nothing: clap would quote the value.
fn secret(text: &str) -> Result<Secret, std::convert::Infallible> {
    Ok(Secret::new(text))
}

/// Runs the command.
pub(crate) fn main(command: StorageCommand) -> ExitCode {
    match run(command) {
        Ok((text, code)) => {
            print!("{text}");
            ExitCode::from(code)
        }
        Err((text, code)) => {
            eprintln!("{text}");
            ExitCode::from(code)
        }
    }
}

/// What is printed, and the exit code.
type Output = (String, u8);

fn run(command: StorageCommand) -> Result<Output, Output> {
    match command {
        StorageCommand::RandomUuid => Ok((format!("{}\n", storage::random_cluster_id()), 0)),
        StorageCommand::Format {
            cluster_id,
            config,
            ignore_formatted,
            standalone,
            initial_controllers,
            no_initial_controllers,
            add_scram,
        } => {
            let config = load(&config)?;
            let first = match initial_controllers {
                Some(voters) => FirstVoters::Named(voters),
                None if standalone => FirstVoters::Standalone,
                None if no_initial_controllers => FirstVoters::Joined,
                None => FirstVoters::Configured,
            };
            let users = add_scram
                .iter()
                .map(|text| scram_user_record(text.expose()));
            let users: Result<Vec<_>, _> = users.collect();
            let users = users.map_err(|reason| (format!("--add-scram: {reason}"), 1))?;
            let dirs =
                storage::format_with_users(&config, &cluster_id, &first, &users, ignore_formatted)
                    .map_err(|e| (e.to_string(), e.exit_code()))?;
            Ok((formatted(&dirs), 0))
        }
        StorageCommand::RecoverQuorum(arguments) => {
            let report = recover_quorum::run(&load(&arguments.config)?, &arguments);
            Ok((report.map_err(|e| (e.to_string(), e.exit_code()))?, 0))
        }
        StorageCommand::Info { config } => Ok(described(&storage::info(&load(&config)?))),
    }
}

fn load(arguments: &ConfigArguments) -> Result<Config, Output> {
    let loaded = crate::node_config::load(arguments.config.as_deref(), arguments.from_env, &[]);
    let (config, warnings) = loaded.map_err(|e| (e.to_string(), 1))?;
    for warning in warnings {
        eprintln!("{}: {}", warning.location, warning.message);
    }
    Ok(config)
}

/// The output of `format`.
fn formatted(dirs: &[storage::FormattedDir]) -> String {
    if dirs.iter().all(|d| d.already) {
        return "All of the log directories are already formatted.\n".into();
    }
    dirs.iter()
        .filter(|d| !d.already)
        .map(|d| format!("Formatting {}.\n", d.path.display()))
        .collect()
}

/// The output of `info`; the exit code is 1 when a directory has a problem, as in Kafka.
fn described(dirs: &[storage::DirInfo]) -> Output {
    let mut text = String::from(if dirs.len() == 1 {
        "Found log directory:\n"
    } else {
        "Found log directories:\n"
    });
    for dir in dirs {
        text.push_str(&format!("  {}\n", dir.path.display()));
    }
    if let Some(meta) = dirs.iter().find_map(|d| d.meta.as_ref()) {
        let pairs: Vec<String> = meta.iter().map(|(k, v)| format!("{k}={v}")).collect();
        text.push_str(&format!("\nFound metadata: {{{}}}\n", pairs.join(", ")));
    }
    let mut problems: Vec<String> = dirs
        .iter()
        .filter_map(|d| {
            d.problem
                .as_ref()
                .map(|p| format!("  {}: {p}\n", d.path.display()))
        })
        .collect();
    problems.extend(
        dirs.iter()
            .filter(|d| d.meta.is_none() && d.problem.is_none())
            .map(|d| format!("  {} is not formatted.\n", d.path.display())),
    );
    if problems.is_empty() {
        return (text, 0);
    }
    text.push_str(if problems.len() == 1 {
        "\nFound problem:\n"
    } else {
        "\nFound problems:\n"
    });
    text.extend(problems);
    (text, 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn info_names_what_is_not_formatted_and_fails() {
        let dir = storage::DirInfo {
            path: "/d".into(),
            meta: None,
            problem: None,
        };
        assert_eq!(
            described(&[dir]),
            (
                "Found log directory:\n  /d\n\nFound problem:\n  /d is not formatted.\n".into(),
                1
            )
        );
    }

    #[test]
    fn info_prints_the_metadata_of_a_formatted_directory() {
        let meta = vec![
            ("cluster.id".to_owned(), "x".to_owned()),
            ("node.id".to_owned(), "1".to_owned()),
        ];
        let dir = storage::DirInfo {
            path: "/d".into(),
            meta: Some(meta),
            problem: None,
        };
        assert_eq!(
            described(&[dir]),
            (
                "Found log directory:\n  /d\n\nFound metadata: {cluster.id=x, node.id=1}\n".into(),
                0
            )
        );
    }
}
