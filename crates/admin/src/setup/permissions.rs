//! The permissions that a mirror uses at its source.

use tarn_security::acl::Operation::{self, Alter, Describe, DescribeConfigs, Read};
use tarn_security::acl::{AclResourceType, Resource};

/// Operations on one kind of resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Permission {
    /// The cluster, or all resources of a type.
    pub resource: Resource<'static>,
    /// The operations.
    pub operations: &'static [Operation],
    /// What the mirror does with them.
    pub purpose: &'static str,
}

pub(super) const TOPICS: Permission = Permission {
    resource: Resource::new(AclResourceType::Topic, "*"),
    operations: &[Read, DescribeConfigs],
    purpose: "copy all topics and track their transactions",
};
pub(super) const GROUPS: Permission = Permission {
    resource: Resource::new(AclResourceType::Group, "*"),
    operations: &[Describe, DescribeConfigs],
    purpose: "sync the offsets and configs of all groups",
};
pub(super) const TRANSACTIONS: Permission = Permission {
    resource: Resource::new(AclResourceType::TransactionalId, "*"),
    operations: &[Describe],
    purpose: "find transactional applications",
};
pub(super) const CLUSTER: Permission = Permission {
    resource: Resource::CLUSTER,
    operations: &[Describe, DescribeConfigs],
    purpose: "sync ACLs, and compare users and broker configs",
};
pub(super) const FENCE: Permission = Permission {
    resource: Resource::CLUSTER,
    operations: &[Alter],
    purpose: "fence producers (optional, because it lets the mirror change any ACL)",
};

/// What a mirror of a whole cluster uses.
pub const MIRROR_PERMISSIONS: [Permission; 5] = [TOPICS, GROUPS, TRANSACTIONS, CLUSTER, FENCE];

impl Permission {
    /// Whether a response's authorized operations include these; `None` if it has none.
    pub(super) fn is_in(&self, authorized: i32) -> Option<bool> {
        let has = |operation: &Operation| authorized & (1 << operation.code()) != 0;
        (authorized != i32::MIN).then(|| self.operations.iter().all(has))
    }
}
