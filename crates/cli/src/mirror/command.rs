//! The subcommands of `tarn mirror`. The doc comments are the help text.

use clap::{Parser, Subcommand};

use super::accept::Accept;
use super::apply::Apply;
use super::arguments::{
    Add, Config, Create, Delete, Drill, Failover, History, Promote, Reversible, Status, Truncated,
    Unfence, Verify, VerifyDirs,
};
use super::check::Check;
use super::failback::Failback;
use super::report::Report;
use super::restore::{Purge, ReplaceBucket, Restore};
use super::salvage::Salvage;
use super::setup::Setup;
use super::undo::Undo;
use crate::from_mm2::FromMm2Arguments;
use crate::options::Common;

#[derive(Debug, Parser)]
#[command(after_help = "Examples:
  export TARN_BOOTSTRAP_SERVER=dr:9094
  tarn mirror setup prod --source kafka:9092
  tarn mirror apply prod.yaml
  tarn mirror status prod
  tarn mirror failover prod --all

Exit codes:
  0 success, 1 failure, 2 the new state was not reached, 3 the clusters differ,
  4 not ready for a failover, 5 the readiness is unknown")]
pub(crate) struct MirrorArguments {
    #[command(subcommand)]
    pub(super) command: Command,
    #[command(flatten)]
    pub(super) common: Common,
}

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    Setup(Setup),
    /// Create a mirror of a source cluster.
    #[command(after_help = "Examples:
  tarn mirror create prod --source kafka:9092
  tarn mirror create prod --config-file prod.properties
  tarn mirror create prod --source kafka:9092 --set mirror.topics.include='orders-.*'")]
    Create(Create),
    /// Show or alter the configs of a mirror.
    #[command(after_help = "Examples:
  tarn mirror config prod
  tarn mirror config prod --set mirror.throttled.rate=50000000
  tarn mirror config prod --unset mirror.throttled.rate")]
    Config(Config),
    /// Start mirroring topics of the source.
    ///
    /// In a failback, the topics already exist on the destination. If records would be truncated,
    /// the command shows them and asks for confirmation.
    #[command(after_help = "Examples:
  tarn mirror add prod orders payments
  tarn mirror add prod --regex 'orders-.*' --exclude '.*-tmp'
  tarn mirror add back --all --dry-run")]
    #[command(override_usage = "tarn mirror add [OPTIONS] <MIRROR> <TOPIC...|--all>")]
    Add(Add),
    Apply(Apply),
    /// List mirrors.
    #[command(after_help = "Examples:
  tarn mirror list
  tarn mirror list --json")]
    List,
    /// Show the health and lag of mirrors.
    #[command(after_help = "Examples:
  tarn mirror status
  tarn mirror status prod --watch
  tarn mirror status prod orders --full
  tarn mirror status prod --groups")]
    Status(Status),
    Check(Check),
    /// Pause mirroring. The topics stay read-only.
    #[command(after_help = "Examples:
  tarn mirror pause prod orders
  tarn mirror pause prod --all")]
    #[command(override_usage = "tarn mirror pause [OPTIONS] <MIRROR> <TOPIC...|--all>")]
    Pause(Reversible),
    /// Resume paused topics, and retry FAILED partitions.
    #[command(after_help = "Examples:
  tarn mirror resume prod orders
  tarn mirror resume prod --all")]
    #[command(override_usage = "tarn mirror resume [OPTIONS] <MIRROR> <TOPIC...|--all>")]
    Resume(Reversible),
    /// Compare the destination with the source, batch by batch.
    ///
    /// Exits with 3 if they differ. --timeout is how long a partition without progress is retried
    /// (30s by default).
    #[command(after_help = "Examples:
  tarn mirror verify prod
  tarn mirror verify prod orders --from 2h --sample 10% --rate 50MB")]
    Verify(Verify),
    /// Compare two log directories of stopped brokers, without a cluster.
    #[command(after_help = "Examples:
  tarn mirror verify-dirs /mnt/kafka-logs /var/lib/tarn/data orders")]
    VerifyDirs(VerifyDirs),
    /// Test a failover on writable snapshots while mirroring continues.
    #[command(after_help = "Examples:
  tarn mirror drill create prod orders
  tarn mirror drill delete prod")]
    #[command(subcommand)]
    Drill(Drill),
    Undo(Undo),
    Accept(Accept),
    Restore(Restore),
    Purge(Purge),
    ReplaceBucket(ReplaceBucket),
    /// Stop mirroring and make topics writable, even if the source is down.
    ///
    /// Records that have not been mirrored are lost. The command shows how many and asks for
    /// confirmation. If the source is up, use promote, which loses none.
    #[command(after_help = "Examples:
  tarn mirror failover prod --all --dry-run
  tarn mirror failover prod orders payments
  tarn mirror failover prod --all --offset-gap 1000000
  tarn mirror failover prod --all --fence
  tarn mirror failover prod --all --yes --json")]
    #[command(override_usage = "tarn mirror failover [OPTIONS] <MIRROR> <TOPIC...|--all>")]
    Failover(Failover),
    /// Planned switchover: fail over without losing records.
    ///
    /// Fences producers at the source, waits for a lag of 0, syncs consumer groups, fails over and
    /// verifies. Before the commit, Ctrl-C or --timeout (5m by default) aborts it, and mirroring
    /// continues.
    #[command(after_help = "Examples:
  tarn mirror promote prod payments
  tarn mirror promote prod --all --timeout 10m --yes")]
    #[command(override_usage = "tarn mirror promote [OPTIONS] <MIRROR> <TOPIC...|--all>")]
    Promote(Promote),
    Salvage(Salvage),
    Failback(Failback),
    /// Remove the fences of promote and failover --fence from the source.
    #[command(after_help = "Examples:
  tarn mirror unfence prod payments
  tarn mirror unfence prod --all --dry-run")]
    #[command(override_usage = "tarn mirror unfence [OPTIONS] <MIRROR> <TOPIC...|--all>")]
    Unfence(Unfence),
    /// Show the events of a mirror, and what its failovers lost.
    #[command(after_help = "Examples:
  tarn mirror history prod --since 2h
  tarn mirror history prod orders --kind failover,loss")]
    History(History),
    Report(Report),
    /// List, export or delete the records that a truncation or a salvage has saved.
    #[command(after_help = "Examples:
  tarn mirror truncated list
  tarn mirror truncated export back payments > lost.jsonl")]
    #[command(subcommand)]
    Truncated(Truncated),
    /// End the copy and delete the mirror. The topics stay, and the source does not change.
    #[command(after_help = "Examples:
  tarn mirror delete prod")]
    Delete(Delete),
    #[command(after_help = "Examples:
  tarn mirror from-mm2 mm2.properties --output mirrors/")]
    FromMm2(FromMm2Arguments),
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;
    use tarn_admin::{ErrorKind, Topics};

    use super::*;

    fn parse(line: &str) -> Result<MirrorArguments, clap::Error> {
        MirrorArguments::try_parse_from(["mirror"].into_iter().chain(line.split(' ')))
    }

    #[test]
    fn every_subcommand_has_examples_and_they_parse() {
        let root = MirrorArguments::command();
        let mut commands = vec![&root];
        while let Some(command) = commands.pop() {
            commands.extend(command.get_subcommands());
            let help = command
                .get_after_help()
                .unwrap_or_else(|| panic!("{} has no examples", command.get_name()))
                .to_string();
            for example in help
                .lines()
                .filter_map(|it| it.strip_prefix("  tarn mirror "))
            {
                let line = example.split(" > ").next().unwrap();
                parse(line).unwrap_or_else(|error| panic!("{line}: {error}"));
            }
        }
    }

    #[test]
    fn a_change_never_defaults_to_all_topics_and_values_need_units() {
        for line in [
            "failover m",
            "failover m ",
            "failover m --regex",
            "failover m t --all",
            "promote m",
            "restore m --to 1h",
            "restore m t",
            "purge m",
            "accept m",
            "accept m --all",
            "salvage m",
            "undo m",
            "undo m t --since 14:30:00",
            "undo m t --abandon --since 1h",
            "truncated delete m",
            "list --timeout 30",
            "list --timeout 0s",
            "status --interval 1s",
        ] {
            assert!(parse(line).is_err(), "{line}");
        }
    }

    #[test]
    fn topics_are_names_unless_regex_is_given() {
        let topics = |line| match parse(line).unwrap().command {
            Command::Pause(it) => it.target.topics(),
            other => panic!("{other:?}"),
        };
        assert_eq!(topics("pause m a.b"), Ok(Topics::Names(vec!["a.b".into()])));
        assert_eq!(
            topics("pause m -r a.*"),
            Ok(Topics::Patterns(vec!["a.*".into()]))
        );
        assert_eq!(topics("pause m --all"), Ok(Topics::All));
        for line in ["pause m a.*", "pause m a,b", "pause m -r a("] {
            assert_eq!(topics(line).unwrap_err().kind(), ErrorKind::Usage, "{line}");
        }
    }
}
