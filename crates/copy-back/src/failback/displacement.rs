//! Warns if appending to Kafka can displace records that only Kafka has.
//!
//! The copy deletes nothing, but Kafka's cleaner and retention treat the copied records as the
//! newest ones.

use std::collections::BTreeSet;

use tarn_admin::some_of;

use super::lanes::Lanes;
use super::survey::Known;

/// The warnings for the topics that have records only on Kafka, and records to copy.
pub(super) async fn warnings(lanes: &Lanes, known: &Known) -> Vec<String> {
    let diverged = lanes.map(|partition| {
        // A replacement has its own lines in the plan.
        let is_appended = partition.is_behind() && partition.state.replacement.is_none();
        is_appended && partition.state.kafka_only.records > 0
    });
    let mut topics = BTreeSet::new();
    for ((topic, _), has_diverged) in diverged.await {
        if has_diverged {
            topics.insert(topic);
        }
    }
    let mut compacted = Vec::new();
    let mut limited = Vec::new();
    for name in topics {
        let topic = &known.topics[&name];
        if topic.rules.is_compacted {
            compacted.push(name.to_string());
        }
        if topic.has_size_limit {
            limited.push(name.to_string());
        }
    }
    let mut warnings = Vec::new();
    if !compacted.is_empty() {
        warnings.push(format!(
            "these compacted topics have new records on both clusters: {}. A copied record \
             supersedes Kafka's value of the same key, even if Kafka's value is newer",
            some_of(&compacted)
        ));
    }
    if !limited.is_empty() {
        warnings.push(format!(
            "these topics have retention.bytes, and new records on both clusters: {}. If the copy \
             exceeds that limit, Kafka deletes its oldest records, including those that Tarn does \
             not have",
            some_of(&limited)
        ));
    }
    warnings
}
