//! Decides whether a planned failover goes on without its consistent point, or is rejected.

use tarn_mirror_model::consistent::{RejectedFailover, Rejection};

use super::{ChangePlan, FAILOVER_DESCRIBE_LIMIT};
use crate::action::PointChoice;
use crate::client::Admin;
use crate::consistent::Consistency;
use crate::error::AdminError;
use crate::topics::Topics;

impl ChangePlan {
    /// Call it once the operator has seen the preview, which shows how far the point goes back.
    pub fn approve(&mut self) {
        if self.change.point_choice == PointChoice::Unasked {
            self.change.point_choice = PointChoice::Asked;
        }
    }

    fn explain(&self, rejection: Rejection<'_>) -> String {
        let change = &self.change;
        let failover = RejectedFailover {
            mirror: &change.mirror,
            topics: (change.topics != Topics::All).then(|| self.consistent_topics()),
            has_consistent_option: change.has_consistent_option,
            offset_gap: change.offset_gap,
            fence: change.fence_option,
        };
        failover.explain(rejection)
    }

    /// Fails unless there is a point.
    pub(super) fn check_known(&self, point: &Consistency) -> Result<(), AdminError> {
        let Some(reason) = &point.unknown_because else {
            return Ok(());
        };
        let partners = &point.uncovered_topics;
        let text = self.explain(Rejection::NoPoint { reason, partners });
        Err(AdminError::Precondition(text))
    }

    /// Fails unless the failover can use this `point` as it is planned.
    pub fn check_point(&self, point: &Consistency) -> Result<(), AdminError> {
        self.check_known(point)?;
        match &point.held_because {
            Some(reason) if self.change.point_choice == PointChoice::Unasked => {
                let text = self.explain(Rejection::Held { reason });
                Err(AdminError::Precondition(text))
            }
            _ => Ok(()),
        }
    }

    /// Adds the ways to go on to an error of the mirror's coordinator.
    pub(super) fn with_ways_on(&self, error: AdminError) -> AdminError {
        if !error.is_retriable() {
            return error;
        }
        let reason = &error.to_string();
        AdminError::Retriable(self.explain(Rejection::Unavailable { reason }))
    }
}

impl Admin {
    /// Makes the failover a plain one, if it has no point and does not need one. A repeated command
    /// needs one only if it asks whether the topics have failed over consistently.
    pub(super) async fn drop_missing_point(&self, plan: &mut ChangePlan) {
        let change = &plan.change;
        let is_repeated = plan.expected.topics.is_empty();
        let is_asked = change.point_choice == PointChoice::Asked;
        if change.consistent && !(change.needs_point && (is_asked || !is_repeated)) {
            let topics = plan.consistent_topics();
            let point = self.read_point(&change.mirror, topics, FAILOVER_DESCRIBE_LIMIT);
            plan.change.consistent = point.await.is_ok_and(|point| point.available);
        }
    }
}
