//! Everything that runs during an incident with mistakes.

use std::thread::sleep;
use std::time::Duration;

use anyhow::ensure;
use serde_json::json;
use tarn_model::in_use::mistakes::{self, Damage, Event, Feature, Scene as _};
use tarn_model::in_use::{
    Bounds, Clusters, DRY_RUN, Definition, HOUR_MS, Ledger, Outcome, Result, Stop, Topic, Work,
    judge, now_ms,
};
use tarn_tests::link::Condition;
use tarn_tests::raw::RawClient;

use super::plan::{POINT_INTERVAL_MS, Plan};
use super::users::Users;
use crate::archive::time_text;
use crate::in_use::applications::MAILER;
use crate::in_use::fixture::{Fixture, UP};
use crate::in_use::shell::POLL_PAUSE;
use crate::in_use::topics::{configs, retention};
use crate::in_use::transcript::note;

/// The mirror notices changes within a second, instead of a minute.
const QUICK_MIRROR: &str = "mirror.metadata.refresh.interval.ms=500\n\
    mirror.groups.sync.interval.ms=500\n\
    mirror.source.topic.deletion.after.ms=0\n";
/// The advised undo of deleted records begins some seconds before their deletion. A mirror in
/// production has restore points from that time.
const ARCHIVE_AGE: Duration = Duration::from_secs(7);
/// The pause of the applications that run beside an undo.
const WORK_PAUSE: Duration = Duration::from_millis(100);
const COMPACTION_LAG: &str = "min.compaction.lag.ms";

pub(super) struct Scene {
    pub(super) plan: Plan,
    pub(super) users: Users,
    is_archive_young: bool,
    /// The operator has stopped the applications.
    is_stopped: bool,
    pub(super) fixture: Fixture,
}

fn create_topic(plan: &Plan, fixture: &Fixture, topic: Topic) -> Definition {
    let mut configs = configs(topic);
    if topic == Topic::Profiles && plan.has(Feature::CompactionLag) {
        configs.push((COMPACTION_LAG, HOUR_MS.to_string()));
    }
    let mut replicas = 1;
    if plan.has(Feature::TwoReplicas) {
        replicas = 2;
        configs.push(("min.insync.replicas", replicas.to_string()));
    }
    let kafka = &fixture.kafka;
    kafka.create_replicated(topic.name(), 1, replicas, &configs);
    kafka.definition(topic.name()).expect("the new topic")
}

impl Scene {
    /// Starts a Kafka that has been in use, and mirrors it with an archive.
    pub(super) fn start(plan: &Plan) -> Scene {
        let brokers = if plan.has(Feature::TwoReplicas) { 3 } else { 1 };
        let has_dedicated_controller = false;
        let fixture = Fixture::start(brokers, has_dedicated_controller);
        let define = |&topic: &Topic| (topic, create_topic(plan, &fixture, topic));
        let definitions = plan.setting.topics.iter().map(define).collect();
        let mut users = Users::start(plan, &fixture.kafka);
        users.applications.ledger.definitions = definitions;
        let mut scene = Scene {
            plan: plan.clone(),
            users,
            is_archive_young: true,
            is_stopped: false,
            fixture,
        };
        scene.run_all();
        let points = format!("mirror.archive.point.interval.ms={POINT_INTERVAL_MS}\n");
        let periods = points + QUICK_MIRROR;
        match plan.setting.has_default_mirror {
            true => scene.fixture.create_default_mirror(&periods),
            false => scene.fixture.set_up_mirror(&periods),
        }
        scene
    }

    /// The topics that are in use.
    fn topics(&self) -> Vec<Topic> {
        Vec::from_iter(self.users.applications.ledger.definitions.keys().copied())
    }

    /// One round of the producer and of the group that never stops.
    fn produce(&mut self) {
        let topics = self.topics();
        let kafka = &self.fixture.kafka;
        self.users.applications.produce(kafka, &topics);
        self.users.keep_reading(kafka, &topics);
    }

    /// Afterwards, every group has read Kafka to its end.
    fn run_all(&mut self) {
        let topics = self.topics();
        let kafka = &self.fixture.kafka;
        self.users.applications.produce(kafka, &topics);
        self.users.read_all(kafka, &topics);
    }

    /// Waits until Tarn has all records and offsets.
    pub(super) fn await_standby(&self) {
        let topics = self.topics();
        let groups = self.users.groups(&topics);
        let names = Vec::from_iter(topics.into_iter().map(Topic::name));
        self.fixture.await_standby(&names, &groups);
    }

    /// Gives the stopped group a backlog, and waits for the time of a stage's `first` event.
    pub(super) fn await_stage(&mut self, first: Event) {
        self.run_all();
        for _ in 0..first.rounds_before {
            self.produce();
        }
        self.await_standby();
        self.await_point();
        let mut changes = self.plan.events().map(|event| event.change);
        let deletes_records = changes.any(|it| !it.deletes_topic());
        if std::mem::take(&mut self.is_archive_young) && deletes_records {
            sleep(ARCHIVE_AGE);
        }
        sleep(Duration::from_millis(first.pause_ms));
    }

    fn await_point(&self) {
        let after_ms = now_ms();
        let point_ms = self.fixture.tarn.until("takes a restore point", || {
            sleep(POLL_PAUSE);
            let outcome = self.fixture.shell.poll("tarn mirror restore prod --list");
            let points = outcome.report["pointsMs"].as_array().into_iter().flatten();
            let last_ms = points.filter_map(|point| point.as_i64()).max().unwrap_or(0);
            ensure!(last_ms > after_ms, "{outcome:?}");
            Ok(last_ms)
        });
        note!("* Tarn has a restore point of {}", time_text(point_ms));
    }

    /// Closes the link, and writes a round that Tarn lacks.
    pub(super) fn begin_lag(&mut self) {
        note!("! The mirror falls behind");
        self.fixture.set_link(Condition::Closed);
        self.users.applications.ledger.begin_lag();
        self.produce();
    }

    pub(super) fn end_lag(&mut self) {
        self.users.applications.ledger.end_lag();
        self.fixture.set_link(UP);
    }

    /// Waits until Tarn has seen a damage.
    pub(super) fn await_notice(&self, damage: &Damage) {
        match damage.is_lost() {
            true => self.await_loss_notice(damage.first.topic),
            false => self.await_copy(damage.first.topic),
        }
    }

    /// Waits until Tarn's copy has followed the deletions and the writes of a topic.
    fn await_copy(&self, topic: Topic) {
        let name = topic.name();
        let Fixture { kafka, tarn, .. } = &self.fixture;
        tarn.until(&format!("follows {name}"), || {
            let original = kafka.try_start_offset(name)?..kafka.try_end_offset(name)?;
            let copy = tarn.try_start_offset(name)?..tarn.try_end_offset(name)?;
            let has_followed = copy.start >= original.start && copy.end == original.end;
            ensure!(has_followed, "it has {copy:?} instead of {original:?}");
            Ok(())
        });
    }

    /// Waits until Tarn knows that Kafka has lost the topic. The status can name the topic earlier,
    /// because of deleted records.
    fn await_loss_notice(&self, topic: Topic) {
        let name = topic.name();
        let tarn = &self.fixture.tarn;
        let fields = json!({"MirrorNames": ["prod"]});
        tarn.until(&format!("reports the loss of {name}"), || {
            let mut client = RawClient::connect_to(tarn.brokers[0].address)?;
            let response = client.call_json("DescribeMirrors", 0, &fields)?;
            let notices = &response["Mirrors"][0]["Notices"];
            let mut each = notices.as_array().into_iter().flatten();
            let is_reported = each.any(|it| it["Kind"] == "lost-topic" && it["Item"] == name);
            ensure!(is_reported, "its notices are {notices}");
            Ok(())
        });
    }

    /// Lets the applications continue and Kafka clean its logs, and asks the oracle.
    pub(super) fn judge(&mut self, bounds: &Bounds) -> Result {
        // This comes first, because the producer creates a missing topic, and a wrong config can
        // prevent the compaction.
        for topic in self.plan.setting.topics.clone() {
            self.judge_definition(topic)?;
        }
        self.run_all();
        self.fixture.await_retention_check();
        if self.topics().contains(&Topic::Profiles) {
            // As if the compaction lag had passed.
            self.choose_config(Topic::Profiles, COMPACTION_LAG, "0")?;
            self.fixture.await_compaction(Topic::Profiles);
        }
        let ledger = &self.users.applications.ledger;
        judge(&self.fixture, retention, ledger, bounds)
    }
}

impl Work for Scene {
    /// These are at least a minute.
    const LOOKS_MAX: usize = 150;

    fn clusters(&self) -> &dyn Clusters {
        &self.fixture
    }

    fn pause(&mut self) -> Result {
        sleep(POLL_PAUSE);
        Ok(())
    }
}

impl mistakes::Scene for Scene {
    const UNREVEALING: &'static [Topic] = &[Topic::Traces];
    const LOGIN: &'static str = " --to-command-config FILE";

    fn ledger(&mut self) -> &mut Ledger {
        &mut self.users.applications.ledger
    }

    fn create_topic(&mut self, topic: Topic) -> Result {
        note!("! {} is created", topic.name());
        let definition = create_topic(&self.plan, &self.fixture, topic);
        self.ledger().definitions.insert(topic, definition);
        Ok(())
    }

    fn running_groups(&self, _topic: Topic) -> Vec<&'static str> {
        let is_running = self.plan.has(Feature::RunningGroup) && !self.is_stopped;
        Vec::from_iter(is_running.then_some(MAILER))
    }

    /// The producer creates a topic that was deleted by mistake.
    fn prepare(&mut self, damage: &Damage) -> Result {
        let topic = damage.first.topic;
        let topics = self.topics();
        let kafka = &self.fixture.kafka;
        if self.plan.has(Feature::NewerWrites) && topics.contains(&topic) {
            note!("! The producer writes newer records to {topic:?}");
            if damage.is_lost() {
                self.users.applications.produce(kafka, &[topic]);
            }
            self.users.write_a_little(kafka, topic);
        }
        self.users.keep_reading(kafka, &topics);
        Ok(())
    }

    /// The applications work only during an undo that changes something.
    fn run(&mut self, topic: Topic, line: &str, stop: Option<Stop>) -> Result<Outcome> {
        let ctrl_c = match stop {
            Some(Stop::Kill(_)) => return Err("only the simulator kills at a request".into()),
            Some(Stop::CtrlC(ctrl_c)) => Some(ctrl_c),
            None => None,
        };
        let topics = self.topics();
        let is_undo = line.contains(" undo ") && !line.contains(DRY_RUN) && !self.is_stopped;
        let is_written = is_undo && self.plan.has(Feature::WritesDuringUndo);
        let users = &mut self.users;
        let Fixture { kafka, shell, .. } = &self.fixture;
        Ok(shell.run_while(line, ctrl_c, || {
            if is_written {
                users.write_a_little(kafka, topic);
            }
            if is_undo {
                users.keep_reading(kafka, &topics);
            }
            sleep(WORK_PAUSE);
        }))
    }

    fn stop_applications(&mut self) -> Result {
        note!("! The applications stop");
        if !std::mem::replace(&mut self.is_stopped, true) {
            self.users.leave(&self.fixture.kafka);
        }
        Ok(())
    }

    fn read_to_the_end(&mut self, topic: Topic) -> Result {
        let kafka = &self.fixture.kafka;
        if kafka.has_topic(topic.name()) {
            self.users.drain(kafka, topic);
        }
        Ok(())
    }

    /// With newer writes, a later topic gets the name of one that was deleted on purpose.
    fn resume(&mut self, damage: &Damage) -> Result {
        if std::mem::take(&mut self.is_stopped) {
            self.users.rejoin(&self.fixture.kafka);
        }
        let topic = damage.first.topic;
        match self.plan.has(Feature::NewerWrites) && !self.topics().contains(&topic) {
            true => self.create_topic(topic),
            false => Ok(()),
        }
    }

    fn await_retention_check(&self) {
        self.fixture.await_retention_check();
    }
}
