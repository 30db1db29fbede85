//! `ssl.principal.mapping.rules`: from a distinguished name to the name of a user. Not here: how a
//! certificate gives that name (`subject`).

use regex::{Captures, Regex};

use crate::{InvalidKey, Properties};

const KEY: &str = "ssl.principal.mapping.rules";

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
            } => whole
                .is_match(name)
                .then(|| change_case(&replace_all(pattern, name, replacement))),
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
    let pattern = from_java(pattern);
    let rule = Rule::Replace {
        whole: Regex::new(&format!(r"\A(?:{pattern})\z")).map_err(|_| PATTERN)?,
        pattern: Regex::new(&pattern).map_err(|_| PATTERN)?,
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

/// Respells the escapes that mean something else here: Java's classes hold ASCII only.
fn from_java(pattern: &str) -> String {
    let mut out = String::new();
    let mut letters = pattern.chars();
    while let Some(letter) = letters.next() {
        match (letter == '\\').then(|| letters.next()).flatten() {
            None => out.push(letter),
            Some('d') => out.push_str("[[:digit:]]"),
            Some('D') => out.push_str("[[:^digit:]]"),
            Some('s') => out.push_str("[[:space:]]"),
            Some('S') => out.push_str("[[:^space:]]"),
            Some('w') => out.push_str("[[:word:]]"),
            Some('W') => out.push_str("[[:^word:]]"),
            Some(plain @ ('<' | '>')) => out.push(plain),
            Some(other) => out.extend(['\\', other]),
        }
    }
    out
}

/// As Java's `replaceAll`, which also replaces an empty match right behind another match.
fn replace_all(pattern: &Regex, name: &str, replacement: &str) -> String {
    let (mut out, mut copied, mut from) = (String::new(), 0, 0);
    while let Some(groups) = pattern.captures_at(name, from) {
        let found = groups.get_match();
        out.push_str(&name[copied..found.start()]);
        expand(&groups, replacement, &mut out);
        (copied, from) = (found.end(), found.end());
        if found.is_empty() {
            let Some(next) = name[from..].chars().next() else {
                break;
            };
            from += next.len_utf8();
        }
    }
    out + &name[copied..]
}

/// `$N` takes as many digits as still name a group; where none does, it stays as it is.
fn expand(groups: &Captures<'_>, replacement: &str, out: &mut String) {
    let mut letters = replacement.chars().peekable();
    while let Some(letter) = letters.next() {
        let mut group = None;
        while letter == '$'
            && let Some(digit) = letters.peek().and_then(|next| next.to_digit(10))
            && let longer = group.unwrap_or(0) * 10 + digit as usize
            && longer < groups.len()
        {
            group = Some(longer);
            letters.next();
        }
        match group {
            Some(group) => out.push_str(groups.get(group).map_or("", |found| found.as_str())),
            None if letter == '\\' => out.extend(letters.next()),
            None => out.push(letter),
        }
    }
}
