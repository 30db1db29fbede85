//! The console's API on a node without authentication: its guards, and the life of a job.

use std::io::{Read, Write};
use std::process::Command;

use regex::Regex;
use serde_json::{Value, json};
use tarn_tests::cluster::SETTLE_LIMIT;
use tarn_tests::ports::free_port;
use tarn_tests::process::{Process, Scratch};
use tarn_tests::raw::RawClient;
use tarn_tests::settings::Settings;
use tarn_tests::tarn::{Tarn, program};
use tarn_tests::{http, librdkafka, wait};

use crate::security::AUTHORIZER;
use crate::security::acls::{PASSWORD, create_topic, grant, guarded};

const JSON: &str = "Host: localhost\r\nContent-Type: application/json";

/// A client of a console.
pub(super) struct Console {
    port: u16,
    /// Those of each call, with the cookie of the session.
    headers: String,
}

impl Console {
    fn at(port: u16) -> Console {
        let headers = JSON.into();
        Console { port, headers }
    }

    pub(super) fn start() -> (Tarn, Console) {
        Console::start_with(Settings::default())
    }

    pub(super) fn start_with(settings: Settings) -> (Tarn, Console) {
        let port = free_port();
        let settings = settings
            .set("console.listener", format!("http://127.0.0.1:{port}"))
            .set("console.allowed.hosts", "dr.example")
            .set("config.providers.remote.allowed.paths", "/listed")
            .set("mirror.describe.configs.sensitive.values", true)
            .set("mirror.state.topic.num.partitions", 1)
            .set("offsets.topic.num.partitions", 1);
        (Tarn::start_with(&settings.pairs()), Console::at(port))
    }

    /// A client with a session of the `user`.
    pub(super) fn log_in(&self, user: &str) -> Console {
        let login = json!({"user": user, "password": PASSWORD}).to_string();
        let (_, head, body) = self.send("POST /api/v1/session", JSON, &login);
        let (_, cookie) = head.split_once("set-cookie: ").expect(&body);
        let (cookie, _) = cookie.split_once(';').unwrap();
        Console {
            port: self.port,
            headers: format!("{JSON}\r\nCookie: {cookie}"),
        }
    }

    /// The status, the head and the body.
    fn send(&self, line: &str, headers: &str, body: &str) -> (u16, String, String) {
        let (mut stream, length) = (http::connect(self.port).unwrap(), body.len());
        let request =
            format!("{line} HTTP/1.0\r\n{headers}\r\nContent-Length: {length}\r\n\r\n{body}");
        // A server that responds early resets the connection after its response.
        let _ = stream.write_all(request.as_bytes());
        let mut response = String::new();
        let _ = stream.read_to_string(&mut response);
        let (head, body) = response.split_once("\r\n\r\n").expect(line);
        (head[9..12].parse().unwrap(), head.into(), body.into())
    }

    /// The body, or the error with its status.
    pub(super) fn call(&self, method: &str, path: &str, body: &str) -> Result<Value, String> {
        match self.send(&format!("{method} /api/v1/{path}"), &self.headers, body) {
            (200, _, body) => Ok(serde_json::from_str(&body).unwrap()),
            (status, _, body) => Err(format!("{status} {body}")),
        }
    }

    pub(super) fn post(&self, path: &str, body: Value) -> Result<Value, String> {
        self.call("POST", path, &body.to_string())
    }

    /// Plans an action on mirror `m`, and returns the body that starts it.
    pub(super) fn plan(&self, mut request: Value) -> Value {
        request["mirror"] = json!("m");
        let plan = wait::until(SETTLE_LIMIT, "a plan", || {
            self.post("plans", request.clone())
        });
        json!({"plan": plan["id"], "confirmation": plan["confirmation"]})
    }

    #[track_caller]
    pub(super) fn until(&self, path: &str, text: &str) -> Value {
        wait::until(SETTLE_LIMIT, text, || {
            let body = self.call("GET", path, "")?;
            let found = body.to_string().contains(text);
            found.then(|| body.clone()).ok_or(body.to_string())
        })
    }

    /// Starts a job and returns its path.
    pub(super) fn start_job(&self, start: Value) -> String {
        format!(
            "jobs/{}",
            self.post("jobs", start).unwrap()["id"].as_str().unwrap()
        )
    }

    #[track_caller]
    pub(super) fn run(&self, request: Value) -> Value {
        self.until(&self.start_job(self.plan(request)), "succeeded")
    }
}

pub(super) fn produce(tarn: &Tarn, topic: &str, values: &[&[u8]]) {
    let results = librdkafka::produce(&tarn.bootstrap(), topic, 0, values, &[]).unwrap();
    assert!(results.iter().all(Result::is_ok), "{results:?}");
}

/// The command in a preview selects the same topics as the preview.
fn commands_are_equivalent(console: &Console) {
    for mut request in [
        json!({"action": "pause", "topics": ["s.*"], "regex": true}),
        json!({"action": "failover", "all": true}),
        json!({"action": "failover", "all": true, "consistent": false, "fence": false,
            "offsetGap": 5}),
        json!({"action": "promote", "topics": ["t"], "force": true, "fence": false,
            "abortTransactions": true}),
        json!({"action": "drill", "all": true, "prefix": "-x."}),
    ] {
        request["mirror"] = json!("m");
        let plan = console.post("plans", request).unwrap();
        let arguments = plan["command"]
            .as_str()
            .unwrap()
            .strip_prefix("tarn")
            .unwrap();
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("\"$0\" {arguments} --dry-run --json")]);
        let output = shell.arg(program()).output().unwrap();
        let report: Value = serde_json::from_slice(&output.stdout).expect(arguments);
        assert_eq!(
            report["topics"], plan["report"]["topics"]["rows"],
            "{arguments}"
        );
    }
}

/// Each of these fits in a request, but not its items multiplied with each other or their cost.
fn large_requests_are_bounded(console: &Console) {
    let keys = String::from_iter((0..35_000).map(|key| format!("{key}\n")));
    let patterns = Vec::from_iter((0..2_000).map(|index| format!("(.{{99}}){{99}}{index}")));
    for (mut request, expected) in [
        (
            json!({"action": "configure", "config": keys}),
            "may be part of a value",
        ),
        (
            json!({"action": "restore", "topics": ["t"], "timeMs": 1, "config": keys}),
            "at most 128 topic configs",
        ),
        (
            json!({"action": "pause", "topics": patterns, "regex": true}),
            "compiled together",
        ),
    ] {
        request["mirror"] = json!("m");
        let error = console.post("plans", request).unwrap_err();
        assert!(
            error.contains(expected) && error.len() < 10_000,
            "{error:.500}"
        );
    }
}

/// A failback and an undo read a truststore in an allowed directory, and no other file of the node.
fn only_allowed_truststores_are_read(console: &Console) {
    for (store, expected) in [
        ("truststore.location=/ca.pem", "not in a directory listed"),
        ("truststore.location=/listed/absent", "cannot read /listed/"),
        ("keystore.location=/listed/key.pem", "only inline values"),
    ] {
        let config = format!("security.protocol=SSL\nssl.{store}");
        for action in ["failback", "undo"] {
            let request =
                json!({"action": action, "mirror": "m", "topics": ["t"], "config": config});
            let error = console.post("plans", request).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}

fn a_preview_shows_values_except_secrets(console: &Console, source: &str) {
    let config = format!(
        "sasl.mechanism=PLAIN\nsecurity.protocol=SASL_PLAINTEXT\nsasl.jaas.config=org.apache.\
         kafka.common.security.plain.PlainLoginModule required username=super \
         password=\"{PASSWORD}\";\nmirror.acl.sync.enable=false"
    );
    let request = json!({"action": "create", "mirror": "m", "source": source, "config": config});
    let plan = console.post("plans", request).unwrap().to_string();
    for shown in ["sasl.mechanism=PLAIN", "sasl.jaas.config=(hidden)"] {
        assert!(plan.contains(shown) && !plan.contains(PASSWORD), "{plan}");
    }
}

#[test]
fn requests_from_other_sites_and_bad_input_are_rejected() {
    let settings = guarded(&["super"]);
    let source = Tarn::start_with(&settings.pairs());
    let (_tarn, console) = Console::start();
    let (status, head, _) = console.send("GET /", "Host: dr.example:8443", "");
    assert_eq!(status, 200);
    assert!(
        head.contains("content-security-policy: default-src 'none'"),
        "{head}"
    );
    let create = json!({"action": "create", "mirror": "m", "source": source.bootstrap()});
    let create = create.to_string();
    let plans = "POST /api/v1/plans";
    for (line, headers, expected) in [
        (plans, &*format!("{JSON}\r\nOrigin: http://localhost"), 200),
        (plans, &format!("{JSON}\r\nOrigin: http://localhost:1"), 403),
        (plans, &format!("{JSON}\r\nOrigin: null"), 403),
        (plans, &format!("{JSON}\r\nSec-Fetch-Site: same-site"), 403),
        (plans, "Host: localhost\r\nContent-Type: text/plain", 400),
        ("GET /api/v1/mirrors", "Host: rebound.example", 403),
        ("GET /api/v1/mirrors", "Accept: */*", 403),
        ("GET /api/v1/mirrors/m/topics", JSON, 404),
        ("GET /api/v1/mirrors/m/topics?limit=-1", JSON, 400),
        ("GET /api/v1/mirrors/m/history?kind=other", JSON, 400),
        ("GET /api/v1/mirrors/m/samples?rangeMs=-1", JSON, 400),
        ("GET /api/v1/mirrors/m/report?format=pdf", JSON, 400),
        ("GET /../Cargo.toml", JSON, 404),
    ] {
        let body = if line == plans { &create } else { "" };
        let (status, head, body) = console.send(line, headers, body);
        assert_eq!(status, expected, "{line} {headers}: {body}");
        assert!(
            head.contains("nosniff") && !head.contains("access-control"),
            "{head}"
        );
    }
    for (fields, expected) in [
        (r#""action":"failover""#, "either some topics or all"),
        (
            r#""action":"failover","topics":[]"#,
            "either some topics or all",
        ),
        (
            r#""action":"failover","all":true,"topics":["t"]"#,
            "either some topics or all",
        ),
        (
            r#""action":"failover","all":true,"consistant":true"#,
            "unknown field",
        ),
        (
            r#""action":"promote","all":true,"consistent":true"#,
            "does not take consistent",
        ),
        (
            r#""action":"create","all":"secret""#,
            "Invalid value at line 1",
        ),
        (r#""action":"failover","offsetGap":-1"#, "between 0 and"),
        (r#""action":"pause","fence":true"#, "does not take fence"),
        (r#""action":"configure""#, "a config to set or to delete"),
        (
            r#""action":"configure","password":"secret""#,
            "both a user and a password",
        ),
        // A failback reaches no other address.
        (
            r#""action":"failback","all":true,"source":"localhost:1""#,
            "does not take source",
        ),
        (&" ".repeat(256 << 10), "413"),
    ] {
        let error = console.call("POST", "plans", &format!(r#"{{"mirror":"m",{fields}}}"#));
        let error = error.unwrap_err();
        assert!(
            error.contains(expected) && !error.contains("secret"),
            "{error}"
        );
    }
    only_allowed_truststores_are_read(&console);
    a_preview_shows_values_except_secrets(&console, &settings.bootstrap("USERS"));
}

#[test]
fn a_job_runs_once_needs_its_confirmation_and_rolls_back_at_a_shutdown() {
    let source = Tarn::start_with(&[("offsets.topic.num.partitions", "1")]);
    let (mut tarn, console) = Console::start();
    let mut at_source = RawClient::connect(source.port()).unwrap();
    for topic in ["t", "slow"] {
        create_topic(&mut at_source, topic);
    }
    produce(&source, "t", &[b"a"]);
    let config = "mirror.allow.full.truncation=true";
    console.run(json!({"action": "create", "source": source.bootstrap(), "config": config}));
    console.run(json!({"action": "add", "topics": ["t", "slow"]}));
    console.until("mirrors/m/topics/t", r#""destinationOffset":1"#);
    commands_are_equivalent(&console);
    let (_, head, _) = console.send("GET /api/v1/mirrors/m/report", JSON, "");
    assert!(head.contains(r#"filename="tarn-report-m.html""#), "{head}");
    large_requests_are_bounded(&console);

    let start = console.plan(json!({"action": "failover", "topics": ["t"], "consistent": true}));
    for wrong in [Value::Null, json!("M")] {
        let rejected = console.post(
            "jobs",
            json!({"plan": start["plan"], "confirmation": wrong}),
        );
        assert!(rejected.unwrap_err().contains("notConfirmed"));
    }
    let job = console.start_job(start.clone());
    console.until(&job, "succeeded");
    assert_eq!(console.post("jobs", start).unwrap()["state"], "succeeded");
    assert_eq!(
        console.until("jobs", "failover")["jobs"]
            .as_array()
            .unwrap()
            .len(),
        3
    );

    // An add would stop the producers even before they have written.
    let add = json!({"action": "add", "topics": ["t"]});
    assert_eq!(console.plan(add.clone())["confirmation"], "m");
    create_topic(&mut RawClient::connect(tarn.port()).unwrap(), "own");
    let config = "mirror.topics.include=o.*";
    let create = json!({"action": "create", "mirror": "n", "source": source.bootstrap(),
        "config": config});
    let rejected = console.post("plans", create).unwrap_err();
    assert!(rejected.contains("on the destination: own"), "{rejected}");
    let edit = json!({"action": "configure", "mirror": "m", "config": config});
    let rejected = console.post("plans", edit).unwrap_err();
    assert!(rejected.contains("on the destination: own"), "{rejected}");

    // Adding it again truncates what was written here, but never more than the preview showed.
    produce(&tarn, "t", &[b"local"]);
    let outdated = console.plan(add.clone());
    assert_eq!(outdated["confirmation"], "m");
    produce(&tarn, "t", &[b"later"]);
    console.until(&console.start_job(outdated), "changed after the preview");
    console.until("mirrors/m/topics?search=stopped", r#""total":1"#);
    console.run(add);

    // At one byte a second, a promote never catches up.
    let mut throttle = Command::new(program());
    throttle.args([
        "mirror",
        "config",
        "m",
        "--set",
        "mirror.throttled.rate=1",
        "-b",
        &tarn.bootstrap(),
    ]);
    assert!(throttle.output().unwrap().status.success());
    console.until("mirrors/m/topics/slow", r#""bytesPerSecond":1"#);
    produce(&source, "slow", &[&[0; 500_000][..]; 40]);
    let promote = json!({"action": "promote", "topics": ["slow"]});
    let job = console.start_job(console.plan(promote.clone()));
    console.until(&job, r#""phase":"begin""#);
    console.post(&format!("{job}/cancel"), json!({})).unwrap();
    console.until(&job, "Not promoted: interrupted");
    console.until(
        &console.start_job(console.plan(promote)),
        r#""phase":"begin""#,
    );
    tarn.stop();
    assert!(!tarn.process().output().contains("unfinished console job"));
    tarn.restart();
    console.until("mirrors", r#""states":{"MIRRORING":2}"#);
    wait::until(SETTLE_LIMIT, "two aborts in the history", || {
        let history = console
            .call("GET", "mirrors/m/history?kind=promote", "")?
            .to_string();
        (history.matches("aborted").count() == 2)
            .then_some(())
            .ok_or(history)
    });
}

#[test]
fn a_failover_obeys_the_configs_and_is_followed_by_a_salvage_and_an_unfence() {
    let source = Tarn::start_with(&[
        ("offsets.topic.num.partitions", "1"),
        ("authorizer.class.name", AUTHORIZER),
        ("super.users", "User:ANONYMOUS"),
    ]);
    let (_tarn, console) = Console::start();
    let mut at_source = RawClient::connect(source.port()).unwrap();
    create_topic(&mut at_source, "t");
    grant(&mut at_source, "shop", &["allow write topic t"]);
    produce(&source, "t", &[b"copied"]);
    let config = "mirror.failover.fence=true";
    console.run(json!({"action": "create", "source": source.bootstrap(), "config": config}));
    console.until("mirrors/m/source-topics", r#""rows":["t"]"#);
    console.run(json!({"action": "add", "all": true}));
    console.until("mirrors/m/topics/t", r#""destinationOffset":1"#);
    console.until("mirrors/m/source-topics", r#""rows":[]"#);
    console.run(json!({"action": "pause", "all": true}));
    produce(&source, "t", &[b"lost"]);

    let await_fence = |is_wanted: bool| {
        wait::until(SETTLE_LIMIT, "the ACLs of the source", || {
            let mut list = Command::new(program());
            list.args(["acl", "list", "--json", "-b", &source.bootstrap()]);
            let output = list.output().unwrap();
            assert!(output.status.success(), "{output:?}");
            let acls = String::from_utf8(output.stdout).unwrap().to_lowercase();
            (acls.contains("deny") == is_wanted)
                .then_some(())
                .ok_or(acls)
        });
    };
    let request = json!({"mirror": "m", "action": "failover", "all": true});
    let plan = console.post("plans", request).unwrap();
    let warning = plan["report"]["fenceWarning"].as_str().unwrap_or_default();
    assert!(warning.contains("will stop its producers"), "{plan}");
    console.run(json!({"action": "failover", "all": true}));
    await_fence(true);
    let job = console.run(json!({"action": "salvage", "all": true}));
    assert_eq!(job["report"]["salvage"]["newRecords"], 1, "{job}");
    console.until("mirrors", r#""kind":"unfence""#);
    console.run(json!({"action": "unfence", "all": true}));
    await_fence(false);
}

#[test]
fn the_demo_is_ready_without_a_warning_and_has_a_synced_group() {
    let (scratch, mut command) = (Scratch::new("demo"), Command::new(program()));
    command.arg("demo").env("TMPDIR", scratch.path());
    let demo = Process::spawn("demo", command, &scratch.path().join("demo.log")).unwrap();
    let port = wait::until(SETTLE_LIMIT, "the address", || {
        let output = demo.output();
        let rest = output
            .split_once("Web console: http://127.0.0.1:")
            .map(|it| it.1);
        let port = rest.and_then(|it| it.split_once('\n')?.0.parse().ok());
        port.ok_or(output.clone())
    });
    Console::at(port).until("mirrors/demo/topics", "orders");
    wait::until(SETTLE_LIMIT, "a check without a warning", || {
        let check = Console::at(port).call("GET", "mirrors/demo/check", "")?;
        // The free space depends on the machine.
        let is_fine = |item: &Value| item["status"] == "pass" || item["id"] == "disk";
        let has_passed = check["items"].as_array().unwrap().iter().all(is_fine);
        has_passed.then_some(()).ok_or(check.to_string())
    });
    let line = Regex::new(r"Group billing is at offset ([1-9]\d*) on the source, and at (\d+) ");
    let line = line.unwrap();
    wait::until(SETTLE_LIMIT, "equal offsets", || {
        let output = demo.output();
        let are_equal = line.captures_iter(&output).any(|it| it[1] == it[2]);
        are_equal.then_some(()).ok_or(output)
    });
}
