//! In every diagnosis, the status, the check and the previews print what their snapshot has.
//!
//! The scripts, the patterns of what varies between runs and the snapshots are in
//! `crates/cli/tests/diagnoses`. With `TARN_TEST_DIAGNOSES=write`, the tests rewrite the snapshots.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use regex::Regex;
use serde_json::Value;
use tarn_model::incident::Shape::{SeparateController, Single};
use tarn_model::incident::{PRINTED_FILE, Plan, Printed, SCRIPT_FILE, Shape, Step};

use crate::{child, run_selected};

const REGENERATE: &str = "TARN_TEST_DIAGNOSES=write bin/test.sh unit diagnoses::";
/// The number of diagnoses that the scripts reach.
const DIAGNOSES: usize = 21;
/// In a snapshot, these begin the text of a command and its JSON.
const COMMAND_MARK: &str = "\n=== ";
const JSON_MARK: &str = "--- json\n";
/// A JSON value of up to this many bytes stays on one line.
const SHORT_JSON_BYTES: usize = 200;

/// A part of `scripts.txt`.
struct Script {
    name: &'static str,
    shapes: [Shape; 2],
}

const MISTAKES: Script = Script {
    name: "mistakes",
    shapes: [Single, Single],
};
const ROUND_TRIPS: Script = Script {
    name: "round-trips",
    shapes: [Single, Single],
};
const BROKEN_SOURCE: Script = Script {
    name: "broken-source",
    shapes: [SeparateController, Single],
};
const BROKEN_STANDBY: Script = Script {
    name: "broken-standby",
    shapes: [Single, SeparateController],
};
const SCRIPTS: [Script; 4] = [MISTAKES, ROUND_TRIPS, BROKEN_SOURCE, BROKEN_STANDBY];

fn path(name: &str) -> PathBuf {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/diagnoses");
    Path::new(folder).join(name)
}

impl Script {
    /// The lines that precede the first part, and those of this part.
    fn lines(&self) -> String {
        let all = fs::read_to_string(path("scripts.txt")).unwrap();
        let mut parts = all.split("\n== ");
        let common = parts.next().unwrap();
        let own = parts.find_map(|part| part.strip_prefix(self.name));
        format!("{common}{}", own.unwrap())
    }

    /// Returns the output in the form of a snapshot.
    fn run(&self, seed: u64, dir: &Path) -> Result<String, String> {
        fs::write(dir.join(SCRIPT_FILE), self.lines()).unwrap();
        let plan = Plan {
            seed,
            shapes: self.shapes,
            partitions: 1,
            configs: vec!["auto.leader.rebalance.enable=false".into()],
            steps: vec![Step::Script],
            ..Plan::script([])
        };
        child::incident(&plan, dir)?;
        let printed = fs::read(dir.join(PRINTED_FILE)).unwrap();
        let mut outputs: Vec<Printed> = serde_json::from_slice(&printed).unwrap();
        normalize(&mut outputs);
        Ok(outputs.iter().map(entry).collect())
    }

    fn snapshot(&self) -> PathBuf {
        path(&format!("{}.snapshot", self.name))
    }
}

/// A paragraph of `varying.txt`, with lines that begin with `in`, `-` and `+`.
struct Replacement {
    scenes: Vec<String>,
    old: String,
    new: String,
}

fn replacements() -> Vec<Replacement> {
    let parse = |paragraph: &str| {
        let lines_with = |prefix: &str| {
            let lines = paragraph.lines();
            let rests = lines.filter_map(|line| line.strip_prefix(prefix));
            Vec::from_iter(rests.map(|rest| rest.strip_prefix(' ').unwrap_or(rest))).join("\n")
        };
        let scenes = lines_with("in");
        Replacement {
            scenes: scenes.split_whitespace().map(String::from).collect(),
            old: lines_with("-"),
            new: lines_with("+"),
        }
    };
    let content = fs::read_to_string(path("varying.txt")).unwrap();
    let paragraphs = content.split("\n\n").map(parse);
    paragraphs.filter(|it| !it.old.is_empty()).collect()
}

/// Replaces what depends on the schedule of a run, or on the machine.
fn normalize(outputs: &mut [Printed]) {
    for replacement in replacements() {
        let pattern = Regex::new(&replacement.old).unwrap();
        let scenes = &replacement.scenes;
        let applies = |output: &&mut Printed| scenes.is_empty() || scenes.contains(&output.scene);
        for output in outputs.iter_mut().filter(applies) {
            for text in [&mut output.text, &mut output.json] {
                *text = pattern.replace_all(text, &replacement.new).into_owned();
            }
        }
    }
}

/// JSON in which only long objects and lists have a line for each of their parts.
fn folded(value: &Value, indent: &str) -> String {
    let compact = value.to_string();
    if compact.len() <= SHORT_JSON_BYTES {
        return compact;
    }
    let inner = format!("{indent} ");
    match value {
        Value::Object(fields) => {
            let line = |(name, it)| format!("{inner}\"{name}\":{}", folded(it, &inner));
            let lines = Vec::from_iter(fields.iter().map(line));
            format!("{{\n{}\n{indent}}}", lines.join(",\n"))
        }
        Value::Array(items) => {
            let line = |it| format!("{inner}{}", folded(it, &inner));
            let lines = Vec::from_iter(items.iter().map(line));
            format!("[\n{}\n{indent}]", lines.join(",\n"))
        }
        _ => compact,
    }
}

/// The part of a snapshot for one command.
fn entry(output: &Printed) -> String {
    let Printed {
        scene,
        command,
        text,
        json,
    } = output;
    let json = folded(&serde_json::from_str(json).expect(json), "");
    format!("{COMMAND_MARK}{scene} {command}\n{text}{JSON_MARK}{json}\n")
}

/// The scene and the command of each entry that differs, with its first line that does.
fn differences(now: &str, snapshot: &str) -> Vec<String> {
    let pairs = now.split(COMMAND_MARK).zip(snapshot.split(COMMAND_MARK));
    let describe = |(now, old): (&str, &str)| {
        let mut lines = now.lines().zip(old.lines());
        let (new_line, old_line) = lines.find(|(new, old)| new != old)?;
        Some(format!(
            "{}\n- {old_line}\n+ {new_line}",
            now.lines().next()?
        ))
    };
    pairs.filter_map(describe).collect()
}

fn compare(script: &Script) {
    let writes = std::env::var("TARN_TEST_DIAGNOSES").is_ok_and(|it| it == "write");
    run_selected(0..1, |seed, dir| {
        let now = script.run(seed, dir)?;
        if writes {
            fs::write(script.snapshot(), &now).unwrap();
        }
        let snapshot = fs::read_to_string(script.snapshot()).unwrap();
        if now == snapshot {
            return Ok(());
        }
        let details = differences(&now, &snapshot).join("\n");
        Err(format!(
            "the output has changed. If that is intended, run: {REGENERATE}\n{details}"
        ))
    });
}

#[test]
fn the_output_after_mistakes_is_as_recorded() {
    compare(&MISTAKES);
}

#[test]
fn the_output_of_failovers_and_failbacks_is_as_recorded() {
    compare(&ROUND_TRIPS);
}

#[test]
fn the_output_for_a_broken_source_is_as_recorded() {
    compare(&BROKEN_SOURCE);
}

#[test]
fn the_output_for_a_broken_standby_is_as_recorded() {
    compare(&BROKEN_STANDBY);
}

#[test]
fn every_diagnosis_has_a_scene() {
    let all = String::from_iter(SCRIPTS.iter().map(Script::lines));
    let scenes = all.lines().filter_map(|line| line.strip_prefix("scene "));
    let diagnoses = BTreeSet::from_iter(scenes.map(|scene| scene.split(['-', ' ']).next()));
    assert_eq!(diagnoses.len(), DIAGNOSES);
}
