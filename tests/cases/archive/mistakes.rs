//! The mistakes at a source that a mirror copies, and the restores that undo them.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tarn_tests::driver::Cluster;
use tarn_tests::kafka::Kafka;
use tarn_tests::s3::{S3, SECRET_KEY};
use tarn_tests::segments::{self, Batch};
use tarn_tests::settings::Settings;
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use super::{
    ARCHIVE, await_output, await_start, await_uploaded, delete_records, fails, next_point, points,
    quick, run, size, succeeds, time_text,
};
use crate::fixture::{SOON, all_codecs, batches, three_transactions, unique};

/// A partition before the mistakes.
struct Before {
    committed: Vec<String>,
    batches: Vec<Batch>,
}

/// A topic for each mistake.
struct Site {
    source: Cluster,
    purged: String,
    expired: String,
    table: String,
    recreated: String,
    group: String,
    before: BTreeMap<(String, i32), Before>,
    point_ms: i64,
}

fn keys(value: Option<&str>) -> Value {
    (0..50)
        .map(|it| json!({"key": format!("k{it}"), "value": value}))
        .collect()
}

impl Site {
    fn fill() -> Site {
        let source = Kafka::shared().cluster();
        let [purged, expired, table, recreated, group] =
            ["purged", "expired", "table", "recreated", "readers"].map(unique);
        let small = json!({"segment.bytes": "1048576", "retention.ms": "86400000"});
        source.create_topic(&purged, 2, small.clone());
        source.produce_many(&purged, 2, 5_000, 1_000, json!({}));
        three_transactions(&source, &purged, &unique("writer"));
        source.create_topic(&expired, 1, small);
        all_codecs(&source, &expired, &["gzip", "zstd", "lz4", "snappy"]);
        let compact = json!({"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.001",
            "delete.retention.ms": "100", "segment.ms": "200"});
        source.create_topic(&table, 1, compact);
        source.produce(&table, keys(Some("value")), json!({}));
        source.create_topic(&recreated, 1, json!({}));
        source.produce_many(&recreated, 1, 30, 100, json!({}));
        let commit = json!({"group": group, "topic": purged, "partition": 1, "offset": 1234});
        source.call("commit_offset", commit);
        Site {
            source,
            purged,
            expired,
            table,
            recreated,
            group,
            before: BTreeMap::new(),
            point_ms: 0,
        }
    }

    fn topics(&self) -> [(&str, i32); 4] {
        [
            (&self.purged, 2),
            (&self.expired, 1),
            (&self.table, 1),
            (&self.recreated, 1),
        ]
    }

    fn group_offset(&self, cluster: &Cluster, prefix: &str) -> Result<Value, String> {
        let wanted = json!({"group": format!("{prefix}{}", self.group),
            "topic": format!("{prefix}{}", self.purged), "partition": 1});
        let found = cluster.try_call("group_offset", wanted);
        found
            .map(|it| it["offset"].clone())
            .map_err(|it| it.to_string())
    }

    fn await_group(&self, tarn: &Tarn, offset: i64) {
        wait::until(SOON, "the group is synced", || {
            let found = self.group_offset(&tarn.cluster(), "")?;
            (found == offset).then_some(()).ok_or(found.to_string())
        });
    }

    /// Mirrors the topics, and waits for the point that the restores go back to.
    fn mirror(&mut self, tarn: &Tarn) {
        let (at, mut before) = (&tarn.bootstrap(), BTreeMap::new());
        succeeds(
            at,
            &format!("create m --source {} {ARCHIVE}", self.source.bootstrap),
        );
        succeeds(
            at,
            &format!("add m {}", self.topics().map(|it| it.0).join(" ")),
        );
        for (topic, partitions) in self.topics() {
            tarn.await_caught_up(&self.source, topic, partitions, SOON);
            for partition in 0..partitions {
                let state = Before {
                    committed: self.source.consume(topic, partition, true),
                    batches: batches(Kafka::shared(), topic, partition),
                };
                before.insert((topic.to_owned(), partition), state);
            }
        }
        self.await_group(tarn, 1234);
        await_output(
            at,
            "failover m --all --consistent --dry-run --json",
            "\"available\": true",
        );
        (self.before, self.point_ms) = (before, next_point(at));
    }

    /// Returns when the mirror has copied all of them.
    fn make_mistakes(&self, tarn: &Tarn) {
        let (source, here) = (&self.source, &tarn.cluster());
        source.produce_many(&self.purged, 2, 100, 100, json!({}));
        let commit = json!({"group": self.group, "topic": self.purged, "partition": 1,
            "offset": 2550});
        source.call("commit_offset", commit);
        self.await_group(tarn, 2550);
        tarn.await_caught_up(source, &self.purged, 2, SOON);
        (0..2).for_each(|it| delete_records(source, &self.purged, it, -1));
        let low = json!({"topic": self.expired, "set": {"retention.ms": "1000"}});
        source.call("alter_topic", low);
        source.produce(&self.table, keys(None), json!({}));
        source.call("delete_topic", json!({"topic": self.recreated}));
        (0..2).for_each(|it| await_start(here, &self.purged, it, 2550));
        await_start(here, &self.expired, 0, 80);
        wait::until(2 * SOON, "the cleaner drops the values", || {
            source.produce(
                &self.table,
                json!([{"key": "other", "value": "x"}]),
                json!({}),
            );
            let first = here.consume(&self.table, 0, true).swap_remove(0);
            (!self.before[&(self.table.clone(), 0)]
                .committed
                .contains(&first))
            .then_some(())
            .ok_or(first)
        });
        source.create_topic(&self.recreated, 1, json!({}));
        source.produce_many(&self.recreated, 1, 5, 10, json!({}));
        if succeeds(&tarn.bootstrap(), "restore m --list")["bucket"].is_object() {
            await_uploaded(&tarn.bootstrap(), self.point_ms);
        }
        here.call("delete_topic", json!({"topic": self.recreated}));
        succeeds(&tarn.bootstrap(), &format!("add m {}", self.recreated));
        tarn.await_caught_up(source, &self.recreated, 1, SOON);
    }

    fn assert_restored(&self, tarn: &Tarn, prefix: &str) {
        let here = tarn.cluster();
        for ((topic, partition), before) in &self.before {
            let copy = format!("{prefix}{topic}");
            assert_eq!(
                here.consume(&copy, *partition, true),
                before.committed,
                "{copy}"
            );
            let stored = segments::batches(&tarn.partition_dir(&copy, *partition)).unwrap();
            segments::prefix_of(&before.batches, &stored).unwrap();
            assert!(stored[before.batches.len()..].iter().all(Batch::is_control));
        }
        assert_eq!(self.group_offset(&here, prefix), Ok(json!(1234)));
        let expired = format!("{prefix}{}", self.expired);
        let configs = here.call("topic_config", json!({"topic": expired}));
        let retention_ms = if prefix.is_empty() { "86400000" } else { "-1" };
        assert_eq!(configs["configs"]["retention.ms"], retention_ms);
        here.produce_many(&expired, 1, 1, 10, json!({}));
        assert_eq!(here.consume(&expired, 0, true).len(), 81);
    }
}

#[test]
fn a_restore_undoes_each_mistake_without_a_bucket() {
    let (mut site, mut tarn) = (
        Site::fill(),
        Tarn::start_with(&quick(Settings::default()).pairs()),
    );
    let at = &tarn.bootstrap();
    site.mirror(&tarn);
    site.make_mistakes(&tarn);
    let notice = format!("tarn mirror undo m {} --since", site.purged);
    let status = await_output(at, "status m", &notice);
    assert!(
        !status.contains(&format!("undo m {}", site.table)),
        "{status}"
    );
    await_output(at, "history m --kind deletion", &site.expired);
    tarn.kill();
    tarn.restart();

    let restore = format!("restore m --all --to {}", time_text(site.point_ms));
    let plan = succeeds(at, &format!("{restore} --dry-run"));
    assert_eq!(plan["pointMs"], site.point_ms);
    assert_eq!(plan["groups"], json!([format!("restore.{}", site.group)]));
    assert_eq!(plan["warnings"], json!([]));
    let topics = tarn.cluster().call("list_topics", json!({}));
    assert!(!topics.to_string().contains("restore."), "{topics}");
    succeeds(at, &restore);
    site.assert_restored(&tarn, "restore.");
    fails(at, &restore, "already exists");

    let first = time_text((points(at)[0] + 999) / 1000 * 1000);
    for time in ["2h", "2090-01-01T00:00:00Z"] {
        let range = format!("the available range is {first} to");
        fails(
            at,
            &format!("restore m --all --to {time} --prefix b."),
            &range,
        );
    }
    fails(
        at,
        "restore m nothing --to 0s",
        "topic nothing is not in the point",
    );
    fails(at, "restore other --list", "other");
    fails(
        at,
        &format!("{restore} --prefix b. --config retention.ms=soon"),
        "retention.ms",
    );
    let short = format!("{restore} --prefix b. --config retention.ms=1 --dry-run");
    let warnings = succeeds(at, &short)["warnings"].to_string();
    assert!(warnings.contains("With retention.ms=1,"), "{warnings}");

    succeeds(at, "failover m --all --yes");
    succeeds(at, &format!("{restore} --prefix late."));
    site.assert_restored(&tarn, "late.");
    succeeds(at, "delete m --yes");
    let time = time_text(site.point_ms);
    succeeds(
        at,
        &format!("restore m {} --to {time} --prefix last.", site.purged),
    );
    tarn.check_healthy();
}

#[test]
fn an_empty_cluster_restores_from_the_bucket_alone() {
    let Some(s3) = S3::start() else { return };
    let settings = quick(S3::settings(s3.port()));
    let (mut site, mut tarn) = (Site::fill(), Tarn::start_with(&settings.pairs()));
    let at = &tarn.bootstrap();
    site.mirror(&tarn);
    site.make_mistakes(&tarn);
    await_uploaded(at, next_point(at) - 1_000);
    wait::until(SOON, "the disk keeps nothing that the bucket has", || {
        let bytes = size(&tarn.dir().join("data/archive"));
        (bytes < 500_000).then_some(()).ok_or(bytes.to_string())
    });
    let restore = format!("restore m --all --to {}", time_text(site.point_ms));
    succeeds(at, &restore);
    site.assert_restored(&tarn, "restore.");
    tarn.check_healthy();
    assert!(!tarn.process().output().contains(SECRET_KEY));
    // A point that has waited too long for a topic is uploaded without it.
    let mut observer = Tarn::start_with(&settings.pairs());
    wait::until(4 * SOON, "the point in the bucket has every topic", || {
        let plan = run(&observer.bootstrap(), &format!("{restore} --dry-run"));
        let printed = format!("{}{}", plan.stdout, plan.stderr);
        let is_whole = plan.code == 0 && !printed.contains("was not uploaded");
        is_whole.then_some(()).ok_or(printed)
    });
    observer.kill();
    tarn.kill();

    let wrong = settings
        .clone()
        .set("archive.s3.secret.access.key", "wrong-secret");
    let locked_out = Tarn::start_with(&wrong.pairs());
    let at = &locked_out.bootstrap();
    let output = run(at, "restore m --list");
    assert!(
        output.stderr.contains("SignatureDoesNotMatch"),
        "{output:?}"
    );
    assert!(!output.stderr.contains("wrong-secret"), "{output:?}");
    let source = &site.source.bootstrap;
    succeeds(at, &format!("create m --source {source} {ARCHIVE}"));
    succeeds(at, &format!("add m {}", site.table));
    wait::until(SOON, "the list shows that uploads fail", || {
        let warnings = succeeds(at, "restore m --list")["warnings"].to_string();
        let is_shown = warnings.contains("On broker 1, uploads of");
        is_shown.then_some(()).ok_or(warnings)
    });

    let mut empty = Tarn::start_with(&settings.pairs());
    await_output(&empty.bootstrap(), "restore m --list", &site.purged);
    succeeds(&empty.bootstrap(), &format!("{restore} --prefix="));
    site.assert_restored(&empty, "");
    empty.check_healthy();
}

#[test]
fn at_its_bound_the_archive_drops_its_oldest_points_and_mirroring_continues() {
    let (source, topic) = (Kafka::shared().cluster(), unique("bounded"));
    source.create_topic(&topic, 1, json!({"segment.bytes": "1048576"}));
    let settings = quick(Settings::default()).set("archive.local.max.bytes", 5_000_000);
    let mut tarn = Tarn::start_with(&settings.pairs());
    let at = &tarn.bootstrap();
    succeeds(
        at,
        &format!("create m --source {} {ARCHIVE}", source.bootstrap),
    );
    succeeds(at, &format!("add m {topic}"));
    let rounds = [1, 2, 3].map(|round| {
        source.produce_many(&topic, 1, 3_000, 1_000, json!({}));
        tarn.await_caught_up(&source, &topic, 1, SOON);
        let state = (next_point(at), source.consume(&topic, 0, true));
        delete_records(&source, &topic, 0, -1);
        await_start(&tarn.cluster(), &topic, 0, round * 3_000);
        state
    });
    await_output(at, "status m", "archive.local.max.bytes");
    let list = wait::until(SOON, "the archive is within its bound", || {
        let list = succeeds(at, "restore m --list");
        let is_within = list["brokers"][0]["bytes"].as_i64().unwrap() <= 5_000_000;
        is_within.then(|| list.clone()).ok_or(list.to_string())
    });
    assert!(list["pointsMs"][0].as_i64() > Some(rounds[0].0), "{list}");
    let restore = |ms| format!("restore m {topic} --to {}", time_text(ms));
    fails(at, &restore(rounds[0].0), "the available range is");
    succeeds(at, &restore(rounds[2].0));
    assert_eq!(
        tarn.cluster().consume(&format!("restore.{topic}"), 0, true),
        rounds[2].1
    );
    tarn.check_healthy();
}
