//! Kubernetes objects as JSON, and what the cases look up in them.

use serde_json::Value;

use super::helm::NAMESPACE;

/// The objects in a namespace. The `data` of a Secret is plain text here.
#[derive(Clone, Default)]
pub(super) struct Objects(pub(super) Vec<Value>);

impl Objects {
    pub(super) fn all(&self, kind: &str) -> impl Iterator<Item = &Value> {
        self.0.iter().filter(move |it| it["kind"] == kind)
    }

    pub(super) fn get(&self, kind: &str, name: &str) -> Option<&Value> {
        self.all(kind).find(|it| it["metadata"]["name"] == name)
    }

    pub(super) fn named(&self, kind: &str, name: &str) -> &Value {
        let found = self.get(kind, name);
        found.unwrap_or_else(|| panic!("there is no {kind} {name}"))
    }

    /// Creates an object, or replaces the one of its kind and name.
    pub(super) fn put(&mut self, object: &Value) {
        let name = &object["metadata"]["name"];
        self.0
            .retain(|it| it["kind"] != object["kind"] || it["metadata"]["name"] != *name);
        self.0.push(object.clone());
    }

    /// The objects that are not hooks.
    pub(super) fn manifest(&self) -> impl Iterator<Item = &Value> {
        self.0.iter().filter(|it| annotation(it, "hook").is_none())
    }

    /// The hooks of an event, in the order in which Helm runs them.
    pub(super) fn hooks(&self, event: &str) -> Vec<&Value> {
        let events = |object| annotation(object, "hook").unwrap_or_default().split(',');
        let mut hooks = Vec::from_iter(&self.0);
        hooks.retain(|hook| events(hook).any(|it| it == event));
        hooks.sort_by_key(|hook| annotation(hook, "hook-weight").unwrap().parse::<i32>().ok());
        hooks
    }

    pub(super) fn stateful_set(&self) -> &Value {
        self.all("StatefulSet").next().unwrap()
    }

    /// The template of the nodes' pods.
    pub(super) fn template(&self) -> &Value {
        &self.stateful_set()["spec"]["template"]
    }

    pub(super) fn replicas(&self) -> usize {
        let replicas = self.stateful_set()["spec"]["replicas"].as_u64();
        replicas.unwrap().try_into().unwrap()
    }

    pub(super) fn pod_name(&self, index: usize) -> String {
        format!("{}-{index}", text(&self.stateful_set()["metadata"]["name"]))
    }

    /// The name that the headless Service gives a pod.
    pub(super) fn host_name(&self, index: usize) -> String {
        let name = text(&self.stateful_set()["spec"]["serviceName"]);
        let service = &self.named("Service", name)["spec"];
        assert!(service["clusterIP"] == "None" && service["publishNotReadyAddresses"] == true);
        let pod = self.pod_name(index);
        format!("{pod}.{name}.{NAMESPACE}.svc.cluster.local")
    }
}

fn annotation<'a>(object: &'a Value, name: &str) -> Option<&'a str> {
    object["metadata"]["annotations"][format!("helm.sh/{name}")].as_str()
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().unwrap()
}

/// The item of a list that has this name.
pub(super) fn find<'a>(list: &'a Value, name: &Value) -> Option<&'a Value> {
    items(list).iter().find(|it| it["name"] == *name)
}

/// The number of a named port of a pod template.
pub(super) fn port(template: &Value, name: &Value) -> u16 {
    let port = find(&template["spec"]["containers"][0]["ports"], name).unwrap();
    port["containerPort"].as_u64().unwrap().try_into().unwrap()
}

/// Whether `labels` has all labels of `selector`.
pub(super) fn selects(selector: &Value, labels: &Value) -> bool {
    let mut wanted = selector.as_object().unwrap().iter();
    wanted.all(|(name, value)| labels[name] == *value)
}
