//! The table of the conditions that interrupt the copy. The status, the readiness check and other
//! commands report each in their own words, which scripts may read, so a row has all of them.

use tarn_client::ConnectFault;

use super::rules::Cause;
use crate::check::Item::{Partitions, Source};
use crate::check::Problem;
use crate::remedy::Remedy;

/// How a source that a broker cannot connect to is reported.
#[derive(Debug)]
pub struct SourceRule {
    /// The cause of the notice. The status gives the advice of its rule.
    pub cause: Cause,
    /// The start of the error message of each partition, and of the line in the status.
    pub partition_error: &'static str,
    /// The start of the reason why group offsets are not synced.
    pub group_error: &'static str,
    /// The start of the note in a loss report.
    pub loss_note: &'static str,
    /// The problem in the readiness check.
    pub check: Problem<'static>,
}

const UNREACHABLE: SourceRule = SourceRule {
    cause: Cause::SourceUnreachable,
    partition_error: "source unreachable",
    group_error: "the source is unreachable",
    loss_note: "The source did not respond",
    check: Source.warn(
        "The source cannot be reached",
        "A failover does not need the source. If it is up, check the network and the mirror's \
         bootstrap.servers and credentials.",
        Remedy::RestoreSource,
    ),
};

const REJECTED: SourceRule = SourceRule {
    cause: Cause::SourceRejects,
    partition_error: "cannot authenticate with the source",
    group_error: "cannot authenticate with the source",
    loss_note: "The mirror cannot authenticate with the source",
    check: Source.warn(
        "The mirror cannot authenticate with the source",
        "Correct the mirror's credentials with tarn mirror config. This is no reason to fail over.",
        Remedy::CorrectMirror,
    ),
};

const NO_CREDENTIALS: SourceRule = SourceRule {
    cause: Cause::SourceUnusable,
    partition_error: "cannot load the credentials for the source",
    group_error: "cannot load the credentials for the source",
    ..REJECTED
};

impl SourceRule {
    /// The row of a fault.
    pub fn of(fault: ConnectFault) -> &'static SourceRule {
        match fault {
            ConnectFault::NoResponse => &UNREACHABLE,
            ConnectFault::Rejected => &REJECTED,
            ConnectFault::Credentials => &NO_CREDENTIALS,
        }
    }
}

/// How a partition that waits for an operator is reported.
#[derive(Debug)]
pub struct PartitionRule {
    /// The advice in the status.
    pub advice: &'static str,
    /// The problem in the readiness check. The status has the same remedy.
    pub check: Problem<'static>,
}

impl PartitionRule {
    /// The partition is FAILED.
    pub const FAILED: PartitionRule = PartitionRule {
        advice: "Resolve the error of each failed partition, and then run tarn mirror resume.",
        check: Partitions.fail(
            "Failed partitions:",
            "Resolve the error, and then run tarn mirror resume.",
            Remedy::ResolveError,
        ),
    };

    /// Its topic is paused.
    pub const PAUSED: PartitionRule = PartitionRule {
        advice: "Run tarn mirror resume.",
        check: Partitions.warn("Paused topics:", "Run tarn mirror resume.", Remedy::Resume),
    };

    /// The advice for a partition with any other error. Only the status has it.
    pub const STALLED_ADVICE: &'static str =
        "A stalled partition continues by itself once its error is resolved.";
}
