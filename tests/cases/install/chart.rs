//! The Helm chart: linted, rendered, and run as three processes without Kubernetes.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use serde_json::{Value, json};
use tarn_tests::jars::{self, KAFKA_CURRENT, Logging};
use tarn_tests::network::Network;
use tarn_tests::pki::{Authority, Store};
use tarn_tests::ports::free_port;
use tarn_tests::process::{self, Output, Process, Scratch};
use tarn_tests::tarn::Tarn;
use tarn_tests::{cluster, not_run, raw, records, wait};

use super::packages::image;
use super::pod::{Objects, Pod};
use super::{LIMIT, VERSION, network, repository, yaml_documents};

const NAMESPACE: &str = "recovery";
const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";

fn has_helm() -> bool {
    let found = Command::new("helm").arg("version").output().is_ok();
    if !found {
        not_run::note("helm is not installed");
    }
    found
}

/// Runs `helm` on the chart, with the required values and `values`.
fn helm(arguments: &[&str], values: &Value) -> Output {
    let scratch = Scratch::new("helm");
    let mut command = Command::new("helm");
    command.env_clear().env("HOME", scratch.path());
    command.env("PATH", std::env::var_os("PATH").unwrap());
    command.args(arguments).args(["--namespace", NAMESPACE]);
    command.arg(repository().join("config/helm/tarn"));
    let required = json!({"clusterId": "4L6g3nShT-eMCtK--X86sw", "image": {"repository": "tarn"}});
    for (name, content) in [("required", &required), ("values", values)] {
        let file = scratch.path().join(name);
        fs::write(&file, content.to_string()).unwrap();
        command.arg("--values").arg(file);
    }
    process::run(command, LIMIT).unwrap()
}

fn render(values: &Value) -> Objects {
    for_success(helm(&["lint", "--strict"], values));
    let rendered = for_success(helm(&["template", "dr"], values));
    Objects(yaml_documents(&rendered))
}

fn for_success(output: Output) -> String {
    assert_eq!(output.code, 0, "{output:?}");
    output.stdout
}

#[test]
fn the_chart_renders_consistent_objects_and_rejects_invalid_values() {
    if !has_helm() {
        return;
    }
    let objects = render(&json!({
        "podMonitor": {"enabled": true, "labels": {"release": "prometheus"}},
        "config": {"log.retention.ms": 6_048_000_000_u64, "a.b": "x\\y\nz"},
    }));
    let template = &objects.stateful_set()["spec"]["template"];
    let image = &objects.pod_spec()["containers"][0]["image"];
    assert_eq!(*image, format!("tarn:{VERSION}"));
    let spec = |kind| &objects.all(kind).next().unwrap()["spec"];
    let spread = &objects.pod_spec()["affinity"]["podAntiAffinity"];
    let selectors = [
        &spec("StatefulSet")["selector"],
        &spec("PodDisruptionBudget")["selector"],
        &spec("PodMonitor")["selector"],
        &spec("NetworkPolicy")["podSelector"],
        &spec("NetworkPolicy")["ingress"][1]["from"][0]["podSelector"],
        &spread["requiredDuringSchedulingIgnoredDuringExecution"][0]["labelSelector"],
    ];
    let of_services = objects.all("Service").map(|it| &it["spec"]["selector"]);
    for labels in selectors
        .iter()
        .map(|it| &it["matchLabels"])
        .chain(of_services)
    {
        assert_eq!(labels["app.kubernetes.io/instance"], "dr");
        for (name, value) in labels.as_object().unwrap() {
            assert_eq!(template["metadata"]["labels"][name], *value);
        }
    }
    for service in objects.all("Service") {
        for port in service["spec"]["ports"].as_array().unwrap() {
            assert_eq!(port["port"], objects.port(&port["targetPort"]));
        }
    }
    let file = &objects.named("ConfigMap", &json!("dr-tarn"))["data"]["server.properties"];
    for line in ["log.retention.ms=6048000000", r"a.b=x\\y\nz"] {
        assert!(
            file.as_str().unwrap().lines().any(|it| it == line),
            "{file}"
        );
    }

    // Pods restart exactly when their template changes.
    let pods = |values| render(&values).stateful_set()["spec"]["template"].clone();
    let default = pods(json!({}));
    assert_eq!(pods(json!({"formatEmptyVolumes": false})), default);
    assert_ne!(pods(json!({"config": {"num.partitions": 2}})), default);
    assert_ne!(pods(json!({"antiAffinity": {"required": false}})), default);

    for (values, named) in [
        (json!({"clusterId": ""}), "clusterId"),
        (json!({"replicas": 5}), "replicas"),
        (json!({"clientProtocol": "SSL"}), "tls.secretName"),
    ] {
        let output = helm(&["template", "dr"], &values);
        assert!(
            output.code != 0 && output.stderr.contains(named),
            "{output:?}"
        );
    }
}

/// The pods of a release, with the network and the name service that Kubernetes would provide.
struct Release {
    objects: Objects,
    pods: Vec<Pod>,
    /// The number of each pod's host in the network; a new pod gets a new one.
    hosts: [i32; 3],
    network: Network,
    scratch: Scratch,
}

impl Release {
    fn schedule(&mut self, index: usize) {
        let host = self.hosts.iter().max().unwrap() + 1;
        self.hosts[index] = host;
        self.pods[index].address = self.network.address(host);
        self.pods[index].machine.network = Some(self.network.launcher(host));
        let mut names = String::new();
        for (index, pod) in self
            .pods
            .iter()
            .enumerate()
            .filter(|it| self.hosts[it.0] > 0)
        {
            let name = self.objects.host_name(NAMESPACE, index);
            names.push_str(&format!("{} {name}\n", pod.address));
        }
        // Renamed into place, because running nodes and the producer read these files.
        let files = self.pods.iter().map(|pod| pod.machine.path("/etc/hosts"));
        for file in files.chain([self.scratch.path().join("hosts")]) {
            fs::write(file.with_extension("new"), &names).unwrap();
            fs::rename(file.with_extension("new"), file).unwrap();
        }
        self.pods[index].launch(&self.objects);
    }

    fn await_ready(&mut self, index: usize) {
        self.pods[index].await_probe(&self.objects, "readinessProbe", 200);
    }

    /// Runs a line in the first pod, as `kubectl exec` does.
    fn exec(&self, line: &str) -> String {
        let pod = &self.pods[0];
        pod.machine.shell(&pod.login(&self.objects), line)
    }

    /// All records of a topic, each as `partition:offset:value digest`.
    fn read(&self, topic: &str) -> Result<BTreeSet<String>, String> {
        let port = self.objects.port(&json!("clients"));
        let partitions = cluster::partitions((self.pods[0].address, port).into(), topic);
        let mut all = BTreeSet::new();
        for partition in partitions.map_err(|error| error.to_string())? {
            let leader = usize::try_from(partition.leader_id.0).map_err(|_| "no leader")?;
            let (topic, index) = (raw::Topic::Name(topic.into()), partition.partition_index);
            let consume = || raw::consume(port, &topic, index, false);
            let read = self.network.inside(self.hosts[leader], consume);
            for record in read.map_err(|error| error.to_string())? {
                let fields: Vec<&str> = record.split(':').collect();
                all.insert(format!("{index}:{}:{}", fields[1], fields[4]));
            }
        }
        Ok(all)
    }

    /// Kafka's Java producer, which prints every acknowledgement.
    fn start_producer(&self) -> Process {
        let dir = self.scratch.path();
        let config = "retries=2147483647\nenable.idempotence=true\nmax.block.ms=180000\n\
                      request.timeout.ms=5000\ndelivery.timeout.ms=180000\n";
        fs::write(dir.join("producer"), config).unwrap();
        let servers = [0, 1, 2].map(|it| format!("{}:9094", self.objects.host_name(NAMESPACE, it)));
        let mut java = jars::java(KAFKA_CURRENT, 128, &Logging::write(dir, "OFF"));
        java.current_dir(dir)
            .args(["-Djdk.net.hosts.file=hosts", "-Dsun.net.inetaddr.ttl=0"])
            .arg("org.apache.kafka.tools.VerifiableProducer")
            .args(["--bootstrap-server", &servers.join(","), "--topic", "local"])
            .args(["--command-config", "producer", "--acks", "-1"])
            .args(["--throughput", "100", "--max-messages", "100000"])
            .args(["--repeating-keys", "20"]);
        Process::spawn("producer", java, &dir.join("producer.log")).unwrap()
    }
}

/// The acknowledged records, in the form of [`Release::read`]. No send may have failed.
fn acknowledged(producer: &Process) -> BTreeSet<String> {
    let output = producer.output();
    assert!(!output.contains("producer_send_error"), "{output}");
    let events = output.lines().filter_map(|line| line.parse::<Value>().ok());
    let sent = events.filter(|event| event["name"] == "producer_send_success");
    sent.map(|it| {
        let value = records::digest(it["value"].as_str().map(str::as_bytes));
        format!("{}:{}:{value}", it["partition"], it["offset"])
    })
    .collect()
}

fn await_progress(producer: &mut Process) {
    let goal = acknowledged(producer).len() + 40;
    wait::until(LIMIT, "the producer makes progress", || {
        producer.check_running().unwrap();
        let count = acknowledged(producer).len();
        (count >= goal)
            .then_some(())
            .ok_or(format!("{count} of {goal}"))
    });
}

/// A source that the pods can reach with SASL, and its address for them.
fn start_source(network: &Network) -> (Tarn, String) {
    let address = format!("{}:{}", network.address(0), free_port());
    let listener = format!("PODS://{address}");
    let users = format!("{PLAIN} user_dr=\"secret\";");
    let protocols = "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,PODS:SASL_PLAINTEXT";
    let source = Tarn::start_with(&[
        ("listeners+", &listener),
        ("advertised.listeners+", &listener),
        ("listener.security.protocol.map", protocols),
        ("sasl.enabled.mechanisms", "PLAIN"),
        ("listener.name.pods.plain.sasl.jaas.config", &users),
    ]);
    (source, address)
}

fn secrets() -> [Value; 2] {
    let authority = Authority::new("chart");
    let hosts = format!("*.dr-tarn-nodes.{NAMESPACE}.svc.cluster.local");
    let identity = authority.issue_for("node", &[&hosts]);
    let read = |file| fs::read_to_string(file).unwrap();
    let tls = json!({
        "tls-combined.pem": read(identity.keystore_file(Store::Pem)),
        "ca.crt": read(authority.certificate_file()),
    });
    [("nodes", tls), ("prod", json!({"password": "secret"}))]
        .map(|(name, data)| json!({"kind": "Secret", "metadata": {"name": name}, "data": data}))
}

/// The hook waits for missing replicas, but not for a node that is down. Pod 2 must be down.
fn check_pre_stop_hook(release: &Release) {
    wait::until(LIMIT, "a partition is under-replicated", || {
        let scrape = |index: usize| release.pods[index].get(9404, "/metrics").map(|it| it.body);
        let healthy = "\ntarn_under_replicated_partitions 0";
        let is_healthy = scrape(0)?.contains(healthy) && scrape(1)?.contains(healthy);
        (!is_healthy).then_some(()).ok_or("none".to_owned())
    });
    let (pod, mut hook) = (&release.pods[0], release.objects.pre_stop());
    let run = |hook: &[&str]| {
        let command = pod.machine.command(&pod.login(&release.objects), hook);
        process::run(command, LIMIT).unwrap()
    };
    assert_eq!(run(&hook).code, 0);
    hook.pop();
    hook[2] = "2";
    assert!(run(&hook).stderr.contains("still under-replicated"));
}

#[test]
fn three_pods_keep_serving_and_mirroring_through_a_rolling_restart() {
    let machines: Option<Vec<_>> = (0..3).map(|_| image()).collect();
    let (true, Some(network), Some(machines)) = (has_helm(), network(8), machines) else {
        return;
    };
    let secrets = secrets();
    let objects = |format: bool| {
        let mut objects = render(&json!({
            "formatEmptyVolumes": format, "tls": {"secretName": "nodes"}, "mirrorSecrets": ["prod"],
            "config": {"auto.create.topics.enable": true, "num.partitions": 3},
        }));
        objects.0.extend(secrets.clone());
        objects
    };
    let (source, source_address) = start_source(&network);
    let mut release = Release {
        objects: objects(true),
        pods: Vec::from_iter((0..).zip(machines).map(|(index, it)| Pod::new(index, it))),
        hosts: [0; 3],
        network,
        scratch: Scratch::new("release"),
    };

    // Alone, and before the other names resolve, a node is alive but not ready.
    release.schedule(0);
    release.pods[0].await_probe(&release.objects, "livenessProbe", 200);
    release.pods[0].await_probe(&release.objects, "readinessProbe", 503);
    (1..3).for_each(|index| release.schedule(index));
    (0..3).for_each(|index| release.await_ready(index));
    wait::until(LIMIT, "the first node knows all brokers", || {
        let brokers = cluster::brokers((release.pods[0].address, 9094).into());
        brokers.ok().filter(|it| *it == 3).ok_or(String::new())
    });

    source.cluster().create_topic("orders", 3, json!({}));
    release.exec(&format!(
        "tarn mirror create prod --source {source_address} --set sasl.mechanism=PLAIN \
         --set security.protocol=SASL_PLAINTEXT --set 'sasl.jaas.config={PLAIN} username=\"dr\" \
         password=\"${{directory:/etc/tarn/mirror-secrets/prod:password}}\";'"
    ));
    release.exec("tarn mirror add prod orders --timeout 150s");
    let mut producer = release.start_producer();
    await_progress(&mut producer);

    release.objects = objects(false);
    for index in [2, 1, 0] {
        release.pods[index].delete(&release.objects);
        source
            .cluster()
            .produce_many("orders", 3, 30, 100, json!({}));
        await_progress(&mut producer);
        if index == 2 {
            check_pre_stop_hook(&release);
        }
        release.schedule(index);
        release.await_ready(index);
    }

    // A replaced volume is formatted only on request.
    release.pods[1].delete(&release.objects);
    release.pods[1].machine.as_root("rm -r /var/lib/tarn/data");
    release.schedule(1);
    let mut rejected = release.pods[1].process.take().unwrap();
    assert_eq!(rejected.wait(LIMIT).unwrap().code(), Some(1));
    assert!(rejected.tail(1).contains("is not formatted"));
    release.objects = objects(true);
    release.schedule(1);
    release.await_ready(1);
    release.pods[2].delete(&release.objects);
    await_progress(&mut producer);

    producer.kill();
    let acknowledged = acknowledged(&producer);
    wait::until(LIMIT, "all records are readable", || {
        let (local, mirrored) = (release.read("local")?, release.read("orders")?.len());
        let missing = acknowledged.difference(&local).count();
        let report = format!("{missing} acknowledged records are missing, {mirrored} mirrored");
        (missing == 0 && mirrored == 90).then_some(()).ok_or(report)
    });
    drop(source);
    release.exec("tarn mirror failover prod --all --yes --timeout 150s");
}
