//! Compares `tarn mirror report` with what has happened to the mirror.

use std::fs;
use std::time::Duration;

use serde_json::Value;

use super::claims::Claim;
use super::commands::rows;
use super::faults::Link;
use super::plan::{Audit, Command, Direction, Nodes, Partial};
use super::world::World;
use crate::cluster::text;
use crate::requests::{Fault, MIRROR, Outage, Result};
use crate::state::Side::{A, B};

const TIMELINE: &str = "__mirror_timeline";
const SAMPLE_MS: i64 = 10_000;
const TARGET_MS: i64 = 15_000;
const DAY_MS: i64 = 86_400_000;

/// The JSON of a report.
struct Report(Value);

impl Report {
    /// A field of the summary; -1 for null.
    fn total(&self, field: &str) -> i64 {
        self.0["summary"][field].as_i64().unwrap_or(-1)
    }

    fn list(&self, pointer: &str) -> &[Value] {
        self.0.pointer(pointer).map_or(&[], rows)
    }

    fn has_outage(&self, cause: &str) -> bool {
        let mut outages = self.list("/outages").iter();
        outages.any(|outage| rows(&outage["causes"]).contains(&cause.into()))
    }

    fn require(&self, what: &str, holds: bool) -> Result {
        let Report(json) = self;
        let detail = format_args!("not so: {what}: {} {}", json["summary"], json["outages"]);
        Claim::Report.require(holds, detail)
    }
}

impl World<'_> {
    pub(super) fn audit(&mut self, audit: Audit) -> Result {
        match audit {
            Audit::Outages => self.audit_outages(),
            Audit::StalledSource => self.audit_stalled_source(),
            Audit::Months => self.audit_months(),
            Audit::Recreation => self.audit_recreation(),
            Audit::Upgrade => self.audit_upgrade(),
        }
    }

    fn report_with(&self, options: &str) -> Result<Report> {
        let line = format!("report {MIRROR} {options}");
        let report = Report(self.available(B, "report", |_| self.query(line.trim()))?);
        self.note(&format!(
            "  {} {}",
            report.0["summary"], report.0["outages"]
        ));
        report.require("no time counts twice", report.total("unknownMs") >= 0)?;
        Ok(report)
    }

    fn report_after(&self, seconds: u64) -> Result<Report> {
        self.host.sleep(Duration::from_secs(seconds));
        self.report_with("")
    }

    fn set_rpo_target(&self) -> Result {
        let line = format!("config {MIRROR} --set mirror.check.max.rpo.ms={TARGET_MS}");
        self.query(&line).map(drop)
    }

    fn audit_outages(&mut self) -> Result {
        self.host.stop_stalls();
        self.set_rpo_target()?;
        self.host.sleep(Duration::from_secs(12));
        self.fill(100)?;
        let calm = self.report_after(12)?;
        calm.require(
            "met",
            calm.total("metMs") > 0 && calm.list("/outages").is_empty(),
        )?;
        let rate = calm.0["summary"]["recordsPerSecond"]
            .as_f64()
            .unwrap_or(0.0);
        calm.require("300 records in 10 or 20 s", (15.0..32.0).contains(&rate))?;
        self.audit_silent_leader()?;

        self.disconnect(Nodes::All, Nodes::All, Direction::Both);
        let cut = self.report_after(40)?;
        cut.require("the source is named", cut.has_outage("sourceUnreachable"))?;
        cut.require(
            "the RPO grows",
            (30_000..50_000).contains(&cut.total("rpoMs")),
        )?;
        cut.require("missed", (20_000..=40_000).contains(&cut.total("missedMs")))?;

        self.crash(B, Nodes::All, Duration::from_secs(120))?;
        let down = self.report_after(30)?;
        down.require(
            "the downtime is unknown",
            down.total("unknownMs") >= 120_000,
        )?;
        down.require(
            "the past is kept",
            down.total("metMs") == cut.total("metMs"),
        )?;
        down.require("the outage continues", down.total("rpoMs") >= 180_000)?;
        // With new records, healing waits until every broker fetches again.
        self.write()?;
        self.heal()?;

        let recorder = self.available(B, "elect", |cluster| cluster.leader(TIMELINE))?;
        let before = self.report_after(0)?;
        self[B]
            .cluster
            .inject(recorder, Fault::Down(Outage::Kill))?;
        let after = self.report_after(35)?;
        after.require(
            "the worst is kept",
            after.total("rpoMs") == before.total("rpoMs"),
        )?;
        after.require(
            "two nodes record",
            after.total("metMs") > before.total("metMs"),
        )?;
        self[B].cluster.inject(recorder, Fault::Up)
    }

    /// Each broker leads one partition, and one of them is cut off just before a sample.
    fn audit_silent_leader(&mut self) -> Result {
        let recorder = self.available(B, "elect", |cluster| cluster.leader(TIMELINE))?;
        let other = recorder % 3 + 1;
        let now_ms = self.report_after(0)?.0["generatedMs"].as_i64().unwrap_or(0);
        let wait_ms = 2 * SAMPLE_MS - now_ms % SAMPLE_MS - 500;
        self.host
            .sleep(Duration::from_millis(wait_ms.unsigned_abs()));
        let before = self.report_after(0)?;
        for peer in [recorder, other % 3 + 1] {
            self.host
                .set_link(&format!("B{other}"), &format!("B{peer}"), Link::Blocked);
        }
        self.host.restore_links(Duration::from_secs(5));
        let after = self.report_after(8)?;
        let unknown_ms = after.total("unknownMs") - before.total("unknownMs");
        after.require("a partial sample is unknown", unknown_ms == SAMPLE_MS)?;
        after.require("the broker is named", after.has_outage("leaderUnavailable"))?;
        self.heal()
    }

    /// Fetches succeed and show no lag, but the source holds records back.
    fn audit_stalled_source(&mut self) -> Result {
        self.enter(A, Partial::TooFewInSync)?;
        self.write_to_leader();
        let before = self.report_after(25)?;
        let after = self.report_after(15)?;
        after.require("not met", after.total("metMs") == before.total("metMs"))?;
        after.require(
            "the source is named",
            after.has_outage("sourceUnreplicated"),
        )
    }

    /// Runs a drill and a verification, and misses the target.
    fn make_history(&mut self) -> Result<Report> {
        self.set_rpo_target()?;
        for command in [Command::Drill, Command::Verify, Command::Pause] {
            self.run(command)?;
        }
        self.host.sleep(Duration::from_secs(30));
        self.run(Command::Resume)?;
        let report = self.report_after(20)?;
        report.require("the pause is named", report.has_outage("paused"))?;
        report.require("it is a miss", report.total("rpoMs") > TARGET_MS)?;
        report.require("one drill", report.list("/drills/events").len() == 2)?;
        let verified = &report.0["verifications"]["days"][0];
        report.require(
            "all partitions equal",
            verified["equal"] == self.plan.partitions,
        )?;
        Ok(report)
    }

    fn skip_days(&self, days: u64) {
        self.host.skip(Duration::from_hours(24 * days));
    }

    fn audit_months(&mut self) -> Result {
        let first = self.make_history()?;
        self.set_clock(B, Nodes::All, -20_000);
        self.report_after(25)?;
        self.set_clock(B, Nodes::All, 0);
        for days in [30, 30, 29] {
            self.skip_days(days);
            let later = self.report_after(25)?;
            for field in ["rpoMs", "missedMs"] {
                later.require(
                    "hours keep the miss",
                    later.total(field) == first.total(field),
                )?;
            }
            later.require("the drill is kept", later.list("/drills/events").len() == 2)?;
            self.crash(B, Nodes::All, Duration::ZERO)?;
            self.heal()?;
        }
        let early = self.report_with("--until 80d")?;
        early.require(
            "the miss is early",
            early.0["summary"]["status"] == "missed",
        )?;
        early.require("9 days", early.total("unknownMs") / DAY_MS == 9)?;
        let late = self.report_with("--since 80d")?;
        late.require(
            "jumps are unknown",
            late.0["summary"]["status"] == "unknown",
        )?;
        late.require("samples go on", (1..100_000).contains(&late.total("metMs")))?;

        self.skip_days(32);
        self.host.sleep(Duration::from_secs(40));
        let file = self.dir.join("report.html");
        let all = self.report_with(&format!("--since 200d --output {}", file.display()))?;
        all.require("the miss has expired", all.total("missedMs") == 0)?;
        all.require("and is unknown", all.total("unknownMs") >= 121 * DAY_MS)?;
        all.require(
            "the drill has expired",
            all.list("/drills/events").is_empty(),
        )?;
        let page = fs::read_to_string(file).map_err(text)?;
        all.require("the page says so", page.contains("Unknown before"))?;
        let recent = self.report_with("--since 50d")?;
        let is_complete = recent.0["drills"]["unknownBeforeMs"].is_null();
        recent.require("recent events are complete", is_complete)
    }

    fn audit_recreation(&mut self) -> Result {
        let first = self.make_history()?;
        self.run(Command::Failover)?;
        let over = self.report_after(25)?;
        over.require(
            "nothing is mirrored",
            over.total("inactiveMs") >= 2 * SAMPLE_MS,
        )?;
        over.require(
            "the failover is listed",
            !over.list("/failovers/events").is_empty(),
        )?;
        self.run(Command::Delete)?;
        let deleted = self.report_after(0)?;
        deleted.require(
            "it outlives the mirror",
            deleted.total("rpoMs") == first.total("rpoMs"),
        )?;
        self.run(Command::Create)?;
        for seconds in [0, 20] {
            let new = self.report_after(seconds)?;
            new.require(
                "no old samples",
                new.total("metMs") + new.total("missedMs") == 0,
            )?;
            new.require("no old drills", new.list("/drills/events").is_empty())?;
        }
        self.run(Command::Delete)?;
        self.skip_days(92);
        self.host.sleep(Duration::from_secs(15));
        let expired = self.query(&format!("report {MIRROR}"));
        Claim::Report.require(expired.is_err(), "a deleted mirror is kept for ever")
    }

    fn audit_upgrade(&mut self) -> Result {
        self[B].cluster.inject(1, Fault::Down(Outage::Kill))?;
        let data = self[B].cluster.data_dir(1);
        fs::remove_dir_all(&data).map_err(text)?;
        fs::rename(self.dir.join("data"), data).map_err(text)?;
        self[B].cluster.inject(1, Fault::Up)?;
        self.create_probe_topic()?;
        for command in [Command::Create, Command::Add, Command::Verify] {
            self.run(command)?;
        }
        let new = self.report_after(35)?;
        new.require("recorded", new.total("metMs") > 0)?;
        // The earlier release has created this mirror, and has recorded nothing about it.
        let old = Report(self.available(B, "report", |_| self.query("report dr"))?);
        old.require("no creation time", old.0["createdMs"].is_null())?;
        old.require("the past is unknown", old.total("unknownMs") > 89 * DAY_MS)
    }
}
