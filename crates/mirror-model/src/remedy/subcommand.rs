//! The subcommands of `tarn` that a [`Command`](super::Command) can have.

use serde::Serialize;

/// A subcommand that Tarn can advise. A verdict has its name in JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[expect(missing_docs, reason = "each is named after its words")]
pub enum Subcommand {
    Create,
    Apply,
    Delete,
    Add,
    Resume,
    Configure,
    Status,
    History,
    Check,
    Verify,
    Undo,
    Accept,
    Restore,
    Purge,
    Promote,
    Failover,
    Salvage,
    Unfence,
    Failback,
    ListTruncated,
    ExportTruncated,
    DeleteTruncated,
    DeleteDrill,
    UpgradeFeatures,
    CreateTopic,
    DeleteTopic,
    ConfigureTopic,
    SetReplicas,
    ConfigureCluster,
    Drain,
    SetListener,
    CreateUser,
    ListAcls,
    CreateAcl,
    DeleteAcl,
    ResetGroup,
}

impl Subcommand {
    pub(super) fn words(self) -> &'static str {
        match self {
            Self::Create => "mirror create",
            Self::Apply => "mirror apply",
            Self::Delete => "mirror delete",
            Self::Add => "mirror add",
            Self::Resume => "mirror resume",
            Self::Configure => "mirror config",
            Self::Status => "mirror status",
            Self::History => "mirror history",
            Self::Check => "mirror check",
            Self::Verify => "mirror verify",
            Self::Undo => "mirror undo",
            Self::Accept => "mirror accept",
            Self::Restore => "mirror restore",
            Self::Purge => "mirror purge",
            Self::Promote => "mirror promote",
            Self::Failover => "mirror failover",
            Self::Salvage => "mirror salvage",
            Self::Unfence => "mirror unfence",
            Self::Failback => "mirror failback",
            Self::ListTruncated => "mirror truncated list",
            Self::ExportTruncated => "mirror truncated export",
            Self::DeleteTruncated => "mirror truncated delete",
            Self::DeleteDrill => "mirror drill delete",
            Self::UpgradeFeatures => "features upgrade",
            Self::CreateTopic => "topic create",
            Self::DeleteTopic => "topic delete",
            Self::ConfigureTopic => "topic config",
            Self::SetReplicas => "topic replicas",
            Self::ConfigureCluster => "cluster config",
            Self::Drain => "cluster drain",
            Self::SetListener => "cluster listener",
            Self::CreateUser => "user create",
            Self::ListAcls => "acl list",
            Self::CreateAcl => "acl create",
            Self::DeleteAcl => "acl delete",
            Self::ResetGroup => "group reset",
        }
    }
}
