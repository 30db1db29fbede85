//! Runs a script of `tests/console` in Chromium. The script prints a line of JSON for each thing
//! that it wants done to the clusters.

use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::Value;
use tarn_tests::{not_run, process};

const INSTALL_LIMIT: Duration = Duration::from_secs(600);
/// The exit code of `install.sh` if Node.js or Chromium is missing.
const MISSING: i32 = 3;

fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("console")
        .join(name)
}

/// The path of Chromium.
pub(super) struct Browser(String);

impl Browser {
    /// `None` if the case cannot run, which is then reported.
    pub(super) fn install() -> Option<Browser> {
        let installed = process::run(Command::new(path("install.sh")), INSTALL_LIMIT).unwrap();
        if installed.code == MISSING {
            not_run::note(installed.stderr.trim());
            return None;
        }
        assert_eq!(installed.code, 0, "{installed:?}");
        Some(Browser(installed.stdout.trim().into()))
    }

    /// `respond` gets the cluster, the operation and the fields of each request.
    pub(super) fn run(
        &self,
        script: &str,
        world: &Value,
        mut respond: impl FnMut(&str, &str, Value) -> Value,
    ) {
        // It ends when its input is closed, and limits its own time.
        let mut script = Command::new("node")
            .arg(path(script))
            .env("TARN_WORLD", world.to_string())
            .env("CHROMIUM", &self.0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut responses = script.stdin.take().unwrap();
        for line in BufReader::new(script.stdout.take().unwrap()).lines() {
            let (cluster, operation, fields): (String, String, Value) =
                serde_json::from_str(&line.unwrap()).unwrap();
            writeln!(responses, "{}", respond(&cluster, &operation, fields)).unwrap();
        }
        assert!(script.wait().unwrap().success(), "see the script's output");
    }
}
