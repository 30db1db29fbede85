//! Reads `transcript.txt`, and keeps the commands and the output in the guides equal to it.

use std::fs;
use std::path::{Path, PathBuf};

/// The pages whose code blocks must be in the transcript.
const GUIDES: [&str; 7] = [
    "emergency.md",
    "failback.md",
    "mirroring.md",
    "mistakes.md",
    "monitoring.md",
    "return.md",
    "runbook.md",
];

/// Options that only the transcript has. It also runs each command once with its default period.
const TEST_OPTIONS: [&str; 2] = ["--yes", "--quiet-period=1s"];

pub(super) enum Step {
    /// `@ NAME`: something that happens between two commands.
    Event(String),
    /// `$ COMMAND`, and the lines after it.
    Command { command: String, output: String },
}

pub(super) fn path() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("cases/recovery/runbook/transcript.txt")
}

pub(super) fn steps() -> Vec<Step> {
    let text = fs::read_to_string(path()).unwrap();
    let mut lines = text.split_inclusive('\n').peekable();
    let mut steps = Vec::new();
    while let Some(line) = lines.next() {
        if let Some(event) = line.strip_prefix("@ ") {
            steps.push(Step::Event(event.trim().to_owned()));
            continue;
        }
        let mut command = line.strip_prefix("$ ").expect(line).to_owned();
        while line.contains("<<END") && !command.ends_with("\nEND\n") {
            command += lines.next().expect("the end of the document");
        }
        let is_output = |line: &&str| !line.starts_with("$ ") && !line.starts_with("@ ");
        let output = std::iter::from_fn(|| lines.next_if(is_output)).collect();
        steps.push(Step::Command { command, output });
    }
    steps
}

/// The words of a command as a person types it, without test options and a filter for its output.
fn typed(command: &str) -> Vec<&str> {
    let words = command.split_whitespace();
    let unfiltered = words.take_while(|word| !["|", "|&"].contains(word));
    unfiltered
        .filter(|word| !TEST_OPTIONS.contains(word))
        .collect()
}

fn code_blocks(page: &str, language: &str) -> Vec<String> {
    let start = format!("```{language}\n");
    let blocks = page.split(&start).skip(1);
    blocks
        .map(|rest| rest.split_once("```").unwrap().0.replace("\\\n", ""))
        .collect()
}

fn guide_path(guide: &str) -> PathBuf {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs");
    docs.join(guide)
}

/// Each block's commands must be run in its order. Output and configs must be quoted exactly.
pub(super) fn assert_covers_the_guides() {
    let text = fs::read_to_string(path()).unwrap();
    for guide in GUIDES {
        let page = fs::read_to_string(guide_path(guide)).unwrap();
        let scripts = code_blocks(&page, "sh");
        let quotations = [code_blocks(&page, "text"), code_blocks(&page, "properties")].concat();
        assert!(scripts.len() + quotations.len() > 0, "{guide} has no code");
        for script in scripts {
            let mut commands = text.lines().filter_map(|line| line.strip_prefix("$ "));
            for line in script.lines() {
                let is_run = commands.any(|command| typed(command) == typed(line));
                assert!(
                    is_run,
                    "the transcript lacks this command of {guide}: {line}"
                );
            }
        }
        for quotation in quotations {
            assert!(
                text.contains(&quotation),
                "{guide} is out of date: {quotation}"
            );
        }
    }
}
