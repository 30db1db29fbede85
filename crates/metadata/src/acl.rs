//! One ACL: its parts with their numbers on the wire, what makes it valid, and its records.
//!
//! Not here: all ACLs of a cluster (`image/acls.rs`), and what follows from them for a caller
//! (`tarn_security::acl`).

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;

use tarn_wire::messages::create_acls_request::AclCreation;
use tarn_wire::messages::delete_acls_request::DeleteAclsFilter;
use tarn_wire::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use tarn_wire::messages::{
    AccessControlEntryRecord, DescribeAclsRequest, RemoveAccessControlEntryRecord,
};
use tarn_wire::{Str, Uuid};

use crate::Record;

/// The one name of a resource of type [`AclResourceType::Cluster`].
pub const CLUSTER_NAME: &str = "kafka-cluster";
/// As a literal name it matches every resource of its type, as a host every host.
pub const WILDCARD: &str = "*";
/// The principal of an ACL that is about everybody.
pub const EVERYBODY: &str = "User:*";
/// Longest name, principal or host of a new ACL, in bytes.
pub const ACL_TEXT_BYTES_MAX: usize = 4096;

/// The UUID version of ids that a mirror derives. Ids of CreateAcls are random, version 4.
const SYNCED_ID_VERSION: u8 = 8;

/// Whether a mirror copied the ACL with this id from its source.
pub fn is_synced(id: &Uuid) -> bool {
    id.0[6] >> 4 == SYNCED_ID_VERSION
}

/// The id of a copied ACL, from a hash that the mirror made.
pub fn synced_id(mut hash: [u8; 16]) -> Uuid {
    hash[6] = SYNCED_ID_VERSION << 4 | hash[6] & 0x0f;
    Uuid(hash)
}

macro_rules! coded {
    ($(#[$doc:meta])* $name:ident $what:literal {
        $($variant:ident $code:literal $text:literal,)*
    }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
        #[repr(i8)]
        pub enum $name {
            $(#[doc = concat!("`", $text, "`.")] $variant = $code,)*
        }

        impl $name {
            /// Every value, ascending by number.
            pub const VALUES: &[$name] = &[$($name::$variant),*];

            /// From its number. UNKNOWN, and ANY and MATCH of filters, are errors.
            pub fn from_code(code: i8) -> Result<$name, InvalidAcl> {
                match code {
                    $($code => Ok($name::$variant),)*
                    _ => Err(InvalidAcl::Code { what: $what, code }),
                }
            }

            /// Its number on the wire and in records.
            pub const fn code(self) -> i8 {
                self as i8
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(match self {
                    $($name::$variant => $text,)*
                })
            }
        }
    };
}

coded! {
    /// What an ACL can be about. The numbers differ from those of configurations.
    AclResourceType "resource type" {
        Topic 2 "TOPIC",
        Group 3 "GROUP",
        Cluster 4 "CLUSTER",
        TransactionalId 5 "TRANSACTIONAL_ID",
        DelegationToken 6 "DELEGATION_TOKEN",
        User 7 "USER",
        ClusterMirror 8 "CLUSTER_MIRROR",
    }
}

coded! {
    /// How the name of an ACL is compared with that of a resource.
    PatternType "pattern type" {
        Literal 3 "LITERAL",
        Prefixed 4 "PREFIXED",
    }
}

coded! {
    /// What a caller does to a resource.
    Operation "operation" {
        All 2 "ALL",
        Read 3 "READ",
        Write 4 "WRITE",
        Create 5 "CREATE",
        Delete 6 "DELETE",
        Alter 7 "ALTER",
        Describe 8 "DESCRIBE",
        ClusterAction 9 "CLUSTER_ACTION",
        DescribeConfigs 10 "DESCRIBE_CONFIGS",
        AlterConfigs 11 "ALTER_CONFIGS",
        IdempotentWrite 12 "IDEMPOTENT_WRITE",
        CreateTokens 13 "CREATE_TOKENS",
        DescribeTokens 14 "DESCRIBE_TOKENS",
        TwoPhaseCommit 15 "TWO_PHASE_COMMIT",
    }
}

coded! {
    /// Whether an ACL gives a right or takes it.
    Permission "permission type" {
        Deny 2 "DENY",
        Allow 3 "ALLOW",
    }
}

/// Why fields are no ACL.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidAcl {
    /// A number that is unknown, or that only a filter may have.
    #[error("{code} is not a valid ACL {what}")]
    Code {
        /// Which field.
        what: &'static str,
        /// The number.
        code: i8,
    },
    /// No resource name.
    #[error("the resource name of an ACL must not be empty; use `*` to match all resources")]
    EmptyName,
    /// The cluster under another name.
    #[error("the name of a CLUSTER resource must be `{CLUSTER_NAME}`")]
    ClusterName,
    /// A principal without a type.
    #[error("the principal of an ACL must have the form TYPE:NAME, such as `User:alice`")]
    Principal,
    /// More than [`ACL_TEXT_BYTES_MAX`].
    #[error(
        "the resource name, principal and host of an ACL are limited to {ACL_TEXT_BYTES_MAX} \
         bytes each"
    )]
    TooLong,
}

/// An ACL as messages have it, unchecked. The fields are those of [`Acl`].
#[derive(Clone, Copy, Debug)]
#[expect(missing_docs)]
pub struct AclFields<'a> {
    pub resource_type: i8,
    pub resource_name: &'a str,
    pub pattern_type: i8,
    pub principal: &'a str,
    pub host: &'a str,
    pub operation: i8,
    pub permission: i8,
}

/// One ACL, Kafka's `AclBinding`. ACLs sort by resource pattern first, then by principal.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Acl {
    /// The type of the resources that it is about.
    pub resource_type: AclResourceType,
    /// Their name, their prefix, or [`WILDCARD`].
    pub resource_name: Str,
    /// Whether that is a name or a prefix.
    pub pattern_type: PatternType,
    /// Whom it is about: `User:alice`, or `User:*` for everybody.
    pub principal: Str,
    /// The address that they call from, or [`WILDCARD`].
    pub host: Str,
    /// What they do.
    pub operation: Operation,
    /// Whether they may.
    pub permission: Permission,
}

impl Acl {
    /// Checks the fields as CreateAcls does. The texts are copied.
    pub fn new(fields: AclFields<'_>) -> Result<Acl, InvalidAcl> {
        let texts = [fields.resource_name, fields.principal, fields.host];
        if texts.iter().any(|text| text.len() > ACL_TEXT_BYTES_MAX) {
            return Err(InvalidAcl::TooLong);
        }
        let acl = Acl::from_codes(fields)?;
        if acl.resource_type == AclResourceType::Cluster && acl.resource_name != CLUSTER_NAME {
            return Err(InvalidAcl::ClusterName);
        }
        if acl.resource_name.is_empty() {
            return Err(InvalidAcl::EmptyName);
        }
        if !acl.principal.contains(':') {
            return Err(InvalidAcl::Principal);
        }
        Ok(acl)
    }

    /// The request that lists every ACL of a cluster.
    pub fn describe_all() -> DescribeAclsRequest {
        /// In a filter: every resource type, pattern type, operation or permission.
        const ANY: i8 = 1;
        DescribeAclsRequest {
            resource_type_filter: ANY,
            resource_name_filter: None,
            pattern_type_filter: ANY,
            principal_filter: None,
            host_filter: None,
            operation: ANY,
            permission_type: ANY,
            ..Default::default()
        }
    }

    /// An entry of a DescribeAcls response, checked as by [`Acl::new`].
    pub fn described(
        resource: &DescribeAclsResource,
        entry: &AclDescription,
    ) -> Result<Acl, InvalidAcl> {
        Acl::new(AclFields {
            resource_type: resource.resource_type,
            resource_name: &resource.resource_name,
            pattern_type: resource.pattern_type,
            principal: &entry.principal,
            host: &entry.host,
            operation: entry.operation,
            permission: entry.permission_type,
        })
    }

    /// The entry of a CreateAcls request that creates this ACL.
    pub fn creation(&self) -> AclCreation {
        AclCreation {
            resource_type: self.resource_type.code(),
            resource_name: self.resource_name.clone(),
            resource_pattern_type: self.pattern_type.code(),
            principal: self.principal.clone(),
            host: self.host.clone(),
            operation: self.operation.code(),
            permission_type: self.permission.code(),
            ..Default::default()
        }
    }

    /// The filter of a DeleteAcls request that matches only this ACL.
    pub fn deletion(&self) -> DeleteAclsFilter {
        DeleteAclsFilter {
            resource_type_filter: self.resource_type.code(),
            resource_name_filter: Some(self.resource_name.clone()),
            pattern_type_filter: self.pattern_type.code(),
            principal_filter: Some(self.principal.clone()),
            host_filter: Some(self.host.clone()),
            operation: self.operation.code(),
            permission_type: self.permission.code(),
            ..Default::default()
        }
    }

    /// Only the numbers are checked: a log must stay readable when the rules for new ACLs change.
    pub(crate) fn from_record(record: &AccessControlEntryRecord) -> Result<Acl, InvalidAcl> {
        Acl::from_codes(AclFields {
            resource_type: record.resource_type,
            resource_name: &record.resource_name,
            pattern_type: record.pattern_type,
            principal: &record.principal,
            host: &record.host,
            operation: record.operation,
            permission: record.permission_type,
        })
    }

    fn from_codes(fields: AclFields<'_>) -> Result<Acl, InvalidAcl> {
        Ok(Acl {
            resource_type: AclResourceType::from_code(fields.resource_type)?,
            resource_name: fields.resource_name.into(),
            pattern_type: PatternType::from_code(fields.pattern_type)?,
            principal: fields.principal.into(),
            host: fields.host.into(),
            operation: Operation::from_code(fields.operation)?,
            permission: Permission::from_code(fields.permission)?,
        })
    }

    /// The record that adds this ACL under `id`, in the place of any that has the id.
    pub fn to_record(&self, id: Uuid) -> Record {
        Record::from(AccessControlEntryRecord {
            id,
            resource_type: self.resource_type.code(),
            resource_name: self.resource_name.clone(),
            pattern_type: self.pattern_type.code(),
            principal: self.principal.clone(),
            host: self.host.clone(),
            operation: self.operation.code(),
            permission_type: self.permission.code(),
            ..AccessControlEntryRecord::default()
        })
    }

    /// The record that removes the ACL with `id`.
    pub fn removal(id: Uuid) -> Record {
        Record::from(RemoveAccessControlEntryRecord {
            id,
            ..RemoveAccessControlEntryRecord::default()
        })
    }

    /// Whether the users of `topics` may depend on the ACL. Nothing links a group or a
    /// transactional id to a topic, so their ACLs concern all topics.
    pub fn concerns(&self, topics: &BTreeSet<Str>) -> bool {
        if self.resource_type != AclResourceType::Topic || self.resource_name == WILDCARD {
            return !topics.is_empty();
        }
        let first = topics.range(self.resource_name.clone()..).next();
        first.is_some_and(|topic| self.covers(topic))
    }

    /// Whether one client can match the principals and the hosts of both ACLs.
    pub fn shares_clients(&self, other: &Acl) -> bool {
        let address = |acl: &Acl| acl.host.parse().ok().map(|it: IpAddr| it.to_canonical());
        let shares_principal = self.principal == other.principal
            || self.principal == EVERYBODY
            || other.principal == EVERYBODY;
        let shares_host =
            self.host == WILDCARD || other.host == WILDCARD || address(self) == address(other);
        shares_principal && shares_host
    }

    /// Whether the pattern covers the resource of its type that has this name.
    pub fn covers(&self, name: &str) -> bool {
        match self.pattern_type {
            PatternType::Literal => self.resource_name == name || self.resource_name == WILDCARD,
            PatternType::Prefixed => name.starts_with(self.resource_name.as_str()),
        }
    }
}

/// `ALLOW User:alice from * to READ TOPIC:LITERAL:orders`, on one line whatever the texts hold.
impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} {} from {} to {} {}:{}:{}",
            self.permission,
            tarn_types::escape_text(&self.principal),
            tarn_types::escape_text(&self.host),
            self.operation,
            self.resource_type,
            self.pattern_type,
            tarn_types::escape_text(&self.resource_name)
        )
    }
}
