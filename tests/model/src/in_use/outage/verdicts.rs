//! What the verdict of a status tells the operator after a failover. Pure.

use serde_json::Value;

use crate::in_use::shell::{rows_of, text_of};

/// Whether a verdict says that the copy has caught up, and only waits for the applications.
pub(super) fn says_stop_on_tarn(verdict: &Value) -> bool {
    text_of(&verdict["advice"]).contains("Stop the applications on Tarn")
}

/// Whether the next step of a verdict is to start the applications on Kafka. Where tables differ,
/// that keeps Kafka's values.
pub(super) fn says_start_on_kafka(verdict: &Value) -> bool {
    match text_of(&verdict["diagnosis"]) {
        "tablesDiffer" | "rebuilt" => true,
        "failedBack" => text_of(&verdict["action"]["command"]).contains("--resume-mirroring"),
        _ => false,
    }
}

/// Whether the next step of a verdict needs Kafka's producers of the failed-over topics to stop.
pub(super) fn says_stop_on_kafka(verdict: &Value) -> bool {
    match text_of(&verdict["diagnosis"]) {
        "splitBrain" | "fenced" | "failedOver" => true,
        "unsalvaged" => shows_writes_on_kafka(verdict),
        _ => false,
    }
}

/// Whether a verdict shows that Kafka has accepted records since the failover.
pub fn shows_writes_on_kafka(verdict: &Value) -> bool {
    rows_of(&verdict["usage"]).any(|row| row["writtenOnKafka"].as_u64() > Some(0))
}

/// Whether a verdict leaves it to the operator to release new topics whose copy was rejected.
pub(super) fn offers_release(verdict: &Value) -> bool {
    verdict["diagnosis"] == "newTopics" && verdict["action"].is_null()
}

/// Whether nothing remains but to mirror this topic, which a failback has created on Kafka.
pub(super) fn says_mirror_anew(verdict: &Value, topic: &str) -> bool {
    let is_named = text_of(&verdict["advice"]).contains(topic);
    verdict["diagnosis"] == "rebuilt" && is_named && verdict["usage"].is_null()
}

/// The topics that have failed over according to a verdict.
pub(super) fn failed_over_topics(verdict: &Value) -> Vec<&str> {
    Vec::from_iter(rows_of(&verdict["usage"]).map(|row| text_of(&row["topic"])))
}
