//! A topic whose `cleanup.policy` changes between a point and its restore.

use serde_json::json;
use tarn_tests::process::Scratch;
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use super::{ARCHIVE, directory_bucket, files, next_point, succeeds, time_text};
use crate::fixture::SOON;

#[test]
fn a_point_between_two_periods_of_compaction_has_every_record() {
    let source = Tarn::start();
    let configs = json!({"segment.ms": "1", "min.cleanable.dirty.ratio": "0"});
    source.cluster().create_topic("t", 1, configs);
    let bucket = Scratch::new("bucket");
    let mut tarn = Tarn::start_with(&directory_bucket(bucket.path()).pairs());
    let at = &tarn.bootstrap();
    let create = format!("create m --source {} {ARCHIVE}", source.bootstrap());
    succeeds(at, &create);
    succeeds(at, "add m t");
    succeeds(at, "failover m t --yes");
    let here = tarn.cluster();
    let overwrite = || {
        for value in ["a", "b", "c", "d"] {
            here.produce("t", json!([{"key": "k", "value": value}]), json!({}));
        }
    };
    let set_policy = |policy: &str| {
        let configs = json!({"cleanup.policy": policy});
        here.call("alter_topic", json!({"topic": "t", "set": configs}));
    };
    let compact_once = || {
        set_policy("compact");
        wait::until(2 * SOON, "the log is compacted", || {
            let left = here.consume("t", 0, true);
            (left.len() <= 2).then_some(()).ok_or(format!("{left:?}"))
        });
        set_policy("delete");
        next_point(at);
    };
    overwrite();
    compact_once();
    overwrite();
    let expected = here.consume("t", 0, true);
    let point_ms = next_point(at);
    compact_once();
    wait::until(2 * SOON, "only the bucket has the removed records", || {
        let mut kept = files(&tarn.dir().join("data/archive"));
        kept.retain(|path| path.extension().is_some_and(|found| found == "log"));
        kept.is_empty().then_some(()).ok_or(format!("{kept:?}"))
    });

    succeeds(at, &format!("restore m t --to {}", time_text(point_ms)));
    assert_eq!(here.consume("restore.t", 0, true), expected);
    tarn.check_healthy();
}
