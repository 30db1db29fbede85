//! Reads the steps of a page, and writes their output into it.
//!
//! A step is a `sh` or `bash` block. A `text` block that directly follows has its output. A comment
//! `<!-- Repeat until: PATTERN -->` directly before it marks a step that the reader repeats.

use std::ops::Range;

use regex::Regex;

pub(super) struct Step {
    /// The line of the page at which the step begins.
    pub(super) line: usize,
    pub(super) commands: String,
    /// The step changes nothing, and is repeated until its output has this pattern.
    pub(super) until: Option<Regex>,
    /// Where the page shows the output.
    pub(super) output: Option<Range<usize>>,
}

pub(super) fn steps(page: &str) -> Vec<Step> {
    let parts = [
        r"(?m)^(?:<!-- Repeat until: (?<until>.+) -->\n)?",
        r"```(?:ba)?sh\n(?<commands>(?s:.*?))^```\n",
        r"(?:\n```text\n(?<output>(?s:.*?))^```\n)?",
    ];
    let pattern = Regex::new(&parts.concat()).unwrap();
    let mut steps = Vec::new();
    for found in pattern.captures_iter(page) {
        let start = found.get(0).unwrap().start();
        let until = found.name("until");
        steps.push(Step {
            line: page[..start].lines().count() + 1,
            commands: found["commands"].to_owned(),
            until: until.map(|it| Regex::new(it.as_str()).unwrap()),
            output: found.name("output").map(|it| it.range()),
        });
    }
    steps
}

/// The page with the `outputs` of its steps in place of those that it shows.
pub(super) fn with_outputs(page: &str, outputs: &[String]) -> String {
    let mut updated = page.to_owned();
    for (step, output) in steps(page).into_iter().zip(outputs).rev() {
        if let Some(range) = step.output {
            updated.replace_range(range, output);
        }
    }
    updated
}

/// Each command of the page, on one line and with single spaces.
pub(super) fn commands(page: &str) -> Vec<String> {
    let all = String::from_iter(steps(page).into_iter().map(|step| step.commands));
    let joined = all.replace("\\\n", "");
    let normalized = |line: &str| Vec::from_iter(line.split_whitespace()).join(" ");
    joined.lines().map(normalized).collect()
}
