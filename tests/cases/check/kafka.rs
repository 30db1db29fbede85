//! Mirrors of Apache Kafka, with one fault after the other.

use std::fs;
use std::os::unix::fs::FileExt;
use std::time::{Duration, UNIX_EPOCH};

use serde_json::{Value, json};
use tarn_tests::cluster::SETTLE_LIMIT;
use tarn_tests::driver::Cluster;
use tarn_tests::jars::KAFKA_CURRENT;
use tarn_tests::kafka::Kafka;
use tarn_tests::pki::{Authority, Identity, Store};
use tarn_tests::raw::RawClient;
use tarn_tests::sasl::{PLAIN_MODULE, SCRAM_MODULE, set_scram_user};
use tarn_tests::settings::Settings;
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use super::remedies::login;
use super::{ANY_DISK, NO_GAP, Tool};
use crate::fixture::{assert_same_bytes, open_transactional, unique};
use crate::security::AUTHORIZER;
use crate::security::acls::{PASSWORD, acls_of, call, call_until, grant};

const ANN_ACLS: [&str; 2] = ["allow read topic orders", "allow read group app"];

struct World {
    kafka: Kafka,
    tarn: Tarn,
    tool: Tool,
    source: Cluster,
    at_source: RawClient,
    here: RawClient,
    authority: Authority,
    identity: Identity,
    /// The address of the listener USERS on Tarn.
    users: String,
}

fn secured() -> Settings {
    let jaas = format!("{SCRAM_MODULE} required;");
    Settings::default()
        .listener("USERS", "SASL_PLAINTEXT")
        .set("sasl.enabled.mechanisms", "SCRAM-SHA-512")
        .set("listener.name.users.scram-sha-512.sasl.jaas.config", jaas)
        .set("authorizer.class.name", AUTHORIZER)
        .set("super.users", "User:ANONYMOUS;User:admin")
        .set("offsets.topic.num.partitions", 2)
        .set("transaction.state.log.num.partitions", 2)
}

impl World {
    /// Ann's group `app` reads `orders`, and Pat uses PLAIN. The mirror's own user exists only at
    /// the source.
    fn start() -> World {
        let authority = Authority::new("ca");
        let (identity, of_source) = (authority.issue("node"), secured());
        let plain = format!("{PLAIN_MODULE} required user_pat=\"{PASSWORD}\";");
        let settings = secured()
            .set("sasl.enabled.mechanisms", "SCRAM-SHA-512,PLAIN")
            .set("listener.name.users.plain.sasl.jaas.config", plain)
            .listener("TLS", "SSL")
            .with("listener.name.tls.", identity.keystore(Store::Pem));
        let kafka = Kafka::start_with(KAFKA_CURRENT, &of_source.pairs());
        let tarn = Tarn::start_with(&settings.pairs());
        let mut world = World {
            tool: Tool(tarn.bootstrap()),
            source: kafka.cluster(),
            at_source: RawClient::connect(kafka.port()).unwrap(),
            here: RawClient::connect(tarn.port()).unwrap(),
            kafka,
            tarn,
            authority,
            identity,
            users: settings.bootstrap("USERS"),
        };
        set_scram_user(world.kafka.port(), "mirror", PASSWORD);
        let needed = "read topic *,describe_configs topic *,describe group *,\
                      describe_configs group *,describe cluster,describe_configs cluster";
        let needed = Vec::from_iter(needed.split(',').map(|it| format!("allow {it}")));
        grant(&mut world.at_source, "mirror", &needed);
        for port in [world.kafka.port(), world.tarn.port()] {
            set_scram_user(port, "admin", PASSWORD);
            set_scram_user(port, "ann", PASSWORD);
            grant(&mut RawClient::connect(port).unwrap(), "ann", &ANN_ACLS);
        }
        for admin in [&mut world.at_source, &mut world.here] {
            grant(admin, "pat", &["allow read topic *"]);
        }
        world.create(&["orders"]);
        world.source.produce_many("orders", 1, 10, 100, json!({}));
        world.commit("app", "orders", 3);
        let jaas = format!("{SCRAM_MODULE} required username=\"mirror\" password=\"{PASSWORD}\";");
        let configs = [
            ("security.protocol", "SASL_PLAINTEXT"),
            ("sasl.mechanism", "SCRAM-SHA-512"),
            ("sasl.jaas.config", &jaas),
            ("mirror.acl.sync.enable", "false"),
            ANY_DISK,
            NO_GAP,
        ];
        let bootstrap = of_source.bootstrap("USERS");
        world.tarn.create_mirror("m", &bootstrap, &configs);
        world.tarn.add_topics("m", "orders");
        world
    }

    fn create(&self, topics: &[&str]) {
        for topic in topics {
            self.source.create_topic(topic, 1, json!({}));
        }
    }

    fn commit(&self, group: &str, topic: &str, offset: i64) {
        let fields = json!({"group": group, "topic": topic, "offset": offset});
        self.source.call("commit_offset", fields);
    }

    /// Mirrors and verifies another topic.
    fn add(&self, topic: &str) {
        self.tarn.add_topics("m", topic);
        self.tarn
            .await_caught_up(&self.source, topic, 1, SETTLE_LIMIT);
        self.tool.ok("verify m");
    }
}

fn scram(user: &str) -> [(&'static str, String); 3] {
    login("SCRAM-SHA-512", SCRAM_MODULE, user)
}

fn revoke(admin: &mut RawClient, user: &str) {
    call_until(
        admin,
        0,
        "DeleteAcls",
        3,
        json!({"Filters": [acls_of(user)]}),
    );
}

#[test]
fn each_planted_fault_changes_its_item_and_a_healthy_mirror_has_no_warning() {
    let mut world = World::start();
    healthy(&world);
    missing_topics(&world);
    groups(&mut world);
    a_super_user_of_the_source(&mut world);
    principals(&mut world);
    configs_disk_and_certificates(&world);
    a_difference(&world);
    lag(&world);
    fences(&mut world);
    a_dead_source(&mut world);

    // Bob has only the user and the ACLs that the remedies have created.
    world.tool.ok("failover m orders --consistent=false --yes");
    let users = Cluster {
        bootstrap: world.users.clone(),
    };
    let bob = Value::from_iter(scram("bob"));
    users.produce("orders", json!([{"value": "v", "partition": 0}]), bob);
    assert_eq!(world.tarn.cluster().consume("orders", 0, true).len(), 11);
    world.tarn.check_healthy();
}

fn healthy(world: &World) {
    let tool = &world.tool;
    tool.expect_details(
        "verify=warn",
        &[("verify", "orders: 1 partition was never")],
    );
    assert_eq!(tool.run("check m --strict").code, 4);
    tool.follow("verify", "verify");
    assert_eq!(tool.check("").item("verify")["status"], "pass");
    let report = tool.expect("");
    assert_eq!(
        (report.items().count(), &report.item("rpo")["valueMs"]),
        (20, &json!(0))
    );
    assert!(report.has("node-ids", "Shared ids: 1"), "{}", report.0);
    let text = tool.ok("check m --strict");
    assert!(
        text.contains("\n\nMirror m is ready for a failover\n"),
        "{text}"
    );
    assert!(
        tool.check("--max-verify-age 0s")
            .has("verify", "last verified")
    );
    assert!(tool.ok("check m").contains("PASS    rpo"));
    let strict = tool.run("check m --max-verify-age 0s --strict --json");
    let is_warned = strict.stdout.contains(r#""status": "warn""#);
    assert!(strict.code == 4 && is_warned, "{strict:?}");
    assert_eq!(tool.run("check absent").code, 1);
    assert_eq!(
        tool.run("config m --set mirror.check.ignore.items=typo")
            .code,
        1
    );
}

fn missing_topics(world: &World) {
    let tool = &world.tool;
    world.create(&["stray", "side"]);
    world.commit("app", "side", 0);
    let details = [
        ("topics", "stray"),
        ("related-topics", "side is read by group app"),
    ];
    tool.expect_details("topics=warn related-topics=warn", &details);
    let tied = ["app-store-changelog", "_schemas", "connect-offsets"];
    world.create(&tied);
    world.commit("connect-sink", "orders", 1);
    let details = tied.map(|topic| ("related-topics", topic));
    let report = tool.expect_details("topics=warn related-topics=fail", &details);
    assert_eq!(
        report.item("topics")["details"],
        json!(["stray is not mirrored"])
    );
    let text = tool.run("check m").stdout;
    assert!(text.contains("\nFAIL related-topics\n  ") && text.contains("  Remedy: Add them"));
    tool.set("mirror.check.ignore.names=stray,side,app-.*,_schemas,connect-offsets");
    tool.expect("");

    world.tarn.cluster().create_topic("taken", 1, json!({}));
    world.create(&["taken"]);
    tool.set("mirror.topics.include=taken");
    tool.expect_details("topics=fail", &[("topics", "taken: ")]);
    tool.set("mirror.topics.exclude=taken");
    tool.expect_details("", &[("topics", "taken is in mirror.topics.exclude")]);

    // A paused topic does not get new partitions.
    tool.ok("pause m orders");
    let grown = json!({"topic": "orders", "count": 2});
    world.source.call("create_partitions", grown);
    tool.expect_details(
        "partitions=warn topics=fail",
        &[("topics", "2 partitions at the source, 1 here")],
    );
    tool.follow("resume", "partitions");
    tool.expect("verify=warn");
    tool.ok("verify m");
    tool.expect("");
}

fn groups(world: &mut World) {
    let tool = &world.tool;
    tool.set("mirror.groups.include=app");
    tool.expect_details("groups=warn", &[("groups", "connect-sink does not match")]);
    let odd = "it's a, b.c";
    world.commit(odd, "orders", 2);
    tool.expect_details("groups=warn", &[("groups", odd)]);
    tool.follow("include-groups", "groups");
    let fetch = json!({"GroupId": odd, "Topics": [{"Name": "orders", "PartitionIndexes": [0]}]});
    wait::until(SETTLE_LIMIT, "the group has its offset", || {
        let response = call(&mut world.here, "OffsetFetch", 5, fetch.clone());
        let offset = &response["Topics"][0]["Partitions"][0]["CommittedOffset"];
        (offset == 2).then_some(()).ok_or(response.to_string())
    });
    let join = json!({"GroupId": "app", "SessionTimeoutMs": 300_000, "ProtocolType": "consumer",
        "RebalanceTimeoutMs": 300_000, "Protocols": [{"Name": "range"}]});
    let member = call_until(&mut world.here, 0, "JoinGroup", 3, join)["MemberId"].clone();
    world.commit("app", "orders", 7);
    tool.expect_details(
        "groups=fail",
        &[("groups", "app is not synced: it has members")],
    );
    let leave = json!({"GroupId": "app", "MemberId": member});
    call(&mut world.here, "LeaveGroup", 2, leave);
    tool.expect("");
}

/// `root` has no ACL on either cluster. `admin` has none either, but is a super user on Tarn.
fn a_super_user_of_the_source(world: &mut World) {
    for port in [world.kafka.port(), world.tarn.port()] {
        set_scram_user(port, "root", PASSWORD);
    }
    let details = [("credentials", "User:root has no ACL")];
    let report = world.tool.expect_details("credentials=warn", &details);
    assert!(!report.has("credentials", "User:admin"));
    grant(&mut world.here, "root", &["allow all topic orders"]);
    world.tool.expect("");
}

fn principals(world: &mut World) {
    let tool = &world.tool;
    set_scram_user(world.kafka.port(), "bob", PASSWORD);
    tool.expect_details("credentials=warn", &[("credentials", "User:bob")]);
    let acls = ["allow write topic ord*", "allow write transaction bob-*"];
    grant(&mut world.at_source, "bob", &acls);
    grant(&mut world.at_source, "cat", &["allow read topic orders"]);
    grant(&mut world.at_source, "dan", &["allow read topic stray"]);
    let details = [
        ("credentials", "User:cat"),
        ("acls", "TOPIC:PREFIXED:ord"),
        ("acls", "TRANSACTIONAL_ID:PREFIXED:bob-"),
    ];
    let report = tool.expect_details("credentials=fail acls=fail", &details);
    assert!(!report.0.to_string().contains("User:dan"));
    revoke(&mut world.at_source, "cat");
    tool.follow("create-user", "credentials");
    tool.expect("acls=fail");
    // Other ACLs with the same effect will do.
    let acls = ["allow all topic orders", "allow write transaction b*"];
    grant(&mut world.here, "bob", &acls);
    tool.expect("");
    grant(&mut world.here, "*", &["deny write topic orders"]);
    tool.expect_details(
        "fences=fail acls=fail",
        &[("fences", "all writes to orders")],
    );
    tool.follow("delete-acl", "fences");
    tool.expect("");
    revoke(&mut world.here, "bob");
    tool.follow("create-acl", "acls");
    tool.expect("");
    let mut of_cluster = acls_of("mirror");
    of_cluster["ResourceTypeFilter"] = json!(4);
    let filters = json!({"Filters": [of_cluster]});
    call_until(&mut world.at_source, 0, "DeleteAcls", 3, filters);
    let report = tool.expect("credentials=unknown acls=unknown fences=unknown configs=warn");
    assert!(
        report.item("acls")["remedy"]
            .to_string()
            .contains("DESCRIBE")
    );
    tool.follow_as("grant-at-source", "acls", &scram("admin"));
    tool.follow_as("grant-at-source", "configs", &scram("admin"));
    tool.expect("");
}

fn configs_disk_and_certificates(world: &World) {
    let (tool, key) = (&world.tool, "internal.segment.bytes");
    let unknown = json!({"topic": "orders", "set": {key: "1000000"}});
    world.source.call("alter_topic", unknown);
    tool.set("mirror.check.min.disk.free.percent=100");
    let file = world.identity.keystore_file(Store::Pem);
    let (good, now) = (fs::read(&file).unwrap(), UNIX_EPOCH.elapsed().unwrap());
    let expiring = world.authority.issue_with("node", |own| {
        own.not_after = rcgen::date_time_ymd(1970, 1, 1) + now + Duration::from_secs(7 * 86_400);
    });
    fs::copy(expiring.keystore_file(Store::Pem), &file).unwrap();
    let details = [
        ("configs", "internal.segment.bytes: unknown"),
        ("disk", "MiB free"),
        ("certificates", "listener TLS on broker 1 expires in 6d"),
    ];
    tool.expect_details("configs=warn disk=warn certificates=warn", &details);
    fs::write(file, good).unwrap();
    tool.set(&format!("mirror.topic.properties.exclude={key}"));
    tool.set("mirror.check.ignore.items=disk");
    let summary = tool.expect("").item("disk")["summary"].to_string();
    assert!(summary.contains("Ignored: "), "{summary}");
}

fn a_difference(world: &World) {
    let tool = &world.tool;
    assert_same_bytes(&world.kafka, &world.tarn, "orders", 0);
    let segment = world
        .tarn
        .partition_dir("orders", 0)
        .join(format!("{:020}.log", 0));
    let good = fs::read(&segment).unwrap();
    let file = fs::File::options().write(true).open(segment).unwrap();
    file.write_all_at(b"rotten", 100).unwrap();
    assert_eq!(tool.run("verify m").code, 3);
    file.write_all_at(&good, 0).unwrap();
    tool.expect_details("verify=fail", &[("verify", "orders: 1 partition differs")]);
    tool.ok("verify m --from 9");
    tool.expect("verify=fail");
    tool.follow("verify", "verify");
    tool.expect("");
}

fn lag(world: &World) {
    let tool = &world.tool;
    world.create(&["slow"]);
    world.add("slow");
    // An idle partition has no lag, however low the limit is.
    tool.set("mirror.check.max.rpo.ms=1000");
    tool.expect("");
    tool.set("mirror.groups.outputs=.*;orders");
    tool.set("mirror.throttled.rate=1000");
    world
        .source
        .produce_many("slow", 1, 5_000, 1_000, json!({}));
    tool.expect_details("rpo=fail", &[("rpo", "slow-0 is ")]);
    assert_eq!(tool.check("--max-rpo 1h").item("rpo")["status"], "pass");
    tool.ok("config m --unset mirror.throttled.rate");
    tool.expect("");
    tool.ok("pause m slow");
    tool.expect_details(
        "partitions=warn rpo=fail",
        &[("rpo", "slow-0 may be up to")],
    );
    tool.follow("resume", "rpo");
    tool.ok("config m --unset mirror.check.max.rpo.ms");
    tool.expect("");
}

fn fences(world: &mut World) {
    let tool = &world.tool;
    tool.set("mirror.failover.fence=true");
    tool.expect_details("fences=fail", &[("fences", "lacks ALTER")]);
    tool.follow_as("grant-at-source", "fences", &scram("admin"));
    tool.expect("");
    tool.ok("promote m slow --quiet-period 500ms --yes");
    tool.expect_details(
        "partitions=warn fences=warn",
        &[("fences", "slow: a failover or a promotion")],
    );
    tool.ok("unfence m slow --yes");
    tool.expect_details("partitions=warn", &[("partitions", "slow has failed over")]);
}

fn a_dead_source(world: &mut World) {
    let tool = &world.tool;
    tool.set("mirror.check.ignore.names=slow,stray,side,app-.*,connect-offsets");
    tool.expect("related-topics=fail");
    world.kafka.process().freeze(true);
    assert!(tool.check("").has("source", "no response within"));
    world.kafka.kill();
    let unknown = "topics groups credentials acls configs fences";
    let unknown = String::from_iter(unknown.split(' ').map(|id| format!(" {id}=unknown")));
    let details = [
        ("related-topics", "_schemas"),
        ("topics", "using its state of"),
    ];
    tool.expect_details(
        &format!("source=warn related-topics=fail{unknown}"),
        &details,
    );
    tool.set("mirror.check.ignore.items=disk,related-topics");
    tool.expect(&format!("source=warn{unknown}"));
    assert_eq!(tool.check("--max-rpo 1ms").item("rpo")["status"], "fail");
}

#[test]
fn transactions_need_their_partners_and_a_consistent_point() {
    let world = World::start();
    let (tool, source, name) = (&world.tool, &world.source, &unique("check"));
    world.create(&["out", "audit"]);
    open_transactional(source, name);
    let transaction = |topics: &[&str], offset: i64| {
        source.call("txn_begin", json!({"name": name}));
        for topic in topics {
            source.call(
                "produce",
                json!({"topic": topic, "name": name, "count": 2, "size": 9}),
            );
        }
        let offsets = json!({"name": name, "group": "app", "topic": "orders", "offset": offset});
        source.call("txn_offset", offsets);
        source.call("txn_commit", json!({"name": name}));
    };
    world.add("out");
    tool.expect("topics=warn");
    transaction(&["out", "audit"], 4);
    let partner = [("related-topics", "audit is tied to")];
    tool.expect_details("related-topics=fail", &partner);
    tool.follow("add-topics", "related-topics");
    world.tarn.await_caught_up(source, "audit", 1, SETTLE_LIMIT);
    assert_eq!(world.tarn.cluster().consume("audit", 0, true).len(), 2);
    tool.follow("verify", "verify");
    assert!(tool.expect("").item("consistent-point")["valueMs"].is_i64());

    tool.ok("pause m out");
    transaction(&["out"], 5);
    let held = [("groups", "Group app has waited")];
    tool.expect_details("partitions=warn groups=warn", &held);
    tool.set("mirror.check.max.rpo.ms=1000");
    tool.expect("partitions=warn rpo=fail groups=fail consistent-point=warn");
    tool.ok("resume m out");
    tool.ok("config m --unset mirror.check.max.rpo.ms");
    tool.expect("");

    let mut admin = RawClient::connect(world.kafka.port()).unwrap();
    grant(
        &mut admin,
        "mirror",
        &["deny read topic __transaction_state"],
    );
    tool.expect_details(
        "consistent-point=fail",
        &[("consistent-point", "needs READ")],
    );
    tool.set("mirror.transactions.tracking.enable=false");
    tool.expect("consistent-point=warn");
    source.call("producer_close", json!({"name": name}));
}

/// Old releases lack some of the requests that a check sends.
#[test]
fn a_healthy_mirror_of_an_old_kafka_has_no_warning() {
    let versions = std::env::var("TARN_TEST_CHECK_VERSIONS").unwrap_or("2.1.1".into());
    for version in versions.split(',') {
        let kafka = Kafka::start_with(version, &[("offsets.topic.num.partitions", "2")]);
        let (source, mut tarn) = (kafka.cluster(), Tarn::start());
        source.create_topic("orders", 1, json!({}));
        source.produce_many("orders", 1, 10, 100, json!({}));
        source.call(
            "commit_offset",
            json!({"group": "app", "topic": "orders", "offset": 3}),
        );
        tarn.create_mirror("m", &kafka.bootstrap(), &[ANY_DISK, NO_GAP]);
        tarn.add_topics("m", "orders");
        tarn.await_caught_up(&source, "orders", 1, SETTLE_LIMIT);
        let tool = Tool(tarn.bootstrap());
        tool.ok("verify m");
        tool.expect("");
        source.create_topic("app-store-changelog", 1, json!({}));
        tool.expect("related-topics=fail");
        tarn.check_healthy();
    }
}
