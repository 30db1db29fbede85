//! Checks the permissions on Kafka's topics and groups that only a run would use. Changes nothing.
//!
//! The applications can write and read on Tarn until the cutover, and a denial after it would keep
//! them waiting. So the run needs each permission that it may use.
//!
//! The check reads the authorized operations. It sends no CreatePartitions request that only
//! validates, because a KRaft controller before Kafka 3.3 would add the partitions.

use std::collections::BTreeSet;

use tarn_admin::brokers::{Group, Result};
use tarn_admin::cluster_plan::ResourceKind;
use tarn_security::acl::Operation;
use tarn_wire::Str;

use crate::copy::access::Need::Certain;
use crate::copy::access::Needs;
use crate::failback::context::{Context, Transfer};

const ADVICE: &str = "Grant them to the principal of --to-command-config";

/// Call it when the plan names the groups that the run can move.
pub(crate) async fn check(context: &Context<'_>, copy: &Transfer) -> Result<()> {
    let mut needs = Needs::default();
    let copied = copy.topics_where(|_| true).await;
    for (name, topic) in &copy.known.topics {
        if copied.binary_search(&name.to_string()).is_ok() {
            // The run reads back what it has written.
            needs.on_topic(Certain, Operation::Read, name);
            needs.on_topic(Certain, Operation::Write, name);
        }
        // The creation of a topic is validated separately.
        if topic.kafka_partitions == 0 {
            needs.on_topic(Certain, Operation::DescribeConfigs, name);
        } else if topic.lacks_partitions() {
            needs.on_topic(Certain, Operation::Alter, name);
        }
    }
    let changes = context.report.plan.reconfigures.iter();
    let moved = changes.filter(|change| change.kind == ResourceKind::Group);
    let moved = BTreeSet::from_iter(moved.map(|change| Str::from(&change.name)));
    for group in &moved {
        needs.on_group(Certain, Operation::Read, group);
    }
    // The run also reads the offsets of the groups that do not move.
    let stays = |group: &Group| !group.is_share_group && !moved.contains(&group.id);
    for (group, _) in copy.groups.read_latest(&context.tarn, &stays).await? {
        needs.on_group(Certain, Operation::Describe, &group.id);
    }
    let events = context.admin.events();
    needs
        .check(&copy.kafka, events, "The failback", Some(ADVICE))
        .await
}
