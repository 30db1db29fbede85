//! A second failover loses records that the first failback has written to the source.

use super::claims::Claim;
use super::world::World;
use crate::operator::Milestone;
use crate::requests::{Admin, MIRROR, Result};
use crate::state::Side::{self, A, B};

const TABLE: &str = "table";
const KEY: u32 = 0;
/// These records fill several fetch responses of the plan's size.
const LOST_RECORDS: usize = 80;

impl World<'_> {
    pub(super) fn salvage_after_failback(&mut self) -> Result {
        let create = Admin::CreateTopic(TABLE.into(), 1, &[("cleanup.policy", "compact")]);
        self.available(A, "create a topic", |cluster| cluster.admin(&create))?;
        self.put(A, TABLE, KEY)?;
        self.expect_exit(&format!("add {MIRROR} {TABLE}"), 0)?;
        self.expect_values(B, TABLE, &self.values(A, TABLE)?)?;

        let failover = format!("failover {MIRROR} --all --consistent=false --yes");
        let failback =
            format!("failback {MIRROR} --all --quiet-period 500ms --reconcile-tables --yes");
        self.expect_exit(&failover, 0)?;
        for _ in 0..LOST_RECORDS {
            self.put(A, TABLE, KEY)?;
        }
        self.kill_failback(Milestone::Move, &failback)?;
        let on_source = self.offsets_in_table(A)?;
        // The mirrored record, the lost ones, and the value that the failback has appended.
        let is_reconciled = on_source.len() == 1 + LOST_RECORDS + 1;
        Claim::Failback.require(is_reconciled, format_args!("{on_source:?}"))?;

        let throttle = format!("config {MIRROR} --set mirror.throttled.rate=1 --yes");
        self.expect_exit(&throttle, 0)?;
        self.expect_exit(&failback, 0)?;
        self.expect_exit(&failover, 0)?;
        let mirrored = self.offsets_in_table(B)?;
        let is_behind = mirrored.len() < on_source.len() && on_source.starts_with(&mirrored);
        Claim::Mirroring.require(is_behind, format_args!("{mirrored:?} of {on_source:?}"))?;
        let lost = on_source.len() - mirrored.len();

        let salvage = format!("salvage {MIRROR} --all");
        let report = self.expect_exit(&salvage, 0)?;
        Claim::Salvage.require(report["newRecords"] == lost, &report)?;
        self.put(B, TABLE, KEY + 1)?;
        let report = self.expect_exit(&failback.replace("--yes", "--dry-run"), 0)?;
        let is_counted = report["partitions"][0]["kafkaOnlyRecords"] == lost;
        Claim::Failback.require(is_counted, &report)?;
        self.kill_failback(Milestone::Move, &failback)?;

        // The destination has the record that the second failback has copied.
        let delete = format!("truncated delete {MIRROR} --all --salvaged --yes");
        self.expect_exit(&delete, 0)?;
        let report = self.expect_exit(&salvage, 0)?;
        Claim::Salvage.require(report["newRecords"] == lost, &report)
    }

    fn offsets_in_table(&self, side: Side) -> Result<Vec<i64>> {
        let logs = self.available(side, "serve a table", |cluster| cluster.consume(TABLE))?;
        Ok(logs[0].records.iter().map(|(offset, _)| *offset).collect())
    }
}
