//! Every option in the help of every `tarn` subcommand has a test.
//!
//! This reads the text of the tests. It shows that a test which is not ignored passes the option
//! to that subcommand, but not that the test would fail if the option had no effect.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use regex::Regex;
use tarn_tests::process;
use tarn_tests::tarn::program;

use super::LIMIT;

const INDIRECT: &str = "cases/administration/indirect-options.list";
/// The commands whose changes name their cluster and their effects.
const ANNOUNCING: [&str; 6] = ["mirror", "user", "acl", "topic", "group", "cluster"];
/// The commands that `tarn --help` does not list.
const HIDDEN: [&str; 2] = ["mirrors", "cluster-mirrors"];

/// Each subcommand below `command` with each of its options, except those that it inherits.
fn documented(command: &[&str], inherited: &BTreeSet<&str>) -> Vec<(String, String)> {
    let mut help = Command::new(program());
    help.args(command).arg("--help");
    let output = process::run(help, LIMIT).unwrap();
    let help = output.stdout + &output.stderr;
    let mut known = inherited.clone();
    let mut found = Vec::new();
    // Descriptions are indented further.
    for line in help.lines().filter(|line| !line.starts_with("       ")) {
        let words = line.split([' ', ',', '[']).filter(|word| !word.is_empty());
        let mut flags = words.take_while(|word| word.starts_with('-'));
        let option = flags.find(|flag| flag.starts_with("--") && !flag.ends_with('-'));
        if let Some(option) = option.filter(|option| known.insert(option)) {
            found.push((command.join(" "), option.to_owned()));
        }
    }
    let sections = help.split("\n\n").filter(|it| it.starts_with("Commands"));
    let listed = sections.flat_map(|section| section.lines().skip(1));
    let names = listed.filter_map(|line| line.split_whitespace().next());
    let hidden = HIDDEN.into_iter().filter(|_| command.is_empty());
    for name in names.chain(hidden).filter(|name| *name != "help") {
        found.extend(documented(&[command, &[name]].concat(), &known));
    }
    found
}

/// The steps of transcripts and the statements of Rust tests, each as words between spaces.
fn statements(path: &Path) -> Vec<String> {
    if path.is_dir() {
        let entries = fs::read_dir(path).unwrap();
        return entries
            .flat_map(|entry| statements(&entry.unwrap().path()))
            .collect();
    }
    let read = || fs::read_to_string(path).unwrap().replace("\\\n", "");
    let words = |text: &str| {
        let code = text
            .lines()
            .filter(|line| !line.trim_start().starts_with("//"));
        let words =
            code.flat_map(|line| line.split(|c: char| !c.is_alphanumeric() && !"-_".contains(c)));
        format!(
            " {} ",
            Vec::from_iter(words.filter(|word| !word.is_empty())).join(" ")
        )
    };
    match path.extension().and_then(|extension| extension.to_str()) {
        Some("txt") => read()
            .lines()
            .filter(|line| !line.starts_with(['#', ' ']))
            .map(words)
            .collect(),
        Some("rs") => {
            let text = read();
            let items = text
                .split("\n}\n")
                .filter(|item| !item.contains("#[ignore"));
            items
                .flat_map(|item| item.split(";\n"))
                .map(words)
                .collect()
        }
        _ => Vec::new(),
    }
}

/// Tests call `tarn mirror` and the scripts through helpers, which add those words.
fn passes(statement: &str, command: &str, option: &str) -> bool {
    let name = match command {
        "" | "mirrors" | "cluster-mirrors" => " ".to_owned(),
        _ if has_command_line(statement) => format!(" tarn {command} "),
        _ => format!(" {} ", command.trim_start_matches("mirror ")),
    };
    statement
        .find(&name)
        .is_some_and(|at| statement[at..].contains(&format!(" {option} ")))
}

fn has_command_line(statement: &str) -> bool {
    ANNOUNCING
        .iter()
        .any(|name| statement.contains(&format!(" tarn {name} ")))
}

#[test]
fn every_option_of_every_subcommand_has_a_test() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let directories = ["cases", "src", "model/src", "../crates/cli/tests"];
    let mut all = directories
        .map(|directory| statements(&root.join(directory)))
        .concat();
    all.retain(|statement| statement.contains(" --"));
    let mut options = documented(&[], &BTreeSet::from(["--help"]));
    assert!(
        options.len() > 300,
        "the help was not understood: {options:?}"
    );
    println!("{} options", options.len());

    let mut problems = Vec::new();
    for (command, _) in options.iter().filter(|(_, option)| option == "--dry-run") {
        let line = format!(" tarn {command} ");
        let is_change = |step: &String| step.starts_with(" change ") && step.contains(&line);
        if has_command_line(&line) && !all.iter().any(is_change) {
            problems.push(format!(
                "tarn {command} has no `change` step in a transcript"
            ));
        }
    }
    let list = fs::read_to_string(root.join(INDIRECT)).unwrap();
    for row in Regex::new(r"(?m)^(\w.*?) +(--\S+) +(\S+)$")
        .unwrap()
        .captures_iter(&list)
    {
        let (row, [command, option, file]) = row.extract();
        let before = options.len();
        options.retain(|known| known.0 != command || known.1 != option);
        let is_passed = statements(&root.join(file))
            .concat()
            .contains(&format!(" {option} "));
        if options.len() == before || !is_passed {
            problems.push(format!("this row is out of date: {row}"));
        }
    }
    for (command, option) in options {
        let mut candidates = all.iter().filter(|statement| statement.contains(&option));
        if !candidates.any(|statement| passes(statement, &command, &option)) {
            problems.push(format!("tarn {command} {option} has no test"));
        }
    }
    assert!(
        problems.is_empty(),
        "{}\nAdd a step to cases/administration/transcripts, or name the test in {INDIRECT}",
        problems.join("\n")
    );
}
