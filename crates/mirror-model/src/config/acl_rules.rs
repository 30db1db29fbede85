//! `mirror.acl.include`: which ACLs of the source are copied (docs/security.md). Not here:
//! how they are copied (`refresh/acls.rs`).

use std::fmt::Display;

use tarn_metadata::acl::{Acl, AclResourceType, Operation, Permission};

use super::patterns::Patterns;

/// The config that has the rules.
pub const ACL_INCLUDE: &str = "mirror.acl.include";
/// The config that switches the sync on and off.
pub const ACL_SYNC: &str = "mirror.acl.sync.enable";

/// Most rules of one mirror; each may have two expressions to compile.
const RULES_MAX: usize = 64;

/// `resourceType;resourceName;operation;permissionType;principal`; `None` = any.
#[derive(Debug)]
struct Rule {
    resource_type: Option<AclResourceType>,
    resource_name: Option<Patterns>,
    operation: Option<Operation>,
    permission: Option<Permission>,
    principal: Option<Patterns>,
}

/// What the rules say of one ACL; of several rules the greatest counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Selection {
    /// No rule matches.
    Unmatched,
    /// It gives power over this cluster, and the rules that match do not name its type.
    NeedsOwnRule,
    /// It is copied.
    Included,
}

/// A compiled list of rules.
#[derive(Debug)]
pub struct AclRules(Vec<Rule>);

impl AclRules {
    /// Compiles expressions: for threads that may block.
    pub fn new(list: &[String]) -> Result<AclRules, String> {
        if list.len() > RULES_MAX {
            return Err(format!("must have at most {RULES_MAX} rules"));
        }
        let rule = |text: &String| Rule::new(text).map_err(|why| format!("rule '{text}': {why}"));
        let written = list.iter().filter(|text| !text.trim().is_empty());
        written.map(rule).collect::<Result<_, _>>().map(AclRules)
    }

    /// Whether the rules include an ACL.
    pub fn select(&self, acl: &Acl) -> Selection {
        use AclResourceType::{Cluster, ClusterMirror};
        let matching = self.0.iter().filter(|rule| rule.matches(acl));
        let selections = matching.map(|rule| match (rule.resource_type, acl.resource_type) {
            (None, Cluster | ClusterMirror) => Selection::NeedsOwnRule,
            _ => Selection::Included,
        });
        selections.max().unwrap_or(Selection::Unmatched)
    }
}

/// The warning for rules that are joined by `||`, as in the newest revision of KIP-1279. Releases
/// have accepted some of them, as one rule with a regular expression.
pub fn joined_rules_warning(rules: &str) -> Option<String> {
    rules.contains("||").then(|| {
        format!(
            "'||' does not separate the rules of {ACL_INCLUDE}, so a rule after it copies no ACL. \
             Separate the rules with commas"
        )
    })
}

impl Rule {
    fn new(text: &str) -> Result<Rule, String> {
        let mut fields = text.splitn(5, ';').map(str::trim);
        let mut next = || fields.next().filter(|field| !matches!(*field, "" | "*"));
        let expression = |field: Option<&str>| {
            let compiled = field.map(|field| {
                let patterns = Patterns::new(&[field])?;
                patterns.check_for_any_name().map(|()| patterns)
            });
            compiled.transpose().map_err(|error| error.reason)
        };
        Ok(Rule {
            resource_type: one_of(AclResourceType::VALUES, next())?,
            resource_name: expression(next())?,
            operation: one_of(Operation::VALUES, next())?,
            permission: one_of(Permission::VALUES, next())?,
            principal: expression(next())?,
        })
    }

    fn matches(&self, acl: &Acl) -> bool {
        let fits =
            |wanted: &Option<Patterns>, text| wanted.as_ref().is_none_or(|p| p.matches(text));
        self.resource_type.is_none_or(|t| t == acl.resource_type)
            && self.operation.is_none_or(|o| o == acl.operation)
            && self.permission.is_none_or(|p| p == acl.permission)
            && fits(&self.resource_name, &acl.resource_name)
            && fits(&self.principal, &acl.principal)
    }
}

fn one_of<T: Copy + Display>(values: &[T], field: Option<&str>) -> Result<Option<T>, String> {
    let Some(field) = field.filter(|field| !field.eq_ignore_ascii_case("ANY")) else {
        return Ok(None);
    };
    let names: Vec<String> = values.iter().map(T::to_string).collect();
    match names
        .iter()
        .position(|name| name.eq_ignore_ascii_case(field))
    {
        Some(at) => Ok(Some(values[at])),
        None => Err(format!("'{field}' is not one of *, {}", names.join(", "))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_that_are_joined_by_bars_are_accepted_with_a_warning() {
        for (rule, is_joined) in [
            ("TOPIC;a;*;*;User:app||GROUP;g", true),
            ("TOPIC;a||GROUP", true),
            ("TOPIC;a|b;*;*;User:app|User:other", false),
        ] {
            assert!(AclRules::new(&[rule.to_owned()]).is_ok(), "{rule}");
            assert_eq!(joined_rules_warning(rule).is_some(), is_joined, "{rule}");
        }
    }

    #[test]
    fn a_rule_that_cannot_be_read_is_refused_with_what_is_allowed() {
        let refusal = |rule: &str| AclRules::new(&[rule.to_owned()]).unwrap_err();
        assert!(refusal("TOPICS").contains("'TOPICS' is not one of *, TOPIC, GROUP"));
        assert!(refusal("*;*;read;maybe").contains("DENY, ALLOW"));
        assert!(refusal("topic;a(").contains("unclosed group"));
        assert!(AclRules::new(&vec!["*".to_owned(); RULES_MAX]).is_ok());
        assert!(AclRules::new(&vec!["*".to_owned(); RULES_MAX + 1]).is_err());
    }
}
