//! What the verdict of a status tells the operator after a failover. Pure.

use serde_json::Value;

use crate::in_use::shell::{rows_of, text_of};

/// Whether a verdict says that the copy has caught up, and only waits for the applications.
pub(super) fn says_stop_on_tarn(verdict: &Value) -> bool {
    text_of(&verdict["advice"]).contains("Stop the applications on Tarn")
}

/// Whether a verdict says that the groups are on Kafka, so that their applications may start.
pub(super) fn says_start_on_kafka(verdict: &Value) -> bool {
    match text_of(&verdict["diagnosis"]) {
        "rebuilt" => true,
        "failingBack" => text_of(&verdict["advice"]).contains("Start the applications"),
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

/// The failback that a verdict only offers, because one of its options replaces data on Kafka.
pub(super) fn offered_failback(verdict: &Value) -> Option<&str> {
    let advice = text_of(&verdict["advice"]);
    let is_offer = verdict["diagnosis"] == "failingBack" && verdict["action"].is_null();
    let start = advice.rfind("tarn mirror failback ").filter(|_| is_offer)?;
    advice[start..].lines().next()
}

/// The topics that a failback has created on Kafka, if nothing remains but to mirror them.
pub(super) fn topics_to_mirror_anew(verdict: &Value) -> Option<&str> {
    let (_, rest) = text_of(&verdict["advice"]).split_once("tarn topic delete ")?;
    let (topics, _) = rest.split_once(';')?;
    (verdict["diagnosis"] == "rebuilt").then_some(topics)
}

/// The topics that have failed over according to a verdict.
pub(super) fn failed_over_topics(verdict: &Value) -> Vec<&str> {
    Vec::from_iter(rows_of(&verdict["usage"]).map(|row| text_of(&row["topic"])))
}
