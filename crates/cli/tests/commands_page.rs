//! Keeps docs/commands.md equal to the output of `--help`, and its JSON equal to recorded output.
//! With `TARN_TEST_DOCS=write`, the first test writes the page instead.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use regex::{Captures, Regex};
use serde_json::Value;

/// The page describes these options once, and not with each command.
const SHARED: [&str; 5] = ["--help", "--regex", "--all", "--dry-run", "--yes"];
const WIDTH: usize = 100;

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn page() -> PathBuf {
    repository().join("docs/commands.md")
}

/// The help of one command.
struct Help {
    /// The words after `tarn`.
    name: String,
    text: String,
}

impl Help {
    fn of(name: &str) -> Help {
        let mut command = Command::new(env!("CARGO_BIN_EXE_tarn"));
        command.args(name.split_whitespace()).arg("--help");
        let output = command.env_clear().output().unwrap();
        assert!(output.status.success(), "tarn {name} --help");
        Help {
            name: name.trim().to_owned(),
            text: String::from_utf8(output.stdout).unwrap(),
        }
    }

    /// The paragraphs before the usage, each with a full stop.
    fn description(&self) -> Vec<String> {
        let (description, _) = self.text.split_once("\n\nUsage: ").unwrap();
        description.split("\n\n").map(sentence).collect()
    }

    fn usage(&self) -> Vec<String> {
        let (_, rest) = self.text.split_once("\n\nUsage: ").unwrap();
        let lines = rest.lines().take_while(|line| !line.is_empty());
        lines
            .map(|line| line.trim().replace(" [OPTIONS]", ""))
            .collect()
    }

    /// Each heading above subcommands, with those subcommands.
    fn groups(&self) -> Vec<(&str, Vec<Help>)> {
        let sections = self.text.split("\n\n");
        let mut groups = Vec::new();
        for section in sections.filter(|section| section.starts_with("Commands")) {
            let (heading, rows) = section.split_once(":\n").unwrap();
            let names = rows.lines().filter_map(|row| row.split_whitespace().next());
            let commands = names
                .filter(|name| *name != "help")
                .map(|name| Help::of(&format!("{} {name}", self.name)));
            groups.push((heading, commands.collect()));
        }
        groups
    }

    /// The commands below this one that have no subcommands, or else this one.
    fn leaves(self) -> Vec<Help> {
        let commands = self.groups().into_iter().flat_map(|(_, commands)| commands);
        let leaves = Vec::from_iter(commands.flat_map(Help::leaves));
        if leaves.is_empty() {
            vec![self]
        } else {
            leaves
        }
    }

    /// The syntax and the description of each option under a heading, except the shared ones.
    fn options(&self, heading: &str) -> Vec<(String, String)> {
        let lines = self.text.lines().skip_while(|line| *line != heading);
        let section = lines
            .skip(1)
            .take_while(|line| line.is_empty() || line.starts_with(' '));
        let start = Regex::new(r"^  (?:-\w, |    )(--\S+(?: <\S+>)?)(.*)").unwrap();
        let mut options: Vec<(String, String)> = Vec::new();
        for line in section {
            if let Some(found) = start.captures(line) {
                options.push((found[1].to_owned(), found[2].to_owned()));
            } else {
                let (_, description) = options.last_mut().unwrap();
                description.push_str(line);
            }
        }
        options.retain(|(syntax, _)| !SHARED.contains(&syntax.as_str()));
        options
    }

    fn option_list(&self, heading: &str) -> String {
        let items = self.options(heading).into_iter();
        items
            .map(|(syntax, text)| wrap(&format!("* `{syntax}`: {}", sentence(&text)), "  "))
            .collect()
    }
}

fn sentence(text: &str) -> String {
    format!("{}.", text.trim().trim_end_matches('.'))
}

/// Breaks a paragraph into lines, and indents all but the first.
fn wrap(paragraph: &str, indent: &str) -> String {
    let mut words = paragraph.split_whitespace();
    let mut lines = vec![words.next().unwrap().to_owned()];
    for word in words {
        let line = lines.last_mut().unwrap();
        if line.len() + word.len() < WIDTH {
            line.push(' ');
            line.push_str(word);
        } else {
            lines.push(format!("{indent}{word}"));
        }
    }
    lines.join("\n") + "\n"
}

/// The whole help of each command of `tarn mirror`, under the headings of its help.
fn mirror_commands() -> String {
    let mut blocks = Vec::new();
    for (heading, commands) in Help::of("mirror").groups() {
        blocks.push(format!("## {heading}\n"));
        for command in commands.into_iter().flat_map(Help::leaves) {
            let name = command.name.trim_start_matches("mirror ");
            blocks.push(format!("### {name}\n"));
            blocks.push(format!("    {}\n", command.usage().join("\n    ")));
            blocks.push(wrap(&command.description().join(" "), ""));
            blocks.push(command.option_list("Options:"));
        }
    }
    blocks.retain(|block| !block.is_empty());
    blocks.join("\n")
}

/// The usage, the names of the options and the summary of every other command.
fn other_commands() -> String {
    let mut list = String::new();
    for command in Help::of("").leaves() {
        if command.name.starts_with("mirror ") {
            continue;
        }
        let mut words = vec![command.usage().remove(0)];
        for (syntax, _) in command.options("Options:") {
            let flag = syntax.split([' ', '[']).next().unwrap();
            if !words[0].split(' ').any(|word| word == flag) {
                words.push(format!("[{flag}]"));
            }
        }
        let item = format!("* `{}`: {}", words.join(" "), command.description()[0]);
        list.push_str(&wrap(&item, "  "));
    }
    list
}

#[test]
fn the_command_reference_is_the_help() {
    let written = fs::read_to_string(page()).unwrap();
    let part = Regex::new(r"(?s)<!-- help: ([a-z ]+) -->\n.*?<!-- end -->").unwrap();
    assert_eq!(part.find_iter(&written).count(), 3);
    let generated = part.replace_all(&written, |found: &Captures<'_>| {
        let text = match &found[1] {
            "common options" => Help::of("mirror list").option_list("Common options:"),
            "mirror commands" => mirror_commands(),
            "other commands" => other_commands(),
            name => panic!("the page has the unknown part {name}"),
        };
        assert!(text.contains("--"), "{} has no option", &found[1]);
        format!("<!-- help: {} -->\n{text}<!-- end -->", &found[1])
    });
    if std::env::var("TARN_TEST_DOCS").is_ok_and(|value| value == "write") {
        fs::write(page(), generated.as_bytes()).unwrap();
        return;
    }
    assert!(
        generated == written,
        "docs/commands.md is out of date: TARN_TEST_DOCS=write bin/test.sh unit command_reference"
    );
}

/// Whether `whole` has every field of `excerpt`, and each of its lists begins with the same items.
fn is_excerpt(excerpt: &Value, whole: &Value) -> bool {
    match (excerpt, whole) {
        (Value::Object(fields), Value::Object(all)) => fields
            .iter()
            .all(|(name, value)| all.get(name).is_some_and(|it| is_excerpt(value, it))),
        (Value::Array(items), Value::Array(all)) => {
            let mut pairs = items.iter().zip(all);
            items.len() <= all.len() && pairs.all(|(item, it)| is_excerpt(item, it))
        }
        _ => excerpt == whole,
    }
}

/// What a command has printed with `--json`. The `diagnoses` simulations compare these snapshots
/// with today's output.
fn recorded(script: &str, scene: &str, command: &str) -> Value {
    let file = format!("crates/cli/tests/diagnoses/{script}.snapshot");
    let snapshot = fs::read_to_string(repository().join(file)).unwrap();
    let heading = format!("{scene} {command}\n");
    let mut entries = snapshot.split("\n=== ");
    let entry = entries.find(|entry| entry.starts_with(&heading));
    let (_, json) = entry.expect(&heading).split_once("--- json\n").unwrap();
    let run: Value = serde_json::from_str(json).unwrap();
    run["stdout"].clone()
}

#[test]
fn each_json_example_is_an_excerpt_of_recorded_output() {
    let page = fs::read_to_string(page()).unwrap();
    let example = Regex::new(r"<!-- recorded: (\S+) (\S+) (.+) -->\n```json\n([^`]+)```").unwrap();
    let examples = Vec::from_iter(example.captures_iter(&page));
    assert!(!examples.is_empty());
    assert_eq!(examples.len(), page.matches("```json").count());
    for found in examples {
        let excerpt: Value = serde_json::from_str(&found[4]).unwrap();
        let whole = recorded(&found[1], &found[2], &found[3]);
        assert!(is_excerpt(&excerpt, &whole), "{excerpt} is not in {whole}");
    }
}
