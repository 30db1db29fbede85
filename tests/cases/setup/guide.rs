//! A new user follows `docs/setup.md`, loses half of Kafka, and follows the verdict from then on.

use std::time::Duration;

use serde_json::{Value, json};
use tarn_tests::driver::Cluster;
use tarn_tests::kafka::Kafka;
use tarn_tests::link::{Condition, Link};
use tarn_tests::ports::free_port;
use tarn_tests::raw::RawClient;
use tarn_tests::records::digest;
use tarn_tests::sasl::set_scram_user;
use tarn_tests::settings::Settings;
use tarn_tests::wait;

use super::{Standby, login, secured, secured_node};
use crate::fixture::{SOON, unique};
use crate::security::acls::{PASSWORD, grant};

const LEDGERS: [&str; 2] = ["debits", "credits"];
const SHOP_ACLS: [&str; 6] = [
    "allow read topic orders",
    "allow read group shop",
    "allow all topic debits",
    "allow all topic credits",
    "allow read group audit",
    "allow write transaction shop",
];

/// Books each order in both ledgers, in one transaction with its offset. The group `audit` reads
/// the debits.
struct Shop {
    cluster: Cluster,
    props: Value,
}

impl Shop {
    fn at(bootstrap: &str) -> Shop {
        Shop {
            cluster: Cluster {
                bootstrap: bootstrap.to_owned(),
            },
            props: login("shop").into_iter().collect(),
        }
    }

    /// Books the next `count` orders of its group, whose offset `admin` reads.
    fn transfer(&self, admin: &Cluster, count: usize) {
        let mut position = json!({"group": "shop", "topic": "orders", "stable": true});
        let first = admin.call("group_offset", position.clone())["offset"]
            .as_i64()
            .unwrap()
            .max(0);
        let ids = self.read("consume", json!({"topic": "orders", "from": first}));
        let name = unique("shop");
        let mut props = self.props.clone();
        props["transactional.id"] = "shop".into();
        self.cluster
            .call("producer_open", json!({"name": name, "props": props}));
        position["name"] = name.as_str().into();
        for (id, next) in ids[..count].iter().zip(first + 1..) {
            self.cluster.call("txn_begin", json!({"name": name}));
            for topic in LEDGERS {
                let records = json!([{"value": id.to_string()}]);
                let fields = json!({"name": name, "topic": topic, "records": records});
                self.cluster.call("produce", fields);
            }
            position["offset"] = next.into();
            self.cluster.call("txn_offset", position.clone());
            self.cluster.call("txn_commit", json!({"name": name}));
        }
        self.cluster.call("producer_close", json!({"name": name}));
    }

    fn read(&self, operation: &str, mut fields: Value) -> Vec<u32> {
        fields["props"] = self.props.clone();
        fields["props"]["group.id"] = "audit".into();
        fields["committed"] = true.into();
        let read = self.cluster.call(operation, fields);
        let id_of = |record: &Value| {
            let value = record.as_str().unwrap().split(':').nth(4).unwrap();
            (0..100_u32).find(|id| digest(Some(id.to_string().as_bytes())) == value)
        };
        let records = read["records"].as_array().unwrap().iter();
        records.map(|record| id_of(record).unwrap()).collect()
    }

    /// Waits, because a commit returns before its markers are written.
    fn await_ledger(&self, topic: &str, expected: &[u32]) {
        wait::until(SOON, topic, || {
            let ids = self.read("consume", json!({"topic": topic}));
            (ids == expected)
                .then_some(())
                .ok_or(format!("{ids:?}, not {expected:?}"))
        });
    }

    fn await_ledgers(&self, expected: &[u32]) {
        for topic in LEDGERS {
            self.await_ledger(topic, expected);
        }
    }

    #[track_caller]
    fn audit(&self, ids: impl IntoIterator<Item = u32>) {
        let ids = Vec::from_iter(ids);
        let fields = json!({"topic": "debits", "count": ids.len()});
        assert_eq!(self.read("subscribe", fields), ids);
    }
}

/// Two brokers, each with one ledger. Users reach the second one through a link.
struct Source {
    nodes: Vec<Kafka>,
    link: Link,
    address: String,
}

impl Source {
    fn start() -> Source {
        let (port, front) = (free_port(), free_port());
        let linked = Settings::default().listener_at("USERS", "SASL_PLAINTEXT", port, front);
        // Kafka's default, which the packaged Tarn does not share.
        let settings = [secured_node(), secured(linked)]
            .map(|settings| settings.set("auto.create.topics.enable", true));
        let nodes = Kafka::start_each(&settings.each_ref().map(Settings::pairs));
        for user in ["admin", "mirror", "shop"] {
            set_scram_user(nodes[0].port(), user, PASSWORD);
        }
        let mut admin = RawClient::connect(nodes[0].port()).unwrap();
        grant(&mut admin, "shop", &SHOP_ACLS);
        for (topic, broker) in [("orders", 1), ("debits", 1), ("credits", 2)] {
            let fields = json!({"topic": topic, "assignment": [[broker]]});
            nodes[0].cluster().call("create_topic", fields);
        }
        let orders = (0..12).map(|id| json!({"value": id.to_string()}));
        nodes[0]
            .cluster()
            .produce("orders", orders.collect(), json!({}));
        Source {
            nodes,
            link: Link::start(front, port),
            address: settings[0].bootstrap("USERS"),
        }
    }
}

fn run_the_page(standby: &Standby, source: &Source) {
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/setup.md");
    let page = std::fs::read_to_string(page).unwrap();
    let blocks = page.split("```sh\n").skip(1);
    let script = String::from_iter(blocks.map(|block| block.split_once("```").unwrap().0));
    assert!(script.matches("tarn ").count() <= 5, "{script}");
    assert!(script.ends_with("tarn mirror check prod --strict --wait 1h\n"));
    let script = script
        .replace("localhost:9094", &standby.address)
        .replace("localhost:9092", &source.address)
        // The page's reader answers the question at a terminal.
        .replace("mirror setup prod", "mirror setup prod --offset-gap 0")
        .replace("--wait 1h", "--wait 2m");
    let waited = standby.exits(0, &script).stderr;
    assert!(!waited.contains("Remedy for"), "{waited}");
    assert!(!standby.read("prod.yaml").contains(PASSWORD));
}

fn try_passwords(standby: &Standby, source: &Source) {
    let users = format!("shop={PASSWORD}\nadmin=mistyped\nnobody=unknown\n");
    standby.write("typed.txt", &users);
    let import = format!(
        "tarn user import typed.txt --dry-run --source {} --config-file mirror.properties",
        source.address
    );
    let said = standby.exits(0, &import).stderr;
    for words in [
        "rejects the password of user \"admin\"",
        "no SCRAM-SHA-512 password of user \"nobody\"",
        "accepts 1 of 3 passwords",
    ] {
        assert!(said.contains(words), "{said}");
    }
}

/// Runs the first change that the verdict advises, and returns it.
fn follow(standby: &Standby) -> String {
    let command = wait::until(SOON * 4, "advice", || {
        let mut verdict = standby.verdict();
        // Until the cause of a stall is known, the advice is a check, which gives the next one.
        if verdict["action"]["command"] == "tarn mirror check prod" {
            let report = standby.shell("tarn mirror check prod --json").stdout;
            verdict = serde_json::from_str::<Value>(&report).unwrap()["verdict"].take();
        }
        let command = verdict["action"]["command"].as_str().map(String::from);
        command.ok_or(verdict.to_string())
    });
    let mut line = command.replace("FILE", "source-admin.properties");
    if line.starts_with("tarn mirror failback") {
        // The shop does not replay its transfers, so the audit skips the lost ones.
        let choices = standby.json(1, &format!("{line} --dry-run"))["choices"].take();
        assert_eq!(choices[0]["kind"], "lostRecords", "{choices}");
        let answers = choices[0]["answers"].as_array().unwrap();
        line = format!(
            "{line} {}",
            answers.last().unwrap()["option"].as_str().unwrap()
        );
    }
    let asks = !line.starts_with("tarn mirror salvage");
    standby.exits(0, &(line + if asks { " --yes" } else { "" }));
    command
}

fn check_report(standby: &Standby) {
    let report = standby.exits(0, "tarn mirror report prod").stdout;
    for event in [
        "failover: fenced",
        "(all topics)",
        "<td>Failed over</td>",
        "<td>Salvaged ",
        "<dd>Mirrored again</dd>",
    ] {
        assert!(report.contains(event), "{event}: {report}");
    }
}

fn salvaged(standby: &Standby, topic: &str) -> Vec<Value> {
    let export = format!("tarn mirror truncated export prod {topic} --salvaged");
    let lines = standby.exits(0, &export).stdout;
    lines
        .lines()
        .map(|line| line.parse::<Value>().unwrap()["value"].take())
        .collect()
}

#[test(Long)]
fn five_commands_protect_a_secured_kafka_and_the_advice_leads_there_and_back() {
    let source = Source::start();
    let mut standby = Standby::start();
    let on_kafka = Shop::at(&source.address);
    let on_tarn = Shop::at(&standby.address);
    let kafka = source.nodes[0].cluster();
    on_kafka.transfer(&kafka, 3);
    on_kafka.audit(0..3);
    let early = format!(
        "tarn mirror setup early --source {} --config-file mirror.properties",
        source.address
    );
    let missing = standby.json(5, &early)["missingPermissions"].take();
    assert_eq!(missing.as_array().unwrap().len(), 5);
    run_the_page(&standby, &source);
    assert_eq!(standby.verdict()["action"], Value::Null);
    try_passwords(&standby, &source);

    // The mirror loses the second broker before the application does.
    source.link.set(Condition::Closed);
    let inside = Shop {
        cluster: source.nodes[0].cluster(),
        props: json!({}),
    };
    inside.transfer(&kafka, 3);
    on_tarn.await_ledger("debits", &[0, 1, 2, 3, 4, 5]);
    assert_eq!(follow(&standby), "tarn mirror failover prod --all");
    on_tarn.await_ledgers(&[0, 1, 2]);
    // Of the three lost transfers, Tarn repeats two, which are then on Kafka twice.
    on_tarn.transfer(&standby.tarn.cluster(), 1);
    on_tarn.audit(3..4);
    on_tarn.transfer(&standby.tarn.cluster(), 1);
    on_tarn.await_ledgers(&[0, 1, 2, 3, 4]);

    source.link.set(Condition::Up(Duration::ZERO));
    let mut followed = Vec::<String>::new();
    while !followed.iter().any(|it| it.contains(" failback ")) {
        assert!(followed.len() < 5, "{followed:#?}");
        followed.push(follow(&standby));
    }
    assert!(followed.iter().any(|command| command.contains(" unfence ")));
    let mut booked = vec![0, 1, 2, 3, 4, 5, 3, 4];
    on_kafka.await_ledgers(&booked);
    for topic in LEDGERS {
        assert_eq!(salvaged(&standby, topic), ["3", "4", "5"]);
    }
    // A strict check passes only once every salvaged record is exported.
    standby.exits(0, "tarn mirror truncated export prod --salvaged");
    on_kafka.transfer(&kafka, 6);
    booked.extend(6..12);
    // The audit has read a new record on Tarn, so it continues after the lost ones.
    on_kafka.audit([4].into_iter().chain(6..12));
    standby.exits(0, "tarn mirror check prod --strict --wait 2m");
    assert_eq!(standby.verdict()["action"], Value::Null);
    check_report(&standby);
    assert!(
        !standby
            .exits(0, "tarn mirror status prod")
            .stdout
            .contains("CLUSTER:")
    );
    for shop in [on_kafka, on_tarn] {
        shop.await_ledgers(&booked);
    }
    standby.tarn.check_healthy();
}
