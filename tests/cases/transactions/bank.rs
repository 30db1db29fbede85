//! Bank transfers on three nodes while leaders and coordinators die, pause or lose power.
//!
//! Each teller executes numbered transfers: a debit, a credit and the next number as its group's
//! offset, in one transaction. After any error it starts again from that offset.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::symlink;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::Relaxed};
use std::time::Duration;

use serde_json::json;
use tarn_tests::cluster::{SETTLE_LIMIT, TarnCluster};
use tarn_tests::disk::{Ext4, Unsynced};
use tarn_tests::driver::Cluster;
use tarn_tests::ports::placements;
use tarn_tests::process::Scratch;
use tarn_tests::{not_run, wait};

use super::auditors::{Findings, LIFETIMES, audit};
use super::producer::{Client, Producer};
use super::{SETTINGS, await_stable, await_stable_offset, committed, stable_offset};
use crate::cluster::kills::number_of;

const LEDGER: &str = "ledger";
const TOPICS: [&str; 3] = ["__transaction_state", LEDGER, "__consumer_offsets"];
const ACCOUNTS: i32 = 6;
const CLIENTS: [Client; 4] = [
    Client::Java,
    Client::Librdkafka,
    Client::Java,
    Client::Librdkafka,
];

/// One transaction of a teller.
struct Attempt {
    transfer: i64,
    /// `None` if a commit was sent and did not succeed.
    committed: Option<bool>,
}

struct Teller {
    name: String,
    client: Client,
    /// The number of transfers that are known to be committed.
    done: AtomicI64,
}

/// The accounts and the values of an attempt's debit and credit.
fn entries(teller: &str, attempt: usize, transfer: i64) -> [(i32, String); 2] {
    let from = (transfer % i64::from(ACCOUNTS)) as i32;
    let to = (from + 1 + (transfer % 5) as i32) % ACCOUNTS;
    [(from, "debit"), (to, "credit")]
        .map(|(account, kind)| (account, format!("{teller} {attempt} {kind}")))
}

impl Teller {
    /// Works until it is stopped or a call fails.
    fn session(
        &self,
        bootstrap: &str,
        cluster: &Cluster,
        stop: &AtomicBool,
        attempts: &mut Vec<Attempt>,
    ) -> Result<(), String> {
        let producer = Producer::open(self.client, bootstrap, &self.name, 3_000)?;
        let mut transfer = stable_offset(cluster, &self.name, LEDGER)?.max(0);
        assert!(
            transfer >= self.done.swap(transfer, Relaxed),
            "a committed offset was lost"
        );
        while !stop.load(Relaxed) {
            let attempt = attempts.len();
            attempts.push(Attempt {
                transfer,
                committed: Some(false),
            });
            let [debit, credit] = entries(&self.name, attempt, transfer);
            producer.begin(LEDGER, &[(debit.0, &debit.1), (credit.0, &credit.1)])?;
            producer.send_offset(&self.name, LEDGER, transfer + 1)?;
            if attempt % 4 == 3 {
                producer.end(false)?;
                continue;
            }
            attempts[attempt].committed = None;
            producer.end(true)?;
            attempts[attempt].committed = Some(true);
            transfer += 1;
            self.done.store(transfer, Relaxed);
        }
        Ok(())
    }

    fn work(&self, bootstrap: &str, cluster: &Cluster, stop: &AtomicBool) -> Vec<Attempt> {
        let mut attempts = Vec::new();
        while let Err(error) = self.session(bootstrap, cluster, stop, &mut attempts) {
            println!("{} starts again: {error}", self.name);
            if stop.load(Relaxed) {
                break;
            }
        }
        attempts
    }

    /// Removes the teller's entries from the ledger. Each transfer below its offset must be there
    /// once and whole.
    fn check(&self, attempts: &[Attempt], offset: i64, ledger: &mut BTreeMap<(i32, String), u32>) {
        let mut executed = Vec::new();
        for (number, attempt) in attempts.iter().enumerate() {
            let found = entries(&self.name, number, attempt.transfer).map(|it| ledger.remove(&it));
            let is_visible = found == [Some(1); 2];
            let what = format!("attempt {number} of {}: {found:?}", self.name);
            assert!(
                is_visible || found == [None; 2],
                "torn or duplicated, {what}"
            );
            assert_ne!(attempt.committed, Some(!is_visible), "{what}");
            executed.extend(is_visible.then_some(attempt.transfer));
        }
        assert_eq!(executed, Vec::from_iter(0..offset), "{}", self.name);
        println!(
            "{}: {offset} transfers in {} transactions",
            self.name,
            attempts.len()
        );
    }
}

fn await_progress(tellers: &[Teller]) {
    for (teller, goal) in Vec::from_iter(tellers.iter().map(|it| (it, it.done.load(Relaxed) + 3))) {
        wait::until(SETTLE_LIMIT, &format!("{} commits", teller.name), || {
            let done = teller.done.load(Relaxed);
            (done >= goal)
                .then_some(())
                .ok_or(format!("{done} of {goal}"))
        });
    }
}

/// Stops threads also when the case fails.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

/// Waits until the cluster has recovered, and returns the next leader or coordinator to fail.
fn next_victim(cluster: &TarnCluster, tellers: &[Teller], fault: usize) -> i32 {
    for topic in TOPICS {
        cluster.await_in_sync(topic);
    }
    await_progress(tellers);
    let (topic, partition) = (TOPICS[fault % 3], (fault / 3 % 3) as i32);
    println!("fault {fault}: the leader of {topic}-{partition}");
    cluster.leader(topic, partition)
}

#[test(Long)]
fn bank_transfers_are_exact_while_leaders_and_coordinators_are_killed() {
    let mut cluster = TarnCluster::start(&SETTINGS);
    transfer_during(&mut cluster, |cluster, tellers| {
        for fault in 0..number_of("TARN_TEST_KILLS", 4) {
            let victim = next_victim(cluster, tellers, fault);
            if fault % 4 == 3 {
                // Longer than the transaction timeout.
                cluster.node(victim).process().freeze(true);
                std::thread::sleep(Duration::from_secs(4));
                cluster.node(victim).process().freeze(false);
            } else {
                cluster.node(victim).kill();
                await_progress(tellers);
                cluster.restart(victim);
            }
        }
    });
}

/// In turn all nodes, a majority and one node lose what they had not synced.
#[test(Long)]
fn power_cuts_tear_no_bank_transfer() {
    let scratch = Scratch::new("bank");
    let disks = (1..=3).map(|id| Ext4::mount(&scratch.path().join(id.to_string()), 1024));
    let Some(disks) = disks.collect::<Option<Vec<Ext4>>>() else {
        return not_run::note("device: no file system can be mounted here");
    };
    let disk = |id: i32| &disks[id as usize - 1];
    let mut cluster = TarnCluster::start_at(placements(3), &SETTINGS, |placement, dir| {
        symlink(disk(placement.id).path(), dir.join("data")).unwrap();
    });
    transfer_during(&mut cluster, |cluster, tellers| {
        for fault in 0..number_of("TARN_TEST_POWER_CUTS", 2) {
            let first = next_victim(cluster, tellers, fault);
            let count = [3, 2, 3, 1][fault % 4];
            let victims = Vec::from_iter((0..count).map(|n| (first + n - 1) % 3 + 1));
            for &id in &victims {
                cluster.node(id).process().freeze(true);
            }
            for &id in &victims {
                disk(id).cut_power(match fault % 5 {
                    0 | 2 => Unsynced::Lost,
                    _ => Unsynced::Torn(fault as u64),
                });
                cluster.node(id).kill();
                disk(id).power_on();
            }
            for &id in &victims {
                cluster.node(id).launch_again();
            }
            cluster.await_whole();
        }
    });
}

/// Runs the tellers and the auditors while `faults` runs, and checks what both saw.
fn transfer_during(cluster: &mut TarnCluster, faults: impl FnOnce(&mut TarnCluster, &[Teller])) {
    let (admin, bootstrap) = (cluster.cluster(), cluster.bootstrap());
    let configs = json!({"min.insync.replicas": "2"});
    admin.call(
        "create_topic",
        json!({"topic": LEDGER, "partitions": ACCOUNTS, "rf": 3, "configs": configs}),
    );
    let teller = |(n, client): (usize, Client)| Teller {
        name: format!("{client:?}-{n}"),
        client,
        done: AtomicI64::new(0),
    };
    let tellers: Vec<Teller> = CLIENTS.into_iter().enumerate().map(teller).collect();
    let (stop, stop_audit) = (AtomicBool::new(false), AtomicBool::new(false));
    let findings = Mutex::new(Findings::default());
    let entries = std::thread::scope(|scope| {
        let (stopper, _audit_stopper) = (StopOnDrop(&stop), StopOnDrop(&stop_audit));
        for number in 0..LIFETIMES.len() {
            let (bootstrap, findings, stop) = (&bootstrap, &findings, &stop_audit);
            scope.spawn(move || audit(bootstrap, LEDGER, number, findings, stop));
        }
        let threads = tellers
            .iter()
            .map(|it| scope.spawn(|| it.work(&bootstrap, &admin, &stop)));
        let threads: Vec<_> = threads.collect();
        await_progress(&tellers);
        faults(cluster, &tellers);
        await_progress(&tellers);
        drop(stopper);
        let attempts = Vec::from_iter(threads.into_iter().map(|it| it.join().unwrap()));
        let entries = check_ledger(&admin, &tellers, &attempts);
        // A member whose leave was lost keeps its partitions until its session expires.
        wait::until(2 * SETTLE_LIMIT, "the auditors read the ledger", || {
            let unread = entries
                .difference(&findings.lock().unwrap().records)
                .count();
            (unread == 0).then_some(()).ok_or(format!("{unread} left"))
        });
        entries
    });
    let findings = findings.into_inner().unwrap();
    println!("{} partition assignments", findings.assignments);
    assert_eq!(findings.conflicts, [""; 0], "partitions with two owners");
    let aborted = Vec::from_iter(findings.records.difference(&entries));
    assert!(aborted.is_empty(), "aborted reads: {aborted:?}");
    cluster.check_healthy();
}

/// Returns the committed entries.
fn check_ledger(
    admin: &Cluster,
    tellers: &[Teller],
    attempts: &[Vec<Attempt>],
) -> BTreeSet<(i32, String)> {
    let offsets = tellers
        .iter()
        .map(|it| await_stable_offset(admin, &it.name, LEDGER));
    let (offsets, mut ledger): (Vec<i64>, _) = (offsets.collect(), BTreeMap::new());
    for account in 0..ACCOUNTS {
        await_stable(admin, LEDGER, account);
        for value in committed(&admin.bootstrap, LEDGER, account) {
            *ledger.entry((account, value)).or_default() += 1;
        }
    }
    let entries = ledger.keys().cloned().collect();
    for ((teller, attempts), offset) in tellers.iter().zip(attempts).zip(offsets) {
        teller.check(attempts, offset, &mut ledger);
    }
    assert!(ledger.is_empty(), "nobody wrote {ledger:?}");
    entries
}
