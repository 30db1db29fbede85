//! The way back between two Tarns, and what the cases of cuts, chains and unclean elections share.

mod chains;
mod cuts;
mod rounds;
mod unclean;

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use kafka_protocol::records::RecordBatchDecoder;
use serde_json::{Value, json};
use tarn_tests::cluster::SETTLE_LIMIT;
use tarn_tests::ports::free_port;
use tarn_tests::raw::{self, RawClient, Topic};
use tarn_tests::tarn::Tarn;
use tarn_tests::{http, segments, wait};

const CONSENT: &str = "mirror.allow.full.truncation=true";

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn run(tarn: &Tarn, line: &str) -> String {
    tarn.mirrors_ok(&words(line))
}

fn parse(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|e| panic!("{e}: {text}"))
}

fn kept(tarn: &Tarn) -> Value {
    parse(&tarn.subcommand_ok("truncated list --json"))["truncations"].take()
}

/// These fields of each row.
fn columns(rows: &Value, names: &str) -> Value {
    let row = |row: &Value| {
        names
            .split(' ')
            .map(|it| row[it].clone())
            .collect::<Value>()
    };
    rows.as_array().expect("rows").iter().map(row).collect()
}

/// The values in the lines of an export.
fn exported(lines: &str) -> Vec<String> {
    let value = |line| parse(line)["value"].as_str().map(String::from);
    lines.lines().filter_map(value).collect()
}

fn named(stem: &str, numbers: Range<i64>) -> Vec<String> {
    numbers.map(|n| format!("{stem}-{n}")).collect()
}

/// Sends one batch, once.
fn try_write(port: u16, (topic, partition): (&str, i32), values: &[String]) -> Result<(), String> {
    let values: Vec<&str> = values.iter().map(String::as_str).collect();
    let (topic, batch) = (Topic::Name(topic.into()), raw::batch(raw::PLAIN, &values));
    let answer = RawClient::connect(port)
        .and_then(|mut client| raw::produce(&mut client, &topic, partition, batch, -1, 7));
    match answer {
        Ok(Some(produced)) if produced.code == 0 => Ok(()),
        other => Err(format!("{other:?}")),
    }
}

fn write(port: u16, partition: (&str, i32), values: &[String]) {
    wait::until(SETTLE_LIMIT, "a write", || {
        try_write(port, partition, values)
    });
}

/// The values in the folder of a partition.
fn stored(dir: &Path) -> Vec<String> {
    let batches = segments::batches(dir).unwrap().into_iter();
    let records = batches.filter(|batch| !batch.is_control()).flat_map(|it| {
        RecordBatchDecoder::decode(&mut Bytes::from(it.bytes))
            .unwrap()
            .records
    });
    let text = |value: Bytes| String::from_utf8_lossy(&value).into_owned();
    records.filter_map(|it| it.value.map(text)).collect()
}

fn await_same_dirs(source: &Path, copy: &Path) {
    let what = format!("{} equals {}", copy.display(), source.display());
    wait::until(SETTLE_LIMIT, &what, || {
        segments::same(source, copy).map_err(|e| format!("{e:#}"))
    });
}

fn await_same(source: &Tarn, copy: &Tarn, (topic, partition): (&str, i32)) {
    await_same_dirs(
        &source.partition_dir(topic, partition),
        &copy.partition_dir(topic, partition),
    );
}

fn cut_files(log_dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(log_dir).unwrap().map(|it| it.unwrap().path());
    paths
        .filter(|it| it.extension().is_some_and(|it| it == "cut"))
        .collect()
}

/// Has `copy` mirror topic `t` of `source`, and waits for its partition 0.
fn follow(copy: &Tarn, mirror: &str, source: &Tarn) {
    copy.create_mirror(mirror, &source.bootstrap(), &[]);
    copy.add_topics(mirror, "t");
    await_same(source, copy, ("t", 0));
}

fn fail_over(tarn: &Tarn, mirror: &str) {
    run(
        tarn,
        &format!("--remove --consistent=false --mirror {mirror} --all-topics --wait"),
    );
}

/// Mirror `z` has copied exactly so many bytes.
fn await_copied(metrics_port: u16, bytes: usize) {
    wait::until(SETTLE_LIMIT, &format!("{bytes} bytes copied"), || {
        let page = http::get(metrics_port, "/metrics")?.body;
        let name = "tarn_mirror_copied_bytes_total{mirror=\"z\"} ";
        let copied = page
            .lines()
            .find_map(|it| it.strip_prefix(name)?.parse::<f64>().ok());
        (copied == Some(bytes as f64))
            .then_some(())
            .ok_or(format!("{copied:?}"))
    });
    println!("{bytes} bytes copied, which is the difference");
}

#[test]
fn the_way_back_under_another_name_copies_only_the_difference() {
    let metrics = free_port();
    let a = Tarn::start_with(&[("metrics.listener", &format!("http://127.0.0.1:{metrics}"))]);
    let b = Tarn::start();
    a.cluster().create_topic("t", 2, json!({}));
    for _ in 0..4 {
        write(a.port(), ("t", 0), &named(&"x".repeat(20_000), 0..25));
    }
    write(a.port(), ("t", 1), &named("both", 0..3));
    follow(&b, "a", &a);
    await_same(&a, &b, ("t", 1));
    fail_over(&b, "a");
    write(a.port(), ("t", 0), &named("lost", 0..7));
    b.cluster()
        .call("create_partitions", json!({"topic": "t", "count": 3}));
    b.cluster().create_topic("u", 1, json!({}));
    let all = [("t", 0), ("t", 1), ("t", 2), ("u", 0)];
    for partition in all {
        write(b.port(), partition, &named("new", 0..10));
    }

    a.create_mirror("z", &b.bootstrap(), &[]);
    let preview = "--add --mirror z --topic t|u --dry-run";
    println!("{}", run(&a, preview));
    let preview = parse(&run(&a, &format!("{preview} --json")));
    assert_eq!(preview["topics"], json!(["t", "u"]));
    let range = "partition firstOffset endOffset records";
    assert_eq!(
        columns(&preview["partitions"], range),
        json!([[0, 100, 107, 7], [1, 3, 3, 0]])
    );
    // The preview has changed nothing.
    write(a.port(), ("t", 0), &named("lost", 7..8));
    a.add_topics("z", "t|u");
    all.into_iter().for_each(|it| await_same(&b, &a, it));
    let difference = all
        .into_iter()
        .zip([100, 3, 0, 0])
        .flat_map(|((topic, partition), from)| {
            let batches = segments::batches(&b.partition_dir(topic, partition)).unwrap();
            batches.into_iter().filter(move |it| it.base_offset >= from)
        });
    await_copied(metrics, difference.map(|it| it.bytes.len()).sum());
    println!("{}", a.subcommand_ok("truncated list"));
    assert_eq!(columns(&kept(&a), range), json!([[0, 100, 108, 8]]));
    assert_eq!(
        exported(&a.subcommand_ok("truncated export")),
        named("lost", 0..8)
    );
    after_the_way_back(&a, &b);
}

fn after_the_way_back(a: &Tarn, b: &Tarn) {
    // The lost records go to the side that takes writes, and come back through the mirror.
    let refused = a.subcommand("truncated export --to-topic t");
    assert!(
        refused.code == 1 && refused.stderr.contains("read-only"),
        "{refused:?}"
    );
    let address = b.bootstrap();
    let export = format!("truncated export --to-topic t --to-bootstrap-server {address}");
    let exported = a.subcommand(&export);
    assert_eq!(exported.code, 0, "{exported:?}");
    let plan = format!("Plan for {address}:\n  Append to t: up to ");
    assert!(exported.stderr.contains(&plan), "{exported:?}");
    await_same(b, a, ("t", 0));
    assert_eq!(stored(&a.partition_dir("t", 0))[110..], named("lost", 0..8));
    assert_eq!(
        a.subcommand("truncated delete --yes").code,
        1,
        "nothing is chosen"
    );
    assert_eq!(
        a.subcommand_ok("truncated delete z t --yes"),
        "Deleted the saved records of 1 truncation\n"
    );

    // What B remembers of A is old by now, and must not cost A what it has copied since.
    fail_over(a, "z");
    a.add_topics("z", "t");
    await_same(b, a, ("t", 0));
    assert_eq!(kept(a), json!([]));
}

/// Nothing says any more that B took the topic over, and one partition exists only on the old side.
#[test]
fn the_way_back_from_a_deleted_mirror_needs_consent_and_keeps_the_common_prefix() {
    let (a, b) = (Tarn::start(), Tarn::start());
    a.cluster().create_topic("t", 1, json!({}));
    write(a.port(), ("t", 0), &named("both", 0..20));
    follow(&b, "m", &a);
    fail_over(&b, "m");
    run(&b, "--delete --mirror m");
    let grow = json!({"topic": "t", "count": 2});
    a.cluster().call("create_partitions", grow.clone());
    write(a.port(), ("t", 0), &named("lost", 0..2));
    write(a.port(), ("t", 1), &named("lost", 2..5));
    a.create_mirror("back", &b.bootstrap(), &[]);
    let preview = || a.mirrors(&words("--add --mirror back --topic t --dry-run --json"));
    assert!(
        preview()
            .stderr
            .contains("increase the source topic to 2 partitions first")
    );
    b.cluster().call("create_partitions", grow);
    write(b.port(), ("t", 1), &named("new", 0..9));
    let (refused, ranges) = (preview(), json!([[20, 2], [0, 3]]));
    assert!(
        refused.code == 1 && refused.stderr.contains(CONSENT),
        "{refused:?}"
    );
    assert_eq!(
        columns(&parse(&refused.stdout)["partitions"], "firstOffset records"),
        ranges
    );
    run(&a, &format!("--alter --mirror back --add-config {CONSENT}"));
    a.add_topics("back", "t");
    (0..2).for_each(|partition| await_same(&b, &a, ("t", partition)));
    assert_eq!(columns(&kept(&a), "firstOffset records"), ranges);
}
