//! `tarn mirror`, used as an operator would: the address is in the environment, and a question is
//! answered on a terminal.

mod apply;
mod start;

use std::fs;
use std::process::Command;

use serde_json::{Value, json};
use tarn_tests::kafka::Kafka;
use tarn_tests::process::{self, Output};
use tarn_tests::tarn::{Tarn, program};
use tarn_tests::wait;

use crate::fixture::{SOON, sample_topic, unique};

/// Runs a shell script in which `tarn` is the program under test.
pub(crate) fn shell(tarn: &Tarn, script: &str) -> Output {
    let mut command = Command::new("bash");
    command
        .args(["-c", &script.replace("tarn mirror", "$TARN mirror")])
        .env("TARN", program())
        .env("TARN_BOOTSTRAP_SERVER", tarn.bootstrap())
        .env_remove("TARN_COMMAND_CONFIG")
        .current_dir(tarn.dir());
    process::run(command, SOON * 3).unwrap()
}

/// The standard output of a command that succeeds.
#[track_caller]
pub(crate) fn text(tarn: &Tarn, line: &str) -> String {
    let output = shell(tarn, &format!("tarn mirror {line}"));
    assert_eq!(output.code, 0, "{line}: {output:?}");
    output.stdout
}

/// Standard output must be exactly one JSON document.
#[track_caller]
pub(crate) fn json(tarn: &Tarn, line: &str) -> Value {
    serde_json::from_str(&text(tarn, &format!("{line} --json"))).unwrap()
}

#[track_caller]
pub(crate) fn fails(tarn: &Tarn, line: &str, (code, kind): (i32, &str)) -> Value {
    let output = shell(tarn, &format!("tarn mirror {line} --json"));
    let document: Value = serde_json::from_str(&output.stdout).expect(&output.stderr);
    let actual = (output.code, document["error"]["kind"].as_str());
    assert_eq!(actual, (code, Some(kind)), "{line}: {output:?}");
    document
}

/// Runs a command on a pseudo-terminal. The shell command `reply` starts when the question has been
/// asked, and its output is typed. Standard output has all that the terminal showed.
pub(crate) fn on_terminal(tarn: &Tarn, line: &str, reply: &str) -> Output {
    let asked = "for _ in {1..600}; do grep -qF '[y/N]' screen && break; sleep 0.1; done";
    let run = format!("script -qfec \"tarn mirror {line}\" screen");
    shell(
        tarn,
        &format!(": > screen; {{ {asked}; {reply}; }} | {run}"),
    )
}

/// Confirms a command at a terminal. Its plan and its `result` must fit in 25 lines together.
#[track_caller]
pub(crate) fn confirm_on_one_screen(tarn: &Tarn, line: &str, result: &str) {
    let output = on_terminal(tarn, line, "echo y");
    assert_eq!(output.code, 0, "{line}: {output:?}");
    let screen = &output.stdout;
    let (_, after_question) = screen.split_once("[y/N]").expect(screen);
    assert_has(after_question, result);
    assert!(screen.lines().count() <= 25, "{line}:\n{screen}");
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in:\n{text}");
}

/// The states of each topic of mirror `m`.
fn states(tarn: &Tarn) -> Value {
    let status = json(tarn, "status m");
    let topics = status["mirrors"][0]["topics"].as_array().unwrap().iter();
    topics.map(|it| it["states"].clone()).collect()
}

fn await_status(tarn: &Tarn, part: &str) -> String {
    wait::until(SOON, part, || {
        let status = text(tarn, "status m");
        if status.contains(part) {
            Ok(status)
        } else {
            Err(status)
        }
    })
}

fn mirror_of(source: &str, topics: &str) -> Tarn {
    let tarn = Tarn::start();
    text(
        &tarn,
        &format!("create m --source {source} --set mirror.groups.sync.interval.ms=1000"),
    );
    text(&tarn, &format!("add m {topics}"));
    await_status(&tarn, "Lag:        0 offsets");
    tarn
}

#[test]
fn a_mirror_is_created_and_configured_and_dry_runs_change_nothing() {
    let (source, tarn) = (Kafka::shared().bootstrap(), &Tarn::start());
    assert_has(
        &text(tarn, "failover --help"),
        "Examples:\n  tarn mirror failover",
    );
    assert_has(
        &shell(tarn, "tarn mirror failover m").stderr,
        "<MIRROR> <TOPIC...|--all>",
    );
    fails(tarn, "failover m", (1, "usage"));
    fails(tarn, "status m", (1, "notFound"));
    let unset = shell(tarn, "TARN_BOOTSTRAP_SERVER= tarn mirror list");
    assert_eq!(unset.code, 1);
    assert_has(&unset.stderr, "set TARN_BOOTSTRAP_SERVER");
    let config = shell(
        tarn,
        "TARN_COMMAND_CONFIG=absent.properties tarn mirror list",
    );
    assert_has(&config.stderr, "cannot read absent.properties");
    let flag = format!(
        "TARN_BOOTSTRAP_SERVER=x tarn mirror list -b {}",
        tarn.bootstrap()
    );
    assert_eq!(shell(tarn, &flag).stdout, "No mirrors found\n");

    let file = tarn.mirror_config("m", &source, &[("ssl.key.password", "s3cret")]);
    let create = format!("create m --config-file {file}");
    fails(
        tarn,
        &format!("{create} --set no.such=1 --dry-run"),
        (1, "usage"),
    );
    assert!(!text(tarn, &format!("{create} --dry-run")).contains("s3cret"));
    assert_eq!(json(tarn, "list"), json!({"mirrors": []}));
    assert_eq!(text(tarn, &create), "Created mirror m\n");
    fails(tarn, &create, (1, "rejected"));
    assert_has(&text(tarn, "list"), &source);

    let (rate, before) = ("mirror.throttled.rate", text(tarn, "config m"));
    assert!(
        before.contains("(hidden)") && !before.contains("s3cret"),
        "{before}"
    );
    assert_eq!(
        json(tarn, &format!("config m --set {rate}=12345 --dry-run"))["dryRun"],
        true
    );
    fails(
        tarn,
        &format!("config m --set {rate}=fast --dry-run"),
        (1, "rejected"),
    );
    assert_eq!(text(tarn, "config m"), before);
    text(tarn, &format!("config m --set {rate}=12345"));
    assert_has(&text(tarn, "config m"), "12345");
    text(tarn, &format!("config m --unset {rate}"));
    assert_eq!(text(tarn, "config m"), before);

    text(tarn, "delete m --dry-run --yes");
    fails(tarn, "delete m", (1, "notConfirmed"));
    assert_eq!(text(tarn, "delete m --yes"), "Deleted mirror m\n");
    fails(tarn, "delete m --yes", (1, "notFound"));
}

#[test]
fn topics_are_literal_names_and_only_the_confirmed_ones_fail_over() {
    let (source, tarn) = (Kafka::shared(), &Tarn::start());
    let stem = unique("literal");
    let [dash, dot, late] = ["-a", ".a", "-b"].map(|end| format!("{stem}{end}"));
    for topic in [&dash, &dot, &late] {
        source.cluster().create_topic(topic, 1, json!({}));
    }
    text(tarn, &format!("create m --source {}", source.bootstrap()));
    fails(tarn, &format!("add m {dot} no-such-topic"), (1, "notFound"));
    let planned = json(tarn, &format!("add m --regex {dot} --dry-run"));
    assert_eq!(planned["topics"], json!([dash, dot]));
    assert_eq!(states(tarn), json!([]));
    assert_eq!(json(tarn, &format!("add m {dot}"))["topics"], json!([dot]));
    let added = json(
        tarn,
        &format!("add m --regex '{stem}[.-].' --exclude '.*b'"),
    );
    assert_eq!(
        (&added["topics"], &added["unchanged"]),
        (&json!([dash]), &json!([dot]))
    );

    let [mirroring, paused, stopped] = ["MIRRORING", "PAUSED", "STOPPED"].map(|it| json!({it: 1}));
    text(tarn, "pause m --all --dry-run");
    fails(
        tarn,
        &format!("pause m {dash} no-such-topic"),
        (1, "notFound"),
    );
    assert_eq!(
        json(tarn, &format!("pause m {dot}"))["topics"],
        json!([dot])
    );
    assert_eq!(
        json(tarn, &format!("pause m {dot}"))["unchanged"],
        json!([dot])
    );
    assert_eq!(states(tarn), json!([mirroring, paused]));
    assert_has(&text(tarn, "status"), &format!("{dot}-0: paused"));
    fails(tarn, "promote m --all --dry-run", (1, "rejected"));
    assert_eq!(json(tarn, "resume m --all")["topics"], json!([dot]));
    assert_eq!(json(tarn, "resume m --all")["topics"], json!([]));

    let exclude = format!("config m --set mirror.topics.exclude={dash}");
    let refused = fails(tarn, &exclude, (1, "notConfirmed"));
    assert_eq!(refused["plan"]["failover"], json!([dash]));
    assert!(!text(tarn, "config m").contains(&dash));

    let refused = fails(tarn, "delete m", (1, "notConfirmed"));
    assert_eq!(refused["plan"]["endedTopics"], json!([dash, dot]));
    fails(
        tarn,
        &format!("failover m {dot} no-such-topic --yes"),
        (1, "notFound"),
    );
    let refused = fails(tarn, "failover m --all", (1, "notConfirmed"));
    assert_eq!(refused["plan"]["topics"], json!([dash, dot]));
    let declined = on_terminal(tarn, "failover m --all", "echo n");
    assert_eq!(declined.code, 1, "{declined:?}");
    assert_has(&declined.stdout, "A failover now loses nothing that");
    assert_has(&declined.stdout, "Add --offset-gap 1000000 if");
    assert_has(&declined.stdout, "Not confirmed");
    assert_eq!(states(tarn), json!([mirroring, mirroring]));

    // A topic that joins while the question is open was not confirmed.
    let reply = format!("tarn mirror add m {late} >&2; echo y");
    let confirmed = on_terminal(tarn, "failover m --all", &reply);
    assert_eq!(confirmed.code, 0, "{confirmed:?}");
    assert!(!confirmed.stdout.contains("SOURCE-END"), "{confirmed:?}");
    assert_eq!(states(tarn), json!([stopped, mirroring, stopped]));
    fails(tarn, &format!("resume m {dot}"), (1, "rejected"));

    // A terminal and a pipe get the same advice.
    let piped = await_status(tarn, "Mirror the topics again: tarn mirror add m");
    let screen = shell(tarn, "script -qec \"tarn mirror status m\" /dev/null").stdout;
    let (verdict, _) = piped.split_once("\n\n").unwrap();
    for line in verdict.lines().skip_while(|it| !it.starts_with("Neither")) {
        assert_has(&screen, line);
    }
    assert_has(verdict, "Neither cluster has accepted a record");
    assert_has(verdict, "tarn mirror failback m");
}

#[test]
fn five_hundred_partitions_fit_on_a_screen() {
    let source = Kafka::shared();
    let topic = sample_topic(source, "wide", 500, 0);
    let tarn = &mirror_of(&source.bootstrap(), &topic);
    let status = await_status(tarn, "Mirror m: healthy");
    assert_has(&status, "Partitions: 500 MIRRORING");
    // The preview has a line for a missing check, and for each item that other cases make fail.
    let ignored = "mirror.check.ignore.items=related-topics,groups,features,configs";
    text(tarn, &format!("config m --set {ignored} --yes"));
    shell(tarn, "tarn mirror check m --max-rpo 36500d");
    for line in [
        "status m",
        "verify m",
        "history m --limit 5",
        "failover m --all --dry-run",
    ] {
        let output = text(tarn, line);
        assert!(output.lines().count() <= 24, "{line}:\n{output}");
    }
    assert!(text(tarn, "status m --full").lines().count() > 500);
    let screen = |line| on_terminal(tarn, line, "echo n").stdout;
    assert_has(&screen("failover m --all"), "--full shows more");
    assert!(screen("failover m --all --full").lines().count() > 500);
    let watch = "status m --watch --interval 100ms --json | head -n 2";
    let refreshes = text(tarn, watch);
    let parse = |line| serde_json::from_str::<Value>(line).unwrap();
    let health = refreshes
        .lines()
        .map(|line| parse(line)["mirrors"][0]["healthy"].clone());
    assert_eq!(Vec::from_iter(health), [true, true]);
    source
        .cluster()
        .call("delete_topic", json!({"topic": topic}));
}

#[test]
fn a_mirror_is_verified_drilled_and_promoted() {
    let source = Kafka::shared();
    let topic = sample_topic(source, "planned", 1, 20);
    let commit = json!({"group": topic, "topic": topic, "partition": 0, "offset": 7});
    source.cluster().call("commit_offset", commit);
    let tarn = &mirror_of(&source.bootstrap(), &topic);
    wait::until(SOON, "the group is synced", || {
        let groups = json(tarn, "status m --groups");
        let is_synced = groups["mirrors"][0]["groups"][0]["offsets"][0]["offset"] == 7;
        is_synced.then_some(()).ok_or(groups.to_string())
    });
    assert_eq!(json(tarn, "verify m --from -10")["result"], "NO_DIFFERENCE");
    assert_eq!(
        fails(tarn, "verify m --from 999", (1, "incomplete"))["result"],
        "INCOMPLETE"
    );

    let (copy, none) = (format!("drill.{topic}"), json!({"drills": []}));
    text(tarn, "drill create m --dry-run");
    fails(
        tarn,
        "drill create m --run 'echo noise; exit 7'",
        (1, "failed"),
    );
    assert_eq!(json(tarn, "drill list m"), none);
    assert_eq!(
        json(tarn, &format!("drill create m {topic}"))["topics"],
        json!([copy])
    );
    text(tarn, "drill delete m --dry-run");
    fails(tarn, "drill delete m", (1, "notConfirmed"));
    assert_eq!(tarn.cluster().consume(&copy, 0, true).len(), 20);
    text(tarn, "drill delete m --yes");
    assert_eq!(json(tarn, "drill list m"), none);

    let promote = "promote m --all --quiet-period 500ms";
    assert_has(
        &text(tarn, &format!("{promote} --dry-run")),
        "the lag (now 0 records)",
    );
    fails(tarn, promote, (1, "notConfirmed"));
    let declined = on_terminal(tarn, promote, "echo n");
    assert_has(&declined.stdout, "the lag (now 0 records)");
    for mode in ["--dry-run", "--yes"] {
        let line = format!("{promote} --lease 2h {mode}");
        let error = fails(tarn, &line, (1, "rejected"))["error"].to_string();
        assert_has(&error, "a lease between 1 s and 1 h");
    }
    fails(
        tarn,
        "promote m --all --yes --quiet-period 1s --timeout 1001ms",
        (2, "notReached"),
    );
    assert_eq!(states(tarn), json!([{"MIRRORING": 1}]));
    let promoted = json(tarn, &format!("{promote} --yes"));
    let phases = promoted["phases"].as_array().unwrap().iter();
    let phases = Vec::from_iter(phases.map(|it| it["phase"].as_str().unwrap()));
    assert_eq!(
        phases.join(" "),
        "begin catch-up fence quiet groups commit writable verify"
    );
    assert_has(&text(tarn, promote), "Promoted 1 topic of");
    assert_eq!(json(tarn, "unfence m --all")["topics"], json!([]));
    source.cluster().produce_many(&topic, 1, 1, 10, json!({}));
    let late = fails(tarn, promote, (3, "different"));
    assert_eq!(late["phases"][2]["late"][0]["first"], 20);
    assert!(!json(tarn, "history m --kind promote")["events"][0].is_null());
}

/// The old primary is a Tarn, because Kafka cannot mirror back.
#[test]
fn a_failover_needs_no_source_and_the_failback_saves_what_it_truncates() {
    let mut old = Tarn::start();
    old.cluster().create_topic("t", 1, json!({}));
    old.cluster().produce_many("t", 1, 10, 10, json!({}));
    let new = &mirror_of(&old.bootstrap(), "t");
    text(new, "pause m t");
    old.cluster().produce_many("t", 1, 3, 10, json!({}));
    assert_eq!(
        json(new, "failover m t --dry-run")["loss"]["lostAtLeast"],
        3
    );
    old.kill();
    assert_has(
        &text(new, "failover m t --dry-run"),
        "loses at least 3 records",
    );
    let first = json(new, "failover m t --yes");
    assert_eq!(
        (&first["topics"], &first["loss"]["lostAtLeast"]),
        (&json!(["t"]), &json!(3))
    );
    new.cluster().produce_many("t", 1, 5, 10, json!({}));
    assert_eq!(json(new, "failover m t")["unchanged"], json!(["t"]));
    assert_has(&text(new, "status"), "Mirror m: failed over");
    let dirs = format!("verify-dirs {}/data data t", old.dir().display());
    assert_eq!(
        json(new, &dirs)["partitions"][0]["first"]["longerRecords"],
        3
    );

    old.restart();
    let old = &old;
    text(old, &format!("create m --source {}", new.bootstrap()));
    assert_eq!(
        json(old, "add m t --dry-run")["truncation"][0]["records"],
        3
    );
    fails(old, "add m t", (1, "notConfirmed"));
    assert_eq!(old.cluster().end_offset("t", 0), 13);
    let added = on_terminal(old, "add m t", "echo y");
    assert_eq!(added.code, 0, "{added:?}");
    assert_has(&added.stdout, "Truncate 3 records");
    old.await_caught_up(&new.cluster(), "t", 1, SOON);

    let saved = json(old, "truncated list");
    assert_eq!(saved["truncations"][0]["records"], 3);
    let lines = text(old, "truncated export m t");
    assert_eq!(
        json(old, "truncated export m --output lost.jsonl")["exported"],
        3
    );
    assert_eq!(
        fs::read_to_string(old.dir().join("lost.jsonl")).unwrap(),
        lines
    );
    fails(old, "truncated export m --output lost.jsonl", (1, "failed"));
    old.cluster().create_topic("recovered", 1, json!({}));
    text(old, "truncated export m --to-topic recovered --dry-run");
    let replay = "truncated export m --to-topic recovered";
    let declined = on_terminal(old, replay, "echo n");
    assert_eq!(declined.code, 1, "{declined:?}");
    assert_has(&declined.stdout, "Append to recovered");
    text(old, replay);
    assert_eq!(old.cluster().end_offset("recovered", 0), 3);
    text(old, "truncated delete m --all --dry-run");
    fails(old, "truncated delete m --all", (1, "notConfirmed"));
    let id = saved["truncations"][0]["id"].as_str().unwrap();
    fails(
        old,
        &format!("truncated delete --id {id},typo --yes"),
        (1, "notFound"),
    );
    assert_eq!(
        json(old, &format!("truncated delete --id {id} --yes"))["deleted"],
        json!([id])
    );
    assert_eq!(text(old, "truncated list"), "No truncated records found\n");
}
