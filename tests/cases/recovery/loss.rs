//! The table of `--remove` against the truth: the disk of a real Kafka that was killed. Not here:
//! the other events of the history (`history`).

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Instant, SystemTime, UNIX_EPOCH};
use std::{fs, thread};

use serde_json::{Value, json};
use tarn_tests::cluster::{SETTLE_LIMIT, TarnCluster};
use tarn_tests::kafka::Kafka;
use tarn_tests::process::Output;
use tarn_tests::raw::{self, RawClient, Topic};
use tarn_tests::tarn::Tarn;
use tarn_tests::{segments, wait};

use super::history::{await_events, await_json, words};
use crate::cluster::kills::number_of;
use crate::fixture::{SOON, leave_open};

const PARTITIONS: i32 = 3;
const BATCH_RECORDS: usize = 100;

fn now_ms() -> i64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap()
        .as_millis() as i64
}

fn figure(row: &Value, name: &str) -> i64 {
    row[name]
        .as_i64()
        .unwrap_or_else(|| panic!("no {name} in {row}"))
}

/// The rows of the tables in some events.
fn kept_rows(events: &Value) -> Vec<&Value> {
    let events = events.as_array().unwrap().iter();
    events
        .flat_map(|event| event["loss"]["partitions"].as_array().unwrap())
        .collect()
}

/// The offset after the last whole batch; a kill can tear the one behind it.
fn end_on_disk(dir: &Path) -> i64 {
    // A throttled partition may not have received a batch, and then has no directory.
    if !dir.exists() {
        return 0;
    }
    let mut end = 0;
    let files = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    for file in files.filter(|file| file.extension().is_some_and(|it| it == "log")) {
        let bytes = fs::read(file).unwrap();
        let number = |bytes: &[u8]| {
            bytes
                .iter()
                .fold(0, |sum, byte| sum << 8 | i64::from(*byte))
        };
        let mut rest = &bytes[..];
        while rest.len() > 27
            && let Some(next) = rest.get(12 + number(&rest[8..12]) as usize..)
        {
            end = end.max(number(&rest[..8]) + number(&rest[23..27]) + 1);
            rest = next;
        }
    }
    end
}

/// Writes as fast as the source answers, until it dies or has taken `batches`. Gives the first
/// offset of each batch with the time of its acknowledgement.
fn produce(port: u16, to: (&str, i32), batches: usize, count: &AtomicUsize) -> Vec<(i64, i64)> {
    let batch = raw::batch(raw::PLAIN, &[&*"x".repeat(100); BATCH_RECORDS]);
    let (mut client, topic) = (RawClient::connect(port).unwrap(), Topic::Name(to.0.into()));
    let (mut acknowledged, began) = (Vec::new(), Instant::now());
    while acknowledged.len() < batches && began.elapsed() < SETTLE_LIMIT {
        match raw::produce(&mut client, &topic, to.1, batch.clone(), -1, 9) {
            Ok(Some(done)) if done.code == 0 => acknowledged.push((done.offset, now_ms())),
            Ok(_) => continue,
            Err(_) => break,
        }
        count.fetch_add(1, Ordering::Relaxed);
    }
    acknowledged
}

/// Previews and fails over the mirror of this topic. Gives each row of the preview with the number
/// of records that are on the source's disk and not here.
fn fail_over(source: &Kafka, tarn: &Tarn, topic: &str) -> Vec<(Value, i64)> {
    let run = |line: &str| tarn.mirrors(&words(&format!("--mirror {topic} {line}")));
    // Until then, the rest of an answer may be on its way from the socket to the log.
    wait::until(SOON, "the outage is seen", || {
        let said = run("--describe").stderr;
        said.contains("source unreachable")
            .then_some(())
            .ok_or(said)
    });
    let preview = await_json(|| run("--remove --all-topics --dry-run --json"), |_| true);
    let removed = run("--remove --all-topics --wait");
    assert_eq!(
        (removed.code, removed.stdout.lines().count()),
        (0, 1),
        "{removed:?}"
    );
    let is_whole = |events: &Value| kept_rows(events).len() >= PARTITIONS as usize;
    let line = format!("history {topic} --json --kind failover");
    let read = || tarn_tests::tarn::run_mirror(&tarn.bootstrap(), &line);
    let kept = await_json(read, |history| is_whole(&history["events"]))["events"].take();
    for row in kept_rows(&kept) {
        let before = &preview["partitions"][figure(row, "partition") as usize];
        for name in ["sourceEnd", "localEnd", "lost"] {
            assert_eq!(row[name], before[name], "{row} {before}");
        }
    }
    let compare = |partition: i32| {
        let row = preview["partitions"][partition as usize].clone();
        let first_lost = end_on_disk(&tarn.partition_dir(topic, partition));
        assert_eq!(row["localEnd"], first_lost, "{row}");
        (
            row,
            end_on_disk(&source.partition_dir(topic, partition)) - first_lost,
        )
    };
    (0..PARTITIONS).map(compare).collect()
}

/// Mirrors `ended` through a throttle, fills it, and waits until the source has told its ends.
fn fall_behind(source: &Kafka, tarn: &Tarn, batches: usize) {
    tarn.create_mirror(
        "ended",
        &source.bootstrap(),
        &[("mirror.throttled.rate", "20000")],
    );
    tarn.add_topics("ended", "ended");
    for partition in 0..PARTITIONS {
        produce(
            source.port(),
            ("ended", partition),
            batches,
            &AtomicUsize::new(0),
        );
    }
    wait::until(SOON, "the source tells its ends", || {
        let rows = tarn.describe("ended");
        let are_told = rows
            .iter()
            .all(|row| row["sourceOffset"] == batches * BATCH_RECORDS);
        are_told.then_some(()).ok_or_else(|| format!("{rows:?}"))
    });
}

/// Kills the source when `loaded` has taken so many batches. Gives the time, and what each
/// partition has acknowledged.
fn kill_at_full_load(source: &mut Kafka, batches: usize) -> (i64, Vec<Vec<(i64, i64)>>) {
    let (port, count) = (source.port(), &AtomicUsize::new(0));
    thread::scope(|scope| {
        let start = |index| scope.spawn(move || produce(port, ("loaded", index), 50_000, count));
        let producers: Vec<_> = (0..PARTITIONS).map(start).collect();
        wait::until(SETTLE_LIMIT, "the load runs", || {
            (count.load(Ordering::Relaxed) >= batches)
                .then_some(())
                .ok_or_else(String::new)
        });
        let killed_ms = now_ms();
        source.kill();
        (
            killed_ms,
            producers.into_iter().map(|it| it.join().unwrap()).collect(),
        )
    })
}

/// Each kill meets both cases: a topic whose producers have ended while its mirror is behind, and
/// one at full load, of which nobody can know the last records.
#[test]
fn what_is_printed_is_what_the_disk_of_a_killed_source_has() {
    let kills = number_of("TARN_TEST_LOSS_KILLS", 2);
    let (mut behind, mut printed, mut blind_ms, mut unseen) = (0, 0, 0, Vec::new());
    for kill in 0..kills {
        // A new source is up sooner than one that recovers its logs.
        let (mut source, tarn) = (Kafka::start(), Tarn::start());
        for topic in ["ended", "loaded"] {
            source.cluster().create_topic(topic, PARTITIONS, json!({}));
        }
        // A mirror that keeps up knows of no loss, so every second one cannot.
        let throttle = &[("mirror.throttled.rate", "100000")][..kill % 2];
        tarn.create_mirror("loaded", &source.bootstrap(), throttle);
        tarn.add_topics("loaded", "loaded");
        fall_behind(&source, &tarn, 300 + kill);
        let (killed_ms, acknowledged) = kill_at_full_load(&mut source, 1_000 + kill * 17);
        for (row, lost) in fail_over(&source, &tarn, "ended") {
            assert!(lost > 0 && row["lost"] == lost, "{lost} are lost: {row}");
            behind += lost;
        }
        for ((row, lost), batches) in fail_over(&source, &tarn, "loaded").iter().zip(acknowledged) {
            let (end, as_of_ms) = (figure(row, "sourceEnd"), figure(row, "sourceEndAtMs"));
            assert!(figure(row, "lost") <= *lost, "{lost} are lost: {row}");
            let missed = batches
                .iter()
                .find(|(offset, ms)| *offset >= end && *ms < as_of_ms);
            assert_eq!(missed, None, "acknowledged before the blind window: {row}");
            printed += figure(row, "lost");
            unseen.push(lost - figure(row, "lost"));
            blind_ms = blind_ms.max(killed_ms - as_of_ms);
        }
    }
    let (rows, equal) = (unseen.len(), unseen.iter().filter(|it| **it == 0).count());
    let (all, most) = (unseen.iter().sum::<i64>(), unseen.iter().max().unwrap());
    println!("{kills} kills; the first lost offset was exact in every partition");
    println!("producers ended: printed = lost in all {rows} partitions, {behind} records");
    println!(
        "full load: printed = lost in {equal} of {rows} partitions; {printed} records printed, \
         {all} more on disk (at most {most} in one), none of them acknowledged before the blind \
         window, which began at most {blind_ms} ms before the kill"
    );
}

fn run(cluster: &TarnCluster, line: &str) -> Output {
    cluster.mirrors(&words(&format!("--mirror m {line}")))
}

/// 10 records and an open transaction of 3 are copied; 764 more are not, and a group has read them.
fn pause_behind(source: &Kafka, cluster: &mut TarnCluster) {
    let kafka = source.cluster();
    kafka.create_topic("t", 1, json!({}));
    kafka.produce_many("t", 1, 10, 10, json!({}));
    leave_open(&kafka, "t", "open-at-the-loss", 3);
    for (group, offset) in [("ahead", 700), ("at-the-end", 13)] {
        kafka.call(
            "commit_offset",
            json!({"topic": "t", "group": group, "offset": offset}),
        );
    }
    // Otherwise the offsets would wait for the open transaction.
    let no_output = [("mirror.groups.outputs", ".*;")];
    let file = cluster
        .node(1)
        .mirror_config("m", &source.bootstrap(), &no_output);
    cluster.mirrors_ok(&["--create", "--mirror", "m", "--mirror-config", &file]);
    cluster.mirrors_ok(&words(
        "--add --mirror m --topic t --replication-factor 3 --wait",
    ));
    await_row(
        cluster,
        json!({"localEnd": 13, "lost": 0, "lostMs": 0, "groups": ["ahead"]}),
    );
    cluster.mirrors_ok(&words("--pause --mirror m --topic t --wait"));
    kafka.produce_many("t", 1, 764, 10, json!({}));
    // Nothing is fetched, and nobody asks for a preview.
    for id in cluster.ids() {
        let dir = cluster.partition_dir(id, "__mirror_source_ends", 0);
        wait::until(SETTLE_LIMIT, "the source's end is stored", || {
            let batches = segments::batches(&dir).map_err(|e| e.to_string())?;
            let mut numbers = batches.iter().flat_map(|batch| batch.bytes.windows(8));
            numbers
                .any(|it| it == 777_i64.to_be_bytes())
                .then_some(())
                .ok_or_else(String::new)
        });
    }
}

fn has(row: &Value, fields: &Value) -> bool {
    fields
        .as_object()
        .unwrap()
        .iter()
        .all(|(name, value)| row[name] == *value)
}

fn await_row(cluster: &TarnCluster, fields: Value) -> Value {
    let preview = || {
        run(
            cluster,
            "--remove --consistent=false --topic t --dry-run --json",
        )
    };
    await_json(preview, |loss| has(&loss["partitions"][0], &fields))["partitions"][0].take()
}

#[test]
fn the_loss_is_known_after_restarts_and_a_leader_change_and_exact_when_the_source_is_back() {
    let (mut source, mut cluster) = (Kafka::start(), TarnCluster::start(&[]));
    pause_behind(&source, &mut cluster);
    cluster.ids().for_each(|id| cluster.node(id).kill());
    let blind_from_ms = now_ms();
    source.cluster().produce_many("t", 1, 5, 10, json!({}));
    source.kill();
    cluster.ids().for_each(|id| cluster.node(id).launch_again());
    cluster.await_whole();
    let described = json!({"sourceOffset": 777, "destinationOffset": 13, "lag": -1});
    await_json(
        || run(&cluster, "--describe --json"),
        |rows| has(&rows[0], &described),
    );
    for topic in [
        "t",
        "__mirror_state",
        "__mirror_source_ends",
        "__mirror_history",
        "__consumer_offsets",
    ] {
        cluster.await_in_sync(topic);
    }
    let leader = cluster.leader("t", 0);
    cluster.node(leader).stop();
    let known = json!({"sourceEnd": 777, "localEnd": 13, "lost": 764, "exact": false,
        "openTransactions": 1, "groupsAhead": 1, "groups": ["ahead"]});
    let row = await_row(&cluster, known.clone());
    assert!(
        figure(&row, "sourceEndAtMs") <= blind_from_ms && figure(&row, "lostMs") > 0,
        "{row}"
    );
    let preview = run(&cluster, "--remove --consistent=false --topic t --dry-run");
    assert_eq!(preview.stdout, "t\n");
    assert!(
        preview.stderr.contains("now loses at least 764 records"),
        "{preview:?}"
    );
    // The table waits only briefly; a remove can be repeated.
    wait::until(SETTLE_LIMIT, "the table follows the failover", || {
        let said = run(&cluster, "--remove --consistent=false --topic t --wait").stderr;
        said.contains("The failover lost at least 764 records")
            .then_some(())
            .ok_or(said)
    });
    source.restart();
    let exact = json!({"sourceEnd": 782, "lost": 769, "exact": true, "blindMs": 0});
    for (kind, fields) in [("failover", known), ("loss", exact)] {
        await_events(&cluster.bootstrap(), &format!("--kind {kind}"), |events| {
            has(&events[0]["loss"]["partitions"][0], &fields)
        });
    }
    let history = cluster.subcommand("history m --full").stdout;
    assert!(
        history.contains("Only at the source: 769 offsets"),
        "{history}"
    );
    println!("{}{history}", preview.stderr);
}

#[test]
fn the_table_of_many_partitions_is_whole_and_outlives_its_mirror() {
    let partitions = number_of("TARN_TEST_LOSS_PARTITIONS", 520);
    let (mut source, tarn) = (Tarn::start(), Tarn::start());
    let run = |line: &str| tarn.mirrors(&words(&format!("--mirror m {line}")));
    source
        .cluster()
        .create_topic("t", partitions as i32, json!({}));
    tarn.create_mirror("m", &source.bootstrap(), &[]);
    for verb in ["add", "pause"] {
        assert_eq!(
            run(&format!("--{verb} --topic t --wait --timeout-ms 110000")).code,
            0
        );
    }
    produce(source.port(), ("t", 7), 1, &AtomicUsize::new(0));
    let (began, totals) = (
        Instant::now(),
        json!({"lostAtLeast": 100, "unknownPartitions": 0}),
    );
    await_json(
        || run("--remove --topic t --dry-run --json"),
        |loss| has(loss, &totals),
    );
    println!(
        "preview of {partitions} partitions: {:.2?}",
        began.elapsed()
    );
    // A source that takes connections and says nothing holds up neither command.
    source.process().freeze(true);
    let preview = run("--remove --topic t --dry-run").stderr;
    assert!(
        preview.contains("did not respond") && preview.contains("at least 100"),
        "{preview}"
    );
    assert_eq!(run("--remove --topic t --wait").code, 0);
    wait::until(SOON, "the mirror is deleted", || {
        let said = run("--delete");
        (said.code == 0).then_some(()).ok_or(said.stderr)
    });
    let is_whole = |events: &Value| kept_rows(events).len() >= partitions;
    let kept = await_events(&tarn.bootstrap(), "--kind failover", is_whole);
    let is_right = |row: &&Value| row["lost"] == if row["partition"] == 7 { 100 } else { 0 };
    assert!(kept_rows(&kept).iter().all(is_right));
    source.process().freeze(false);
}
