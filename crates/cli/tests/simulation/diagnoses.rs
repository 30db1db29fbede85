//! In every diagnosis, the status, the check and the previews print what a release printed.
//!
//! Text must be equal, and JSON may only gain fields, list items and warnings. The scripts, the
//! patterns of what varies between runs and the corrections are in `tests/releases`.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use regex::Regex;
use serde_json::Value;
use tarn_model::incident::Shape::{SeparateController, Single};
use tarn_model::incident::{PRINTED_FILE, Plan, Printed, SCRIPT_FILE, Shape, Step};
use tarn_model::recorded::includes;

use crate::{child, run_selected};

/// The output of the latest release is compared with today's, and that of the former with it.
const RELEASE: &str = "7c0e33cb";
const FORMER_RELEASE: &str = "fa04d19e";
/// The number of diagnoses that the scripts reach.
const DIAGNOSES: usize = 23;

/// A part of `diagnoses.txt`.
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
    let releases = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/releases");
    Path::new(releases).join(name)
}

fn gzip(option: &str, file: &Path) -> Vec<u8> {
    let output = Command::new("gzip").arg(option).arg(file).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    output.stdout
}

impl Script {
    /// The lines that precede the first part, and those of this part.
    fn lines(&self) -> String {
        let all = fs::read_to_string(path("diagnoses.txt")).unwrap();
        let mut parts = all.split("\n== ");
        let common = parts.next().unwrap();
        let own = parts.find_map(|part| part.strip_prefix(self.name));
        format!("{common}{}", own.unwrap())
    }

    fn run(&self, seed: u64, dir: &Path) -> Result<Vec<Printed>, String> {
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
        Ok(serde_json::from_slice(&fs::read(dir.join(PRINTED_FILE)).unwrap()).unwrap())
    }

    fn recording(&self, release: &str) -> PathBuf {
        path(&format!("{release}/diagnoses-{}.json.gz", self.name))
    }

    fn recorded(&self, release: &str) -> Vec<Printed> {
        serde_json::from_slice(&gzip("-dc", &self.recording(release))).unwrap()
    }

    /// Fails unless the `outputs` of a later version are those of `release`.
    fn compare(&self, mut outputs: Vec<Printed>, release: &str) -> Result<(), String> {
        let mut recorded = self.recorded(release);
        normalize(&mut recorded);
        correct(&mut recorded, release);
        assert_eq!(outputs.len(), recorded.len());
        let mut differences = Vec::from_iter(outputs.iter().flat_map(missing_from_plan));
        normalize(&mut outputs);
        let pairs = outputs.iter().zip(&recorded);
        differences.extend(pairs.filter_map(|(now, old)| difference(now, old)));
        match differences.is_empty() {
            true => Ok(()),
            false => Err(differences.join("\n\n")),
        }
    }
}

/// A paragraph with lines that begin with `in`, `-` and `+`.
struct Replacement {
    scenes: Vec<String>,
    old: String,
    new: String,
}

fn replacements(file: &str) -> Vec<Replacement> {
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
    let content = fs::read_to_string(path(file)).unwrap();
    let paragraphs = content.split("\n\n").map(parse);
    paragraphs.filter(|it| !it.old.is_empty()).collect()
}

/// Replaces what depends on the schedule of a run.
fn normalize(outputs: &mut [Printed]) {
    for replacement in replacements("varying.txt") {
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

fn corrections(release: &str) -> Vec<Replacement> {
    replacements(&format!("{release}/corrections.txt"))
}

/// Applies the changes that were made on purpose between this release and the next version.
fn correct(outputs: &mut [Printed], release: &str) {
    for Replacement { scenes, old, new } in corrections(release) {
        for scene in &scenes {
            let of_scene = outputs.iter_mut().filter(|output| output.scene == *scene);
            let texts = Vec::from_iter(of_scene.flat_map(|it| [&mut it.text, &mut it.json]));
            // The scene of another script has no text here.
            let is_needed = texts.is_empty() || texts.iter().any(|text| text.contains(&old));
            assert!(is_needed, "the scene {scene} does not have: {old}");
            for text in texts {
                *text = text.replace(&old, &new);
            }
        }
    }
}

/// The sentences of the recordings that have moved into a plan, by scene and a part of the command.
/// `varying.txt` removes the plans from the comparison, so these sentences are checked separately.
const MOVED: [(&str, &str, &[&str]); 5] = [
    (
        "failedOver",
        "--delete-lost-records --reconcile-tables --dry-run",
        &[
            "Replace the log of 1 partition on Kafka: save the lost records on Tarn, append Tarn's \
             whole log (304 bytes), move the groups, and delete the old log. Every offset changes.",
            "The saved records are not replicated. Export them: tarn mirror truncated export m \
             --salvaged",
            "Readers that are not group members",
            "Searches by time can find nothing in the replaced partitions of t indefinitely",
            RECONCILED,
        ],
    ),
    (
        "failedOver",
        "--keep-offsets --dry-run",
        &[
            "Keeping the offsets takes 0 abort markers on Kafka (0.0 MB before replication, which \
             counts toward retention.bytes), and about ",
            "Offsets cannot be equal where Kafka has used them already, so stored positions can \
             repeat records in: t-0, table-0",
            "Some clients deliver markers as records, such as kafka-python 2.0.2 and the Reader of \
             kafka-go 0.4.51. Markers cannot be removed.",
            "a protocol from before Kafka 0.11 stop at the markers",
        ],
    ),
    (
        "tablesDiffer",
        "--reconcile-tables --dry-run",
        &[RECONCILED],
    ),
    ("stalled", "undo m --all --dry-run", &[CREATED]),
    ("deletion", "undo m --all --dry-run", &[CREATED]),
];
const RECONCILED: &str = "give up to 2 keys Tarn's value or a tombstone";
const CREATED: &str = "Reconfigure topic _schemas: create it with 1 partition and its configs.";

/// The sentences of [`MOVED`] that the plan of this output lacks.
fn missing_from_plan(output: &Printed) -> Vec<String> {
    let (_, plan) = output.text.split_once("Plan for ").unwrap_or_default();
    let mut missing = Vec::new();
    for (scene, command, sentences) in MOVED {
        if output.scene == scene && output.command.contains(command) {
            for sentence in sentences.iter().filter(|it| !plan.contains(**it)) {
                missing.push(format!("{scene}: no \"{sentence}\" in:\n{}", output.text));
            }
        }
    }
    missing
}

fn difference(now: &Printed, recorded: &Printed) -> Option<String> {
    let parse = |json: &str| serde_json::from_str::<Value>(json).expect(json);
    let detail = if now.text == recorded.text {
        let reason = includes(&parse(&now.json), &parse(&recorded.json)).err()?;
        format!("{reason}\n{}", now.json)
    } else {
        format!("{}instead of\n{}", now.text, recorded.text)
    };
    Some(format!("{}, {}:\n{detail}", now.scene, now.command))
}

fn compare(script: &Script) {
    let released = script.recorded(RELEASE);
    assert_eq!(script.compare(released, FORMER_RELEASE), Ok(()));
    run_selected(0..1, |seed, dir| {
        script.compare(script.run(seed, dir)?, RELEASE)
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
fn every_diagnosis_and_every_corrected_scene_is_recorded() {
    let outputs = SCRIPTS.iter().flat_map(|script| script.recorded(RELEASE));
    let scenes = BTreeSet::from_iter(outputs.map(|output| output.scene));
    let diagnoses = BTreeSet::from_iter(scenes.iter().map(|scene| scene.split('-').next()));
    assert_eq!(diagnoses.len(), DIAGNOSES);
    let corrections = [FORMER_RELEASE, RELEASE].map(corrections);
    for scene in corrections.iter().flatten().flat_map(|it| &it.scenes) {
        assert!(scenes.contains(scene), "{scene} is not recorded");
    }
}

#[test]
#[ignore = "rewrites the diagnoses of tests/releases/$TARN_TEST_RELEASE with this build"]
fn record() {
    let release = std::env::var("TARN_TEST_RELEASE").expect("TARN_TEST_RELEASE");
    fs::create_dir_all(path(&release)).unwrap();
    for script in SCRIPTS {
        run_selected(0..1, |seed, dir| {
            script.run(seed, dir)?;
            let compressed = gzip("-9nc", &dir.join(PRINTED_FILE));
            fs::write(script.recording(&release), compressed).map_err(|error| error.to_string())
        });
    }
}
