//! The plans of the commands that set or lift the fence at the source. Pure.

use super::{ClusterPlan, ResourceKind};
use crate::consistent::some_of;

const DENIAL: &str = "deny WRITE to all users";

impl ClusterPlan {
    fn for_source() -> ClusterPlan {
        ClusterPlan {
            is_one_line: true,
            ..ClusterPlan::new("the source")
        }
    }

    /// The fence of a failover. `None` without topics.
    pub(crate) fn late_fence(topics: &[String]) -> Option<ClusterPlan> {
        if topics.is_empty() {
            return None;
        }
        let mut plan = ClusterPlan::for_source();
        let detail = format!("{DENIAL} once the source responds");
        plan.reconfigure(ResourceKind::Acl, &some_of(topics), detail);
        plan.give_up = Some("tarn mirror unfence lifts the fence".into());
        Some(plan)
    }

    /// `fenced` is empty for a promote that sets no fence. `None` if the source stays unchanged.
    pub(crate) fn promote(fenced: &[String], aborts_transactions: bool) -> Option<ClusterPlan> {
        let mut plan = ClusterPlan::for_source();
        if !fenced.is_empty() {
            plan.reconfigure(ResourceKind::Acl, &some_of(fenced), DENIAL.into());
            plan.give_up =
                Some("abort the promote before it commits, which lifts the fence".into());
        }
        if aborts_transactions {
            let note = "Open transactions are aborted at the source, even if the promote fails.";
            plan.notes.push(note.into());
            // Kafka shows no authorized operations of a transactional id.
            let permission = "WRITE on the transactional ids, which the mirror's principal needs \
                              at the source, and you need here. Without it, the promote waits \
                              until the transactions end";
            plan.unchecked.push(permission.into());
        }
        (aborts_transactions || !fenced.is_empty()).then_some(plan)
    }

    /// The end of a fence. `None` without topics.
    pub fn unfence(topics: &[String]) -> Option<ClusterPlan> {
        if topics.is_empty() {
            return None;
        }
        let mut plan = ClusterPlan::for_source();
        let fence = format!("the fence that Tarn has set on {}", some_of(topics));
        plan.deleted_acls.push(fence);
        Some(plan)
    }
}
