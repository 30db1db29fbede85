//! Records on Tarn that the plan of a run was rejected. The status cannot run a plan itself, and
//! would otherwise advise the same command again.

use tarn_admin::brokers::Result;
use tarn_admin::{Admin, AdminError, Topics};

use crate::failback::context::Failback;
use crate::failback::options::FailbackOptions;
use crate::failback::plan::plan;

/// As [`plan`], for a failback that is about to run.
pub async fn plan_run<'a>(
    admin: &'a Admin,
    mirror: &str,
    topics: &Topics,
    options: FailbackOptions,
) -> Result<Failback<'a>> {
    let option_bits = options.bits();
    match plan(admin, mirror, topics, options).await {
        Err(error) if is_rejection(&error) => {
            admin.record_rejection(mirror, topics, option_bits).await;
            Err(error)
        }
        planned => planned,
    }
}

/// Whether the same command would fail again until the operator changes something.
fn is_rejection(error: &AdminError) -> bool {
    match error {
        AdminError::Precondition(_) | AdminError::OpenChoices(_) | AdminError::Differs(_) => true,
        // For example, a permission is missing, or Kafka's policy forbids a new topic.
        AdminError::Rejected { .. } => !error.is_retriable(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use tarn_wire::ErrorCode;

    use super::*;

    #[test]
    fn a_missing_permission_is_a_rejection_but_a_passing_failure_is_not() {
        let response = |code| AdminError::Rejected {
            code,
            message: String::new(),
            exception: None,
        };
        for (error, expected) in [
            (AdminError::Precondition("a full disk".into()), true),
            (AdminError::Differs("another log".into()), true),
            (response(ErrorCode::TOPIC_AUTHORIZATION_FAILED), true),
            (response(ErrorCode::GROUP_AUTHORIZATION_FAILED), true),
            (response(ErrorCode::NOT_LEADER_OR_FOLLOWER), false),
            (AdminError::Retriable("no response".into()), false),
            (AdminError::Interrupted, false),
        ] {
            assert_eq!(is_rejection(&error), expected, "{error:?}");
        }
    }
}
