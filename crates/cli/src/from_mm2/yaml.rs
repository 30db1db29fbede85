//! Reads YAML documents as JSON values, in which every scalar is the text that was written.

use serde_json::Value;
use tarn_admin::yaml::{self, Dialect, Node};
use tarn_security::properties_file::SyntaxError;

/// Whether the text is a Kubernetes resource. `key: value` alone is valid in properties too.
pub(super) fn is_resource(text: &str) -> bool {
    text.lines()
        .any(|line| line.trim_start().starts_with("apiVersion:"))
}

pub(super) fn parse(text: &str) -> Result<Vec<Value>, SyntaxError> {
    let documents = yaml::parse(text, Dialect::Kubernetes)?;
    Ok(documents.into_iter().map(to_json).collect())
}

fn to_json(node: Node) -> Value {
    match node.value {
        yaml::Value::Null => Value::Null,
        yaml::Value::Text(text) => Value::String(text),
        yaml::Value::List(items) => items.into_iter().map(to_json).collect(),
        yaml::Value::Map(entries) => {
            let entries = entries.into_iter().map(|(key, node)| (key, to_json(node)));
            let mut object = serde_json::Map::from_iter(entries);
            // A merge key supplies defaults from one anchor or several.
            let merged = match object.remove("<<") {
                Some(Value::Array(several)) => several,
                one => Vec::from_iter(one),
            };
            for defaults in merged {
                let Value::Object(defaults) = defaults else {
                    continue;
                };
                for (key, value) in defaults {
                    object.entry(key).or_insert(value);
                }
            }
            Value::Object(object)
        }
    }
}
