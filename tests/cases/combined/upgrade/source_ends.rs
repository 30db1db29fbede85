//! What `__mirror_source_ends` stores of a failover and a truncation, at format levels 4 and 5.

use std::collections::BTreeSet;

use bytes::Bytes;
use kafka_protocol::records::RecordBatchDecoder;
use serde_json::json;
use tarn_tests::cluster::SETTLE_LIMIT;
use tarn_tests::segments;
use tarn_tests::tarn::Tarn;

use super::fixtures::{FOURTH, open};
use super::{features, succeeds};
use crate::fixture::{leave_open, unique};
use crate::subcommands::text;

const SOURCE_ENDS: &str = "__mirror_source_ends";
/// The size of a value without tagged fields.
const UNTAGGED_BYTES: usize = 62;

/// Stops the node, and returns the sizes of the stored values.
fn stop_and_measure(node: &mut Tarn) -> BTreeSet<usize> {
    node.stop();
    let mut sizes = BTreeSet::new();
    for batch in segments::batches(&node.partition_dir(SOURCE_ENDS, 0)).unwrap() {
        let batch = RecordBatchDecoder::decode(&mut Bytes::from(batch.bytes)).unwrap();
        let values = batch.records.into_iter().filter_map(|record| record.value);
        sizes.extend(values.map(|value| value.len()));
    }
    sizes
}

fn write_locally_and_add_again(node: &Tarn) {
    text(node, "failover m t --consistent=false --yes");
    node.cluster().produce_many("t", 1, 5, 8, json!({}));
    node.mirrors_ok(&["--add", "--mirror", "m", "--topic", "t"]);
    node.await_state("m", "MIRRORING", SETTLE_LIMIT, |_| true);
    assert_eq!(node.cluster().end_offset("t", 0), 1);
}

#[test]
fn epochs_truncations_and_open_transactions_are_stored_only_from_level_5() {
    let source = Tarn::start();
    let producer = unique("open");
    source.cluster().create_topic("t", 1, json!({}));
    leave_open(&source.cluster(), "t", &producer, 1);
    let address = source.bootstrap();
    let allowed = ("mirror.source.allowed.addresses", address.as_str());
    let mut node = open(FOURTH, "destination", &[allowed]);
    node.create_mirror("m", &address, &[("mirror.allow.full.truncation", "true")]);
    node.add_topics("m", "t");
    node.await_caught_up(&source.cluster(), "t", 1, SETTLE_LIMIT);
    write_locally_and_add_again(&node);
    assert_eq!(stop_and_measure(&mut node), [UNTAGGED_BYTES].into());

    node.restart();
    succeeds(features(&node, "upgrade"));
    write_locally_and_add_again(&node);
    assert!(stop_and_measure(&mut node).last() > Some(&UNTAGGED_BYTES));
    for call in ["txn_abort", "producer_close"] {
        source.cluster().call(call, json!({"name": producer}));
    }
}
