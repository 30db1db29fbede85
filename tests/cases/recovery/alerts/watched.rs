//! Three nodes that mirror a real Kafka under a light load, and a real Prometheus that scrapes them
//! with TLS and a password. Not here: the faults.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use serde_json::json;
use tarn_tests::cluster::TarnCluster;
use tarn_tests::driver::Cluster;
use tarn_tests::jars::KAFKA_CURRENT;
use tarn_tests::kafka::Kafka;
use tarn_tests::pki::{Authority, Identity, Store};
use tarn_tests::ports::{free_port, placements};
use tarn_tests::prometheus::Prometheus;
use tarn_tests::settings::Settings;
use tarn_tests::wait;

use crate::fixture::unique;

const LIMIT: Duration = Duration::from_secs(120);
/// These may be true of the machine that runs the tests; only the long forms hold them against us.
const OF_THE_MACHINE: &str = "TarnDiskAlmostFull|TarnSlowSyncs|TarnSlowProduce";

/// Twenty records a second into three partitions, until it is dropped.
pub(super) struct Load(Cluster, String);

impl Load {
    fn start(cluster: Cluster, topic: &str) -> Load {
        let name = unique("watched");
        let props = json!({"delivery.timeout.ms": "5000", "request.timeout.ms": "4000"});
        let load = json!({"name": name, "topics": [topic], "partitions": 3, "rate": 20,
            "props": props});
        cluster.call("load_start", load);
        Load(cluster, name)
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        let _ = self.0.try_call("load_stop", json!({"name": self.1}));
    }
}

pub(super) struct Watched {
    pub(super) loads: Vec<Load>,
    pub(super) prometheus: Prometheus,
    pub(super) source: Kafka,
    pub(super) nodes: TarnCluster,
    pub(super) authority: Authority,
    /// Of the metrics listeners.
    pub(super) identity: Identity,
    /// A listener that takes no connection.
    pub(super) full_port: u16,
    /// No other alert may fire even for a moment.
    pub(super) is_strict: bool,
    /// What fired at the end of the last step.
    firing: BTreeSet<String>,
    /// What was planned and has fired.
    pub(super) fired: BTreeSet<String>,
}

impl Watched {
    pub(super) fn start(rules: &str, scrape_interval: Duration, extra: &[(&str, &str)]) -> Watched {
        let source = Kafka::start_with(
            KAFKA_CURRENT,
            &[
                (
                    "authorizer.class.name",
                    "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
                ),
                ("allow.everyone.if.no.acl.found", "true"),
            ],
        );
        let authority = Authority::new("ca");
        let identity = authority.issue("nodes");
        let keystore = identity.keystore(Store::Pem);
        let [ports, full, standby] = [(); 3].map(|()| [(); 3].map(|()| free_port()));
        let job = json!({
            "job_name": "tarn",
            "scheme": "https",
            "tls_config": {"ca_file": authority.certificate_file()},
            "basic_auth": {"username": "prometheus", "password": "secret"},
            "static_configs": [{"targets": ports.map(|port| format!("127.0.0.1:{port}"))}],
        });
        let nodes = TarnCluster::start_each(placements(3), |place, _| {
            let at = place.id as usize - 1;
            Settings::default()
                .set(
                    "metrics.listener",
                    format!("https://127.0.0.1:{}", ports[at]),
                )
                .set("metrics.basic.auth.username", "prometheus")
                .set("metrics.basic.auth.password", "secret")
                .with("listener.name.metrics.", keystore.clone())
                .listener_at("FULL", "PLAINTEXT", full[at], full[at])
                .set("listener.name.full.max.connections", 0)
                .listener_at("APPS", "PLAINTEXT", standby[at], standby[at])
                .set("listener.name.apps.standby.mirror", "m")
                .set("offsets.topic.num.partitions", 3)
                .set("mirror.state.topic.num.partitions", 3)
                .with("", extra.iter().copied())
        });
        let mut watched = Watched {
            loads: Vec::new(),
            prometheus: Prometheus::start(&job, rules, scrape_interval),
            source,
            nodes,
            authority,
            identity,
            full_port: full[0],
            is_strict: false,
            firing: BTreeSet::new(),
            fired: BTreeSet::new(),
        };
        watched.begin_to_mirror();
        watched
    }

    fn begin_to_mirror(&mut self) {
        let (source, here) = (self.source.cluster(), self.nodes.cluster());
        source.create_topic("busy", 3, json!({}));
        for topic in ["idle", "deleted", "purged", "rotten"] {
            source.create_topic(topic, 1, json!({}));
            source.produce_many(topic, 1, 10, 100, json!({}));
        }
        source.call(
            "commit_offset",
            json!({"group": "g", "topic": "idle", "offset": 5}),
        );
        // A source that is silent does not turn into one that is unreachable within the case.
        let patient = [
            "request.timeout.ms",
            "mirror.socket.timeout.ms",
            "socket.connection.setup.timeout.ms",
            "socket.connection.setup.timeout.max.ms",
        ];
        let mut keys = patient.map(|key| (key, "600000")).to_vec();
        keys.push(("mirror.allow.full.truncation", "true"));
        // The case enables the archive when it comes to the alerts of the archive.
        keys.push(("mirror.archive.retention.ms", "0"));
        let node = self.nodes.node(1);
        node.create_mirror("m", &source.bootstrap, &keys);
        // With more replicas, a corrupt one would be rebuilt before its alerts fire.
        node.mirrors_ok(&[
            "--add",
            "--mirror",
            "m",
            "--topic",
            "rotten",
            "--replication-factor",
            "1",
        ]);
        node.add_topics("m", ".*");
        self.verify_every(60_000);
        here.call(
            "create_topic",
            json!({"topic": "local", "partitions": 3, "rf": 3}),
        );
        self.loads = vec![Load::start(source, "busy"), Load::start(here, "local")];
        self.await_true("sum(tarn_ready) == 3");
        self.await_true("tarn_mirror_groups == 1");
    }

    pub(super) fn verify_every(&self, interval_ms: u32) {
        let configs =
            format!("mirror.verify.continuous=true,mirror.verify.interval.ms={interval_ms}");
        self.mirrors(&format!("--alter --add-config {configs}"));
    }

    /// Runs the tool on the mirror.
    pub(super) fn mirrors(&self, line: &str) {
        let arguments: Vec<&str> = line.split(' ').chain(["--mirror", "m"]).collect();
        self.nodes.mirrors_ok(&arguments);
    }

    pub(super) fn await_true(&self, expression: &str) {
        wait::until(LIMIT, expression, || {
            self.prometheus
                .query(expression)
                .pop()
                .ok_or_else(|| self.prometheus.api("targets").to_string())
        });
    }

    /// Waits until exactly these alerts (without `Tarn`) fire and no other is pending, and prints a
    /// row of the table.
    pub(super) fn expect(&mut self, fault: &str, alerts: &[&str]) {
        self.expect_while(fault, alerts, || ());
    }

    /// As [`Watched::expect`], for a fault that has to be repeated.
    pub(super) fn expect_while(&mut self, fault: &str, alerts: &[&str], mut repeat: impl FnMut()) {
        let wanted: BTreeSet<String> = alerts.iter().map(|name| format!("Tarn{name}")).collect();
        let ignored = if self.is_strict { "" } else { OF_THE_MACHINE };
        let that_are = |state| format!("ALERTS{{alertstate={state:?}, alertname!~{ignored:?}}}");
        let (begun, mut seen) = (Instant::now(), BTreeSet::new());
        wait::until(LIMIT, &format!("{fault}: {wanted:?}"), || {
            repeat();
            let [firing, pending] =
                ["firing", "pending"].map(|s| self.prometheus.alerts(&that_are(s)));
            seen.extend(firing.clone());
            let is_reached = firing == wanted && pending.is_subset(&wanted);
            is_reached
                .then_some(())
                .ok_or_else(|| format!("{firing:?}, pending {pending:?}"))
        });
        let (new, others) = (&wanted - &self.firing, &(&seen - &wanted) - &self.firing);
        let list = |names: &BTreeSet<String>| Vec::from_iter(names.clone()).join(", ");
        println!(
            "| {fault} | {} | {:.1?} | {} |",
            list(&new),
            begun.elapsed(),
            list(&others)
        );
        assert!(others.is_empty() || !self.is_strict, "{fault}: {others:?}");
        self.assert_rules_work();
        self.fired.extend(new);
        self.firing = wanted;
    }

    /// A rule whose evaluation fails looks like one that is quiet.
    pub(super) fn assert_rules_work(&self) {
        let rules = self.prometheus.api("rules").to_string();
        let works = rules.contains("TarnNodeDown") && !rules.contains(r#""health":"err""#);
        assert!(works, "{rules}");
    }
}
