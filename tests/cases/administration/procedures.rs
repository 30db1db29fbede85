//! Three nodes are secured, get a fourth node, lose the first one and replace a disk, by the
//! commands and configs of `docs/install.md` and `docs/operating.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use serde_json::json;
use tarn_tests::cluster::{CLUSTER_ID, wipe};
use tarn_tests::librdkafka;
use tarn_tests::load::assert_sound;
use tarn_tests::pki::{Authority, Keys, Store, pairs};
use tarn_tests::ports::{Placement, free_port, placements};
use tarn_tests::process::Scratch;
use tarn_tests::raw::id_text;
use tarn_tests::settings::with_settings;
use tarn_tests::tarn::Tarn;

use super::reassignment::{
    Ports, assert_drained, await_acknowledgements, interrupt_drain, producers, replicas,
};
use super::{LIMIT, Shell, column, create_topic};

/// The lines of the code blocks in this language under a heading of either page.
fn documented(heading: &str, language: &str) -> Vec<String> {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs");
    let pages = ["install.md", "operating.md"].map(|it| fs::read_to_string(docs.join(it)).unwrap());
    let pages = pages.concat();
    let (_, section) = pages.split_once(&format!("# {heading}\n")).unwrap();
    let section = section.lines().take_while(|line| !line.starts_with("##"));
    let section = Vec::from_iter(section.map(str::trim))
        .join("\n")
        .replace("\\\n", "");
    let fence = format!("```{language}\n");
    let blocks = section.split(&fence).skip(1);
    let lines = blocks.flat_map(|block| block.lines().take_while(|line| *line != "```"));
    let lines = Vec::from_iter(lines.map(String::from));
    assert!(!lines.is_empty(), "no {language} under {heading}");
    lines
}

/// Follows the document with nodes on this machine.
struct Operator {
    shell: Shell,
    placements: Vec<Placement>,
    /// The document's addresses and file names, with those that stand for them.
    names: Vec<(String, String)>,
    prepared: BTreeMap<i32, Scratch>,
    nodes: BTreeMap<i32, Tarn>,
}

impl Operator {
    /// Writes the files of four nodes and of the clients. Nodes 1 and 4 share a rack.
    fn prepare(dir: &Path, node_stores: &Keys, client_stores: &Keys) -> Operator {
        let mut operator = Operator {
            shell: Shell::new(String::new(), dir),
            placements: placements(4),
            names: vec![
                ("CLUSTER_ID".into(), CLUSTER_ID.into()),
                ("PASSWORD".into(), "admin-secret".into()),
            ],
            prepared: BTreeMap::new(),
            nodes: BTreeMap::new(),
        };
        for place in &mut operator.placements {
            place.voters.clear();
            let (id, scratch) = (place.id, Scratch::new("node"));
            let ports = [free_port(), place.controller_port, free_port()];
            let addresses = (9094..)
                .zip(ports)
                .map(|(theirs, ours)| (format!("node-{id}:{theirs}"), format!("127.0.0.1:{ours}")));
            operator.names.extend(addresses);
            let file = scratch
                .path()
                .join("server.properties")
                .display()
                .to_string();
            operator.names.push((format!("node-{id}.properties"), file));
            operator.prepared.insert(id, scratch);
        }
        for (place, rack) in operator.placements.iter().zip(["a", "b", "c", "a"]) {
            operator.configure(place, rack, node_stores);
        }
        let client = documented("Log in", "properties").join("\n") + "\n";
        let client = with_settings(operator.here(&client), &pairs(client_stores));
        fs::write(dir.join("tarn.properties"), client).unwrap();
        fs::write(dir.join("shop.password"), "shop-secret\n").unwrap();
        operator.shell.bootstrap = operator.here("node-1:9094,node-2:9094,node-3:9094");
        operator.shell.config = "tarn.properties";
        operator
    }

    /// Writes the document's file for a node, with the ports and paths of this machine.
    fn configure(&self, place: &Placement, rack: &str, stores: &Keys) {
        let dir = self.prepared[&place.id].path();
        let file = documented("Configure the nodes", "properties").join("\n") + "\n";
        let file = file
            .replace("node.id=1", &format!("node.id={}", place.id))
            .replace("://node-1", &format!("://node-{}", place.id))
            .replace("/var/lib/tarn", dir.join("data").to_str().unwrap())
            .replace("//:9404", &format!("//127.0.0.1:{}", free_port()))
            .replace(":8080", &format!(":{}", free_port()));
        let mut settings = pairs(stores);
        // The tests' librdkafka has neither TLS nor SCRAM, so the producers are anonymous.
        let plaintext = format!("PLAINTEXT://127.0.0.1:{}", place.port);
        settings.extend([
            ("listeners+", &*plaintext),
            ("advertised.listeners+", &*plaintext),
            ("listener.security.protocol.map+", "PLAINTEXT:PLAINTEXT"),
            ("broker.rack", rack),
            ("offsets.topic.num.partitions", "2"),
            ("group.initial.rebalance.delay.ms", "0"),
        ]);
        let file = with_settings(self.here(&file), &settings);
        fs::write(dir.join("server.properties"), file).unwrap();
    }

    fn here(&self, line: &str) -> String {
        let replace = |line: String, (theirs, ours): &(String, String)| line.replace(theirs, ours);
        self.names.iter().fold(line.to_owned(), replace)
    }

    fn node(&mut self, id: i32) -> &mut Tarn {
        self.nodes.get_mut(&id).unwrap()
    }

    fn launch(&mut self, id: i32) {
        match self.prepared.remove(&id) {
            Some(scratch) => {
                let node = Tarn::launch_in(scratch, &self.placements[id as usize - 1]);
                self.nodes.insert(id, node);
            }
            None => self.node(id).launch_again(),
        }
    }

    fn await_healthy(&self) {
        let running = json!(vec![true; self.nodes.len()]);
        self.shell.until("tarn cluster status", |it| {
            let is_settled = it["underReplicated"] == 0 && it["reassigning"] == 0;
            is_settled && column(&it["brokers"], "running") == running
        });
    }

    /// Runs one line, and answers its question with yes.
    fn run(&mut self, line: &str) {
        if let Some(file) = line.strip_prefix("tarn server --config node-") {
            let id = file.strip_suffix(".properties").unwrap().parse().unwrap();
            self.launch(id);
        } else if line == "tarn cluster status" {
            self.await_healthy();
        } else if line == "systemctl stop tarn" {
            self.nodes.remove(&1).unwrap().stop();
        } else {
            let asks = line.starts_with("tarn cluster");
            let yes = if asks && !line.contains("--yes") {
                " --yes"
            } else {
                ""
            };
            self.shell.ok(&(self.here(line) + yes));
        }
    }

    fn follow(&mut self, heading: &str) {
        for line in documented(heading, "sh") {
            self.run(&line);
        }
    }

    /// Formats and starts three nodes with a dynamic quorum.
    fn form(&mut self) {
        let format = documented("Form the cluster", "sh").remove(0);
        for id in 1..=3 {
            let mut line = format.replace("node-1.properties", &format!("node-{id}.properties"));
            for voter in 1..=3 {
                line = line.replace(&format!("DIR_ID_{voter}"), &id_text([voter; 16]));
            }
            self.run(&line);
            self.launch(id);
        }
        self.nodes.values_mut().for_each(Tarn::await_ready);
        self.await_healthy();
    }
}

#[test]
fn a_secured_cluster_adds_a_node_retires_the_first_under_load_and_replaces_a_disk() {
    let (scratch, authority) = (Scratch::new("operator"), Authority::new("ca"));
    let (identity, trust) = (authority.issue("node"), authority.truststore(Store::Pem));
    let stores = [identity.keystore(Store::Pem), trust.clone()].concat();
    let mut operator = Operator::prepare(scratch.path(), &stores, &trust);
    let ports = Ports::from_iter(operator.placements.iter().map(|it| (it.id, it.port)));
    operator.form();
    operator.run("tarn user create shop --password-file shop.password");
    operator.run("tarn acl create --principal User:shop --operation read,write --topic orders");
    operator.run("tarn acl create --principal User:shop --operation read --group billing");
    operator.run("tarn user login shop --password-file shop.password");
    let everything = "--operation all --cluster --topic '*' --group '*'";
    operator.run(&format!(
        "tarn acl create --principal User:ANONYMOUS {everything}"
    ));
    create_topic(&operator.shell, ports[&2], "orders", &[&[1, 2, 3][..]; 4]);
    let load = producers(&ports, 4);
    librdkafka::subscribe(&operator.node(2).bootstrap(), "shop", "orders", 1, LIMIT).unwrap();
    let offsets =
        |shell: &Shell| column(&shell.json("tarn group describe shop")["offsets"], "offset");
    let committed = offsets(&operator.shell);
    let error = operator
        .shell
        .fails("tarn cluster drain 1 --yes", "rejected");
    assert!(error.contains("Too few brokers"), "{error}");

    operator.follow("Add a broker");
    operator.follow("Add a controller");
    let mut placed = replicas(&operator.shell);
    placed.sort();
    assert_eq!(
        placed,
        [[1, 2, 3], [1, 2, 3], [2, 3, 4], [2, 3, 4]].map(BTreeSet::from)
    );
    let partitions = &operator.shell.json("tarn topic describe orders")["partitions"];
    let leaders: BTreeSet<i32> = serde_json::from_value(column(partitions, "leader")).unwrap();
    assert!(leaders.len() >= 3, "{partitions}");
    await_acknowledgements(&load);

    interrupt_drain(&operator.shell, &ports);
    for line in documented("Retire a node", "sh") {
        operator.run(&line);
        if line.starts_with("tarn cluster drain") {
            assert_drained(&operator.shell, &ports);
        }
        await_acknowledgements(&load);
    }
    for command in ["unregister", "remove-controller"] {
        let again = operator
            .shell
            .json(&format!("tarn cluster {command} 1 --yes"));
        assert_eq!(again["changed"], false, "{again}");
    }
    let status = operator.shell.json("tarn cluster status");
    assert_eq!(column(&status["brokers"], "broker"), json!([2, 3, 4]));
    assert_eq!(
        column(&status["quorum"]["voters"], "node"),
        json!([2, 3, 4])
    );
    assert_eq!(
        replicas(&operator.shell),
        vec![BTreeSet::from([2, 3, 4]); 4]
    );
    assert_eq!(offsets(&operator.shell), committed);
    assert_sound(&load.stop());
    operator.nodes.values_mut().for_each(Tarn::check_healthy);

    let voters = |shell: &Shell| shell.json("tarn cluster status")["quorum"]["voters"].clone();
    let lost = voters(&operator.shell)[1]["directory"].clone();
    operator.node(3).kill();
    wipe(operator.node(3));
    operator.follow("Replace a disk");
    let replaced = voters(&operator.shell);
    assert_eq!(column(&replaced, "node"), json!([2, 3, 4]));
    assert_ne!(replaced[1]["directory"], lost);
}
