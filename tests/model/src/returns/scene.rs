//! The simulated applications and clusters of an outage, as its operator sees them.

use std::time::Duration;

use super::applications::Applications;
use super::plan::{Failure, Plan, SecondFailure};
use super::shell;
use super::world::{KAFKA, TARN, World};
use crate::in_use::outage::{self, Phase, Step};
use crate::in_use::{Clusters, Ledger, Message, Outcome, Side, Stop, Topic, Work};
use crate::operator::CtrlC;
use crate::requests::Result;

const WEEK: Duration = Duration::from_hours(7 * 24);
const LINK_OUTAGE: Duration = Duration::from_secs(15);
/// For this time after a second failure, a rejection can be due to that failure.
const RECOVERY_TIME: Duration = Duration::from_secs(40);
/// Two such backlogs, one on each cluster, are within the size limit of the metrics.
const HARMLESS_BACKLOG_RECORDS: usize = 8;

pub(super) struct Scene<'a> {
    pub(super) applications: Applications<'a>,
    world: &'a World<'a>,
    plan: &'a Plan,
    second_failure: Option<SecondFailure>,
    /// The phase in which Kafka is about to fail again, and the rounds that precede that.
    pub(super) due_outage: Option<(Phase, usize)>,
    week_after: Option<Phase>,
    /// When the clusters have recovered from the second failure.
    recovered_at: Duration,
}

impl<'a> Scene<'a> {
    pub(super) fn new(applications: Applications<'a>, plan: &'a Plan) -> Self {
        Self {
            world: applications.world,
            applications,
            plan,
            second_failure: plan.second_failure,
            due_outage: None,
            week_after: plan.week_after,
            recovered_at: Duration::ZERO,
        }
    }
}

impl<'a> AsMut<Applications<'a>> for Scene<'a> {
    fn as_mut(&mut self) -> &mut Applications<'a> {
        &mut self.applications
    }
}

impl Work for Scene<'_> {
    /// A long way back needs about 25.
    const LOOKS_MAX: usize = 60;

    fn clusters(&self) -> &dyn Clusters {
        self.world
    }

    fn pause(&mut self) -> Result {
        self.applications.run_rounds(1)
    }
}

impl outage::Scene for Scene<'_> {
    fn run(&mut self, line: &str) -> Result<Outcome> {
        shell::run_beside(self, line, None, |_| Ok(()))
    }

    /// The step gets the second failure and the week of its phase.
    fn take(
        &mut self,
        &Step { phase, ref line }: &Step,
        ctrl_c: Option<(Phase, CtrlC)>,
        watch: impl FnMut(&mut Self) -> Result,
    ) -> Result<Outcome> {
        let world = self.world;
        let second = self.second_failure.filter(|it| it.phase.command() == phase);
        let part = second.map(|it| it.phase).or(ctrl_c.map(|(part, _)| part));
        // Ctrl-C ends the commands at once that do not listen for it.
        let mut stop = ctrl_c.map(|(_, ctrl_c)| match phase == Phase::Failback {
            true => Stop::CtrlC(ctrl_c),
            false => Stop::Kill(ctrl_c.requests + ctrl_c.new_apis),
        });
        match second {
            Some(second) if second.failure == Failure::Link => {
                world.break_link();
                world.host.restore_links(LINK_OUTAGE);
            }
            Some(second) => stop = Some(Stop::Kill(second.request)),
            None => {}
        }
        if phase == Phase::Failback {
            self.applications.idle = None;
            self.applications.may_be_cut_over = true;
        }
        self.applications.hasten_next_round();
        let milestone = part.and_then(Phase::milestone);
        world.host.count_from(milestone);
        let outcome = shell::run_beside(self, line, stop, watch)?;
        world.host.count_from(None);
        // A rejected run, or one with nothing to copy, may not reach the milestone.
        if let Some(second) = second.filter(|_| milestone.is_none() || outcome.requests > 0) {
            self.second_failure = None;
            match second.failure {
                Failure::KafkaNode => world.crash_node(KAFKA, second.request)?,
                Failure::TarnNode => world.crash_node(TARN, second.request)?,
                Failure::Kafka(rounds) => self.due_outage = Some((second.phase, rounds)),
                Failure::Command | Failure::Link => {}
            }
            self.recovered_at = world.host.now() + RECOVERY_TIME;
        }
        if outcome.code == 0 && self.week_after.take_if(|after| *after == phase).is_some() {
            world.note("A week passes");
            world.host.skip(WEEK);
        }
        Ok(outcome)
    }

    fn fails_during(&self, phase: Phase) -> bool {
        self.second_failure
            .is_some_and(|second| second.phase.command() == phase)
    }

    fn is_recovering(&self) -> bool {
        self.world.host.now() < self.recovered_at
    }

    fn has_had_backlog(&self) -> bool {
        self.applications.unread_metrics_max > HARMLESS_BACKLOG_RECORDS
    }

    fn finish_round(&mut self) -> Result {
        self.pause()
    }

    fn uses_tarn(&self) -> bool {
        self.applications.use_tarn()
    }

    fn has_returned(&self) -> bool {
        self.applications.has_returned
    }

    fn stop_on_kafka(&mut self, topics: &[&str]) -> Result<bool> {
        self.applications.stop_on_kafka(topics)
    }

    fn stop_on_tarn(&mut self) -> Result {
        self.applications.stop_on_tarn()
    }

    fn return_to_kafka(&mut self) -> Result {
        self.applications.return_to_kafka(self.plan)
    }

    fn ledger(&mut self) -> &mut Ledger {
        &mut self.applications.ledger
    }

    fn messages(&self, side: Side, topic: Topic) -> Result<Vec<Message>> {
        match side {
            Side::Kafka => self.world.messages_on(KAFKA, topic),
            Side::Tarn => self.world.messages_on(TARN, topic),
        }
    }

    fn note_replay(&mut self, topic: Topic, records: usize) {
        self.applications.count_unread(topic, records);
        self.applications.ledger.replayed(topic, records);
    }

    fn delete_on_tarn(&mut self, name: &str) -> Result {
        self.world.note(&format!("{name} is deleted on Tarn"));
        self.world
            .retry(TARN, "delete a topic", |cluster| cluster.delete_topic(name))
    }
}
