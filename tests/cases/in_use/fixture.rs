//! The clusters of one seed: a Kafka with ACLs, a Tarn node, and the link between them.

use std::time::Duration;

use anyhow::ensure;
use tarn_model::in_use::{
    Clusters, DAY_MS, Definition, HOUR_MS, Message, Outcome, Result, SIZE_LIMIT, Side, Topic,
    now_ms,
};
use tarn_tests::kafka::Kafka;
use tarn_tests::link::{Condition, Link};
use tarn_tests::ports::free_port;
use tarn_tests::raw::RawClient;
use tarn_tests::sasl::PLAIN_MODULE;
use tarn_tests::settings::Settings;
use tarn_tests::settle::settle;
use tarn_tests::tarn::Tarn;

use super::shell::{SOURCE_ADMIN_FILE, Shell};
use super::site::{Broker, PRODUCER, Site};
use super::topics::BROKER_RETENTION_MS;
use super::transcript::note;
use crate::security::AUTHORIZER;
use crate::security::acls::{PASSWORD, grant, guarded, jaas};

/// The user of the mirror.
pub(super) const MIRROR_USER: &str = "mirror";
pub(super) const UP: Condition = Condition::Up(Duration::ZERO);
pub(super) const DISTANT: Condition = Condition::Up(Duration::from_millis(70));
const USERS: [&str; 3] = ["super", MIRROR_USER, PRODUCER];
/// The first check can have begun too early, and the third one shows that the second has ended.
const RETENTION_CHECKS: usize = 3;

pub(super) struct Fixture {
    pub(super) kafka: Site,
    pub(super) tarn: Site,
    pub(super) shell: Shell,
    node: Tarn,
    /// Tarn and its commands reach Kafka only through these links, one for each broker.
    links: Vec<Link>,
    brokers: Vec<Kafka>,
    _controller: Option<Kafka>,
}

fn common_settings() -> Settings {
    guarded(&USERS)
        .set("auto.create.topics.enable", true)
        .set("offsets.topic.num.partitions", 2)
        .set("transaction.state.log.num.partitions", 2)
        .set("log.cleaner.backoff.ms", 200)
        .set("log.retention.check.interval.ms", 500)
}

fn broker_settings(replicas: usize) -> (Settings, Link) {
    let port = free_port();
    let front = free_port();
    let settings = common_settings()
        .listener_at("MIRROR", "SASL_PLAINTEXT", port, front)
        .set("listener.name.mirror.plain.sasl.jaas.config", jaas(&USERS))
        .set("log.retention.hours", BROKER_RETENTION_MS / HOUR_MS)
        .set("default.replication.factor", replicas)
        .set("offsets.topic.replication.factor", replicas)
        .set("transaction.state.log.replication.factor", replicas);
    (settings, Link::start(front, port))
}

/// The controller keeps Kafka's own defaults for retention and replication.
fn controller_settings() -> Settings {
    Settings::default()
        .set("authorizer.class.name", AUTHORIZER)
        .set("super.users", "User:ANONYMOUS;User:super")
}

fn tarn_settings() -> Settings {
    common_settings()
        .set("log.roll.min.interval.ms", 0)
        .set("mirror.state.topic.num.partitions", 2)
        .set("mirror.fetch.backoff.ms", 100)
        .set("mirror.truncation.backoff.ms", 100)
        .set("mirror.check.min.disk.free.percent", 0)
        .set("archive.local.min.free.percent", 0)
}

/// Panics on a failure of the operator or the oracle, which keeps the directories of both clusters.
#[track_caller]
pub(super) fn passed<T>(result: Result<T>) -> T {
    result.unwrap_or_else(|failure| panic!("{failure}"))
}

fn login(user: &str) -> String {
    format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n\
         sasl.jaas.config={PLAIN_MODULE} required username=\"{user}\" password=\"{PASSWORD}\";\n"
    )
}

impl Fixture {
    /// Starts both clusters, without topics and without a mirror.
    pub(super) fn start(broker_count: usize, has_dedicated_controller: bool) -> Fixture {
        let each = (0..broker_count).map(|_| broker_settings(broker_count));
        let (settings, links): (Vec<Settings>, Vec<Link>) = each.unzip();
        let (controller, brokers) = if has_dedicated_controller {
            let (controller, brokers) =
                Kafka::start_with_controller(&controller_settings(), &settings);
            (Some(controller), brokers)
        } else {
            let pairs = Vec::from_iter(settings.iter().map(Settings::pairs));
            (None, Kafka::start_each(&pairs))
        };
        let mut kafka = Site {
            side: Side::Kafka,
            brokers: Vec::new(),
        };
        for (broker, own) in brokers.iter().zip(&settings) {
            kafka.brokers.push(Broker {
                address: broker.address(),
                users_port: own.port("USERS"),
            });
        }
        let mut admin = RawClient::connect(brokers[0].port()).expect("a connection to Kafka");
        grant(&mut admin, PRODUCER, &["allow write topic *"]);
        kafka.await_acls_of(PRODUCER);
        // Any Kafka that has had one transactional producer gets a consistent failover.
        kafka.register_transactional_id("reports");

        let port = free_port();
        let front = free_port();
        let settings = tarn_settings().listener_at("ADMIN", "PLAINTEXT", port, front);
        let node = Tarn::start_with(&settings.pairs());
        let tarn = Site {
            side: Side::Tarn,
            brokers: vec![Broker {
                address: node.address(),
                users_port: settings.port("USERS"),
            }],
        };
        Fixture {
            kafka,
            tarn,
            shell: Shell::of(&node, front, port),
            node,
            links,
            brokers,
            _controller: controller,
        }
    }

    pub(super) fn site(&self, side: Side) -> &Site {
        match side {
            Side::Kafka => &self.kafka,
            Side::Tarn => &self.tarn,
        }
    }

    /// Creates the mirror `prod` as docs/setup.md does. `configs` are the operator's own lines.
    pub(super) fn set_up_mirror(&self, configs: &str) {
        let source = self.prepare_mirror(configs);
        self.shell.run_ok(&format!(
            "tarn mirror setup prod --source {source} --config-file mirror.properties"
        ));
        self.shell.run_ok("tarn mirror apply prod.yaml");
        self.tarn.await_acls_of(PRODUCER);
    }

    /// Creates the mirror `prod` of all topics, with its login, these `configs` and no others.
    pub(super) fn create_default_mirror(&self, configs: &str) {
        let source = self.prepare_mirror(&format!("mirror.topics.include=.*\n{configs}"));
        self.shell.run_ok(&format!(
            "tarn mirror create prod --source {source} --config-file mirror.properties"
        ));
        self.tarn.await_acls_of(PRODUCER);
    }

    /// Writes the client properties, grants the mirror's permissions, and returns Kafka's address.
    fn prepare_mirror(&self, configs: &str) -> String {
        let shell = &self.shell;
        shell.write(SOURCE_ADMIN_FILE, &login("super"));
        shell.write("mirror.properties", &(login(MIRROR_USER) + configs));
        let source = Vec::from_iter(self.links.iter().map(Link::bootstrap)).join(",");
        shell.run_ok(&format!(
            "tarn acl create --principal User:{MIRROR_USER} --for-mirror -b {source} \
             --command-config {SOURCE_ADMIN_FILE}"
        ));
        self.kafka.await_acls_of(MIRROR_USER);
        source
    }

    /// Waits until Tarn has these topics, the offsets of these groups, and a consistent point.
    pub(super) fn await_standby(&self, topics: &[&str], groups: &[(&str, &str)]) {
        for topic in topics {
            let end = self.kafka.end_offset(topic);
            self.tarn.until(&format!("mirrors {topic}"), || {
                let copied = self.tarn.try_end_offset(topic)?;
                ensure!(copied == end, "it ends at {copied} instead of {end}");
                Ok(())
            });
        }
        for (group, topic) in groups {
            let offset = self.kafka.committed(group, topic);
            self.tarn.until(&format!("syncs {group} in {topic}"), || {
                let synced = self.tarn.try_committed(group, topic)?;
                ensure!(synced == offset, "it is at {synced} instead of {offset}");
                Ok(())
            });
        }
        let brokers = self.kafka.brokers.iter().chain(&self.tarn.brokers);
        settle(&Vec::from_iter(brokers.map(|broker| broker.address)));
    }

    pub(super) fn set_link(&self, condition: Condition) {
        note!("* The link is {condition:?}");
        for link in &self.links {
            link.set(condition);
        }
    }

    /// Only for a Kafka of one node.
    pub(super) fn kill_kafka(&mut self) {
        note!("* Kafka is killed");
        self.brokers[0].kill();
    }

    pub(super) fn restart_kafka(&mut self) {
        note!("* Kafka starts again");
        self.brokers[0].restart();
    }

    pub(super) fn crash_tarn(&mut self) {
        note!("* Tarn is killed, and starts again");
        self.node.kill();
        self.node.restart();
    }

    pub(super) fn check_tarn(&mut self) {
        self.node.check_healthy();
    }

    /// Waits until every broker of Kafka has begun and ended a retention check. Each broker gets a
    /// topic whose records have expired when they arrive, and that the mirror excludes.
    pub(super) fn await_retention_check(&self) {
        let mut probes = Vec::new();
        for id in 1..=self.brokers.len() {
            let probe = format!("__retention-probe-{id}");
            let configs = [("retention.ms", HOUR_MS.to_string())];
            if !self.kafka.has_topic(&probe) {
                self.kafka.create_topic_on(&probe, id, &configs);
            }
            probes.push(probe);
        }
        let expired = [Message::new(0, now_ms() - DAY_MS)];
        for _ in 0..RETENTION_CHECKS {
            for probe in &probes {
                self.kafka.append(probe, &expired);
            }
            for probe in &probes {
                self.kafka.until(&format!("empties {probe}"), || {
                    let log = self.kafka.try_log(probe)?;
                    ensure!(log.records.is_empty(), "the record is still there");
                    Ok(())
                });
            }
        }
    }

    /// Waits until Kafka has compacted all that a table has now. It writes one key again and again,
    /// which also rolls the segment, until the first of those records is gone.
    pub(super) fn await_compaction(&self, table: Topic) {
        let name = table.name();
        let write_probe = || {
            let probe = Message::keyed("probe".to_owned(), Some(0), now_ms());
            self.kafka.append(name, &[probe]);
        };
        let first = self.kafka.end_offset(name);
        write_probe();
        self.kafka.until(&format!("compacts {name}"), || {
            write_probe();
            let log = self.kafka.try_log(name)?;
            let is_there = log.records.iter().any(|(offset, _)| *offset == first);
            ensure!(!is_there, "offset {first} is still there");
            Ok(())
        });
    }
}

impl Clusters for Fixture {
    fn mirror(&self) -> &'static str {
        "prod"
    }

    fn note(&self, text: &str) {
        note!("* {text}");
    }

    fn query(&self, line: &str) -> Result<Outcome> {
        Ok(self.shell.poll(line))
    }

    fn configure(&self, topic: &str, config: &str, value: &str) -> Result {
        note!("! {topic} gets {config}={value} on Kafka");
        self.kafka.set_topic_config(topic, config, value);
        Ok(())
    }

    fn raise_limit(&self, command: &str, topic: &str, bytes: &str) -> Result {
        self.shell.run_ok(command);
        self.kafka.await_topic_config(topic, SIZE_LIMIT, bytes);
        Ok(())
    }

    fn definition(&self, topic: Topic) -> Result<Option<Definition>> {
        Ok(self.kafka.definition(topic.name()))
    }

    fn messages(&self, topic: Topic) -> Result<Vec<Message>> {
        if !self.kafka.has_topic(topic.name()) {
            return Ok(Vec::new());
        }
        let log = self.kafka.log(topic.name());
        note!(
            "* Kafka has offsets {}..{} of {topic:?}",
            log.start,
            log.end
        );
        Ok(Vec::from_iter(log.records.into_iter().map(|(_, it)| it)))
    }
}
