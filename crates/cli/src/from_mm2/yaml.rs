//! Reads YAML documents as JSON values.

use serde_json::Value;
use yaml_rust2::{ScanError, Yaml, YamlLoader};

/// Levels below this are dropped; no config is nested so deeply.
const DEPTH_MAX: usize = 32;

/// Whether the text is a Kubernetes resource. `key: value` alone is valid in properties too.
pub(super) fn is_resource(text: &str) -> bool {
    text.lines()
        .any(|line| line.trim_start().starts_with("apiVersion:"))
}

pub(super) fn parse(text: &str) -> Result<Vec<Value>, ScanError> {
    let documents = YamlLoader::load_from_str(text)?;
    Ok(documents.iter().map(|it| to_json(it, 0)).collect())
}

fn to_json(yaml: &Yaml, depth: usize) -> Value {
    match yaml {
        _ if depth > DEPTH_MAX => Value::Null,
        Yaml::String(text) | Yaml::Real(text) => Value::from(text.as_str()),
        Yaml::Integer(number) => Value::from(*number),
        Yaml::Boolean(flag) => Value::from(*flag),
        Yaml::Array(items) => items.iter().map(|it| to_json(it, depth + 1)).collect(),
        Yaml::Hash(entries) => {
            let mut object = serde_json::Map::new();
            for (key, value) in entries {
                object.extend(
                    key.as_str()
                        .map(|key| (key.to_owned(), to_json(value, depth + 1))),
                );
            }
            // A merge key supplies defaults from one anchor or several.
            let merged = match object.remove("<<") {
                Some(Value::Array(several)) => several,
                one => Vec::from_iter(one),
            };
            for (key, value) in merged.iter().filter_map(Value::as_object).flatten() {
                object.entry(key.as_str()).or_insert_with(|| value.clone());
            }
            Value::Object(object)
        }
        _ => Value::Null,
    }
}
