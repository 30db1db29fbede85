//! The arguments of the subcommands of `tarn mirror`. The doc comments are the help text.

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser as NonEmpty;
use clap::{ArgGroup, Args, Subcommand};
use tarn_admin::{DEFAULT_DRILL_PREFIX, EVENT_KINDS, Topics, VerifyStart};
use tarn_mirror_model::config::applications::OFFSET_GAP_MAX;

use crate::error::CliError;
use crate::options::{Confirm, TopicList, positive_duration};
use crate::values::{DURATION, OFFSET, RATE, SHARE, TIME, VERIFY_START, key_value};

// The topics of a change are never all by default. Its subcommands override their usage line, where
// clap would put the required group before MIRROR.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("which").args(["topics", "all"]).required(true))]
pub(super) struct Target {
    /// The name of the mirror.
    #[arg(value_parser = NonEmpty::new())]
    pub(super) mirror: String,
    #[command(flatten)]
    pub(super) topics: TopicList,
    /// Select every topic.
    #[arg(long, conflicts_with_all = ["topics", "regex"])]
    pub(super) all: bool,
}

impl Target {
    pub(super) fn topics(&self) -> Result<Topics, CliError> {
        self.topics.resolve()
    }
}

#[derive(Debug, Args)]
pub(super) struct Configs {
    /// A properties file with mirror configs. Use it for passwords.
    #[arg(long, value_name = "FILE")]
    pub(super) config_file: Option<PathBuf>,
    /// Set a config, overriding the file. Can be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value)]
    pub(super) set: Vec<(String, String)>,
}

#[derive(Debug, Args)]
pub(super) struct Create {
    /// The name of the mirror.
    #[arg(value_parser = NonEmpty::new())]
    pub(super) mirror: String,
    /// The bootstrap servers of the source cluster.
    #[arg(long, value_name = "HOST:PORT", required_unless_present_any = ["config_file", "set"])]
    pub(super) source: Option<String>,
    #[command(flatten)]
    pub(super) configs: Configs,
    /// Create the mirror although the source is unreachable.
    #[arg(long)]
    pub(super) allow_unreachable: bool,
    /// Print what would be done and change nothing.
    #[arg(long)]
    pub(super) dry_run: bool,
}

#[derive(Debug, Args)]
pub(super) struct Config {
    /// The name of the mirror.
    #[arg(value_parser = NonEmpty::new())]
    pub(super) mirror: String,
    #[command(flatten)]
    pub(super) configs: Configs,
    /// Reset a config to its default. Can be repeated.
    #[arg(long, value_name = "KEY")]
    pub(super) unset: Vec<String>,
    #[command(flatten)]
    pub(super) confirm: Confirm,
}

impl Config {
    pub(super) fn only_shows(&self) -> bool {
        self.configs.set.is_empty() && self.configs.config_file.is_none() && self.unset.is_empty()
    }
}

#[derive(Debug, Args)]
pub(super) struct Add {
    #[command(flatten)]
    pub(super) target: Target,
    /// Skip topics that match this regular expression. Can be repeated.
    #[arg(long, value_name = "REGEX")]
    pub(super) exclude: Vec<String>,
    /// The replication factor of the topics that are created.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    pub(super) replication_factor: Option<i16>,
    /// Return without waiting for the partitions to reach their new state.
    #[arg(long)]
    pub(super) no_wait: bool,
    #[command(flatten)]
    pub(super) confirm: Confirm,
}

#[derive(Debug, Args)]
pub(super) struct Status {
    /// The name of the mirror [default: all mirrors]
    #[arg(value_parser = NonEmpty::new())]
    pub(super) mirror: Option<String>,
    #[command(flatten)]
    pub(super) topics: TopicList,
    /// Show consumer group offsets on both clusters instead.
    #[arg(long)]
    pub(super) groups: bool,
    /// Refresh until interrupted.
    #[arg(short, long)]
    pub(super) watch: bool,
    /// The time between two refreshes.
    #[arg(
        long,
        requires = "watch",
        value_name = "DURATION",
        default_value = "2s"
    )]
    #[arg(value_parser = positive_duration)]
    pub(super) interval: Duration,
}

#[derive(Debug, Args)]
pub(super) struct Reversible {
    #[command(flatten)]
    pub(super) target: Target,
    /// Return without waiting for the partitions to reach their new state.
    #[arg(long)]
    pub(super) no_wait: bool,
    /// Print what would be done and change nothing.
    #[arg(long)]
    pub(super) dry_run: bool,
}

#[derive(Debug, Args)]
pub(super) struct Failover {
    #[command(flatten)]
    pub(super) target: Target,
    /// Go back to a point at which every transaction is whole, with its group offsets. If the copy
    /// has transactions and no such point, nothing is changed [default: mirror.failover.consistent]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true", hide_possible_values = true)]
    pub(super) consistent: Option<bool>,
    /// Skip this many offsets in each partition, so that new records do not get offsets that
    /// Flink or Spark have stored [default: mirror.failover.offset.gap]
    #[arg(long, value_name = "OFFSETS")]
    #[arg(value_parser = clap::value_parser!(i32).range(0..=i64::from(OFFSET_GAP_MAX)))]
    pub(super) offset_gap: Option<i32>,
    /// Deny writes to these topics at the source, as soon as it responds [default:
    /// mirror.failover.fence]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true", hide_possible_values = true)]
    pub(super) fence: Option<bool>,
    /// Return without waiting for the partitions to reach their new state.
    #[arg(long)]
    pub(super) no_wait: bool,
    #[command(flatten)]
    pub(super) confirm: Confirm,
}

#[derive(Debug, Args)]
pub(super) struct Promote {
    #[command(flatten)]
    pub(super) target: Target,
    /// How long the source must receive no writes [default: 5s]
    #[arg(long, value_name = "DURATION", value_parser = DURATION.parser())]
    pub(super) quiet_period: Option<Duration>,
    /// Change no ACL at the source. Stop the producers yourself.
    #[arg(long)]
    pub(super) no_fence: bool,
    /// Abort the source's open transactions on these topics, except two-phase ones.
    #[arg(long)]
    pub(super) abort_transactions: bool,
    /// How long a fence outlives a killed command [default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = positive_duration)]
    pub(super) lease: Option<Duration>,
    /// Continue although groups, ACLs or configs cannot be synced, or a required check fails.
    #[arg(long)]
    pub(super) force: bool,
    #[command(flatten)]
    pub(super) confirm: Confirm,
}

#[derive(Debug, Args)]
pub(super) struct Unfence {
    #[command(flatten)]
    pub(super) target: Target,
    /// Has no effect, because this command does not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
    /// Print what would be done and change nothing.
    #[arg(long)]
    pub(super) dry_run: bool,
}

#[derive(Debug, Args)]
pub(super) struct Delete {
    /// The name of the mirror.
    #[arg(value_parser = NonEmpty::new())]
    pub(super) mirror: String,
    #[command(flatten)]
    pub(super) confirm: Confirm,
}

#[derive(Debug, Args)]
pub(super) struct Verify {
    /// The name of the mirror.
    #[arg(value_parser = NonEmpty::new())]
    pub(super) mirror: String,
    #[command(flatten)]
    pub(super) topics: TopicList,
    /// Start at an offset, at -N for the last N offsets, at an age such as 2h, or at a time.
    #[arg(long, value_name = "START", allow_negative_numbers = true)]
    #[arg(value_parser = VERIFY_START.parser())]
    pub(super) from: Option<VerifyStart>,
    /// Compare only this share, such as 1%.
    #[arg(long, value_name = "PERCENT", value_parser = SHARE.parser())]
    pub(super) sample: Option<i32>,
    /// Bytes per second that each broker reads from the source, or unlimited [default: 100MB]
    #[arg(long, value_name = "BYTES", value_parser = RATE.parser())]
    pub(super) rate: Option<i64>,
    /// Allow for compaction, whatever cleanup.policy says.
    #[arg(long)]
    pub(super) compacted: bool,
}

#[derive(Debug, Args)]
pub(super) struct VerifyDirs {
    /// One entry of log.dirs of a Tarn or Kafka broker.
    pub(super) first: PathBuf,
    /// The directory to compare it with.
    pub(super) second: PathBuf,
    #[command(flatten)]
    pub(super) topics: TopicList,
    /// Start at this offset.
    #[arg(long, value_name = "OFFSET", default_value = "0", value_parser = OFFSET.parser())]
    pub(super) from: i64,
    /// Allow for compaction, whatever cleanup.policy says.
    #[arg(long)]
    pub(super) compacted: bool,
}

#[derive(Debug, Subcommand)]
pub(super) enum Drill {
    /// Create writable snapshots of topics, and copies of their groups, under a prefix.
    ///
    /// There is no time limit unless --timeout is given.
    #[command(after_help = "Examples:
  tarn mirror drill create prod orders
  tarn mirror drill create prod --run ./smoke-test.sh")]
    Create(DrillCreate),
    /// List the topics of all drills.
    #[command(after_help = "Examples:
  tarn mirror drill list prod")]
    List {
        /// The name of the mirror.
        mirror: String,
    },
    /// Delete the topics and groups of a drill.
    #[command(after_help = "Examples:
  tarn mirror drill delete prod --prefix drill.")]
    Delete(DrillDelete),
}

#[derive(Debug, Args)]
pub(super) struct DrillCreate {
    /// The name of the mirror.
    #[arg(value_parser = NonEmpty::new())]
    pub(super) mirror: String,
    #[command(flatten)]
    pub(super) topics: TopicList,
    /// The prefix of the drill's topics and groups.
    #[arg(long, default_value = DEFAULT_DRILL_PREFIX, value_parser = NonEmpty::new())]
    pub(super) prefix: String,
    /// Run this shell command with TARN_DRILL_PREFIX and TARN_DRILL_BOOTSTRAP_SERVER set, and then
    /// delete the drill.
    #[arg(long, value_name = "COMMAND", value_parser = NonEmpty::new())]
    pub(super) run: Option<String>,
    /// Skip groups whose offsets cannot be copied.
    #[arg(long)]
    pub(super) force: bool,
    /// Print what would be done and change nothing.
    #[arg(long)]
    pub(super) dry_run: bool,
}

#[derive(Debug, Args)]
pub(super) struct DrillDelete {
    /// The name of the mirror.
    #[arg(value_parser = NonEmpty::new())]
    pub(super) mirror: String,
    /// The prefix of the drill's topics and groups.
    #[arg(long, default_value = DEFAULT_DRILL_PREFIX, value_parser = NonEmpty::new())]
    pub(super) prefix: String,
    #[command(flatten)]
    pub(super) confirm: Confirm,
}

#[derive(Debug, Args)]
pub(super) struct History {
    /// The name of the mirror.
    #[arg(value_parser = NonEmpty::new())]
    pub(super) mirror: String,
    #[command(flatten)]
    pub(super) topics: TopicList,
    /// Show only these kinds of events. A truncation has the kind cut.
    #[arg(long, value_delimiter = ',', value_parser = EVENT_KINDS)]
    pub(super) kind: Vec<String>,
    /// The earliest time: an age such as 2h, or a time such as 2026-12-24T18:00:00Z.
    #[arg(long, value_name = "TIME", value_parser = TIME.parser())]
    pub(super) since: Option<i64>,
    /// The latest time.
    #[arg(long, value_name = "TIME", value_parser = TIME.parser())]
    pub(super) until: Option<i64>,
    /// Show the newest N events [default: 20, or 1000 with --full or --json]
    #[arg(long, value_name = "N")]
    pub(super) limit: Option<usize>,
}

#[derive(Debug, Subcommand)]
pub(super) enum Truncated {
    /// List truncations and the number of their saved records.
    #[command(after_help = "Examples:
  tarn mirror truncated list
  tarn mirror truncated list back payments")]
    List(Saved),
    /// Write saved records as JSON lines, or produce them to a topic.
    ///
    /// There is no time limit unless --timeout is given.
    #[command(after_help = "Examples:
  tarn mirror truncated export back payments > lost.jsonl
  tarn mirror truncated export back payments --to-topic payments-recovered")]
    Export(Export),
    /// Permanently delete saved records.
    #[command(after_help = "Examples:
  tarn mirror truncated delete back --id 45b0183671d5ef61
  tarn mirror truncated delete back --all")]
    #[command(override_usage = "tarn mirror truncated delete [OPTIONS] [MIRROR] \
        <TOPIC...|--id <ID>|--all>")]
    Delete(TruncatedDelete),
}

#[derive(Debug, Args)]
pub(super) struct Saved {
    /// The name of the mirror, which may have been deleted [default: all mirrors]
    #[arg(value_parser = NonEmpty::new())]
    pub(super) mirror: Option<String>,
    #[command(flatten)]
    pub(super) topics: TopicList,
    /// Only the truncations with these IDs.
    #[arg(long, value_delimiter = ',', value_parser = NonEmpty::new())]
    pub(super) id: Vec<String>,
    /// Only the records that tarn mirror salvage has saved.
    #[arg(long)]
    pub(super) salvaged: bool,
}

#[derive(Debug, Args)]
pub(super) struct Export {
    #[command(flatten)]
    pub(super) saved: Saved,
    /// Write to this new file instead of stdout.
    #[arg(short, long, value_name = "FILE", conflicts_with = "to_topic")]
    pub(super) output: Option<PathBuf>,
    /// Produce the records, except aborted and open transactions, to this existing topic. It must
    /// not be compacted.
    #[arg(long, value_name = "TOPIC")]
    pub(super) to_topic: Option<String>,
    /// Produce to this cluster instead of the destination.
    #[arg(long, value_name = "HOST:PORT", requires = "to_topic")]
    pub(super) to_bootstrap_server: Option<String>,
    /// Client properties for that cluster.
    #[arg(long, value_name = "FILE", requires = "to_bootstrap_server")]
    pub(super) to_command_config: Option<PathBuf>,
    /// Print what would be done and change nothing.
    #[arg(long)]
    pub(super) dry_run: bool,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("which").args(["topics", "id", "all"])
    .required(true).multiple(true))]
pub(super) struct TruncatedDelete {
    #[command(flatten)]
    pub(super) saved: Saved,
    /// Select every truncation.
    #[arg(long, conflicts_with_all = ["topics", "id"])]
    all: bool,
    #[command(flatten)]
    pub(super) confirm: Confirm,
}
