//! The audit log: a target of the log with one line for each denied operation and each change of
//! an ACL by a request. Not here: refused logins.

use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;

use tarn_security::Principal;
use tarn_security::acl::{Acl, Denial};
use tracing::Level;

use crate::dispatch::Call;
use crate::log_limit::LogLimit;

/// The target, which is also the name of the broker logger.
pub(crate) const TARGET: &str = "tarn_audit";
/// Denials a minute that one limit lets through. At level DEBUG there is no limit.
const LINES_MAX: u64 = 100;
/// Principals are spread over this many limits, so that one who floods the log hides few others.
const LIMITS: usize = 64;

fn limit_of(principal: &Principal) -> &'static LogLimit {
    static ALL: [LogLimit; LIMITS] = [const { LogLimit::of(LINES_MAX) }; LIMITS];
    static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    &ALL[HASHER.hash_one(principal) as usize % LIMITS]
}

/// Writes the line of a denial.
pub(crate) fn denied(denial: Denial<'_>) {
    let Denial {
        requester,
        operation,
        resource,
        reason,
    } = denial;
    let passed = match tracing::enabled!(target: TARGET, Level::DEBUG) {
        true => Some(0),
        false => limit_of(&requester.principal).pass(),
    };
    let Some(left_out) = passed else { return };
    tracing::info!(
        target: TARGET,
        principal = requester.principal.as_str(), host = %requester.host, api = requester.api,
        %operation, %resource, reason, left_out,
        "denied"
    );
}

/// Writes the line of an ACL that was `created` or `deleted`.
pub(crate) fn changed(call: &Call, how: &str, acl: &Acl) {
    let principal = call.connection.principal().as_str();
    let host = call.connection.peer.ip().to_canonical();
    tracing::info!(target: TARGET, principal, %host, %acl, "ACL {how}");
}
