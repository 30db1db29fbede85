//! Broker configs from `KAFKA_*` variables, by the conventions of the apache/kafka image, and the
//! defaults of a node that starts without a file.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::path::{Path, PathBuf};

use tarn_security::{input, properties_file};

use super::{ConfigError, ConfigWarning, SetValue, listeners};

type Set = BTreeMap<String, SetValue>;

const PREFIX: &str = "KAFKA_";
const CLUSTER_ID: &str = "CLUSTER_ID";

/// Variables for the JVM and its logging, in addition to those that end in `_OPTS`.
const JVM_VARIABLES: &[&str] = &[
    "KAFKA_HOME",
    "KAFKA_JMX_HOSTNAME",
    "KAFKA_JMX_PORT",
    "KAFKA_LOG4J_LOGGERS",
    "KAFKA_LOG4J_ROOT_LOGLEVEL",
    "KAFKA_TOOLS_LOG4J_LOGLEVEL",
    "KAFKA_VERSION",
];

/// The prefix of the Bitnami image. Its variables are unknown configs, which draw a warning.
const BITNAMI_PREFIX: &str = "KAFKA_CFG_";
/// Without a variable that has one of these words, the node would be unsecured or on its own.
const ESSENTIAL_WORDS: [&str; 5] = ["AUTHORIZER", "LISTENER", "QUORUM", "SASL", "SSL"];

/// The directory of the files that [`STORES`] and [`PASSWORDS`] name.
const SECRETS: &str = "/etc/kafka/secrets";
/// Variables that name a store, with the config that gets its path.
const STORES: &[(&str, &str)] = &[
    ("KAFKA_SSL_KEYSTORE_FILENAME", "ssl.keystore.location"),
    ("KAFKA_SSL_TRUSTSTORE_FILENAME", "ssl.truststore.location"),
];
/// Variables that name a file, with the config that gets its content.
const PASSWORDS: &[(&str, &str)] = &[
    ("KAFKA_SSL_KEY_CREDENTIALS", "ssl.key.password"),
    ("KAFKA_SSL_KEYSTORE_CREDENTIALS", "ssl.keystore.password"),
    (
        "KAFKA_SSL_TRUSTSTORE_CREDENTIALS",
        "ssl.truststore.password",
    ),
];

/// What the environment configures.
#[derive(Debug, Default)]
pub(super) struct Environment {
    /// Broker configs, each with the name of its variable as the location.
    pub(super) configs: Set,
    /// The ID with which empty log directories are formatted.
    pub(super) cluster_id: Option<String>,
    /// The files from which passwords were read.
    pub(super) secret_files: Vec<PathBuf>,
    pub(super) warnings: Vec<ConfigWarning>,
}

impl Environment {
    /// Reads `KAFKA_*` and `CLUSTER_ID`, and ignores all other variables.
    pub(super) fn read(variables: &[(OsString, OsString)]) -> Result<Environment, ConfigError> {
        let ours: BTreeMap<&str, &OsString> = variables
            .iter()
            .filter_map(|(name, value)| Some((name.to_str()?, value)))
            .filter(|(name, _)| name.starts_with(PREFIX) || *name == CLUSTER_ID)
            .collect();
        let mut environment = Environment::default();
        for (name, value) in ours {
            let value = value.to_str().ok_or("the value is not UTF-8".to_owned());
            let added = value.and_then(|value| environment.add(name, value));
            added.map_err(|message| ConfigError::Invalid {
                location: name.to_owned(),
                message,
            })?;
        }
        Ok(environment)
    }

    fn add(&mut self, name: &str, value: &str) -> Result<(), String> {
        if name == CLUSTER_ID {
            self.cluster_id = Some(value.trim().to_owned()).filter(|id| !id.is_empty());
            return Ok(());
        }
        if name.ends_with("_OPTS") || JVM_VARIABLES.contains(&name) {
            self.warnings.push(ConfigWarning {
                location: name.to_owned(),
                message: "ignoring a variable for the JVM".to_owned(),
                is_note: true,
            });
            return Ok(());
        }
        if let Some(rest) = name.strip_prefix(BITNAMI_PREFIX)
            && ESSENTIAL_WORDS.iter().any(|word| rest.contains(word))
        {
            return Err(format!(
                "variables of the Bitnami image are not supported; rename it to {PREFIX}{rest}"
            ));
        }
        let find = |table: &[(&str, &str)]| Some(table.iter().find(|it| it.0 == name)?.1.into());
        let file = Path::new(SECRETS).join(value);
        let (key, value): (String, _) = if let Some(key) = find(STORES) {
            (key, file.display().to_string())
        } else if let Some(key) = find(PASSWORDS) {
            // Without the path, in case the variable was mistaken for the password itself.
            let text = File::open(&file)
                .and_then(input::read_value)
                .map_err(|error| format!("cannot read this file in {SECRETS}: {error}"))?;
            self.secret_files.push(file);
            (key, text.trim_end_matches(['\r', '\n']).to_owned())
        } else {
            (config_name(name), property_value(value)?)
        };
        let location = name.to_owned();
        match self
            .configs
            .insert(key.clone(), SetValue { value, location })
        {
            Some(other) => Err(format!("{} also sets {key}; unset one", other.location)),
            None => Ok(()),
        }
    }
}

/// One underscore stands for a period, two for an underscore and three for a hyphen.
fn config_name(variable: &str) -> String {
    let name = variable[PREFIX.len()..].to_ascii_lowercase();
    let dotted = name.replace("___", "-").replace('_', ".");
    dotted.replace("..", "_")
}

/// The image writes the value into a properties file, so escapes and continued lines apply.
fn property_value(text: &str) -> Result<String, String> {
    let entries = properties_file::parse(&format!("key={text}"));
    match &entries.map_err(|error| error.message)?[..] {
        [entry] => Ok(entry.value.clone()),
        _ => Err("the value has several lines; end all but the last with \\".to_owned()),
    }
}

/// If only `KAFKA_ADVERTISED_LISTENERS` is set, listens on its ports on all interfaces.
pub(super) fn derive_listeners(set: &mut Set) {
    let Some(advertised) = set.get("advertised.listeners") else {
        return;
    };
    if set.contains_key("listeners") || advertised.location != "KAFKA_ADVERTISED_LISTENERS" {
        return;
    }
    // An invalid value is reported later, under its own name.
    if let Ok(parsed) = listeners::parse_listeners(&advertised.value) {
        let all = parsed
            .iter()
            .map(|it| format!("{}://:{}", it.name, it.port));
        let derived = SetValue {
            value: all.collect::<Vec<_>>().join(","),
            location: advertised.location.clone(),
        };
        set.insert("listeners".to_owned(), derived);
    }
}

/// Completes the configuration to that of a single node on loopback. A node that names a quorum
/// gets only the log directory, because the other defaults would be the same on all its peers.
pub(super) fn add_defaults(set: &mut Set) {
    let has = |key: &str| set.contains_key(key);
    let is_alone = !has("controller.quorum.voters") && !has("controller.quorum.bootstrap.servers");
    let controllers = set.get("controller.listener.names");
    let controller = controllers.and_then(|it| listeners::list(&it.value).into_iter().next());
    let controller = controller.as_deref().unwrap_or("CONTROLLER");
    let loopback = format!("PLAINTEXT://localhost:9094,{controller}://localhost:9095");
    let defaults = [
        ("log.dirs", "tarn-data", !has("log.dir")),
        ("node.id", "1", is_alone && !has("broker.id")),
        ("process.roles", "broker,controller", is_alone),
        ("controller.listener.names", controller, is_alone),
        ("listeners", &loopback, is_alone),
    ];
    for (key, value, _) in defaults.into_iter().filter(|(.., applies)| *applies) {
        set.entry(key.to_owned()).or_insert_with(|| SetValue {
            value: value.to_owned(),
            location: "the defaults without --config".to_owned(),
        });
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::ffi::OsStringExt;

    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::super::{Config, ConfigSources, keys};
    use super::*;

    fn variables(pairs: &[(&str, &str)]) -> Vec<(OsString, OsString)> {
        pairs.iter().map(|(k, v)| (k.into(), v.into())).collect()
    }

    fn load(pairs: &[(&str, &str)]) -> Result<(Config, Vec<ConfigWarning>), ConfigError> {
        Config::from_sources(&ConfigSources {
            environment: &variables(pairs),
            defaults: true,
            ..ConfigSources::default()
        })
    }

    fn error(pairs: &[(&str, &str)]) -> String {
        load(pairs).unwrap_err().to_string()
    }

    #[test]
    fn every_broker_config_has_a_variable() {
        let prefixed = ["listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config"];
        for name in keys::all().map(|key| key.def.name).chain(prefixed) {
            let upper = name.to_uppercase().replace('_', "__");
            let variable = format!("KAFKA_{}", upper.replace('-', "___").replace('.', "_"));
            let read = Environment::read(&variables(&[(&variable, "x")])).unwrap();
            assert_eq!(Vec::from_iter(read.configs.keys()), [name]);
        }
    }

    #[test]
    fn without_any_config_a_single_node_listens_on_loopback() {
        let (config, warnings) = load(&[("PATH", "/bin"), ("CLUSTER_ID", "")]).unwrap();
        let all = config.listeners.iter().chain(&config.controller_listeners);
        let addresses = Vec::from_iter(all.map(|it| (it.host.as_str(), it.port)));
        assert_eq!(addresses, [("localhost", 9094), ("localhost", 9095)]);
        assert_eq!(config.log_dirs, [Path::new("tarn-data")]);
        assert!(warnings.is_empty() && !config.has_peers() && config.cluster_id.is_none());
    }

    #[test]
    fn defaults_yield_to_synonyms_and_to_a_quorum() {
        let (config, _) = load(&[("KAFKA_BROKER_ID", "7"), ("KAFKA_LOG_DIR", "d")]).unwrap();
        assert_eq!((config.node_id.0, config.log_dirs), (7, vec!["d".into()]));
        let voters = ("KAFKA_CONTROLLER_QUORUM_VOTERS", "1@a:1,2@b:1,3@c:1");
        assert!(error(&[voters]).contains("node.id: is not set"));
    }

    #[test]
    fn listeners_are_derived_from_the_advertised_variable() {
        let advertised = ("KAFKA_ADVERTISED_LISTENERS", "PLAINTEXT://[::1]:19092");
        let (config, _) = load(&[advertised]).unwrap();
        assert_eq!(config.set["listeners"].value, "PLAINTEXT://:19092");
        let (config, _) = load(&[advertised, ("KAFKA_LISTENERS", "PLAINTEXT://a:1")]).unwrap();
        assert_eq!(config.set["listeners"].value, "PLAINTEXT://a:1");
        let invalid = error(&[(advertised.0, "host:1")]);
        assert!(invalid.starts_with(advertised.0), "{invalid}");
    }

    #[test]
    fn values_are_properties_text_and_errors_do_not_quote_them() {
        assert_eq!(property_value("a \\\n  b=\"c\";\n").unwrap(), "a b=\"c\";");
        let lines = error(&[("KAFKA_SSL_KEY_PASSWORD", "hunter2\nnode.id=2")]);
        assert!(lines.starts_with("KAFKA_SSL_KEY_PASSWORD: the value has several lines"));
        let file = error(&[("KAFKA_SSL_KEY_CREDENTIALS", "hunter2")]);
        assert!(!lines.contains("hunter2") && !file.contains("hunter2"));
        let bytes = |name: &str| Environment::read(&[(name.into(), OsString::from_vec(vec![255]))]);
        assert!(bytes("KAFKA_NODE_ID").is_err() && bytes("OTHER").is_ok());
    }

    #[test]
    fn unknown_variables_are_warnings_and_those_of_the_jvm_are_notes() {
        let (_, warnings) = load(&[("KAFKA_HEAP_OPTS", "-Xmx1g"), ("KAFKA_NO_SUCH", "")]).unwrap();
        let found = Vec::from_iter(warnings.iter().map(|it| (it.location.as_str(), it.is_note)));
        assert_eq!(found, [("KAFKA_HEAP_OPTS", true), ("KAFKA_NO_SUCH", false)]);
    }

    #[test]
    fn stores_and_passwords_come_from_the_secrets_directory() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "pass\\word\n").unwrap();
        let store = ("KAFKA_SSL_KEYSTORE_FILENAME", "a.jks");
        let password = ("KAFKA_SSL_KEY_CREDENTIALS", file.path().to_str().unwrap());
        let read = Environment::read(&variables(&[store, password])).unwrap();
        let values = Vec::from_iter(read.configs.values().map(|set| set.value.as_str()));
        assert_eq!(values, ["pass\\word", "/etc/kafka/secrets/a.jks"]);
        assert_eq!(read.secret_files, [file.path()]);
        assert!(error(&[store, ("KAFKA_SSL_KEYSTORE_LOCATION", "b")]).contains("also sets"));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn no_variable_panics_or_sets_two_configs(
            name in "KAFKA_[A-Z_é]{0,8}",
            value in "[a-z0-9=:#é \\\\\n\r]{0,12}",
        ) {
            if let Ok(read) = Environment::read(&variables(&[(&name, &value)])) {
                prop_assert!(read.configs.len() <= 1);
            }
        }
    }
}
