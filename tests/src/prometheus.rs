//! Owns a real Prometheus on loopback, and `promtool`. What they should say is up to the cases.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};

use crate::process::{self, Process, Scratch};
use crate::{http, not_run, ports, wait};

const LIMIT: Duration = Duration::from_secs(60);

/// Whether both programs are there; if not, the case is counted as not run.
#[must_use]
pub fn is_installed() -> bool {
    let runs = |program| Command::new(program).arg("--version").output().is_ok();
    let is_there = runs("prometheus") && runs("promtool");
    if !is_there {
        not_run::note("no prometheus and promtool");
    }
    is_there
}

/// Runs `promtool ARGUMENTS` by a shell, in a folder with these files (name, text).
///
/// # Panics
/// When it finds fault.
pub fn promtool(arguments: &str, files: &[(&str, &str)]) {
    let scratch = folder_with(files);
    let mut command = Command::new("sh");
    command.args(["-c", &format!("exec promtool {arguments}")]);
    command.current_dir(scratch.path());
    let output = process::run(command, LIMIT).expect("promtool");
    assert_eq!(output.code, 0, "{}{}", output.stdout, output.stderr);
}

fn folder_with(files: &[(&str, &str)]) -> Scratch {
    let scratch = Scratch::new("prometheus");
    for (name, text) in files {
        fs::write(scratch.path().join(name), text).expect("a file for Prometheus");
    }
    scratch
}

/// A running server.
#[derive(Debug)]
pub struct Prometheus {
    port: u16,
    process: Process,
    _scratch: Scratch,
}

impl Prometheus {
    /// Starts it with one scrape `job`; it evaluates `rules` twice between two scrapes.
    ///
    /// # Panics
    /// When it cannot be started.
    #[must_use]
    pub fn start(job: &Value, rules: &str, scrape_interval: Duration) -> Self {
        let ms = scrape_interval.as_millis();
        // JSON is YAML.
        let config = json!({
            "global": {
                "scrape_interval": format!("{ms}ms"),
                "evaluation_interval": format!("{}ms", ms / 2),
            },
            "rule_files": ["alerts.yml"],
            "scrape_configs": [job],
        });
        let scratch = folder_with(&[
            ("prometheus.yml", &config.to_string()),
            ("alerts.yml", rules),
        ]);
        let port = ports::free_port();
        let mut command = Command::new("prometheus");
        command
            .args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"])
            .arg(format!("--web.listen-address=127.0.0.1:{port}"))
            .current_dir(scratch.path());
        let process = Process::spawn("prometheus", command, &scratch.path().join("log"));
        Self {
            port,
            process: process.expect("prometheus"),
            _scratch: scratch,
        }
    }

    /// The `data` of `/api/v1/PATH`.
    ///
    /// # Panics
    /// When it does not come up, or refuses the question.
    #[must_use]
    pub fn api(&self, path: &str) -> Value {
        let response = wait::until(LIMIT, "Prometheus answers", || {
            match http::get(self.port, &format!("/api/v1/{path}")) {
                Ok(response) if response.status != 503 => Ok(response),
                other => Err(format!("{other:?}\n{}", self.process.tail(10))),
            }
        });
        assert_eq!(response.status, 200, "{}", response.body);
        serde_json::from_str::<Value>(&response.body).expect("JSON")["data"].take()
    }

    /// The series that an expression gives now.
    #[must_use]
    pub fn query(&self, expression: &str) -> Vec<Value> {
        let escaped: Vec<_> = expression.bytes().map(|b| format!("%{b:02x}")).collect();
        let data = self.api(&format!("query?query={}", escaped.concat()));
        data["result"].as_array().cloned().unwrap_or_default()
    }

    /// The names of the alerts in an expression over `ALERTS`.
    #[must_use]
    pub fn alerts(&self, expression: &str) -> BTreeSet<String> {
        let name = |series: &Value| Some(series["metric"]["alertname"].as_str()?.to_owned());
        self.query(expression).iter().filter_map(name).collect()
    }
}
