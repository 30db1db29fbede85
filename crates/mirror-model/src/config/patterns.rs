//! Lists of names and regular expressions: how operators name topics. A name matches if it equals
//! an entry or if an entry, as a regular expression, matches the whole name.

use std::collections::HashSet;

use regex::bytes::{RegexSet, RegexSetBuilder};
use regex_syntax::ast::{self, Ast};
use regex_syntax::hir::translate::TranslatorBuilder;
use regex_syntax::hir::{Class, Hir, HirKind};

use super::look_around::{Condition, LOOK_AROUNDS_MAX, Masked};
use super::unicode;

/// Longest single pattern, in bytes.
pub const PATTERN_LEN_MAX: usize = 4 * 1024;

/// Most patterns of one list. Only a request can reach this and the next two limits, because a
/// config is a single string of the protocol.
pub const PATTERNS_MAX: usize = 10_000;

/// Most bytes of one list, names and expressions together.
pub const LIST_LEN_MAX: usize = 1 << 20;

/// Most bytes of all expressions of one list together; plain names are none. With
/// `COMPILED_SIZE_MAX` it bounds the time to compile a list: tens of milliseconds, so that a list
/// with expressions is compiled where a thread may block (`compiled.rs`).
pub const EXPRESSIONS_LEN_MAX: usize = 64 * 1024;

/// Largest compiled form of all patterns of one list together, in bytes.
const COMPILED_SIZE_MAX: usize = 1 << 20;

/// Memory of a list for the states met while matching, in bytes.
const MATCHING_SIZE_MAX: usize = 1 << 20;

/// Why a pattern cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Invalid topic pattern '{pattern}': {reason}")]
pub struct PatternError {
    /// The pattern as written.
    pub pattern: String,
    /// What is wrong.
    pub reason: String,
}

/// A compiled list. Plain names cost no automaton, all others share one.
#[derive(Clone, Debug, Default)]
pub struct Patterns {
    names: HashSet<String>,
    /// Plain names with dots, which as patterns match any character there (Kafka's tools agree).
    dotted: Vec<String>,
    expressions: Option<Expressions>,
    /// The first entry that is correct for ASCII names only.
    ascii_only: Option<String>,
}

/// The entries of a list that are regular expressions.
#[derive(Clone, Debug)]
struct Expressions {
    set: RegexSet,
    /// A name matches if all of one of these holds: a member of the set is found in it, or is not.
    alternatives: Vec<Vec<(usize, bool)>>,
}

fn fail(pattern: &str, reason: &str) -> PatternError {
    PatternError {
        pattern: pattern.to_owned(),
        reason: reason.to_owned(),
    }
}

/// A name of letters, digits, `.`, `_` and `-`: as a regular expression only its dots mean
/// something else.
fn is_plain(pattern: &str) -> bool {
    pattern.bytes().all(is_name_byte)
}

fn is_name_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-')
}

/// Whether every match of the pattern needs a character that no topic name has. False for an
/// invalid pattern, which has its own error.
pub fn matches_no_topic(pattern: &str) -> bool {
    if is_plain(pattern) {
        return false;
    }
    let masked = Masked::new(pattern);
    let parsed = regex_syntax::parse(&masked.without_looks());
    parsed.is_ok_and(|expression| !fits_a_name(&expression))
}

fn fits_a_name(expression: &Hir) -> bool {
    let mut name_bytes = (0..=u8::MAX).filter(|byte| is_name_byte(*byte));
    match expression.kind() {
        HirKind::Empty | HirKind::Look(_) => true,
        HirKind::Literal(literal) => literal.0.iter().copied().all(is_name_byte),
        HirKind::Class(Class::Unicode(class)) => name_bytes.map(char::from).any(|member| {
            let mut ranges = class.iter();
            ranges.any(|range| (range.start()..=range.end()).contains(&member))
        }),
        HirKind::Class(Class::Bytes(class)) => name_bytes.any(|member| {
            let mut ranges = class.iter();
            ranges.any(|range| (range.start()..=range.end()).contains(&member))
        }),
        HirKind::Repetition(repetition) => repetition.min == 0 || fits_a_name(&repetition.sub),
        HirKind::Capture(capture) => fits_a_name(&capture.sub),
        HirKind::Concat(parts) => parts.iter().all(fits_a_name),
        HirKind::Alternation(choices) => choices.iter().any(fits_a_name),
    }
}

/// A dot that matches only a dot.
const DOT: &str = "[.]";

/// The entry that matches this name of a topic and no other.
pub fn exactly(name: &str) -> String {
    name.replace('.', DOT)
}

fn is_exact(pattern: &str) -> bool {
    pattern
        .split(DOT)
        .all(|part| is_plain(part) && !part.contains('.'))
}

/// An entry of a list that matches only `name`, which unlike a topic's may have any character.
pub fn escaped(name: &str) -> String {
    let escape = |c: char| match c {
        _ if c.is_ascii_alphanumeric() || "-_".contains(c) => c.to_string(),
        '.' => DOT.to_owned(),
        _ => format!("\\x{{{:X}}}", u32::from(c)),
    };
    name.chars().map(escape).collect()
}

impl Patterns {
    /// Compiles a list; empty parts are dropped.
    pub fn new<S: AsRef<str>>(list: &[S]) -> Result<Patterns, PatternError> {
        if list.len() > PATTERNS_MAX {
            let reason = format!("more than {PATTERNS_MAX} patterns in one list");
            return Err(fail("…", &reason));
        }
        let bytes: usize = list.iter().map(|s| s.as_ref().len()).sum();
        if bytes > LIST_LEN_MAX {
            let reason = format!("the list has {bytes} bytes, more than {LIST_LEN_MAX}");
            return Err(fail("…", &reason));
        }
        let mut patterns = Patterns::default();
        let mut exact = Vec::new();
        let (mut alternatives, mut bytes) = (Vec::new(), 0);
        for pattern in list.iter().map(|s| s.as_ref().trim()) {
            if pattern.is_empty() {
                continue;
            }
            if pattern.len() > PATTERN_LEN_MAX {
                let start: String = pattern.chars().take(40).collect();
                return Err(fail(
                    &start,
                    &format!("longer than {PATTERN_LEN_MAX} bytes"),
                ));
            }
            if !patterns.names.insert(pattern.to_owned()) {
                continue;
            }
            match is_plain(pattern) {
                true if pattern.contains('.') => patterns.dotted.push(pattern.to_owned()),
                true => {}
                false if is_exact(pattern) => exact.push(pattern.replace(DOT, ".")),
                false => {
                    bytes += pattern.len();
                    alternatives.push(pattern);
                }
            }
        }
        if bytes > EXPRESSIONS_LEN_MAX {
            let reason = format!(
                "the expressions of the list have {bytes} bytes, more than {EXPRESSIONS_LEN_MAX}"
            );
            return Err(fail(alternatives[0], &reason));
        }
        patterns.names.extend(exact);
        let mut reduced = Vec::new();
        for pattern in alternatives {
            let ascii = unicode::reduce(pattern);
            if ascii.is_ascii_only && patterns.ascii_only.is_none() {
                patterns.ascii_only = Some(pattern.to_owned());
            }
            reduced.push((pattern, ascii.text));
        }
        patterns.expressions = compile(&reduced)?;
        Ok(patterns)
    }

    /// Fails if the list could mismatch a non-ASCII name, as groups and principals can have.
    pub(crate) fn check_for_any_name(&self) -> Result<(), PatternError> {
        match &self.ascii_only {
            Some(pattern) => Err(fail(pattern, "Unicode classes work only for topic names")),
            None => Ok(()),
        }
    }

    /// Whether nothing can match.
    pub fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// Whether nothing needs to be compiled for this list, however long it is.
    pub fn are_plain<S: AsRef<str>>(list: &[S]) -> bool {
        list.iter().all(|s| is_plain(s.as_ref().trim()))
    }

    /// Whether an entry other than the name itself matches it.
    pub fn match_besides(&self, name: &str) -> bool {
        self.matches_dotted(name, |pattern| pattern != name) || self.matches_expression(name)
    }

    /// Whether the name equals an entry or is matched as a whole.
    pub fn matches(&self, name: &str) -> bool {
        self.names.contains(name)
            || self.matches_dotted(name, |_| true)
            || self.matches_expression(name)
    }

    fn matches_dotted(&self, name: &str, counts: impl Fn(&str) -> bool) -> bool {
        let dots_match = |pattern: &&String| {
            let mut pairs = pattern.bytes().zip(name.bytes());
            pattern.len() == name.len() && pairs.all(|(p, n)| p == b'.' || p == n)
        };
        self.dotted
            .iter()
            .filter(dots_match)
            .any(|pattern| counts(pattern))
    }

    fn matches_expression(&self, name: &str) -> bool {
        let Some(Expressions { set, alternatives }) = &self.expressions else {
            return false;
        };
        let found = set.matches(name.as_bytes());
        let holds = |&(member, wanted): &(usize, bool)| found.matched(member) == wanted;
        alternatives.iter().any(|all| all.iter().all(holds))
    }
}

/// Refuses what is no regular expression by itself, without compiling it.
fn read(pattern: &str) -> Result<Ast, String> {
    use ast::ErrorKind::{ClassUnclosed, GroupUnclosed};
    let at = |span: &ast::Span| span.start.offset + 1;
    let ast = ast::parse::Parser::new().parse(pattern);
    let ast = ast.map_err(|error| match error.kind() {
        // Nobody can tell where the bracket is missing.
        kind @ (ClassUnclosed | GroupUnclosed) => kind.to_string(),
        kind => format!("{kind} at position {}", at(error.span())),
    })?;
    let mut translator = TranslatorBuilder::new().unicode(false).utf8(false).build();
    match translator.translate(pattern, &ast) {
        Ok(_) => Ok(ast),
        Err(error) => Err(format!("{} at position {}", error.kind(), at(error.span()))),
    }
}

/// The ways in which a name can match one of the patterns. Those without look-around are one way.
fn conditions(patterns: &[Expression<'_>]) -> Result<Vec<Vec<Condition>>, PatternError> {
    let (mut alternatives, mut ordinary, mut looks) = (Vec::new(), Vec::new(), 0);
    for (written, pattern) in patterns {
        let bad = |reason: String| fail(written, &reason);
        let masked = Masked::new(pattern);
        looks += masked.looks.len();
        if looks > LOOK_AROUNDS_MAX {
            return Err(bad(format!(
                "more than {LOOK_AROUNDS_MAX} look-arounds in one list"
            )));
        }
        let ast = read(&masked.text).map_err(bad)?;
        match masked.looks.is_empty() {
            true => ordinary.push(pattern.as_str()),
            false => alternatives.push(masked.conditions(&ast).map_err(bad)?),
        }
    }
    if !ordinary.is_empty() {
        alternatives.push(vec![(
            format!("^(?:(?:{}))$", ordinary.join(")|(?:")),
            true,
        )]);
    }
    Ok(alternatives)
}

/// An entry as it was written, and reduced to ASCII.
type Expression<'a> = (&'a str, String);

/// One automaton for all patterns, so that they share one size. As Java reads them: classes such as
/// `\w` mean ASCII, which is all that topic names have.
fn compile(patterns: &[Expression<'_>]) -> Result<Option<Expressions>, PatternError> {
    let Some((first, _)) = patterns.first() else {
        return Ok(None);
    };
    let mut members = Vec::new();
    let mut enter = |(expression, wanted): Condition| {
        members.push(expression);
        (members.len() - 1, wanted)
    };
    let entered = |all: Vec<Condition>| all.into_iter().map(&mut enter).collect();
    let alternatives = conditions(patterns)?.into_iter().map(entered).collect();
    RegexSetBuilder::new(members)
        .unicode(false)
        .size_limit(COMPILED_SIZE_MAX)
        .dfa_size_limit(MATCHING_SIZE_MAX)
        .build()
        .map(|set| Some(Expressions { set, alternatives }))
        .map_err(|error| {
            let reason = match error {
                regex::Error::CompiledTooBig(_) => format!(
                    "the {} patterns of the list are larger than {COMPILED_SIZE_MAX} bytes when \
                     compiled together",
                    patterns.len()
                ),
                error => last_line(&error.to_string()),
            };
            fail(first, &reason)
        })
}

/// The reason in a regex error, without the drawing above it.
fn last_line(text: &str) -> String {
    text.lines()
        .last()
        .unwrap_or(text)
        .trim()
        .trim_start_matches("error: ")
        .to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_the_whole_name_or_equals_it() {
        let p = Patterns::new(&["orders-.*", "foo|bar", " a.b "]).unwrap();
        for yes in ["orders-", "orders-eu", "foo", "bar", "a.b", "axb"] {
            assert!(p.matches(yes), "{yes}");
        }
        for no in ["xorders-eu", "foobar", "fo", ""] {
            assert!(!p.matches(no), "{no}");
        }
    }

    #[test]
    fn what_only_java_can_match_is_refused_with_its_position() {
        for (pattern, reason) in [
            ("((?!tmp).)*", "position 2 is inside a group"),
            ("(?!a).*|b", "position 1 is inside a group"),
            ("(?!a)?b", "position 1 is inside a group"),
            ("(?!a(?=b)).*", "position 5 is inside a group"),
            (
                ".*-(?!tmp).*",
                "position 4 has text of varying length before",
            ),
            ("a(?<!b).*", "position 2 has text of varying length after"),
            (
                r"(?!b)(a)\1",
                "backreferences are not supported at position 9",
            ),
            (r"a\Qb\E", "at position 2"),
            ("(?>a)", "at position 3"),
            (
                &"(?!a)".repeat(LOOK_AROUNDS_MAX + 1),
                "more than 64 look-arounds",
            ),
        ] {
            let error = Patterns::new(&[pattern]).unwrap_err();
            assert!(error.reason.contains(reason), "{error}");
        }
    }

    #[test]
    fn a_look_around_holds_for_its_own_pattern_only() {
        let p = Patterns::new(&["(?!a).x", ".y(?<!by)", "a+"]).unwrap();
        let names = ["ax", "bx", "ay", "by", "aa"];
        assert_eq!(
            names.map(|it| p.matches(it)),
            [false, true, true, false, true]
        );
    }

    #[test]
    fn a_pattern_that_needs_a_character_of_no_topic_name_is_recognized() {
        for pattern in [
            "orders.*\npayments.*",
            "orders.* payments.*",
            "orders | payments",
            "\u{201c}orders.*\u{201d}",
            "'orders'",
            "orders;payments",
            r"orders\s+payments",
            r"orders\\.eu",
            "(?!_).* orders",
        ] {
            assert!(matches_no_topic(pattern), "{pattern}");
        }
        for pattern in [
            "",
            "orders.eu",
            "^orders-[0-9]+$",
            "orders|a b",
            "orders ?",
            "(?x) orders .*",
            "[^ ]+",
            r"\p{L}+",
            r"(?-u)\w",
            "(?!a b).*",
            "a (",
        ] {
            assert!(!matches_no_topic(pattern), "{pattern}");
        }
    }

    #[test]
    fn bad_patterns_say_why() {
        let e = Patterns::new(&["a("]).unwrap_err();
        assert_eq!(e.pattern, "a(");
        assert!(
            e.to_string().starts_with("Invalid topic pattern 'a(': "),
            "{e}"
        );
        assert!(!e.reason.contains('\n'));
        assert!(
            Patterns::new(&["(a{1000}){1000}"]).is_err(),
            "a compiled form has a limit"
        );
    }

    /// All patterns of a list share one size, so that a list costs what one pattern may cost, in
    /// memory and in time.
    #[test]
    fn a_list_has_one_size_for_all_its_patterns() {
        let bombs: Vec<String> = (0..200).map(|n| format!("a{n}\\w{{400}}")).collect();
        let started = std::time::Instant::now();
        let error = Patterns::new(&bombs).unwrap_err();
        assert!(error.reason.contains("compiled together"), "{error}");
        assert!(started.elapsed().as_secs() < 2, "{:?}", started.elapsed());
        let started = std::time::Instant::now();
        // What people write: many names, and expressions over ASCII.
        let mut usual: Vec<String> = (0..5_000).map(|n| format!("team.topic-{n}")).collect();
        usual.extend((0..200).map(|n| format!("team-{n}\\.\\w+")));
        let patterns = Patterns::new(&usual).unwrap();
        for yes in ["team.topic-77", "team-topic-77", "team-3.orders"] {
            assert!(patterns.matches(yes), "{yes}");
        }
        assert!(!patterns.matches("team-3xorders") && !patterns.matches("team.topic-5000"));
        assert!(started.elapsed().as_secs() < 2, "{:?}", started.elapsed());
    }

    /// F-6: what is large is refused before anything is compiled; Unicode classes are not what
    /// names are made of.
    #[test]
    fn what_would_take_long_to_compile_is_refused_by_its_length() {
        let started = std::time::Instant::now();
        let huge: Vec<String> = (0..10_000)
            .map(|n| format!("{n}{}", "\\w".repeat(2_000)))
            .collect();
        let reason = Patterns::new(&huge).unwrap_err().reason;
        assert!(reason.contains("more than 1048576"), "{reason}");
        let reason = Patterns::new(&huge[..20]).unwrap_err().reason;
        assert!(
            reason.contains("the expressions of the list have 80030 bytes"),
            "{reason}"
        );
        let reason = Patterns::new(&vec!["a"; PATTERNS_MAX + 1])
            .unwrap_err()
            .reason;
        assert_eq!(reason, "more than 10000 patterns in one list");
        let reason = Patterns::new(&["a".repeat(PATTERN_LEN_MAX + 1)])
            .unwrap_err()
            .reason;
        assert_eq!(reason, "longer than 4096 bytes");
        let unicode = ["(?u)\\w", "a(?iu:b)*", "(?u:\\pL{3})"];
        for pattern in unicode {
            Patterns::new(&[pattern.repeat(300)]).unwrap();
        }
        Patterns::new(&["(?-u)\\w", "(?i:b)*", "\\(?u"]).unwrap();
        assert!(
            started.elapsed().as_millis() < 900,
            "{:?}",
            started.elapsed()
        );
    }

    #[test]
    fn an_entry_that_is_the_name_itself_can_be_left_out_of_a_match() {
        let p = Patterns::new(&["a.b", "cd", "x.*"]).unwrap();
        assert!(p.matches("a.b") && !p.match_besides("a.b") && !p.match_besides("cd"));
        assert!(p.match_besides("axb") && p.match_besides("xy"));
    }

    #[test]
    fn patterns_do_not_reach_into_each_other() {
        assert!(Patterns::new(&["a)|(?:b", "c*"]).is_err());
        let p = Patterns::new(&["(?i)ab*", "cd*"]).unwrap();
        assert!(p.matches("ABB") && p.matches("cdd") && !p.matches("CDD"));
    }
}
