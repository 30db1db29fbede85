//! The one table that says what follows from each cause of a notice. docs/troubleshooting.md is
//! generated from it.

use crate::check::{CheckStatus, Item, Problem};
use crate::findings::FindingKind;

/// How the status shows a notice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Attention {
    /// It describes normal operation, and is shown only on request.
    Routine,
    /// It is shown, and the mirror is still healthy.
    Fact,
    /// The mirror is not healthy.
    Problem,
}

/// What a promote does about a notice. Unlike a failover, it promises that nothing differs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Promote {
    /// It ignores the notice, or checks the same thing itself.
    Proceeds,
    /// It prints a warning.
    Warns,
    /// It does not commit without `--force`.
    Stops,
}

/// What a caller must be allowed to describe to see a notice in a readiness check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Visibility {
    /// The topic of its subject.
    Topic,
    /// All groups.
    Groups,
    /// The cluster.
    Cluster,
}

/// What follows from a cause.
#[derive(Clone, Copy, Debug)]
pub struct Rule {
    /// The name of the cause on the wire and in JSON.
    pub name: &'static str,
    /// Its kind in released output and metrics.
    pub kind: &'static str,
    /// How the status shows it.
    pub attention: Attention,
    /// The item of the readiness check that lists it, and the status that it gives that item.
    /// `None` if the check finds the same by other means, or if it does not affect a failover.
    pub check: Option<(Item, CheckStatus)>,
    /// Who can see it there.
    pub visibility: Visibility,
    /// Its kind in the preview and the report of a failover, if they list it.
    pub failover: Option<FindingKind>,
    /// What a promote does.
    pub promote: Promote,
    /// What it means. If it ends with a colon, a check appends the number of occurrences.
    pub summary: &'static str,
    /// What to do; empty if nothing.
    pub remedy: &'static str,
}

impl Rule {
    /// The problem that the readiness check reports.
    pub fn problem(&self) -> Option<Problem> {
        let (item, status) = self.check?;
        Some(item.problem(status, self.summary, self.remedy))
    }
}

/// Declares the causes together with their rules, so that none can lack one.
macro_rules! causes {
    ($($cause:ident { $($field:ident: $value:expr,)* })*) => {
        /// Why a broker reports a notice.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        #[expect(missing_docs, reason = "the summary of its rule describes each cause")]
        pub enum Cause {
            $($cause,)*
        }

        impl Cause {
            /// Every cause, in the order of their declaration.
            pub const ALL: &[Cause] = &[$(Cause::$cause,)*];

            /// What follows from it.
            pub fn rule(self) -> &'static Rule {
                match self {
                    $(Cause::$cause => &Rule { $($field: $value,)* },)*
                }
            }
        }
    };
}

causes! {
    SourceUnreachable {
        name: "source-unreachable",
        kind: "refresh",
        attention: Attention::Problem,
        check: None,
        visibility: Visibility::Cluster,
        failover: None,
        promote: Promote::Proceeds,
        summary: "No broker of the source responds",
        remedy: "If the source is lost, fail over. If it is up, check the network and \
                 bootstrap.servers.",
    }
    SourceRejects {
        name: "source-rejects",
        kind: "refresh",
        attention: Attention::Problem,
        check: None,
        visibility: Visibility::Cluster,
        failover: None,
        promote: Promote::Proceeds,
        summary: "The source is up, but authentication or the TLS handshake fails",
        remedy: "Do not fail over. Correct the mirror's credentials with tarn mirror config.",
    }
    SourceUnusable {
        name: "source-unusable",
        kind: "refresh",
        attention: Attention::Problem,
        check: None,
        visibility: Visibility::Cluster,
        failover: None,
        promote: Promote::Proceeds,
        summary: "The mirror cannot load its credentials, or cannot use the metadata of \
                  the source",
        remedy: "Correct what the text names, with tarn mirror config.",
    }
    SourceUnavailable {
        name: "source-unavailable",
        kind: "source-unavailable",
        attention: Attention::Fact,
        check: Some((Item::Source, CheckStatus::Warn)),
        visibility: Visibility::Cluster,
        failover: None,
        promote: Promote::Proceeds,
        summary: "The source responds, but cannot serve some partitions",
        remedy: "Restore its brokers. If they are lost, fail over.",
    }
    SourceUnreplicated {
        name: "source-unreplicated",
        kind: "source-unreplicated",
        attention: Attention::Problem,
        check: Some((Item::Rpo, CheckStatus::Fail)),
        visibility: Visibility::Topic,
        failover: Some(FindingKind::Other),
        promote: Promote::Warns,
        summary: "Partitions with records behind a stalled high watermark at the source:",
        remedy: "Restore the source's replicas, or lower its min.insync.replicas. A promote waits \
                 for these records, and a failover loses them.",
    }
    SourceHidesEnds {
        name: "source-hides-ends",
        kind: "source-hides-ends",
        attention: Attention::Fact,
        check: Some((Item::Rpo, CheckStatus::Pass)),
        visibility: Visibility::Cluster,
        failover: None,
        promote: Promote::Proceeds,
        summary: "The source rejects requests for its log end offsets",
        remedy: "Before a promote, make sure that its replicas are in sync.",
    }
    RefreshStep {
        name: "refresh-step",
        kind: "refresh",
        attention: Attention::Problem,
        check: Some((Item::Source, CheckStatus::Warn)),
        visibility: Visibility::Cluster,
        failover: None,
        promote: Promote::Stops,
        summary: "Steps of the metadata refresh that fail:",
        remedy: "tarn mirror status shows the cause. Until it is resolved, a promote \
                 needs --force.",
    }
    AclSync {
        name: "acl-sync",
        kind: "refresh",
        attention: Attention::Problem,
        check: Some((Item::Acls, CheckStatus::Warn)),
        visibility: Visibility::Cluster,
        failover: None,
        promote: Promote::Proceeds,
        summary: "The ACL sync is failing",
        remedy: "tarn mirror status shows the cause.",
    }
    InvalidConfig {
        name: "invalid-config",
        kind: "refresh",
        attention: Attention::Problem,
        check: Some((Item::Configs, CheckStatus::Warn)),
        visibility: Visibility::Cluster,
        failover: None,
        promote: Promote::Stops,
        summary: "Stored configs that are invalid in this release:",
        remedy: "Set or delete them with tarn mirror config. Until then, a promote needs \
                 --force.",
    }
    TopicRefresh {
        name: "topic-refresh",
        kind: "topic",
        attention: Attention::Problem,
        check: Some((Item::Partitions, CheckStatus::Fail)),
        visibility: Visibility::Topic,
        failover: None,
        promote: Promote::Stops,
        summary: "Topics that cannot be refreshed:",
        remedy: "tarn mirror status shows the cause.",
    }
    TopicConfigs {
        name: "topic-configs",
        kind: "configs",
        attention: Attention::Problem,
        check: Some((Item::Configs, CheckStatus::Warn)),
        visibility: Visibility::Topic,
        failover: Some(FindingKind::Configs),
        promote: Promote::Warns,
        summary: "Topics with configs that are not synced:",
        remedy: "To accept a difference, add the config to mirror.topic.properties.exclude.",
    }
    Unjoined {
        name: "unjoined",
        kind: "join",
        attention: Attention::Problem,
        check: Some((Item::Topics, CheckStatus::Fail)),
        visibility: Visibility::Topic,
        failover: Some(FindingKind::Join),
        promote: Promote::Stops,
        summary: "Included topics that cannot be mirrored:",
        remedy: "tarn mirror status shows the cause.",
    }
    Quota {
        name: "quota",
        kind: "quota",
        attention: Attention::Problem,
        check: Some((Item::Configs, CheckStatus::Warn)),
        visibility: Visibility::Cluster,
        failover: None,
        promote: Promote::Warns,
        summary: "Client quotas that are not synced:",
        remedy: "Set them on the destination with kafka-configs.sh.",
    }
    Acl {
        name: "acl",
        kind: "acl",
        attention: Attention::Problem,
        check: Some((Item::Acls, CheckStatus::Pass)),
        visibility: Visibility::Cluster,
        failover: None,
        promote: Promote::Proceeds,
        summary: "ACLs that are not copied:",
        remedy: "Create them on the destination if applications need them.",
    }
    GroupConfigs {
        name: "group-configs",
        kind: "group",
        attention: Attention::Problem,
        check: Some((Item::Configs, CheckStatus::Warn)),
        visibility: Visibility::Groups,
        failover: Some(FindingKind::Group),
        promote: Promote::Warns,
        summary: "Group configs that are not synced:",
        remedy: "tarn mirror status shows the cause.",
    }
    DisabledProtocol {
        name: "disabled-protocol",
        kind: "group",
        attention: Attention::Problem,
        check: Some((Item::Features, CheckStatus::Fail)),
        visibility: Visibility::Cluster,
        failover: Some(FindingKind::Group),
        promote: Promote::Warns,
        summary: "Group protocols in use at the source that are disabled on this cluster:",
        remedy: "The details name the config to change.",
    }
    HeldGroups {
        name: "held-groups",
        kind: "group",
        attention: Attention::Problem,
        check: None,
        visibility: Visibility::Topic,
        failover: Some(FindingKind::Group),
        promote: Promote::Warns,
        summary: "Topics that hold back the offsets of groups:",
        remedy: "Let them catch up, or name each group's output topics in \
                 mirror.groups.outputs.",
    }
    UnknownRetention {
        name: "unknown-retention",
        kind: "retention",
        attention: Attention::Problem,
        check: Some((Item::Configs, CheckStatus::Fail)),
        visibility: Visibility::Topic,
        failover: Some(FindingKind::Retention),
        promote: Promote::Stops,
        summary: "Topics whose retention at the source is unknown:",
        remedy: "tarn mirror status shows why their configs cannot be read. If that is \
                 denied, grant the mirror's principal DESCRIBE_CONFIGS on them.",
    }
    Repair {
        name: "repair",
        kind: "repair",
        attention: Attention::Problem,
        check: Some((Item::Partitions, CheckStatus::Fail)),
        visibility: Visibility::Topic,
        failover: Some(FindingKind::Repair),
        promote: Promote::Stops,
        summary: "Partitions that wait for a repair:",
        remedy: "Keep the source available until the brokers have repaired them.",
    }
    Incomplete {
        name: "incomplete",
        kind: "incomplete",
        attention: Attention::Problem,
        check: Some((Item::Partitions, CheckStatus::Fail)),
        visibility: Visibility::Topic,
        failover: None,
        promote: Promote::Proceeds,
        summary: "Topics that have yet to copy again what they truncated:",
        remedy: "Keep the source available until the mirror has caught up. tarn mirror truncated \
                 list shows the saved records.",
    }
    Uncompacted {
        name: "uncompacted",
        kind: "compaction",
        attention: Attention::Problem,
        check: None,
        visibility: Visibility::Topic,
        failover: None,
        promote: Promote::Proceeds,
        summary: "Topics that are not compacted because their mirror predates format 3:",
        remedy: "Finalize the upgrade, and set mirror.local.compaction.",
    }
    Recall {
        name: "recall",
        kind: "recall",
        attention: Attention::Problem,
        check: Some((Item::Disk, CheckStatus::Warn)),
        visibility: Visibility::Topic,
        failover: None,
        promote: Promote::Proceeds,
        summary: "Topics that are not compacted until their remote records are back on disk:",
        remedy: "Keep every replica online, with disk space for the whole log.",
    }
    Difference {
        name: "difference",
        kind: "verify",
        attention: Attention::Problem,
        check: Some((Item::Verify, CheckStatus::Pass)),
        visibility: Visibility::Topic,
        failover: Some(FindingKind::Verify),
        promote: Promote::Stops,
        summary: "Partitions that differ from the source:",
        remedy: "Run tarn mirror verify to see the differences, and copy those topics again.",
    }
    SplitBrain {
        name: "split-brain",
        kind: "split-brain",
        attention: Attention::Problem,
        check: Some((Item::Partitions, CheckStatus::Fail)),
        visibility: Visibility::Topic,
        failover: None,
        promote: Promote::Proceeds,
        summary: "Failed-over topics that are still written at the source:",
        remedy: "Stop their producers at the source.",
    }
    Task {
        name: "task",
        kind: "task",
        attention: Attention::Problem,
        check: Some((Item::Brokers, CheckStatus::Warn)),
        visibility: Visibility::Cluster,
        failover: None,
        promote: Promote::Proceeds,
        summary: "Background tasks that are failing:",
        remedy: "See the broker's log.",
    }
    LessDurable {
        name: "less-durable",
        kind: "durability",
        attention: Attention::Fact,
        check: Some((Item::Replication, CheckStatus::Warn)),
        visibility: Visibility::Topic,
        failover: None,
        promote: Promote::Proceeds,
        summary: "Topics with fewer replicas than at the source:",
        remedy: "Add replicas with kafka-reassign-partitions.sh.",
    }
    Fence {
        name: "fence",
        kind: "fence",
        attention: Attention::Fact,
        check: Some((Item::Fences, CheckStatus::Warn)),
        visibility: Visibility::Topic,
        failover: None,
        promote: Promote::Proceeds,
        summary: "Fences that a failover or a promote has left at the source:",
        remedy: "Run tarn mirror unfence when the producers have moved.",
    }
    FencePending {
        name: "fence-pending",
        kind: "fence-pending",
        attention: Attention::Fact,
        check: Some((Item::Fences, CheckStatus::Warn)),
        visibility: Visibility::Topic,
        failover: None,
        promote: Promote::Proceeds,
        summary: "Topics that will be fenced when the source responds:",
        remedy: "Run tarn mirror unfence before any producer is to use the source again.",
    }
    FenceImpossible {
        name: "fence-impossible",
        kind: "fence-impossible",
        attention: Attention::Fact,
        check: Some((Item::Fences, CheckStatus::Warn)),
        visibility: Visibility::Topic,
        failover: None,
        promote: Promote::Proceeds,
        summary: "Topics that a failover could not fence at the source:",
        remedy: "Keep producers away from the source, or run tarn mirror failover --fence again.",
    }
    PreparedTransaction {
        name: "prepared-transaction",
        kind: "prepared-transaction",
        attention: Attention::Fact,
        check: None,
        visibility: Visibility::Topic,
        failover: None,
        promote: Promote::Proceeds,
        summary: "Partitions with a transaction that the failover has left open:",
        remedy: "Restore the job before its transaction.timeout.ms has passed.",
    }
    FailbackUnfinished {
        name: "failback-unfinished",
        kind: "failback",
        attention: Attention::Fact,
        check: None,
        visibility: Visibility::Topic,
        failover: None,
        promote: Promote::Proceeds,
        summary: "Topics whose failback has not finished:",
        remedy: "If its command is no longer running, run it again.",
    }
    FailbackVerified {
        name: "failback-verified",
        kind: "failback",
        attention: Attention::Fact,
        check: None,
        visibility: Visibility::Topic,
        failover: None,
        promote: Promote::Proceeds,
        summary: "Topics that are back on Kafka, and not mirrored yet:",
        remedy: "Run tarn mirror failback with --resume-mirroring.",
    }
    Tombstones {
        name: "tombstones",
        kind: "tombstones",
        attention: Attention::Fact,
        check: None,
        visibility: Visibility::Topic,
        failover: None,
        promote: Promote::Proceeds,
        summary: "Topics that keep tombstones for a failback:",
        remedy: "If there will be no failback, run tarn mirror failback with --release.",
    }
    Skipped {
        name: "skipped",
        kind: "skipped",
        attention: Attention::Fact,
        check: None,
        visibility: Visibility::Topic,
        failover: None,
        promote: Promote::Proceeds,
        summary: "Partitions with offsets that the source deleted before they were copied:",
        remedy: "Raise the source's retention, or reduce the lag.",
    }
    Truncated {
        name: "truncated",
        kind: "truncated",
        attention: Attention::Fact,
        check: None,
        visibility: Visibility::Topic,
        failover: None,
        promote: Promote::Proceeds,
        summary: "Partitions that were truncated because they diverged from the source:",
        remedy: "tarn mirror truncated list shows the saved records.",
    }
    Deletion {
        name: "deletion",
        kind: "deletion",
        attention: Attention::Problem,
        check: Some((Item::Partitions, CheckStatus::Warn)),
        visibility: Visibility::Topic,
        failover: None,
        promote: Promote::Proceeds,
        summary: "Topics that lost records in the last hour which their retention would have kept:",
        remedy: "If it was a mistake, use tarn mirror undo. If it is routine, add the topic to \
                 mirror.archive.expected.deletions.",
    }
    LostTopic {
        name: "lost-topic",
        kind: "lost-topic",
        attention: Attention::Problem,
        check: None,
        visibility: Visibility::Topic,
        failover: None,
        promote: Promote::Proceeds,
        summary: "The topic was deleted or recreated at the source, so Tarn has the only copy",
        remedy: "If it was a mistake, use tarn mirror undo.",
    }
    Archive {
        name: "archive",
        kind: "archive",
        attention: Attention::Problem,
        check: None,
        visibility: Visibility::Cluster,
        failover: None,
        promote: Promote::Proceeds,
        summary: "The archive is incomplete, or the bucket cannot be used",
        remedy: "Correct what the text names. tarn mirror restore --list shows the points that \
                 remain.",
    }
    ListenerClosed {
        name: "listener-closed",
        kind: "listener-closed",
        attention: Attention::Fact,
        check: Some((Item::Clients, CheckStatus::Pass)),
        visibility: Visibility::Cluster,
        failover: None,
        promote: Promote::Proceeds,
        summary: "A standby listener is closed until the mirror has failed over",
        remedy: "",
    }
    ListenerOpen {
        name: "listener-open",
        kind: "listener-open",
        attention: Attention::Fact,
        check: Some((Item::Clients, CheckStatus::Pass)),
        visibility: Visibility::Cluster,
        failover: None,
        promote: Promote::Proceeds,
        summary: "A standby listener is open",
        remedy: "",
    }
    ListenerOpenEarly {
        name: "listener-open-early",
        kind: "listener-open-early",
        attention: Attention::Fact,
        check: Some((Item::Clients, CheckStatus::Warn)),
        visibility: Visibility::Cluster,
        failover: None,
        promote: Promote::Proceeds,
        summary: "Standby listeners that are open while topics are read-only:",
        remedy: "Fail those topics over, or complete the failback and set the mode to auto.",
    }
    ListenerBlocked {
        name: "listener-blocked",
        kind: "listener-blocked",
        attention: Attention::Problem,
        check: Some((Item::Clients, CheckStatus::Fail)),
        visibility: Visibility::Cluster,
        failover: None,
        promote: Promote::Proceeds,
        summary: "Standby listeners that a failover does not open:",
        remedy: "Correct what the text names, or open them with tarn cluster listener.",
    }
    RejectedRequests {
        name: "rejected-requests",
        kind: "rejected-requests",
        attention: Attention::Fact,
        check: Some((Item::Clients, CheckStatus::Pass)),
        visibility: Visibility::Cluster,
        failover: None,
        promote: Promote::Proceeds,
        summary: "A broker rejected requests because of their version in the last hour",
        remedy: "Upgrade those clients. The broker's log has their addresses.",
    }
    VerifyRound {
        name: "verify-round",
        kind: "verify",
        attention: Attention::Fact,
        check: None,
        visibility: Visibility::Cluster,
        failover: None,
        promote: Promote::Proceeds,
        summary: "The result of a broker's last round of continuous verification",
        remedy: "",
    }
    CarriedConfigs {
        name: "carried-configs",
        kind: "carried",
        attention: Attention::Routine,
        check: None,
        visibility: Visibility::Topic,
        failover: None,
        promote: Promote::Proceeds,
        summary: "Topics that have broker configs of the source as topic configs:",
        remedy: "",
    }
    UnusedConfig {
        name: "unused-config",
        kind: "unused",
        attention: Attention::Routine,
        check: None,
        visibility: Visibility::Cluster,
        failover: None,
        promote: Promote::Proceeds,
        summary: "Configs of the source that by design have no effect on the destination:",
        remedy: "",
    }
    Unknown {
        name: "unknown",
        kind: "unknown",
        attention: Attention::Problem,
        check: None,
        visibility: Visibility::Cluster,
        failover: None,
        promote: Promote::Proceeds,
        summary: "A notice of a later release",
        remedy: "Read its text, or use the tools of that release.",
    }
}

impl Cause {
    /// `None` for a cause of a later release.
    pub fn named(name: &str) -> Option<Cause> {
        let mut causes = Cause::ALL.iter().copied();
        causes.find(|cause| cause.rule().name == name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_views_of_each_cause_agree() {
        for &cause in Cause::ALL {
            let rule = cause.rule();
            assert_eq!(Cause::named(rule.name), Some(cause));
            let fails = matches!(rule.check, Some((_, CheckStatus::Fail)));
            if fails || rule.promote != Promote::Proceeds {
                assert_eq!(rule.attention, Attention::Problem, "{cause:?}");
            }
            if rule.promote == Promote::Stops {
                assert!(rule.check.is_some(), "the check does not list {cause:?}");
            }
            if rule.failover.is_some() {
                assert_ne!(rule.promote, Promote::Proceeds, "{cause:?}");
            }
            if rule.attention == Attention::Problem {
                assert!(!rule.remedy.is_empty(), "{cause:?}");
            }
        }
    }
}
