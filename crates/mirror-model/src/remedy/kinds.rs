//! The table of remedies.

use serde::Serialize;
use tarn_metadata::acl::Acl;

use crate::standby::StandbyMode;

/// The cluster on which a remedy is carried out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Side {
    /// The cluster that has the mirror.
    Destination,
    /// The cluster that it copies.
    Source,
}

macro_rules! remedies {
    (
        steps { $($step:ident = $step_row:expr;)* }
        commands { $($plain:ident = $plain_row:expr;)* }
        commands_with_values { $($valued:ident($($value:ty),*) = $valued_row:expr;)* }
    ) => {
        /// What resolves a problem. The mirror and the topic come from a [`Scope`](super::Scope).
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[expect(missing_docs, reason = "the text in the table describes each remedy")]
        pub enum Remedy<'a> {
            $($step,)*
            $($plain,)*
            $($valued($($value),*),)*
        }

        impl Remedy<'_> {
            /// The remedies that are not commands.
            pub const STEPS: &'static [Remedy<'static>] = &[$(Remedy::$step,)*];
            /// The commands that need nothing but a scope.
            pub const PLAIN_COMMANDS: &'static [Remedy<'static>] = &[$(Remedy::$plain,)*];
            /// The kind of every remedy that is a command.
            pub const COMMAND_KINDS: &'static [&'static str] =
                &[$($plain_row.kind,)* $($valued_row.kind,)*];

            pub(super) fn row(self) -> Row {
                match self {
                    $(Remedy::$step => $step_row,)*
                    $(Remedy::$plain => $plain_row,)*
                    $(Remedy::$valued(..) => $valued_row,)*
                }
            }
        }
    };
}

pub(super) struct Row {
    pub kind: &'static str,
    pub cluster: Side,
    pub text: &'static str,
}

const fn destination(kind: &'static str, text: &'static str) -> Row {
    Row {
        kind,
        cluster: Side::Destination,
        text,
    }
}

const fn source(kind: &'static str, text: &'static str) -> Row {
    Row {
        kind,
        cluster: Side::Source,
        text,
    }
}

remedies! {
    steps {
        Nothing = destination("nothing", "No action is needed");
        Wait = destination("wait", "Wait");
        Decide = destination("decide", "Choose among the alternatives");
        ResolveError = destination("resolve-error", "Resolve the error");
        CorrectMirror = destination("correct-mirror", "Correct the mirror's configs");
        StartNodes = destination("start-nodes", "Start the nodes that are down");
        AddBrokers = destination("add-brokers", "Add brokers");
        ConfigureBrokers = destination("configure-brokers", "Change the brokers' properties");
        FreeDiskSpace = destination("free-disk-space", "Free disk space");
        RepairDisk = destination("repair-disk", "Repair the disk");
        RestoreBucket = destination("restore-bucket", "Restore access to the bucket");
        RenewCertificate = destination("renew-certificate", "Replace the certificate");
        ChangeClients = destination("change-clients", "Change the applications");
        RestoreSource = source("restore-source", "Restore the source, or the connection to it");
        ConfigureSource = source("configure-source", "Change the source's configs or ACLs");
        StopProducers = source("stop-producers", "Stop the producers");
    }
    commands {
        AddTopic = destination("add-topics", "Mirror the topics");
        Resume = destination("resume", "Resume mirroring");
        Verify = destination("verify", "Compare the clusters");
        Undo = destination("undo", "Preview an undo (a secured source needs --to-command-config)");
        SyncAcls = destination("sync-acls", "Enable the ACL sync");
        TrackTransactions = destination("track-transactions", "Track transactions");
        SetOffsetGap = destination("set-offset-gap", "Set an offset gap");
    }
    commands_with_values {
        EnableFeature(&'a str, i16) = destination("enable-feature", "Enable the feature");
        IncludeGroups(&'a [String]) = destination("include-groups", "Sync the groups");
        SelectTwoPhase(&'a [String]) =
            destination("select-two-phase", "Keep the jobs' prepared transactions");
        SetTopicConfig(&'a str, &'a str) =
            destination("set-topic-config", "Set the source's value");
        SetBrokerConfig(&'a str, &'a str) =
            destination("set-broker-config", "Set the source's default");
        AddReplicas(usize) = destination("add-replicas", "Add replicas");
        SetListenerMode(&'a str, StandbyMode) =
            destination("set-listener-mode", "Change the listener's mode");
        CreateUser(&'a str) = destination("create-user", "Create the user");
        CreateAcl(&'a Acl) = destination("create-acl", "Create the ACL");
        DeleteAcl(&'a Acl) = destination("delete-acl", "Delete the ACL unless it is intended");
        GrantAtSource(&'a Acl) = source("grant-at-source", "Grant the permission");
        DeleteFence(&'a [Acl]) = source("delete-fence", "Delete the fence");
    }
}

impl Remedy<'_> {
    /// The name on the wire and in JSON.
    pub fn kind(self) -> &'static str {
        self.row().kind
    }

    /// The remedy of this kind, unless it has values or is of a later release.
    pub fn named(kind: &str) -> Option<Remedy<'static>> {
        let mut plain = Remedy::STEPS.iter().chain(Remedy::PLAIN_COMMANDS);
        plain.find(|remedy| remedy.kind() == kind).copied()
    }
}
