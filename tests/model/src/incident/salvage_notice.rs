//! Follows the notice about salvaged records through a failback, restarts, exports and a deletion.

use std::time::Duration;

use serde_json::Value;

use super::claims::Claim;
use super::commands::rows;
use super::plan::Nodes;
use super::world::World;
use crate::requests::{MIRROR, Result};
use crate::state::Side::{A, B};

const ORDERS: &str = "orders";
const PAYMENTS: &str = "payments";
const KEY: u32 = 0;

impl World<'_> {
    pub(super) fn follow_salvage_notice(&mut self) -> Result {
        for topic in [ORDERS, PAYMENTS] {
            self.create_topic(A, topic, 1)?;
            self.put(A, topic, KEY)?;
        }
        self.expect_exit(&format!("add {MIRROR} {ORDERS} {PAYMENTS}"), 0)?;
        self.fail_over_and_lose(&[ORDERS, ORDERS, PAYMENTS])?;
        let salvage = format!("salvage {MIRROR} --all");
        self.expect_exit(&format!("{salvage} --dry-run"), 0)?;
        self.expect_unexported(0)?;
        self.expect_exit(&salvage, 0)?;
        self.expect_unexported(3)?;

        // The truncation saves this record too, but the source has it.
        self.put(B, ORDERS, KEY)?;
        let failback = format!("failback {MIRROR} --all --quiet-period 500ms --yes");
        self.expect_exit(&failback, 0)?;
        self.crash(B, Nodes::All, Duration::from_secs(1))?;
        self.expect_healthy_with("tarn mirror truncated export")?;
        self.expect_unexported(3)?;
        self.expect_disk_warning()?;

        self.export_to_file("--dry-run", "preview", 0)?;
        self.export_to_file("--id 0000000000000000", "unknown", 1)?;
        self.expect_exit(&format!("truncated export {MIRROR} --to-topic absent"), 1)?;
        self.expect_unexported(3)?;
        self.export_to_file(ORDERS, "orders", 0)?;
        self.expect_unexported(1)?;
        self.crash(B, Nodes::All, Duration::from_secs(1))?;
        self.expect_healthy_with("tarn mirror truncated export")?;
        self.expect_unexported(1)?;
        let delete = format!("truncated delete {MIRROR} {PAYMENTS} --salvaged --yes");
        self.expect_exit(&delete, 0)?;
        self.expect_unexported(0)?;
        self.expect_healthy_with("No action is needed")?;

        self.fail_over_and_lose(&[ORDERS, PAYMENTS])?;
        self.expect_exit(&salvage, 0)?;
        self.expect_unexported(2)?;
        self.export_to_file("--salvaged", "all", 0)?;
        self.expect_unexported(0)
    }

    /// Fails over, and writes a record to the source for each entry.
    fn fail_over_and_lose(&mut self, topics: &[&str]) -> Result {
        for topic in [ORDERS, PAYMENTS] {
            self.expect_values(B, topic, &self.values(A, topic)?)?;
        }
        let failover = format!("failover {MIRROR} --all --consistent=false --yes");
        self.expect_exit(&failover, 0)?;
        topics.iter().try_for_each(|topic| self.put(A, topic, KEY))
    }

    fn export_to_file(&self, arguments: &str, file: &str, code: i32) -> Result {
        let path = self.dir.join(format!("{file}.jsonl"));
        let output = path.display();
        let line = format!("truncated export {MIRROR} {arguments} --output {output}");
        self.expect_exit(&line, code).map(drop)
    }

    fn expect_unexported(&self, records: usize) -> Result {
        let status = self.query(&format!("status {MIRROR}"))?;
        let notices = rows(&status["mirrors"][0]["notices"]).iter();
        let salvaged = Vec::from_iter(notices.filter(|notice| notice["cause"] == "salvaged"));
        let is_expected = match salvaged[..] {
            [] => records == 0,
            [notice] => {
                let text = notice["text"].as_str().unwrap_or_default();
                notice["item"] == "broker 1"
                    && text.starts_with(&format!("{records} salvaged record"))
                    && text.contains(&format!("tarn mirror truncated export {MIRROR} --salvaged"))
            }
            _ => false,
        };
        Claim::Salvage.require(is_expected, format_args!("not {records}: {status}"))
    }

    fn expect_healthy_with(&self, advice: &str) -> Result {
        self.await_report(&format!("status {MIRROR}"), |status| {
            let mirror = &status["mirrors"][0];
            mirror["healthy"] == true
                && mirror["verdict"]["diagnosis"] == "healthy"
                && mirror["verdict"]["advice"].to_string().contains(advice)
        })
    }

    fn expect_disk_warning(&self) -> Result {
        let is_warning = |item: &Value| {
            item["id"] == "disk"
                && item["status"] == "warn"
                && item["details"].to_string().contains("3 salvaged records")
        };
        self.eventually(Claim::Salvage, B, "warn in its check", |_| {
            let report = self.execute(&format!("check {MIRROR}"), "30s")?.json;
            let has_warning = rows(&report["items"]).iter().any(is_warning);
            has_warning.then_some(()).ok_or(report.to_string())
        })
    }
}
