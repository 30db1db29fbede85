//! Finds the configs of MirrorMaker 2 in a file: properties, the JSON of Connect's REST API or of
//! MSK Connect, and Kubernetes resources. Errors quote no value, since any may be a secret.

use std::path::Path;

use serde_json::Value;
use tarn_security::input;

use super::flows::{CLASS, Keys, Total, check_clusters};
use super::yaml;
use crate::{CliError, properties};

/// Fields of a mirror in Strimzi's `KafkaMirrorMaker2`, with the connector configs they set.
const STRIMZI_PATTERNS: [(&str, &str); 6] = [
    ("topicsPattern", "topics"),
    ("topicsBlacklistPattern", "topics.exclude"),
    ("topicsExcludePattern", "topics.exclude"),
    ("groupsPattern", "groups"),
    ("groupsBlacklistPattern", "groups.exclude"),
    ("groupsExcludePattern", "groups.exclude"),
];

/// One element for each connector or properties text in the file.
pub(super) fn read(path: &Path) -> Result<Vec<Keys>, CliError> {
    let failed = |text: String| CliError::failed(format!("{}: {text}", path.display()));
    let text = properties::text(path)?;
    let is_json = text.trim_start().starts_with(['{', '['])
        || path.extension().is_some_and(|it| it == "json");
    let documents: Vec<Value> = if is_json {
        for (number, line) in (1..).zip(text.lines()) {
            input::check(line).map_err(|error| failed(format!("line {number}: {error}")))?;
        }
        let values = serde_json::Deserializer::from_str(&text).into_iter::<Value>();
        values.collect::<Result<_, _>>().map_err(|error| {
            // serde_json neither names its limit nor has a code for it.
            let text = format!("invalid JSON: {error}");
            failed(text.replace(
                "recursion limit exceeded",
                "more than 127 levels of nesting",
            ))
        })?
    } else if yaml::is_resource(&text) {
        yaml::parse(&text).map_err(|error| properties::located(path, &error))?
    } else {
        return Ok(vec![Keys::from_iter(properties::parse(path, &text)?)]);
    };
    let mut found = Vec::new();
    search(
        path,
        &Value::Array(documents),
        &mut found,
        &mut Total::default(),
    )?;
    match found.is_empty() {
        true => Err(failed(
            "found no connector config and no KafkaMirrorMaker2 resource".into(),
        )),
        false => Ok(found),
    }
}

/// Looks at every depth, because each API wraps the configs in its own way. The parser limits the
/// depth.
fn search(
    path: &Path,
    value: &Value,
    found: &mut Vec<Keys>,
    total: &mut Total,
) -> Result<(), CliError> {
    let spec = &value["spec"];
    if value["kind"] == "KafkaMirrorMaker2" {
        check_clusters(children(&spec["clusters"]).count()).map_err(CliError::Failed)?;
        for keys in children(&spec["mirrors"]).filter_map(|mirror| strimzi(spec, mirror)) {
            total.add(&keys).map_err(CliError::Failed)?;
            found.push(keys);
        }
    } else if value["kind"] == "ConfigMap" {
        for text in children(&value["data"]).filter_map(Value::as_str) {
            let keys = Keys::from_iter(properties::parse(path, text)?);
            if keys.contains_key("clusters") || keys.contains_key(CLASS) {
                found.push(keys);
            }
        }
    } else if let Some(class) = text(&spec["class"]) {
        // Strimzi's KafkaConnector, or Confluent's Connector.
        let configs = entries(&spec["config"]).chain(entries(&spec["configs"]));
        found.push(configs.chain([(CLASS.to_owned(), class)]).collect());
    } else if [CLASS, "source.cluster.alias", "clusters"]
        .iter()
        .any(|key| value[key].is_string())
    {
        found.push(entries(value).collect());
    } else {
        children(value).try_for_each(|child| search(path, child, found, total))?;
    }
    Ok(())
}

/// One of `spec.mirrors` as a connector config; `None` if it copies no records.
fn strimzi(spec: &Value, mirror: &Value) -> Option<Keys> {
    let connector = mirror.get("sourceConnector")?;
    // API version v1beta2 refers to clusters by alias; v1 has them in place.
    let source = children(&spec["clusters"]).find(|it| it["alias"] == mirror["sourceCluster"]);
    let source = source.unwrap_or(&mirror["source"]);
    let (tls, authentication) = (&source["tls"], &source["authentication"]);
    let mechanism = match authentication["type"].as_str() {
        None | Some("tls" | "custom") => None,
        Some("oauth") => Some("OAUTHBEARER".to_owned()),
        Some(other) => Some(other.to_uppercase()),
    };
    let asks_for_sasl =
        text(&authentication["sasl"]).is_some_and(|it| it.eq_ignore_ascii_case("true"));
    let has_sasl = mechanism.is_some() || asks_for_sasl;
    let transport = if tls.is_null() { "PLAINTEXT" } else { "SSL" };
    let protocol = format!("{}{transport}", if has_sasl { "SASL_" } else { "" });
    let named_if_set = |value: &Value| (!value.is_null()).then(String::new);
    let fields = [
        (CLASS, Some("MirrorSourceConnector".to_owned())),
        ("source.cluster.alias", text(&source["alias"])),
        (
            "target.cluster.alias",
            text(&mirror["targetCluster"]).or(text(&spec["target"]["alias"])),
        ),
        (
            "source.cluster.bootstrap.servers",
            text(&source["bootstrapServers"]),
        ),
        ("source.cluster.security.protocol", Some(protocol)),
        ("source.cluster.sasl.mechanism", mechanism),
        ("source.authentication", named_if_set(authentication)),
        (
            "source.tls.trustedCertificates",
            named_if_set(&tls["trustedCertificates"]),
        ),
    ];
    let if_set = |(key, value): (&str, Option<String>)| Some((key.to_owned(), value?));
    let mut keys: Keys = fields.into_iter().filter_map(if_set).collect();
    let of_source = entries(&source["config"]).chain(entries(&authentication["config"]));
    keys.extend(of_source.map(|(key, value)| (format!("source.cluster.{key}"), value)));
    let of_checkpoints = entries(&mirror["checkpointConnector"]["config"]);
    keys.extend(of_checkpoints.filter(|(key, _)| !key.starts_with("topics")));
    keys.extend(entries(&connector["config"]));
    // As in Strimzi, a pattern replaces the connector's own config.
    let patterns = STRIMZI_PATTERNS.map(|(field, key)| (key, text(&mirror[field])));
    keys.extend(patterns.into_iter().filter_map(if_set));
    Some(keys)
}

fn children(value: &Value) -> impl Iterator<Item = &Value> {
    let fields = value.as_object().into_iter().flat_map(|it| it.values());
    fields.chain(value.as_array().into_iter().flatten())
}

fn entries(object: &Value) -> impl Iterator<Item = (String, String)> {
    let fields = object.as_object().into_iter().flatten();
    fields.filter_map(|(key, value)| Some((key.clone(), text(value)?)))
}

/// A value as a properties file would have it.
fn text(value: &Value) -> Option<String> {
    match value {
        Value::Null => None,
        Value::String(text) => Some(text.clone()),
        Value::Array(items) => Some(items.iter().filter_map(text).collect::<Vec<_>>().join(",")),
        other => Some(other.to_string()),
    }
}
