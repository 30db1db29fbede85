//! Kills a failback while it reconciles a table, and checks the values that later runs leave.

use std::time::Duration;

use super::claims::Claim;
use super::faults::{Interruption, KILLED};
use super::plan::AfterKill;
use super::world::World;
use crate::requests::{Admin, MIRROR, Offset, Result};
use crate::state::Side::{A, B};

const DIFFERING: &str = "differing";
const EQUAL: &str = "equal";
const MIRRORED_KEY: u32 = 0;
const TARN_ONLY_KEY: u32 = 1;
const KAFKA_ONLY_KEY: u32 = 2;
const PRODUCE: i16 = 0;
/// Produce request 0 copies Tarn's record, 1 replaces a value, and 2 has the tombstone.
const FIRST_REPLACEMENT: usize = 1;

impl World<'_> {
    pub(super) fn kill_reconciliation(&mut self, after_kill: AfterKill) -> Result {
        self.diverge_tables()?;
        let plain = format!("failback {MIRROR} --all --quiet-period 500ms --yes");
        let reconciling = format!("{plain} --reconcile-tables");
        let kill = (Interruption::Kill, FIRST_REPLACEMENT);
        self.host.count_only(PRODUCE);
        self.host.interrupt(Some(kill));
        self.expect_exit(&reconciling, KILLED.into())?;
        self.host.interrupt(None);
        // The last request of the killed run arrives before an application starts.
        self.host.sleep(Duration::from_secs(1));

        let table = match after_kill {
            AfterKill::NoWrite => {
                let on_tarn = self.values(B, DIFFERING)?;
                self.expect_exit(&reconciling, 0)?;
                return self.expect_values(A, DIFFERING, &on_tarn);
            }
            AfterKill::WriteToDifferingTable => DIFFERING,
            AfterKill::WriteWithoutCheckpoints => {
                self.erase_checkpoint()?;
                DIFFERING
            }
            AfterKill::WriteToEqualTable => EQUAL,
        };
        self.put(A, table, MIRRORED_KEY)?;
        let written = self.last_id;
        let rerun = self.execute(&reconciling, "60s")?;
        self.note(&format!("  the next run exits with {}", rerun.code));
        self.expect_exit(&format!("{plain} --reconcile-tables=false"), 0)?;
        let values = self.values(A, table)?;
        let is_kept = values.get(&MIRRORED_KEY) == Some(&written);
        let detail = format_args!("{table} has {values:?}, but an application wrote {written}");
        Claim::Records.require(is_kept, detail)
    }

    fn erase_checkpoint(&self) -> Result {
        let empty = Offset {
            group: format!("tarn-failback-{MIRROR}"),
            topic: DIFFERING.into(),
            offset: 0,
            metadata: String::new(),
        };
        self.available(B, "commit an offset", |cluster| cluster.commit(&empty))
    }

    /// Fails over two tables. One of them then needs a value and a tombstone to be reconciled.
    fn diverge_tables(&mut self) -> Result {
        for table in [DIFFERING, EQUAL] {
            let create = Admin::CreateTopic(table.into(), 1, &[("cleanup.policy", "compact")]);
            self.available(A, "create a topic", |cluster| cluster.admin(&create))?;
            self.put(A, table, MIRRORED_KEY)?;
        }
        self.expect_exit(&format!("add {MIRROR} {DIFFERING} {EQUAL}"), 0)?;
        for table in [DIFFERING, EQUAL] {
            self.expect_values(B, table, &self.values(A, table)?)?;
        }
        let failover = format!("failover {MIRROR} --all --consistent=false --yes");
        self.expect_exit(&failover, 0)?;
        self.put(A, DIFFERING, MIRRORED_KEY)?;
        self.put(A, DIFFERING, KAFKA_ONLY_KEY)?;
        self.put(B, DIFFERING, TARN_ONLY_KEY)
    }
}
