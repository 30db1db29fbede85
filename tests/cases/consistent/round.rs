//! One round: two new Tarn clusters mirror the running source and fall behind, and the source dies.
//! One fails over consistently. The other, the control, does a plain failover.

use std::collections::BTreeSet;
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use serde_json::Value;
use tarn_model::Random;
use tarn_tests::process::Output;
use tarn_tests::{librdkafka, wait};

use super::admin::{LIMIT, items, number};
use super::checker::{self, Fault, Transfer, is_consumed};
use super::lag;
use super::load::{
    COPIERS, CREDITS, DEBITS, Jvm, LATEST, PARTITIONS, REPARTITION, STATEMENTS, TOTALS,
};
use super::plan::{Lag, Loss, Plan};
use super::snapshot::Snapshot;
use super::source::Source;
use super::standby::{self, DRY_RUN, FAILOVER, SCRIPT, Standby, establish, json, unknown_because};
use super::tally::Tally;

struct Round<'a> {
    plan: Plan,
    random: Random,
    tally: &'a mut Tally,
    standby: Standby,
    lost_node: Option<i32>,
}

pub(super) fn run(plan: Plan, source: &mut Source, tally: &mut Tally) {
    let (mut started, mut times) = (Instant::now(), Vec::new());
    let mut done = |phase: &str| {
        times.push(format!("{phase} {:.1?}", started.elapsed()));
        started = Instant::now();
    };
    source.recover();
    done("source");
    let (standby, control) = thread::scope(|scope| {
        let control = scope.spawn(|| Standby::start(source, 1));
        let nodes = if plan.loss.is_some() { 3 } else { 1 };
        (Standby::start(source, nodes), control.join().unwrap())
    });
    let mut round = Round {
        plan,
        random: Random(plan.round as u64),
        tally,
        standby,
        lost_node: None,
    };
    done("start");
    control.await_point(|_| true);
    let floor = establish(&round.standby);
    done("tracking");
    round.disturb(source, &control);
    done("faults");
    if let Some(result) = round.fail_over() {
        round.repeat(&result);
        check_floor(&result, &floor);
        done("failover");
        if plan.resumes_applications && source.has_streams {
            resume_applications(&round.standby);
            round.tally.resumed += 1;
            done("applications");
        }
    }
    let skips = round.standby.run_ok("mirror history m --kind skip").stdout;
    round.tally.with_skips += usize::from(skips.contains("offsets skipped"));
    round.standby.nodes.check_healthy();
    check_control(&control, plan, round.tally);
    done("control");
    println!("  {}", times.join(", "));
}

impl Round<'_> {
    fn random_time(&mut self, max_ms: usize) -> Duration {
        Duration::from_millis(self.random.below(max_ms) as u64)
    }

    fn victim(&self) -> i32 {
        (self.standby.mirror_coordinator() - 1 + self.plan.victim) % 3 + 1
    }

    fn lose_node(&mut self, victim: i32) {
        self.standby.nodes.node(victim).kill();
        self.lost_node = Some(victim);
    }

    fn lose_node_if(&mut self, loss: Loss) {
        if self.plan.loss == Some(loss) {
            self.lose_node(self.victim());
        }
    }

    /// Counts the dry runs that find no point while the source is alive.
    fn probe_for(&mut self, time: Duration) {
        let end = Instant::now() + time;
        while Instant::now() < end {
            let output = self.standby.run(DRY_RUN);
            self.tally.dry_runs += 1;
            match unknown_because(&output) {
                Some(reason) => {
                    println!("  a dry run found no point: {reason}");
                    self.tally.unknown_dry_runs += 1;
                }
                None => assert_eq!(output.code, 0, "{output:?}"),
            }
            sleep(Duration::from_millis(200).min(end.saturating_duration_since(Instant::now())));
        }
    }

    /// Leaders change before the mirror falls behind or while it is behind. Then the source dies.
    fn disturb(&mut self, source: &mut Source, control: &Standby) {
        let lag_step = self.random.below(2);
        for step in 0..2 {
            if step == lag_step {
                let standbys = [&self.standby, control];
                lag::cause(self.plan.lag, source, standbys, &mut self.random);
            } else {
                self.tally.leader_changes += source.move_leaders(&mut self.random);
            }
            let time = self.random_time(1_000);
            self.probe_for(time);
        }
        if self.plan.kills_broker && source.kill_broker(&mut self.random) {
            self.tally.killed_brokers += 1;
        }
        if self.plan.loss == Some(Loss::WhileMirroring) {
            self.lose_node(self.victim());
            sleep(self.random_time(6_000));
        }
        source.die(self.plan.death, &mut self.random);
        *self.tally.deaths.entry(self.plan.death).or_default() += 1;
    }

    /// Runs the command, and kills a node meanwhile if that is the plan.
    fn command(&mut self) -> Output {
        let line = [FAILOVER, SCRIPT][usize::from(self.plan.uses_script)];
        if self.plan.loss != Some(Loss::DuringCommand) {
            let started = Instant::now();
            let output = self.standby.run(line);
            if self.plan.loss == Some(Loss::AfterCommand) {
                self.tally.command_time = started.elapsed().min(Duration::from_secs(2));
            }
            return output;
        }
        let (victim, bootstrap) = (self.victim(), self.standby.nodes.bootstrap());
        let delay = self.random_time(self.tally.command_time.as_millis() as usize);
        let output = thread::scope(|scope| {
            let command = scope.spawn(|| standby::run(&bootstrap, line));
            sleep(delay);
            self.tally.interrupted += usize::from(!command.is_finished());
            self.lose_node(victim);
            command.join().unwrap()
        });
        if output.code == 0 || unknown_because(&output).is_some() {
            return output;
        }
        println!("  the interrupted command is repeated: {output:?}");
        self.tally.repeated += 1;
        self.standby.run(line)
    }

    /// Returns the checked result, if there was a consistent point.
    fn fail_over(&mut self) -> Option<Snapshot> {
        self.lose_node_if(Loss::BeforeCommand);
        let dry_run = self.standby.run(DRY_RUN);
        let before = self.standby.read_all();
        let output = self.command();
        let unknown = unknown_because(&output).or(unknown_because(&dry_run));
        if let Some(reason) = &unknown {
            println!("  no consistent point: {reason}");
            self.tally.unknown += 1;
        }
        if unknown.is_some() && output.code == 1 {
            self.restart_lost_node();
            let status = self.standby.run("mirrors --describe --json").stdout;
            assert!(
                status.contains("debits") && !status.contains("STOP"),
                "{status}"
            );
            assert_eq!(
                check_saved(&self.standby, &before),
                0,
                "records were removed"
            );
            self.standby
                .run_ok("mirror failover m --all --consistent=false --yes");
            return None;
        }
        assert_eq!(output.code, 0, "{output:?}");
        assert!(unknown.is_some() || dry_run.code == 0, "{dry_run:?}");
        self.lose_node_if(Loss::AfterCommand);
        let report = json(if self.plan.uses_script {
            &dry_run
        } else {
            &output
        });
        println!("  {}", summary(&report["consistency"]));
        let goes_back_ms = report["consistency"]["goesBackMs"].as_i64().unwrap_or(0);
        self.tally.goes_back_ms.push(goes_back_ms);
        let result = self.standby.snapshot();
        self.assert_consistent(&result);
        self.restart_lost_node();
        self.tally.saved_records += check_saved(&self.standby, &before);
        Some(result)
    }

    fn restart_lost_node(&mut self) {
        let (Some(id), Some(loss)) = (self.lost_node.take(), self.plan.loss) else {
            return;
        };
        *self.tally.losses.entry(loss).or_default() += 1;
        self.standby.nodes.restart(id);
        for topic in [DEBITS, CREDITS, STATEMENTS] {
            self.standby.nodes.assert_same_bytes(topic, PARTITIONS);
        }
    }

    fn assert_consistent(&mut self, snapshot: &Snapshot) {
        let faults = checker::check(snapshot).faults;
        self.tally.inconsistent += usize::from(!faults.is_empty());
        assert!(faults.is_empty(), "{faults:#?}\n{:?}", snapshot.offsets);
    }

    /// The command changes nothing the second time.
    fn repeat(&mut self, first: &Snapshot) {
        self.standby.run_ok(FAILOVER);
        let second = self.standby.snapshot();
        self.assert_consistent(&second);
        let ends = |it: &Snapshot| Vec::from_iter(it.logs.values().map(|log| log.end));
        assert_eq!(ends(first), ends(&second));
        assert_eq!(first.offsets, second.offsets);
    }
}

/// An empty cluster is consistent too, so transfers that a dry run has kept must survive.
fn check_floor(result: &Snapshot, floor: &Snapshot) {
    let latest = result.table(LATEST);
    for (teller, value) in floor.table(LATEST) {
        let kept = latest.get(teller).map(|it| Transfer::parse(it).attempt);
        let floor = Transfer::parse(value).attempt;
        assert!(
            kept >= Some(floor),
            "{teller} went from {floor} to {kept:?}"
        );
    }
}

fn summary(consistency: &Value) -> String {
    let fields = [
        "goesBackMs",
        "truncatedOffsets",
        "tornCount",
        "unmatchedCommits",
    ];
    (fields.map(|name| format!("{name} {}", consistency[name]))).join(", ")
}

/// Every record that was removed from the end of a log must be saved. Returns their number.
fn check_saved(standby: &Standby, before: &Snapshot) -> usize {
    let after = standby.read_all();
    let listed = json(&standby.run_ok("mirror truncated list m --json"));
    let mut removed = 0;
    // The cleaner also removes records from `latest`.
    for (partition, log) in before.logs.iter().filter(|it| it.0.0 != LATEST) {
        let now = &after.logs[partition];
        let last = now.records.last().map_or(now.start - 1, |it| it.offset);
        for record in log.records.iter().filter(|it| it.offset > last) {
            let is_saved = items(&listed["truncations"]).iter().any(|it| {
                let range = number(&it["firstOffset"])..number(&it["endOffset"]);
                let is_here = it["topic"] == partition.0 && it["partition"] == partition.1;
                is_here && range.contains(&record.offset)
            });
            assert!(is_saved, "{partition:?} {record:?} is not in {listed}");
            removed += 1;
        }
    }
    removed
}

/// Runs the Streams application, without its local state, and the Java copier on Tarn. They must
/// process exactly the input that is left, and a new transfer for each of the seven accounts.
fn resume_applications(standby: &Standby) {
    let (copier, inputs) = COPIERS[1];
    let bootstrap = standby.nodes.bootstrap();
    let transfers = Vec::from_iter((1..=7).map(|it| format!("after {it} 0 commit {it}")));
    let values = Vec::from_iter(transfers.iter().map(String::as_bytes));
    for topic in [DEBITS, CREDITS] {
        let settings = [("enable.idempotence", "true")];
        let sent = librdkafka::produce(&bootstrap, topic, 0, &values, &settings).unwrap();
        assert!(sent.iter().all(Result::is_ok), "{sent:?}");
    }
    let _jvm = Jvm::start(&bootstrap, &[TOTALS, copier], Duration::ZERO);
    let work = [(TOTALS, [DEBITS, REPARTITION]), (copier, inputs)];
    wait::until(4 * LIMIT, "the applications process all input", || {
        sleep(Duration::from_secs(3));
        let snapshot = standby.snapshot();
        for (group, topics) in work {
            let mut records = topics.iter().flat_map(|topic| snapshot.records(topic));
            if let Some(left) = records.find(|&it| !is_consumed(&snapshot, group, it)) {
                return Err(format!("{group} has not processed {left:?}"));
            }
        }
        // A snapshot of running applications is not atomic, but extra output never goes away.
        let faults = checker::check(&snapshot).faults;
        faults
            .is_empty()
            .then_some(())
            .ok_or(format!("{faults:#?}"))
    });
}

/// The checker must catch a plain failover with `credits` paused. Whenever it finds a torn
/// transfer, the failover must have named the teller, or have said that its list is incomplete.
fn check_control(control: &Standby, plan: Plan, tally: &mut Tally) {
    let report = json(&control.run_ok("mirror failover m --all --consistent=false --yes --json"));
    let (consistency, findings) = (&report["consistency"], checker::check(&control.snapshot()));
    let faults = Vec::from_iter(findings.faults.keys().copied());
    println!("  plain failover: {faults:?}, {}", summary(consistency));
    tally.plain += 1;
    tally.plain_caught += usize::from(!faults.is_empty());
    for &fault in &faults {
        *tally.plain_faults.entry(fault).or_default() += 1;
    }
    let torn = items(&consistency["torn"]);
    tally.plain_named += usize::from(!torn.is_empty());
    if plan.lag == Lag::PausedWhileCleaning {
        assert!(faults.contains(&Fault::TornTransfer), "{findings:?}");
        assert!(!torn.is_empty(), "{consistency}");
    }
    for fault in [Fault::OpenTransaction, Fault::AbortedRead] {
        assert!(!faults.contains(&fault), "{findings:#?}");
    }
    if consistency["tornCount"] == torn.len() && consistency["unmatchedCommits"] == 0 {
        let named = BTreeSet::from_iter(torn.iter().map(|it| it["transactionalId"].as_str()));
        for teller in &findings.torn_tellers {
            let is_named = named.contains(&Some(teller));
            assert!(is_named, "{teller} is not in {consistency}: {findings:#?}");
        }
    }
}
