//! The filters of DescribeAcls and DeleteAcls: which ACLs they select. Not here: what ACLs allow.

use tarn_metadata::acl::InvalidAcl;

use super::{Acl, AclResourceType, Operation, PatternType, Permission};

/// The number that selects every value, in each field of a filter.
pub const ANY: i8 = 1;
/// The pattern type that selects all patterns that cover a name.
pub const MATCH: i8 = 2;

/// A filter as messages have it, unchecked. The fields are those of [`Acl`]; `None` = any.
#[derive(Clone, Copy, Debug)]
#[expect(missing_docs)]
pub struct FilterFields<'a> {
    pub resource_type: i8,
    pub resource_name: Option<&'a str>,
    pub pattern_type: i8,
    pub principal: Option<&'a str>,
    pub host: Option<&'a str>,
    pub operation: i8,
    pub permission: i8,
}

/// A selection of ACLs.
#[derive(Clone, Debug)]
pub struct AclFilter {
    resource_type: Option<AclResourceType>,
    resource_name: Option<String>,
    /// The name is that of a resource, not that of a pattern.
    covering: bool,
    pattern_type: Option<PatternType>,
    principal: Option<String>,
    host: Option<String>,
    operation: Option<Operation>,
    permission: Option<Permission>,
}

impl AclFilter {
    /// Checks the numbers.
    pub fn new(fields: FilterFields<'_>) -> Result<AclFilter, InvalidAcl> {
        fn one<T, E>(code: i8, read: fn(i8) -> Result<T, E>) -> Result<Option<T>, E> {
            (code != ANY).then(|| read(code)).transpose()
        }
        let covering = fields.pattern_type == MATCH;
        let pattern_type = if covering { ANY } else { fields.pattern_type };
        Ok(AclFilter {
            resource_type: one(fields.resource_type, AclResourceType::from_code)?,
            resource_name: fields.resource_name.map(str::to_owned),
            covering,
            pattern_type: one(pattern_type, PatternType::from_code)?,
            principal: fields.principal.map(str::to_owned),
            host: fields.host.map(str::to_owned),
            operation: one(fields.operation, Operation::from_code)?,
            permission: one(fields.permission, Permission::from_code)?,
        })
    }

    /// Whether it selects this ACL.
    pub fn matches(&self, acl: &Acl) -> bool {
        let has_type = match self.resource_type {
            Some(kind) => kind == acl.resource_type,
            // A stock client refuses a whole answer that has a type which it does not know.
            None => acl.resource_type != AclResourceType::ClusterMirror,
        };
        let has_name = |name: &str| match self.covering {
            true => acl.covers(name),
            false => acl.resource_name == name,
        };
        has_type
            && self.resource_name.as_deref().is_none_or(has_name)
            && self.pattern_type.is_none_or(|it| it == acl.pattern_type)
            && self
                .principal
                .as_deref()
                .is_none_or(|it| it == acl.principal)
            && self.host.as_deref().is_none_or(|it| it == acl.host)
            && self.operation.is_none_or(|it| it == acl.operation)
            && self.permission.is_none_or(|it| it == acl.permission)
    }
}
