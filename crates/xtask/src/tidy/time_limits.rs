//! Tests assert no upper limit on real time, because a busy machine exceeds it. "Writing a stable
//! case" in docs/development/testing.md has the alternatives.
//!
//! The check reads the conditions of assertions, so it finds only the usual spellings. It accepts
//! lower limits, a paused or simulated clock, and the deadline of a loop that waits.

use std::sync::LazyLock;

use regex::Regex;

use super::{File, Repository, Violations, function_name, is_test, pattern, without_unit_tests};

/// The limits that have no equally strong replacement yet, by file. Never add one.
const REMAINING: &[(&str, usize)] = &[
    // A turn expires in real time, so the number of attempts also depends on the load.
    ("crates/controller/tests/controller/decisions.rs", 1),
    // The limit is on the speed of the controller's own thread, which counts no steps.
    ("crates/controller/tests/controller/durability.rs", 1),
    // The regex library counts no steps, and the CPU time of a thread is not portable.
    ("crates/mirror-model/src/config/patterns.rs", 3),
    // The limit covers every timer on the path of a failover, and not all are configurable.
    ("crates/mirror/tests/control/failover.rs", 1),
    // The limit is on the sum of fixed timeouts, and disk I/O rules out a paused clock.
    ("crates/mirror/tests/control/several.rs", 1),
    // The limit is on the length of a fetch's wait, and sockets rule out a paused clock.
    ("crates/server/tests/server/data.rs", 1),
    // Each step of a shutdown has a fixed timeout, so a stuck step shows only in the duration.
    ("crates/server/tests/server/start.rs", 1),
    // A fixed timer, such as the 5 s of a controlled shutdown, would end the pause too.
    ("tests/cases/cluster/kills.rs", 1),
    // The length of a pause in the writes is the claim, and no event marks a pause.
    ("tests/cases/cluster/network.rs", 2),
    // The throttle that could delay the writers must also let the move finish.
    ("tests/cases/cluster/reassign.rs", 1),
    // The claim is a bystander's latency. CPU time would miss a wait for a lock.
    ("tests/cases/faults/decompression.rs", 1),
    // The claim is a bystander's latency here too.
    ("tests/cases/faults/limits.rs", 2),
    // Every timeout for a silent source gives the same result, only later.
    ("tests/cases/recovery/groups.rs", 1),
    // The case tests the length of a fixed timeout.
    ("tests/cases/source.rs", 1),
];

/// These run on simulated time, or quote assertions.
const EXEMPT: &[&str] = &[
    "crates/cli/tests/simulation/",
    "crates/fetch/tests/engine/rates",
    "crates/xtask/",
    "tests/model/",
];

pub(super) fn check(repository: &Repository, violations: &mut Violations) {
    check_against(REMAINING, repository, violations);
}

fn check_against(
    remaining: &[(&str, usize)],
    repository: &Repository,
    violations: &mut Violations,
) {
    for file in repository.files.iter().filter(|file| file.is_rust()) {
        let listed = remaining.iter().find(|(name, _)| *name == file.name);
        let allowed = listed.map_or(0, |(_, count)| *count);
        let lines = lines_with_limits(file);
        if lines.len() > allowed {
            let problem = format!(
                "asserts an upper limit on real time in lines {lines:?}, and {allowed} are \
                 allowed; assert order or counts instead"
            );
            violations.add(&file.name, problem);
        }
    }
    for &(name, allowed) in remaining {
        let file = repository.file(name);
        let found = file.map_or(0, |file| lines_with_limits(file).len());
        if found < allowed {
            let problem = format!("has {found} limits on real time; lower its count in REMAINING");
            violations.add(name, problem);
        }
    }
}

/// The numbers of the lines on which such an assertion starts.
fn lines_with_limits(file: &File) -> Vec<usize> {
    let text = &file.text;
    let reads_clock = text.contains(".elapsed()") || text.contains("Instant::now()");
    let is_exempt = EXEMPT.iter().any(|prefix| file.name.starts_with(prefix));
    // A case can get a duration from the harness.
    if is_exempt || !(reads_clock || file.name.starts_with("tests/cases/")) {
        return Vec::new();
    }
    let tests_start = match is_test(&file.name) {
        true => 0,
        false => without_unit_tests(text).len(),
    };
    let durations = duration_names(text);
    let mut lines = Vec::new();
    for (start, opening) in text.match_indices("assert!(") {
        let condition = first_argument(&text[start + opening.len()..]);
        if start < tests_start || !is_upper_limit(condition, &durations) {
            continue;
        }
        let before = &text[..start];
        if !is_in_loop(before) && !has_paused_clock(before) {
            lines.push(before.matches('\n').count() + 1);
        }
    }
    lines
}

/// The constants of type `Duration`, and the variables that hold an elapsed time.
fn duration_names(text: &str) -> Vec<&str> {
    static NAME: LazyLock<Regex> =
        LazyLock::new(|| pattern(r"const (\w+): Duration|let (\w+) = [\w.]+\.elapsed\(\);"));
    let names = NAME.captures_iter(text);
    names.map(|captures| captures.extract::<1>().1[0]).collect()
}

fn first_argument(arguments: &str) -> &str {
    let mut depth = 0;
    for (index, character) in arguments.char_indices() {
        match character {
            ',' | ')' | ']' | '}' if depth == 0 => return &arguments[..index],
            '(' | '[' | '{' => depth += 1,
            ')' | ']' | '}' => depth -= 1,
            _ => {}
        }
    }
    arguments
}

fn is_upper_limit(condition: &str, durations: &[&str]) -> bool {
    static LIMIT: LazyLock<Regex> = LazyLock::new(|| {
        let spellings = [
            r"\b(elapsed|took|waited|as_millis|as_secs)[^&|<>]*\s<=?\s",
            r"\s<=?\s+Duration::",
            r"\s>=?\s+[\w.]+\.elapsed\(\)",
            r"\.\.=?Duration::.*\.contains\(",
            r"\.contains\(&[\w.(]+\.elapsed\(\)",
        ];
        pattern(&spellings.join("|"))
    });
    static OPERANDS: LazyLock<Regex> = LazyLock::new(|| pattern(r"(\w*)\s+<=?\s+(\w*)"));
    let mut comparisons = OPERANDS.captures_iter(condition);
    LIMIT.is_match(condition)
        || comparisons.any(|sides| durations.contains(&&sides[1]) || durations.contains(&&sides[2]))
}

/// Whether the position after `before` is inside a `loop` or a `while`. The sources are formatted,
/// so each enclosing block starts on a line with less indentation.
fn is_in_loop(before: &str) -> bool {
    let mut depth = usize::MAX;
    for line in before.rsplit('\n') {
        let code = line.trim();
        let indent = line.len() - line.trim_start().len();
        let is_first = depth == usize::MAX;
        if !is_first && (code.is_empty() || code == "{" || indent >= depth) {
            continue;
        }
        if code.ends_with("loop {") || code.starts_with("while ") {
            return true;
        }
        if function_name(code).is_some() {
            break;
        }
        depth = indent;
    }
    false
}

/// Whether the function that continues after `before` has paused tokio's clock.
fn has_paused_clock(before: &str) -> bool {
    let mut lines = before.rsplit('\n').map(str::trim);
    for line in lines.by_ref() {
        if line.contains("time::pause()") {
            return true;
        }
        if function_name(line).is_some() {
            break;
        }
    }
    let attribute = lines.next().unwrap_or_default();
    attribute.contains("start_paused = true")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::violations_of;

    const NAME: &str = "crates/a/tests/b.rs";

    fn source(attribute: &str, body: &str) -> String {
        format!(
            "const QUICK: Duration = Duration::from_secs(1);\n{attribute}\n\
             fn f() {{\n    let spent = start.elapsed();\n    {body}\n}}\n"
        )
    }

    fn count(attribute: &str, body: &str) -> usize {
        let file = File {
            name: NAME.to_owned(),
            text: source(attribute, body),
        };
        lines_with_limits(&file).len()
    }

    #[test]
    fn each_spelling_of_an_upper_limit_is_found() {
        for body in [
            "assert!(start.elapsed() < limit);",
            "assert!(\n        start.elapsed().as_millis() <= 900,\n        \"slow\"\n    );",
            "assert!(node.stop() < Duration::from_secs(5));",
            "assert!(slowest.max(other) < QUICK);",
            "assert!(spent < limit);",
            "assert!(limit > start.elapsed());",
            "assert!((Duration::ZERO..Duration::from_secs(1)).contains(&spent));",
            "assert!((190..700).contains(&(start.elapsed().as_millis() as u64)));",
            "while busy() {\n        step();\n    }\n    assert!(spent < limit);",
            "for _ in 0..3 {\n        assert!(spent < limit);\n    }",
        ] {
            assert_eq!(count("#[test]", body), 1, "{body}");
        }
    }

    #[test]
    fn lower_limits_deadlines_and_paused_clocks_are_accepted() {
        for body in [
            "assert!(start.elapsed() >= QUICK);",
            "assert!(count < 3, \"after {:?} < {QUICK:?}\", start.elapsed());",
            "while busy() {\n        assert!(start.elapsed() < QUICK);\n    }",
            "loop {\n        if busy() {\n            assert!(spent < QUICK);\n        }\n    }",
            "tokio::time::pause();\n    assert!(spent < QUICK);",
        ] {
            assert_eq!(count("#[test]", body), 0, "{body}");
        }
        let paused = "#[tokio::test(start_paused = true)]";
        assert_eq!(count(paused, "assert!(spent < QUICK);"), 0);
    }

    #[test]
    fn the_list_has_exactly_the_remaining_limits() {
        let text = source("#[test]", "assert!(spent < QUICK);");
        for (allowed, expected) in [(0, 1), (1, 0), (2, 1)] {
            let check = |repository: &Repository, violations: &mut Violations| {
                check_against(&[(NAME, allowed)], repository, violations);
            };
            assert_eq!(violations_of(check, &[(NAME, &text)]).len(), expected);
        }
    }
}
