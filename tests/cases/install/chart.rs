//! What the Helm chart renders, and which values it rejects.

use serde_json::{Value, json};

use super::helm::{self, all_features, are_installed, chart, render};
use super::objects::{Objects, find, items, port, selects, text};
use super::{VERSION, repository};

fn properties(objects: &Objects) -> Vec<&str> {
    let file = &objects.named("ConfigMap", "dr-tarn")["data"]["server.properties"];
    text(file).lines().collect()
}

/// Every selector finds the nodes and no hook, and the NetworkPolicy admits the public ports.
fn check_selectors_and_ports(objects: &Objects) {
    let template = objects.template();
    let mut labels = template["metadata"]["labels"].clone();
    let spec = |kind| &objects.all(kind).next().unwrap()["spec"];
    let spread = &template["spec"]["affinity"]["podAntiAffinity"];
    let ingress = &spec("NetworkPolicy")["ingress"];
    let selectors = [
        &spec("StatefulSet")["selector"],
        &spec("PodDisruptionBudget")["selector"],
        &spec("PodMonitor")["selector"],
        &spec("NetworkPolicy")["podSelector"],
        &ingress[1]["from"][0]["podSelector"],
        &spread["requiredDuringSchedulingIgnoredDuringExecution"][0]["labelSelector"],
    ];
    let selectors = selectors.iter().map(|it| &it["matchLabels"]);
    let of_services = objects.all("Service").map(|it| &it["spec"]["selector"]);
    let pod_name = "statefulset.kubernetes.io/pod-name";
    for selector in selectors.chain(of_services) {
        assert_eq!(selector["app.kubernetes.io/instance"], "dr");
        labels[pod_name] = selector[pod_name].clone();
        assert!(selects(selector, &labels), "{selector}");
        for job in objects.all("Job") {
            let hook = &job["spec"]["template"]["metadata"]["labels"];
            let admitted = &ingress[2]["from"][0]["podSelector"]["matchLabels"];
            assert!(!selects(selector, hook) && selects(admitted, hook));
        }
    }
    for service in objects.all("Service") {
        for entry in items(&service["spec"]["ports"]) {
            assert_eq!(entry["port"], port(template, &entry["targetPort"]));
        }
    }
    for entry in items(&template["spec"]["containers"][0]["ports"]) {
        let is_open =
            items(&ingress[0]["ports"]).contains(&json!({"port": entry["containerPort"]}));
        let is_internal = ["controller", "brokers"].contains(&text(&entry["name"]));
        assert_ne!(is_open, is_internal, "{entry}");
    }
}

#[test]
fn the_chart_renders_consistent_objects() {
    if !are_installed(&["helm"]) {
        return;
    }
    let mut rendered = Vec::new();
    for mut values in [json!({}), all_features()] {
        values["podMonitor"] = json!({"enabled": true, "labels": {"release": "prometheus"}});
        values["config"]["log.retention.ms"] = json!(6_048_000_000_u64);
        values["config"]["a.b"] = json!("x\\y\nz");
        values["config"]["log.dirs"] = json!("/var/lib/tarn/other");
        let lint = helm::run(&chart(), &["lint", "--strict"], &values);
        assert_eq!(lint.code, 0, "{lint:?}");
        let objects = render(&values);
        check_selectors_and_ports(&objects);
        let image = &objects.template()["spec"]["containers"][0]["image"];
        assert_eq!(*image, format!("tarn:{VERSION}"));
        let file = properties(&objects);
        for line in ["log.retention.ms=6048000000", r"a.b=x\\y\nz"] {
            assert!(file.contains(&line), "{file:?}");
        }
        let directories = Vec::from_iter(file.iter().filter(|it| it.starts_with("log.dirs=")));
        assert_eq!(directories, [&"log.dirs=/var/lib/tarn/other"]);
        rendered.push(objects);
    }

    let objects = &rendered[1];
    for index in 0..5 {
        let service = objects.named("Service", &format!("dr-tarn-ext-{index}"));
        let pod = &service["spec"]["selector"]["statefulset.kubernetes.io/pod-name"];
        assert_eq!(*pod, objects.pod_name(index));
        let name = &service["metadata"]["annotations"]["example.com/name"];
        assert_eq!(*name, format!("dr-{index}.example.com"));
    }
    let spec = &objects.template()["spec"];
    objects.named("ServiceAccount", text(&spec["serviceAccountName"]));
    for probe in ["livenessProbe", "readinessProbe"] {
        let get = &spec["containers"][0][probe]["httpGet"];
        assert_eq!(get["scheme"], "HTTPS");
        assert_eq!(port(objects.template(), &get["port"]), 9405);
    }
    let monitor = &objects.named("PodMonitor", "dr-tarn")["spec"];
    assert_eq!(monitor["podMetricsEndpoints"][0]["scheme"], "https");
}

#[test]
fn probes_hooks_and_the_console_avoid_a_standby_listener() {
    if !are_installed(&["helm"]) {
        return;
    }
    let mut values = all_features();
    values["external"]["standbyMirror"] = json!("prod");
    values["clientProtocol"] = json!("SSL");
    let objects = render(&values);
    for line in [
        "listener.name.external.standby.mirror=prod",
        "console.listener=http://127.0.0.1:8080",
    ] {
        assert!(properties(&objects).contains(&line), "{line}");
    }
    let probe = &objects.template()["spec"]["containers"][0]["readinessProbe"];
    assert_eq!(probe["httpGet"]["path"], "/readyz");

    let objects = render(&json!({"config": {"listener.name.clients.standby.mirror": "prod"}}));
    let hook = objects.all("Job").next().unwrap().to_string();
    assert!(hook.contains(":9096") && !hook.contains(":9094"), "{hook}");
}

#[test]
fn pods_restart_only_for_values_that_they_read_at_startup() {
    if !are_installed(&["helm"]) {
        return;
    }
    let default = render(&json!({}));
    let checksum = |objects: &Objects| {
        objects.named("ConfigMap", "dr-tarn-formed")["data"]["POD_TEMPLATE"].clone()
    };
    for (values, restarts) in [
        (json!({"formatEmptyVolumes": false}), false),
        (json!({"formatEmptyVolumes": true}), false),
        (json!({"replicas": 5}), false),
        (
            json!({"mirrors": {"prod": {"source": "kafka:9092"}}}),
            false,
        ),
        (json!({"config": {"num.partitions": 2}}), true),
        (json!({"rack": {"names": ["a", "b"]}}), true),
        (json!({"antiAffinity": {"required": false}}), true),
    ] {
        let objects = render(&values);
        let changes = objects.template() != default.template();
        assert_eq!(changes, restarts, "{values}");
        let hook_sees_change = checksum(&objects) != checksum(&default);
        assert_eq!(hook_sees_change, restarts, "{values}");
    }
}

#[test]
fn the_chart_keeps_what_installed_releases_depend_on() {
    if !are_installed(&["helm"]) {
        return;
    }
    let mut immutable = render(&all_features()).stateful_set()["spec"].clone();
    for mutable in ["replicas", "template", "minReadySeconds"] {
        immutable.as_object_mut().unwrap().remove(mutable);
    }
    let labels = json!({"app.kubernetes.io/name": "tarn", "app.kubernetes.io/instance": "dr"});
    let storage = json!({"requests": {"storage": "100Gi"}});
    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": storage});
    let expected = json!({
        "serviceName": "dr-tarn-nodes",
        "podManagementPolicy": "Parallel",
        "selector": {"matchLabels": labels},
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}],
    });
    assert_eq!(immutable, expected);

    // A variable of the user replaces that of the chart, and a default of values.yaml.
    let own = json!({"name": "KAFKA_ADVERTISED_LISTENERS", "value": "OWN://$(POD_NAME):1"});
    let objects =
        render(&json!({"env": [own, {"name": "KAFKA_MIN_INSYNC_REPLICAS", "value": "1"}]}));
    let variables = &objects.template()["spec"]["containers"][0]["env"];
    assert_eq!(find(variables, &own["name"]), Some(&own));
}

#[test]
fn the_chart_adapts_its_pods_to_the_platform() {
    if !are_installed(&["helm"]) {
        return;
    }
    let volume = json!({"name": "archive", "persistentVolumeClaim": {"claimName": "shared"}});
    let mount = json!({"name": "archive", "mountPath": "/archive"});
    let mut values = all_features();
    values["userId"] = json!("auto");
    values["podSecurityContext"] = json!({"supplementalGroups": [1_000_680_000]});
    values["containerSecurityContext"] = json!({"readOnlyRootFilesystem": false});
    values["extraVolumes"] = json!([volume]);
    values["extraVolumeMounts"] = json!([mount]);
    let objects = render(&values);
    let node = &objects.template()["spec"];
    assert!(items(&node["volumes"]).contains(&volume));
    assert!(items(&node["containers"][0]["volumeMounts"]).contains(&mount));
    for owner in objects.all("Job").chain([objects.stateful_set()]) {
        let pod = &owner["spec"]["template"];
        assert_eq!(pod["metadata"]["labels"]["team"], "dr");
        assert_eq!(pod["spec"]["priorityClassName"], "critical");
        let without_ids = json!({
            "runAsNonRoot": true,
            "fsGroupChangePolicy": "OnRootMismatch",
            "seccompProfile": {"type": "RuntimeDefault"},
            "supplementalGroups": [1_000_680_000],
        });
        assert_eq!(pod["spec"]["securityContext"], without_ids);
        let container = &pod["spec"]["containers"][0]["securityContext"];
        assert_eq!(container["readOnlyRootFilesystem"], false);
        assert_eq!(container["allowPrivilegeEscalation"], false);
    }
}

#[test]
fn the_chart_puts_credentials_only_in_a_secret() {
    if !are_installed(&["helm"]) {
        return;
    }
    let reference = std::fs::read_to_string(repository().join("docs/configuration.md")).unwrap();
    let rows = reference.lines().filter(|row| row.contains("| password |"));
    let mut keys = Vec::from_iter(rows.map(|row| row.split('`').nth(1).unwrap()));
    keys.retain(|key| !key.contains("certificate"));
    assert!(keys.contains(&"archive.s3.secret.access.key"), "{keys:?}");
    let login = "Module required awsSecretAccessKey=\"hunter2\" password=\"hunter2\";";
    let mut values = json!({"mirrors": {"prod": {"configs": {"sasl.jaas.config": login}}}});
    for key in &keys {
        values["config"][key] = json!("hunter2");
    }
    let objects = render(&values);
    for object in &objects.0 {
        let has_secret = object.to_string().contains("hunter2");
        assert_eq!(has_secret, object["kind"] == "Secret", "{object}");
    }
    values["config"][keys[0]] = json!("rotated");
    assert_ne!(render(&values).template(), objects.template());
}

#[track_caller]
fn assert_rejected(values: &Value, named: &str) {
    let output = helm::run(&chart(), &["template", "dr"], values);
    let is_rejected = output.code != 0 && output.stderr.contains(named);
    assert!(is_rejected, "{values}: {}", output.stderr);
}

#[test]
fn the_chart_rejects_mistyped_values() {
    if !are_installed(&["helm"]) {
        return;
    }
    let sections = "image tls external admin acls console rack serviceAccount storage resources \
                    antiAffinity networkPolicy podMonitor";
    for section in sections.split(' ') {
        assert_rejected(&json!({section: {"mistyped": "x"}}), "mistyped");
    }
    for (values, named) in [
        (json!({"replicaCount": 5}), "replicaCount"),
        (json!({"clusterId": ""}), "clusterId"),
        (json!({"replicas": 2}), "replicas"),
        (json!({"userId": 0}), "userId"),
        (json!({"acls": {"enabled": "false"}}), "enabled"),
        (json!({"storage": {"size": "100GB"}}), "size"),
        (json!({"mirrors": {"prod": {"topic": ["a"]}}}), "topic"),
        (
            json!({"env": [{"name": "A", "valuefrom": {}}]}),
            "valuefrom",
        ),
    ] {
        assert_rejected(&values, named);
    }
}

#[test]
fn a_number_that_helm_would_round_needs_quotes() {
    if !are_installed(&["helm"]) {
        return;
    }
    let key = "log.message.timestamp.after.max.ms";
    for number in [i64::MAX, (1 << 53) + 1, i64::MIN] {
        assert_rejected(&json!({"config": {key: number}}), key);
        for value in [json!(number), json!([number])] {
            let mirror = json!({"source": "kafka:9092", "configs": {"some.ms": value}});
            assert_rejected(&json!({"mirrors": {"prod": mirror}}), "some.ms");
        }
    }
    let largest = (1_i64 << 53) - 1;
    for (value, written) in [
        (json!(largest), largest),
        (json!(i64::MAX.to_string()), i64::MAX),
    ] {
        let objects = render(&json!({"config": {key: value}}));
        let line = format!("{key}={written}");
        assert!(properties(&objects).contains(&line.as_str()), "{line}");
    }
}

#[test]
fn the_chart_rejects_values_that_conflict() {
    if !are_installed(&["helm"]) {
        return;
    }
    let variable = json!({"name": "KAFKA_NUM_PARTITIONS", "value": "2"});
    for (values, named) in [
        (
            json!({"external": {"standbyMirror": "m"}}),
            "external.enabled",
        ),
        (json!({"clientProtocol": "SSL"}), "tls.secretName"),
        (json!({"acls": {"enabled": true}}), "tls.secretName"),
        (
            json!({"config": {"authorizer.class.name": "A"}}),
            "tls.secretName",
        ),
        (json!({"admin": {"secretName": "admin"}}), "needs SASL"),
        (
            json!({"config": {"advertised.listeners": "A://a:1"}}),
            "use external",
        ),
        (json!({"config": {"node.id": 7}}), "use firstNodeId"),
        (
            json!({"config": {"num.partitions": 1}, "env": [variable]}),
            "would override",
        ),
        (json!({"config": {"metrics.listener": ""}}), "the probes"),
        (
            json!({"podLabels": {"app.kubernetes.io/name": "other"}}),
            "podLabels",
        ),
        (json!({"extraVolumes": [{"name": "data"}]}), "extraVolumes"),
    ] {
        assert_rejected(&values, named);
    }
    for (section, key, value, named) in [
        ("external", "host", json!("dr.example.com"), "{index}"),
        ("external", "type", json!("NodePort"), "external.port"),
        ("external", "standbyMirror", json!("prd"), "not in mirrors"),
        ("rack", "names", json!(["a"]), "only one"),
        ("config", "listeners", json!("A://:1"), "external.enabled"),
        ("config", "broker.rack", json!("a"), "rack sets"),
        (
            "config",
            "console.listener",
            json!("http://:1"),
            "console.enabled",
        ),
        (
            "config",
            "ssl.client.auth",
            json!("required"),
            "no certificate",
        ),
    ] {
        let mut values = all_features();
        values[section][key] = value;
        assert_rejected(&values, named);
    }
}
