//! The mirror workflows of an operator, as a library: status, topic changes, loss reports, verify,
//! promote, drills, restores, history and truncated records. [`administration`] has the workflows
//! that any Kafka cluster supports.
//!
//! [`Admin`] is a client of one destination cluster. Its methods return serializable reports and
//! send progress to an [`Events`] callback; those that must clean up take a [`Cancellation`]. The
//! crate prints nothing, handles no signals and keeps no state: the brokers do.

mod action;
pub mod administration;
mod applications;
pub mod apply;
mod archive;
pub mod audit;
mod brokers;
mod change;
pub mod check;
mod client;
mod client_access;
mod consistent;
mod describe;
mod diagnosis;
mod drill;
pub mod effects;
mod error;
mod error_codes;
mod events;
pub mod failback;
mod failback_marks;
mod failback_state;
mod findings;
mod format;
mod groups;
mod health;
mod history;
mod key_slices;
mod lag;
mod late_fence;
mod loss;
mod mirrors;
mod overlap;
mod patterns;
mod phases;
mod plan;
mod policy;
mod problems;
mod promote;
mod prototype;
mod restore;
mod retry;
pub mod setup;
mod status;
mod throughput;
mod topic_results;
mod topics;
mod truncated;
pub mod undo;
pub mod units;
mod verdict;
mod verify;
mod verify_report;
mod wait;

pub use action::{Action, TopicChange};
pub use archive::{Archive, ArchivedTopic, BrokerUsage, BucketUsage};
pub use client::{Admin, ConfigChange, cluster_client, with_contact_check};
pub use client_access::ClientAccess;
pub use consistent::{ApplicationEffects, Consistency, TornTransaction, TruncatedPartition};
pub use describe::{
    ConfigRow, Description, MirrorRow, NoticeRow, PartitionRow, TarnFields, Throttle,
};
pub use drill::{DEFAULT_DRILL_PREFIX, Drill, DrillTopic};
pub use error::{AdminError, ErrorKind};
pub use events::{Cancellation, Event, Events, Progress, ProgressUpdate};
pub use failback::salvage;
pub use findings::finding_lines;
pub use format::{point_time, span, utc, utc_ms};
pub use groups::{GroupOffset, GroupOffsets, MirrorGroups};
pub use health::Health;
pub use history::{EVENT_KINDS, History, HistoryEvent, HistoryQuery, RecordedLoss};
pub use lag::Lag;
pub use late_fence::TopicFence;
pub use loss::{Loss, LossState, PartitionLoss};
pub use mirrors::DeletePlan;
pub use patterns::{check_pattern, comma_list};
pub use phases::{LateRange, Phase, PhaseReport};
pub use plan::{BeforeChange, ChangePlan, ChangeReport, Limits, TopicFailure};
pub use policy::{FailoverOverrides, Policy};
pub use problems::Problem;
pub use promote::{PromoteOptions, PromotePlan};
pub use restore::{DEFAULT_RESTORE_PREFIX, PlannedPartition, RestoreOptions, RestorePlan};
pub use status::{MirrorStatus, PartitionStatus, StateCounts, Status, TopicStatus};
pub use tarn_mirror_model::state::MirrorState;
pub use throughput::{LagTrend, Throughput};
pub use topic_results::TopicResult;
pub use topics::{Selection, Topics};
pub use truncated::{
    ExportReport, ExportTarget, PlannedTruncation, Truncation, TruncationPreview, Truncations,
    export_truncated,
};
pub use verdict::{ActionKind, AdvisedAction, Diagnosis, MirrorVerdict, Situation, UndoOffer};
pub use verify::{VerifyOptions, VerifyStart};
pub use verify_report::{Verdict, VerifyReport};

/// A server runs the workflows on a multi-threaded runtime, so their futures must be `Send`.
#[expect(dead_code, reason = "checked by the compiler")]
fn workflows_are_send(
    admin: &Admin,
    (change, promotion): (&ChangePlan, &PromotePlan),
    list: &mut Truncations,
    query: &HistoryQuery,
    target: ExportTarget<'_>,
) -> impl Send {
    async move {
        let (topics, cancellation) = (&Topics::All, &Cancellation::default());
        admin.status(None, topics).await?;
        admin.plan(change.change.clone()).await?;
        admin.apply(change, None).await;
        admin.promote(promotion, cancellation).await?;
        admin.verify("", topics, &VerifyOptions::default()).await?;
        admin.history("", query).await?;
        export_truncated(admin, list, target).await?;
        let mut drill = admin.drill("", "");
        drill
            .create(&drill.plan(topics).await?, false, cancellation)
            .await?;
        drill.delete().await
    }
}
