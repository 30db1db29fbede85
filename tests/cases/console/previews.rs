//! A preview of the console says what its job will do, also if the clusters change in between.

use serde_json::{Value, json};
use tarn_tests::cluster::SETTLE_LIMIT;
use tarn_tests::ports::free_port;
use tarn_tests::raw::RawClient;
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use super::api::{Console, produce};
use crate::security::acls::create_topic;
use crate::subcommands::on_terminal;

const SPLIT_BRAIN: &str = "(a split brain)";
const ARCHIVE: &str = "mirror.archive.retention.ms=3600000\nmirror.archive.point.interval.ms=500";

/// Mirror `m` has copied the only record of topic `t`.
fn mirrored(config: &str) -> (Tarn, Tarn, Console) {
    let source = Tarn::start_with(&[("offsets.topic.num.partitions", "1")]);
    let (tarn, console) = Console::start();
    create_topic(&mut RawClient::connect(source.port()).unwrap(), "t");
    produce(&source, "t", &[b"a"]);
    let config = format!("mirror.metadata.refresh.interval.ms=500\n{config}");
    console.run(json!({"action": "create", "source": source.bootstrap(), "config": config}));
    console.run(json!({"action": "add", "all": true}));
    console.until("mirrors/m/topics/t", r#""destinationOffset":1"#);
    (source, tarn, console)
}

fn await_verdict(console: &Console, diagnosis: &str) -> Value {
    let wanted = format!(r#""diagnosis":"{diagnosis}""#);
    console.until("mirrors", &wanted)["mirrors"][0]["verdict"].take()
}

#[test]
fn a_failover_that_was_confirmed_for_a_dead_source_is_rejected_once_that_is_back() {
    let (mut source, tarn, console) = mirrored("");
    source.kill();
    await_verdict(&console, "sourceDown");
    let failover = json!({"action": "failover", "mirror": "m", "all": true});
    let outdated = console.plan(failover.clone());
    let is_asked = || {
        let screen = std::fs::read_to_string(tarn.dir().join("screen")).unwrap_or_default();
        screen.contains("[y/N]").then_some(()).ok_or(screen)
    };
    let reply = "for _ in {1..1200}; do test -e back && break; sleep 0.1; done; echo y; echo n";
    let output = std::thread::scope(|scope| {
        let command = scope.spawn(|| on_terminal(&tarn, "failover m --all", reply));
        wait::until(SETTLE_LIMIT, "the question", is_asked);
        source.restart();
        console.until("mirrors", r#""situation":"healthy""#);
        std::fs::write(tarn.dir().join("back"), "").unwrap();
        command.join().unwrap()
    });
    let screen = &output.stdout;
    let (first, second) = screen.split_once("This is the new plan").expect(screen);
    assert!(!first.contains(SPLIT_BRAIN), "{screen}");
    assert!(second.contains(SPLIT_BRAIN), "{screen}");
    assert!(second.contains("Not confirmed"), "{screen}");

    let job = console.until(&console.start_job(outdated), r#""state":"failed""#);
    assert_eq!(job["error"]["kind"], "notConfirmed", "{job}");
    assert_eq!(tarn.describe("m")[0]["state"], "MIRRORING");
    let plan = console.post("plans", failover.clone()).unwrap();
    assert!(plan["warnings"].to_string().contains(SPLIT_BRAIN), "{plan}");
    console.run(failover);

    // The source is Tarn, and neither cluster has accepted a record since.
    let verdict = await_verdict(&console, "reverseMirror");
    assert_eq!(verdict["action"]["command"], "tarn mirror add m t");
}

#[test]
fn an_outage_is_not_dated_by_an_earlier_pause() {
    let (mut source, _tarn, console) = mirrored("");
    console.run(json!({"action": "pause", "all": true}));
    // The verdict has whole seconds, and the pause is part of the scenario.
    std::thread::sleep(std::time::Duration::from_secs(2));
    source.kill();
    let verdict = await_verdict(&console, "sourceDown");
    let time = regex::Regex::new(r"\d{4}-\S+Z").unwrap();
    let time_in = |field: &str| {
        let found = time.find(verdict[field].as_str().unwrap());
        found.expect(field).as_str()
    };
    // The loss begins at the pause.
    assert!(time_in("state") > time_in("loss"), "{verdict}");
}

/// Mirrors 9 records after a restore point. Returns the request for a restore since that point.
fn write_after_a_point(source: &Tarn, console: &Console) -> Value {
    let point_ms = wait::until(SETTLE_LIMIT, "a point of the topic", || {
        let archive = console.call("GET", "mirrors/m/archive", "")?;
        let last_ms = archive["topics"]["rows"][0]["lastMs"].as_i64();
        last_ms.ok_or(archive.to_string())
    });
    produce(source, "t", &[&b"newer"[..]; 9]);
    console.until("mirrors/m/topics/t", r#""destinationOffset":10"#);
    json!({"action": "restore", "topics": ["t"], "sinceMs": point_ms + 1})
}

#[test]
fn a_restore_since_a_deletion_has_the_records_that_no_earlier_point_has() {
    let (source, tarn, console) = mirrored(ARCHIVE);
    let restore = write_after_a_point(&source, &console);
    let deletion = json!({"topic": "t", "before": 10});
    source.cluster().call("delete_records", deletion);
    await_verdict(&console, "deletion");
    let job = console.run(restore);
    let command = job["command"].as_str().unwrap();
    assert!(command.contains("--since") && !command.contains("--to"));
    assert_eq!(tarn.cluster().consume("restore.t", 0, true).len(), 10);
    invalid_input_is_rejected_by_the_preview(&source, &console);
}

#[test]
fn a_restore_since_the_last_point_has_all_records_of_a_deleted_topic() {
    let (source, tarn, console) = mirrored(ARCHIVE);
    let restore = write_after_a_point(&source, &console);
    source.cluster().call("delete_topic", json!({"topic": "t"}));
    await_verdict(&console, "deletion");
    console.run(restore);
    assert_eq!(tarn.cluster().consume("restore.t", 0, true).len(), 10);
}

fn invalid_input_is_rejected_by_the_preview(source: &Tarn, console: &Console) {
    let create = |name: &str, source| json!({"action": "create", "mirror": name, "source": source});
    let drill = |prefix| json!({"action": "drill", "mirror": "m", "all": true, "prefix": prefix});
    let silent = format!("127.0.0.1:{}", free_port());
    for (request, expected) in [
        (create("n", silent.clone()), silent.as_str()),
        (create("e u/ü", source.bootstrap()), "only letters"),
        (drill("bad prefix/"), "only ASCII letters"),
        (drill("restore."), "already exists"),
    ] {
        let error = console.post("plans", request).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}
