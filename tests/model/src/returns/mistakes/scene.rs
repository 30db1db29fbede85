//! The topics on Kafka: the events that change them, and the configs that they should have.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use super::plan::{Change, Event, Plan};
use crate::in_use::{Message, Topic, definition_harms, now_ms};
use crate::requests::{Configs, Result};
use crate::returns::applications::Position::StayingGroup;
use crate::returns::applications::{Applications, Running, Workload};
use crate::returns::topics::value_bytes;
use crate::returns::world::{CLEANUP_INTERVAL, KAFKA, TARN, World};
use crate::state::Side;

/// Every reader is a group, because no plan has a bound for an offset that is stored elsewhere.
const WORKLOAD: Workload = Workload {
    inputs: &[
        Topic::Orders,
        Topic::Readings,
        Topic::Metrics,
        Topic::Profiles,
        Topic::Traces,
        Topic::Receipts,
        Topic::Prices,
        Topic::Reminders,
    ],
    readers: &[
        ("dashboard", Topic::Metrics, StayingGroup),
        ("mailer", Topic::Orders, StayingGroup),
        ("mailer", Topic::Receipts, StayingGroup),
        ("auditor", Topic::Invoices, StayingGroup),
        ("auditor", Topic::Traces, StayingGroup),
        ("planner", Topic::Readings, StayingGroup),
        ("planner", Topic::Reminders, StayingGroup),
    ],
};

const RETENTION_BYTES: &str = "retention.bytes";
const RAISED_RETENTION_BYTES: &str = "1000000";
const WRONG_KEYS: usize = 3;
/// In this time, every broker replays a change of the metadata.
const REPLAY_TIME: Duration = Duration::from_secs(1);
/// No write is closer than this to the times of an [`Occurred`].
const MARGIN: Duration = Duration::from_millis(50);

/// An event that has happened, with the times that the operator knows.
#[derive(Clone, Copy)]
pub(super) struct Occurred {
    pub(super) event: Event,
    pub(super) began_ms: i64,
    pub(super) ended_ms: i64,
}

pub(super) struct Scene<'a> {
    world: &'a World<'a>,
    plan: &'a Plan,
    pub(super) applications: Applications<'a>,
    /// From before the mirror existed.
    configs: BTreeMap<Topic, Configs>,
    /// The topics whose `retention.bytes` the operator has raised.
    raised: BTreeSet<Topic>,
    /// The topics that the mirror cannot follow, because they were deleted or recreated.
    lost: BTreeSet<Topic>,
}

impl<'a> Scene<'a> {
    pub(super) fn start(world: &'a World<'a>, plan: &'a Plan) -> Result<Self> {
        let mut applications = Applications::start(world, WORKLOAD)?;
        // No plan has a bound for a group that has never committed an offset.
        applications.read_to_the_end()?;
        let mut configs = BTreeMap::new();
        for topic in applications.topics() {
            let described = world.retry(KAFKA, "describe a topic", |cluster| {
                let described = cluster.effective_configs(topic.name())?;
                described.ok_or("it does not exist".into())
            })?;
            configs.insert(topic, described);
        }
        Ok(Self {
            world,
            plan,
            applications,
            configs,
            raised: BTreeSet::new(),
            lost: BTreeSet::new(),
        })
    }

    fn offsets(&self, side: Side, topic: Topic, at_least: &Range<i64>) -> Result<Range<i64>> {
        let goal = format!("reach the offsets {at_least:?} in {}", topic.name());
        self.world.retry(side, &goal, |cluster| {
            let log = cluster.offsets(topic.name())?.pop();
            let log = log.ok_or("it has no partition")?;
            match log.start >= at_least.start && log.end >= at_least.end {
                true => Ok(log),
                false => Err(format!("it has {log:?}")),
            }
        })
    }

    /// It waits for the end of any open transaction.
    fn on_kafka(&self, topic: Topic) -> Result<Vec<Message>> {
        match self.applications.absent.contains(&topic) {
            true => Ok(Vec::new()),
            false => self.world.messages(topic),
        }
    }

    /// Waits until Tarn has followed both ends of Kafka's log, unless the topic is lost.
    pub(super) fn await_mirrored(&self, topic: Topic) -> Result {
        if self.lost.contains(&topic) {
            return Ok(());
        }
        self.on_kafka(topic)?;
        let on_kafka = self.offsets(KAFKA, topic, &(0..0))?;
        self.offsets(TARN, topic, &on_kafka).map(drop)
    }

    /// Lets an event happen. It is `None` if there was nothing to delete.
    pub(super) fn cause(&mut self, event: Event) -> Result<Option<Occurred>> {
        let world = self.world;
        let topic = event.topic;
        self.applications.running = Running::ALL;
        self.applications.run_rounds(event.rounds_before)?;
        self.await_mirrored(topic)?;
        if event.has_lag {
            world.break_link();
            self.applications.ledger.begin_lag();
            self.applications.run_rounds(1)?;
        }
        world.host.sleep(Duration::from_millis(event.pause_ms));

        let before = self.on_kafka(topic)?;
        let began_ms = now_ms();
        world.note(&format!("* {event}. The topic has {before:?}"));
        world.host.sleep(MARGIN);
        let has_effect = self.apply(event.change, topic)?;
        world.host.sleep(MARGIN);
        let ended_ms = now_ms();
        world.host.sleep(REPLAY_TIME);

        if event.has_lag {
            world.note("The link is restored");
            world.host.restore_links(Duration::ZERO);
            for other in self.applications.topics() {
                self.await_mirrored(other)?;
            }
        }
        self.await_mirrored(topic)?;
        // Tarn looks at its logs once a second.
        world.host.sleep(CLEANUP_INTERVAL);
        let left = self.on_kafka(topic)?;
        world.note(&format!("  it has {left:?} now"));
        let ledger = &mut self.applications.ledger;
        match event.change {
            Change::WrongValues => {}
            _ if event.is_intended => ledger.deleted_on_purpose(topic, &before, &left),
            _ => ledger.deleted_by_mistake(topic, &left),
        }
        ledger.end_lag();
        self.applications.running = Running {
            producers: self.plan.runs_producers,
            readers: self.plan.runs_groups,
        };
        Ok(has_effect.then_some(Occurred {
            event,
            began_ms,
            ended_ms,
        }))
    }

    /// Returns whether the change has an effect.
    fn apply(&mut self, change: Change, topic: Topic) -> Result<bool> {
        let world = self.world;
        let name = topic.name();
        let log = self.offsets(KAFKA, topic, &(0..0))?;
        if change.deletes_topic() {
            world.retry(KAFKA, "delete a topic", |cluster| {
                cluster.delete_topic(name)
            })?;
            self.lost.insert(topic);
            world.host.sleep(REPLAY_TIME);
        }
        match change {
            Change::DeleteRecords(_) if log.is_empty() => return Ok(false),
            Change::DeleteRecords(percent) => {
                let offsets = ((log.end - log.start) as u64 * percent).div_ceil(100);
                world.retry(KAFKA, "delete records", |cluster| {
                    cluster.purge(name, log.start + offsets as i64)
                })?;
            }
            Change::LowerRetentionMs => self.configure(topic, "retention.ms", "86400000")?,
            Change::LowerRetentionBytes => {
                let bytes = 5 * value_bytes(topic);
                self.configure(topic, RETENTION_BYTES, &bytes.to_string())?;
            }
            Change::LoseCleanupPolicy => world.retry(KAFKA, "remove a config", |cluster| {
                cluster.unset_topic_config(name, "cleanup.policy")
            })?,
            Change::DeleteTopic => _ = self.applications.absent.insert(topic),
            Change::RecreateTopic => self.create(topic)?,
            Change::RecreateWithDefaults => {
                world.retry(KAFKA, "create a topic automatically", |cluster| {
                    cluster.request_topic(name)
                })?;
            }
            Change::WrongValues => self.applications.write_wrong_values(topic, WRONG_KEYS)?,
        }
        if change.config().is_some() {
            world.host.sleep(CLEANUP_INTERVAL);
            self.offsets(KAFKA, topic, &(log.start + 1..log.end))?;
        }
        Ok(true)
    }

    fn create(&self, topic: Topic) -> Result {
        self.world.create_topic(topic)?;
        self.world.host.sleep(REPLAY_TIME);
        if self.raised.contains(&topic) {
            self.configure(topic, RETENTION_BYTES, RAISED_RETENTION_BYTES)?;
        }
        Ok(())
    }

    fn configure(&self, topic: Topic, config: &'static str, value: &str) -> Result {
        let world = self.world;
        world.note(&format!("  {} gets {config}={value}", topic.name()));
        world.retry(KAFKA, "change a config", |cluster| {
            cluster.configure_topic(topic.name(), config, value)
        })?;
        world.host.sleep(REPLAY_TIME);
        Ok(())
    }

    fn right_configs(&self, topic: Topic) -> Configs {
        let mut configs = self.configs[&topic].clone();
        if self.raised.contains(&topic) {
            configs.insert(RETENTION_BYTES.into(), RAISED_RETENTION_BYTES.into());
        }
        configs
    }

    /// Sets the right value of each config that the events of an existing topic have made wrong.
    pub(super) fn correct(&self, events: &[Occurred]) -> Result {
        for Occurred { event, .. } in events {
            if let Some(config) = event.change.config() {
                let configs = self.right_configs(event.topic);
                self.configure(event.topic, config, &configs[config])?;
            }
        }
        Ok(())
    }

    /// Creates the deleted topic of these events, with its right configs.
    pub(super) fn create_again(&self, events: &[Occurred]) -> Result {
        let topic = events[0].event.topic;
        self.world
            .note(&format!("The operator creates {}", topic.name()));
        self.create(topic)?;
        self.correct(events)
    }

    pub(super) fn raise_size_limit(&mut self, topic: Topic) -> Result {
        self.raised.insert(topic);
        self.configure(topic, RETENTION_BYTES, RAISED_RETENTION_BYTES)
    }

    /// Sets a limit that an undo has left unset. A size limit has room for all records.
    pub(super) fn choose_limit(&mut self, topic: Topic, config: &'static str) -> Result {
        if config == RETENTION_BYTES {
            return self.raise_size_limit(topic);
        }
        self.configure(topic, config, &self.right_configs(topic)[config])
    }

    pub(super) fn is_lost(&self, topic: Topic) -> bool {
        self.lost.contains(&topic)
    }

    /// The applications of an answered topic continue, unless it was deleted on purpose.
    pub(super) fn resume(&mut self, last: Event) {
        if !(last.is_intended && last.change == Change::DeleteTopic) {
            self.applications.absent.remove(&last.topic);
            self.lost.remove(&last.topic);
        }
    }

    /// Runs `command` while the groups of a topic have a member, if the plan keeps them running.
    /// Only the producers work meanwhile.
    pub(super) fn with_members<T>(
        &mut self,
        topic: Topic,
        command: impl FnOnce(&mut Applications<'a>) -> Result<T>,
    ) -> Result<T> {
        let mut groups = Vec::new();
        for &(group, input, _) in WORKLOAD.readers {
            if input == topic && self.plan.runs_groups {
                groups.push(group);
            }
        }
        for group in &groups {
            self.world.retry(KAFKA, "accept a member", |cluster| {
                cluster.join_group(group, topic.name())
            })?;
        }
        // A member would have to commit with its epoch.
        let readers = std::mem::take(&mut self.applications.running.readers);
        let result = command(&mut self.applications)?;
        self.applications.running.readers = readers;
        for group in &groups {
            self.world.retry(KAFKA, "remove a member", |cluster| {
                cluster.leave_group(group)
            })?;
        }
        Ok(result)
    }

    /// A topic must have its configs from before, or not exist if it was deleted on purpose.
    pub(super) fn check_configs(&self, topic: Topic) -> Result {
        let name = topic.name();
        let found = self.world.retry(KAFKA, "describe a topic", |cluster| {
            cluster.effective_configs(name)
        })?;
        let is_retired = self.applications.absent.contains(&topic);
        let right = (!is_retired).then(|| self.right_configs(topic));
        let harms = definition_harms(topic, right.as_ref(), found.as_ref());
        harms.is_empty().then_some(()).ok_or(format!("{harms:?}"))
    }
}
