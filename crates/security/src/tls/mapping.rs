//! `ssl.principal.mapping.rules`: from a distinguished name to the name of a user. Not here: how a
//! certificate gives that name (`subject`).

use regex::Regex;

use crate::java_regex::{self, Occurrences};
use crate::{InvalidKey, Properties};

/// The name of the config.
pub const KEY: &str = "ssl.principal.mapping.rules";

/// The rules in their order; the first one that matches decides.
#[derive(Debug)]
pub(super) struct MappingRules(Vec<Rule>);

#[derive(Debug)]
enum Rule {
    /// The name as it is.
    Default,
    /// `RULE:pattern/replacement/[LU]`.
    Replace {
        /// The pattern, bound to both ends of the name.
        whole: Regex,
        pattern: Regex,
        replacement: String,
        change_case: fn(&str) -> String,
    },
}

impl MappingRules {
    pub(super) fn new(properties: &Properties) -> Result<MappingRules, InvalidKey> {
        let mut rest = properties.get(KEY).unwrap_or("DEFAULT");
        let mut rules = Vec::new();
        while !rest.is_empty() {
            let number = rules.len() + 1;
            let (rule, behind) = parse_rule(rest)
                .map_err(|reason| InvalidKey::new(KEY, format!("rule {number} {reason}")))?;
            rules.push(rule);
            rest = behind.trim_start();
        }
        Ok(MappingRules(rules))
    }

    /// The user; `None` when no rule matches.
    pub(super) fn user(&self, name: &str) -> Option<String> {
        self.0.iter().find_map(|rule| match rule {
            Rule::Default => Some(name.to_owned()),
            Rule::Replace {
                whole,
                pattern,
                replacement,
                change_case,
            } => whole.is_match(name).then(|| {
                change_case(&java_regex::replace(
                    pattern,
                    name,
                    replacement,
                    Occurrences::All,
                ))
            }),
        })
    }
}

/// The first rule of `text`, and what stands behind its comma.
fn parse_rule(text: &str) -> Result<(Rule, &str), &'static str> {
    const FORM: &str =
        "must be DEFAULT, or RULE:pattern/replacement/ optionally followed by L or U";
    const PATTERN: &str =
        "has an invalid pattern; look-around and back-references are not supported";
    let Some(text) = text.strip_prefix("RULE:") else {
        let (word, rest) = text.split_once(',').unwrap_or((text, ""));
        return (word.trim() == "DEFAULT")
            .then_some((Rule::Default, rest))
            .ok_or(FORM);
    };
    let (pattern, text) = until_slash(text).ok_or(FORM)?;
    let (replacement, text) = until_slash(text).ok_or(FORM)?;
    let (flag, rest) = text.split_once(',').unwrap_or((text, ""));
    let change_case = match flag.trim() {
        "" => str::to_owned,
        "L" => str::to_lowercase,
        "U" => str::to_uppercase,
        _ => return Err(FORM),
    };
    if replacement.contains("${") {
        return Err("uses a named group in its replacement; use the group's number, as in $1");
    }
    let rule = Rule::Replace {
        whole: java_regex::whole(pattern).map_err(|_| PATTERN)?,
        pattern: java_regex::partial(pattern).map_err(|_| PATTERN)?,
        replacement: replacement.to_owned(),
        change_case,
    };
    Ok((rule, rest))
}

/// Splits at the first slash that no backslash escapes.
fn until_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    text.split_once(|letter| {
        let ends = letter == '/' && !is_escaped;
        is_escaped = letter == '\\' && !is_escaped;
        ends
    })
}
