//! The README's commands are safe as printed, both the KIP's and those for production.
//!
//! Kafka has ACLs and two brokers, and a transaction writes to both. Only the addresses differ from
//! the page, and two periods of the mirror are shorter.

use std::fs;
use std::ops::Range;
use std::os::unix::fs::symlink;

use serde_json::{Value, json};
use tarn_tests::driver::Cluster;
use tarn_tests::kafka::Kafka;
use tarn_tests::link::{Condition, Link};
use tarn_tests::ports::free_port;
use tarn_tests::process::Scratch;
use tarn_tests::raw::RawClient;
use tarn_tests::settings::Settings;
use tarn_tests::settle::settle;
use tarn_tests::tarn::{Tarn, program};
use tarn_tests::wait;

use super::terminal::Terminal;
use super::tutorial::repository;
use super::{LIMIT, await_offset, commit, page};
use crate::archive::undo::{now_ms, numbered, values, write};
use crate::archive::{delete_records, succeeds, time_text};
use crate::fixture::open_transactional;
use crate::security::acls::{acls_of, call_until, grant, guarded, log_in};

const USERS: [&str; 2] = ["shop", "guest"];
const ALLOWED: i64 = 0;
const TOPIC_AUTHORIZATION_FAILED: i64 = 29;
/// Each topic, and the broker of Kafka that has it. Only the first two are on the page.
const TOPICS: [(&str, i32); 3] = [("orders", 1), ("payments", 2), ("pilot", 1)];
/// The topics of a transaction, and the word in their records.
const HALVES: [(&str, &str); 2] = [("orders", "debit"), ("payments", "credit")];
const KIP_TOPICS: &str = "'orders|payments'";
/// The records that `orders` has at first, as on the page.
const FIRST_ORDERS: Range<u32> = 0..5;
const WHOLE_TRANSACTIONS: Range<u32> = 0..3;
const TORN_TRANSACTIONS: Range<u32> = 3..6;
const SHORT_PERIODS: &str = "config prod --set mirror.archive.point.interval.ms=1000 \
    --set mirror.groups.sync.interval.ms=500";

/// The commands of the README that concern a mirror.
struct Readme {
    /// Creates a mirror with the KIP's tool, and ends with `--describe`.
    create: String,
    described: String,
    remove: String,
    /// The commands for production, up to the check.
    set_up: String,
    failover: String,
}

impl Readme {
    fn read() -> Readme {
        let text = fs::read_to_string(repository().join("README.md")).unwrap();
        // The first block builds Tarn, and runs these tests.
        let [_, create, remove, production] = &page::steps(&text)[..] else {
            panic!("the README has commands that this test does not run");
        };
        let (set_up, failover) = production.commands.trim_end().rsplit_once('\n').unwrap();
        Readme {
            create: create.commands.clone(),
            described: text[create.output.clone().unwrap()].to_owned(),
            remove: remove.commands.clone(),
            set_up: set_up.to_owned(),
            failover: failover.to_owned(),
        }
    }

    fn kip_command(&self, verb: &str) -> &str {
        let mut lines = self.create.lines();
        lines.find(|line| line.contains(verb)).expect(verb)
    }
}

struct Site {
    terminal: Terminal,
    tarn: Tarn,
    /// The port at which the applications log in to Tarn.
    users_port: u16,
    /// Tarn and its commands reach each broker only through its link.
    links: Vec<Link>,
    brokers: Vec<Kafka>,
    _home: Scratch,
}

fn common_settings() -> Settings {
    guarded(&USERS)
        .set("offsets.topic.num.partitions", 2)
        .set("transaction.state.log.num.partitions", 2)
}

fn linked_broker() -> (Settings, Link) {
    let (port, front) = (free_port(), free_port());
    let settings = common_settings().listener_at("MIRROR", "PLAINTEXT", port, front);
    (settings, Link::start(front, port))
}

/// A shell in a directory that has the repository's `bin`, and with `tarn` on its path.
fn open_terminal(home: &Scratch, tarn: &Tarn) -> Terminal {
    let (home, binary) = (home.path(), program().canonicalize().unwrap());
    let programs = home.join("programs");
    fs::create_dir(&programs).unwrap();
    symlink(&binary, programs.join("tarn")).unwrap();
    symlink(repository().join("bin"), home.join("bin")).unwrap();
    let mut terminal = Terminal::open(home, &programs);
    let (binary, address) = (binary.display(), tarn.bootstrap());
    let exports = format!("export TARN_BIN='{binary}' TARN_BOOTSTRAP_SERVER={address}\n");
    terminal.run(&exports).unwrap();
    terminal
}

impl Site {
    fn start() -> Site {
        let (settings, links): (Vec<_>, Vec<_>) = (0..2).map(|_| linked_broker()).unzip();
        let brokers = Kafka::start_each(&Vec::from_iter(settings.iter().map(Settings::pairs)));
        let settings = common_settings()
            .set("mirror.check.min.disk.free.percent", 0)
            .set("archive.local.min.free.percent", 0);
        let tarn = Tarn::start_with(&settings.pairs());
        let home = Scratch::new("readme");
        let site = Site {
            terminal: open_terminal(&home, &tarn),
            tarn,
            users_port: settings.port("USERS"),
            links,
            brokers,
            _home: home,
        };
        let mut admin = site.kafka_admin();
        for (topic, broker) in TOPICS {
            let request = json!({"topic": topic, "assignment": [[broker]]});
            site.kafka().call("create_topic", request);
            let acls = ["read", "write"].map(|it| format!("allow {it} topic {topic}"));
            grant(&mut admin, "shop", &acls);
        }
        let acls = ["allow read group billing", "allow write transaction shop"];
        grant(&mut admin, "shop", &acls);
        grant(&mut admin, "guest", &["allow read topic payments"]);
        write(&site.kafka(), "orders", "old", FIRST_ORDERS);
        open_transactional(&site.kafka(), "shop");
        site.settle();
        site
    }

    fn kafka(&self) -> Cluster {
        self.brokers[0].cluster()
    }

    fn kafka_admin(&self) -> RawClient {
        RawClient::connect(self.brokers[0].port()).unwrap()
    }

    fn settle(&self) {
        let brokers = self.brokers.iter().map(Kafka::address);
        settle(&Vec::from_iter(brokers.chain([self.tarn.address()])));
    }

    /// Runs commands of the page, which must succeed, and returns their output.
    fn enter(&mut self, commands: &str) -> String {
        let commands = commands
            .replace("kafka:9092", &self.links[0].bootstrap())
            .replace("localhost:9094", &self.tarn.bootstrap());
        let outcome = self.terminal.run(&format!("{commands}\n"));
        let output = outcome.unwrap_or_else(|it| panic!("These fail:\n{commands}\n{it}"));
        println!("{commands}\n{output}");
        output
    }

    fn mirror(&self, line: &str) -> Value {
        succeeds(&self.tarn.bootstrap(), line)
    }

    fn transact(&self, numbers: Range<u32>) {
        let kafka = self.kafka();
        for number in numbers {
            kafka.call("txn_begin", json!({"name": "shop"}));
            for (topic, word) in HALVES {
                let records = json!([{"partition": 0, "value": format!("{word} {number}")}]);
                let request = json!({"topic": topic, "name": "shop", "records": records});
                kafka.call("produce", request);
            }
            kafka.call("txn_commit", json!({"name": "shop"}));
        }
    }

    /// Waits until Tarn responds with this code to a user's fetch from `payments`.
    fn await_fetch(&self, user: &str, code: i64) {
        let topic = json!({"Topic": "payments", "Partitions": [{"PartitionMaxBytes": 1_000}]});
        let mut client = log_in(self.users_port, user);
        call_until(&mut client, code, "Fetch", 12, json!({"Topics": [topic]}));
    }

    /// The status reports a deletion on Kafka, and an undo returns the records.
    fn delete_and_undo(&self) {
        let (kafka, copied_ms) = (self.kafka(), now_ms());
        let since = wait::until(LIMIT, "two more restore points", || {
            let list = self.mirror("restore prod --list");
            let points = list["pointsMs"].as_array().unwrap().iter();
            let mut later = points
                .filter_map(Value::as_i64)
                .filter(|ms| *ms > copied_ms);
            later.nth(1).map(time_text).ok_or(list.to_string())
        });
        delete_records(&kafka, "orders", 0, FIRST_ORDERS.end.into());
        wait::until(LIMIT, "the status reports the deletion", || {
            let verdict = self.mirror("status prod")["mirrors"][0]["verdict"].take();
            let is_reported = verdict["deletions"][0]["topic"] == "orders";
            is_reported.then_some(()).ok_or(verdict.to_string())
        });
        assert_eq!(values(&kafka, "orders", "old"), [""; 0]);
        self.mirror(&format!("undo prod orders --since {since} --yes"));
        let returned = values(&kafka, "orders", "old");
        assert_eq!(returned, numbered("old", FIRST_ORDERS));
    }

    /// The group `billing` reads all orders. Returns its offset once Tarn has it.
    fn bill(&self) -> i64 {
        self.settle();
        let offset = self.kafka().end_offset("orders", 0);
        commit(&self.kafka(), "billing", 0, offset);
        await_offset(&self.tarn.cluster(), "billing", "orders", offset);
        offset
    }

    /// Tarn has the source's ACLs, and follows a revocation after `pilot` has failed over.
    fn revoke_guest(&mut self, pilot_failover: &str) {
        self.await_fetch("guest", ALLOWED);
        self.enter(pilot_failover);
        let is_pilot = |row: &Value| row["topic"] == "pilot";
        self.tarn.await_state("prod", "STOPPED", LIMIT, is_pilot);
        let filters = json!({"Filters": [acls_of("guest")]});
        call_until(&mut self.kafka_admin(), 0, "DeleteAcls", 3, filters);
        self.await_fetch("guest", TOPIC_AUTHORIZATION_FAILED);
    }

    /// The link to the broker of `payments` fails first, so Tarn gets debits without their credits.
    /// Then the other link fails, and Kafka accepts more orders.
    fn lose_kafka(&self) {
        let kafka = self.kafka();
        self.links[1].set(Condition::Closed);
        self.transact(TORN_TRANSACTIONS);
        let debits = numbered("debit", 0..TORN_TRANSACTIONS.end);
        wait::until(LIMIT, "Tarn has all debits", || {
            let copied = values(&self.tarn.cluster(), "orders", "debit");
            (copied == debits)
                .then_some(())
                .ok_or(format!("{copied:?}"))
        });
        self.links[0].set(Condition::Closed);
        write(&kafka, "orders", "lost", 0..50);
    }

    /// The applications find whole transactions, their offset and their permissions on Tarn.
    fn assert_failed_over(&mut self, billed: i64) {
        self.tarn.await_state("prod", "STOPPED", LIMIT, |_| true);
        let tarn = self.tarn.cluster();
        for (topic, word) in HALVES {
            let whole = numbered(word, WHOLE_TRANSACTIONS);
            assert_eq!(values(&tarn, topic, word), whole);
        }
        let returned = values(&tarn, "orders", "old");
        assert_eq!(returned, numbered("old", FIRST_ORDERS));
        let group = json!({"group": "billing", "topic": "orders", "partition": 0});
        assert_eq!(tarn.call("group_offset", group)["offset"], billed);
        write(&tarn, "orders", "new", 0..1);
        assert_eq!(values(&tarn, "orders", "new"), ["new 0"]);
        self.await_fetch("shop", ALLOWED);
        self.await_fetch("guest", TOPIC_AUTHORIZATION_FAILED);
        self.tarn.check_healthy();
    }
}

/// The column `LAG` of each partition that `--describe` prints.
fn lags(described: &str) -> Vec<&str> {
    let rows = described.lines().filter(|line| line.starts_with("prod "));
    Vec::from_iter(rows.map(|row| row.split_whitespace().nth(5).expect(row)))
}

#[test(Long)]
fn the_commands_of_the_kip_are_safe_as_printed() {
    let (readme, mut site) = (Readme::read(), Site::start());
    let describe = readme.kip_command("--describe");
    site.enter(&readme.create);
    wait::until(LIMIT, "the table of the page", || {
        let printed = site.enter(describe);
        (printed == readme.described).then_some(()).ok_or(printed)
    });
    site.mirror(SHORT_PERIODS);
    site.enter(&readme.kip_command("--add").replace(KIP_TOPICS, "pilot"));
    site.transact(WHOLE_TRANSACTIONS);
    site.settle();

    site.delete_and_undo();
    let billed = site.bill();
    site.revoke_guest(&readme.remove.replace(KIP_TOPICS, "pilot"));
    site.lose_kafka();
    wait::until(LIMIT, "no lag is known", || {
        let printed = site.enter(describe);
        (lags(&printed) == ["-"; 3]).then_some(()).ok_or(printed)
    });
    site.enter(&readme.remove);
    site.assert_failed_over(billed);
}

#[test(Long)]
fn the_commands_for_production_are_safe_as_printed() {
    let (readme, mut site) = (Readme::read(), Site::start());
    site.transact(WHOLE_TRANSACTIONS);
    site.enter(&readme.set_up);
    site.mirror(SHORT_PERIODS);
    site.settle();

    site.delete_and_undo();
    let billed = site.bill();
    site.revoke_guest(&readme.failover.replace("--all", "pilot"));
    site.lose_kafka();
    wait::until(LIMIT, "no lag is known", || {
        let status = site.mirror("status prod")["mirrors"][0].take();
        let is_unknown = status.get("lagRecords") == Some(&Value::Null);
        is_unknown.then_some(()).ok_or(status.to_string())
    });
    site.enter(&readme.failover);
    site.assert_failed_over(billed);
}
