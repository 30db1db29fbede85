//! Causes the events on Kafka, and keeps what their author could tell the operator.

use std::thread::sleep;
use std::time::Duration;

use anyhow::ensure;
use tarn_model::in_use::mistakes::{Change, Damage, Event, Scene as _};
use tarn_model::in_use::{Clusters, DAY_MS, Result, SIZE_LIMIT, Topic, now_ms};

use super::scene::Scene;
use crate::in_use::transcript::note;

/// The readings keep their last days. Any other topic keeps nothing.
const LOWERED_READINGS_RETENTION_MS: i64 = 3 * DAY_MS;
/// Less than one round of metrics, so that only the last round stays.
const LOWERED_RETENTION_BYTES: i64 = 500_000;
/// Keeps a time apart from the timestamps before and after it.
const TIME_GAP: Duration = Duration::from_millis(5);

fn time_between_writes() -> i64 {
    sleep(TIME_GAP);
    let time_ms = now_ms();
    sleep(TIME_GAP);
    time_ms
}

/// Returns when Kafka has removed all that the event removes.
pub(super) fn cause(scene: &mut Scene, event: Event) -> Result<Damage> {
    let Event { topic, change, .. } = event;
    note!("! {event}");
    let before = scene.fixture.messages(topic)?;
    let start = scene.fixture.kafka.log(topic.name()).start;
    let began_ms = time_between_writes();
    apply(scene, event)?;
    if !change.deletes_topic() {
        let later_start = scene.fixture.kafka.log(topic.name()).start;
        assert!(later_start > start, "{event} has deleted nothing");
    }
    let left = scene.fixture.messages(topic)?;
    let ledger = &mut scene.users.applications.ledger;
    ledger.suffered(event, &before, &left);
    Ok(Damage {
        first: event,
        last: event,
        began_ms,
    })
}

fn apply(scene: &mut Scene, event: Event) -> Result {
    let topic = event.topic;
    let name = topic.name();
    let kafka = &scene.fixture.kafka;
    match event.change {
        Change::DeleteRecords(percent) => {
            let log = kafka.log(name);
            kafka.delete_records_below(name, log.start + (log.end - log.start) * percent / 100);
        }
        Change::LowerRetentionMs if topic == Topic::Readings => {
            lower(scene, event, "retention.ms", LOWERED_READINGS_RETENTION_MS)?;
        }
        Change::LowerRetentionMs => lower(scene, event, "retention.ms", 1)?,
        Change::LowerRetentionBytes => lower(scene, event, SIZE_LIMIT, LOWERED_RETENTION_BYTES)?,
        Change::LoseCleanupPolicy => kafka.unset_topic_config(name, "cleanup.policy", "delete"),
        Change::DeleteTopic => kafka.delete_topic(name),
        Change::RecreateTopic => recreate_topic(scene, topic)?,
        Change::RecreateWithDefaults => {
            kafka.delete_topic(name);
            scene.users.write_a_little(kafka, topic);
        }
    }
    if event.change.config().is_some() {
        scene.fixture.await_retention_check();
    }
    Ok(())
}

fn lower(scene: &mut Scene, event: Event, config: &str, limit: i64) -> Result {
    let value = limit.to_string();
    match event.is_intended {
        true => scene.choose_config(event.topic, config, &value),
        false => scene.fixture.configure(event.topic.name(), config, &value),
    }
}

/// Kafka deletes the offsets of the groups a little after their topic.
fn recreate_topic(scene: &mut Scene, topic: Topic) -> Result {
    scene.fixture.kafka.delete_topic(topic.name());
    scene.create_topic(topic)?;
    let kafka = &scene.fixture.kafka;
    for (group, name) in scene.users.groups(&[topic]) {
        kafka.until(&format!("deletes the offset of {group}"), || {
            let offset = kafka.try_committed(group, name)?;
            ensure!(offset < 0, "it is {offset}");
            Ok(())
        });
    }
    Ok(())
}
