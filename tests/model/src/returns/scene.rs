//! The simulated applications and clusters of an outage, as its operator sees them.

use std::fs;
use std::time::Duration;

use serde_json::Value;

use super::applications::Applications;
use super::plan::{Failure, Plan, SecondFailure};
use super::shell;
use super::world::{KAFKA, TARN, World};
use crate::cluster::text;
use crate::in_use::outage::{self, Phase, Step};
use crate::in_use::{Clusters, Outcome, Stop, Topic, Work};
use crate::operator::CtrlC;
use crate::requests::{MIRROR, Result};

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
            week_after: plan.week_after,
            recovered_at: Duration::ZERO,
        }
    }

    /// Exports the late records that the status reports, so that their producer sends them again.
    pub(super) fn export_late_records(&mut self) -> Result {
        let status = self.world.query(&format!("tarn mirror status {MIRROR}"))?;
        if !status.report.to_string().contains("late-records") {
            return Ok(());
        }
        let file = self.world.dir.join("late.jsonl");
        let name = Topic::Orders.name();
        let output = file.display();
        let line = format!("tarn mirror truncated export {MIRROR} {name} --output {output}");
        shell::run(self.world, &line)?;
        let mut offsets = Vec::new();
        for line in fs::read_to_string(file).map_err(text)?.lines() {
            let record: Value = serde_json::from_str(line).map_err(text)?;
            offsets.extend(record["offset"].as_i64());
        }
        self.applications.resend_late_order(&offsets)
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
        ctrl_c: Option<CtrlC>,
        watch: impl FnMut(&mut Self) -> Result,
    ) -> Result<Outcome> {
        let world = self.world;
        let second = self.second_failure.take_if(|second| second.phase == phase);
        // Ctrl-C ends the commands at once that do not listen for it.
        let mut stop = ctrl_c.map(|ctrl_c| match phase.has_plan() {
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
        if phase.has_plan() {
            self.applications.idle = None;
        }
        self.applications.hasten_next_round();
        let outcome = shell::run_beside(self, line, stop, watch)?;
        if let Some(second) = second {
            match second.failure {
                Failure::KafkaNode => world.crash_node(KAFKA, second.request)?,
                Failure::TarnNode => world.crash_node(TARN, second.request)?,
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
            .is_some_and(|second| second.phase == phase)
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

    fn rewrite_table(&mut self) -> Result {
        self.world.note("The table is written to both clusters");
        self.applications.rewrite_table()
    }

    fn delete_on_tarn(&mut self, topic: Topic) -> Result {
        let name = topic.name();
        self.world.note(&format!("{name} is deleted on Tarn"));
        self.world
            .retry(TARN, "delete a topic", |cluster| cluster.delete_topic(name))
    }
}
