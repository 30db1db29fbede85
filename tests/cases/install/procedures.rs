//! The procedures of docs/kubernetes.md, with the chart's pods and hooks as real processes.

use std::collections::BTreeSet;
use std::net::TcpStream;
use std::process::Command;

use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::{CreateTopicsRequest, DeleteTopicsRequest, TopicName};
use serde_json::{Value, json};
use tarn_tests::kafka::Kafka;
use tarn_tests::network::Network;
use tarn_tests::pki::Authority;
use tarn_tests::ports::free_port;
use tarn_tests::process;
use tarn_tests::raw::RawClient;
use tarn_tests::tarn::Tarn;
use tarn_tests::{cluster, jars, sasl, wait};

use super::clients::{Application, await_readable};
use super::helm::{all_features, render};
use super::release::Release;
use super::{LIMIT, succeed};

const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
const SCRAM: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required";
const SOURCE_PASSWORD: &str = "password-at-the-source";

/// Starts a source that the pods reach with SASL, and returns it with its entry for `mirrors`.
fn start_source<T>(network: &Network, start: impl Fn(&[(&str, &str)]) -> T) -> (T, Value) {
    let address = format!("{}:{}", network.address(0), free_port());
    let listener = format!("PODS://{address}");
    let users = format!("{PLAIN} user_dr=\"{SOURCE_PASSWORD}\";");
    let protocols = "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,PODS:SASL_PLAINTEXT";
    let source = start(&[
        ("listeners+", &listener),
        ("advertised.listeners+", &listener),
        ("listener.security.protocol.map", protocols),
        ("sasl.enabled.mechanisms", "PLAIN"),
        ("listener.name.pods.plain.sasl.jaas.config", &users),
    ]);
    let password = "${directory:/etc/tarn/mirror-secrets/prod:password}";
    let configs = json!({
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "PLAIN",
        "sasl.jaas.config": format!("{PLAIN} username=\"dr\" password=\"{password}\";"),
    });
    let mirror = json!({"source": address, "configs": configs, "topics": ["orders"]});
    (source, mirror)
}

/// An empty namespace with the Secret `prod`.
fn namespace() -> Option<Release> {
    let mut release = Release::new()?;
    release.create_secret("prod", &json!({"password": SOURCE_PASSWORD}));
    Some(release)
}

fn await_mirrored(release: &Release, count: usize) -> BTreeSet<String> {
    wait::until(LIMIT, "all records are mirrored", || {
        let records = release.read("orders")?;
        let report = format!("{} of {count}", records.len());
        (records.len() == count).then_some(records).ok_or(report)
    })
}

/// The hook waits for missing replicas, and for a voter that is down. Pod 2 must be down.
fn check_pre_stop_hook(release: &Release) {
    wait::until(LIMIT, "a partition is under-replicated", || {
        let scrape = |index: usize| release.pods[index].get("livenessProbe", Some("/metrics"));
        let (healthy, all) = ("\ntarn_under_replicated_partitions 0", [0, 1].map(scrape));
        let is_short = |metrics: &String| !metrics.is_empty() && !metrics.contains(healthy);
        all.iter()
            .any(is_short)
            .then_some(())
            .ok_or("none".to_owned())
    });
    let (pod, mut hook) = (&release.pods[0], release.pods[0].pre_stop());
    let run = |hook: &[&str]| process::run(pod.command(hook), LIMIT).unwrap();
    hook[2] = "1";
    assert!(run(&hook).stderr.contains("Another voter is still down"));
    hook.pop();
    assert!(run(&hook).stderr.contains("still under-replicated"));
}

/// With pod 0 down, only an upgrade that restarts no pod may begin.
fn check_pre_upgrade_hook(release: &mut Release, values: &Value) {
    let mut changed = values.clone();
    changed["image"] = json!({"tag": "next"});
    let log = release.upgrade(&render(&changed)).unwrap_err();
    assert!(log.contains("dr-tarn-0 is not ready"), "{log}");
    release.run_hooks(&render(values), "pre-upgrade").unwrap();
}

/// Waits until the external listener is open on so many of the first two pods.
fn await_listening(release: &Release, expected: usize) {
    wait::until(LIMIT, &format!("{expected} pods listen"), || {
        let pods = release.pods[..2].iter();
        let open = pods
            .filter(|pod| TcpStream::connect((pod.address, 9097)).is_ok())
            .count();
        (open == expected).then_some(()).ok_or(open.to_string())
    });
}

#[test]
fn three_pods_keep_serving_and_mirroring_through_a_rolling_restart() {
    let Some(mut release) = namespace() else {
        return;
    };
    release.create_node_certificate();
    let (source, mirror) = start_source(&release.network, Tarn::start_with);
    source.cluster().create_topic("orders", 3, json!({}));
    let mut values = json!({
        "tls": {"secretName": "nodes"}, "mirrorSecrets": ["prod"], "mirrors": {"prod": mirror},
        "config": {
            "auto.create.topics.enable": true, "num.partitions": 3,
            "sasl.enabled.mechanisms": "PLAIN",
            "listener.name.external.plain.sasl.jaas.config": format!(r#"{PLAIN} user_a="b\"c";"#),
        },
        "external": {
            "enabled": true, "protocol": "SASL_PLAINTEXT", "host": "dr-{index}.example.com",
            "standbyMirror": "prod",
        },
    });
    let rendered = render(&values);
    release.apply(&rendered);

    // Alone, and before the other names resolve, a node is alive but not ready.
    release.schedule(0);
    release.pods[0].await_probe("livenessProbe", 200);
    release.pods[0].await_probe("readinessProbe", 503);
    (1..3).for_each(|index| release.schedule(index));
    release.run_hooks(&rendered, "post-install").unwrap();
    let application = Application::inside(&release);
    let mut producer = application.start_producer("local");

    for index in [2, 1, 0] {
        release.pods[index].delete();
        source
            .cluster()
            .produce_many("orders", 3, 30, 100, json!({}));
        producer.await_progress();
        if index == 2 {
            check_pre_stop_hook(&release);
        } else if index == 0 {
            check_pre_upgrade_hook(&mut release, &values);
        }
        release.schedule(index);
        release.await_ready(index);
    }

    // A replaced volume is formatted, unless the values forbid it.
    values["formatEmptyVolumes"] = json!(false);
    release.apply(&render(&values));
    release.pods[1].delete_with_claim();
    release.schedule(1);
    release.pods[1].await_unformatted();
    release.apply(&rendered);
    release.schedule(1);
    release.await_ready(1);
    release.pods[2].delete();

    await_readable(&release, "local", &producer.finish());
    await_mirrored(&release, 90);
    drop(source);
    await_listening(&release, 0);
    release.pods[0].exec("tarn mirror failover prod --all --yes --timeout 150s");
    await_listening(&release, 2);
    let mut client = RawClient::connect_to((release.pods[0].address, 9097).into()).unwrap();
    sasl::plain(&mut client, "a", "b\"c").unwrap();
}

#[test]
fn two_empty_volumes_do_not_form_a_new_cluster() {
    let Some(mut release) = namespace() else {
        return;
    };
    // As on OpenShift, the image does not know the user.
    release.install(&render(&json!({"userId": 1_000_680_000})));
    release.pods[1].delete_with_claim();
    release.pods[2].process.take().unwrap().kill();
    release.pods[2].erase_volume();
    release.schedule(2);
    release.pods[2].await_unformatted();

    // Nor if the node that has the data is down too.
    release.pods[0].process.take().unwrap().kill();
    for index in [1, 2] {
        release.schedule(index);
        release.pods[index].await_unformatted();
    }
}

#[test]
#[ignore = "starts a cluster only to stop it"]
fn a_release_that_is_down_upgrades_but_does_not_shrink() {
    let Some(mut release) = namespace() else {
        return;
    };
    let rendered = render(&json!({}));
    release.install(&rendered);
    for pod in &mut release.pods {
        pod.process.take().unwrap().kill();
    }
    release.run_hooks(&rendered, "pre-upgrade").unwrap();
    let mut formed = release.objects.named("ConfigMap", "dr-tarn-formed").clone();
    formed["data"]["REPLICAS"] = json!("5");
    release.objects.put(&formed);
    let log = release.run_hooks(&rendered, "pre-upgrade").unwrap_err();
    assert!(log.contains("No pod was removed"), "{log}");
}

/// The brokers that have a replica of a topic, or of any topic.
fn hosts_of(release: &Release, topic: Option<&str>) -> BTreeSet<i32> {
    let mut topics = release.metadata(9094).topics;
    topics.retain(|it| topic.is_none_or(|name| it.name.as_ref().unwrap().as_str() == name));
    let partitions = topics.into_iter().flat_map(|it| it.partitions);
    let replicas = partitions.flat_map(|it| it.replica_nodes);
    replicas.map(|id| id.0).collect()
}

/// Waits until exactly the first `count` nodes have replicas of a topic, or of any topic.
fn await_hosts(release: &Release, topic: Option<&str>, count: i32) {
    wait::until(LIMIT, "the replicas are on the expected brokers", || {
        let hosts = hosts_of(release, topic);
        let is_expected = hosts == BTreeSet::from_iter(100..100 + count);
        is_expected
            .then_some(())
            .ok_or(format!("{topic:?}: {hosts:?}"))
    });
}

/// Each broker has its ID, its rack, and the node port of its Service.
fn check_brokers(release: &Release) {
    let brokers = release.metadata(9097).brokers;
    assert_eq!(brokers.len(), 5);
    for broker in brokers {
        let index = usize::try_from(broker.node_id.0 - 100).unwrap();
        let service = release
            .objects
            .named("Service", &format!("dr-tarn-ext-{index}"));
        assert_eq!(service["spec"]["ports"][0]["nodePort"], broker.port);
        assert_eq!(broker.host.as_str(), "nodes.example.com");
        assert_eq!(broker.rack.unwrap().as_str(), ["a", "b", "c"][index % 3]);
    }
}

/// A topic with five replicas makes the upgrade to three nodes fail, and all five keep running.
fn check_impossible_shrink(release: &mut Release, values: &Value) {
    let name = TopicName("wide".into());
    let topic = CreatableTopic::default()
        .with_name(name.clone())
        .with_num_partitions(1)
        .with_replication_factor(5);
    let create = CreateTopicsRequest::default().with_topics(vec![topic]);
    let mut client = RawClient::connect_to(release.bootstrap()).unwrap();
    assert_eq!(client.call(5, &create).unwrap().topics[0].error_code, 0);
    await_hosts(release, Some("wide"), 5);

    let log = release.upgrade(&render(values)).unwrap_err();
    assert!(
        log.contains("wide") && log.contains("No pod was removed"),
        "{log}"
    );
    assert_eq!(cluster::brokers(release.bootstrap()).unwrap(), 5);
    assert_eq!(hosts_of(release, Some("wide")).len(), 5);

    let delete = DeleteTopicsRequest::default().with_topic_names(vec![name]);
    assert_eq!(client.call(4, &delete).unwrap().responses[0].error_code, 0);
    await_hosts(release, Some("wide"), 0);
}

#[test]
#[ignore = "takes minutes"]
fn a_release_grows_and_shrinks_under_load() {
    let Some(mut release) = namespace() else {
        return;
    };
    let (source, mut mirror) = start_source(&release.network, Tarn::start_with);
    source.cluster().create_topic("orders", 20, json!({}));
    let produce = || {
        source
            .cluster()
            .produce_many("orders", 20, 200, 100, json!({}))
    };
    produce();
    // Each of these partitions is lost with its broker, unless it is moved first.
    mirror["replication-factor"] = json!(1);
    let three = json!({
        "firstNodeId": 100, "rack": {"names": ["a", "b", "c"]}, "reassignmentThrottle": "20MB",
        "mirrorSecrets": ["prod"], "mirrors": {"prod": mirror},
        "external": {
            "enabled": true, "type": "NodePort", "protocol": "PLAINTEXT",
            "host": "nodes.example.com", "port": 30100,
        },
        "config": {"auto.create.topics.enable": true, "num.partitions": 6},
    });
    let mut five = three.clone();
    five["replicas"] = json!(5);
    release.install(&render(&three));
    let application = Application::inside(&release);
    let mut producer = application.start_producer("local");
    let first_hosts = [0, 1, 2].map(|index| release.pods[index].host);

    // The second round reuses the volumes that the first one left behind.
    for round in 1..=2 {
        release.upgrade(&render(&five)).unwrap();
        await_hosts(&release, Some("orders"), 5);
        await_hosts(&release, Some("local"), 5);
        check_brokers(&release);
        producer.await_progress();
        if round == 1 {
            check_impossible_shrink(&mut release, &three);
        } else {
            // Partitions that missed the drain fail the upgrade, and return with their pods.
            let log = release.finish_upgrade(&render(&three)).unwrap_err();
            assert!(log.contains("103 104 are still needed"), "{log}");
            release.upgrade(&render(&five)).unwrap();
            await_mirrored(&release, 400);
        }
        produce();
        release.upgrade(&render(&three)).unwrap();
        await_hosts(&release, None, 3);
        let status = release.pods[0].exec("tarn cluster status --json");
        let status: Value = status.parse().unwrap();
        assert_eq!(status["brokers"].as_array().unwrap().len(), 3, "{status}");
        await_mirrored(&release, 200 * (round + 1));
    }
    assert_eq!([0, 1, 2].map(|index| release.pods[index].host), first_hosts);
    await_readable(&release, "local", &producer.finish());
    release.pods[0].exec("tarn mirror verify prod");
}

/// An application that resolves only the public names, and trusts only their CA.
fn outside(release: &Release, authority: &Authority, user: &str, password: &str) -> Application {
    let quoted = password.replace('"', r#"\\""#);
    let security = format!(
        "security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\n\
         sasl.jaas.config={SCRAM} username=\"{user}\" password=\"{quoted}\";\n\
         ssl.truststore.type=PEM\nssl.truststore.location={}\n",
        authority.certificate_file().display()
    );
    let bootstrap = "dr-bootstrap.example.com:9097";
    Application::new(&release.outside_names(), bootstrap, &security)
}

/// The console's response to a login.
fn log_in(release: &Release, authority: &Authority, password: &str) -> String {
    let (host, address) = (release.objects.host_name(0), release.pods[0].address);
    let login = json!({"user": "admin", "password": password});
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--include", "--noproxy", "*", "--cacert"])
        .arg(authority.certificate_file())
        .args(["--resolve", &format!("{host}:8080:{address}")])
        .args(["--header", "Host: dr-tarn-console:8080"])
        .args(["--json", &login.to_string()])
        .arg(format!("https://{host}:8080/api/v1/session"));
    succeed(curl)
}

#[test]
#[ignore = "takes minutes"]
fn a_secured_release_fails_over_from_kafka_for_an_external_client() {
    const PASSWORD: &str = "first, \"password\" of $admin]";
    const ROTATED: &str = "second-password-of-admin";
    let Some(mut release) = namespace() else {
        return;
    };
    let internal = release.create_node_certificate();
    let public = release.create_certificate("external", "*.example.com");
    release.create_secret("admin", &json!({"password": PASSWORD}));
    let start = |settings: &[(&str, &str)]| Kafka::start_with(jars::KAFKA_CURRENT, settings);
    let (mut source, mirror) = start_source(&release.network, start);
    source.cluster().create_topic("orders", 8, json!({}));
    let records =
        Vec::from_iter((0..80).map(|n| json!({"value": format!("old-{n}"), "partition": n % 8})));
    source
        .cluster()
        .produce("orders", json!(records), json!({}));

    let mut values = all_features();
    values["replicas"] = json!(4);
    values["firstNodeId"] = json!(100);
    values["mirrors"]["prod"] = mirror;
    values["config"]["super.users"] = json!("User:operator");
    let rendered = render(&values);
    let mut logs = release.install(&rendered);
    let admin = outside(&release, &public, "admin", PASSWORD);
    let mirrored = admin.consume("orders", 80).stdout;
    assert_eq!(BTreeSet::from_iter(mirrored.lines()).len(), 80);
    assert!(log_in(&release, &internal, PASSWORD).starts_with("HTTP/1.1 200"));
    let status = release.pods[3].exec("tarn cluster status");
    assert!(status.contains("zone-2"), "{status}");

    // Other users need ACLs, unless `config` makes them super users.
    for user in ["guest", "operator"] {
        release.pods[0].exec(&format!(
            "echo password-of-{user} | tarn user create {user}"
        ));
    }

    source.kill();
    release.pods[1].exec("tarn mirror failover prod --all --yes --timeout 150s");
    let operator = outside(&release, &public, "operator", "password-of-operator");
    let mut producer = operator.start_producer("orders");
    let guest = outside(&release, &public, "guest", "password-of-guest");
    let denied = guest.consume("orders", 1);
    let said = denied.stdout + &denied.stderr;
    assert!(said.contains("AuthorizationException"), "{said}");

    // With the source gone: replace a volume, then shrink and change the password.
    release.pods[2].delete_with_claim();
    release.schedule(2);
    release.await_ready(2);
    producer.await_progress();
    release.create_secret("admin", &json!({"password": ROTATED}));
    values["replicas"] = json!(3);
    logs += &release.upgrade(&render(&values)).unwrap();
    let count = 80 + producer.finish().len();
    let admin = outside(&release, &public, "admin", ROTATED);
    let read = admin.consume("orders", count).stdout;
    assert_eq!(BTreeSet::from_iter(read.lines()).len(), count);
    assert!(log_in(&release, &internal, PASSWORD).starts_with("HTTP/1.1 401"));

    logs += &json!(rendered.0).to_string();
    for process in release.pods.iter().filter_map(|pod| pod.process.as_ref()) {
        logs += &process.output();
    }
    for secret in ["of $admin", ROTATED, SOURCE_PASSWORD] {
        assert!(!logs.contains(secret), "{secret}");
    }
}
