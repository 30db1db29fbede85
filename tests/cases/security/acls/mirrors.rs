//! The rights for mirrors, with their side doors, and the two tools that manage ACLs.

use std::process::Command;

use serde_json::{Value, json};
use tarn_tests::process::{self, Output};
use tarn_tests::raw::{self, RawClient};
use tarn_tests::settings::Settings;
use tarn_tests::tarn::{Tarn, program};
use tarn_tests::{tools, wait};

use super::{
    CLUSTER_DENIED, LIMIT, PASSWORD, PLAIN_MODULE, TOPIC_DENIED, call, create_topic, error, grant,
    guarded, log_in,
};

/// No right on the mirror, in the revisions of April and of July.
const APRIL_DENIED: i64 = 143;
const JULY_DENIED: i64 = 144;

/// A destination with the mirrors `m` and `hidden` of a source that has three topics.
struct World {
    source: Tarn,
    tarn: Tarn,
    settings: Settings,
    admin: RawClient,
}

impl World {
    fn new() -> World {
        let (source, settings) = (Tarn::start(), guarded(&["ann", "super"]));
        let mut at_source = RawClient::connect(source.port()).unwrap();
        for topic in ["team-a", "team-b", "payroll"] {
            create_topic(&mut at_source, topic);
        }
        let tarn = Tarn::start_with(&settings.pairs());
        for mirror in ["m", "hidden"] {
            let no_acl_sync = [("mirror.acl.sync.enable", "false")];
            tarn.create_mirror(mirror, &source.bootstrap(), &no_acl_sync);
        }
        let admin = RawClient::connect(tarn.port()).unwrap();
        World {
            source,
            tarn,
            settings,
            admin,
        }
    }

    fn grant(&mut self, acls: &[&str]) {
        grant(&mut self.admin, "ann", acls);
    }

    /// As ann, on a connection that has proven the revision of `api`.
    fn call(&self, api: &str, fields: Value) -> Value {
        let mut ann = log_in(self.settings.port("USERS"), "ann");
        let is_july = ["Cluster", "July", "Start", "Stop"]
            .iter()
            .any(|it| api.contains(it));
        let list = if is_july {
            "ListClusterMirrors"
        } else {
            "ListMirrors"
        };
        call(&mut ann, list, 0, json!({}));
        let version = match api {
            "CreateTopics" => 8,
            _ => i16::from(api.contains("Config")),
        };
        call(&mut ann, api, version, fields)
    }

    fn code(&self, api: &str, fields: Value) -> i64 {
        error(&self.call(api, fields))
    }

    fn create(&self, mirror: &str, key: &str, value: &str) -> i64 {
        let source = json!({"Name": "bootstrap.servers", "Value": self.source.bootstrap()});
        let config = [source, json!({"Name": key, "Value": value})];
        self.code(
            "CreateMirror",
            json!({"MirrorName": mirror, "Config": config}),
        )
    }

    fn set(&self, mirror: &str, key: &str, value: &str) -> i64 {
        self.code("IncrementalAlterConfigs", configs(mirror, key, value))
    }

    /// The options with which a tool logs in.
    fn login(&self, user: &str) -> [String; 4] {
        let file = self.tarn.dir().join(format!("{user}.properties"));
        let text = format!(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n\
             sasl.jaas.config={PLAIN_MODULE} required \
             username=\"{user}\" password=\"{PASSWORD}\";\n"
        );
        std::fs::write(&file, text).unwrap();
        let (server, file) = (self.settings.bootstrap("USERS"), file.display().to_string());
        [
            "--bootstrap-server".into(),
            server,
            "--command-config".into(),
            file,
        ]
    }

    fn tool(&self, user: &str, line: &str) -> Output {
        let mut command = Command::new(program());
        command.args(line.split(' ')).args(self.login(user));
        process::run(command, LIMIT).unwrap()
    }
}

fn configs(mirror: &str, key: &str, value: &str) -> Value {
    json!({"Resources": [{"ResourceType": 64, "ResourceName": mirror,
        "Configs": [{"Name": key, "Value": value}]}]})
}

/// `name=code` of each topic of an answer.
fn results(answer: &Value) -> Vec<String> {
    let topics = answer["Topics"].as_array().unwrap().iter();
    let mut all: Vec<_> = topics
        .map(|it| format!("{}={}", it["Name"].as_str().unwrap(), error(it)))
        .collect();
    all.sort();
    all
}

#[test]
fn each_operation_on_a_mirror_needs_its_right_and_tells_nothing_without_it() {
    let mut world = World::new();
    world.tarn.add_topics("m", "team-b");
    let described = |name: &str| json!({"Resources": [{"ResourceType": 64, "ResourceName": name}]});
    for name in ["m", "absent"] {
        let april = "CreateMirror AddTopicsToMirror RemoveTopicsFromMirror PauseMirrorTopics \
                     ResumeMirrorTopics DeleteMirror";
        let july = "StartMirrorTopics StopMirrorTopics JulyPauseMirrorTopics \
                    JulyResumeMirrorTopics DeleteClusterMirror";
        for (apis, code) in [(april, APRIL_DENIED), (july, JULY_DENIED)] {
            for api in apis.split(' ') {
                assert_eq!(world.code(api, json!({"MirrorName": name})), code, "{api}");
            }
        }
        assert_eq!(
            world.code("DescribeClusterMirrors", json!({"MirrorNames": [name]})),
            JULY_DENIED
        );
        assert_eq!(
            world.code("DescribeConfigs", described(name)),
            CLUSTER_DENIED
        );
        assert_eq!(world.set(name, "fetch.min.bytes", "2"), CLUSTER_DENIED);
    }
    world.grant(&["allow describe_configs cluster"]);
    let there = call(
        &mut RawClient::connect(world.source.port()).unwrap(),
        "Metadata",
        12,
        json!({}),
    );
    let look_up = json!({"ClusterId": there["ClusterId"], "LookupsOnly": true,
        "LastMirrorEpochLookups": [{"TopicId": there["Topics"][0]["TopicId"], "Partitions": [0]}]});
    let lists = [
        ("ListMirrors", json!({}), "Mirrors"),
        ("ListClusterMirrors", json!({}), "Mirrors"),
        ("DescribeMirrors", json!({}), "Mirrors"),
        ("DescribeClusterMirrors", json!({}), "Mirrors"),
        ("DescribeClusterMirrors", look_up, "LookupResults"),
        (
            "ListConfigResources",
            json!({"ResourceTypes": [64]}),
            "ConfigResources",
        ),
    ];
    let as_broker = world.call("DescribeClusterMirrors", json!({"LedHereOnly": true}));
    assert_eq!(as_broker["Mirrors"], json!([]));
    for shown in [0, 1] {
        for (api, request, list) in &lists {
            let answer = world.call(api, request.clone());
            let count = answer[list].as_array().map_or(0, Vec::len);
            assert_eq!((error(&answer), count), (0, shown), "{api}: {answer}");
        }
        world.grant(&["allow alter mirror m", "allow describe_configs mirror m"]);
    }
    let answer = world.call(
        "DescribeClusterMirrors",
        json!({"IncludeAuthorizedOperations": true}),
    );
    assert_eq!(
        answer["Mirrors"][0]["AuthorizedOperations"],
        1 << 7 | 1 << 8 | 1 << 10
    );
    assert_eq!(world.code("DescribeConfigs", described("m")), 0);

    // Then each topic.
    world.grant(&[
        "allow alter_configs topic team-a",
        "allow describe topic team-b",
    ]);
    let add = |patterns: &[&str]| {
        results(&world.call(
            "AddTopicsToMirror",
            json!({"MirrorName": "m", "Patterns": patterns}),
        ))
    };
    assert_eq!(add(&["payroll", "absent"]), ["absent=29", "payroll=29"]);
    assert_eq!(add(&[".*"]), ["team-a=0", "team-b=29"]);
    let named = json!({"MirrorName": "m", "Topics": [{"TopicName": "payroll"}]});
    assert_eq!(
        results(&world.call("StartMirrorTopics", named)),
        ["payroll=29"]
    );
    for api in [
        "PauseMirrorTopics",
        "ResumeMirrorTopics",
        "RemoveTopicsFromMirror",
    ] {
        let answer = world.call(
            api,
            json!({"MirrorName": "m", "Patterns": [".*", "team-b"]}),
        );
        assert_eq!(results(&answer), ["team-a=0", "team-b=29"], "{api}");
    }
    for (topic, state) in [("team-a", "STOPPED"), ("team-b", "MIRRORING")] {
        world
            .tarn
            .await_state("m", state, LIMIT, |row| row["topic"] == topic);
    }
    assert_eq!(world.tarn.describe("m").len(), 2);

    world.grant(&["allow create mirror new*"]);
    for (name, right) in [("new1", "delete"), ("new2", "alter")] {
        assert_eq!(world.create(name, "fetch.min.bytes", "2"), 0);
        assert_eq!(
            world.code("DeleteMirror", json!({"MirrorName": name})),
            APRIL_DENIED
        );
        world.grant(&[&format!("allow {right} mirror {name}")]);
        assert_eq!(world.code("DeleteMirror", json!({"MirrorName": name})), 0);
    }
}

#[test]
fn no_side_door_lets_a_mirror_do_what_its_user_may_not() {
    let mut world = World::new();
    world.grant(&[
        "allow all topic team-*",
        "deny all topic team-x",
        "allow create topic *",
    ]);
    world.grant(&["allow alter_configs mirror m", "allow create mirror *"]);
    let with_id = |name: &str, id: &str| {
        json!({"Topics": [{"Name": name, "NumPartitions": 1, "ReplicationFactor": 1,
            "MirrorInfo": {"TopicId": id}}]})
    };
    let (free, taken) = (
        raw::id_text([7; 16]),
        create_topic(&mut world.admin, "secret"),
    );

    // Without ALTER on a mirror no topic joins one.
    assert_eq!(world.set("m", "fetch.min.bytes", "2"), 0);
    assert_eq!(world.set("m", "topics.include", "team-a"), CLUSTER_DENIED);
    assert_eq!(world.create("n", "topics.include", "team-a"), APRIL_DENIED);
    assert_eq!(
        world.code("CreateTopics", with_id("team-c", &free)),
        TOPIC_DENIED
    );
    world.grant(&["allow all mirror *"]);
    assert_eq!(
        world.code("CreateTopics", with_id("payroll", &free)),
        TOPIC_DENIED
    );
    assert!(
        !world
            .call("CreateTopics", with_id("team-c", &taken))
            .to_string()
            .contains("secret")
    );
    assert_eq!(world.code("CreateTopics", with_id("team-c", &free)), 0);
    let mut by_topic = configs("team-c", "mirror.name", "m");
    by_topic["Resources"][0]["ResourceType"] = json!(2);
    assert_eq!(world.code("IncrementalAlterConfigs", by_topic), 42);

    // A stored pattern needs the right on all that it can match.
    let wide = ".* payroll team-a|payroll team-a.*,payroll team.a team-.* (team-a)?payroll \
                (?i)team-a team-a{0}x";
    for pattern in wide.split(' ') {
        let stored = |field: &str| json!({"MirrorName": "m", field: [pattern]});
        let codes = [
            world.set("m", "mirror.topics.include", pattern),
            world.set("m", "topics.exclude", &format!("__.*,{pattern}")),
            world.create("n", "topics.include", pattern),
            world.code("AlterConfigs", configs("m", "topics.include", pattern)),
            world.code("StartMirrorTopics", stored("IncludePatterns")),
            world.code("StartMirrorTopics", stored("ExcludePatterns")),
            world.code("StopMirrorTopics", stored("Patterns")),
        ];
        assert_eq!(codes, [TOPIC_DENIED; 7], "{pattern}");
    }
    let too_long = vec!["team-a.*"; 8_000];
    assert_eq!(
        world.code(
            "StartMirrorTopics",
            json!({"MirrorName": "m", "IncludePatterns": too_long})
        ),
        TOPIC_DENIED
    );
    assert_eq!(
        world.set("m", "topics.include", "team-(a|b).*,team-z[.]1"),
        0
    );
    world
        .tarn
        .await_state("m", "MIRRORING", LIMIT, |row| row["topic"] == "team-b");

    // What an administrator has excluded stays so.
    world.tarn.mirrors_ok(&[
        "--alter",
        "--mirror",
        "m",
        "--add-config",
        "topics.exclude=payroll",
    ]);
    assert_eq!(world.set("m", "topics.exclude", "payroll,team-y"), 0);
    assert_eq!(world.set("m", "topics.exclude", "team-y"), TOPIC_DENIED);
    assert_eq!(
        world.code("AlterConfigs", configs("m", "fetch.min.bytes", "3")),
        TOPIC_DENIED
    );

    // Who chooses the source of a mirror that syncs ACLs chooses ACLs.
    let source = world.source.bootstrap();
    world.tarn.create_mirror("syncs", &source, &[]);
    let other = format!("{source},{}", world.tarn.bootstrap());
    for code in [CLUSTER_DENIED, 0] {
        assert_eq!(world.set("syncs", "bootstrap.servers", &other), code);
        assert_eq!(world.set("m", "acls.include", "*"), code);
        assert_eq!(world.create("n", "mirror.acl.sync.enable", "true"), code);
        world.grant(&["allow alter cluster"]);
    }
}

#[test]
fn history_and_loss_need_describe_and_only_brokers_write_them() {
    let mut world = World::new();
    world.grant(&["allow alter mirror m", "allow all topic team-a"]);
    for api in [
        "ReadMirrorHistory",
        "ReadMirrorTimeline",
        "DescribeMirrorLoss",
    ] {
        assert_eq!(
            world.code(api, json!({"MirrorName": "hidden"})),
            APRIL_DENIED
        );
    }
    for api in [
        "WriteMirrorRecords",
        "ReadMirrorSourceEnds",
        "SampleMirrors",
    ] {
        assert_eq!(world.code(api, json!({})), CLUSTER_DENIED);
    }
    assert_eq!(
        world.code("DescribeMirrorLoss", json!({"MirrorName": "m"})),
        0
    );
    assert_eq!(
        world
            .tool("ann", "mirrors --mirror m --add --topic team-a")
            .code,
        0
    );
    wait::until(LIMIT, "the history names who added", || {
        let said = world.tool("ann", "mirror history m --full").stdout;
        said.contains("add by User:ann").then_some(()).ok_or(said)
    });
}

#[test]
fn a_check_needs_describe_and_hides_the_names_that_its_caller_may_not_describe() {
    let mut world = World::new();
    world.tarn.add_topics("m", "team-a");
    let check = |mirror: &str| json!({"MirrorName": mirror});
    for mirror in ["m", "absent"] {
        assert_eq!(world.code("CheckMirror", check(mirror)), APRIL_DENIED);
    }
    world.grant(&["allow describe mirror m", "allow describe topic team-b"]);
    let report = world.tool("ann", "mirror report m");
    // The first restore point may not have been taken yet.
    let read_archive = ["No restore point was found", "Restore points are kept for"];
    assert!(
        read_archive.iter().any(|text| report.stdout.contains(text)),
        "{report:?}"
    );
    let as_broker = json!({"MirrorName": "m", "LocalOnly": true});
    assert_eq!(world.code("CheckMirror", as_broker), CLUSTER_DENIED);
    let item = |response: &Value, id: &str| {
        let mut items = response["Items"].as_array().unwrap().iter();
        items.find(|it| it["Id"] == id).unwrap().clone()
    };
    let (of_ann, of_admin) = (
        world.call("CheckMirror", check("m")),
        call(&mut world.admin, "CheckMirror", 0, check("m")),
    );
    for name in ["payroll", "team-a", world.tarn.dir().to_str().unwrap()] {
        assert!(of_admin.to_string().contains(name), "{name}: {of_admin}");
        assert!(!of_ann.to_string().contains(name), "{name}: {of_ann}");
    }
    for id in ["topics", "acls", "verify"] {
        assert_eq!(item(&of_ann, id)["Summary"], item(&of_admin, id)["Summary"]);
        assert_eq!(item(&of_ann, id)["OmittedDetails"], 1, "{id}");
    }
    let shown = json!(["team-b is not mirrored"]);
    assert_eq!(item(&of_ann, "topics")["Details"], shown);
}

#[test]
fn a_consistent_failover_needs_what_a_failover_needs_and_only_brokers_store_its_point() {
    let mut world = World::new();
    world.tarn.add_topics("m", "team-.*");
    assert_eq!(
        world.code("ExchangeMirrorCheckpoint", json!({"MirrorName": "m"})),
        CLUSTER_DENIED
    );
    assert_eq!(world.code("AdoptTransactions", json!({})), CLUSTER_DENIED);
    let code = |world: &World, action: i8, topics: &[&str]| {
        let request = json!({"MirrorName": "m", "Action": action, "Topics": topics});
        world.code("ConsistentMirrorFailover", request)
    };
    assert_eq!([0, 1, 2].map(|it| code(&world, it, &[])), [APRIL_DENIED; 3]);
    world.grant(&["allow describe mirror m"]);
    assert_eq!(
        [0, 1, 2].map(|it| code(&world, it, &[])),
        [0, 0, APRIL_DENIED]
    );
    world.grant(&["allow alter mirror m", "allow alter_configs topic team-a"]);
    for topics in [&[][..], &["team-b"], &["team-a", "team-b"]] {
        assert_eq!(code(&world, 2, topics), TOPIC_DENIED, "{topics:?}");
    }
    let rows = world.tarn.describe("m");
    assert!(
        rows.iter().all(|row| row["state"] == "MIRRORING"),
        "{rows:?}"
    );
    wait::until(LIMIT, "her topic fails over", || {
        match code(&world, 2, &["team-a"]) {
            0 => Ok(()),
            code => Err(format!("error {code}")),
        }
    });
    for (topic, state) in [("team-a", "STOPPED"), ("team-b", "MIRRORING")] {
        world
            .tarn
            .await_state("m", state, LIMIT, |row| row["topic"] == topic);
    }
}

#[test]
fn a_user_fails_over_her_own_topics_and_no_others() {
    let mut world = World::new();
    let mut source = RawClient::connect(world.source.port()).unwrap();
    for topic in ["team.a", "team.b", "__x"] {
        create_topic(&mut source, topic);
    }
    world.tarn.add_topics("m", "team-.*|__x");
    world.grant(&[
        "allow all topic team.*",
        "allow alter mirror m",
        "allow describe_configs mirror m",
    ]);
    let run = |line: &str| {
        let output = world.tool("ann", &format!("cluster-mirrors --mirror m {line}"));
        assert_eq!((output.code, &*output.stderr), (0, ""), "{line}");
        output.stdout
    };
    let is_in = |topic: &str, state| {
        world
            .tarn
            .await_state("m", state, LIMIT, |row| row["topic"] == topic)
    };
    run("--start --topics team[.].*");

    // Neither a pattern that is too wide nor one that is invalid is stored, or holds her up.
    for pattern in ["team.b".to_owned(), format!("team[.]{}", "b".repeat(5_000))] {
        let stop = json!({"MirrorName": "m", "Topics": [{"TopicName": "team.b"}],
            "Patterns": [pattern]});
        assert_eq!(results(&world.call("StopMirrorTopics", stop)), ["team.b=0"]);
    }
    is_in("team.b", "STOPPED");

    // Deleting writes the exclude list. The refresh that finds `team.c` has obeyed it.
    let mut ann = log_in(world.settings.port("USERS"), "ann");
    wait::until(LIMIT, "the deleted topic is excluded", || {
        // Again, in case a refresh brought it back before it was excluded.
        call(
            &mut ann,
            "DeleteTopics",
            5,
            json!({"TopicNames": ["team.a"]}),
        );
        let config = run("--describe --config");
        config.contains("__.*,team[.]a").then_some(()).ok_or(config)
    });
    create_topic(&mut source, "team.c");
    for topic in ["team.c", "team-a", "team-b", "__x"] {
        is_in(topic, "MIRRORING");
    }

    let again = json!({"MirrorName": "m", "Topics": [{"TopicName": "team.a"}]});
    assert_eq!(world.code("AddTopicsToMirror", again), 0);
    let stopped = world.tool(
        "ann",
        "cluster-mirrors --mirror m --stop --topics team[.].*",
    );
    assert!(
        stopped.code == 0 && !stopped.stderr.contains("pattern"),
        "{stopped:?}"
    );
    assert!(!run("--describe --config").contains("team"));
}

/// The same permissions by `kafka-acls.sh` and `tarn acl`, then as in docs/security.md.
#[test]
fn kafka_acls_works_unchanged_beside_the_acls_of_mirrors() {
    let world = World::new();
    let login = world.login("super");
    let kafka_acls = |line: &str| {
        let arguments: Vec<&str> = line
            .split(' ')
            .chain(login.iter().map(|it| &**it))
            .collect();
        let output = tools::run("org.apache.kafka.tools.AclCommand", &arguments);
        assert_eq!(output.code, 0, "{line}: {output:?}");
        output.stdout
    };
    let of_mirror = "--principal User:ann --mirror m --operation alter,describe-configs --yes";
    let mirror_acls = |user, verb| world.tool(user, &format!("acl {verb} {of_mirror}"));
    let add = |topic: &str| world.tool("ann", &format!("mirrors --add --mirror m --topic {topic}"));

    let to_list = "--principal User:ann --cluster --operation describe --yes";
    let on_cluster = |verb| world.tool("super", &format!("acl {verb} {to_list}")).code;
    assert_eq!(on_cluster("create"), 0);
    let denied = mirror_acls("ann", "create").stderr;
    assert!(denied.contains("needs ALTER on the CLUSTER"), "{denied}");
    assert_eq!(on_cluster("delete"), 0);
    assert!(
        add("team-a")
            .stderr
            .contains("needs ALTER on CLUSTER_MIRROR \"m\"")
    );
    assert_eq!(mirror_acls("super", "create").code, 0);
    let of_topics = "--allow-principal User:ann --topic team- --resource-pattern-type prefixed \
                     --operation Read --operation AlterConfigs";
    kafka_acls(&format!("--add {of_topics}"));
    assert_eq!(add("team-a").code, 0);

    let listed = kafka_acls("--list");
    assert!(
        listed.contains("name=team-, patternType=PREFIXED"),
        "{listed}"
    );
    assert_eq!(listed.matches("principal=User:ann").count(), 2, "{listed}");
    assert_eq!(
        world.tool("super", "acl list --mirror m").stdout,
        "ALLOW User:ann from * to ALTER CLUSTER_MIRROR:LITERAL:m\n\
         ALLOW User:ann from * to DESCRIBE_CONFIGS CLUSTER_MIRROR:LITERAL:m\n"
    );
    assert_eq!(world.tool("super", "acl list --mirror hidden").stdout, "");

    kafka_acls(&format!("--remove --force {of_topics}"));
    assert!(
        add("team-b")
            .stderr
            .contains("needs ALTER_CONFIGS on TOPIC \"team-b\"")
    );
    assert_eq!(
        [(); 2].map(|()| mirror_acls("super", "delete").code),
        [0, 1]
    );
    assert_eq!(world.tool("super", "acl list --mirror m").stdout, "");

    let page = include_str!("../../../../docs/security.md");
    for command in page.lines().filter_map(|line| line.strip_prefix("tarn ")) {
        let output = world.tool("super", command);
        assert_eq!(output.code, 0, "{command}: {output:?}");
    }
    assert_eq!(add("team-b").code, 0);
}
