//! Commands check before they change anything, and exit 0 only when everything was done.

mod brokers;
mod drills;
mod error_kinds;
mod limits;
mod options;
mod permissions;
mod promote;
mod reports;

use std::process::Command;
use std::time::Duration;

use serde_json::json;
use tarn_tests::process::{self, Output};
use tarn_tests::raw::{self, RawClient};
use tarn_tests::sasl::PLAIN_MODULE;
use tarn_tests::settings::{Settings, with_settings};
use tarn_tests::tarn::{Tarn, program};
use tarn_tests::wait;

use crate::security::acls::{self, PASSWORD};

const LIMIT: Duration = Duration::from_secs(90);
const PROMOTE: &str = "promote m --quiet-period 100ms --yes --full";
/// With it, only a command starts a refresh or a group sync.
const NO_REFRESH: (&str, &str) = ("mirror.metadata.refresh.interval.ms", "3600000");
const DENIED: i64 = 29;

/// A line that begins with an option is for `kafka-mirrors.sh`, and for mirror `m` unless it names
/// another. Any other line is for `tarn mirror`. `''` is an empty argument.
fn command(bootstrap: &str, line: &str) -> Command {
    let is_script = line.starts_with("--");
    let mut command = Command::new(program());
    command.arg(if is_script { "mirrors" } else { "mirror" });
    command.args(["--bootstrap-server", bootstrap]);
    command.args(line.split(' ').map(|it| it.trim_matches('\'')));
    if is_script && !line.contains("--mirror ") {
        command.args(["--mirror", "m"]);
    }
    command.env_remove("TARN_COMMAND_CONFIG");
    command
}

fn execute(bootstrap: &str, line: &str) -> Output {
    process::run(command(bootstrap, line), 2 * LIMIT).unwrap()
}

/// Checks the exit code and that the output has all `phrases`. Returns both streams.
#[track_caller]
fn check(output: &Output, code: i32, phrases: &[&str]) -> String {
    let text = format!("{}{}", output.stdout, output.stderr);
    let has_all = phrases.iter().all(|it| text.contains(it));
    assert!(
        output.code == code && has_all,
        "{phrases:?}: exit {}\n{text}",
        output.code
    );
    text
}

#[track_caller]
fn run(tarn: &Tarn, line: &str, code: i32, phrases: &[&str]) -> String {
    check(&execute(&tarn.bootstrap(), line), code, phrases)
}

fn await_output(tarn: &Tarn, line: &str, is_expected: impl Fn(&str) -> bool) {
    wait::until(LIMIT, line, || {
        let output = execute(&tarn.bootstrap(), line);
        let text = output.stdout + &output.stderr;
        (output.code == 0 && is_expected(&text))
            .then_some(())
            .ok_or(text)
    });
}

#[track_caller]
fn assert_all_mirrored(tarn: &Tarn) {
    let rows = tarn.describe("m");
    let is_mirrored = rows.iter().all(|it| it["desiredState"] == "MIRRORING");
    assert!(!rows.is_empty() && is_mirrored, "{rows:?}");
}

fn admin(port: u16) -> RawClient {
    RawClient::connect(port).unwrap()
}

/// Retries until the partition accepts the records.
fn write(port: u16, topic: &str, partition: i32, count: usize) {
    let mut request = acls::produce(topic, &raw::batch(raw::PLAIN, &vec!["value"; count]));
    request["TopicData"][0]["PartitionData"][0]["Index"] = json!(partition);
    acls::call_until(&mut admin(port), 0, "Produce", 9, request);
}

/// Creates topics of 100 records at the source, and mirrors them completely.
fn mirror(source: u16, tarn: &Tarn, topics: &[&str], configs: &[(&str, &str)]) {
    for topic in topics {
        acls::create_topic(&mut admin(source), topic);
        write(source, topic, 0, 100);
    }
    tarn.create_mirror("m", &format!("127.0.0.1:{source}"), configs);
    tarn.add_topics("m", &topics.join("|"));
    await_output(tarn, "--describe --json", |text| {
        text.matches(r#""destinationOffset":100"#).count() == topics.len()
    });
}

fn start(settings: &[(&str, &str)]) -> Tarn {
    let small = [
        ("offsets.topic.num.partitions", "1"),
        ("mirror.state.topic.num.partitions", "1"),
    ];
    Tarn::start_with(&[&small, settings].concat())
}

fn credentials(user: &str) -> Settings {
    let jaas = format!(r#"{PLAIN_MODULE} required username="{user}" password="{PASSWORD}";"#);
    Settings::default()
        .set("security.protocol", "SASL_PLAINTEXT")
        .set("sasl.mechanism", "PLAIN")
        .set("sasl.jaas.config", jaas)
}

/// A node with an authorizer. Clients of its plain listener are super users.
struct Secured {
    tarn: Tarn,
    users_port: u16,
}

impl Secured {
    fn start(settings: &[(&str, &str)]) -> Secured {
        let settings = acls::guarded(&["alice", "bob", "ops"]).with("", settings.iter().copied());
        Secured {
            tarn: start(&settings.pairs()),
            users_port: settings.port("USERS"),
        }
    }

    fn grant(&self, user: &str, rules: &[&str]) {
        acls::grant(&mut admin(self.tarn.port()), user, rules);
    }

    fn revoke_all(&self, user: &str) {
        let request = json!({"Filters": [acls::acls_of(user)]});
        acls::call_until(&mut admin(self.tarn.port()), 0, "DeleteAcls", 3, request);
    }

    fn acls_of(&self, user: &str) -> String {
        acls::call(
            &mut admin(self.tarn.port()),
            "DescribeAcls",
            3,
            acls::acls_of(user),
        )
        .to_string()
    }

    fn await_fetch_error(&self, user: &str, topic: &str, expected: i64) {
        wait::until(
            LIMIT,
            &format!("{user} gets {expected} for {topic}"),
            || {
                let code = self.fetch_error(user, topic);
                (code == expected).then_some(()).ok_or(code.to_string())
            },
        );
    }

    fn fetch_error(&self, user: &str, topic: &str) -> i64 {
        let request =
            json!({"Topics": [{"Topic": topic, "Partitions": [{"PartitionMaxBytes": 1}]}]});
        acls::error(&acls::call(
            &mut acls::log_in(self.users_port, user),
            "Fetch",
            12,
            request,
        ))
    }

    fn execute_as(&self, user: &str, line: &str) -> Output {
        let file = self.tarn.dir().join(user);
        let config = with_settings(String::new(), &credentials(user).pairs());
        std::fs::write(&file, config).unwrap();
        let line = format!("{line} --command-config {}", file.display());
        execute(&format!("127.0.0.1:{}", self.users_port), &line)
    }

    #[track_caller]
    fn run_as(&self, user: &str, line: &str, code: i32, phrases: &[&str]) {
        check(&self.execute_as(user, line), code, phrases);
    }
}
