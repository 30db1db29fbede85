//! The JSON and the exit codes of `tarn mirror`, as a release printed them. Later releases may add
//! fields, list items and warnings, but must keep everything else.

use std::path::PathBuf;

use serde_json::{Value, json};
use tarn_model::recorded::{ANY, includes};
use tarn_tests::cluster::SETTLE_LIMIT;
use tarn_tests::process::Output;
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use super::{run, succeeds};

/// Fields that vary, besides times and durations. Texts for people are not stable.
const VARYING: [&str; 15] = [
    "time",
    "text",
    "message",
    "reason",
    "summary",
    "remedy",
    "omittedDetails",
    "lagBytesEstimate",
    "lagRecordsAtLeast",
    "detail",
    "throughput",
    "seconds",
    "transactionsPerSecond",
    "usableBytes",
    "directory",
];
/// Lists of such texts.
const TEXT_LISTS: [&str; 9] = [
    "unchecked",
    "details",
    "problems",
    "notes",
    "warnings",
    "nextSteps",
    "problemDetails",
    "remedies",
    "steps",
];
/// Such texts in a verdict. Elsewhere, fields of these names are stable.
const VERDICT_TEXTS: [&str; 3] = ["state", "loss", "advice"];

/// `tarn mirror` of one release, for one cluster.
pub(super) struct Tool<'a> {
    pub(super) program: PathBuf,
    pub(super) node: &'a Tarn,
    /// The mirror's `bootstrap.servers`.
    pub(super) source: String,
}

impl Tool<'_> {
    pub(super) fn run(&self, command: &str) -> Output {
        let address = self.node.bootstrap();
        let arguments = format!("mirror {command} --json --bootstrap-server {address}");
        run(&self.program, self.node.dir(), &arguments)
    }

    /// The JSON of a command that must succeed.
    #[track_caller]
    pub(super) fn json(&self, command: &str) -> Value {
        serde_json::from_str(&succeeds(self.run(command))).unwrap()
    }

    fn output(&self, command: &str) -> Value {
        let output = self.run(command);
        let stdout = output.stdout.replace(&self.source, "SOURCE");
        let stdout = stdout.replace(&self.node.bootstrap(), "NODE");
        let stdout: Value = serde_json::from_str(&stdout).expect(&output.stderr);
        json!({"command": command, "code": output.code, "stdout": stdout})
    }

    /// Runs the commands, and returns what later releases must print too.
    pub(super) fn record(&self, commands: &[&str]) -> Value {
        let outputs = commands.iter().map(|command| self.output(command));
        let mut recorded = Value::from_iter(outputs);
        mask_varying(&mut recorded);
        recorded
    }

    /// Repeats each recorded query until it matches, because a node loads its state after a start.
    pub(super) fn await_queries(&self, recorded: &Value) {
        for query in recorded.as_array().unwrap() {
            let command = query["command"].as_str().unwrap();
            wait::until(SETTLE_LIMIT, command, || {
                let output = self.output(command);
                includes(&output, query).map_err(|why| format!("{why}\n{output}"))
            });
        }
    }

    /// Runs each recorded command once.
    pub(super) fn check_changes(&self, recorded: &Value) {
        for change in recorded.as_array().unwrap() {
            let output = self.output(change["command"].as_str().unwrap());
            includes(&output, change).unwrap_or_else(|why| panic!("{why}\n{output}"));
        }
    }
}

/// Up to 0.5.0, a failover without an option left transactions as they were. On a copy that has
/// transactions, the recorded result of such a command now needs `--consistent=false`.
pub(super) fn ask_for_plain_failovers(recorded: &mut Value) {
    for output in recorded.as_array_mut().unwrap() {
        let command = output["command"].as_str().unwrap();
        if command.starts_with("failover ") && !command.contains("--consistent") {
            output["command"] = format!("{command} --consistent=false").into();
        }
    }
}

fn mask_varying(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(mask_varying),
        Value::Object(fields) => {
            // The result of this item depends on the free space of the machine.
            if fields.get("id").is_some_and(|id| id == "disk") {
                fields.insert("status".into(), ANY.into());
            }
            if fields.contains_key("situation") {
                fields.extend(VERDICT_TEXTS.map(|name| (name.to_owned(), ANY.into())));
            }
            for (name, value) in fields {
                let is_error = name == "error" || name == "unknownBecause";
                let is_error_text = is_error && value.is_string();
                if name.ends_with("Ms") || is_error_text || VARYING.contains(&name.as_str()) {
                    *value = ANY.into();
                } else if TEXT_LISTS.contains(&name.as_str()) && value.is_array() {
                    *value = json!([]);
                } else {
                    mask_varying(value);
                }
            }
        }
        _ => {}
    }
}

#[test]
fn additions_pass_and_removals_and_changes_fail() {
    let mut recorded = json!({"code": 0, "atMs": 1, "notes": ["text"],
        "items": [{"id": "a", "status": "pass"}, {"id": "b", "status": "warn"}]});
    let original = recorded.clone();
    mask_varying(&mut recorded);
    let passes = |path: &str, value: Value| {
        let mut now = original.clone();
        *now.pointer_mut(path).unwrap() = value;
        includes(&now, &recorded).is_ok()
    };
    let [a, b] = [0, 1].map(|index| &original["items"][index]);
    assert!(passes("/atMs", json!(2)) && passes("/notes", json!([])));
    assert!(passes("/items", json!([a, {"id": "new"}, b])));
    assert!(passes(
        "/items/0",
        json!({"id": "a", "status": "warn", "new": 1})
    ));
    for (path, value) in [
        ("/code", json!(4)),
        ("/notes", json!("text")),
        ("/items", json!([a])),
        ("/items", json!([b, a])),
        ("/items/0", json!({"id": "a"})),
        ("/items/0/status", json!("fail")),
        ("/items/1/status", json!("pass")),
        ("", json!({"code": 0, "notes": [], "items": [a, b]})),
    ] {
        assert!(!passes(path, value.clone()), "{path} {value}");
    }
}
