//! Compares the permissions that a run needs with the authorized operations that a cluster reports.
//! Changes nothing. A permission that the cluster does not report is left to the run.

use std::collections::{BTreeMap, BTreeSet};

use tarn_admin::brokers::{Brokers, Result};
use tarn_admin::overlap::overlap;
use tarn_admin::{AdminError, Events, some_of};
use tarn_client::operations::RESOURCES_PER_REQUEST_MAX;
use tarn_security::acl::Operation;
use tarn_types::NodeId;
use tarn_wire::messages::metadata_request::MetadataRequestTopic;
use tarn_wire::messages::{DescribeGroupsRequest, MetadataRequest};
use tarn_wire::{ErrorCode, Str, VersionRange};

/// The versions of Metadata with the authorized operations of topics.
const METADATA_VERSIONS: VersionRange = VersionRange::new(8..=12);
/// A later version of DescribeGroups omits the operations of a missing or non-classic group.
const DESCRIBE_GROUPS_VERSIONS: VersionRange = VersionRange::new(3..=5);

/// What the principal may do with one resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Access {
    Unknown,
    /// It may not even describe the resource.
    Hidden,
    /// One bit for each allowed operation.
    Operations(i32),
}

impl Access {
    /// Given the authorized operations of a resource that Kafka has described. If they lack
    /// DESCRIBE, then the broker has not filled them in.
    fn reported(operations: i32) -> Access {
        match operations & (1 << Operation::Describe.code()) {
            0 => Access::Unknown,
            _ => Access::Operations(operations),
        }
    }

    fn denies(self, operation: Operation) -> bool {
        match self {
            Access::Unknown => false,
            Access::Hidden => true,
            Access::Operations(bits) => bits & (1 << operation.code()) == 0,
        }
    }
}

/// Whether a run uses a permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    Certain,
    Possible,
    Never,
}

struct Permission {
    need: Need,
    operation: Operation,
    resource: Str,
}

/// The permissions that a run uses on one cluster.
#[derive(Default)]
pub(crate) struct Needs {
    topics: Vec<Permission>,
    groups: Vec<Permission>,
}

impl Needs {
    pub(crate) fn on_topic(&mut self, need: Need, operation: Operation, topic: &Str) {
        self.topics.push(Permission {
            need,
            operation,
            resource: topic.clone(),
        });
    }

    pub(crate) fn on_group(&mut self, need: Need, operation: Operation, group: &Str) {
        self.groups.push(Permission {
            need,
            operation,
            resource: group.clone(),
        });
    }

    /// Fails if the run is certain to need a missing permission, and warns if it may need one.
    /// `action` begins a sentence, and `advice` has whole sentences that follow the error.
    pub(crate) async fn check(
        &self,
        brokers: &Brokers,
        events: &Events,
        action: &str,
        advice: Option<&str>,
    ) -> Result<()> {
        let mut on_topics = BTreeMap::new();
        if !self.topics.is_empty() {
            on_topics = topic_access(brokers, &resources(&self.topics)).await;
        }
        let on_groups = group_access(brokers, &resources(&self.groups)).await;
        let on_groups = on_groups.unwrap_or_default();
        let missing = |need: Need| {
            let topics = denied(&self.topics, need, "topic", &on_topics);
            (topics, denied(&self.groups, need, "group", &on_groups))
        };
        let cluster = brokers.name;
        let (topics, groups) = missing(Need::Possible);
        let possible = [topics, groups].concat();
        if !possible.is_empty() {
            events.warn(format!(
                "{action} can fail halfway, because the principal lacks these permissions on \
                 {cluster}: {}",
                some_of(&possible)
            ));
        }
        let (topics, groups) = missing(Need::Certain);
        let code = match (topics.is_empty(), groups.is_empty()) {
            (true, true) => return Ok(()),
            (true, false) => ErrorCode::GROUP_AUTHORIZATION_FAILED,
            (false, _) => ErrorCode::TOPIC_AUTHORIZATION_FAILED,
        };
        let mut sentences = vec![format!(
            "{action} would fail, because the principal lacks these permissions on {cluster}: {}",
            some_of(&[topics, groups].concat())
        )];
        sentences.extend(advice.map(String::from));
        Err(AdminError::Rejected {
            code,
            message: sentences.join(". "),
            exception: None,
        })
    }
}

fn resources(permissions: &[Permission]) -> Vec<Str> {
    let names = BTreeSet::from_iter(permissions.iter().map(|it| &it.resource));
    names.into_iter().cloned().collect()
}

/// Each is a text such as `WRITE on topic orders`.
fn denied(
    permissions: &[Permission],
    need: Need,
    kind: &str,
    reported: &BTreeMap<Str, Access>,
) -> Vec<String> {
    let mut texts = Vec::new();
    for permission in permissions.iter().filter(|it| it.need == need) {
        let operation = permission.operation;
        let access = reported.get(&permission.resource);
        if access.is_some_and(|access| access.denies(operation)) {
            texts.push(format!("{operation} on {kind} {}", permission.resource));
        }
    }
    texts
}

/// Asks for the authorized operations of topics, and creates none of them.
fn access_request(names: impl Iterator<Item = Str>) -> MetadataRequest {
    let requested = |name: Str| MetadataRequestTopic {
        name: Some(name),
        ..Default::default()
    };
    MetadataRequest {
        topics: Some(names.map(requested).collect()),
        allow_auto_topic_creation: false,
        include_topic_authorized_operations: true,
        ..Default::default()
    }
}

/// Kafka also reports the operations of a topic that does not exist yet.
async fn topic_access<'a>(
    brokers: &Brokers,
    names: impl IntoIterator<Item = &'a Str>,
) -> BTreeMap<Str, Access> {
    let request = access_request(names.into_iter().cloned());
    let mut access = BTreeMap::new();
    if let Ok(response) = brokers.cluster.ask_any(&request, METADATA_VERSIONS).await {
        for topic in response.topics {
            let reported = Access::reported(topic.topic_authorized_operations);
            access.insert(topic.name.unwrap_or_default().detach(), reported);
        }
    }
    access
}

/// Sends the groups to every broker, and each reports those that it coordinates. FindCoordinator
/// would make a new Kafka cluster create its offsets topic.
async fn group_access(brokers: &Brokers, ids: &[Str]) -> Result<BTreeMap<Str, Access>> {
    let mut requests = Vec::new();
    for broker in brokers.cluster.view().brokers.into_keys() {
        for ids in ids.chunks(RESOURCES_PER_REQUEST_MAX) {
            requests.push(group_access_at(brokers, broker, ids));
        }
    }
    Ok(overlap(requests).await?.into_iter().flatten().collect())
}

async fn group_access_at(
    brokers: &Brokers,
    broker: NodeId,
    ids: &[Str],
) -> Result<Vec<(Str, Access)>> {
    let request = DescribeGroupsRequest {
        groups: ids.to_vec(),
        include_authorized_operations: true,
        ..Default::default()
    };
    let broker = brokers.cluster.broker(broker).await?;
    let response = broker
        .call_within(&request, DESCRIBE_GROUPS_VERSIONS)
        .await?;
    let mut found = Vec::new();
    for group in response.groups {
        let access = match ErrorCode(group.error_code) {
            ErrorCode::NONE => Access::reported(group.authorized_operations),
            ErrorCode::GROUP_AUTHORIZATION_FAILED => Access::Hidden,
            _ => continue,
        };
        found.push((group.group_id.detach(), access));
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_that_kafka_has_not_filled_in_deny_nothing() {
        const READ: i32 = 1 << 3;
        const WRITE: i32 = 1 << 4;
        const DESCRIBE: i32 = 1 << 8;
        for (operations, denies_write) in [
            (i32::MIN, false),
            (0, false),
            (DESCRIBE | WRITE, false),
            (DESCRIBE | READ, true),
            (DESCRIBE, true),
        ] {
            let access = Access::reported(operations);
            assert_eq!(access.denies(Operation::Write), denies_write, "{access:?}");
        }
    }
}
