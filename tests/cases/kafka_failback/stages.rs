//! Stops a failback between its steps, so that a case can examine or change both clusters there.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::process::Command;

use rustix::fs::{CWD, Mode, OFlags, mkfifoat};
use serde_json::{Value, json};
use tarn_tests::driver::Cluster;
use tarn_tests::process::Process;
use tarn_tests::tarn::{Tarn, mirror_command};
use tarn_tests::wait;

use crate::fixture::{SOON, unique};
use crate::subcommands::on_terminal;

/// Confirms the plan of the failback in `line`, and answers no to the question before the cutover.
/// Kafka then has the records, and Tarn still accepts writes. Returns the report.
#[track_caller]
pub(crate) fn decline_cutover(tarn: &Tarn, line: &str) -> Value {
    let line = line.replace("--yes", "") + " --json > report.json";
    let output = on_terminal(tarn, &line, "echo y; echo n");
    let is_declined = output.code == 2 && output.stdout.contains("There was no cutover");
    assert!(is_declined, "{line}: {output:?}");
    serde_json::from_slice(&fs::read(tarn.dir().join("report.json")).unwrap()).unwrap()
}

/// A failback that cannot begin the truncation. Its standard output is a full pipe, so it blocks
/// when it says that the applications can start on Kafka.
pub(crate) struct HeldFailback {
    pub(crate) process: Process,
    _pipe: File,
}

impl HeldFailback {
    pub(crate) fn start(tarn: &Tarn, bootstrap: &str, line: &str) -> HeldFailback {
        let path = tarn.dir().join(unique("failback.pipe"));
        mkfifoat(CWD, &path, Mode::RUSR | Mode::WUSR).unwrap();
        let mut options = File::options();
        options.custom_flags(OFlags::NONBLOCK.bits().cast_signed());
        let mut pipe = options.read(true).write(true).open(&path).unwrap();
        while pipe.write(&[0; 4096]).is_ok() {}

        let failback = mirror_command(bootstrap, &format!("{line} --full"));
        let mut command = Command::new("sh");
        command.args(["-c", r#"exec "$@" > "$0""#]).arg(&path);
        command.arg(failback.get_program());
        command.args(failback.get_args());
        command.env_remove("TARN_COMMAND_CONFIG");
        let log = tarn.dir().join(unique("failback.log"));
        HeldFailback {
            process: Process::spawn("failback", command, &log).unwrap(),
            _pipe: pipe,
        }
    }

    /// Kills the command once it has moved the groups.
    #[track_caller]
    pub(crate) fn kill_after_cutover(mut self) {
        wait::until(SOON * 4, "the groups have moved", || {
            let output = self.process.output();
            assert!(self.process.check_running().is_ok(), "{output}");
            let has_moved = output.lines().any(|line| line.starts_with("groups:"));
            has_moved.then_some(()).ok_or(output)
        });
        self.process.kill();
    }
}

/// Runs the failback in `line`, and kills it between the move of the groups and the truncation.
#[track_caller]
pub(crate) fn kill_after_cutover(tarn: &Tarn, line: &str) {
    HeldFailback::start(tarn, &tarn.bootstrap(), line).kill_after_cutover();
}

/// Kafka's producer gets an error that names the reason.
#[track_caller]
pub(crate) fn assert_rejects_writes(tarn: &Cluster, topic: &str) {
    let end = tarn.end_offset(topic, 0);
    let records = json!([{"key": "late", "value": "late", "partition": 0}]);
    let outcome = tarn.try_call("produce", json!({"topic": topic, "records": records}));
    let error = outcome.unwrap_err();
    assert!(error.message.contains("failed back to Kafka"), "{error}");
    assert_eq!(tarn.end_offset(topic, 0), end);
}
