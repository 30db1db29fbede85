//! Causes the events on Kafka, and keeps what their author could tell the operator.

use std::thread::sleep;
use std::time::Duration;

use anyhow::ensure;
use tarn_model::in_use::{DAY_MS, Topic, now_ms};

use super::plan::{Change, Event, Feature, Intent};
use super::scene::Scene;
use crate::in_use::transcript::note;

const LOWERED_READINGS_RETENTION_MS: i64 = 3 * DAY_MS;
/// Less than one round of metrics, so that only the last round stays.
const LOWERED_RETENTION_BYTES: i64 = 500_000;
/// Keeps a time apart from the timestamps before and after it.
const TIME_GAP: Duration = Duration::from_millis(5);

/// What the events of one stage have done to a topic.
pub(super) struct Damage {
    pub(super) topic: Topic,
    pub(super) intent: Intent,
    /// A time just before the first wrong request.
    pub(super) began_ms: i64,
    /// A time just after the last wrong value, if there are any.
    pub(super) wrong_until_ms: Option<i64>,
    /// The topic was deleted or recreated.
    pub(super) is_lost: bool,
    /// The config that was changed by mistake, until the operator has corrected it.
    pub(super) wrong_config: Option<&'static str>,
}

fn time_between_writes() -> i64 {
    sleep(TIME_GAP);
    let time_ms = now_ms();
    sleep(TIME_GAP);
    time_ms
}

impl Damage {
    pub(super) fn begin(event: Event) -> Damage {
        Damage {
            topic: event.topic,
            intent: event.intent,
            began_ms: time_between_writes(),
            wrong_until_ms: None,
            is_lost: false,
            wrong_config: None,
        }
    }

    /// Returns when Kafka has removed all that the change removes.
    pub(super) fn cause(&mut self, scene: &mut Scene, change: Change) {
        let topic = self.topic;
        let name = topic.name();
        note!("! {:?}: {change:?} in {name}", self.intent);
        let before = scene.fixture.kafka.log(name);
        match change {
            Change::DeleteAllRecords => scene.fixture.kafka.delete_records_below(name, before.end),
            Change::DeleteOlderHalf => {
                let middle = before.start.midpoint(before.end);
                scene.fixture.kafka.delete_records_below(name, middle);
            }
            Change::LowerTimeLimit if topic == Topic::Readings => {
                self.lower(scene, "retention.ms", LOWERED_READINGS_RETENTION_MS);
            }
            Change::LowerTimeLimit => self.lower(scene, "retention.ms", 1),
            Change::LowerSizeLimit => self.lower(scene, "retention.bytes", LOWERED_RETENTION_BYTES),
            Change::LosePolicy => self.lose_policy(scene),
            Change::DeleteTopic => self.delete_topic(scene),
            Change::RecreateTopic => self.recreate_topic(scene),
            Change::WriteWrongValues => return self.write_wrong_values(scene),
        }
        let mut left = Vec::new();
        if !self.is_lost {
            let after = scene.fixture.kafka.log(name);
            let (start, end) = (after.start, after.end);
            note!(
                "! {name} has offsets {start}..{end}, and had {}..{}",
                before.start,
                before.end
            );
            assert!(start > before.start, "{change:?} has deleted nothing");
            left = after.into_messages();
        }
        let ledger = &mut scene.users.applications.ledger;
        match self.intent {
            Intent::Mistake => ledger.deleted_by_mistake(topic, &left),
            Intent::Intended => ledger.deleted_on_purpose(topic, &before.into_messages(), &left),
        }
    }

    fn lower(&mut self, scene: &mut Scene, config: &'static str, limit: i64) {
        let value = limit.to_string();
        if self.intent == Intent::Intended {
            scene.choose_config(self.topic, config, &value);
        } else {
            let kafka = &scene.fixture.kafka;
            kafka.set_topic_config(self.topic.name(), config, &value);
            self.wrong_config = Some(config);
        }
        scene.fixture.await_retention_check();
    }

    fn lose_policy(&mut self, scene: &Scene) {
        let config = "cleanup.policy";
        let kafka = &scene.fixture.kafka;
        kafka.unset_topic_config(self.topic.name(), config, "delete");
        self.wrong_config = Some(config);
        scene.fixture.await_retention_check();
    }

    fn delete_topic(&mut self, scene: &mut Scene) {
        scene.fixture.kafka.delete_topic(self.topic.name());
        self.is_lost = true;
        if self.intent == Intent::Intended {
            scene.definitions.remove(&self.topic);
        }
    }

    /// Kafka deletes the offsets of the groups a little after their topic.
    fn recreate_topic(&mut self, scene: &mut Scene) {
        self.delete_topic(scene);
        scene.create_topic(self.topic);
        let kafka = &scene.fixture.kafka;
        for (group, name) in scene.users.groups(&[self.topic]) {
            kafka.until(&format!("deletes the offset of {group}"), || {
                let offset = kafka.try_committed(group, name)?;
                ensure!(offset < 0, "it is {offset}");
                Ok(())
            });
        }
    }

    /// Correct values precede the wrong ones so closely that no restore point separates them.
    fn write_wrong_values(&mut self, scene: &mut Scene) {
        let kafka = &scene.fixture.kafka;
        scene.users.write_a_little(kafka, self.topic);
        self.began_ms = time_between_writes();
        let timestamp_ms = if scene.plan.has(Feature::UndatedWrongValues) {
            -1
        } else if scene.plan.has(Feature::OldWrongValues) {
            now_ms() - DAY_MS
        } else {
            now_ms()
        };
        scene.users.write_wrong_values(kafka, timestamp_ms);
        self.wrong_until_ms = Some(time_between_writes());
    }
}
