//! References in values, as Kafka's configuration providers spell them (`${file:PATH:KEY}`,
//! `${directory:PATH:FILE}`, `${env:NAME}`), and which files and variables they may name. Not here:
//! which keys may hold a reference, and when it is read again.
//!
//! Whoever configures a mirror chooses where its login is sent. So what arrives by a request has
//! lists of its own, and never reaches what the broker's own file names (CVE-2024-31141).

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::{self, File};
use std::path::{Component, Path, PathBuf};
use std::sync::LazyLock;

use regex::{Captures, Regex};
use tarn_metadata::config::split_list;

use crate::{InvalidKey, Properties, input, properties_file};

/// Directories that references in the broker's own file may name.
const OWN_PATHS: &str = "config.providers.allowed.paths";
/// Directories that configuration from a request may name.
pub const REMOTE_PATHS: &str = "config.providers.remote.allowed.paths";
/// Variables that configuration from a request may name.
pub const REMOTE_VARIABLES: &str = "config.providers.remote.allowed.variables";
/// Why the console rejects a secret that the lists allow.
pub(crate) const NOT_FOR_CONSOLE: &str = "the console cannot use the credentials of a broker, and \
    accepts only inline values for them. Enter the value itself, or use the command line";
/// Most references in one value.
const REFERENCES_MAX: usize = 64;
/// Most text that all references of one set of configs stand for.
const REPLACED_BYTES_MAX: usize = 16 << 20;

/// Provider, path if there is one, and key.
static REFERENCE: LazyLock<Option<Regex>> =
    LazyLock::new(|| Regex::new(r"\$\{([^${}:]+):(?:([^}:]*):)?([^}]*)\}").ok());

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Provider {
    File,
    Directory,
    Environment,
}

/// Each provider with the name that it always has here, and Kafka's class.
const PROVIDERS: [(Provider, &str, &str); 3] = [
    (Provider::File, "file", "FileConfigProvider"),
    (Provider::Directory, "directory", "DirectoryConfigProvider"),
    (Provider::Environment, "env", "EnvVarConfigProvider"),
];
const CLASS_PREFIX: &str = "org.apache.kafka.common.config.provider.";

/// Kafka's parameter of the file and directory providers.
const PATHS_PARAMETER: &str = ".param.allowed.paths";
/// Kafka's parameter of the environment provider.
const PATTERN_PARAMETER: &str = ".param.allowlist.pattern";

/// What the parameters of a provider in `config.providers` allow. They also apply to requests, in
/// addition to the lists for those.
#[derive(Clone, Debug)]
struct Parameters {
    /// Empty allows all.
    paths: Vec<PathBuf>,
    variables: Option<Regex>,
}

enum Reference<'a> {
    /// A key of a properties file, or a whole file.
    File(PathBuf, Option<&'a str>),
    Variable(&'a str),
}

/// What the references of one set of configs have read so far.
#[derive(Default)]
struct Reads {
    /// The entries of each properties file, by its real path.
    files: BTreeMap<PathBuf, BTreeMap<String, String>>,
    replaced_bytes: usize,
}

/// What the references of one origin may name. The default is that of requests to a broker that
/// allows nothing.
#[derive(Clone, Debug)]
pub struct Providers {
    names: BTreeMap<String, Provider>,
    declared: BTreeMap<String, Parameters>,
    /// The key that lists `directories`.
    paths_key: &'static str,
    directories: Vec<PathBuf>,
    /// Files and directories that are refused even below `directories`.
    reserved: Vec<PathBuf>,
    /// `None` allows all.
    variables: Option<Vec<String>>,
    /// Only truststores may be named.
    is_console: bool,
}

impl Default for Providers {
    fn default() -> Providers {
        let names = PROVIDERS.map(|(provider, name, _)| (name.to_owned(), provider));
        Providers {
            names: names.into(),
            declared: BTreeMap::new(),
            paths_key: REMOTE_PATHS,
            directories: Vec::new(),
            reserved: Vec::new(),
            variables: Some(Vec::new()),
            is_console: false,
        }
    }
}

impl Providers {
    /// For the references in a broker's own file.
    pub fn of_broker(file: &Properties) -> Result<Providers, InvalidKey> {
        Ok(Providers {
            names: names(file)?,
            declared: parameters(file)?,
            paths_key: OWN_PATHS,
            directories: directories(file, OWN_PATHS)?,
            reserved: Vec::new(),
            variables: None,
            is_console: false,
        })
    }

    /// For the references in the file of a tool, which may read whatever its user may.
    pub fn of_tool(file: &Properties) -> Result<Providers, InvalidKey> {
        let mut providers = Providers::of_broker(file)?;
        if providers.directories.is_empty() {
            providers.directories.push("/".into());
        }
        Ok(providers)
    }

    /// For configuration that arrives by a request at the broker with this file, as it is written.
    /// It can name neither `reserved`, nor a file to which the broker's own refers.
    pub fn of_requests(file: &Properties, reserved: Vec<PathBuf>) -> Result<Providers, InvalidKey> {
        let mut providers = Providers {
            names: names(file)?,
            declared: parameters(file)?,
            paths_key: REMOTE_PATHS,
            directories: directories(file, REMOTE_PATHS)?,
            reserved,
            variables: Some(split_list(file.get(REMOTE_VARIABLES).unwrap_or_default())),
            is_console: false,
        };
        for found in file.iter().flat_map(|(_, value)| candidates(value)) {
            if let Some(Reference::File(path, _)) = providers.reference(&found) {
                providers.reserved.push(path);
            }
        }
        Ok(providers)
    }

    /// The same directories for a user of the console, who may name only truststores in them.
    pub(crate) fn for_console(&self) -> Providers {
        Providers {
            is_console: true,
            ..self.clone()
        }
    }

    /// Fails if no secret may be named, whatever the lists allow.
    pub(crate) fn check_secrets(&self) -> Result<(), String> {
        match self.is_console {
            true => Err(NOT_FOR_CONSOLE.to_owned()),
            false => Ok(()),
        }
    }

    /// Whether a key declares a provider: `config.providers.NAME.class`, or a parameter.
    pub fn is_declaration(key: &str) -> bool {
        let endings = [".class", PATHS_PARAMETER, PATTERN_PARAMETER];
        key.starts_with("config.providers.") && endings.iter().any(|end| key.ends_with(end))
    }

    /// Whether a value holds a reference.
    pub fn has_reference(&self, value: &str) -> bool {
        candidates(value).any(|found| self.reference(&found).is_some())
    }

    /// The files and the variables to which a value refers.
    pub(crate) fn referenced(&self, value: &str) -> (Vec<PathBuf>, Vec<String>) {
        let (mut files, mut variables) = (Vec::new(), Vec::new());
        for found in candidates(value) {
            match self.reference(&found) {
                Some(Reference::File(path, _)) => files.push(path),
                Some(Reference::Variable(name)) => variables.push(name.to_owned()),
                None => {}
            }
        }
        (files, variables)
    }

    /// As in Kafka, what names no provider is no reference: it may be part of a password.
    fn reference<'a>(&self, found: &Captures<'a>) -> Option<Reference<'a>> {
        let part = |index| found.get(index).map_or("", |part| part.as_str());
        let (path, key) = (Path::new(part(2)), part(3));
        Some(match self.names.get(part(1))? {
            Provider::File => Reference::File(path.to_owned(), Some(key)),
            Provider::Directory => Reference::File(path.join(key), None),
            Provider::Environment => Reference::Variable(key),
        })
    }

    /// The value of `key` with each reference replaced, once.
    fn resolve(&self, key: &str, value: &str, reads: &mut Reads) -> Result<String, InvalidKey> {
        let references = candidates(value)
            .filter_map(|found| Some((found.get(0)?.range(), self.reference(&found)?, found)));
        let (mut resolved, mut copied) = (String::new(), 0);
        for (count, (range, reference, found)) in references.enumerate() {
            if count == REFERENCES_MAX {
                let reason = format!("a value may contain at most {REFERENCES_MAX} references");
                return Err(InvalidKey::new(key, reason));
            }
            let text = match reference {
                Reference::File(path, key) => self.read(&found[1], &path, key, reads),
                Reference::Variable(name) => self.variable(&found[1], name),
            };
            let text = text.map_err(|reason| InvalidKey::new(key, reason))?;
            reads.replaced_bytes += text.len();
            if reads.replaced_bytes > REPLACED_BYTES_MAX {
                let limit = REPLACED_BYTES_MAX >> 20;
                let reason = format!("all references together may stand for at most {limit} MiB");
                return Err(InvalidKey::new(key, reason));
            }
            resolved.push_str(&value[copied..range.start]);
            resolved.push_str(&text);
            copied = range.end;
        }
        Ok(resolved + &value[copied..])
    }

    /// The configs with each reference replaced, once. Reads files, so it may block.
    pub fn resolve_all(&self, written: &Properties) -> Result<Properties, InvalidKey> {
        let mut reads = Reads::default();
        let one = |(key, value)| Ok((key, self.resolve(key, value, &mut reads)?));
        written.iter().map(one).collect()
    }

    fn variable(&self, provider: &str, name: &str) -> Result<String, String> {
        self.check_secrets()?;
        let pattern = self
            .declared
            .get(provider)
            .and_then(|it| it.variables.as_ref());
        if pattern.is_some_and(|pattern| !pattern.is_match(name)) {
            return Err(format!(
                "the variable {name} does not match config.providers.{provider}{PATTERN_PARAMETER}"
            ));
        }
        if let Some(allowed) = &self.variables
            && !allowed.iter().any(|allowed| allowed == name)
        {
            return Err(format!(
                "the variable {name} is not allowed: add it to {REMOTE_VARIABLES} on every broker"
            ));
        }
        std::env::var(name).map_err(|_| format!("the variable {name} is not set"))
    }

    fn read(
        &self,
        provider: &str,
        path: &Path,
        key: Option<&str>,
        reads: &mut Reads,
    ) -> Result<String, String> {
        let (shown, real) = (path.display(), self.allowed_for(provider, path)?);
        let unreadable = |error| format!("cannot read {shown}: {error}");
        let Some(key) = key else {
            return File::open(real)
                .and_then(input::read_value)
                .map_err(unreadable);
        };
        let entries = match reads.files.entry(real) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let text = input::read_text(new.key()).map_err(unreadable)?;
                let entries = properties_file::parse(&text)
                    .map_err(|error| format!("{shown}:{}: {}", error.line, error.message))?;
                new.insert(entries.into_iter().map(|it| (it.key, it.value)).collect())
            }
        };
        let value = entries.get(key).cloned();
        value.ok_or_else(|| format!("{shown} has no key {key}"))
    }

    /// As [`Providers::allowed_file`], for a reference through `provider`.
    fn allowed_for(&self, provider: &str, path: &Path) -> Result<PathBuf, String> {
        let Some(Parameters { paths, .. }) = self.declared.get(provider) else {
            return self.allowed_file(path);
        };
        // As in Kafka, declaring a provider lets the broker's own file use it.
        let real = match self.paths_key == OWN_PATHS && self.directories.is_empty() {
            true => self.file_below(path, &["/".into()], OWN_PATHS)?,
            false => self.allowed_file(path)?,
        };
        if paths.is_empty() {
            return Ok(real);
        }
        self.file_below(
            path,
            paths,
            &format!("config.providers.{provider}{PATHS_PARAMETER}"),
        )
    }

    /// Where `path` leads, if that is an ordinary file that may be read.
    pub(crate) fn allowed_file(&self, path: &Path) -> Result<PathBuf, String> {
        self.check_secrets()?;
        self.allowed_truststore(path)
    }

    /// As [`Providers::allowed_file`], for a file of which only the certificates are used.
    pub(crate) fn allowed_truststore(&self, path: &Path) -> Result<PathBuf, String> {
        self.file_below(path, &self.directories, self.paths_key)
    }

    /// `key` is the config that lists `directories`.
    fn file_below(
        &self,
        path: &Path,
        directories: &[PathBuf],
        key: &str,
    ) -> Result<PathBuf, String> {
        let shown = path.display();
        if !path.is_absolute() {
            return Err(format!(
                "`{shown}` is not an absolute path (a reference is ${{file:/PATH:KEY}})"
            ));
        }
        let outside = || format!("{shown} is not in a directory listed in {key}");
        // By its spelling first, so that no answer tells whether a file elsewhere exists.
        let climbs = path.components().any(|part| part == Component::ParentDir);
        if climbs || !directories.iter().any(|dir| path.starts_with(dir)) {
            return Err(outside());
        }
        let real = fs::canonicalize(path).map_err(|e| format!("cannot read {shown}: {e}"))?;
        // Each time anew: Kubernetes changes a mounted secret by turning a link.
        let holds = |dir: &PathBuf| fs::canonicalize(dir).is_ok_and(|dir| real.starts_with(dir));
        if !directories.iter().any(holds) {
            return Err(outside());
        }
        if self.reserved.iter().any(holds) {
            return Err(format!(
                "{shown} is reserved for the broker itself: use another file"
            ));
        }
        // A pipe or a device would never end.
        if !real.is_file() {
            return Err(format!("{shown} is not a regular file"));
        }
        Ok(real)
    }
}

/// Whether a value holds a reference on a broker that declares the provider which it names.
pub(crate) fn has_reference_form(value: &str) -> bool {
    candidates(value).next().is_some()
}

/// What has the form of a reference. Most values have none, and cost no compiled expression.
fn candidates(value: &str) -> impl Iterator<Item = Captures<'_>> {
    let pattern = value.contains("${").then(|| REFERENCE.as_ref()).flatten();
    pattern.into_iter().flat_map(|p| p.captures_iter(value))
}

/// The providers under their own names, and under those that `config.providers` declares.
fn names(file: &Properties) -> Result<BTreeMap<String, Provider>, InvalidKey> {
    let mut names = Providers::default().names;
    for name in split_list(file.get("config.providers").unwrap_or_default()) {
        let key = format!("config.providers.{name}.class");
        let known = PROVIDERS
            .iter()
            .find(|(_, own, class)| match file.get(&key) {
                Some(named) => named.strip_prefix(CLASS_PREFIX) == Some(class),
                None => *own == name,
            });
        let Some((provider, ..)) = known else {
            let classes = PROVIDERS.map(|(_, _, class)| class).join(", ");
            let reason = format!("must be {CLASS_PREFIX} followed by one of {classes}");
            return Err(InvalidKey::new(&key, reason));
        };
        names.insert(name, *provider);
    }
    Ok(names)
}

/// The parameters of each provider that `config.providers` lists, or that has any.
fn parameters(file: &Properties) -> Result<BTreeMap<String, Parameters>, InvalidKey> {
    let listed = split_list(file.get("config.providers").unwrap_or_default());
    let mut declared = BTreeMap::new();
    for name in names(file)?.into_keys() {
        let paths = directories(file, &format!("config.providers.{name}{PATHS_PARAMETER}"))?;
        let key = format!("config.providers.{name}{PATTERN_PARAMETER}");
        let pattern = file
            .raw(&key)
            .map(|text| Regex::new(&format!("^(?:{})$", text.trim())));
        let variables = pattern
            .transpose()
            .map_err(|_| InvalidKey::new(&key, "is not a supported regular expression"))?;
        if listed.contains(&name) || !paths.is_empty() || variables.is_some() {
            declared.insert(name, Parameters { paths, variables });
        }
    }
    Ok(declared)
}

fn directories(file: &Properties, key: &str) -> Result<Vec<PathBuf>, InvalidKey> {
    // The empty path would be the beginning of every path.
    let absolute = |dir: String| match Path::new(&dir).is_absolute() {
        true => Ok(PathBuf::from(dir)),
        false => Err(InvalidKey::new(
            key,
            format!("`{dir}` is not an absolute path"),
        )),
    };
    let listed = split_list(file.get(key).unwrap_or_default());
    listed.into_iter().map(absolute).collect()
}

#[cfg(test)]
mod tests;
