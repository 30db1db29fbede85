//! An application that adds the deposits of a log to the balances in a table. A deposit that it
//! skips or repeats shows as a wrong balance.

use std::collections::BTreeMap;

use rdkafka::Message;
use tarn_tests::librdkafka;

use super::tables::put;
use super::*;

/// Its group has the name of the topic with the deposits.
pub(super) struct Bank {
    pub(super) deposits: String,
    pub(super) balances: String,
}

/// The keys and the values from `offset` on.
fn amounts(cluster: &Cluster, topic: &str, offset: i64) -> Vec<(String, Option<i64>)> {
    let mut amounts = Vec::new();
    librdkafka::read_partition(&cluster.bootstrap, topic, 0, true, SOON, |record| {
        let account = record.key_view::<str>().unwrap().unwrap();
        let amount = record.payload_view::<str>().map(Result::unwrap);
        if record.offset() >= offset {
            amounts.push((account.to_owned(), amount.map(|it| it.parse().unwrap())));
        }
    })
    .unwrap();
    amounts
}

impl Bank {
    pub(super) fn open(kafka: &Cluster) -> Bank {
        let [deposits, balances] = ["deposits", "balances"].map(unique);
        kafka.create_topic(&deposits, 1, json!({}));
        kafka.create_topic(&balances, 1, json!({"cleanup.policy": "compact"}));
        Bank { deposits, balances }
    }

    /// Returns when mirror `m` of the cluster at `address` has both topics and the group.
    pub(super) fn mirror(&self, kafka: &Cluster, tarn: &Tarn, address: &str) {
        tarn.create_mirror("m", address, &[]);
        for topic in [&self.deposits, &self.balances] {
            tarn.add_topics("m", topic);
            tarn.await_caught_up(kafka, topic, 1, SOON);
        }
        self.await_synced(kafka, &tarn.cluster());
    }

    pub(super) fn await_synced(&self, kafka: &Cluster, tarn: &Cluster) {
        wait::until(SOON, "the group is synced", || {
            let offset = self.position(tarn);
            let is_synced = offset == self.position(kafka);
            is_synced.then_some(()).ok_or(offset.to_string())
        });
    }

    fn position(&self, cluster: &Cluster) -> i64 {
        committed(cluster, &self.deposits, (&self.deposits, 0))
    }

    /// Each word is `ACCOUNT=AMOUNT`.
    pub(super) fn deposit(&self, cluster: &Cluster, words: &str) {
        put(cluster, &self.deposits, words);
    }

    fn latest(&self, cluster: &Cluster) -> BTreeMap<String, Option<i64>> {
        amounts(cluster, &self.balances, 0).into_iter().collect()
    }

    /// Processes the deposits that its group has not read on this cluster.
    pub(super) fn book(&self, cluster: &Cluster) {
        let mut table = self.latest(cluster);
        for (account, amount) in amounts(cluster, &self.deposits, self.position(cluster)) {
            let balance = table.entry(account.clone()).or_default().get_or_insert(0);
            *balance += amount.unwrap();
            put(cluster, &self.balances, &format!("{account}={balance}"));
        }
        let end = cluster.end_offset(&self.deposits, 0);
        commit(cluster, &self.deposits, (&self.deposits, 0), end);
    }

    /// The balances, as words like those of [`Bank::deposit`].
    pub(super) fn table(&self, cluster: &Cluster) -> String {
        let word = |(account, balance): (String, Option<i64>)| {
            balance.map(|balance| format!("{account}={balance}"))
        };
        Vec::from_iter(self.latest(cluster).into_iter().filter_map(word)).join(" ")
    }
}
