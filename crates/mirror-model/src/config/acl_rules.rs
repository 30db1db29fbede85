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
/// The fields of a [`Rule`].
const FIELDS: usize = 5;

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

    /// Checks a list that is about to be stored.
    pub(super) fn check(list: &[String]) -> Result<(), String> {
        match list
            .iter()
            .find_map(|rule| Some((rule, foreign_syntax(rule)?)))
        {
            Some((rule, why)) => Err(format!("rule '{rule}': {why}")),
            None => AclRules::new(list).map(drop),
        }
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

/// Why a rule in the syntax of Kafka's trunk does not select what its author means. Such a rule is
/// rejected when it is written. [`AclRules::new`] still reads it, because releases have stored it.
pub fn foreign_syntax(rule: &str) -> Option<&'static str> {
    if rule.contains("||") {
        Some("'||' does not separate rules. Separate them with commas")
    } else if rule.split(';').count() > FIELDS {
        Some("a rule has at most five fields, and cannot select a host")
    } else {
        None
    }
}

impl Rule {
    fn new(text: &str) -> Result<Rule, String> {
        let mut fields = text.splitn(FIELDS, ';').map(str::trim);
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
    use crate::config::{MirrorConfig, validate};

    #[test]
    fn a_rule_of_kafkas_trunk_is_rejected_but_a_stored_one_is_read() {
        for (rule, reason) in [
            ("TOPIC;a;*;*;User:app||GROUP;g", "with commas"),
            ("TOPIC;a||GROUP", "with commas"),
            ("TOPIC;a;READ;ALLOW;User:app;.*", "cannot select a host"),
        ] {
            let error = validate("acls.include", rule).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
            let stored = MirrorConfig::new([(ACL_INCLUDE, rule)]);
            assert_eq!(stored.acl_rules().unwrap(), [rule]);
            assert!(AclRules::new(&[rule.to_owned()]).is_ok(), "{rule}");
            assert_eq!(stored.unusable(), [ACL_INCLUDE]);
        }
        validate(ACL_INCLUDE, "TOPIC;a|b;*;*;User:app|User:other").unwrap();
    }

    #[test]
    fn a_rule_that_cannot_be_read_is_refused_with_what_is_allowed() {
        let refusal = |rule: &str| AclRules::new(&[rule.to_owned()]).unwrap_err();
        assert!(refusal("TOPICS").contains("'TOPICS' is not one of *, TOPIC, GROUP"));
        assert!(refusal("*;*;read;maybe").contains("DENY, ALLOW"));
        assert!(refusal("topic;a(").contains("unclosed group"));
        assert!(AclRules::new(&vec!["*".to_owned(); RULES_MAX]).is_ok());
        let too_many = AclRules::new(&vec!["*".to_owned(); RULES_MAX + 1]);
        assert_eq!(too_many.unwrap_err(), "must have at most 64 rules");
    }
}
