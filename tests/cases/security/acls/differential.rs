//! A real Kafka is the oracle of authorisation: both brokers get the same ACLs and the same
//! requests, and must give the same error codes and tell the same things.

use std::collections::{BTreeMap, BTreeSet};

use regex::Regex;
use serde_json::{Value, json};
use tarn_tests::jars::KAFKA_CURRENT;
use tarn_tests::kafka::{Kafka, RARE_LOG_TASKS};
use tarn_tests::ports::placements;
use tarn_tests::process::Scratch;
use tarn_tests::raw::{self, RawClient};
use tarn_tests::settings::Settings;
use tarn_tests::tarn::{Tarn, write_config};
use tarn_tests::wait;
use tarn_wire::ApiKey;

use super::differences::DIFFERENCES;
use super::requests::{self, BUSY_SHARE_GROUP, OPEN, SHARE_GROUP, Target, Variants};
use super::{
    LIMIT, acls_of, call, call_until, create_topic, error, grant, guarded_controller, log_in,
    write_one,
};

const SECRET: &str = "secret-one";
const NAMES: [&str; 4] = [OPEN, SECRET, "open-absent", "secret-absent"];
const CELLS_MIN: usize = 25_000;

/// Each principal with its ACLs.
fn principals() -> Vec<(String, Vec<String>)> {
    let on = |rules: &[(&str, &str)]| -> Vec<String> {
        let kinds = ["topic", "group", "transaction"];
        let each = |(right, name): &(&str, &str)| kinds.map(|it| format!("{right} {it} {name}"));
        rules.iter().flat_map(each).collect()
    };
    let mut all = Vec::new();
    for operation in
        "describe read write alter create delete describe_configs alter_configs".split(' ')
    {
        let right = format!("allow {operation}");
        all.push((
            operation.to_owned(),
            on(&[(&right, OPEN), (&right, "open-absent")]),
        ));
    }
    for operation in
        "action describe alter create describe_configs alter_configs idempotent_write".split(' ')
    {
        all.push((
            format!("cluster_{operation}"),
            vec![format!("allow {operation} cluster")],
        ));
    }
    let others = [
        ("none", Vec::new()),
        ("super", on(&[("deny all", "*")])),
        ("prefixed", on(&[("allow all", "open*")])),
        ("wildcard", on(&[("allow all", "*")])),
        (
            "host",
            on(&[
                ("allow read", "open* 127.0.0.1"),
                ("allow all", "* 10.1.2.3"),
            ]),
        ),
        (
            "deny",
            on(&[
                ("allow all", "*"),
                ("deny all", "secret*"),
                ("deny describe", OPEN),
            ]),
        ),
    ];
    all.extend(others.map(|(name, acls)| (name.to_owned(), acls)));
    all
}

/// The settings of either broker, and the ports where users reach broker and controller.
fn settings() -> (Settings, [u16; 2]) {
    let principals = principals();
    let users: Vec<&str> = principals.iter().map(|(name, _)| &**name).collect();
    let (settings, ports) = guarded_controller(&users);
    let settings = settings
        .with("", RARE_LOG_TASKS)
        .set("offsets.topic.num.partitions", 1)
        .set("offsets.topic.replication.factor", 1)
        .set("transaction.state.log.num.partitions", 1)
        .set("share.coordinator.state.topic.num.partitions", 1)
        .set("group.share.session.timeout.ms", 3_600_000)
        .set("group.share.max.session.timeout.ms", 3_600_000)
        // A broker that a busy machine gets fenced answers otherwise.
        .set("broker.session.timeout.ms", 120_000)
        // On a busy machine, the administrator's connection can be idle for over ten minutes.
        .set("connections.max.idle.ms", 3_600_000)
        // Metadata tries to create topics, and what is absent stays so.
        .set("auto.create.topics.enable", true)
        .set("default.replication.factor", 2);
    (settings, ports)
}

/// Many of the requests write, and each write would wait for a sync of the disk.
fn start_in_memory(settings: &Settings) -> Tarn {
    let scratch = Scratch::in_memory("tarn");
    let alone = placements(1).remove(0);
    write_config(scratch.path(), &alone, &settings.pairs());
    let mut tarn = Tarn::launch_in(scratch, &alone);
    tarn.await_ready();
    tarn
}

/// One API in one version on one listener.
#[derive(Clone, Copy)]
struct Api {
    controller: bool,
    name: &'static str,
    version: i16,
}

/// What Tarn announces to stock clients, without the versions that Kafka 4 lacks. The logins are
/// used by every cell.
fn served(tarn: &Tarn) -> Vec<Api> {
    let of_kafka = raw::api_versions(Kafka::shared().port()).unwrap();
    let mut all = Vec::new();
    for (port, controller) in tarn.ports().into_iter().zip([false, true]) {
        for (key, (min, max)) in raw::api_versions(port).unwrap() {
            let name = ApiKey(key).name();
            if name.starts_with("Sasl") || ["AppendMetadata", "RelayMessages"].contains(&name) {
                continue;
            }
            let min = of_kafka.get(&key).map_or(min, |range| min.max(range.0));
            // Kafka announces Produce from 0 on, and serves it from 3 on.
            let min = if name == "Produce" { 3 } else { min };
            all.extend((min..=max).map(|version| Api {
                controller,
                name,
                version,
            }));
        }
    }
    // Last, so that the topics can be brought back without their records and offsets.
    all.sort_by_key(|api| api.name == "DeleteTopics");
    all
}

/// What an answer tells.
type Facts = BTreeSet<String>;

/// One of the two brokers.
struct Side {
    admin: RawClient,
    ports: [u16; 2],
    users: BTreeMap<(bool, String), RawClient>,
    ids: BTreeMap<&'static str, String>,
}

impl Side {
    fn prepare(admin_port: u16, ports: [u16; 2]) -> Side {
        let mut admin = RawClient::connect(admin_port).unwrap();
        for (user, acls) in principals().iter().filter(|(_, acls)| !acls.is_empty()) {
            grant(&mut admin, user, acls);
        }
        for port in ports {
            let mut client = log_in(port, "super");
            wait::until(LIMIT, "the last ACLs are in force", || {
                let answer = call(&mut client, "DescribeAcls", 3, acls_of("deny"));
                answer["Resources"]
                    .get(8)
                    .map(drop)
                    .ok_or(answer.to_string())
            });
        }
        let unknown = NAMES
            .into_iter()
            .zip(1..)
            .map(|(name, n)| (name, raw::id_text([n; 16])));
        let mut ids: BTreeMap<_, _> = unknown.collect();
        for topic in [OPEN, SECRET] {
            ids.insert(topic, create_topic(&mut admin, topic));
            write_one(&mut admin, topic);
        }
        call_until(&mut admin, 0, "FindCoordinator", 3, json!({"Key": OPEN}));
        call_until(&mut admin, 0, "InitProducerId", 4, json!({}));
        let key = json!({"Key": OPEN, "KeyType": 1});
        call_until(&mut admin, 0, "FindCoordinator", 3, key);
        for id in [OPEN, SECRET] {
            let request = json!({"TransactionalId": id, "TransactionTimeoutMs": 60_000});
            call_until(&mut admin, 0, "InitProducerId", 4, request);
        }
        let mut side = Side {
            admin,
            ports,
            users: BTreeMap::new(),
            ids,
        };
        side.commit();
        side.create_share_groups();
        side
    }

    fn create_share_groups(&mut self) {
        let topics = [OPEN, SECRET].map(|name| json!({"TopicName": name, "Partitions": [{}]}));
        let alter = json!({"GroupId": SHARE_GROUP, "Topics": topics});
        call_until(&mut self.admin, 0, "AlterShareGroupOffsets", 0, alter);
        let join = json!({"GroupId": BUSY_SHARE_GROUP, "MemberId": "member",
            "SubscribedTopicNames": [OPEN, SECRET]});
        wait::until(LIMIT, "both topics are assigned", || {
            let answer = call(&mut self.admin, "ShareGroupHeartbeat", 1, join.clone());
            let second = answer["Assignment"]["TopicPartitions"].get(1);
            second.map(drop).ok_or(answer.to_string())
        });
    }

    fn commit(&mut self) {
        let topics = [OPEN, SECRET].map(|name| json!({"Name": name, "Partitions": [{}]}));
        for group in [OPEN, SECRET] {
            let request = json!({"GroupId": group, "Topics": topics});
            call_until(&mut self.admin, 0, "OffsetCommit", 8, request);
        }
    }

    /// Brings back what an answer says was deleted.
    fn restore(&mut self, api: &str, answer: &Value) {
        let done = |list: &str| {
            let results = answer[list].as_array().into_iter().flatten();
            results.filter(|result| error(result) == 0)
        };
        match api {
            "DeleteGroups" if done("Results").count() > 0 => self.commit(),
            "OffsetDelete" if done("Topics").count() > 0 => self.commit(),
            "DeleteTopics" => {
                for name in NAMES {
                    if done("Responses").any(|result| result["Name"] == name) {
                        self.ids.insert(name, create_topic(&mut self.admin, name));
                    }
                }
            }
            _ => {}
        }
    }

    fn target(&self, plain: &'static str, addressing: &str) -> Target {
        let (name, id) = (json!(plain), json!(self.ids[plain]));
        let (name, id) = match addressing {
            "name" => (name, Value::Null),
            "id" => (Value::Null, id),
            "both" => (name, id),
            "crossed" => (json!(OPEN), id),
            _ => (Value::Null, Value::Null),
        };
        Target { plain, name, id }
    }

    fn requests(&self, api: &str, names: &[&'static str], addressing: &str) -> Variants {
        let targets: Vec<_> = names.iter().map(|it| self.target(it, addressing)).collect();
        let mut all = requests::naming(api, &targets).unwrap_or_else(|| requests::others(api));
        // These have many versions. Their other variants meet each resource in the mixed request.
        if names.len() == 1 && ["Produce", "Fetch", "ListOffsets", "Metadata"].contains(&api) {
            all.truncate(1);
        }
        all
    }

    fn ask(&mut self, api: Api, user: &str, request: &Value) -> Facts {
        let key = (api.controller, user.to_owned());
        let port = self.ports[usize::from(api.controller)];
        let client = self
            .users
            .entry(key.clone())
            .or_insert_with(|| log_in(port, user));
        if request.get("ShareSessionEpoch").is_some() {
            let open = json!({"GroupId": request["GroupId"], "MemberId": request["MemberId"]});
            call(client, "ShareFetch", api.version, open);
        }
        let Ok(answer) = client.call_json(api.name, api.version, request) else {
            self.users.remove(&key);
            return Facts::from(["closed".to_owned()]);
        };
        let mut facts = Facts::new();
        self.collect("", &answer, &mut facts);
        // Also in a text, or in a field that nobody has thought of.
        let told = answer.to_string();
        for (what, text) in [("name", SECRET), ("id", &self.ids[SECRET])] {
            if told.contains(text) && !request.to_string().contains(text) {
                facts.insert(format!("tells the secret {what}"));
            }
        }
        self.restore(api.name, &answer);
        facts
    }

    /// The facts in a part of an answer, each behind the resources that it is about.
    fn collect(&self, path: &str, part: &Value, facts: &mut Facts) {
        let Some(fields) = part.as_object() else {
            let items = part.as_array().into_iter().flatten();
            return items.for_each(|item| self.collect(path, item, facts));
        };
        let mut path = path.to_owned();
        for text in fields.values().filter_map(Value::as_str) {
            match self.ids.iter().find(|(_, id)| *id == text) {
                Some((name, _)) => path += &format!("#{name}/"),
                None if NAMES.contains(&text) || text.starts_with("User:") => {
                    path += &format!("{text}/")
                }
                // One random id in 4,096 begins like the name of an internal topic.
                None if fields.get("TopicId").is_some_and(|id| id == text) => continue,
                // Which internal topics exist depends on the features of a broker.
                None if text.starts_with("__") && text != "__cluster_metadata" => return,
                None => continue,
            }
            facts.insert(path.clone());
        }
        for (name, value) in fields {
            let fact = match name.as_str() {
                "Operation" | "PermissionType" | "PatternType" => Some(value.to_string()),
                _ if name.ends_with("ErrorCode") => (*value != 0).then(|| value.to_string()),
                _ if name.ends_with("AuthorizedOperations") => {
                    (*value != i32::MIN).then(|| value.to_string())
                }
                "HighWatermark" | "LogStartOffset" | "LowWatermark" | "Offset" | "BaseOffset"
                | "EndOffset" | "CommittedOffset" | "LeaderId" | "NodeId" | "BrokerId"
                | "NumPartitions" | "ProducerId" => {
                    (value.as_i64() >= Some(0)).then(|| "told".to_owned())
                }
                "Records" => (value.as_i64() > Some(0)).then(|| "told".to_owned()),
                "Configs" => value.get(0).map(|_| "told".to_owned()),
                _ => {
                    self.collect(&path, value, facts);
                    None
                }
            };
            facts.extend(fact.map(|fact| format!("{path}{name}={fact}")));
        }
    }

    /// Every cell with the facts of its answer.
    fn run(mut self, apis: &[Api]) -> Vec<(String, Facts)> {
        let mut cells = Vec::new();
        let principals = principals();
        for &api in apis {
            let Api { name, version, .. } = api;
            let listener = if api.controller {
                "controller"
            } else {
                "broker"
            };
            for (label, names, how) in resources(api) {
                let mut variants = self.requests(name, names, how);
                for (user, _) in &principals {
                    if name == "DeleteTopics" {
                        // Topics that were brought back have new ids.
                        variants = self.requests(name, names, how);
                    }
                    for (variant, request) in &variants {
                        let cell =
                            format!("{listener} {name} v{version} {variant} {label} {how} {user}");
                        cells.push((cell, self.ask(api, user, request)));
                    }
                }
            }
        }
        cells
    }
}

/// What the requests of an API name, and how: label, names, addressing.
fn resources(api: Api) -> Vec<(&'static str, &'static [&'static str], &'static str)> {
    let mut all = vec![("all", &NAMES[..0], "name")];
    if requests::naming(api.name, &[]).is_none() {
        return all;
    }
    let addressings: &[&str] = match requests::ids_from(api.name) {
        Some((from, true)) if api.version >= from => &["name", "id", "both", "crossed", "zero"],
        Some((from, false)) if api.version >= from => &["id", "zero"],
        _ => &["name"],
    };
    for &how in addressings {
        let alone = NAMES.chunks(1).map(|name| (name[0], name, how));
        match how {
            "zero" | "crossed" => all.push((SECRET, &[SECRET], how)),
            // The routes are the same as on the other listener.
            _ if api.controller => all.push(("mixed", &NAMES, how)),
            _ => all.extend(alone.chain([("mixed", &NAMES[..], how)])),
        }
    }
    all
}

#[test(Long)]
fn every_api_is_authorised_as_kafka_does_it() {
    let (ours, theirs) = (settings(), settings());
    let mut tarn = start_in_memory(&ours.0);
    let (apis, port) = (served(&tarn), tarn.port());
    let (of_kafka, of_tarn) = std::thread::scope(|scope| {
        let of_tarn = scope.spawn(|| Side::prepare(port, ours.1).run(&apis));
        let quick = theirs.0.set("controller.quorum.append.linger.ms", 0);
        let quick = quick.set("group.coordinator.append.linger.ms", 0);
        let kafka = Kafka::start_with(KAFKA_CURRENT, &quick.pairs());
        (
            Side::prepare(kafka.port(), theirs.1).run(&apis),
            of_tarn.join().unwrap(),
        )
    });
    tarn.check_healthy();

    let whole = |text: &str| Regex::new(&format!("^(?:{text})$")).unwrap();
    let known: Vec<_> = DIFFERENCES
        .iter()
        .map(|it| [it.cell, it.kafka, it.tarn].map(whole))
        .collect();
    let mut counts = vec![0; known.len()];
    let mut unexplained = Vec::new();
    for ((cell, kafka), (_, tarn)) in of_kafka.iter().zip(&of_tarn).filter(|(a, b)| a != b) {
        let (kafka, tarn) = (kafka - tarn, tarn - kafka);
        let all = |facts: &Facts, form: &Regex| facts.iter().all(|fact| form.is_match(fact));
        let fits = |[c, k, t]: &[Regex; 3]| c.is_match(cell) && all(&kafka, k) && all(&tarn, t);
        match known.iter().position(fits) {
            Some(at) => counts[at] += 1,
            None => unexplained.push(format!("{cell}: Kafka {kafka:?}, Tarn {tarn:?}")),
        }
    }
    let (cells, explained) = (of_tarn.len(), counts.iter().sum::<usize>());
    println!(
        "{cells} cells, {} versions of APIs, {explained} explained:",
        apis.len()
    );
    for (difference, count) in DIFFERENCES.iter().zip(&counts) {
        println!("{count:6} {}", difference.why);
    }
    assert!(
        unexplained.is_empty(),
        "{} unexplained:\n{}",
        unexplained.len(),
        unexplained.join("\n")
    );
    assert!(!counts.contains(&0), "a difference is gone: take it out");
    assert!(cells >= CELLS_MIN && cells == of_kafka.len());
}
