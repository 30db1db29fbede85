//! Everything that runs during one seed, and which cluster each application uses.

use std::thread::sleep;
use std::time::{Duration, Instant};

use tarn_model::in_use::outage::{self, Phase, Step};
use tarn_model::in_use::{
    Bounds, Clusters, Ledger, Message, Outcome, Result, Side, Topic, Work, judge, now_ms,
};
use tarn_model::operator::CtrlC;

use super::applications::Applications;
use super::fixture::{DISTANT, Fixture, UP, passed};
use super::plan::{Feature, Outage, Plan};
use super::shell::POLL_PAUSE;
use super::site::Site;
use super::tenants::{self, BusyGroup};
use super::topics::retention;
use super::transcript::note;

/// More than any partition loses.
const OFFSET_GAP: &str = "mirror.failover.offset.gap=1000\n";
const ROUND_PAUSE: Duration = Duration::from_secs(1);
/// Longer than the quiet period of a failback.
const SLOW_ROUND_PAUSE: Duration = Duration::from_secs(8);

/// The lines of the mirror's file that the operator has written.
fn mirror_configs(plan: &Plan) -> String {
    let mut lines = vec![
        (Feature::MovingStoredOffsets, OFFSET_GAP),
        (Feature::ExcludedTopic, "mirror.topics.exclude=__.*,logs\n"),
    ];
    if !plan.has_default_mirror {
        lines.push((Feature::IdleTopic, "mirror.failover.fence=false\n"));
    }
    let chosen = lines.into_iter().filter(|(feature, _)| plan.has(*feature));
    chosen.map(|(_, line)| line).collect()
}

fn write_log(site: &Site) {
    site.append(Topic::Logs.name(), &[Message::new(0, now_ms())]);
}

pub(super) struct Scene {
    pub(super) plan: Plan,
    pub(super) applications: Applications,
    /// Whether the applications have been told to use Kafka again since the last failover.
    has_returned: bool,
    /// Whether a failback has begun since then, so that Tarn may reject a write.
    may_be_cut_over: bool,
    /// While this is set, no round is due.
    pub(super) is_paused: bool,
    /// Where the producer runs, unless it is stopped.
    producer: Option<Side>,
    /// The same for the billing group and Streams.
    consumers: Option<Side>,
    /// Whether the producer has no mail to write yet.
    is_idle: bool,
    next_round_at: Instant,
    is_forgotten_producer_running: bool,
    /// The fields are dropped in order, so the group stops before Kafka does.
    busy_group: Option<BusyGroup>,
    pub(super) fixture: Fixture,
}

impl Scene {
    /// Starts a Kafka that has been in use, and mirrors it.
    pub(super) fn start(plan: &Plan) -> Scene {
        let fixture = Fixture::start(plan.brokers, plan.has(Feature::DedicatedController));
        if plan.has(Feature::SmallQuota) {
            tenants::set_small_quota(&fixture.kafka);
        }
        let mut scene = Scene {
            plan: plan.clone(),
            applications: Applications::start(plan, &fixture.kafka),
            has_returned: true,
            may_be_cut_over: false,
            is_paused: false,
            producer: Some(Side::Kafka),
            consumers: Some(Side::Kafka),
            is_idle: false,
            next_round_at: Instant::now(),
            is_forgotten_producer_running: false,
            busy_group: None,
            fixture,
        };
        scene.start_busy_group();
        scene.run_all_on_kafka();
        if plan.has(Feature::ExcludedTopic) {
            write_log(&scene.fixture.kafka);
        }
        match plan.has_default_mirror {
            true => scene.fixture.create_default_mirror(&mirror_configs(plan)),
            false => scene.fixture.set_up_mirror(&mirror_configs(plan)),
        }
        scene
    }

    fn start_busy_group(&mut self) {
        if self.plan.has(Feature::BusyGroup) {
            self.busy_group = Some(BusyGroup::start(&self.fixture.kafka));
        }
    }

    /// Gives every reader a backlog, and waits until Tarn has everything.
    pub(super) fn mirror_a_backlog(&mut self) {
        let applications = &mut self.applications;
        applications.produce(&self.fixture.kafka, &self.plan.inputs());
        let topics = applications.topics();
        self.fixture.await_standby(&topics, &applications.groups());
    }

    /// The work that Tarn misses. Some of the lost input is processed, and some is not. The topic
    /// of the mails loses nothing.
    pub(super) fn work_unmirrored(&mut self) {
        let kafka = &self.fixture.kafka;
        let mut topics = self.plan.inputs();
        topics.retain(|topic| *topic != Topic::Mails);
        self.applications.produce(kafka, &topics);
        self.applications.process(kafka);
        self.applications.produce(kafka, &topics);
        self.applications.index_orders(kafka);
        self.applications.replicate_orders(kafka);
    }

    pub(super) fn stop_kafka(&mut self) {
        if self.plan.has(Feature::Crash) {
            drop(self.busy_group.take());
            self.fixture.kill_kafka();
        }
    }

    /// The applications that never left resume before the mirror can reach Kafka.
    pub(super) fn start_kafka(&mut self) {
        if self.plan.has(Feature::Crash) {
            self.fixture.restart_kafka();
            self.start_busy_group();
        }
        self.run_readers_of_kafka();
        self.is_forgotten_producer_running = !self.plan.forgotten_topics().is_empty();
        self.run_others();
    }

    pub(super) fn restore_link(&self) {
        let is_distant = self.plan.has(Feature::Distant);
        let condition = if is_distant { DISTANT } else { UP };
        self.fixture.set_link(condition);
    }

    /// Moves the applications that leave Kafka after the failover.
    pub(super) fn move_applications(&mut self) {
        let side_of = |has_moved: bool| Some(if has_moved { Side::Tarn } else { Side::Kafka });
        self.has_returned = false;
        self.may_be_cut_over = false;
        self.producer = side_of(self.plan.moves_producer());
        self.consumers = side_of(self.plan.moves_consumers());
        self.is_idle = self.plan.has(Feature::IdleTopic);
        if self.plan.has(Feature::ExcludedTopic) {
            write_log(&self.fixture.tarn);
        }
    }

    /// The topics that the producer writes to now.
    fn written_topics(&self) -> Vec<Topic> {
        let mut topics = self.plan.inputs();
        topics.retain(|topic| !(self.is_idle && *topic == Topic::Mails));
        if self.plan.has(Feature::NewTopic) && !self.has_returned {
            topics.push(Topic::DeadLetters);
        }
        topics
    }

    /// A full round of the running applications while Tarn cannot reach Kafka.
    pub(super) fn work_after_failover(&mut self) {
        if let Some(side) = self.producer {
            let topics = self.written_topics();
            self.applications.produce(self.fixture.site(side), &topics);
        }
        if let Some(side) = self.consumers {
            self.applications.process(self.fixture.site(side));
        }
        self.run_moving_reader();
        if self.plan.outage != Outage::Real {
            self.run_readers_of_kafka();
        }
    }

    fn run_moving_reader(&mut self) {
        let is_moving = self.plan.has(Feature::MovingStoredOffsets);
        if let Some(side) = self.consumers.filter(|_| is_moving) {
            self.applications.index_orders(self.fixture.site(side));
        }
    }

    /// Lets all running applications work if their next round is due, and returns whether it was.
    pub(super) fn work_if_due(&mut self) -> bool {
        if self.is_paused || Instant::now() < self.next_round_at {
            return false;
        }
        let has_returned = self.has_returned;
        let may_be_cut_over = self.may_be_cut_over;
        let may_be_fenced = |side| match side {
            Side::Kafka => !has_returned,
            Side::Tarn => may_be_cut_over,
        };
        if let Some(side) = self.producer {
            let topics = self.written_topics();
            let site = self.fixture.site(side);
            self.applications
                .produce_a_little(site, &topics, may_be_fenced(side));
        }
        if let Some(side) = self.consumers {
            let site = self.fixture.site(side);
            self.applications.keep_processing(site, may_be_fenced(side));
        }
        self.run_moving_reader();
        self.run_readers_of_kafka();
        self.run_others();
        let is_slow = self.plan.has(Feature::SlowProducer);
        let pause = if is_slow {
            SLOW_ROUND_PAUSE
        } else {
            ROUND_PAUSE
        };
        self.next_round_at = Instant::now() + pause;
        true
    }

    /// Runs the readers that never move.
    fn run_readers_of_kafka(&mut self) {
        let kafka = &self.fixture.kafka;
        self.applications.send_mails(kafka);
        self.applications.replicate_orders(kafka);
        if self.plan.has(Feature::StoredOffsets) {
            self.applications.index_orders(kafka);
        }
    }

    /// Lets the programs act that the operator does not think of.
    fn run_others(&mut self) {
        let kafka = &self.fixture.kafka;
        let spares_wildcard = self.plan.has(Feature::AclSweeper);
        if spares_wildcard || self.plan.has(Feature::StrictAclSweeper) {
            tenants::sweep_acls(kafka, spares_wildcard);
        }
        if self.is_forgotten_producer_running {
            let topics = self.plan.forgotten_topics();
            self.applications.produce_forgotten(kafka, &topics);
        }
    }

    fn uses(&self, side: Side) -> bool {
        [self.producer, self.consumers].contains(&Some(side))
    }

    /// Stops the producer and the consumers, as far as they run on this cluster.
    fn stop(&mut self, side: Side) {
        for runs_on in [&mut self.producer, &mut self.consumers] {
            if runs_on.take_if(|runs_on| *runs_on == side).is_some() {
                note!("* The operator stops an application on {side:?}");
            }
        }
        self.applications.stop_streams(self.fixture.site(side));
    }

    /// Afterwards, every reader has read Kafka to its end.
    fn run_all_on_kafka(&mut self) {
        let kafka = &self.fixture.kafka;
        self.applications.produce(kafka, &self.plan.inputs());
        self.applications.process(kafka);
        self.applications.send_mails(kafka);
        self.applications.index_orders(kafka);
        self.applications.replicate_orders(kafka);
    }

    /// Lets every reader catch up and Kafka clean its logs, and then asks the oracle.
    pub(super) fn judge(&mut self, bounds: &Bounds) -> Result {
        self.run_all_on_kafka();
        self.fixture.await_retention_check();
        if self.plan.has(Feature::Table) {
            self.fixture.await_compaction(Topic::Profiles);
        }
        judge(&self.fixture, retention, &self.applications.ledger, bounds)
    }
}

impl Work for Scene {
    /// These are at least three minutes.
    const LOOKS_MAX: usize = 450;

    fn clusters(&self) -> &dyn Clusters {
        &self.fixture
    }

    fn pause(&mut self) -> Result {
        if !self.is_paused && !self.work_if_due() {
            self.run_others();
        }
        sleep(POLL_PAUSE);
        Ok(())
    }
}

impl outage::Scene for Scene {
    fn run(&mut self, line: &str) -> Result<Outcome> {
        let shell = self.fixture.shell.clone();
        Ok(shell.run_while(line, None, || _ = self.work_if_due()))
    }

    fn take(
        &mut self,
        step: &Step,
        ctrl_c: Option<(Phase, CtrlC)>,
        mut watch: impl FnMut(&mut Self) -> Result,
    ) -> Result<Outcome> {
        self.is_idle &= step.phase != Phase::Failback;
        self.may_be_cut_over |= step.phase == Phase::Failback;
        // The next round overlaps even a short command. Slow applications keep their pace.
        if !self.plan.has(Feature::SlowProducer) {
            self.next_round_at = Instant::now();
        }
        let shell = self.fixture.shell.clone();
        shell.count_from(ctrl_c.and_then(|(part, _)| part.milestone()));
        let ctrl_c = ctrl_c.map(|(_, ctrl_c)| ctrl_c);
        Ok(shell.run_while(&step.line, ctrl_c, || {
            if self.work_if_due() {
                passed(watch(self));
            }
        }))
    }

    fn finish_round(&mut self) -> Result {
        sleep(self.next_round_at.saturating_duration_since(Instant::now()));
        self.work_if_due();
        Ok(())
    }

    fn uses_tarn(&self) -> bool {
        self.uses(Side::Tarn)
    }

    fn has_returned(&self) -> bool {
        self.has_returned
    }

    /// All topics have failed over.
    fn stop_on_kafka(&mut self, _topics: &[&str]) -> Result<bool> {
        let has_forgotten = std::mem::take(&mut self.is_forgotten_producer_running);
        let has_stayed = !self.has_returned && self.uses(Side::Kafka);
        if has_stayed {
            self.stop(Side::Kafka);
        }
        Ok(has_forgotten || has_stayed)
    }

    fn stop_on_tarn(&mut self) -> Result {
        self.stop(Side::Tarn);
        Ok(())
    }

    fn return_to_kafka(&mut self) -> Result {
        if !self.has_returned {
            note!("* The applications return to Kafka");
            self.stop(Side::Tarn);
            self.has_returned = true;
            self.producer = Some(Side::Kafka);
            self.consumers = Some(Side::Kafka);
            self.is_idle = false;
            self.next_round_at = Instant::now();
            self.work_if_due();
        }
        Ok(())
    }

    fn delete_on_tarn(&mut self, topic: &str) -> Result {
        self.run(&format!("tarn topic delete {topic} --yes"))
            .map(drop)
    }

    fn ledger(&mut self) -> &mut Ledger {
        &mut self.applications.ledger
    }

    fn messages(&self, side: Side, topic: Topic) -> Result<Vec<Message>> {
        let records = self.fixture.site(side).log(topic.name()).records;
        Ok(Vec::from_iter(records.into_iter().map(|(_, it)| it)))
    }
}
