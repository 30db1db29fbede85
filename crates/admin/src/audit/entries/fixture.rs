//! Events as the brokers store them, for the tests of entries and of the page.

use tarn_mirror_model::effect::{Act, Effect};
use tarn_mirror_model::timeline::{DAY_MS, MINUTE_MS};
use tarn_wire::messages::describe_mirror_loss_response::{MirrorLossPartition, MirrorLossTopic};
use tarn_wire::messages::{DescribeMirrorLossResponse, MirrorEventValue};
use tarn_wire::{Uuid, encode_body};

use crate::history::HistoryEvent;

pub(in crate::audit) const ANN: &str = "User:ann from 10.2.0.14";
pub(in crate::audit) const BOB: &str = "User:bob from 10.2.0.31";
const TOPICS: [&str; 3] = ["invoices", "orders", "payments"];

pub(in crate::audit) fn at(minute: i64) -> i64 {
    20_727 * DAY_MS + minute * MINUTE_MS
}

fn stored(minute: i64, effect: &Effect) -> HistoryEvent {
    let mut event = MirrorEventValue {
        time_ms: at(minute),
        ..Default::default()
    };
    effect.write_to(&mut event);
    event.into()
}

pub(in crate::audit) fn did(
    minute: i64,
    author: &str,
    act: Act,
    counts: &[(&str, i64)],
) -> HistoryEvent {
    let mut effect = Effect::new(act, author);
    for (topic, count) in counts {
        effect = effect.count(topic, *count);
    }
    stored(minute, &effect)
}

/// An `id` of 0 stands for whichever drill has the prefix.
pub(in crate::audit) fn drill(minute: i64, act: Act, id: u8) -> HistoryEvent {
    let mut effect = Effect::new(act, ANN).on_topics(TOPICS);
    effect.drill_prefix = "drill.".into();
    effect.drill_id = Uuid([id; 16]);
    stored(minute, &effect)
}

/// The loss report of a topic that failed over at the start of `minutes`, written at their end. It
/// is exact if the two differ. A partition with a negative loss is led by another broker.
pub(in crate::audit) fn loss(minutes: [i64; 2], topic: &str, lost: &[i64]) -> HistoryEvent {
    let [failed_over_at_ms, time_ms] = minutes.map(at);
    let rows = lost.iter().zip(0..).filter(|(lost, _)| **lost >= 0);
    let rows = rows.map(|(lost, partition_index)| MirrorLossPartition {
        partition_index,
        state: "STOPPED".into(),
        local_end: 1_000,
        source_end: 1_000 + lost,
        source_end_at_ms: time_ms - 1,
        failed_over_at_ms,
        ..Default::default()
    });
    let table = DescribeMirrorLossResponse {
        topics: vec![MirrorLossTopic {
            name: topic.into(),
            partition_count: lost.len() as i32,
            partitions: rows.collect(),
            ..Default::default()
        }],
        ..Default::default()
    };
    HistoryEvent::from(MirrorEventValue {
        time_ms,
        loss: encode_body(&table, 0).unwrap().to_bytes().unwrap(),
        ..Default::default()
    })
}

/// A failover and a failback that deletes on the source. Each partition loses 28 records.
pub(in crate::audit) fn round_trip(partitions: usize) -> Vec<HistoryEvent> {
    let per_topic = partitions / TOPICS.len();
    let all = TOPICS.map(|topic| (topic, 0));
    let lost = TOPICS.map(|topic| (topic, 28 * per_topic as i64));
    let mut events = vec![
        did(600, ANN, Act::FailOver, &all),
        did(735, BOB, Act::Salvage, &lost),
        did(740, BOB, Act::BeginFailback, &all),
        did(741, BOB, Act::CopyBack, &all),
        did(770, BOB, Act::BeginSourceDeletion, &all),
        did(770, BOB, Act::DeleteOnSource, &lost),
        did(771, BOB, Act::FinishFailback, &all),
        did(790, BOB, Act::AllowTruncation, &all),
        did(790, BOB, Act::Add, &all),
    ];
    for topic in TOPICS {
        events.push(loss([600, 600], topic, &vec![2; per_topic]));
        events.push(loss([600, 730], topic, &vec![28; per_topic]));
        for _ in 0..per_topic {
            events.push(did(600, "", Act::Truncate, &[(topic, 2)]));
            events.push(did(791, "", Act::Truncate, &[(topic, 500)]));
            events.push(did(791, "", Act::Skip, &[(topic, 28)]));
        }
    }
    events
}
