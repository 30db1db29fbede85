//! Bank transfers on three nodes while leaders and coordinators are killed or paused.
//!
//! Each teller executes numbered transfers: a debit, a credit and the next number as its group's
//! offset, in one transaction. After any error it starts again from that offset.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::Relaxed};
use std::time::Duration;

use serde_json::json;
use tarn_tests::cluster::{SETTLE_LIMIT, TarnCluster};
use tarn_tests::driver::Cluster;
use tarn_tests::wait;

use super::producer::{Client, Producer};
use super::{SETTINGS, await_stable, committed, stable_offset};

const LEDGER: &str = "ledger";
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

/// Stops the tellers also when the case fails.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

fn inject_faults(cluster: &mut TarnCluster, tellers: &[Teller]) {
    let faults = std::env::var("TARN_TEST_KILLS").map_or(4, |it| it.parse().unwrap());
    for fault in 0..faults {
        await_progress(tellers);
        let topic = ["__transaction_state", LEDGER, "__consumer_offsets"][fault % 3];
        for topic in ["__transaction_state", LEDGER, "__consumer_offsets"] {
            cluster.await_in_sync(topic);
        }
        let victim = cluster.leader(topic, (fault / 3 % 3) as i32);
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
    await_progress(tellers);
}

#[test]
fn bank_transfers_are_exact_while_leaders_and_coordinators_are_killed() {
    let mut cluster = TarnCluster::start(&SETTINGS);
    let (admin, bootstrap, stop) = (
        cluster.cluster(),
        cluster.bootstrap(),
        AtomicBool::new(false),
    );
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
    let attempts: Vec<Vec<Attempt>> = std::thread::scope(|scope| {
        let stopper = StopOnDrop(&stop);
        let threads = tellers
            .iter()
            .map(|it| scope.spawn(|| it.work(&bootstrap, &admin, &stop)));
        let threads: Vec<_> = threads.collect();
        inject_faults(&mut cluster, &tellers);
        drop(stopper);
        threads.into_iter().map(|it| it.join().unwrap()).collect()
    });
    let offsets = tellers
        .iter()
        .map(|it| stable_offset(&admin, &it.name, LEDGER).unwrap());
    let (offsets, mut ledger): (Vec<i64>, _) = (offsets.collect(), BTreeMap::new());
    for account in 0..ACCOUNTS {
        await_stable(&admin, LEDGER, account);
        for value in committed(&bootstrap, LEDGER, account) {
            *ledger.entry((account, value)).or_default() += 1;
        }
    }
    for ((teller, attempts), offset) in tellers.iter().zip(&attempts).zip(offsets) {
        teller.check(attempts, offset, &mut ledger);
    }
    assert!(ledger.is_empty(), "nobody wrote {ledger:?}");
    cluster.check_healthy();
}
