//! The one table that says what follows from each cause of a notice. docs/troubleshooting.md is
//! generated from it.

use crate::check::{CheckStatus, Item, Problem};
use crate::findings::FindingKind;
use crate::remedy::Remedy;

/// For a notice that has several possible reasons. Its text names the one that was observed.
const CORRECT: &str = "Correct what the text names.";

/// How the status shows a notice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Attention {
    /// It describes normal operation, and is shown only on request.
    Routine,
    /// It is shown, and asks for nothing now.
    Fact,
    /// The mirror is still healthy, but the operator must act or decide.
    Action,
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
    /// Whether the status shows many notices of this cause as one line.
    pub is_grouped: bool,
    /// Whether a source that cannot be connected to explains it. The status then omits the notice.
    pub follows_source_fault: bool,
    /// The cause that explains it. The status omits the notice if its item has that cause too.
    pub explained_by: Option<Cause>,
    /// Whether the status gives its remedy instead of the remedies of its topic's partitions.
    pub replaces_partition_remedy: bool,
    /// Whether a healthy setup has it too. The status then shows it only on request.
    pub is_expected: bool,
    /// Whether the KIP's scripts list it, unless it is routine.
    pub is_in_scripts: bool,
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
    pub advice: &'static str,
    /// What the readiness check advises instead.
    pub check_advice: Option<&'static str>,
    /// What resolves it. The readiness check knows more, and can replace a step with a command.
    pub remedy: Remedy<'static>,
}

impl Rule {
    /// Whether a verdict must not say that no action is needed.
    pub fn asks_for_action(&self) -> bool {
        matches!(self.attention, Attention::Action | Attention::Problem)
    }

    /// The problem that the readiness check reports.
    pub fn problem(&self) -> Option<Problem<'static>> {
        let (item, status) = self.check?;
        let advice = self.check_advice.unwrap_or(self.advice);
        Some(item.problem(status, self.summary, advice, self.remedy))
    }
}

/// The values of the columns that a row leaves out. By default, a notice does not affect the
/// readiness check, a failover or a promote, and the check shows it only to callers that may
/// describe the cluster.
const fn defaults(name: &'static str) -> Rule {
    Rule {
        name,
        kind: name,
        attention: Attention::Problem,
        is_grouped: true,
        follows_source_fault: false,
        explained_by: None,
        replaces_partition_remedy: false,
        is_expected: false,
        is_in_scripts: true,
        check: None,
        visibility: Visibility::Cluster,
        failover: None,
        promote: Promote::Proceeds,
        summary: "",
        advice: "",
        check_advice: None,
        remedy: Remedy::Nothing,
    }
}

/// Declares the causes together with their rules, so that none can lack one.
macro_rules! causes {
    ($($cause:ident = $name:literal { $($field:ident: $value:expr,)* })*) => {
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
                    $(Cause::$cause => &const { Rule { $($field: $value,)* ..defaults($name) } },)*
                }
            }
        }
    };
}

causes! {
    SourceUnreachable = "source-unreachable" {
        kind: "refresh",
        attention: Attention::Problem,
        follows_source_fault: true,
        summary: "No broker of the source responds",
        advice: "If the source is lost, fail over. If it is up, check the network and \
                 bootstrap.servers.",
        remedy: Remedy::RestoreSource,
    }
    SourceRejects = "source-rejects" {
        kind: "refresh",
        attention: Attention::Problem,
        follows_source_fault: true,
        summary: "The source is up, but authentication or the TLS handshake fails",
        advice: "Do not fail over. Correct the mirror's credentials with tarn mirror config.",
        remedy: Remedy::CorrectMirror,
    }
    SourceUnusable = "source-unusable" {
        kind: "refresh",
        attention: Attention::Problem,
        follows_source_fault: true,
        summary: "The mirror cannot load its credentials, or cannot use the metadata of \
                  the source",
        advice: "Correct what the text names, with tarn mirror config.",
        remedy: Remedy::CorrectMirror,
    }
    WrongAdvertisedAddress = "wrong-advertised-address" {
        kind: "refresh",
        attention: Attention::Problem,
        check: Some((Item::Source, CheckStatus::Warn)),
        promote: Promote::Stops,
        follows_source_fault: true,
        summary: "The source advertises an address at which another cluster responds",
        advice: "Correct advertised.listeners on the source's brokers, or what that name resolves \
                 to.",
        remedy: Remedy::ConfigureSource,
    }
    SourceUnavailable = "source-unavailable" {
        attention: Attention::Action,
        check: Some((Item::Source, CheckStatus::Warn)),
        summary: "The source responds, but cannot serve some partitions",
        advice: "Restore its brokers. If they are lost, fail over.",
        remedy: Remedy::RestoreSource,
    }
    SourceUnreplicated = "source-unreplicated" {
        attention: Attention::Problem,
        check: Some((Item::Rpo, CheckStatus::Fail)),
        visibility: Visibility::Topic,
        failover: Some(FindingKind::Other),
        promote: Promote::Warns,
        summary: "Partitions with records behind a stalled high watermark at the source:",
        advice: "Restore the source's replicas. A promote waits for these records, and a failover \
                 loses them.",
        remedy: Remedy::RestoreSource,
    }
    SourceHidesEnds = "source-hides-ends" {
        attention: Attention::Fact,
        check: Some((Item::Rpo, CheckStatus::Pass)),
        summary: "The source rejects requests for its log end offsets",
        advice: "A promote needs --force. Before it, make sure that its replicas are in sync.",
        remedy: Remedy::RestoreSource,
    }
    RefreshStep = "refresh-step" {
        kind: "refresh",
        attention: Attention::Problem,
        check: Some((Item::Source, CheckStatus::Warn)),
        promote: Promote::Stops,
        follows_source_fault: true,
        summary: "Steps of the metadata refresh that fail:",
        advice: "Correct what the text names. Until then, a promote needs --force.",
        remedy: Remedy::ResolveError,
    }
    AclSync = "acl-sync" {
        kind: "refresh",
        attention: Attention::Problem,
        check: Some((Item::Acls, CheckStatus::Fail)),
        follows_source_fault: true,
        summary: "The ACL sync is failing",
        advice: CORRECT,
        remedy: Remedy::ResolveError,
    }
    InvalidConfig = "invalid-config" {
        kind: "refresh",
        attention: Attention::Problem,
        check: Some((Item::Configs, CheckStatus::Warn)),
        promote: Promote::Stops,
        summary: "Stored configs that are invalid in this release:",
        advice: "Set or delete them with tarn mirror config. Until then, a promote needs \
                 --force.",
        remedy: Remedy::CorrectMirror,
    }
    TopicRefresh = "topic-refresh" {
        kind: "topic",
        attention: Attention::Problem,
        check: Some((Item::Partitions, CheckStatus::Fail)),
        visibility: Visibility::Topic,
        promote: Promote::Stops,
        summary: "Topics that cannot be refreshed:",
        advice: CORRECT,
        remedy: Remedy::ResolveError,
    }
    OldFormat = "old-format" {
        attention: Attention::Fact,
        is_in_scripts: false,
        visibility: Visibility::Topic,
        summary: "Topics whose message.format.version at the source is older than 0.11:",
        advice: "A resume fails again while the source has records in that format. Raise \
                 message.format.version there, and resume once the old records have expired.",
        remedy: Remedy::ConfigureSource,
    }
    TopicConfigs = "topic-configs" {
        kind: "configs",
        attention: Attention::Problem,
        // Both notices mean that the source's configs cannot be read.
        explained_by: Some(Cause::UnknownRetention),
        check: Some((Item::Configs, CheckStatus::Warn)),
        visibility: Visibility::Topic,
        failover: Some(FindingKind::Configs),
        promote: Promote::Warns,
        summary: "Topics with configs that are not synced:",
        advice: CORRECT,
        remedy: Remedy::CorrectMirror,
    }
    Unjoined = "unjoined" {
        kind: "join",
        attention: Attention::Problem,
        check: Some((Item::Topics, CheckStatus::Fail)),
        visibility: Visibility::Topic,
        failover: Some(FindingKind::Join),
        promote: Promote::Stops,
        summary: "Included topics that cannot be mirrored:",
        advice: "Correct what the text names. To do without the topic, add it to \
                 mirror.topics.exclude.",
        remedy: Remedy::ResolveError,
    }
    Quota = "quota" {
        attention: Attention::Problem,
        check: Some((Item::Configs, CheckStatus::Warn)),
        promote: Promote::Warns,
        summary: "Client quotas that are not synced:",
        advice: "Tarn cannot apply these quotas. Correct them at the source, or set \
                 mirror.quotas.sync.enable=false.",
        remedy: Remedy::ConfigureSource,
    }
    Acl = "acl" {
        attention: Attention::Problem,
        check: Some((Item::Acls, CheckStatus::Pass)),
        summary: "ACLs that are not copied:",
        advice: "Create them on the destination if applications need them.",
        remedy: Remedy::Decide,
    }
    AclRevocation = "acl-revocation" {
        kind: "acl",
        attention: Attention::Problem,
        check: Some((Item::Acls, CheckStatus::Fail)),
        summary: "Revocations that are not copied, because they also concern writable topics:",
        advice: "Make each change on this cluster with tarn acl. To keep an ACL that the source \
                 has deleted, create it on this cluster.",
        remedy: Remedy::Decide,
    }
    AclUndecided = "acl-undecided" {
        kind: "acl",
        attention: Attention::Problem,
        follows_source_fault: true,
        summary: "The source restricts the mirrored topics, but its ACLs are not synced",
        advice: "Set mirror.acl.sync.enable=true. If you manage the ACLs of this cluster yourself, \
                 set it to false.",
        remedy: Remedy::CorrectMirror,
    }
    ClusterAcl = "cluster-acl" {
        kind: "acl",
        attention: Attention::Fact,
        // Every secured source has cluster ACLs: those of the mirror itself.
        is_expected: true,
        is_in_scripts: false,
        check: Some((Item::Acls, CheckStatus::Pass)),
        summary: "ACLs on the source cluster itself, which are copied only on request:",
        advice: "If applications need them, create them with tarn acl create.",
        remedy: Remedy::Decide,
    }
    GroupConfigs = "group-configs" {
        kind: "group",
        attention: Attention::Problem,
        check: Some((Item::Configs, CheckStatus::Warn)),
        visibility: Visibility::Groups,
        failover: Some(FindingKind::Group),
        promote: Promote::Warns,
        summary: "Group configs that are not synced:",
        advice: CORRECT,
        remedy: Remedy::ResolveError,
    }
    DisabledProtocol = "disabled-protocol" {
        kind: "group",
        attention: Attention::Problem,
        check: Some((Item::Features, CheckStatus::Fail)),
        failover: Some(FindingKind::Group),
        promote: Promote::Warns,
        summary: "Group protocols in use at the source that are disabled on this cluster:",
        advice: "Enable the protocol with tarn features upgrade, and list it in \
                 group.coordinator.rebalance.protocols.",
        remedy: Remedy::ConfigureBrokers,
    }
    HeldGroups = "held-groups" {
        kind: "group",
        attention: Attention::Problem,
        visibility: Visibility::Topic,
        failover: Some(FindingKind::Group),
        promote: Promote::Warns,
        summary: "Topics that hold back the offsets of groups:",
        advice: "Let them catch up, or name each group's output topics in \
                 mirror.groups.outputs.",
        remedy: Remedy::Wait,
    }
    HiddenGroups = "hidden-groups" {
        kind: "group",
        attention: Attention::Problem,
        follows_source_fault: true,
        failover: Some(FindingKind::Group),
        promote: Promote::Warns,
        summary: "The source may be hiding all groups from the mirror",
        advice: "Grant the mirror DESCRIBE on the source's cluster and groups. If no group needs \
                 its offsets, set mirror.groups.include to an empty list.",
        remedy: Remedy::ConfigureSource,
    }
    UnknownRetention = "unknown-retention" {
        kind: "retention",
        attention: Attention::Problem,
        check: Some((Item::Configs, CheckStatus::Fail)),
        visibility: Visibility::Topic,
        failover: Some(FindingKind::Retention),
        promote: Promote::Stops,
        summary: "Topics whose retention at the source is unknown:",
        advice: "Resolve the error that tarn mirror check shows for their configs. To use this \
                 cluster's retention, add retention.ms to mirror.topic.properties.exclude.",
        remedy: Remedy::ConfigureSource,
    }
    Repair = "repair" {
        attention: Attention::Problem,
        check: Some((Item::Partitions, CheckStatus::Fail)),
        visibility: Visibility::Topic,
        failover: Some(FindingKind::Repair),
        promote: Promote::Stops,
        summary: "Partitions that wait for a repair:",
        advice: "Keep the source available until the brokers have repaired them.",
        remedy: Remedy::Wait,
    }
    Incomplete = "incomplete" {
        attention: Attention::Problem,
        check: Some((Item::Partitions, CheckStatus::Fail)),
        visibility: Visibility::Topic,
        summary: "Topics that have yet to copy again what they truncated:",
        advice: "Keep the source available until the mirror has caught up. tarn mirror truncated \
                 list shows the saved records.",
        remedy: Remedy::Wait,
    }
    MissingStart = "missing-start" {
        attention: Attention::Problem,
        check: Some((Item::Partitions, CheckStatus::Fail)),
        visibility: Visibility::Topic,
        failover: Some(FindingKind::Other),
        promote: Promote::Stops,
        summary: "Partitions that lack their oldest records after a quorum recovery:",
        advice: "If the topic was tiered, enable tiering again. If the records do not return, \
                 delete the topic on this cluster and add it again.",
        remedy: Remedy::Decide,
    }
    Uncompacted = "uncompacted" {
        kind: "compaction",
        attention: Attention::Problem,
        visibility: Visibility::Topic,
        summary: "Topics that are not compacted because their mirror predates format 3:",
        advice: "Set mirror.local.compaction.",
        remedy: Remedy::CorrectMirror,
    }
    Recall = "recall" {
        attention: Attention::Problem,
        check: Some((Item::Disk, CheckStatus::Warn)),
        visibility: Visibility::Topic,
        summary: "Topics that are not compacted until their remote records are back on disk:",
        advice: "Keep every replica online, with disk space for the whole log.",
        remedy: Remedy::Wait,
    }
    Difference = "difference" {
        kind: "verify",
        attention: Attention::Problem,
        check: Some((Item::Verify, CheckStatus::Pass)),
        visibility: Visibility::Topic,
        failover: Some(FindingKind::Verify),
        promote: Promote::Stops,
        summary: "Partitions that differ from the source:",
        advice: "Run tarn mirror verify to see the differences, and copy those topics again.",
        remedy: Remedy::Verify,
    }
    SplitBrain = "split-brain" {
        attention: Attention::Problem,
        check: Some((Item::Partitions, CheckStatus::Fail)),
        visibility: Visibility::Topic,
        summary: "Failed-over topics that are still written at the source:",
        advice: "If the applications have moved, stop their producers at the source. Otherwise \
                 mirror the topics again.",
        remedy: Remedy::StopProducers,
    }
    Task = "task" {
        attention: Attention::Problem,
        check: Some((Item::Brokers, CheckStatus::Warn)),
        summary: "Background tasks that are failing:",
        advice: "See the broker's log.",
        remedy: Remedy::ResolveError,
    }
    LessDurable = "less-durable" {
        kind: "durability",
        attention: Attention::Action,
        check: Some((Item::Replication, CheckStatus::Warn)),
        visibility: Visibility::Topic,
        summary: "Topics with fewer replicas than at the source:",
        advice: "Add brokers if there are too few, and then replicas with tarn topic replicas.",
        check_advice: Some(
            "Add brokers if there are too few, and then replicas with tarn topic replicas. To \
             accept fewer replicas, add replication to mirror.check.ignore.items.",
        ),
        remedy: Remedy::AddBrokers,
    }
    Fence = "fence" {
        attention: Attention::Fact,
        check: Some((Item::Fences, CheckStatus::Warn)),
        visibility: Visibility::Topic,
        summary: "Fences that a failover or a promote has left at the source:",
        advice: "Keep the fence while the applications run on this cluster. Lift it only just \
                 before they return to the source.",
        remedy: Remedy::Decide,
    }
    FencePending = "fence-pending" {
        attention: Attention::Fact,
        check: Some((Item::Fences, CheckStatus::Warn)),
        visibility: Visibility::Topic,
        summary: "Topics that will be fenced when the source responds:",
        advice: "Run tarn mirror unfence before any producer is to use the source again.",
        remedy: Remedy::Decide,
    }
    FenceImpossible = "fence-impossible" {
        attention: Attention::Action,
        check: Some((Item::Fences, CheckStatus::Warn)),
        visibility: Visibility::Topic,
        summary: "Topics that a failover could not fence at the source:",
        advice: "Keep producers away from the source, or run tarn mirror failover --fence again.",
        remedy: Remedy::StopProducers,
    }
    FenceVanished = "fence-vanished" {
        attention: Attention::Action,
        check: Some((Item::Fences, CheckStatus::Warn)),
        visibility: Visibility::Topic,
        summary: "Fences whose ACL was deleted at the source:",
        advice: "Tarn does not set them again by itself. To set them, repeat tarn mirror failover \
                 with --fence. If the deletion was intended, tarn mirror unfence ends this notice.",
        remedy: Remedy::Decide,
    }
    FenceForeign = "fence-foreign" {
        attention: Attention::Fact,
        check: Some((Item::Fences, CheckStatus::Warn)),
        visibility: Visibility::Topic,
        summary: "Failed-over topics whose denial at the source may have another owner:",
        advice: "Tarn does not lift these denials. While one exists, only a super user can fail \
                 its topic back.",
        remedy: Remedy::Decide,
    }
    PreparedTransaction = "prepared-transaction" {
        attention: Attention::Action,
        visibility: Visibility::Topic,
        summary: "Partitions with a transaction that the failover has left open:",
        advice: "Restore the job before its transaction.timeout.ms has passed.",
        remedy: Remedy::ChangeClients,
    }
    FailbackUnfinished = "failback-unfinished" {
        kind: "failback",
        attention: Attention::Action,
        visibility: Visibility::Topic,
        summary: "Topics whose failback has not finished:",
        advice: "The verdict of tarn mirror status says what continuing it does.",
        remedy: Remedy::Decide,
    }
    FailbackVerified = "failback-verified" {
        kind: "failback",
        attention: Attention::Action,
        visibility: Visibility::Topic,
        summary: "Topics that are back on Kafka, and not mirrored yet:",
        advice: "The verdict of tarn mirror status names the command that mirrors them again.",
        remedy: Remedy::Decide,
    }
    NewTopic = "new-topic" {
        attention: Attention::Action,
        is_in_scripts: false,
        check: Some((Item::Topics, CheckStatus::Warn)),
        visibility: Visibility::Topic,
        summary: "Topics that were created after the failover, and not copied to the source:",
        advice: "Name them in a failback with --copy-new-topics. To leave them on this cluster, \
                 name them in a failback with --release.",
        remedy: Remedy::Decide,
    }
    Tombstones = "tombstones" {
        attention: Attention::Fact,
        is_in_scripts: false,
        visibility: Visibility::Topic,
        summary: "Topics that keep tombstones for a failback:",
        advice: "If there will be no failback, run tarn mirror failback with --release.",
        remedy: Remedy::Decide,
    }
    Salvaged = "salvaged" {
        attention: Attention::Action,
        is_in_scripts: false,
        summary: "Brokers with salvaged records that have not been exported:",
        advice: "Save them with tarn mirror truncated export --salvaged. If nobody needs them, \
                 discard them with tarn mirror truncated delete --salvaged.",
        remedy: Remedy::Decide,
    }
    LateRecords = "late-records" {
        attention: Attention::Action,
        is_in_scripts: false,
        summary: "Brokers with records that a failback has truncated, and that Kafka may lack:",
        advice: "Save them with tarn mirror truncated export. If nobody needs them, discard them \
                 with tarn mirror truncated delete --id.",
        remedy: Remedy::Decide,
    }
    LateCommit = "late-commit" {
        attention: Attention::Action,
        is_in_scripts: false,
        visibility: Visibility::Topic,
        summary: "Topics in which a group has advanced on this cluster since their failback:",
        advice: "Stop its consumers, and move it on the source with tarn group reset. If it reads \
                 the standby on purpose, add it to mirror.groups.exclude.",
        remedy: Remedy::Decide,
    }
    UndoUnfinished = "undo-unfinished" {
        kind: "undo",
        attention: Attention::Problem,
        check: Some((Item::Partitions, CheckStatus::Fail)),
        visibility: Visibility::Topic,
        failover: Some(FindingKind::Other),
        promote: Promote::Stops,
        summary: "Topics whose undo has not finished:",
        advice: "If the undo is no longer running, tarn mirror undo --dry-run shows what remains. \
                 To give it up, use tarn mirror undo --abandon.",
        remedy: Remedy::Undo,
    }
    PausedCompaction = "paused-compaction" {
        attention: Attention::Action,
        visibility: Visibility::Topic,
        summary: "Topics whose compaction an undo has paused:",
        advice: "Compaction resumes when the undo is finished or abandoned. tarn mirror undo \
                 --dry-run shows what remains.",
        remedy: Remedy::Decide,
    }
    UndoCopy = "undo-copy" {
        attention: Attention::Action,
        visibility: Visibility::Topic,
        summary: "Topics whose abandoned undo has kept its staging topic:",
        advice: "tarn mirror undo --force --dry-run shows what continuing it appends. If nobody \
                 needs the records, delete the staging topic on this cluster.",
        remedy: Remedy::Decide,
    }
    Skipped = "skipped" {
        attention: Attention::Fact,
        visibility: Visibility::Topic,
        summary: "Partitions with offsets that the source deleted before they were copied:",
        advice: "Raise the source's retention, or reduce the lag.",
        remedy: Remedy::ConfigureSource,
    }
    Truncated = "truncated" {
        attention: Attention::Fact,
        visibility: Visibility::Topic,
        summary: "Partitions that were truncated because they diverged from the source:",
        advice: "tarn mirror truncated list shows the saved records.",
        remedy: Remedy::Decide,
    }
    Deletion = "deletion" {
        attention: Attention::Problem,
        check: Some((Item::Partitions, CheckStatus::Warn)),
        visibility: Visibility::Topic,
        summary: "Topics that lost records which their retention would have kept:",
        advice: "If it was a mistake, tarn mirror undo --dry-run shows what can return. If it was \
                 intended, run tarn mirror accept. If it is routine, add the topic to \
                 mirror.archive.expected.deletions.",
        remedy: Remedy::Decide,
    }
    Compacted = "compacted" {
        attention: Attention::Action,
        check: Some((Item::Configs, CheckStatus::Warn)),
        visibility: Visibility::Topic,
        summary: "Logs whose cleanup.policy has gained compact:",
        advice: "If it was a mistake, correct the policy. tarn mirror restore copies the earlier \
                 records into a new topic. If it was intended, run tarn mirror accept.",
        remedy: Remedy::Decide,
    }
    LostTopic = "lost-topic" {
        attention: Attention::Problem,
        replaces_partition_remedy: true,
        visibility: Visibility::Topic,
        summary: "The topic was deleted or recreated at the source, so Tarn has the only copy",
        advice: "If it was a mistake, tarn mirror undo --dry-run shows what can return. If it was \
                 intended, run tarn mirror accept.",
        remedy: Remedy::Undo,
    }
    Archive = "archive" {
        attention: Attention::Problem,
        is_grouped: false,
        summary: "The archive is incomplete, or the bucket cannot be used",
        advice: "Correct what the text names. tarn mirror restore --list shows the points that \
                 remain.",
        remedy: Remedy::ResolveError,
    }
    DelayedExpiry = "delayed-expiry" {
        attention: Attention::Action,
        is_in_scripts: false,
        summary: "Brokers that keep expired restore points, because the clock has jumped ahead:",
        advice: "If the clock is wrong, correct it before the grace period ends.",
        remedy: Remedy::Decide,
    }
    ListenerClosed = "listener-closed" {
        attention: Attention::Fact,
        check: Some((Item::Clients, CheckStatus::Pass)),
        summary: "A standby listener is closed until the mirror has failed over",
    }
    ListenerOpen = "listener-open" {
        attention: Attention::Fact,
        check: Some((Item::Clients, CheckStatus::Pass)),
        summary: "A standby listener is open",
    }
    ListenerOpenEarly = "listener-open-early" {
        attention: Attention::Action,
        check: Some((Item::Clients, CheckStatus::Warn)),
        summary: "Standby listeners that are open while topics are read-only:",
        advice: "Fail those topics over, or complete the failback and set the mode to auto.",
        remedy: Remedy::Decide,
    }
    ListenerBlocked = "listener-blocked" {
        attention: Attention::Problem,
        check: Some((Item::Clients, CheckStatus::Fail)),
        summary: "Standby listeners that a failover does not open:",
        advice: "Correct what the text names, or open them with tarn cluster listener.",
        remedy: Remedy::ConfigureBrokers,
    }
    RejectedRequests = "rejected-requests" {
        attention: Attention::Action,
        check: Some((Item::Clients, CheckStatus::Pass)),
        summary: "A broker rejected requests because of their version in the last hour",
        advice: "Upgrade those clients. The broker's log has their addresses.",
        remedy: Remedy::ChangeClients,
    }
    VerifyRound = "verify-round" {
        kind: "verify",
        attention: Attention::Fact,
        summary: "The result of a broker's last round of continuous verification",
    }
    CarriedConfigs = "carried-configs" {
        kind: "carried",
        attention: Attention::Routine,
        visibility: Visibility::Topic,
        summary: "Topics that have broker configs of the source as topic configs:",
    }
    UnusedConfig = "unused-config" {
        kind: "unused",
        attention: Attention::Routine,
        summary: "Configs of the source that by design have no effect on the destination:",
    }
    Unknown = "unknown" {
        attention: Attention::Problem,
        is_grouped: false,
        summary: "A notice of a later release",
        advice: "Read its text, or use the tools of that release.",
        remedy: Remedy::ResolveError,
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
            assert!(!rule.summary.is_empty(), "{cause:?}");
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
            if rule.asks_for_action() {
                assert!(!rule.advice.is_empty(), "{cause:?}");
            }
            assert_eq!(
                rule.advice.is_empty(),
                rule.remedy == Remedy::Nothing,
                "{cause:?}"
            );
        }
    }
}
