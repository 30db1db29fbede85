//! The mirror workflows of an operator, as a library: status, topic changes, loss reports, verify,
//! promote, drills, restores, history and truncated records. [`administration`] has the workflows
//! that any Kafka cluster supports. Those that copy records to a live cluster are in the crate
//! `tarn-copy-back`, which sends its requests through [`brokers`].
//!
//! [`Admin`] is a client of one destination cluster. Its methods return serializable reports and
//! send progress to an [`Events`] callback; those that must clean up take a [`Cancellation`]. The
//! crate prints nothing, handles no signals and keeps no state: the brokers do.

pub mod accept;
mod action;
pub mod administration;
mod applications;
pub mod apply;
pub mod archive;
pub mod audit;
pub mod brokers;
mod change;
pub mod check;
mod client;
mod client_access;
pub mod cluster_plan;
mod consistent;
mod delete;
mod describe;
mod diagnosis;
mod drill;
pub mod effects;
mod error;
mod error_codes;
mod events;
pub mod failback_choices;
pub mod failback_marks;
pub mod failback_state;
mod findings;
mod format;
mod groups;
mod health;
mod history;
mod lag;
mod late_fence;
pub mod layout;
mod loss;
mod mirrors;
mod omissions;
pub mod overlap;
mod patterns;
mod phases;
mod plan;
mod point_need;
mod policy;
mod problems;
mod promote;
mod restore;
mod retry;
pub mod salvage;
pub mod setup;
mod status;
mod throughput;
mod topic_results;
mod topics;
mod truncated;
pub mod units;
mod verdict;
mod verify;
mod verify_report;
mod wait;
pub mod yaml;

pub use action::{Action, PointChoice, TopicChange};
pub use archive::{Archive, ArchivedTopic, BrokerUsage, BucketUsage};
pub use client::{Admin, ConfigChange, cluster_client, with_contact_check};
pub use client_access::ClientAccess;
pub use consistent::{
    ApplicationEffects, Consistency, TornTransaction, TruncatedPartition, some_of,
};
pub use delete::DeletePlan;
pub use describe::{
    ConfigRow, Description, MirrorRow, NoticeRow, PartitionRow, TarnFields, Throttle,
};
pub use drill::{DEFAULT_DRILL_PREFIX, Drill, DrillTopic};
pub use error::{AdminError, ErrorKind};
pub use events::{Cancellation, Event, Events, Progress, ProgressUpdate};
pub use findings::finding_lines;
pub use format::{point_time, span, utc, utc_ms};
pub use groups::{GroupOffset, GroupOffsets, MirrorGroups};
pub use health::Health;
pub use history::{EVENT_KINDS, History, HistoryEvent, HistoryQuery, RecordedLoss};
pub use lag::Lag;
pub use late_fence::TopicFence;
pub use loss::{Loss, LossState, PartitionLoss};
pub use mirrors::UnfencePlan;
pub use patterns::{check_pattern, comma_list};
pub use phases::{LateRange, Phase, PhaseReport};
pub use plan::{BeforeChange, ChangePlan, ChangeReport, Limits, TopicFailure};
pub use policy::{FailoverOverrides, Policy};
pub use problems::Problem;
pub use promote::{PromoteOptions, PromotePlan};
pub use restore::{DEFAULT_RESTORE_PREFIX, LogEnd, PlannedPartition, RestoreOptions, RestorePlan};
pub use retry::POLL;
pub use status::{MirrorStatus, PartitionStatus, StateCounts, Status, TopicStatus};
pub use tarn_mirror_model::state::MirrorState;
pub use throughput::{LagTrend, Throughput};
pub use topic_results::TopicResult;
pub use topics::{Selection, Topics};
pub use truncated::{PlannedTruncation, Truncation, TruncationPreview, Truncations};
pub use verdict::{
    AdvisedAction, Diagnosis, MirrorVerdict, ReportedDeletion, Situation, TopicUsage, UndoOffer,
    UsedSide,
};
pub use verify::{VerifyOptions, VerifyStart};
pub use verify_report::{Verdict, VerifyReport};

/// A server runs the workflows on a multi-threaded runtime, so their futures must be `Send`.
#[expect(dead_code, reason = "checked by the compiler")]
fn workflows_are_send(
    admin: &Admin,
    (change, promotion): (&ChangePlan, &PromotePlan),
    query: &HistoryQuery,
) -> impl Send {
    async move {
        let (topics, cancellation) = (&Topics::All, &Cancellation::default());
        admin.status(None, topics).await?;
        admin.plan(change.change.clone()).await?;
        admin.apply(change, None).await;
        admin.promote(promotion, cancellation).await?;
        admin.verify("", topics, &VerifyOptions::default()).await?;
        admin.history("", query).await?;
        let mut drill = admin.drill("", "");
        drill
            .create(&drill.plan(topics).await?, false, cancellation)
            .await?;
        drill.delete().await
    }
}
