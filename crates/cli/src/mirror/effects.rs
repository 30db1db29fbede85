//! Which `tarn mirror` commands change a cluster, and what each of them always removes. A command
//! adds the effects that depend on its plan.

use std::time::Duration;

use tarn_admin::effects::EffectKind::{LastCopy, Protection};
use tarn_admin::effects::{ClusterName, Effect};
use tokio::time::timeout;

use super::arguments::{Drill, Truncated};
use super::command::Command;
use super::session::Session;
use crate::console::ClusterRole;

/// After this time a cluster is named by its address alone, so that a failover is not held up.
const NAMING_TIME_MAX: Duration = Duration::from_secs(5);

const SINGLE_CLUSTER: &str = "New records of these topics will have no copy on the source";

#[derive(Default)]
struct Change<'a> {
    /// The mirror whose source it can change too.
    source_of: Option<&'a str>,
    effect: Option<Effect>,
}

impl<'a> Change<'a> {
    fn removing(effect: Effect) -> Self {
        Change {
            source_of: None,
            effect: Some(effect),
        }
    }

    fn with_source(mut self, mirror: &'a str) -> Self {
        self.source_of = Some(mirror);
        self
    }

    /// `None` for a command that only reads. There is no default, so a new command must choose.
    fn of(command: &'a Command) -> Option<Self> {
        let unprotecting = |text| Change::removing(Protection.with(text));
        let erasing = |text| Change::removing(LastCopy.with(text));
        Some(match command {
            Command::List
            | Command::Setup(_)
            | Command::Status(_)
            | Command::Check(_)
            | Command::Verify(_)
            | Command::VerifyDirs(_)
            | Command::History(_)
            | Command::Report(_)
            | Command::FromMm2(_)
            | Command::Drill(Drill::List { .. })
            | Command::Truncated(Truncated::List(_)) => return None,
            Command::Config(config) if config.only_shows() => return None,
            Command::Restore(restore) if restore.list => return None,
            Command::Truncated(Truncated::Export(export)) if export.to_topic.is_none() => {
                return None;
            }
            Command::Create(_)
            | Command::Config(_)
            | Command::Apply(_)
            | Command::Add(_)
            | Command::Resume(_)
            | Command::Accept(_)
            | Command::Restore(_)
            | Command::Salvage(_)
            | Command::Drill(Drill::Create(_))
            | Command::Truncated(Truncated::Export(_)) => Change::default(),
            Command::Pause(_) => unprotecting("A failover loses what the source gets in a pause"),
            Command::Failover(failover) => {
                unprotecting(SINGLE_CLUSTER).with_source(&failover.target.mirror)
            }
            Command::Promote(promote) => {
                unprotecting(SINGLE_CLUSTER).with_source(&promote.target.mirror)
            }
            Command::Unfence(unfence) => {
                unprotecting("Without a fence, producers can write to both clusters")
                    .with_source(&unfence.target.mirror)
            }
            Command::Failback(failback) if failback.release => {
                unprotecting("A later failback can miss the deletions in compacted topics")
            }
            Command::Failback(failback) => Change::default().with_source(&failback.target.mirror),
            Command::Undo(undo) => Change::default().with_source(&undo.target.mirror),
            Command::Delete(_) => {
                unprotecting("Without the mirror, there is no failover, failback, salvage or undo")
            }
            Command::ReplaceBucket(_) => erasing("What only the previous bucket has is given up"),
            Command::Purge(_) => erasing("The archive may be the last copy of the removed records"),
            Command::Drill(Drill::Delete(_)) => {
                erasing("Records that were written to the drill's topics have no other copy")
            }
            Command::Truncated(Truncated::Delete(_)) => {
                erasing("Saved records may be the last copy, unless you have exported them")
            }
        })
    }
}

impl Session<'_> {
    /// Names the clusters of a command that changes them. A failure is left to the command itself.
    pub(super) async fn announce(&self, command: &Command) {
        let Some(change) = Change::of(command) else {
            return;
        };
        let limit = self.step_limit().min(NAMING_TIME_MAX);
        let source = async { self.admin.list(Some(change.source_of?)).await.ok()?.pop() };
        let (id, source) = tokio::join!(
            timeout(limit, self.admin.destination_id()),
            timeout(limit, source)
        );
        let destination = ClusterName {
            id: id.ok().and_then(Result::ok).flatten(),
            address: self.bootstrap.clone(),
        };
        self.console
            .name_cluster(ClusterRole::Connected, &destination);
        if let Ok(Some(mirror)) = source {
            let source = ClusterName {
                id: Some(mirror.source_cluster_id).filter(|id| !id.is_empty()),
                address: mirror.source_bootstrap,
            };
            self.console.name_cluster(ClusterRole::Source, &source);
        }
        if let Command::Truncated(Truncated::Export(export)) = command
            && let Some(address) = export.to_bootstrap_server.clone()
        {
            self.console
                .name_cluster(ClusterRole::Target, &ClusterName { id: None, address });
        }
        self.console.add_effects(change.effect);
    }
}
