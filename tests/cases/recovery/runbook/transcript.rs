//! Reads `transcript.txt`, and keeps the commands and the output in the guides equal to it.

use std::fs;
use std::path::{Path, PathBuf};

/// The pages whose code blocks must be in the transcript.
const GUIDES: [&str; 8] = [
    "checklist.md",
    "clients.md",
    "drills.md",
    "emergency.md",
    "mistakes.md",
    "monitoring.md",
    "runbook.md",
    "salvage.md",
];

/// In this guide, a `text` block that directly follows a `sh` block has the output of its last
/// command. These commands have the same order as in the transcript.
const PLANS_GUIDE: &str = "mistakes.md";
/// The commands of that guide follow this event of the transcript.
const PLANS_EVENT: &str = "the shop runs";
const OUTPUT_START: &str = "```\n\n```text\n";
/// The guide leaves out these first lines of an output.
const CLUSTER_LINES: [&str; 2] = ["Cluster: ", "Source: "];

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

/// The output of the next step that runs the `wanted` command.
fn next_output(steps: &mut impl Iterator<Item = Step>, wanted: &str) -> String {
    for step in steps {
        if let Step::Command { command, output } = step
            && typed(&command) == typed(wanted)
        {
            assert!(!output.is_empty(), "no output is recorded for: {wanted}");
            return output;
        }
    }
    panic!("the transcript lacks this command of {PLANS_GUIDE}, or has it earlier: {wanted}");
}

/// The page with the recorded output after its commands.
fn with_plans(page: &str) -> String {
    let names_cluster = |line: &&str| CLUSTER_LINES.iter().any(|it| line.starts_with(it));
    let is_earlier = |step: &Step| !matches!(step, Step::Event(event) if event == PLANS_EVENT);
    let mut steps = steps().into_iter().skip_while(is_earlier);
    let mut updated = String::new();
    let mut rest = page;
    while let Some((before, block)) = rest.split_once(OUTPUT_START) {
        let command = before.lines().next_back().expect("a command");
        let output = next_output(&mut steps, command);
        updated += before;
        updated += OUTPUT_START;
        updated.extend(output.split_inclusive('\n').skip_while(names_cluster));
        rest = &block[block.find("```").expect("the end of the block")..];
    }
    updated + rest
}

/// Copies the recorded output into the guide.
pub(super) fn write_plans() {
    let path = guide_path(PLANS_GUIDE);
    let page = fs::read_to_string(&path).unwrap();
    fs::write(path, with_plans(&page)).unwrap();
}

/// Each block's commands must be run in its order. Output and configs must be quoted exactly.
pub(super) fn assert_covers_the_guides() {
    let text = fs::read_to_string(path()).unwrap();
    for guide in GUIDES {
        let page = fs::read_to_string(guide_path(guide)).unwrap();
        assert!(
            guide != PLANS_GUIDE || page == with_plans(&page),
            "{guide} is out of date; run the runbook with TARN_TEST_RUNBOOK=write"
        );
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
