//! What one caller may do. A super user may do everything. For others a matching DENY decides,
//! then a matching ALLOW; a resource that no ACL covers follows `allow.everyone.if.no.acl.found`.

use std::borrow::Cow;
use std::collections::HashSet;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use tarn_metadata::acl::{CLUSTER_NAME, EVERYBODY, WILDCARD};
use tarn_metadata::{Acls, PatternAcls};

use super::{Acl, AclResourceType, Operation, PatternType, Permission};
use crate::{InvalidKey, Principal};

/// How much of a resource's name a text shows. The caller chose the name.
const NAME_SHOWN_CHARS_MAX: usize = 256;

/// Something that rights are about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resource<'a> {
    /// Its type.
    pub kind: AclResourceType,
    /// Its name.
    pub name: &'a str,
}

impl<'a> Resource<'a> {
    /// The cluster.
    pub const CLUSTER: Resource<'static> = Resource::new(AclResourceType::Cluster, CLUSTER_NAME);

    /// A resource of any type.
    pub const fn new(kind: AclResourceType, name: &'a str) -> Self {
        Resource { kind, name }
    }

    /// A topic.
    pub fn topic(name: &'a str) -> Self {
        Resource::new(AclResourceType::Topic, name)
    }

    /// A group.
    pub fn group(name: &'a str) -> Self {
        Resource::new(AclResourceType::Group, name)
    }

    /// A transactional id.
    pub fn transactional_id(name: &'a str) -> Self {
        Resource::new(AclResourceType::TransactionalId, name)
    }

    /// A mirror.
    pub fn mirror(name: &'a str) -> Self {
        Resource::new(AclResourceType::ClusterMirror, name)
    }

    /// The operations that ALL means for this type of resource.
    pub fn operations(self) -> &'static [Operation] {
        use AclResourceType as T;
        use Operation::*;
        match self.kind {
            T::Topic => &[
                Read,
                Write,
                Create,
                Delete,
                Alter,
                Describe,
                DescribeConfigs,
                AlterConfigs,
            ],
            T::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            T::Cluster => &[
                Create,
                Alter,
                Describe,
                ClusterAction,
                DescribeConfigs,
                AlterConfigs,
                IdempotentWrite,
            ],
            T::TransactionalId => &[Write, Describe, TwoPhaseCommit],
            T::DelegationToken => &[Describe],
            T::User => &[CreateTokens, DescribeTokens],
            T::ClusterMirror => &[
                Create,
                Delete,
                Alter,
                Describe,
                DescribeConfigs,
                AlterConfigs,
            ],
        }
    }
}

/// `TOPIC "orders"`: short, and on one line whatever the name holds.
impl fmt::Display for Resource<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let end = self.name.char_indices().nth(NAME_SHOWN_CHARS_MAX);
        let shown = end.map_or(self.name, |(end, _)| &self.name[..end]);
        write!(f, "{} {shown:?}", self.kind)
    }
}

/// Who asks.
#[derive(Clone, Debug)]
pub struct Requester {
    /// As whom the connection is authenticated.
    pub principal: Principal,
    /// Where it comes from.
    pub host: IpAddr,
    /// The name of the API, for the audit log.
    pub api: &'static str,
}

/// An operation that was asked for and refused.
#[derive(Clone, Copy, Debug)]
pub struct Denial<'a> {
    /// Who asked.
    pub requester: &'a Requester,
    /// For what.
    pub operation: Operation,
    /// On what.
    pub resource: Resource<'a>,
    /// Why it was refused.
    pub reason: &'static str,
}

/// What a node's file says about rights.
#[derive(Clone, Debug)]
pub struct Authorizer {
    super_users: HashSet<String>,
    allows_without_acl: bool,
}

impl Authorizer {
    /// From the values of `super.users` and `allow.everyone.if.no.acl.found`.
    pub fn new(super_users: &str, allows_without_acl: bool) -> Result<Authorizer, InvalidKey> {
        // Semicolons, because the name from a certificate has commas.
        let named = super_users.split(';').map(str::trim);
        let super_users: HashSet<String> = named
            .filter(|user| !user.is_empty())
            .map(str::to_owned)
            .collect();
        if super_users.iter().any(|user| !user.contains(':')) {
            let reason = "expected TYPE:NAME principals separated by semicolons, such as \
                User:alice;User:bob";
            return Err(InvalidKey::new("super.users", reason));
        }
        Ok(Authorizer {
            super_users,
            allows_without_acl,
        })
    }

    /// `allow.everyone.if.no.acl.found`.
    pub fn allows_without_acl(&self) -> bool {
        self.allows_without_acl
    }

    /// The rights of one request. `acls` is `None` while the node lacks metadata that the quorum
    /// has committed: a DENY may be among it, so only super users pass. `audit` hears of denials.
    pub fn rights(
        &self,
        requester: Requester,
        acls: Option<Arc<Acls>>,
        audit: fn(Denial<'_>),
    ) -> Rights {
        if self.super_users.contains(requester.principal.as_str()) {
            return Rights::ALL;
        }
        Rights(Some(Restricted {
            requester,
            acls,
            allows_without_acl: self.allows_without_acl,
            audit,
        }))
    }
}

/// What the sender of one request may do, by the ACLs at the time when it came.
///
/// `check…` is for what the request asks for: a denial goes to the audit log. `may…` is silent: it
/// filters lists, and tries the first of two rights of which one is enough.
#[derive(Clone, Debug)]
pub struct Rights(Option<Restricted>);

impl Rights {
    /// Of a super user, and of everybody where there is no authoriser.
    pub const ALL: Rights = Rights(None);

    /// Whether no ACL has to be looked at.
    #[inline]
    pub fn are_all(&self) -> bool {
        self.0.is_none()
    }

    /// Whether the operation is allowed.
    #[must_use]
    pub fn may(&self, operation: Operation, resource: Resource<'_>) -> bool {
        let own = self.0.as_ref();
        own.is_none_or(|own| own.decide(operation, resource).is_ok())
    }

    /// As [`Rights::may`], and a denial is audited.
    #[must_use]
    pub fn check(&self, operation: Operation, resource: Resource<'_>) -> bool {
        let Some(own) = &self.0 else { return true };
        let decided = own.decide(operation, resource);
        decided
            .inspect_err(|reason| own.report(operation, resource, reason))
            .is_ok()
    }

    /// Whether the operation is allowed on at least one resource of a type, existing or not.
    #[must_use]
    pub fn may_some(&self, operation: Operation, kind: AclResourceType) -> bool {
        let Some(own) = &self.0 else { return true };
        let is_mine = |acls: &PatternAcls| own.matching(acls).next().is_some();
        own.witnesses(Resource::new(kind, ""), is_mine)
            .any(|name| self.may(operation, Resource::new(kind, &name)))
    }

    /// Whether the operation is allowed on every resource, existing or not, whose name begins with
    /// that of `prefix`. A denial is audited.
    #[must_use]
    pub fn check_prefix(&self, operation: Operation, prefix: Resource<'_>) -> bool {
        let Some(own) = &self.0 else { return true };
        let mut names = own.witnesses(prefix, |_| true);
        let allowed = names.all(|name| self.may(operation, Resource::new(prefix.kind, &name)));
        if !allowed {
            own.report(
                operation,
                prefix,
                "not authorized for every name with this prefix",
            );
        }
        allowed
    }

    /// The field of authorised operations (KIP-430): one bit for each, at its number.
    pub fn operations(&self, resource: Resource<'_>) -> i32 {
        let all = resource.operations().iter();
        all.filter(|operation| self.may(**operation, resource))
            .fold(0, |field, operation| field | 1 << operation.code())
    }
}

#[derive(Clone)]
struct Restricted {
    requester: Requester,
    acls: Option<Arc<Acls>>,
    allows_without_acl: bool,
    audit: fn(Denial<'_>),
}

/// Without the ACLs, which are those of the whole cluster.
impl fmt::Debug for Restricted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.requester.fmt(f)
    }
}

impl Restricted {
    /// The error is the reason of a denial.
    fn decide(&self, operation: Operation, resource: Resource<'_>) -> Result<(), &'static str> {
        let Some(acls) = &self.acls else {
            return Err(
                "only super.users are authorized until this node has caught up with the metadata",
            );
        };
        let (mut covered, mut allowed) = (false, false);
        for pattern in acls.covering(resource.kind, resource.name) {
            covered = true;
            for acl in self
                .matching(pattern)
                .filter(|acl| is_about(acl, operation))
            {
                match acl.permission {
                    Permission::Deny => return Err("an ACL denies it"),
                    Permission::Allow => allowed = true,
                }
            }
        }
        if allowed || (!covered && self.allows_without_acl) {
            return Ok(());
        }
        Err("no ACL allows it")
    }

    /// The ACLs of a pattern that are about this principal at this host.
    fn matching<'a>(&'a self, acls: &'a PatternAcls) -> impl Iterator<Item = &'a Acl> {
        // As addresses, not as texts: Java writes `::1` as `0:0:0:0:0:0:0:1`.
        let is_here = |host: IpAddr| host.to_canonical() == self.requester.host.to_canonical();
        let own = acls.of(self.requester.principal.as_str());
        own.chain(acls.of(EVERYBODY))
            .filter(move |acl| acl.host == WILDCARD || acl.host.parse().is_ok_and(is_here))
    }

    /// Names that stand for all names with a prefix. Two names that the same patterns cover have
    /// the same rights, so one for each pattern is enough, and one for the rest.
    fn witnesses<'a>(
        &'a self,
        prefix: Resource<'a>,
        counts: impl Fn(&PatternAcls) -> bool,
    ) -> impl Iterator<Item = Cow<'a, str>> {
        // No name of a topic or a mirror has this character.
        let other_below = |prefix: &str| Cow::Owned(format!("{prefix}{}", char::MAX));
        let patterns = self
            .acls
            .iter()
            .flat_map(move |acls| acls.patterns(prefix.kind, prefix.name));
        let named = patterns.filter(move |(_, _, acls)| counts(acls));
        let named = named.map(move |(how, name, _)| match how {
            PatternType::Literal => Cow::Borrowed(name),
            PatternType::Prefixed => other_below(name),
        });
        std::iter::once(other_below(prefix.name)).chain(named)
    }

    fn report(&self, operation: Operation, resource: Resource<'_>, reason: &'static str) {
        let requester = &self.requester;
        (self.audit)(Denial {
            requester,
            operation,
            resource,
            reason,
        });
    }
}

/// Whether an ACL speaks of an operation. Who may use or change a thing may describe it; a DENY
/// implies nothing.
fn is_about(acl: &Acl, asked: Operation) -> bool {
    use Operation::{All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
    let implied = matches!(
        (acl.operation, asked),
        (Read | Write | Delete | Alter, Describe) | (AlterConfigs, DescribeConfigs)
    );
    acl.operation == asked
        || acl.operation == All
        || (implied && acl.permission == Permission::Allow)
}
