//! Sources that withhold records or rebuild batches.

use std::time::Duration;

use bytes::BytesMut;
use kafka_protocol::records::{
    Compression, Record, RecordBatchDecoder, RecordBatchEncoder, RecordEncodeOptions,
};
use serde_json::json;
use tarn_tests::kafka::Kafka;
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;
use tarn_wire::messages::ApiVersionsRequest;
use tarn_wire::messages::fetch_response::PartitionData;
use tarn_wire::{ApiKey, Records};

use super::proxy::{Exchange, Proxy};
use super::{LIMIT, Scene, await_reason, shows};
use crate::fixture::{leave_open, sample_topic};

/// Decodes the records of a response, changes them, and encodes them in as few batches as possible.
fn rebuild(data: &mut PartitionData, change: impl FnOnce(&mut Vec<Record>)) {
    let mut bytes = data
        .records
        .as_ref()
        .and_then(|it| it.as_bytes())
        .cloned()
        .unwrap_or_default();
    let batches = std::iter::from_fn(|| {
        (!bytes.is_empty()).then(|| RecordBatchDecoder::decode(&mut bytes).ok())?
    });
    let mut records: Vec<Record> = batches.flat_map(|it| it.records).collect();
    change(&mut records);
    let first = records.first().map_or(0, |it| it.offset);
    for record in records.iter_mut().filter(|it| it.producer_id < 0) {
        record.sequence = (record.offset - first) as i32 - 1;
    }
    let options = RecordEncodeOptions {
        version: 2,
        compression: Compression::Gzip,
    };
    let mut encoded = BytesMut::new();
    RecordBatchEncoder::encode(&mut encoded, &records, &options).unwrap();
    data.records = Some(Records::Bytes(encoded.freeze()));
}

fn change_values(records: &mut [Record]) {
    records
        .iter_mut()
        .for_each(|it| it.value = Some("other".into()));
}

/// Fetch 6 and Metadata 5: no topic ids, leader epochs or sessions.
fn announce_old_versions(exchange: &mut Exchange) {
    exchange.on::<ApiVersionsRequest>(|_, response| {
        response
            .api_keys
            .retain(|it| it.api_key < 94 && it.api_key != ApiKey::OFFSET_FOR_LEADER_EPOCH.0);
        for api in &mut response.api_keys {
            match ApiKey(api.api_key) {
                ApiKey::FETCH => api.max_version = 6,
                ApiKey::METADATA => api.max_version = 5,
                _ => {}
            }
        }
    });
}

#[test]
fn an_empty_response_does_not_pass_the_content_check() {
    let scene = Scene::new(1);
    scene.write(0, "old");
    scene.mirror(&[]);
    scene.await_copy();
    scene.pause();
    scene.write(0, "new");
    scene.proxy.set(|it| {
        it.on_partition(|request, data| {
            if request.fetch_offset < 10 {
                data.records = Some(Records::EMPTY);
            }
        })
    });
    scene.resume();
    await_reason(&scene.tarn, "returns no records at offset 9");
    scene
        .proxy
        .set(|it| it.on_partition(|_, data| rebuild(data, |all| change_values(all))));
    scene.tarn.await_state("m", "FAILED", LIMIT, |_| true);
    assert_eq!(scene.tarn.cluster().end_offset("t", 0), 10);
}

#[test]
fn remote_storage_that_times_out_on_large_reads_is_copied_and_verified() {
    let mut scene = Scene::new(1);
    (0..40).for_each(|_| scene.write(0, &"x".repeat(10_000)));
    scene.proxy.set(|it| {
        it.on_partition(|request, data| {
            if request.partition_max_bytes > 1_500_000 {
                data.records = Some(Records::EMPTY);
            }
        })
    });
    scene.mirror(&[]);
    scene.await_copy();
    scene.verify(0);
    assert!(
        scene
            .tarn
            .process()
            .output()
            .contains("reducing the fetch size")
    );
}

#[test]
fn a_partition_without_a_whole_batch_keeps_showing_why() {
    let scene = Scene::new(2);
    (0..2).for_each(|partition| scene.write(partition, "a"));
    scene.proxy.set(|it| {
        it.on_partition(|request, data| {
            let bytes = data
                .records
                .as_ref()
                .and_then(|it| it.as_bytes())
                .cloned()
                .unwrap_or_default();
            let length = bytes.len().min(70 * request.partition as usize);
            std::thread::sleep(Duration::from_millis(50));
            data.records = Some(Records::Bytes(bytes.slice(..length)));
        })
    });
    scene.mirror(&[("mirror.fetch.wait.max.ms", "20")]);
    await_reason(
        &scene.tarn,
        "t-0: the source has more records but returns none",
    );
    let reason = "t-1: the source sent 70 bytes";
    await_reason(&scene.tarn, reason);
    wait::stays(Duration::from_secs(3), reason, || {
        shows(&scene.tarn, reason)
    });
    scene.proxy.set(|_| {});
    scene.await_copy();
}

#[test]
fn rebuilt_batches_are_compared_by_their_records() {
    // With a window, batches end inside the producer's and start below the requested offset.
    for (has_ids, window) in [
        (true, None),
        (false, None),
        (true, Some(7)),
        (false, Some(7)),
    ] {
        let scene = Scene::new(1);
        let serve = |is_changed: bool| {
            scene.proxy.set(move |exchange| {
                if !has_ids {
                    announce_old_versions(exchange);
                }
                exchange.on_partition(|request, data| {
                    rebuild(data, |records| {
                        let from = request.fetch_offset;
                        let offsets = window.map_or(from..i64::MAX, |size| from - 2..from + size);
                        records.retain(|it| offsets.contains(&it.offset));
                        if is_changed {
                            change_values(records);
                        }
                    })
                });
            })
        };
        serve(false);
        scene.mirror(&[("mirror.fetch.wait.max.ms", "100")]);
        for value in ["a", "b"] {
            scene.write(0, value);
            scene.await_copy();
        }
        scene.pause();
        scene.write(0, "c");
        scene.resume();
        scene.await_copy();
        scene.verify(0);

        scene.pause();
        serve(true);
        scene.write(0, "d");
        scene.verify(3);
        scene.resume();
        scene.tarn.await_state("m", "FAILED", LIMIT, |_| true);
        assert_eq!(scene.tarn.cluster().end_offset("t", 0), 30);
    }
}

#[test]
fn a_cleared_transactional_flag_is_not_a_difference() {
    let source = Kafka::shared();
    let (cluster, topic) = (source.cluster(), sample_topic(source, "flag", 1, 0));
    let (proxy, tarn) = (Proxy::start(source.port()), Tarn::start());
    leave_open(&cluster, &topic, &topic, 10);
    tarn.create_mirror("m", &proxy.bootstrap(), &[]);
    tarn.add_topics("m", &topic);
    tarn.await_caught_up(&cluster, &topic, 1, LIMIT);
    tarn.mirrors_ok(&["--pause", "--mirror", "m", "--topic", &topic, "--wait"]);
    cluster.call("txn_commit", json!({"name": topic}));
    cluster.call("producer_close", json!({"name": topic}));
    proxy.set(|it| {
        it.on_partition(|request, data| {
            if request.fetch_offset < 10 {
                rebuild(data, |all| {
                    all.iter_mut().for_each(|it| it.transactional = it.control)
                });
            }
        })
    });
    tarn.mirrors_ok(&["--resume", "--mirror", "m", "--topic", &topic]);
    wait::until(LIMIT, "the marker is copied", || {
        let end = tarn.cluster().end_offset(&topic, 0);
        (end == 11).then_some(()).ok_or(end.to_string())
    });
    assert_eq!(tarn.cluster().consume(&topic, 0, true).len(), 10);
    tarn.subcommand_ok("verify m");
}
