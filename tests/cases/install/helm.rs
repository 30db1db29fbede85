//! Runs `helm` on the chart, without a cluster.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};
use tarn_tests::not_run;
use tarn_tests::process::{self, Output, Scratch};

use super::objects::{Objects, text};
use super::{LIMIT, repository, yaml_documents};

pub(super) const NAMESPACE: &str = "recovery";

/// Whether all these programs are on the path; notes one that is not.
pub(super) fn are_installed(programs: &[&str]) -> bool {
    let is_missing = |program: &&&str| Command::new(program).arg("--help").output().is_err();
    let missing = programs.iter().find(is_missing);
    if let Some(program) = missing {
        not_run::note(&format!("{program} is not installed"));
    }
    missing.is_none()
}

pub(super) fn chart() -> PathBuf {
    repository().join("config/helm/tarn")
}

/// A command that sees no configuration but that in `home`.
pub(super) fn isolated(program: &str, home: &Path) -> Command {
    let mut command = Command::new(program);
    command.env_clear().env("HOME", home).current_dir(home);
    command.env("PATH", std::env::var_os("PATH").unwrap());
    command
}

/// `helm` on a chart, with the required values and `values`.
pub(super) fn command(home: &Path, chart: &Path, arguments: &[&str], values: &Value) -> Command {
    let mut command = isolated("helm", home);
    command.args(arguments).args(["--namespace", NAMESPACE]);
    command.arg(chart);
    let required = json!({"clusterId": "4L6g3nShT-eMCtK--X86sw", "image": {"repository": "tarn"}});
    for (name, content) in [("required", &required), ("values", values)] {
        let file = home.join(name);
        fs::write(&file, content.to_string()).unwrap();
        command.arg("--values").arg(file);
    }
    command
}

pub(super) fn run(chart: &Path, arguments: &[&str], values: &Value) -> Output {
    let home = Scratch::new("helm");
    process::run(command(home.path(), chart, arguments, values), LIMIT).unwrap()
}

pub(super) fn render(values: &Value) -> Objects {
    let output = run(&chart(), &["template", "dr"], values);
    assert_eq!(output.code, 0, "{output:?}");
    let mut objects = yaml_documents(&output.stdout);
    for secret in objects.iter_mut().filter(|it| it["kind"] == "Secret") {
        for value in secret["data"].as_object_mut().unwrap().values_mut() {
            let decoded = BASE64_STANDARD.decode(text(value)).unwrap();
            *value = json!(String::from_utf8(decoded).unwrap());
        }
    }
    Objects(objects)
}

/// Values that switch on every object and every optional part of one.
pub(super) fn all_features() -> Value {
    json!({
        "replicas": 5,
        "tls": {"secretName": "nodes"},
        "clientProtocol": "SASL_SSL",
        "external": {
            "enabled": true,
            "host": "dr-{index}.example.com",
            "annotations": {"example.com/name": "dr-{index}.example.com"},
            "sourceRanges": ["192.0.2.0/24"],
            "tlsSecretName": "external",
        },
        "admin": {"secretName": "admin"},
        "acls": {"enabled": true},
        "console": {"enabled": true},
        "rack": {"podLabel": "topology.kubernetes.io/zone"},
        "serviceAccount": {"create": true, "annotations": {"example.com/role": "mirror"}},
        "podLabels": {"team": "dr"},
        "priorityClassName": "critical",
        "mirrorSecrets": ["prod"],
        "mirrors": {"prod": {"source": "kafka:9092", "topics": ["orders"]}},
        "config": {"metrics.listener": "https://:9405"},
    })
}
