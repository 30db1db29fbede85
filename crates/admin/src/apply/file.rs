//! The file of `tarn mirror apply`, and every check of it that needs no cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use tarn_metadata::check_topic_name;
use tarn_metadata::config::ConfigType;
use tarn_mirror_model::config::{self, BOOTSTRAP_SERVERS, MirrorConfig, TOPICS_EXCLUDE, start};
use tarn_security::input;
use tarn_security::properties_file::{self, SyntaxError};
use tarn_types::now_ms;

use crate::error::AdminError;
use crate::events::Events;
use crate::units::{check_unit, without_unit};
use crate::yaml::{self, Dialect, Node, Result, Value, error};

/// Configs that permit one destructive add. They are not part of a mirror's lasting state.
pub(super) const CONSENTS: [&str; 2] = [
    "mirror.allow.adopting.topics",
    "mirror.allow.full.truncation",
];

/// The mirrors that a file describes.
#[derive(Debug)]
pub struct MirrorsFile {
    pub(super) mirrors: BTreeMap<String, MirrorSpec>,
}

#[derive(Debug, Default)]
pub(super) struct MirrorSpec {
    pub(super) config: MirrorConfig,
    pub(super) topics: BTreeSet<String>,
    pub(super) replication_factor: Option<i16>,
}

impl MirrorsFile {
    /// Reads and validates the file, and the properties files that it names.
    pub fn read(path: &Path, events: &Events) -> std::result::Result<MirrorsFile, AdminError> {
        let text = read_text(path).map_err(AdminError::InvalidArgument)?;
        let reader = Reader {
            dir: path.parent().unwrap_or(path),
            events,
        };
        let file = reader.file(&text);
        file.map_err(|it| AdminError::InvalidArgument(located(path, &it)))
    }
}

pub(crate) fn check_mirror_name(name: &str) -> std::result::Result<(), String> {
    let is_reserved = name.ends_with(".removed") || name.ends_with(".paused");
    match is_reserved || check_topic_name(name).is_err() {
        true => Err(format!("'{name}' is not a valid mirror name")),
        false => Ok(()),
    }
}

fn read_text(path: &Path) -> std::result::Result<String, String> {
    input::read_text(path).map_err(|error| format!("cannot read {}: {error}", path.display()))
}

fn located(path: &Path, error: &SyntaxError) -> String {
    let message = tarn_types::one_line(&error.message);
    format!("{}:{}: {message}", path.display(), error.line)
}

struct Reader<'a> {
    /// The base of relative paths.
    dir: &'a Path,
    events: &'a Events,
}

impl Reader<'_> {
    fn file(&self, text: &str) -> Result<MirrorsFile> {
        let mut documents = yaml::parse(text, Dialect::Mirrors)?.into_iter();
        let root = documents.next();
        if let Some(second) = documents.next() {
            return Err(error(second.line, "the file must have only one document"));
        }
        let (mut mirrors, mut owners) = (BTreeMap::new(), BTreeMap::new());
        for (field, node) in root.map_or(Ok(Vec::new()), |it| it.map("the file"))? {
            if field != "mirrors" {
                let message = format!("unknown field {field}; expected mirrors");
                return Err(error(node.line, message));
            }
            for (name, node) in node.map("mirrors")? {
                let (line, spec) = (node.line, self.mirror(&name, node)?);
                for topic in &spec.topics {
                    if let Some(other) = owners.insert(topic.clone(), name.clone()) {
                        let message = format!("topic {topic} is in mirrors {other} and {name}");
                        return Err(error(line, message));
                    }
                }
                mirrors.insert(name, spec);
            }
        }
        match mirrors.is_empty() {
            true => Err(error(1, "the file describes no mirror")),
            false => Ok(MirrorsFile { mirrors }),
        }
    }

    fn mirror(&self, name: &str, node: Node) -> Result<MirrorSpec> {
        let (line, mut spec) = (node.line, MirrorSpec::default());
        check_mirror_name(name).map_err(|message| error(line, message))?;
        for (field, node) in node.map(&format!("mirror {name}"))? {
            match field.as_str() {
                "source" => spec.set_node(BOOTSTRAP_SERVERS, node)?,
                "configs" => {
                    let mut configs = node.map(&field)?.into_iter();
                    configs.try_for_each(|(key, node)| spec.set_node(&key, node))?;
                }
                "config-file" => {
                    let (line, path) = (node.line, self.dir.join(node.text(&field)?));
                    let read = self.config_file(&path, &mut spec);
                    read.map_err(|message| error(line, message))?;
                }
                "topics" => {
                    spec.topics = node
                        .list(&field)?
                        .into_iter()
                        .map(topic)
                        .collect::<Result<_>>()?
                }
                "replication-factor" => {
                    let invalid = error(node.line, format!("{field} must be a number from 1 up"));
                    let factor = node.text(&field)?.parse().ok().filter(|it| *it > 0);
                    spec.replication_factor = Some(factor.ok_or(invalid)?);
                }
                _ => {
                    let message = format!(
                        "unknown field {field}; expected source, configs, config-file, topics or \
                         replication-factor"
                    );
                    return Err(error(node.line, message));
                }
            }
        }
        if spec.config.get(BOOTSTRAP_SERVERS).is_none() {
            return Err(error(line, format!("mirror {name} has no source")));
        }
        let exclude = spec
            .config
            .failover_patterns()
            .map_err(|e| error(line, e))?;
        if let Some(topic) = spec.topics.iter().find(|it| exclude.matches(it)) {
            let message =
                format!("mirror {name} lists topic {topic}, but {TOPICS_EXCLUDE} matches it");
            return Err(error(line, message));
        }
        Ok(spec)
    }

    /// As for `create --config-file`, unused client properties are skipped and the last value wins.
    fn config_file(&self, path: &Path, spec: &mut MirrorSpec) -> std::result::Result<(), String> {
        let entries = properties_file::parse(&read_text(path)?);
        let entries = entries.map_err(|it| located(path, &it))?.into_iter();
        let (mut ignored, name) = (Vec::new(), path.display());
        for (key, it) in BTreeMap::from_iter(entries.map(|it| (it.key.clone(), it))) {
            match config::unknown::is_harmless(&key) {
                true => ignored.push(key),
                false => (spec.set(&key, &it.value, it.line)).map_err(|it| located(path, &it))?,
            }
        }
        if !ignored.is_empty() {
            let ignored = ignored.join(", ");
            let text = format!("{name}: ignored, because a mirror does not use them: {ignored}");
            self.events.warn(text);
        }
        Ok(())
    }
}

impl MirrorSpec {
    /// The value of a list config may be a YAML list.
    fn set_node(&mut self, key: &str, node: Node) -> Result<()> {
        let line = node.line;
        let kind = config::known(key).map_err(|e| error(line, e))?.kind;
        let value = match node.value {
            Value::List(items) if kind == ConfigType::List => {
                let items = items.into_iter().map(|it| it.text(key));
                items.collect::<Result<Vec<_>>>()?.join(",")
            }
            _ => node.text(key)?,
        };
        self.set(key, &value, line)
    }

    fn set(&mut self, key: &str, value: &str, line: usize) -> Result<()> {
        check_unit(key, value).map_err(|e| error(line, e))?;
        let value = &without_unit(key, value);
        let key = config::validate(key, value).map_err(|e| error(line, e))?;
        if key == start::START_POSITION {
            start::check_not_in_future(value, now_ms()).map_err(|e| error(line, e))?;
        }
        if CONSENTS.contains(&key) {
            let message = format!(
                "{key} allows records to be truncated, so apply does not manage it. Set it with \
                 tarn mirror config"
            );
            return Err(error(line, message));
        }
        if self.config.get(key).is_some() {
            return Err(error(line, format!("{key} is given twice")));
        }
        self.config.set(key, value);
        Ok(())
    }
}

fn topic(node: Node) -> Result<String> {
    let (line, name) = (node.line, node.text("a topic")?);
    let message = match check_topic_name(&name) {
        Err(_) => format!("'{name}' is not a topic name. Patterns go in mirror.topics.include"),
        Ok(()) if tarn_types::topics::is_internal(&name) => format!("topic {name} is internal"),
        Ok(()) => return Ok(name),
    };
    Err(error(line, message))
}

#[cfg(test)]
mod tests;
