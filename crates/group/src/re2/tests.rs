//! Expressions are accepted and matched as by RE2/J.

use std::fmt::Write;
use std::process::Command;

use proptest::prelude::*;
use proptest::sample::select;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;

use super::*;

/// Checks that `pattern` matches the first name and not the second.
#[track_caller]
fn check(pattern: &str, matching: &str, other: &str) {
    for alphabet in [Alphabet::Unicode, Alphabet::Ascii] {
        let expression = Re2::new(pattern, alphabet).expect(pattern);
        for (name, expected) in [(matching, true), (other, false)] {
            if alphabet == Alphabet::Unicode || name.is_ascii() {
                assert_eq!(expression.matches(name), expected, "{pattern} on {name}");
            }
        }
    }
}

#[test]
fn syntax_that_the_regex_crate_lacks_is_accepted() {
    check(r"orders[\w-.]+", "orders-eu.1", "orders/");
    check(r"[\w-_]+\.events", "a-b_c.events", "a.b.events");
    check(r"t[\d-x]", "t-", "tw");
    check("[a-z[]+", "a[", "a]");
    check("x{y", "x{y", "xy");
    check("x{,2}", "x{,2}", "xx");
    check(r"\Qa.\E.+\Q*", "a.bc*", "abbc*");
    check(r"\141\0?", "a", "141");
    check(r"\p{^Lu}\P{^Lu}", "aB", "AB");
    check("(?)(?P<1>a)(?ii)b(?i-i)c", "aBc", "aBC");
    check("a+(?i)?", "", "A");
    check(r"[^\x{D800}-\x{DFFF}a]", "b", "a");
    check(r"(?i)[a-\x{D800}]", "A", "1");
}

#[test]
fn syntax_that_the_regex_crate_reads_differently_has_the_meaning_of_re2() {
    check("[a-c&&b]", "a", "d");
    check("[a~~a]", "a", "b");
    check("[+--a]", ",", "b");
    check("[[a]b]", "ab]", "b");
    check("a{02}", "a{02}", "aa");
    check(r"\<a\>", "<a>", "a");
    check(r"\w\d", "a1", "é1");
    check(r"a\d", "a1", "a٣");
    check(r"\s", " ", "\x0B");
    check(r".\b.", "aé", "ab");
    check("(a(?i)b|c)d", "Cd", "CD");
}

#[test]
fn a_category_of_letters_can_ignore_case() {
    check(r"(?i)\p{Ll}", "A", "1");
    check(r"(?i)\p{^Ll}", "1", "A");
}

#[test]
fn syntax_that_only_earlier_releases_accepted_keeps_its_meaning() {
    check("(?x) a b", "ab", "a b");
    check(r"\u{4A}", "J", "u");
    check("a++", "aa", "");
    check("a{1001}|b", "b", "a");
}

#[test]
fn invalid_and_oversized_expressions_are_rejected() {
    let long = "a".repeat(PATTERN_BYTES_MAX + 1);
    let huge = "((a{1000}){1000}){1000}";
    for invalid in ["a)(b", "(?=a)", "[z-a]", "*", r"\1", "[a", huge, &long] {
        assert!(Re2::new(invalid, Alphabet::Ascii).is_err(), "{invalid}");
    }
    let longest_topic = Re2::new(r"[\p{L}.]{1,249}", Alphabet::Ascii).unwrap();
    assert!(longest_topic.matches(&"a".repeat(249)));
}

/// Separated by spaces.
const TOKENS: &str = r"a a b B k é 0 1 7 - - . . _ , : ^ $ | * + ? ( ) ) [ [ ] ] [^ { } & && ~~ # \
    < > (?: (?i) (?i: (?-i) (?s) (?m) (?U) (?) (?P<1> (?<n> {2} {0,1} {1,} {01} {,1} \d \D \w \W \
    \s \S \b \B \A \z \Q \E \. \- \[ \] \\ \< \é \n \v \0 \55 \141 \x61 \x{e9} \x{D800} \pL \PL \
    \p{Lu} \p{^Ll} \p{Cs} \p{Greek} \p{Any} [:alpha:] [:^digit:] [:space:] [:word:] a-k";

fn patterns() -> impl Strategy<Value = String> {
    let token = || select(Vec::from_iter(TOKENS.split_whitespace()));
    let tokens = |most| prop::collection::vec(token(), 1..most).prop_map(|all| all.concat());
    let part = prop_oneof![
        3 => tokens(3),
        2 => tokens(5).prop_map(|inner| format!("[{inner}]")),
        1 => tokens(5).prop_map(|inner| format!("({inner})")),
    ];
    prop::collection::vec(part, 1..4).prop_map(|parts| parts.concat())
}

proptest! {
    #[test]
    fn any_text_is_an_expression_or_an_error_and_quotable(text in patterns()) {
        let _ = Re2::new(&text, Alphabet::Ascii);
        if !text.contains(r"\E") {
            let quoted = Re2::new(&format!(r"\Q{text}\E"), Alphabet::Unicode).unwrap();
            assert!(quoted.matches(&text));
        }
    }
}

/// All names of up to two characters from an alphabet, and some longer ones.
fn names() -> Vec<String> {
    let characters = || "aAbBkéÉλ017-._:[]{&<\\ \n\x0B".chars();
    let mut names = Vec::from(["", "aaa", "a-b", "a{01}", "ab1"].map(String::from));
    for first in characters() {
        names.push(first.into());
        names.extend(characters().map(|second| format!("{first}{second}")));
    }
    names
}

/// For each pattern, `invalid`, or a 1 or a 0 for each name.
fn results_of_re2j(patterns: &[String], names: &[String]) -> Vec<String> {
    let directory = tempfile::tempdir().unwrap();
    let mut java = Command::new("java");
    let libs = std::env::var("TARN_KAFKA_LIBS").expect("TARN_KAFKA_LIBS");
    java.args(["-cp", &format!("{libs}/*")]);
    java.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/src/re2/Matches.java"));
    for (file, texts) in [("patterns", patterns), ("names", names)] {
        let path = directory.path().join(file);
        std::fs::write(&path, texts.join("\0")).unwrap();
        java.arg(path);
    }
    let output = java.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let lines = String::from_utf8(output.stdout).unwrap();
    lines.lines().map(String::from).collect()
}

#[test]
#[ignore = "needs Kafka's jars and TARN_TEST_PATTERNS; a soak test"]
fn generated_expressions_match_the_same_names_as_in_re2j() {
    let count = std::env::var("TARN_TEST_PATTERNS").expect("TARN_TEST_PATTERNS");
    // RE2/J never returns from a case-insensitive class that contains U+1C80.
    let may_hang = |pattern: &str| pattern.contains("(?i") && pattern.contains(r"-\x{D800}");
    // Unlike RE2, it does not add the uppercase letters to a case-insensitive `\p{Ll}`.
    let may_misfold = |pattern: &str| pattern.contains("(?i") && pattern.contains(r"\p{^Ll}");
    let is_comparable = move |pattern: &String| !may_hang(pattern) && !may_misfold(pattern);
    let strategy = patterns().prop_filter("RE2/J has a fault", is_comparable);
    let mut runner = TestRunner::deterministic();
    let generate = |_| strategy.new_tree(&mut runner).unwrap().current();
    let patterns = Vec::from_iter((0..count.parse().unwrap()).map(generate));
    let names = names();
    let results = results_of_re2j(&patterns, &names);
    assert_eq!(results.len(), patterns.len());
    let (mut valid, mut differences) = (0, String::new());
    for (pattern, result) in patterns.iter().zip(results) {
        if result == "invalid" {
            continue;
        }
        valid += 1;
        for alphabet in [Alphabet::Ascii, Alphabet::Unicode] {
            let difference = match Re2::new(pattern, alphabet) {
                Ok(expression) => (names.iter().zip(result.chars()))
                    .filter(|(name, _)| alphabet == Alphabet::Unicode || name.is_ascii())
                    .find(|(name, digit)| expression.matches(name) != (*digit == '1'))
                    .map(|(name, digit)| format!("RE2/J has {digit} for {name:?}")),
                Err(error) => Some(error.to_string()),
            };
            if let Some(difference) = difference {
                writeln!(differences, "{pattern} ({alphabet:?}): {difference}").unwrap();
            }
        }
    }
    println!("{valid} of {count} patterns are valid");
    assert!(
        valid > patterns.len() / 4 && differences.is_empty(),
        "{differences}"
    );
}
