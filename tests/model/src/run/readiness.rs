//! The readiness check. It leaves the model as it is, so later steps find anything it changes.

use std::collections::BTreeSet;

use serde_json::Value;

use super::Run;
use crate::cluster::{Cluster, text};
use crate::host::Output;
use crate::requests::{MIRROR, Outage, Result};
use crate::state::{Role, Side};

const ITEMS: usize = 20;
/// From best to worst, each with its exit code.
const STATUSES: [(&str, i32); 4] = [("pass", 0), ("warn", 0), ("unknown", 5), ("fail", 4)];
/// The exit code of a check that could not run.
const FAILED: i32 = 1;

impl Run<'_> {
    /// An available side reports what the model knows to be wrong. Any other may also fail.
    pub(super) fn check_readiness(&mut self, side: Side) -> Result {
        let check = |it: &Cluster<'_>| it.mirror(&format!("check {MIRROR} --json"));
        let first = check(self.cluster(side))?;
        if first.code != FAILED {
            let problems = problems(&first)?;
            self.note(side, &format!("  {problems:?}"));
        }
        let (own, source) = (&self.state[side], &self.state[side.other()]);
        if !own.is_available() {
            return Ok(());
        }
        let is_stopped = |it: Option<&Outage>| matches!(it, Some(Outage::Stop | Outage::Kill));
        let mut sources = source.topology.broker_ids();
        let mut brokers = own.topology.broker_ids();
        let faults = [
            ("partitions", own.role != Role::Mirroring),
            (
                "source",
                own.is_mirror() && sources.all(|id| is_stopped(source.down.get(&id))),
            ),
            ("brokers", brokers.any(|id| is_stopped(own.down.get(&id)))),
        ];
        let reported = |output: &Output| {
            let found = problems(output)?;
            match faults.iter().find(|it| it.1 && !found.contains(it.0)) {
                Some((item, _)) => Err(format!("{item} passes: {}", output.stdout)),
                None => Ok(()),
            }
        };
        let again = |_| self.eventually(side, "report its faults", |it| reported(&check(it)?));
        reported(&first).or_else(again)
    }
}

/// Validates a report, and returns the ids of the items that do not pass.
fn problems(output: &Output) -> Result<BTreeSet<String>> {
    let invalid = |what: &str| format!("the readiness report {what}: {output:?}");
    let report: Value = serde_json::from_str(&output.stdout).map_err(|e| invalid(&text(e)))?;
    let (mut ids, mut problems, mut worst) = (BTreeSet::new(), BTreeSet::new(), 0);
    for item in report["items"].as_array().into_iter().flatten() {
        let field = |name| item[name].as_str().filter(|it| !it.is_empty());
        let rank = STATUSES.iter().position(|it| item["status"] == it.0);
        let (Some(id), Some(rank), Some(_)) = (field("id"), rank, field("summary")) else {
            return Err(invalid("has an incomplete item"));
        };
        if rank > 0 {
            field("remedy").ok_or_else(|| invalid(&format!("has no remedy for {id}")))?;
            problems.insert(id.to_owned());
        }
        ids.insert(id);
        worst = worst.max(rank);
    }
    if ids.len() != ITEMS {
        return Err(invalid("lacks items"));
    }
    let (status, code) = STATUSES[worst];
    let agrees = report["status"] == status && output.code == code;
    let error = || invalid("disagrees with its worst item");
    agrees.then_some(problems).ok_or_else(error)
}
