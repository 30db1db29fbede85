//! Java's regular expressions and replacements, as the rules that map principals use them.

use regex::{Captures, Regex};

/// Which matches are replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Occurrences {
    First,
    All,
}

/// Compiles `pattern` so that it matches anywhere in a text.
pub(crate) fn partial(pattern: &str) -> Result<Regex, regex::Error> {
    Regex::new(&from_java(pattern))
}

/// Compiles `pattern` so that it matches only a whole text.
pub(crate) fn whole(pattern: &str) -> Result<Regex, regex::Error> {
    Regex::new(&format!(r"\A(?:{})\z", from_java(pattern)))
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

/// Whether Java accepts `replacement`: each `$` names a group, and each `\` escapes something.
pub(crate) fn is_valid_replacement(pattern: &Regex, replacement: &str) -> bool {
    let is_group = |digit: u32| (digit as usize) < pattern.captures_len();
    let mut letters = replacement.chars();
    while let Some(letter) = letters.next() {
        let is_valid = match letter {
            '\\' => letters.next().is_some(),
            '$' => letters
                .next()
                .and_then(|it| it.to_digit(10))
                .is_some_and(is_group),
            _ => true,
        };
        if !is_valid {
            return false;
        }
    }
    true
}

/// As Java's `replaceFirst` or `replaceAll`, which also replaces an empty match right after another
/// match.
pub(crate) fn replace(
    pattern: &Regex,
    name: &str,
    replacement: &str,
    occurrences: Occurrences,
) -> String {
    let (mut out, mut copied, mut from) = (String::new(), 0, 0);
    while let Some(groups) = pattern.captures_at(name, from) {
        let found = groups.get_match();
        out.push_str(&name[copied..found.start()]);
        expand(&groups, replacement, &mut out);
        (copied, from) = (found.end(), found.end());
        if occurrences == Occurrences::First {
            break;
        }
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
