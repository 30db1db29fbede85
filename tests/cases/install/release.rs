//! A release of the chart without Kubernetes: Helm's hooks, the StatefulSet controller, the network
//! and the name service.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;

use kafka_protocol::messages::{MetadataRequest, MetadataResponse};
use serde_json::{Value, json};
use tarn_tests::network::Network;
use tarn_tests::pki::{Authority, Store};
use tarn_tests::process::Scratch;
use tarn_tests::raw::RawClient;
use tarn_tests::{cluster, raw};

use super::helm::{NAMESPACE, are_installed};
use super::objects::{Objects, selects, text};
use super::packages::image;
use super::pod::Pod;
use super::{network, stop, succeed};

/// The annotation from which a Service gets its public name.
const PUBLIC_NAME: &str = "example.com/name";

pub(super) struct Release {
    pub(super) objects: Objects,
    /// Also those that have been scaled away, with their volumes.
    pub(super) pods: Vec<Pod>,
    /// It runs the Jobs.
    runner: Pod,
    /// The template from which the running pods were created.
    revision: Value,
    last_host: i32,
    pub(super) network: Network,
    scratch: Scratch,
}

impl Release {
    /// An empty namespace; `None`, with a note, if this machine cannot run pods.
    pub(super) fn new() -> Option<Self> {
        are_installed(&["helm"]).then_some(())?;
        let (network, mut runner) = (network(20)?, Pod::new(image()?));
        runner.machine.network = Some(network.launcher(1));
        Some(Self {
            objects: Objects::default(),
            pods: Vec::new(),
            runner,
            revision: Value::Null,
            last_host: 1,
            network,
            scratch: Scratch::new("release"),
        })
    }

    pub(super) fn create_secret(&mut self, name: &str, data: &Value) {
        let secret = json!({"kind": "Secret", "metadata": {"name": name}, "data": data});
        self.objects.put(&secret);
    }

    /// Creates the Secret `name` with a certificate for `host`, and returns its CA.
    pub(super) fn create_certificate(&mut self, name: &str, host: &str) -> Authority {
        let authority = Authority::new(name);
        let identity = authority.issue_for("node", &[host]);
        let read = |file| fs::read_to_string(file).unwrap();
        let data = json!({
            "tls-combined.pem": read(identity.keystore_file(Store::Pem)),
            "ca.crt": read(authority.certificate_file()),
        });
        self.create_secret(name, &data);
        authority
    }

    pub(super) fn create_node_certificate(&mut self) -> Authority {
        let hosts = format!("*.dr-tarn-nodes.{NAMESPACE}.svc.cluster.local");
        self.create_certificate("nodes", &hosts)
    }

    /// `helm install`. Returns the logs of the Jobs.
    pub(super) fn install(&mut self, rendered: &Objects) -> String {
        self.apply(rendered);
        self.roll_out();
        self.run_hooks(rendered, "post-install").unwrap()
    }

    /// `helm upgrade --wait`. Returns the logs of the Jobs, or that of the one that failed.
    pub(super) fn upgrade(&mut self, rendered: &Objects) -> Result<String, String> {
        let log = self.run_hooks(rendered, "pre-upgrade")?;
        Ok(log + &self.finish_upgrade(rendered)?)
    }

    /// The part of an upgrade that follows its first hooks.
    pub(super) fn finish_upgrade(&mut self, rendered: &Objects) -> Result<String, String> {
        self.apply(rendered);
        self.roll_out();
        self.run_hooks(rendered, "post-upgrade")
    }

    pub(super) fn run_hooks(&mut self, rendered: &Objects, event: &str) -> Result<String, String> {
        let mut logs = String::new();
        for hook in rendered.hooks(event) {
            self.objects.put(hook);
            if hook["kind"] == "Job" {
                let output = self.runner.run_job(&self.objects, hook);
                let log = output.stdout + &output.stderr;
                println!("--- {event} {}\n{log}", hook["metadata"]["name"]);
                if output.code != 0 {
                    return Err(log);
                }
                logs.push_str(&log);
            }
        }
        Ok(logs)
    }

    /// Stores the objects that are not hooks, and updates the files of the running pods.
    pub(super) fn apply(&mut self, rendered: &Objects) {
        for object in rendered.manifest() {
            self.objects.put(object);
        }
        for pod in self.pods.iter().filter(|pod| pod.process.is_some()) {
            pod.mount(&self.objects);
        }
    }

    /// Scales the StatefulSet, and replaces the pods of an earlier template one at a time.
    fn roll_out(&mut self) {
        let replicas = self.objects.replicas();
        let is_running =
            |index: &usize| self.pods.get(*index).is_some_and(|it| it.process.is_some());
        let (running, missing): (Vec<_>, Vec<_>) = (0..replicas).partition(is_running);
        // Pods that are scaled away are deleted together.
        let mut extra = Vec::from_iter(self.pods.iter_mut().skip(replicas));
        extra.retain(|pod| pod.process.is_some());
        for pod in &extra {
            succeed(pod.command(&pod.pre_stop()));
        }
        for pod in extra {
            stop(pod.process.take().unwrap());
        }
        self.publish_names();
        missing.iter().for_each(|index| self.schedule(*index));
        missing.iter().for_each(|index| self.await_ready(*index));
        if self.revision != *self.objects.template() {
            for index in running.into_iter().rev() {
                self.pods[index].delete();
                self.schedule(index);
                self.await_ready(index);
            }
        }
        self.revision = self.objects.template().clone();
    }

    /// Creates a pod, with a new address.
    pub(super) fn schedule(&mut self, index: usize) {
        if index == self.pods.len() {
            self.pods.push(Pod::new(image().unwrap()));
        }
        self.last_host += 1;
        let pod = &mut self.pods[index];
        pod.host = self.last_host;
        pod.address = self.network.address(pod.host);
        pod.machine.network = Some(self.network.launcher(pod.host));
        pod.define(&self.objects, index);
        self.publish_names();
        self.pods[index].launch(&self.objects);
    }

    fn publish_names(&self) {
        let pods = &self.pods[..self.pods.len().min(self.objects.replicas())];
        let (mut inside, mut outside) = (String::new(), String::new());
        for (index, pod) in pods.iter().enumerate() {
            inside += &format!("{} {}\n", pod.address, self.objects.host_name(index));
            for service in self.objects.all("Service") {
                let name = &service["metadata"]["annotations"][PUBLIC_NAME];
                let labels = &pod.definition["metadata"]["labels"];
                if name.is_string() && selects(&service["spec"]["selector"], labels) {
                    outside += &format!("{} {}\n", pod.address, text(name));
                }
            }
        }
        // Renamed into place, because running nodes and clients read these files.
        let publish = |file: PathBuf, names: &str| {
            fs::write(file.with_extension("new"), names).unwrap();
            fs::rename(file.with_extension("new"), file).unwrap();
        };
        for pod in pods.iter().chain([&self.runner]) {
            publish(pod.machine.path("/etc/hosts"), &inside);
        }
        publish(self.inside_names(), &inside);
        publish(self.outside_names(), &outside);
    }

    /// A hosts file with the names that resolve in Kubernetes.
    pub(super) fn inside_names(&self) -> PathBuf {
        self.scratch.path().join("inside")
    }

    /// A hosts file with only the public names of the Services.
    pub(super) fn outside_names(&self) -> PathBuf {
        self.scratch.path().join("outside")
    }

    pub(super) fn await_ready(&mut self, index: usize) {
        self.pods[index].await_probe("readinessProbe", 200);
    }

    /// The address of the first pod's CLIENTS listener.
    pub(super) fn bootstrap(&self) -> SocketAddr {
        (self.pods[0].address, 9094).into()
    }

    /// The brokers and all topics, from a plaintext listener of the first pod.
    pub(super) fn metadata(&self, port: u16) -> MetadataResponse {
        let mut client = RawClient::connect_to((self.pods[0].address, port).into()).unwrap();
        let request = MetadataRequest::default().with_topics(None);
        client.call(9, &request).unwrap()
    }

    /// All records of a topic, each as `partition:offset:value digest`.
    pub(super) fn read(&self, topic: &str) -> Result<BTreeSet<String>, String> {
        let brokers = self.metadata(9094).brokers;
        let partitions = cluster::partitions(self.bootstrap(), topic);
        let mut all = BTreeSet::new();
        for partition in partitions.map_err(|error| error.to_string())? {
            let leader = brokers.iter().find(|it| it.node_id == partition.leader_id);
            let host = leader.ok_or("no leader")?.host.as_str();
            let pod = (0..self.pods.len()).find(|index| self.objects.host_name(*index) == host);
            let (topic, index) = (raw::Topic::Name(topic.into()), partition.partition_index);
            let consume = || raw::consume(9094, &topic, index, false);
            let read = self.network.inside(self.pods[pod.unwrap()].host, consume);
            for record in read.map_err(|error| error.to_string())? {
                let fields: Vec<&str> = record.split(':').collect();
                all.insert(format!("{index}:{}:{}", fields[1], fields[4]));
            }
        }
        Ok(all)
    }
}
