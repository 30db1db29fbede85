//! A standby listener as clients, load balancers and the tools see it, and the item `clients`.

use std::io::ErrorKind;
use std::net::TcpStream;
use std::process::Command;

use serde_json::json;
use tarn_tests::cluster::SETTLE_LIMIT;
use tarn_tests::pki::{Authority, Store};
use tarn_tests::ports::{free_port, on_loopback};
use tarn_tests::process::{self, Output};
use tarn_tests::raw::RawClient;
use tarn_tests::settings::Settings;
use tarn_tests::tarn::{Tarn, program};
use tarn_tests::{http, wait};

use super::Tool;
use crate::kafka_failback::stages::kill_after_cutover;

/// A node whose listener APPS follows a mirror, and whose mirror `m` has the topics `a` and `b`.
struct Standby {
    tarn: Tarn,
    tool: Tool,
    port: u16,
    metrics_port: u16,
}

fn start_source(settings: &Settings) -> Tarn {
    let source = Tarn::start_with(&settings.pairs());
    for topic in ["a", "b"] {
        source.cluster().create_topic(topic, 1, json!({}));
    }
    source
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "no `{part}` in:\n{text}");
}

impl Standby {
    fn start(source: &str, followed: &str, settings: Settings) -> Standby {
        let metrics_port = free_port();
        let settings = settings
            .listener("APPS", "PLAINTEXT")
            .set("listener.name.apps.standby.mirror", followed)
            .set(
                "metrics.listener",
                format!("http://127.0.0.1:{metrics_port}"),
            );
        let tarn = Tarn::start_with(&settings.pairs());
        let tool = Tool(tarn.bootstrap());
        tool.ok(&format!("create m --source {source}"));
        tool.ok("add m a b");
        Standby {
            tarn,
            tool,
            port: settings.port("APPS"),
            metrics_port,
        }
    }

    fn status_of(&self, path: &str) -> Result<u16, String> {
        Ok(http::get(self.metrics_port, path)?.status)
    }

    /// The port, the readiness endpoint and the metric agree, and the node itself is ready.
    #[track_caller]
    fn expect_open(&self, is_open: bool) {
        let expected = [200, if is_open { 200 } else { 503 }];
        wait::until(SETTLE_LIMIT, &format!("open is {is_open}"), || {
            let found = [
                self.status_of("/readyz")?,
                self.status_of("/readyz?listener=apps")?,
            ];
            (found == expected)
                .then_some(())
                .ok_or(format!("{found:?}"))
        });
        let error = TcpStream::connect(on_loopback(self.port)).err();
        let refused = (!is_open).then_some(ErrorKind::ConnectionRefused);
        assert_eq!(error.map(|error| error.kind()), refused);
        let scrape = http::get(self.metrics_port, "/metrics").unwrap().body;
        let series = "tarn_standby_listener_open{listener=\"APPS\"";
        let line = scrape
            .lines()
            .find(|line| line.starts_with(series))
            .unwrap();
        assert_eq!(
            line.rsplit(' ').next().unwrap().parse(),
            Ok(f64::from(is_open))
        );
    }

    /// Waits for the status of the item `clients`, and for texts in its details.
    #[track_caller]
    fn expect_item(&self, status: &str, texts: &[&str]) {
        wait::until(SETTLE_LIMIT, &format!("{status} {texts:?}"), || {
            let report = self.tool.check("");
            let item = report.item("clients");
            let has_texts = texts.iter().all(|text| report.has("clients", text));
            (item["status"] == status && has_texts)
                .then_some(())
                .ok_or(item.to_string())
        });
    }

    fn connect(&self) -> RawClient {
        let mut client = RawClient::connect(self.port).unwrap();
        client.call_json("ApiVersions", 0, &json!({})).unwrap();
        client
    }

    fn set_mode(&self, listener: &str, mode: &str) -> Output {
        let mut command = Command::new(program());
        command.args([
            "cluster",
            "listener",
            listener,
            mode,
            "--yes",
            "-b",
            &self.tool.0,
        ]);
        process::run(command, SETTLE_LIMIT).unwrap()
    }
}

#[test]
fn a_standby_listener_serves_from_the_last_failover_to_the_failback() {
    // Without mirroring, the failback takes it for Kafka.
    let source = start_source(&Settings::default().set("mirror.enable", false));
    let mut standby = Standby::start(&source.bootstrap(), "m", Settings::default());
    let tool = Tool(standby.tarn.bootstrap());
    let address = format!("localhost:{}", standby.port);
    standby.expect_open(false);
    standby.expect_item("pass", &["closed until all topics"]);
    assert_eq!(standby.status_of("/readyz?listener=PLAINTEXT"), Ok(200));
    assert_eq!(standby.status_of("/readyz?listener=APS"), Ok(404));

    let reason = "closed, because 1 topic has not failed over (b)";
    assert_has(&tool.ok("failover m a --yes"), reason);
    assert_has(&tool.ok("status m"), reason);
    standby.expect_open(false);
    let promoted = tool.ok("promote m b --yes --quiet-period 200ms");
    assert_has(
        &promoted,
        &format!("Listener APPS is open. Make sure that {address}"),
    );
    assert_has(&tool.ok("status m"), &format!(" at {address}"));
    standby.expect_open(true);

    source.cluster().create_topic("c", 1, json!({}));
    tool.ok("add m c");
    standby.tarn.kill();
    standby.tarn.restart();
    standby.expect_open(true);
    standby.expect_item("warn", &["open until a and all other"]);

    let mut client = standby.connect();
    let failback = "failback m a b --yes --quiet-period 200ms";
    assert_has(
        &Tool(address).run(failback).stderr,
        "connected through listener APPS",
    );
    let partial = tool.run("failback m a --yes --quiet-period 200ms");
    assert_has(&partial.stderr, "Listener APPS stays open until b");
    standby.expect_open(true);
    kill_after_cutover(&standby.tarn, failback);
    standby.expect_open(false);
    assert!(client.is_closed(SETTLE_LIMIT).unwrap());

    tool.ok(failback);
    standby.expect_open(false);
    assert_has(&tool.ok("failover m --all --yes"), "Listener APPS is open");
    tool.ok("delete m --yes");
    standby.expect_open(true);
    standby.connect();
    standby.tarn.stop();
}

#[test]
fn deleting_a_running_mirror_opens_no_standby_listener() {
    let source = start_source(&Settings::default());
    let mut standby = Standby::start(&source.bootstrap(), "m", Settings::default());
    standby.tool.ok("pause m b");
    standby.tool.ok("delete m --yes");
    standby.expect_open(false);
    standby.tarn.stop();
}

#[test]
fn a_standby_listener_closes_after_a_failback_to_tarn() {
    let source = start_source(&Settings::default());
    let standby = Standby::start(&source.bootstrap(), "m", Settings::default());
    standby.tool.ok("failover m --all --yes");
    standby.expect_open(true);
    let home = Tool(source.bootstrap());
    home.ok(&format!("create back --source {}", standby.tool.0));
    home.ok("add back a b --yes");

    let mut client = standby.connect();
    assert_eq!(standby.set_mode("APPS", "closed").code, 0);
    assert!(client.is_closed(SETTLE_LIMIT).unwrap());
    home.ok("promote back --all --yes --quiet-period 200ms");
    standby.tool.ok("add m a b --yes");
    standby.expect_item("fail", &["tarn cluster listener APPS auto"]);
    standby.tool.follow("set-listener-mode", "clients");
    standby.expect_item("pass", &["closed until all topics"]);
    standby.expect_open(false);
    standby.tool.ok("failover m --all --yes");
    standby.expect_open(true);
    standby.connect();
}

#[test]
fn an_operator_opens_a_standby_listener_whose_mirror_is_mistyped() {
    let source = start_source(&Settings::default());
    let standby = Standby::start(&source.bootstrap(), "n", Settings::default());
    let advice = "its mirror n does not exist. To open it anyway: tarn cluster listener APPS open";
    standby.expect_item("fail", &[advice]);
    assert_has(&standby.tool.ok("failover m --all --yes"), advice);
    assert_has(
        &standby.tool.run("status m").stdout,
        "applications cannot connect",
    );
    standby.expect_open(false);
    assert_ne!(standby.set_mode("APS", "open").code, 0);
    assert_eq!(standby.set_mode("apps", "open").code, 0);
    standby.expect_open(true);
}

#[test]
fn names_fail_the_check_only_on_a_standby_listener() {
    let of_source = Settings::default().listener("SHARED", "PLAINTEXT");
    let _source = start_source(&of_source);
    let shared_port = of_source.port("SHARED");
    let authority = Authority::new("ca");
    let right = authority.issue_for("right", &["localhost"]);
    let wrong = authority.issue_for("localhost", &["other.example.com"]);
    let settings = Settings::default()
        .listener("RIGHT", "SSL")
        .with("listener.name.right.", right.keystore(Store::Pem))
        .set("listener.name.right.standby.mirror", "m")
        .listener_at("WRONG", "SSL", free_port(), shared_port)
        .with("listener.name.wrong.", wrong.keystore(Store::Pem))
        .set("listener.name.wrong.standby.mirror", "strict");
    // Only the source's metadata has the shared name.
    let bootstrap = format!("127.0.0.1:{shared_port}");
    let standby = Standby::start(&bootstrap, "m", settings);
    let details = [
        "listener WRONG on broker 1 does not cover localhost",
        &format!("The mirror connects to localhost:{shared_port}"),
    ];
    standby.expect_item("pass", &details);
    standby
        .tool
        .ok(&format!("create strict --source {bootstrap}"));
    let report = standby.tool.run("check strict --full").stdout;
    assert_has(&report, "the certificate does not cover: 1");
    assert_has(&report, "standby listener that the mirror uses: 1");
}

#[test]
fn a_rejected_request_version_is_in_the_status_and_in_a_drill() {
    let source = start_source(&Settings::default());
    let standby = Standby::start(&source.bootstrap(), "m", Settings::default());
    let mut client = RawClient::connect(standby.tarn.port())
        .unwrap()
        .named("old");
    client.call_json("OffsetCommit", 0, &json!({})).unwrap();
    let text = "OffsetCommit v0 of client \"old\"";
    assert_has(&standby.tool.ok("status m"), text);
    let drill = standby.tool.run("drill create m a --run true");
    assert_eq!(drill.code, 0, "{drill:?}");
    assert_has(&drill.stderr, text);
    standby.expect_item("pass", &["OffsetCommit v0"]);
    standby.expect_open(false);
}
