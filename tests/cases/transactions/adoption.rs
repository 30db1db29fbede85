//! The transactions of the source after a failover: a whole one can be committed again, a prepared
//! one can still be committed, and any other gets the error that stops a job.

use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tarn_tests::driver::Cluster;
use tarn_tests::kafka::Kafka;
use tarn_tests::process::Process;
use tarn_tests::tarn::{Tarn, mirror_command};
use tarn_tests::wait;

use super::protocol::Raw;
use super::{SETTINGS, await_stable, committed};
use crate::cluster::kills::number_of;
use crate::fixture::{SOON, sample_topic, unique};
use crate::kafka_failback::stages::kill_after_cutover;
use crate::subcommands::{fails, json, shell, text};

/// INVALID_PRODUCER_ID_MAPPING. Flink skips a transaction that gets PRODUCER_FENCED or
/// INVALID_TXN_STATE.
const STOPS_THE_JOB: i64 = 49;
/// The versions of EndTxn without and with KIP-890.
const VERSIONS: [i16; 2] = [3, 5];
pub(crate) const PLAIN: &str = "failover m --all --consistent=false";
pub(crate) const CONSISTENT: &str = "failover m --all --consistent";

/// A mirror of `topics` that has a consistent point. The ids of `job` are two-phase.
pub(super) fn mirror(source: &str, topics: &[&str], job: &str) -> Tarn {
    let (tarn, ids) = (Tarn::start_with(&SETTINGS), format!("{job}-.*"));
    tarn.create_mirror("m", source, &[("mirror.transactions.two.phase.ids", &ids)]);
    tarn.add_topics("m", &topics.join("|"));
    await_preview(&tarn, PLAIN, |it| it["available"] == true);
    tarn
}

pub(crate) fn await_preview(tarn: &Tarn, line: &str, is_it: impl Fn(&Value) -> bool) -> Value {
    wait::until(SOON, line, || {
        let preview = json(tarn, &format!("{line} --dry-run"))["consistency"].take();
        is_it(&preview)
            .then(|| preview.clone())
            .ok_or(preview.to_string())
    })
}

fn commit(port: u16, id: &str, topic: &str, version: i16) -> Raw {
    let raw = Raw::begin(port, id, topic, id);
    assert_eq!(raw.commit_at(port, version), 0);
    raw
}

/// As Flink at a checkpoint: the subtask's next id is initialized when the transaction is flushed.
pub(super) fn prepare(port: u16, (subtask, number): (&str, usize), topic: &str) -> Raw {
    let id = format!("{subtask}-{number}");
    let raw = Raw::begin(port, &id, topic, &id);
    // The two records of the transaction log must have different times.
    thread::sleep(Duration::from_millis(2));
    Raw::init(port, &format!("{subtask}-{}", number + 1), topic);
    raw
}

fn await_copy(tarn: &Tarn, source: &Cluster, topic: &str) {
    tarn.await_caught_up(source, topic, 1, SOON);
}

#[test]
fn a_commit_can_be_repeated_after_every_kind_of_failover_if_it_is_whole() {
    let (kafka, source) = (Kafka::shared(), Kafka::shared().cluster());
    let moves = [PLAIN, CONSISTENT, "promote m --all --quiet-period 0s"];
    for line in moves {
        let [topic, other] = ["sink", "unmirrored"].map(|stem| sample_topic(kafka, stem, 1, 0));
        let job = format!("{topic}-job");
        let id = |name: &str| format!("{job}-{name}-0-1");
        // One commit precedes the mirror.
        let early = commit(kafka.port(), &id("early"), &topic, 3);
        let mut tarn = mirror(&kafka.bootstrap(), &[&topic], &job);
        let whole = VERSIONS
            .map(|version| commit(kafka.port(), &id(&version.to_string()), &topic, version));
        let elsewhere = commit(kafka.port(), &id("elsewhere"), &other, 3);
        // Without KIP-890, the EndTxn of a second transaction looks like that of the first. Only
        // a listed id is known to have none, unless a switchover has read the source's final state.
        let unlisted = ["ordinary", "spring-0-0"]
            .map(|name| commit(kafka.port(), &format!("{topic}-{name}"), &topic, 3));
        let repeat_unlisted = |port| unlisted.each_ref().map(|raw| raw.commit_at(port, 3));
        let mut running = commit(kafka.port(), &id("running"), &topic, 3);
        assert_eq!([running.add(), running.produce(11, 1, "second")], [0, 0]);
        assert_eq!(running.end(3, false), 0);
        await_stable(&source, &topic, 0);
        await_copy(&tarn, &source, &topic);
        await_preview(&tarn, CONSISTENT, |it| it["adoptedCommits"] == 3);

        text(&tarn, &format!("{line} --yes"));
        if line == PLAIN {
            // It waits only briefly for the adoption.
            for raw in whole.iter().chain([&early]) {
                raw.await_commit_at(tarn.port()).unwrap();
            }
        }
        let expected = match line {
            PLAIN | CONSISTENT => STOPS_THE_JOB,
            _ => 0,
        };
        assert_eq!(repeat_unlisted(tarn.port()), [expected; 2], "{line}");
        for _ in 0..2 {
            let port = tarn.port();
            assert_eq!(early.commit_at(port, 3), 0, "{line}");
            for (raw, version) in whole
                .iter()
                .flat_map(|it| VERSIONS.map(|version| (it, version)))
            {
                assert_eq!(raw.commit_at(port, version), 0, "{line}");
            }
            let rejected = [&elsewhere, &running].map(|it| it.commit_at(port, 3));
            assert_eq!(rejected, [STOPS_THE_JOB; 2], "{line}");
            // The id is used again, and the job is then restored once more.
            commit(port, &id("3"), &topic, 5);
            tarn.kill();
            tarn.restart();
            assert_eq!(repeat_unlisted(port), [expected; 2], "{line}");
        }
    }
}

/// Spring names its ids with a prefix and a counter, and the prefix of a pod ends with a number.
#[test]
fn an_id_of_spring_is_not_taken_for_one_of_flink() {
    let mut source = Tarn::start_with(&SETTINGS);
    let port = source.port();
    source.cluster().create_topic("t", 1, json!({}));
    let mut tarn = mirror(&source.bootstrap(), &["t"], "job");
    let commit_again = |raw: &Raw, sequence| {
        assert_eq!([raw.add(), raw.produce(11, sequence, "again")], [0, 0]);
        assert_eq!(raw.commit_at(port, 3), 0);
    };
    let [busy, _] = ["tx-busy-0-0", "tx-busy-0-1"].map(|id| commit(port, id, "t", 3));
    (1..5).for_each(|sequence| commit_again(&busy, sequence));
    let young = commit(port, "tx-young-0-0", "t", 3);
    assert_eq!(prepare(port, ("job-0", 1), "t").commit_at(port, 3), 0);
    await_stable(&source.cluster(), "t", 0);

    let setup = format!("tarn mirror setup new --source {}", source.bootstrap());
    let file = shell(&tarn, &format!("{setup} >&2; cat new.yaml"));
    let mut lines = file.stdout.lines().map(str::trim);
    let ids = lines.find_map(|line| line.strip_prefix("mirror.transactions.two.phase.ids:"));
    let has_only_flink = ids.is_some_and(|ids| ids.contains("job-") && !ids.contains("tx"));
    assert!(has_only_flink, "{file:?}");

    await_copy(&tarn, &source.cluster(), "t");
    await_preview(&tarn, CONSISTENT, |point| point["adoptedCommits"] == 1);
    // The mirror never sees the second transaction of this epoch.
    tarn.kill();
    assert_eq!([young.add(), young.produce(11, 1, "lost")], [0, 0]);
    source.kill();
    tarn.restart();
    await_preview(&tarn, PLAIN, |point| point["available"] == true);
    text(&tarn, &format!("{PLAIN} --yes"));
    assert_eq!(young.commit_at(tarn.port(), 3), STOPS_THE_JOB);
}

/// What a restored job with one subtask does to abort the transactions after its checkpoint.
/// Returns how many ids of each subtask were in use.
fn probe(port: u16, job: &str, topic: &str) -> Vec<usize> {
    let used_ids = |subtask: usize| {
        let producers =
            (1..).map(|number| Raw::init(port, &format!("{job}-{subtask}-{number}"), topic));
        producers.take_while(|producer| producer.epoch > 0).count()
    };
    (0..).map(used_ids).take_while(|count| *count > 0).collect()
}

#[test]
fn a_restored_job_finds_the_open_transactions_beyond_an_idle_subtask() {
    let kafka = Kafka::shared();
    let job = unique("job");
    let topic = sample_topic(kafka, "sink", 1, 0);
    let mut tarn = mirror(&kafka.bootstrap(), &[&topic], &job);
    for number in 1..=7 {
        Raw::init(kafka.port(), &format!("{job}-1-{number}"), &topic);
    }
    // The last subtask was idle at first.
    Raw::init(kafka.port(), &format!("{job}-2-1"), &topic);
    prepare(kafka.port(), (&format!("{job}-0"), 1), &topic);
    prepare(kafka.port(), (&format!("{job}-2"), 2), &topic);
    await_preview(&tarn, CONSISTENT, |point| {
        point["preparedIds"][1].is_string()
    });
    tarn.kill();
    tarn.restart();
    await_preview(&tarn, PLAIN, |point| point["available"] == true);

    text(&tarn, &format!("{CONSISTENT} --yes"));
    // Probing initializes more ids, which the mirror would read.
    for port in [tarn.port(), kafka.port()] {
        assert_eq!(probe(port, &job, &topic), [2, 7, 3]);
    }
    await_stable(&tarn.cluster(), &topic, 0);
}

#[test]
fn a_prepared_transaction_is_committed_on_tarn_and_returns_to_kafka() {
    let (kafka, source, job) = (Kafka::shared(), Kafka::shared().cluster(), unique("job"));
    let [topic, input] = ["sink", "input"].map(|stem| sample_topic(kafka, stem, 1, 0));
    let tarn = mirror(&kafka.bootstrap(), &[&topic, &input], &job);
    let [first, second] = [0, 1].map(|subtask| format!("{job}-{subtask}"));
    let prepared = prepare(kafka.port(), (&first, 1), &topic);
    let is_prepared = |it: &Value| it["preparedIds"] == json!([format!("{first}-1")]);
    await_preview(&tarn, CONSISTENT, is_prepared);
    // The input of a later checkpoint is lost, so its commit must not survive.
    text(&tarn, &format!("pause m {input}"));
    source.produce_many(&input, 1, 5, 10, json!({}));
    let too_new = prepare(kafka.port(), (&second, 1), &topic);
    assert_eq!(too_new.commit_at(kafka.port(), 3), 0);
    too_new.await_state("CompleteCommit");
    let unflushed = Raw::begin(kafka.port(), &format!("{first}-2"), &topic, "unflushed");
    await_copy(&tarn, &source, &topic);
    let aborted = json!([format!("{second}-1")]);
    await_preview(&tarn, CONSISTENT, |it| {
        it["abortedIds"][0] == aborted[0] || it["abortedIds"][1] == aborted[0]
    });

    let report = json(&tarn, &format!("{CONSISTENT} --offset-gap 1000 --yes"));
    let point = &report["consistency"];
    assert!(
        is_prepared(point) && point["safeCheckpointMs"].is_i64(),
        "{report}"
    );
    let again = json(&tarn, &format!("{CONSISTENT} --yes"));
    assert_eq!(
        again["consistency"]["safeCheckpointMs"],
        point["safeCheckpointMs"]
    );
    let has_notice = || text(&tarn, "status m --json").contains("prepared-transaction");
    assert!(has_notice());
    for raw in [&too_new, &unflushed] {
        assert_eq!(raw.commit_at(tarn.port(), 3), STOPS_THE_JOB);
    }
    assert_eq!(
        VERSIONS.map(|it| prepared.commit_at(tarn.port(), it)),
        [0, 0]
    );
    commit(tarn.port(), "on-tarn", &topic, 5);
    await_stable(&tarn.cluster(), &topic, 0);
    let values = [format!("{first}-1"), "on-tarn".into()];
    assert_eq!(committed(&tarn.bootstrap(), &topic, 0), values);
    assert!(!has_notice());

    for mut raw in [prepared, unflushed] {
        assert_eq!(raw.end(3, false), 0);
    }
    await_stable(&source, &topic, 0);
    // The second run must not copy the transaction again.
    let failback = format!("failback m {topic} --keep-offsets=false --quiet-period 0s --yes");
    kill_after_cutover(&tarn, &failback);
    text(&tarn, &failback);
    let on_kafka = committed(&kafka.bootstrap(), &topic, 0);
    assert_eq!(on_kafka, [&[format!("{second}-1")], &values[..]].concat());
}

#[test]
fn a_prepared_transaction_is_aborted_if_its_id_is_in_use_and_by_a_plain_failover() {
    let kafka = Kafka::shared();
    for line in [CONSISTENT, PLAIN] {
        let (topic, job) = (sample_topic(kafka, "sink", 1, 0), unique("job"));
        let tarn = mirror(&kafka.bootstrap(), &[&topic], &job);
        let (subtask, id) = (format!("{job}-0"), format!("{job}-0-1"));
        let mut prepared = prepare(kafka.port(), (&subtask, 1), &topic);
        await_preview(&tarn, CONSISTENT, |it| it["preparedIds"] == json!([id]));
        let check = text(&tarn, "check m --full");
        tarn.cluster().create_topic("local", 1, json!({}));
        let local = Raw::begin(tarn.port(), &id, "local", "local");

        text(&tarn, &format!("{line} --yes"));
        await_stable(&tarn.cluster(), &topic, 0);
        let report = json(&tarn, &format!("{line} --yes"));
        assert_eq!(report["consistency"]["abortedIds"], json!([id]), "{report}");
        assert_eq!(prepared.commit_at(tarn.port(), 3), STOPS_THE_JOB);
        assert_eq!(local.commit_at(tarn.port(), 3), 0);
        assert_eq!(committed(&tarn.bootstrap(), &topic, 0), [""; 0]);
        assert_eq!(prepared.end(3, false), 0);
        let needs = [
            format!("Flink job {job} needs"),
            "mirror.failover.offset.gap".into(),
        ];
        assert!(needs.iter().all(|it| check.contains(it)), "{check}");
    }
}

/// Commits a transaction with each of `count` ids.
fn commit_many(port: u16, topic: &str, count: usize) -> Vec<Raw> {
    const SUBTASKS: usize = 10;
    thread::scope(|scope| {
        let subtask = |index: usize| {
            let ids = (0..count / SUBTASKS).map(move |number| format!("job-many-{index}-{number}"));
            scope.spawn(move || Vec::from_iter(ids.map(|id| commit(port, &id, topic, 3))))
        };
        let subtasks = Vec::from_iter((0..SUBTASKS).map(subtask));
        subtasks
            .into_iter()
            .flat_map(|it| it.join().unwrap())
            .collect()
    })
}

/// The source is dead, and the destination is killed before the failover and at some point of it.
#[test]
fn many_ids_are_adopted_although_the_destination_is_killed() {
    let count = number_of("TARN_TEST_ADOPTED_IDS", 150);
    let mut source = Tarn::start_with(&SETTINGS);
    source.cluster().create_topic("sink", 1, json!({}));
    let delays_ms = [None, Some(0), Some(40), Some(80), Some(160)];
    let mut destinations = delays_ms.map(|_| mirror(&source.bootstrap(), &["sink"], "job"));
    let commits = commit_many(source.port(), "sink", count);
    let prepared = prepare(source.port(), ("job-0", 1), "sink");
    for tarn in &destinations {
        // A change of the config causes a poll, which stores the table in its own record.
        text(tarn, "config m --set mirror.groups.sync.interval.ms=1000");
        await_preview(tarn, CONSISTENT, |it| {
            it["adoptedCommits"] == count && it["preparedIds"] == json!(["job-0-1"])
        });
    }
    source.kill();

    for (tarn, delay_ms) in destinations.iter_mut().zip(delays_ms) {
        tarn.kill();
        tarn.restart();
        await_preview(tarn, PLAIN, |it| it["available"] == true);
        let line = format!("{CONSISTENT} --yes");
        if let Some(delay_ms) = delay_ms {
            let command = mirror_command(&tarn.bootstrap(), &line);
            let failover = Process::spawn("failover", command, &tarn.dir().join("failover.log"));
            thread::sleep(Duration::from_millis(delay_ms));
            tarn.kill();
            drop(failover.unwrap());
            tarn.restart();
        }
        let began = Instant::now();
        let report = json(tarn, &line);
        println!(
            "killed after {delay_ms:?} ms; {count} ids in {:?}",
            began.elapsed()
        );
        assert_eq!(report["consistency"]["adoptedCommits"], count, "{report}");
        for raw in commits.iter().chain([&prepared]) {
            assert_eq!(raw.commit_at(tarn.port(), 3), 0);
        }
        await_stable(&tarn.cluster(), "sink", 0);
        assert_eq!(committed(&tarn.bootstrap(), "sink", 0).len(), count + 1);
        tarn.check_healthy();
    }
}

#[test]
fn a_transaction_is_adopted_again_after_a_failover_was_undone() {
    let (kafka, job) = (Kafka::shared(), unique("job"));
    let topic = sample_topic(kafka, "sink", 1, 0);
    let tarn = mirror(&kafka.bootstrap(), &[&topic], &job);
    let mut prepared = prepare(kafka.port(), (&format!("{job}-0"), 1), &topic);
    let ids = json!([format!("{job}-0-1")]);
    for round in 0..2 {
        if round > 0 {
            text(&tarn, &format!("add m {topic} --yes"));
        }
        await_preview(&tarn, PLAIN, |it| it["available"] == true);
        await_preview(&tarn, CONSISTENT, |it| it["preparedIds"] == ids);
        text(&tarn, &format!("{CONSISTENT} --yes"));
        assert_eq!(prepared.commit_at(tarn.port(), 3), 0);
        await_stable(&tarn.cluster(), &topic, 0);
        assert_eq!(committed(&tarn.bootstrap(), &topic, 0).len(), 1);
    }
    assert_eq!(prepared.end(3, false), 0);
}

#[test]
fn the_offsets_of_a_connector_wait_for_an_output_topic_that_is_not_discovered() {
    let (source, tarn) = (Tarn::start(), Tarn::start());
    let (there, record) = (
        source.cluster(),
        json!([{"key": "file", "value": "position"}]),
    );
    there.create_topic("connect-offsets", 1, json!({"cleanup.policy": "compact"}));
    there.produce("connect-offsets", record.clone(), json!({}));
    let configs = [
        ("mirror.topics.include", "connect-offsets"),
        ("mirror.metadata.refresh.interval.ms", "3600000"),
    ];
    tarn.create_mirror("m", &there.bootstrap, &configs);
    await_copy(&tarn, &there, "connect-offsets");
    await_preview(&tarn, PLAIN, |it| {
        it["available"] == true && it["offsetsAhead"] == json!([])
    });
    // The refreshes of a new mirror are 200 ms apart. One of them could discover the output.
    thread::sleep(Duration::from_secs(2));
    // A new pattern starts one refresh, which copies configs after it has looked for topics.
    let changed = json!({"topic": "connect-offsets", "set": {"segment.ms": "777777"}});
    there.call("alter_topic", changed);
    let await_config = |cluster: &Cluster| {
        wait::until(SOON, "the new config", || {
            let found = cluster.call("topic_config", json!({"topic": "connect-offsets"}));
            let is_new = found["configs"]["segment.ms"] == "777777";
            is_new.then_some(()).ok_or(found.to_string())
        });
    };
    await_config(&there);
    let pattern = "mirror.topics.include=out.*";
    tarn.mirrors_ok(&["--alter", "--mirror", "m", "--add-config", pattern]);
    await_config(&tarn.cluster());

    there.create_topic("output", 1, json!({}));
    there.produce("output", record.clone(), json!({}));
    there.produce("connect-offsets", record, json!({}));
    await_copy(&tarn, &there, "connect-offsets");
    await_preview(&tarn, PLAIN, |it| {
        it["offsetsAhead"] == json!(["connect-offsets"])
    });
    let report = text(&tarn, &format!("{CONSISTENT} --yes"));
    assert!(
        report.contains("before the offsets of connectors"),
        "{report}"
    );
    assert_eq!(tarn.cluster().end_offset("connect-offsets", 0), 1);
}

#[test]
fn a_plain_failover_reports_the_offsets_of_a_connector_whose_output_it_has_lost() {
    let source = Tarn::start();
    let (there, record) = (source.cluster(), json!([{"key": "file", "value": "1"}]));
    there.create_topic("connect-offsets", 1, json!({"cleanup.policy": "compact"}));
    there.create_topic("output", 1, json!({}));
    let tarn = mirror(&there.bootstrap, &["connect-offsets", "output"], "job");
    text(&tarn, "pause m output");
    tarn.await_state("m", "PAUSED", SOON, |it| it["topic"] == "output");
    there.produce("output", record.clone(), json!({}));
    there.produce("connect-offsets", record, json!({}));
    await_copy(&tarn, &there, "connect-offsets");

    let report = json(&tarn, &format!("{PLAIN} --yes"));
    let ahead = &report["consistency"]["offsetsAhead"];
    assert_eq!(*ahead, json!(["connect-offsets"]), "{report}");
}

#[test]
fn a_failover_that_cannot_move_the_offsets_of_a_connector_back_is_rejected() {
    let source = Tarn::start();
    let (there, record) = (source.cluster(), json!([{"key": "file", "value": "1"}]));
    let topics = ["cdc_offsets", "cdc_configs", "cdc_statuses", "output"];
    for topic in topics {
        there.create_topic(topic, 1, json!({"cleanup.policy": "compact"}));
    }
    let tarn = mirror(&there.bootstrap, &topics, "job");
    await_preview(&tarn, PLAIN, |it| it["available"] == true);
    text(&tarn, "pause m output");
    there.produce("output", record.clone(), json!({}));
    there.produce("cdc_offsets", record, json!({}));
    await_copy(&tarn, &there, "cdc_offsets");
    await_preview(&tarn, CONSISTENT, |it| it["truncatedOffsets"] == 1);

    text(&tarn, "config m --set mirror.transactions.max.wait.ms=1000");
    let reason = "the source offsets in topic cdc_offsets may be ahead";
    // It exits with 0, because a plain failover would be no better.
    await_preview(&tarn, CONSISTENT, |it| {
        it["heldBecause"].to_string().contains(reason)
    });
    let check = shell(&tarn, "tarn mirror check m");
    assert!(check.stdout.contains(reason), "{check:?}");
    let output = shell(&tarn, "tarn mirror failover m --all --yes");
    let ways_on = [PLAIN, &format!("{CONSISTENT}\n")];
    let is_explained = ways_on.iter().all(|it| output.stderr.contains(it));
    assert!(output.stderr.contains(reason) && is_explained, "{output:?}");
    assert_eq!(output.code, 1);
    text(&tarn, "resume m output");
    await_preview(&tarn, CONSISTENT, |it| it["heldBecause"].is_null());
    text(&tarn, "failover m --all --yes");
    assert_eq!(tarn.cluster().end_offset("output", 0), 1);
}

#[test]
fn a_prepared_transaction_is_salvaged_only_once_tarn_has_aborted_it() {
    let kafka = Kafka::shared();
    let topic = sample_topic(kafka, "salvaged", 1, 0);
    let tarn = mirror(&kafka.bootstrap(), &[&topic], &topic);
    let subtasks = [0, 1].map(|index| format!("{topic}-{index}"));
    let prepared = subtasks.map(|subtask| prepare(kafka.port(), (&subtask, 1), &topic));
    await_copy(&tarn, &kafka.cluster(), &topic);
    await_preview(&tarn, CONSISTENT, |it| it["preparedIds"][1].is_string());
    text(&tarn, &format!("{CONSISTENT} --yes"));
    for producer in &prepared {
        assert_eq!(producer.commit_at(kafka.port(), 3), 0);
    }
    await_stable(&kafka.cluster(), &topic, 0);
    let early = fails(&tarn, "salvage m --all", (2, "notReached"));
    assert_eq!(early["problems"][0]["kind"], "openTransaction", "{early}");
    assert_eq!(early["records"], 0);

    let aborted = format!("{topic}-0-1");
    Raw::init(tarn.port(), &aborted, &topic);
    prepared[1].await_commit_at(tarn.port()).unwrap();
    await_stable(&tarn.cluster(), &topic, 0);
    text(&tarn, "salvage m --all");
    let only_record: Value = text(&tarn, "truncated export m").parse().unwrap();
    assert_eq!(only_record["value"], aborted);
}
