//! Runs a pod of a rendered StatefulSet or Job as the kubelet would: its volumes, variables,
//! command, probes and preStop hook. Anything that is not implemented here panics.

use std::fs;
use std::net::Ipv4Addr;
use std::process::Command;

use serde_json::{Value, json};
use tarn_tests::process::{self, Output, Process};
use tarn_tests::wait;

use super::machine::{Login, Machine};
use super::objects::{Objects, find, items, port, text};
use super::packages::dockerfile;
use super::{LIMIT, stop, strings, succeed};

pub(super) struct Pod {
    /// Its host in the network; a new pod gets a new one.
    pub(super) host: i32,
    pub(super) address: Ipv4Addr,
    /// The template from which it was created, with its own name and labels.
    pub(super) definition: Value,
    pub(super) process: Option<Process>,
    /// It outlives the pod, and so does the volume claim in it.
    pub(super) machine: Machine,
    login: Login,
}

impl Pod {
    pub(super) fn new(machine: Machine) -> Self {
        // As with readOnlyRootFilesystem, only the volume is writable.
        machine.as_root("chmod 755 /tmp /var/tmp");
        Self {
            host: 0,
            address: Ipv4Addr::LOCALHOST,
            definition: Value::Null,
            process: None,
            machine,
            login: Login::new("0", "/"),
        }
    }

    /// Takes the template of the StatefulSet, and adds what Kubernetes adds.
    pub(super) fn define(&mut self, objects: &Objects, index: usize) {
        self.definition = objects.template().clone();
        let (metadata, name) = (&mut self.definition["metadata"], objects.pod_name(index));
        metadata["name"] = json!(name);
        let labels = &mut metadata["labels"];
        labels["statefulset.kubernetes.io/pod-name"] = json!(name);
        labels["apps.kubernetes.io/pod-index"] = json!(index.to_string());
        labels["topology.kubernetes.io/zone"] = json!(format!("zone-{}", index % 3));
    }

    fn container(&self) -> &Value {
        &self.definition["spec"]["containers"][0]
    }

    /// The value of a variable that has `valueFrom`; `None` if it is optional and missing.
    fn value_from(&self, objects: &Objects, from: &Value) -> Option<String> {
        let metadata = &self.definition["metadata"];
        let value = match from["fieldRef"]["fieldPath"].as_str() {
            Some("metadata.name") => &metadata["name"],
            Some(path) => {
                let label = path.strip_prefix("metadata.labels['").unwrap();
                &metadata["labels"][label.trim_end_matches("']")]
            }
            None => {
                let (kind, entry) = match from.get("secretKeyRef") {
                    Some(entry) => ("Secret", entry),
                    None => ("ConfigMap", &from["configMapKeyRef"]),
                };
                let key = text(&entry["key"]);
                let name = text(&entry["name"]);
                if entry["optional"] == true {
                    objects.get(kind, name)?["data"].get(key)?;
                }
                &objects.named(kind, name)["data"][key]
            }
        };
        Some(text(value).to_owned())
    }

    fn environment(&self, objects: &Objects) -> Login {
        let user = self.definition["spec"]["securityContext"]["runAsUser"].to_string();
        let mut login = Login::new(&user, &dockerfile("WORKDIR "));
        for variable in items(&self.container()["env"]) {
            let expand =
                |all: String, (k, v): &(String, String)| all.replace(&format!("$({k})"), v);
            let value = match variable["value"].as_str() {
                Some(value) => Some(login.variables.iter().fold(value.to_owned(), expand)),
                None => self.value_from(objects, &variable["valueFrom"]),
            };
            if let Some(value) = value {
                login = login.with(text(&variable["name"]), &value);
            }
        }
        login
    }

    /// Mounts the volumes, or brings those of ConfigMaps and Secrets up to date.
    pub(super) fn mount(&self, objects: &Objects) {
        let spec = &self.definition["spec"];
        for mount in items(&self.container()["volumeMounts"]) {
            let path = text(&mount["mountPath"]);
            let Some(volume) = find(&spec["volumes"], &mount["name"]) else {
                let claims = &objects.stateful_set()["spec"]["volumeClaimTemplates"];
                assert_eq!(claims[0]["metadata"]["name"], mount["name"]);
                let group = &spec["securityContext"]["fsGroup"];
                let claim = format!("install -d -o root -g {group} -m 2775 {path}");
                self.machine.as_root(&claim);
                continue;
            };
            let object = match volume.get("secret") {
                Some(secret) => objects.named("Secret", text(&secret["secretName"])),
                None => objects.named("ConfigMap", text(&volume["configMap"]["name"])),
            };
            // The kubelet projects each key as a link into a directory that it can swap.
            for (key, content) in object["data"].as_object().unwrap() {
                let file = format!("{path}/..data/{key}");
                if fs::read_to_string(self.machine.path(&file)).is_ok_and(|old| old == *content) {
                    continue;
                }
                self.machine.write(&file, text(content));
                let link = format!("ln -sf ..data/{key} {path}/{key}");
                self.machine.as_root(&link);
            }
        }
    }

    /// Mounts the volumes and starts the container.
    pub(super) fn launch(&mut self, objects: &Objects) {
        self.mount(objects);
        self.login = self.environment(objects);
        let command = strings(&self.container()["command"]);
        self.process = Some(self.machine.spawn(&self.login, &command));
    }

    /// Runs the pod of a Job once, with only its own volumes.
    pub(super) fn run_job(&mut self, objects: &Objects, job: &Value) -> Output {
        self.definition = job["spec"]["template"].clone();
        self.machine.as_root("rm -rf /etc/tarn/*");
        self.mount(objects);
        self.login = self.environment(objects);
        let command = self.command(&strings(&self.container()["command"]));
        process::run(command, 2 * LIMIT).unwrap()
    }

    /// A command in the container, as with `kubectl exec`.
    pub(super) fn command(&self, words: &[&str]) -> Command {
        self.machine.command(&self.login, words)
    }

    /// Runs a shell line in the container, which must succeed.
    pub(super) fn exec(&self, line: &str) -> String {
        self.machine.shell(&self.login, line)
    }

    /// The response of a probe's listener. Like the kubelet, this verifies no certificate.
    pub(super) fn get(&self, probe: &str, path: Option<&str>) -> String {
        let get = &self.container()[probe]["httpGet"];
        let scheme = get["scheme"].as_str().unwrap_or("HTTP");
        let (address, port) = (self.address, port(&self.definition, &get["port"]));
        let path = path.unwrap_or(text(&get["path"]));
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--include", "--insecure", "--noproxy", "*"]);
        curl.arg(format!("{scheme}://{address}:{port}{path}"));
        process::run(curl, LIMIT).unwrap().stdout
    }

    /// Waits until `livenessProbe` or `readinessProbe` responds with `status`.
    pub(super) fn await_probe(&mut self, probe: &str, status: u16) {
        let what = format!("{probe} of {}", self.definition["metadata"]["name"]);
        wait::until(LIMIT, &what, || {
            self.process.as_mut().unwrap().check_running().unwrap();
            let response = self.get(probe, None);
            let is_expected = response.starts_with(&format!("HTTP/1.1 {status}"));
            is_expected.then_some(()).ok_or(response)
        });
    }

    pub(super) fn pre_stop(&self) -> Vec<&str> {
        strings(&self.container()["lifecycle"]["preStop"]["exec"]["command"])
    }

    /// Runs the preStop hook, then sends SIGTERM.
    pub(super) fn delete(&mut self) {
        succeed(self.command(&self.pre_stop()));
        stop(self.process.take().unwrap());
    }

    /// Deletes the pod and its volume claim.
    pub(super) fn delete_with_claim(&mut self) {
        self.delete();
        self.erase_volume();
    }

    pub(super) fn erase_volume(&self) {
        self.machine.as_root("rm -r /var/lib/tarn/data");
    }

    /// The container must exit because its volume is empty.
    pub(super) fn await_unformatted(&mut self) {
        let mut rejected = self.process.take().unwrap();
        assert_eq!(rejected.wait(LIMIT).unwrap().code(), Some(1));
        assert!(rejected.tail(1).contains("is not formatted"));
        self.machine
            .as_root("test ! -e /var/lib/tarn/data/meta.properties");
    }
}
