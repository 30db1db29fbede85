//! `tarn mirror restore` and `purge`. The doc comments of the arguments are the help text.

use std::time::Duration;

use clap::builder::NonEmptyStringValueParser as NonEmpty;
use clap::{ArgGroup, Args};
use serde_json::json;
use tarn_admin::{DEFAULT_RESTORE_PREFIX, RestoreOptions, Topics, point_time};

use super::arguments::Target;
use super::session::Session;
use crate::error::CliError;
use crate::options::{Confirm, TopicList};
use crate::render;
use crate::terminal::Interrupts;
use crate::values::{TIME, key_value};

/// How long a purge waits without `--timeout`.
const PURGE_WAIT: Duration = Duration::from_secs(120);

/// Create writable copies of topics and their groups as they were at a restore point.
///
/// It needs mirror.archive.retention.ms. The copies get a prefix, and mirroring continues. There is
/// no time limit unless --timeout is given.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tarn mirror restore prod --list
  tarn mirror restore prod orders payments --to 2026-12-24T18:00:00Z --dry-run
  tarn mirror restore prod orders --since 2h
  tarn mirror restore prod --all --to 2h --config retention.ms=604800000")]
#[command(
    override_usage = "tarn mirror restore [OPTIONS] <MIRROR> <TOPIC...|--all> --to <TIME>
       tarn mirror restore [OPTIONS] <MIRROR> <TOPIC...|--all> --since <TIME>
       tarn mirror restore [OPTIONS] <MIRROR> [TOPIC...] --list"
)]
#[command(group = ArgGroup::new("which").args(["topics", "all"]))]
pub(super) struct Restore {
    /// The name of the mirror, which may have been deleted.
    #[arg(value_parser = NonEmpty::new())]
    mirror: String,
    #[command(flatten)]
    topics: TopicList,
    /// Select every topic of that time.
    #[arg(long, conflicts_with = "regex")]
    all: bool,
    /// Use the last restore point at or before this time: an age such as 2h, or a time such as
    /// 2026-12-24T18:00:00Z.
    #[arg(long, value_name = "TIME", value_parser = TIME.parser())]
    #[arg(required_unless_present_any = ["list", "since"], requires = "which")]
    to: Option<i64>,
    /// Also restore what was deleted after the last restore point before this time, and use the
    /// configs of that point. Without --to, the copies end now.
    #[arg(long, value_name = "TIME", value_parser = TIME.parser(), requires = "which")]
    since: Option<i64>,
    /// Show the restore points and the space that they take.
    #[arg(long, conflicts_with_all = ["to", "since", "prefix", "config", "force", "dry_run"])]
    pub(super) list: bool,
    /// The prefix of the new topics and groups.
    #[arg(long, default_value = DEFAULT_RESTORE_PREFIX)]
    prefix: String,
    /// Set a config of the new topics, instead of its value at the point. Can be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value)]
    config: Vec<(String, String)>,
    /// Read this archive of another cluster in the bucket.
    #[arg(long, value_name = "ARCHIVE", value_parser = NonEmpty::new())]
    from: Option<String>,
    /// Use a point that can have parts of transactions or deleted keys. Skip groups whose offsets
    /// cannot be set and, with --since, records that are unavailable.
    #[arg(long)]
    force: bool,
    /// Print what would be done and change nothing.
    #[arg(long)]
    dry_run: bool,
}

/// Permanently erase the records that topics no longer have from the archive.
///
/// Their earlier restore points can then no longer be restored. It waits until every broker and the
/// bucket have done so, for at most --timeout (2m by default).
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tarn mirror purge prod customers
  tarn mirror purge prod --all --before 3d --dry-run")]
#[command(override_usage = "tarn mirror purge [OPTIONS] <MIRROR> <TOPIC...|--all>")]
pub(super) struct Purge {
    #[command(flatten)]
    target: Target,
    /// Only give up the points before this time, and the segments and objects that only they need.
    #[arg(long, value_name = "TIME", value_parser = TIME.parser())]
    before: Option<i64>,
    #[command(flatten)]
    confirm: Confirm,
}

/// Continue with the bucket as it is now, and upload again what the brokers still have.
///
/// Use it for a bucket that is new, emptied or behind, such as an older copy. On a copy of a
/// cluster, it takes the bucket over from the original, which must be gone for good.
///
/// To use another bucket, set archive.url on every broker first. What only the previous bucket
/// had stays lost.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tarn mirror replace-bucket")]
pub(super) struct ReplaceBucket {
    #[command(flatten)]
    confirm: Confirm,
}

impl Session<'_> {
    async fn list_points(&self, it: &Restore, topics: &Topics) -> Result<(), CliError> {
        let read = self.admin.archive(&it.mirror, it.from.as_deref(), i64::MAX);
        let (mut archive, events) = (self.step(read).await?, self.admin.events());
        let chosen = topics.choose(archive.topics.iter().map(|it| it.topic.as_str()), events)?;
        archive.topics.retain(|it| chosen.contains(&it.topic));
        archive.warnings.iter().for_each(|it| events.warn(it));
        let text = render::restore::archive(&archive, self.console.layout);
        self.console.report(&archive, &text);
        Ok(())
    }

    pub(super) async fn restore(&self, it: &Restore) -> Result<(), CliError> {
        let (console, topics) = (self.console, it.topics.resolve()?);
        let Some(time_ms) = it.to.or(it.since.and(Some(i64::MAX))) else {
            return self.list_points(it, &topics).await;
        };
        self.begin_change(&it.mirror, it.dry_run);
        let options = RestoreOptions {
            time_ms,
            since_ms: it.since,
            prefix: it.prefix.clone(),
            configs: it.config.clone(),
            from: it.from.clone(),
            force: it.force,
        };
        let plan = self.admin.plan_restore(&it.mirror, &topics, &options);
        let plan = self.step(plan).await?;
        plan.warnings
            .iter()
            .for_each(|it| self.admin.events().warn(it));
        let place = format!("to {}", point_time(plan.point_ms));
        let details = render::restore::plan(&plan, console.layout);
        if it.dry_run {
            console.dry_run(
                &plan,
                &(console.topics("Restore", &place, &plan.topics) + &details),
            );
            return Ok(());
        }
        console.record(&plan);
        let cancellation = &Interrupts::listen()?.cancellation;
        let restore = self.admin.restore(&plan, cancellation);
        self.cancelled_in_time("restore", cancellation, restore)
            .await?;
        console.report(
            (),
            &(console.topics("Restored", &place, &plan.topics) + &details),
        );
        Ok(())
    }

    pub(super) async fn replace_bucket(&self, it: &ReplaceBucket) -> Result<(), CliError> {
        self.console.record(json!({"dryRun": it.confirm.dry_run}));
        let plan = "Give up the restore points and the remote records that the bucket lacks now, \
                    and upload again what is on disk. This is final, so put all objects back \
                    first.\n";
        if !self.console.approve(&it.confirm, json!({}), plan)? {
            return Ok(());
        }
        let url = self.step(self.admin.replace_bucket()).await?;
        let text = format!(
            "The brokers now upload to {url}. tarn mirror restore MIRROR --list shows its newest \
             point, and any records that are lost.\n"
        );
        self.console.report(json!({"url": url}), &text);
        Ok(())
    }

    pub(super) async fn purge(&self, it: &Purge) -> Result<(), CliError> {
        let (console, mirror) = (self.console, &it.target.mirror);
        self.begin_change(mirror, it.confirm.dry_run);
        let topics = self
            .step(self.admin.plan_purge(mirror, &it.target.topics()?))
            .await?;
        // A deleted mirror cannot be described, and has no copies.
        let frozen = self.step(self.admin.frozen_copies(mirror)).await;
        let remaining = &frozen.unwrap_or_default() & &topics;
        if it.confirm.dry_run {
            for text in self.admin.unpurged_copies(mirror, &topics).await {
                self.admin.events().warn(text);
            }
        }
        let fields = json!({"topics": topics, "remainingCopies": remaining});
        let place = match it.before {
            Some(time_ms) => format!("of mirror {mirror} before {}", point_time(time_ms)),
            None => format!("of mirror {mirror}"),
        };
        let plan = console.topics(
            "Erase the removed records and the restore points of",
            &place,
            &topics,
        );
        if !console.approve(&it.confirm, &fields, &plan)? {
            return Ok(());
        }
        console.record(fields);
        let limit = self.timeout.unwrap_or(PURGE_WAIT);
        let purged_ms = self.admin.purge(mirror, &topics, it.before, limit).await?;
        let text = console.topics("Purged", &place, &topics)
            + "Restored topics keep their copies, and so does a segment until a retention check \
               finds all of it below the log start offset.\n";
        console.report(json!({"purgedMs": purged_ms}), &text);
        Ok(())
    }
}
