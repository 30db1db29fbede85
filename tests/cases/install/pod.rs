//! Runs a pod of a rendered StatefulSet as the kubelet would: its volumes, variables, command,
//! probes and preStop hook. Anything that is not implemented here panics.

use std::net::{Ipv4Addr, SocketAddr, TcpStream};

use serde_json::Value;
use tarn_tests::process::Process;
use tarn_tests::{http, wait};

use super::machine::{Login, Machine};
use super::packages::dockerfile;
use super::{LIMIT, stop, strings, succeed};

/// The objects in a namespace. The `data` of a Secret is plain text here.
pub(super) struct Objects(pub(super) Vec<Value>);

impl Objects {
    pub(super) fn all(&self, kind: &str) -> impl Iterator<Item = &Value> {
        self.0.iter().filter(move |it| it["kind"] == kind)
    }

    pub(super) fn named(&self, kind: &str, name: &Value) -> &Value {
        let found = self.all(kind).find(|it| it["metadata"]["name"] == *name);
        found.unwrap_or_else(|| panic!("there is no {kind} {name}"))
    }

    pub(super) fn stateful_set(&self) -> &Value {
        self.all("StatefulSet").next().unwrap()
    }

    pub(super) fn pod_spec(&self) -> &Value {
        &self.stateful_set()["spec"]["template"]["spec"]
    }

    fn container(&self) -> &Value {
        &self.pod_spec()["containers"][0]
    }

    pub(super) fn port(&self, name: &Value) -> u16 {
        let port = find(&self.container()["ports"], name).unwrap();
        port["containerPort"].as_u64().unwrap().try_into().unwrap()
    }

    fn pod_name(&self, index: usize) -> String {
        format!("{}-{index}", text(&self.stateful_set()["metadata"]["name"]))
    }

    /// The name that the headless Service gives a pod.
    pub(super) fn host_name(&self, namespace: &str, index: usize) -> String {
        let name = &self.stateful_set()["spec"]["serviceName"];
        let service = &self.named("Service", name)["spec"];
        assert!(service["clusterIP"] == "None" && service["publishNotReadyAddresses"] == true);
        let (pod, service) = (self.pod_name(index), text(name));
        format!("{pod}.{service}.{namespace}.svc.cluster.local")
    }

    pub(super) fn pre_stop(&self) -> Vec<&str> {
        strings(&self.container()["lifecycle"]["preStop"]["exec"]["command"])
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

fn find<'a>(list: &'a Value, name: &Value) -> Option<&'a Value> {
    let mut items = list.as_array().unwrap().iter();
    items.find(|it| it["name"] == *name)
}

pub(super) struct Pod {
    pub(super) address: Ipv4Addr,
    pub(super) process: Option<Process>,
    pub(super) machine: Machine,
    index: usize,
}

impl Pod {
    pub(super) fn new(index: usize, machine: Machine) -> Self {
        // As with readOnlyRootFilesystem, only the volume is writable.
        machine.as_root("chmod 755 /tmp /var/tmp");
        Self {
            address: Ipv4Addr::LOCALHOST,
            process: None,
            machine,
            index,
        }
    }

    pub(super) fn login(&self, objects: &Objects) -> Login {
        let user = objects.pod_spec()["securityContext"]["runAsUser"].to_string();
        let mut login = Login::new(&user, &dockerfile("WORKDIR "));
        for variable in objects.container()["env"].as_array().unwrap() {
            let from = &variable["valueFrom"];
            let entry =
                |kind, at: &Value| &objects.named(kind, &at["name"])["data"][text(&at["key"])];
            let value = match from["fieldRef"]["fieldPath"].as_str() {
                Some("metadata.name") => objects.pod_name(self.index),
                Some("metadata.labels['apps.kubernetes.io/pod-index']") => self.index.to_string(),
                _ if from.is_null() => {
                    let expand =
                        |all: String, (k, v): &(String, String)| all.replace(&format!("$({k})"), v);
                    let value = text(&variable["value"]).to_owned();
                    login.variables.iter().fold(value, expand)
                }
                _ => text(entry("ConfigMap", &from["configMapKeyRef"])).to_owned(),
            };
            login = login.with(text(&variable["name"]), &value);
        }
        login
    }

    /// Mounts the volumes and starts the container.
    pub(super) fn launch(&mut self, objects: &Objects) {
        let claims = &objects.stateful_set()["spec"]["volumeClaimTemplates"];
        for mount in objects.container()["volumeMounts"].as_array().unwrap() {
            let path = text(&mount["mountPath"]);
            let Some(volume) = find(&objects.pod_spec()["volumes"], &mount["name"]) else {
                assert_eq!(claims[0]["metadata"]["name"], mount["name"]);
                let group = &objects.pod_spec()["securityContext"]["fsGroup"];
                let claim = format!("install -d -o root -g {group} -m 2775 {path}");
                self.machine.as_root(&claim);
                continue;
            };
            let object = match volume.get("secret") {
                Some(secret) => objects.named("Secret", &secret["secretName"]),
                None => objects.named("ConfigMap", &volume["configMap"]["name"]),
            };
            // The kubelet projects each key as a link into a directory that it can swap.
            for (key, content) in object["data"].as_object().unwrap() {
                let file = format!("..data/{key}");
                self.machine.write(&format!("{path}/{file}"), text(content));
                self.machine.as_root(&format!("ln -sf {file} {path}/{key}"));
            }
        }
        let command = strings(&objects.container()["command"]);
        self.process = Some(self.machine.spawn(&self.login(objects), &command));
    }

    pub(super) fn get(&self, port: u16, path: &str) -> Result<http::Response, String> {
        let stream = TcpStream::connect(SocketAddr::from((self.address, port)));
        let stream = stream.map_err(|error| error.to_string())?;
        stream.set_read_timeout(Some(LIMIT)).unwrap();
        http::exchange(stream, &format!("GET {path}"), &[])
    }

    /// Waits until `livenessProbe` or `readinessProbe` responds with `status`.
    pub(super) fn await_probe(&mut self, objects: &Objects, probe: &str, status: u16) {
        let get = &objects.container()[probe]["httpGet"];
        wait::until(LIMIT, &format!("{probe} of pod {}", self.index), || {
            self.process.as_mut().unwrap().check_running().unwrap();
            let response = self.get(objects.port(&get["port"]), text(&get["path"]))?;
            (response.status == status)
                .then_some(())
                .ok_or(response.body)
        });
    }

    /// Runs the preStop hook, then sends SIGTERM.
    pub(super) fn delete(&mut self, objects: &Objects) {
        let login = self.login(objects);
        succeed(self.machine.command(&login, &objects.pre_stop()));
        stop(self.process.take().unwrap());
    }
}
