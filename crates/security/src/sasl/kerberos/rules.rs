//! `sasl.kerberos.principal.to.local.rules`: maps a Kerberos principal to a user name.

use regex::Regex;

use crate::java_regex::{self, Occurrences};
use crate::sasl::keys;
use crate::{InvalidKey, Properties};

/// The name of the config.
pub const KEY: &str = "sasl.kerberos.principal.to.local.rules";
const FORM: &str = "must be DEFAULT or RULE:[COUNT:FORMAT](PATTERN)s/FROM/TO/, where the last two \
    parts are optional, and g, /L or /U may follow; a rule cannot contain a comma";
const PATTERN: &str = "has an invalid pattern; look-around and back-references are not supported";

/// The rules in their order; the first one that matches decides.
#[derive(Debug)]
pub struct KerberosRules {
    default_realm: String,
    rules: Vec<Rule>,
}

#[derive(Debug)]
enum Rule {
    /// The first component of a principal of the default realm.
    Default,
    Custom(CustomRule),
}

#[derive(Debug)]
struct CustomRule {
    components: usize,
    format: Vec<Piece>,
    /// Must match the whole formatted name.
    filter: Option<Regex>,
    substitution: Option<(Regex, String, Occurrences)>,
    change_case: fn(&str) -> String,
}

#[derive(Debug)]
enum Piece {
    Text(String),
    /// 0 is the realm.
    Component(usize),
}

/// Why a principal has no user name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unmapped {
    /// It is not `NAME@REALM` or `NAME/INSTANCE@REALM`.
    #[error("it must have one or two components and a realm")]
    Malformed,
    /// No rule matches it.
    #[error("no rule of {KEY} matches it")]
    NoRule,
    /// The first rule that matches returns a name with `/` or `@`.
    #[error("a rule of {KEY} returns a name that contains / or @")]
    NotSimple,
}

impl KerberosRules {
    /// Parses the config in `properties`.
    pub fn new(properties: &Properties, default_realm: &str) -> Result<KerberosRules, InvalidKey> {
        let mut texts = keys::list(properties, KEY);
        if properties.raw(KEY).is_none() {
            texts.push("DEFAULT".to_owned());
        }
        let parse = |(number, text): (usize, &String)| {
            parse_rule(text).map_err(|why| InvalidKey::new(KEY, format!("rule {number} {why}")))
        };
        Ok(KerberosRules {
            default_realm: default_realm.to_owned(),
            rules: (1..).zip(&texts).map(parse).collect::<Result<_, _>>()?,
        })
    }

    /// The user name of `principal`.
    pub fn user(&self, principal: &str) -> Result<String, Unmapped> {
        let (name, realm) = principal.split_once('@').ok_or(Unmapped::Malformed)?;
        let parts = Vec::from_iter(std::iter::once(realm).chain(name.split('/')));
        if parts.len() > 3 || realm.contains(['/', '@']) {
            return Err(Unmapped::Malformed);
        }
        let apply = |rule: &Rule| match rule {
            Rule::Default => (realm == self.default_realm).then(|| parts[1].to_owned()),
            Rule::Custom(rule) => rule.apply(&parts),
        };
        match self.rules.iter().find_map(apply) {
            None => Err(Unmapped::NoRule),
            Some(user) if user.contains(['/', '@']) => Err(Unmapped::NotSimple),
            Some(user) => Ok(user),
        }
    }
}

impl CustomRule {
    /// `parts` has the realm and then the components.
    fn apply(&self, parts: &[&str]) -> Option<String> {
        if parts.len() - 1 != self.components {
            return None;
        }
        let mut name = String::from_iter(self.format.iter().map(|piece| match piece {
            Piece::Text(text) => text.as_str(),
            Piece::Component(index) => parts[*index],
        }));
        if self.filter.as_ref().is_some_and(|it| !it.is_match(&name)) {
            return None;
        }
        if let Some((from, to, occurrences)) = &self.substitution {
            name = java_regex::replace(from, &name, to, *occurrences);
        }
        Some((self.change_case)(&name))
    }
}

fn parse_rule(text: &str) -> Result<Rule, &'static str> {
    if text == "DEFAULT" {
        return Ok(Rule::Default);
    }
    let rest = text.strip_prefix("RULE:[").ok_or(FORM)?;
    let (head, mut rest) = rest.split_once(']').ok_or(FORM)?;
    let (components, format) = head.split_once(':').ok_or(FORM)?;
    let components = components.parse().map_err(|_| FORM)?;
    let (mut filter, mut substitution) = (None, None);
    if let Some(after) = rest.strip_prefix('(') {
        let (pattern, after) = after.split_once(')').ok_or(FORM)?;
        filter = Some(java_regex::whole(pattern).map_err(|_| PATTERN)?);
        rest = after;
    }
    if let Some(after) = rest.strip_prefix("s/") {
        let (from, after) = after.split_once('/').ok_or(FORM)?;
        let (to, after) = after.split_once('/').ok_or(FORM)?;
        let from = java_regex::partial(from).map_err(|_| PATTERN)?;
        if !java_regex::is_valid_replacement(&from, to) {
            return Err("has a replacement with a $ that is not followed by a group's number");
        }
        let (occurrences, after) = match after.strip_prefix('g') {
            Some(after) => (Occurrences::All, after),
            None => (Occurrences::First, after),
        };
        substitution = Some((from, to.to_owned(), occurrences));
        rest = after;
    }
    let change_case = match rest.strip_prefix('/').unwrap_or(rest) {
        "" => str::to_owned,
        "L" => str::to_lowercase,
        "U" => str::to_uppercase,
        _ => return Err(FORM),
    };
    Ok(Rule::Custom(CustomRule {
        components,
        format: parse_format(format, components)?,
        filter,
        substitution,
        change_case,
    }))
}

fn parse_format(format: &str, components: usize) -> Result<Vec<Piece>, &'static str> {
    let mut texts = format.split('$');
    let mut pieces = Vec::from_iter(texts.next().map(|text| Piece::Text(text.to_owned())));
    for text in texts {
        let rest = text.trim_start_matches(|it: char| it.is_ascii_digit());
        let index = text[..text.len() - rest.len()].parse().ok();
        let index = index.filter(|index| *index <= components);
        let index = index.ok_or("has a format with a $ that is not followed by 0 to COUNT")?;
        pieces.extend([Piece::Component(index), Piece::Text(rest.to_owned())]);
    }
    Ok(pieces)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn rules(text: &str) -> Result<KerberosRules, InvalidKey> {
        KerberosRules::new(&Properties::from_iter([(KEY, text)]), "A.COM")
    }

    #[test]
    fn the_default_rule_accepts_only_the_default_realm() {
        let rules = KerberosRules::new(&Properties::default(), "A.COM").unwrap();
        assert_eq!(rules.user("Alice/host@A.COM").unwrap(), "Alice");
        assert_eq!(rules.user("alice@B.COM"), Err(Unmapped::NoRule));
        assert_eq!(rules.user(r"a\@b@A.COM"), Err(Unmapped::Malformed));
        assert_eq!(rules.user("a/b/c@A.COM"), Err(Unmapped::Malformed));
    }

    #[test]
    fn a_rule_that_cannot_be_applied_is_rejected_with_its_number() {
        for rule in [
            "default",
            "RULE:[:$1]",
            "RULE:[1:$2]",
            "RULE:[1:$x]",
            "RULE:[1:$1]((?=a).*)",
            "RULE:[1:$1](a{1,2})",
            "RULE:[1:$1]s/a/$1/",
            "RULE:[1:$1]s/a/b",
            "RULE:[1:$1]/X",
        ] {
            let error = rules(&format!("DEFAULT, {rule}")).unwrap_err();
            assert!(error.reason.starts_with("rule 2 "), "{rule}: {error}");
        }
    }

    proptest! {
        #[test]
        fn any_rule_gives_an_error_or_simple_names(
            head in r"RULE:\[[0-3]:[$0-3a@é]{0,5}\](\([a.*|@]{0,4}\))?",
            tail in r"(s/[a.*()é]{0,4}/[$1\\a@]{0,3}/g?)?/?L?",
            principal in "[aé/@]{0,7}",
        ) {
            let user = rules(&(head + &tail)).ok().and_then(|rules| rules.user(&principal).ok());
            prop_assert!(user.is_none_or(|user| !user.contains(['/', '@'])));
        }
    }
}
