//! Causes the events on the simulated Kafka, and runs the commands beside its applications.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use super::plan::Plan;
use crate::in_use::mistakes::{self, Change, Damage, Event, Feature, RAISED_SIZE_LIMIT};
use crate::in_use::{Clusters, DRY_RUN, Ledger, Outcome, SIZE_LIMIT, Stop, Topic, Work, now_ms};
use crate::requests::Result;
use crate::returns::applications::Position::StayingGroup;
use crate::returns::applications::{Applications, Running, Workload};
use crate::returns::shell;
use crate::returns::topics::value_bytes;
use crate::returns::world::{CLEANUP_INTERVAL, KAFKA, REPLAY_TIME, TARN, World};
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

/// No write is closer than this to the time of a [`Damage`].
const MARGIN: Duration = Duration::from_millis(50);

pub(super) struct Scene<'a> {
    world: &'a World<'a>,
    plan: &'a Plan,
    pub(super) applications: Applications<'a>,
    /// The topics that the mirror cannot follow, because they were deleted or recreated.
    lost: BTreeSet<Topic>,
}

impl<'a> Scene<'a> {
    pub(super) fn start(world: &'a World<'a>, plan: &'a Plan) -> Result<Self> {
        let mut applications = Applications::start(world, WORKLOAD)?;
        // No plan has a bound for a group that has never committed an offset.
        applications.read_to_the_end()?;
        for topic in applications.topics() {
            let definition = world.definition(topic)?.ok_or("a topic does not exist")?;
            applications.ledger.definitions.insert(topic, definition);
        }
        Ok(Self {
            world,
            plan,
            applications,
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

    /// Waits until Tarn has followed both ends of Kafka's log, unless the topic is lost.
    pub(super) fn await_mirrored(&self, topic: Topic) -> Result {
        if self.lost.contains(&topic) {
            return Ok(());
        }
        // This waits for the end of any open transaction.
        self.world.read(KAFKA, topic, 0)?;
        let on_kafka = self.offsets(KAFKA, topic, &(0..0))?;
        self.offsets(TARN, topic, &on_kafka).map(drop)
    }

    /// Lets an event happen. It is `None` if there was nothing to delete.
    pub(super) fn cause(&mut self, event: Event) -> Result<Option<Damage>> {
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

        let before = world.messages(topic)?;
        let began_ms = now_ms();
        world.note(&format!("* {event}. The topic has {before:?}"));
        world.host.sleep(MARGIN);
        let has_effect = self.apply(event.change, topic)?;
        world.host.sleep(MARGIN);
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
        let left = world.messages(topic)?;
        world.note(&format!("  it has {left:?} now"));
        self.applications.ledger.suffered(event, &before, &left);
        self.applications.ledger.end_lag();
        self.start_applications();
        Ok(has_effect.then_some(Damage {
            first: event,
            last: event,
            began_ms,
        }))
    }

    /// Starts those that run between an event and its answer.
    fn start_applications(&mut self) {
        self.applications.running = Running {
            producers: self.plan.has(Feature::NewerWrites),
            readers: self.plan.has(Feature::RunningGroup),
        };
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
                let offsets = ((log.end - log.start) * percent + 99) / 100;
                world.retry(KAFKA, "delete records", |cluster| {
                    cluster.purge(name, log.start + offsets)
                })?;
            }
            Change::LowerRetentionMs => world.configure(name, "retention.ms", "86400000")?,
            Change::LowerRetentionBytes => {
                let bytes = 5 * value_bytes(topic);
                world.configure(name, SIZE_LIMIT, &bytes.to_string())?;
            }
            Change::LoseCleanupPolicy => world.retry(KAFKA, "remove a config", |cluster| {
                cluster.unset_topic_config(name, "cleanup.policy")
            })?,
            Change::DeleteTopic => _ = self.applications.absent.insert(topic),
            Change::RecreateTopic => mistakes::Scene::create_topic(self, topic)?,
            Change::RecreateWithDefaults => {
                world.retry(KAFKA, "create a topic automatically", |cluster| {
                    cluster.request_topic(name)
                })?;
            }
        }
        if change.config().is_some() {
            world.host.sleep(CLEANUP_INTERVAL);
            self.offsets(KAFKA, topic, &(log.start + 1..log.end))?;
        }
        Ok(true)
    }
}

impl<'a> AsMut<Applications<'a>> for Scene<'a> {
    fn as_mut(&mut self) -> &mut Applications<'a> {
        &mut self.applications
    }
}

impl Work for Scene<'_> {
    const LOOKS_MAX: usize = 12;

    fn clusters(&self) -> &dyn Clusters {
        self.world
    }

    fn pause(&mut self) -> Result {
        self.applications.run_rounds(1)
    }
}

impl mistakes::Scene for Scene<'_> {
    const UNREVEALING: &'static [Topic] = &[Topic::Readings, Topic::Traces];
    const LOGIN: &'static str = "";

    fn ledger(&mut self) -> &mut Ledger {
        &mut self.applications.ledger
    }

    /// The topic keeps a size limit that the operator has raised.
    fn create_topic(&mut self, topic: Topic) -> Result {
        self.world.note(&format!("  {} is created", topic.name()));
        self.world.create_topic(topic)?;
        self.world.host.sleep(REPLAY_TIME);
        match self.ledger().definitions[&topic][SIZE_LIMIT] == RAISED_SIZE_LIMIT {
            true => self.choose_config(topic, SIZE_LIMIT, RAISED_SIZE_LIMIT),
            false => Ok(()),
        }
    }

    fn running_groups(&self, topic: Topic) -> Vec<&'static str> {
        let is_running = self.applications.running.readers;
        let readers = WORKLOAD.readers.iter();
        let running = readers.filter(|(_, input, _)| is_running && *input == topic);
        Vec::from_iter(running.map(|(group, ..)| *group))
    }

    fn prepare(&mut self, Damage { first, .. }: &Damage) -> Result {
        // No plan covers later writes, which displace records in the order of their offsets.
        if first.topic == Topic::Metrics && !first.is_intended {
            self.applications.stop_producer(first.topic);
        }
        Ok(())
    }

    /// Only the producers work during the command.
    fn run(&mut self, topic: Topic, line: &str, stop: Option<Stop>) -> Result<Outcome> {
        let groups = self.running_groups(topic);
        for group in &groups {
            self.world.retry(KAFKA, "accept a member", |cluster| {
                cluster.join_group(group, topic.name())
            })?;
        }
        // A member would have to commit with its epoch.
        let running = self.applications.running;
        self.applications.running = Running {
            producers: running.producers && self.plan.has(Feature::WritesDuringUndo),
            readers: false,
        };
        if !line.contains(DRY_RUN) {
            self.applications.hasten_next_round();
        }
        let outcome = shell::run_beside(self, line, stop, |_| Ok(()))?;
        self.applications.running = running;
        for group in &groups {
            self.world.retry(KAFKA, "remove a member", |cluster| {
                cluster.leave_group(group)
            })?;
        }
        Ok(outcome)
    }

    fn stop_applications(&mut self) -> Result {
        self.world.note("The applications stop");
        self.applications.running = Running {
            producers: false,
            readers: false,
        };
        Ok(())
    }

    fn read_to_the_end(&mut self, _topic: Topic) -> Result {
        self.applications.read_to_the_end()
    }

    fn resume(&mut self, Damage { first, .. }: &Damage) -> Result {
        self.start_applications();
        if self.ledger().definitions.contains_key(&first.topic) {
            self.applications.absent.remove(&first.topic);
            self.lost.remove(&first.topic);
        }
        Ok(())
    }

    fn await_retention_check(&self) {
        self.world.host.sleep(2 * CLEANUP_INTERVAL);
    }
}
