//! Tests of reading a configuration as a whole.

use super::*;

const BASE: &str = "process.roles=broker,controller\n\
    node.id=1\n\
    listeners=PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093\n\
    controller.listener.names=CONTROLLER\n\
    controller.quorum.voters=1@127.0.0.1:9093\n\
    log.dirs=a, b\n";

fn load(extra: &str) -> Result<(Config, Vec<ConfigWarning>), ConfigError> {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("server.properties");
    std::fs::write(&path, format!("{BASE}{extra}")).unwrap();
    Config::load(Some(&path), &[])
}

#[test]
fn kafkas_usual_file_is_read() {
    let (config, warnings) = load("").unwrap();
    assert_eq!(
        (
            config.node_id.0,
            config.listeners.len(),
            config.controller_listeners.len()
        ),
        (1, 1, 1)
    );
    assert_eq!(config.advertised_listeners[0].port, 9092);
    assert_eq!(config.log_dirs.len(), 2);
    assert_eq!(config.number(keys::NUM_PARTITIONS), 1);
    assert!(warnings.is_empty());
}

#[test]
fn an_unknown_key_is_a_warning_with_its_line() {
    let (_, warnings) = load("no.such.key=1\n").unwrap();
    assert_eq!(warnings.len(), 1);
    assert!(
        warnings[0].location.ends_with("server.properties:7")
            && warnings[0].message.contains("no.such.key")
    );
}

#[test]
fn a_config_that_is_set_to_its_default_is_explicit() {
    let fetchers = |extra| {
        load(extra)
            .unwrap()
            .0
            .explicit(keys::MIRROR_NUM_REPLICA_FETCHERS)
    };
    assert_eq!(fetchers(""), None);
    assert_eq!(fetchers("mirror.num.replica.fetchers=2\n"), Some(2));
}

#[test]
fn a_default_for_all_mirrors_is_not_reported_as_unknown() {
    let warnings = |extra| load(extra).unwrap().1;
    assert_eq!(warnings("mirror.cut.max.bytes=5\n"), []);
    assert!(
        warnings("mirror.cut.max.bytes=-5\n")[0]
            .message
            .contains("at least 0")
    );
    assert!(
        warnings("mirror.quotas.sync.enable=true\n")[0]
            .message
            .contains("unknown")
    );
}

#[test]
fn a_bad_value_names_file_line_and_range() {
    let error = load("\nnum.partitions=0\n").unwrap_err().to_string();
    assert!(
        error.contains("server.properties:8") && error.contains("at least 1"),
        "{error}"
    );
}

#[test]
fn a_listener_has_the_protocol_that_the_map_gives_it() {
    let map = "listener.security.protocol.map=PLAINTEXT:SSL,CONTROLLER:PLAINTEXT\n";
    let (config, _) = load(map).unwrap();
    assert_eq!(config.listeners[0].protocol, SecurityProtocol::Ssl);
    assert_eq!(
        config.advertised_listeners[0].protocol,
        SecurityProtocol::Ssl
    );
    assert_eq!(
        config.protocol_of("controller"),
        SecurityProtocol::Plaintext
    );
    // As in Kafka: beside a secured listener, that of the controller is not plain by default.
    let error = Config::from_pairs(&[
        ("node.id", "1"),
        ("process.roles", "broker,controller"),
        ("controller.listener.names", "CONTROLLER"),
        ("listeners", "SSL://:1,CONTROLLER://:2"),
    ]);
    let error = error.unwrap_err().to_string();
    assert!(
        error.contains("no security protocol for listener CONTROLLER"),
        "{error}"
    );
}

#[test]
fn retention_prefers_ms_over_minutes_over_hours() {
    let def = ConfigDef::new(
        "retention.ms",
        tarn_metadata::config::ConfigType::Long,
        Some("604800000"),
        "",
    )
    .synonyms(&RETENTION);
    assert_eq!(
        load("log.retention.hours=1\n")
            .unwrap()
            .0
            .topic_default(&def)
            .unwrap(),
        "3600000"
    );
    assert_eq!(
        load("log.retention.hours=1\nlog.retention.minutes=1\n")
            .unwrap()
            .0
            .topic_default(&def)
            .unwrap(),
        "60000"
    );
    assert_eq!(
        load("log.retention.ms=5\nlog.retention.minutes=1\n")
            .unwrap()
            .0
            .topic_default(&def)
            .unwrap(),
        "5"
    );
    assert_eq!(
        load("").unwrap().0.topic_default(&def).unwrap(),
        "604800000"
    );
}

const RETENTION: [tarn_metadata::config::BrokerSynonym; 3] = [
    tarn_metadata::config::BrokerSynonym::same("log.retention.ms"),
    tarn_metadata::config::BrokerSynonym::minutes("log.retention.minutes"),
    tarn_metadata::config::BrokerSynonym::hours("log.retention.hours"),
];

#[test]
fn an_override_wins_and_is_named_in_errors() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("f");
    std::fs::write(&path, BASE).unwrap();
    let set = |value: &str| {
        Config::load(
            Some(&path),
            &[("num.partitions".to_owned(), value.to_owned())],
        )
    };
    assert_eq!(set("7").unwrap().0.number(keys::NUM_PARTITIONS), 7);
    assert!(set("x").unwrap_err().to_string().starts_with("--override"));
}

#[test]
fn missing_node_id_and_roles_say_what_to_write() {
    let error = Config::from_pairs(&[("process.roles", "broker,controller")])
        .unwrap_err()
        .to_string();
    assert!(error.contains("node.id"), "{error}");
    let error = Config::from_pairs(&[("node.id", "1")])
        .unwrap_err()
        .to_string();
    assert!(error.contains("process.roles=broker,controller"), "{error}");
}

/// A listener that clients use too proves nothing about its callers.
#[test]
fn only_a_listener_of_its_own_is_for_brokers() {
    let config = |listeners: &str, inter_broker: &str| {
        let pairs = [
            ("process.roles", "broker,controller"),
            ("node.id", "1"),
            ("listeners", listeners),
            (
                "listener.security.protocol.map",
                "PLAINTEXT:PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT",
            ),
            ("controller.listener.names", "CONTROLLER"),
            ("controller.quorum.voters", "1@127.0.0.1:9093"),
            ("log.dirs", "a"),
            ("inter.broker.listener.name", inter_broker),
        ];
        Config::from_pairs(&pairs).unwrap()
    };
    let two = "PLAINTEXT://:9092,INTERNAL://:9094,CONTROLLER://:9093";
    assert!(config(two, "INTERNAL").is_for_brokers_only("INTERNAL"));
    assert!(!config(two, "INTERNAL").is_for_brokers_only("PLAINTEXT"));
    let one = "PLAINTEXT://:9092,CONTROLLER://:9093";
    assert!(!config(one, "PLAINTEXT").is_for_brokers_only("PLAINTEXT"));
}

/// `authorizer.class.name` and its like end the start, with file, line and a sentence.
#[test]
fn a_security_key_that_is_not_obeyed_ends_the_start() {
    for line in ["super.users=User:a", "allow.everyone.if.no.acl.found=false"] {
        let error = load(&format!("{line}\n")).unwrap_err().to_string();
        assert!(
            error.contains("server.properties:7") && error.contains("cannot be enforced"),
            "{error}"
        );
    }
}

/// The keys without effect of a stock file are one note, not a warning each.
#[test]
fn keys_without_effect_are_one_note() {
    let stock = "num.network.threads=3\nnum.io.threads=8\ntransaction.state.log.min.isr=1\n\
        transaction.state.log.replication.factor=1\nshare.coordinator.state.topic.min.isr=1\n";
    let (_, warnings) = load(stock).unwrap();
    assert_eq!(warnings.len(), 1);
    assert!(warnings[0].is_note && warnings[0].message.contains("num.io.threads, num.network"));
}

#[test]
fn security_keys_that_would_not_be_obeyed_cannot_be_altered() {
    let find = |name: &str| {
        let found = keys::definitions().iter().find(|def| def.name == name);
        found.is_some_and(|def| def.dynamic)
    };
    for name in [
        "fetch.max.bytes",
        "max.connections.per.ip",
        "mirror.fetch.max.bytes",
        "log.retention.ms",
        "ssl.keystore.location",
        "num.io.threads",
        "mirror.num.replica.fetchers",
    ] {
        assert!(find(name), "{name}");
    }
    for name in [
        "principal.builder.class",
        "ssl.principal.mapping.rules",
        "listeners",
    ] {
        assert!(!find(name), "{name}");
    }
}

/// A key that the table calls without effect is read nowhere, and so has none.
#[test]
fn keys_without_effect_are_read_nowhere() {
    fn sources(dir: &std::path::Path, all: &mut Vec<(std::path::PathBuf, String)>) {
        for entry in std::fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                sources(&path, all);
            } else {
                let text = std::fs::read_to_string(&path).unwrap();
                all.push((path, text));
            }
        }
    }
    let src = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut all = Vec::new();
    sources(&src, &mut all);
    let tables = src.join("config/keys");
    // One file names keys only to refuse them.
    let others = |path: &std::path::Path| {
        path.starts_with(&tables)
            || ["keys.rs", "tests.rs", "security.rs"]
                .iter()
                .any(|name| path.ends_with(name))
    };
    all.retain(|(path, _)| !others(path));
    assert!(all.len() > 20);
    for key in keys::all().filter(|key| key.def.ignored) {
        let literal = format!("\"{}\"", key.def.name);
        for (path, text) in &all {
            assert!(
                !text.contains(&literal),
                "{} reads {literal}",
                path.display()
            );
        }
    }
}

#[test]
fn roles_listeners_and_voters_fit_together() {
    let quorum = |role: &str, listeners: &str, voters: &str| {
        Config::from_pairs(&[
            ("process.roles", role),
            ("node.id", "1"),
            ("listeners", listeners),
            ("controller.listener.names", "CONTROLLER"),
            ("controller.quorum.voters", voters),
        ])
    };
    let one = "CONTROLLER://127.0.0.1:9093";
    let both = "CONTROLLER://127.0.0.1:9093,PLAINTEXT://127.0.0.1:9092";
    let three = "1@a:9093,2@b:9093,3@c:9093";
    let config = quorum("controller", one, three).unwrap();
    assert!(!config.is_broker && config.listeners.is_empty());
    assert_eq!(config.voters.len(), 3);
    let config = quorum("broker,controller", both, three).unwrap();
    assert!(config.is_broker && config.is_controller && config.has_peers());
    let config = quorum("broker", "PLAINTEXT://127.0.0.1:9092", "2@b:9093").unwrap();
    assert!(config.is_broker && !config.is_controller && config.has_peers());
    for (role, listeners, voters, why) in [
        (
            "controller",
            one,
            "2@b:9093,3@c:9093",
            "does not include this controller (1)",
        ),
        (
            "controller",
            one,
            "1@a:9093,1@b:9093",
            "voter 1 is listed twice",
        ),
        (
            "controller",
            one,
            "1@a:9093,2@a:9093",
            "voters 1 and 2 have the same address",
        ),
        (
            "controller",
            one,
            "1@a:9094,2@b:9093",
            "no controller listener uses that port",
        ),
        ("controller", both, three, "PLAINTEXT is a broker listener"),
        ("broker", both, three, "CONTROLLER is a controller listener"),
        (
            "broker",
            "PLAINTEXT://127.0.0.1:9092",
            three,
            "includes this node (1), but process.roles=broker",
        ),
        (
            "broker",
            "PLAINTEXT://127.0.0.1:9092",
            "",
            "list the controllers as ID@HOST:PORT",
        ),
    ] {
        let error = quorum(role, listeners, voters).unwrap_err().to_string();
        assert!(error.contains(why), "{error}");
    }
}
