//! The command line of the mirror tools: parsing, and the checks that come before any connection,
//! in the order of Kafka's tools. Pure.
//!
//! Not here: what the files that the options name contain, and the texts that differ between the
//! two tools (`tool_style`).

mod applicable;
pub(crate) mod own;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use tarn_admin::{Action, Topics, check_pattern, comma_list};

use crate::CliError;

use self::own::OwnOptions;

use super::tool_style::ToolStyle;

/// Limit of `--wait` without `--timeout-ms`.
const WAIT_DEFAULT: Duration = Duration::from_secs(60);

/// What to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verb {
    Create,
    Alter,
    Add,
    Remove,
    Delete,
    Pause,
    Resume,
    Recover,
    List,
    Describe,
    Verify,
    Promote,
    Drill,
    History,
    Cut,
    Check,
    Failback,
}

impl Verb {
    /// The word in `Failed to <word> topic …`.
    pub(crate) fn word(self) -> &'static str {
        match self {
            Verb::Create => "create",
            Verb::Alter => "alter",
            Verb::Add => "add",
            Verb::Remove => "remove",
            Verb::Delete => "delete",
            Verb::Pause => "pause",
            Verb::Resume => "resume",
            Verb::Recover => "recover",
            Verb::List => "list",
            Verb::Describe => "describe",
            Verb::Verify => "verify",
            Verb::Promote => "promote",
            Verb::Drill => "drill",
            Verb::History => "history",
            Verb::Cut => "cut",
            Verb::Check => "check",
            Verb::Failback => "failback",
        }
    }

    /// What the verb does to topics of a mirror, if it changes them.
    pub(crate) fn action(self) -> Option<Action> {
        match self {
            Verb::Add => Some(Action::Add),
            Verb::Remove => Some(Action::Failover),
            Verb::Pause => Some(Action::Pause),
            Verb::Resume => Some(Action::Resume),
            Verb::Recover => Some(Action::Recover),
            _ => None,
        }
    }

    fn takes_topics(self) -> bool {
        self.action().is_some()
    }

    /// Whether only Tarn has the verb. These limit their own waits.
    pub(crate) fn is_own(self) -> bool {
        use Verb::{Check, Cut, Drill, Failback, History, Promote, Verify};
        matches!(
            self,
            Verify | Promote | Drill | History | Cut | Check | Failback
        )
    }
}

/// What a parsed command line asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Parsed {
    /// Nothing at all was given.
    Nothing,
    /// `--help`.
    Help,
    /// `--version`.
    Version,
    /// A command that passed every check.
    Run(Box<Options>),
}

/// A checked command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Options {
    /// What to do.
    pub(crate) verb: Verb,
    /// `--bootstrap-server`, as written.
    pub(crate) bootstrap: String,
    /// `--command-config`.
    pub(crate) command_config: Option<PathBuf>,
    /// `--mirror-config`.
    pub(crate) mirror_config: Option<PathBuf>,
    /// `--mirror`; empty only for list and describe.
    pub(crate) mirror: Option<String>,
    /// Valid topic patterns, in the order given.
    pub(crate) topics: Vec<String>,
    /// Valid exclude patterns.
    pub(crate) exclude: Vec<String>,
    /// `--all-topics`.
    pub(crate) all_topics: bool,
    /// `--replication-factor`.
    pub(crate) replication_factor: Option<i16>,
    /// `--json`.
    pub(crate) json: bool,
    /// `--failed`.
    pub(crate) failed: bool,
    /// `--config`.
    pub(crate) config: bool,
    /// `--wait` with its limit.
    pub(crate) wait: Option<Duration>,
    /// `--timeout-ms` without `--wait`: the limit of the whole command.
    pub(crate) timeout: Option<Duration>,
    /// `--dry-run`.
    pub(crate) dry_run: bool,
    /// `--allow-unreachable`.
    pub(crate) allow_unreachable: bool,
    /// `--add-config`: keys to set.
    pub(crate) add_config: Vec<(String, String)>,
    /// `--delete-config`: keys to reset.
    pub(crate) delete_config: Vec<String>,
    /// `--verbose`: the chain of causes under an error.
    pub(crate) verbose: bool,
    /// The options that belong to single verbs of Tarn.
    pub(crate) own: OwnOptions,
    /// A line for each option that was given and is ignored.
    pub(crate) warnings: Vec<String>,
}

impl Options {
    /// All topics unless there are patterns.
    pub(crate) fn selected(&self) -> Topics {
        match self.topics.is_empty() {
            true => Topics::All,
            false => Topics::Patterns(self.topics.clone()),
        }
    }
}

/// Options that take a value, and whether they may repeat.
const VALUED: [(&str, bool); 11] = [
    ("bootstrap-server", false),
    ("command-config", false),
    ("mirror-config", false),
    ("mirror", false),
    ("topic", true),
    ("topics", true),
    ("exclude", true),
    ("replication-factor", false),
    ("timeout-ms", false),
    ("add-config", true),
    ("delete-config", true),
];

/// Options that take no value.
const FLAGS: [&str; 9] = [
    "json",
    "failed",
    "config",
    "wait",
    "dry-run",
    "all-topics",
    "allow-unreachable",
    "verbose",
    "help",
];

/// Options that name the verb, each verb with its names in both tools.
const VERBS: [(&str, Verb); 19] = [
    ("create", Verb::Create),
    ("alter", Verb::Alter),
    ("add", Verb::Add),
    ("start", Verb::Add),
    ("remove", Verb::Remove),
    ("stop", Verb::Remove),
    ("delete", Verb::Delete),
    ("pause", Verb::Pause),
    ("resume", Verb::Resume),
    ("recover", Verb::Recover),
    ("list", Verb::List),
    ("describe", Verb::Describe),
    ("verify", Verb::Verify),
    ("promote", Verb::Promote),
    ("drill", Verb::Drill),
    ("history", Verb::History),
    ("cut", Verb::Cut),
    ("check", Verb::Check),
    ("failback", Verb::Failback),
];

/// Whether the argument is a known option. Names of topics and mirrors can begin with `--` too.
fn is_option(argument: &str) -> bool {
    let name = argument.split_once('=').map_or(argument, |(name, _)| name);
    let mut known = (FLAGS.into_iter().chain(["version"]))
        .chain(VALUED.map(|(name, _)| name))
        .chain(VERBS.map(|(name, _)| name))
        .chain(own::OWN.iter().map(|(name, ..)| *name));
    known.any(|option| name.strip_prefix("--") == Some(option))
}

/// The command line as it was given, before any check.
#[derive(Debug, Default)]
struct Given {
    verbs: Vec<&'static str>,
    flags: Vec<&'static str>,
    values: Vec<(&'static str, String)>,
    own: OwnOptions,
    version: bool,
}

impl Given {
    /// Reads the options; an unknown one, a missing value and a repeated value are errors.
    fn scan(arguments: &[String]) -> Result<Self, CliError> {
        let mut given = Given::default();
        let mut rest = arguments.iter().peekable();
        while let Some(argument) = rest.next() {
            let Some(option) = argument.strip_prefix("--") else {
                return Err(CliError::failed(format!(
                    "{} is not a recognized option",
                    argument.trim_start_matches('-')
                )));
            };
            let (name, inline) = match option.split_once('=') {
                Some((name, value)) => (name, Some(value.to_owned())),
                None => (option, None),
            };
            if given.own.take(name, inline.as_deref(), &mut rest)? {
                let verb = VERBS.iter().find(|(n, _)| *n == name);
                given.verbs.extend(verb.map(|(name, _)| *name));
            } else if let Some((name, repeats)) = VALUED.iter().find(|(n, _)| *n == name) {
                // After an empty shell variable, the next option must not become the value.
                let value = inline.or_else(|| rest.next_if(|next| !is_option(next)).cloned());
                let value = value.ok_or_else(|| {
                    CliError::failed(format!("Option {name} requires an argument"))
                })?;
                if !repeats && given.value(name).is_some() {
                    return Err(CliError::failed(format!(
                        "Found multiple arguments for option {name}, but you asked for only one"
                    )));
                }
                given.values.push((name, value));
            } else if inline.is_none() && name == "version" {
                given.version = true;
            } else if let Some((name, _)) =
                VERBS.iter().find(|(n, _)| inline.is_none() && *n == name)
            {
                given.verbs.push(name);
            } else if let Some(name) = FLAGS.iter().find(|n| inline.is_none() && **n == name) {
                given.flags.push(name);
            } else {
                return Err(CliError::failed(format!(
                    "{name} is not a recognized option"
                )));
            }
        }
        Ok(given)
    }

    fn value(&self, name: &str) -> Option<&str> {
        self.values
            .iter()
            .find(|(n, _)| *n == name)
            .map(|(_, v)| v.as_str())
    }

    fn all(&self, name: &str) -> impl Iterator<Item = &str> {
        self.values
            .iter()
            .filter(move |(n, _)| *n == name)
            .map(|(_, v)| v.as_str())
    }

    fn has(&self, flag: &str) -> bool {
        self.flags.contains(&flag)
    }

    /// Whether the option was given, whatever its kind.
    fn contains(&self, name: &str) -> bool {
        self.has(name)
            || self.value(name).is_some()
            || self.own.iter().any(|(option, _)| option == name)
    }

    /// Returns whether the option was given.
    fn remove(&mut self, name: &str) -> bool {
        let was_given = self.contains(name);
        self.flags.retain(|flag| *flag != name);
        self.values.retain(|(option, _)| *option != name);
        self.own.remove(name);
        was_given
    }

    fn verb(&self, style: ToolStyle) -> Result<Verb, CliError> {
        let mut verbs: Vec<Verb> = self
            .verbs
            .iter()
            .filter_map(|given| VERBS.iter().find(|(n, _)| n == given).map(|(_, v)| *v))
            .collect();
        verbs.dedup();
        match verbs.as_slice() {
            [one] => Ok(*one),
            _ => Err(CliError::Usage(style.one_action().into())),
        }
    }
}

/// Parses and checks a command line (without the program name).
///
/// # Errors
/// The first check that fails, with the text of Kafka's tool; [`CliError::Usage`] where the tool
/// prints its usage as well.
pub(crate) fn parse(style: ToolStyle, arguments: &[String]) -> Result<Parsed, CliError> {
    if arguments.is_empty() {
        return Ok(Parsed::Nothing);
    }
    let mut given = Given::scan(arguments)?;
    if given.has("help") {
        return Ok(Parsed::Help);
    }
    if given.version {
        return Ok(Parsed::Version);
    }
    let verb = given.verb(style)?;
    given.own.check(verb)?;
    // Two directories are compared without a cluster.
    if !given.own.has("offline") {
        check(style, verb, &given)?;
    }
    let warnings = applicable::remove_ignored(verb, &mut given)?;
    Ok(Parsed::Run(Box::new(build(verb, &given, warnings)?)))
}

/// The checks of Kafka's tools in their order, then those of the options that only Tarn has.
fn check(style: ToolStyle, verb: Verb, given: &Given) -> Result<(), CliError> {
    let has = |name: &str| given.value(name).is_some();
    if !has("bootstrap-server") {
        return Err(CliError::failed("--bootstrap-server must be specified"));
    }
    if !has("mirror") && !matches!(verb, Verb::List | Verb::Describe | Verb::Cut) {
        return Err(CliError::failed("--mirror must be specified"));
    }
    if verb == Verb::Create && !has("mirror-config") {
        return Err(CliError::failed(
            "--mirror-config must be specified when creating a mirror",
        ));
    }
    if verb == Verb::Alter && !has("mirror-config") && !has("add-config") && !has("delete-config") {
        return Err(CliError::failed(
            "--mirror-config must be specified when altering a mirror",
        ));
    }
    let all_topics = given.has("all-topics");
    let named = has("topic") || has("topics");
    if verb == Verb::Failback && !named && !all_topics {
        return Err(CliError::failed("--failback needs --topic or --all-topics"));
    }
    let needs_topics = verb.takes_topics() && verb != Verb::Recover;
    if needs_topics && !named && (verb == Verb::Add || !all_topics) {
        return Err(CliError::failed(style.topics_missing(verb)));
    }
    if has("exclude") && verb != Verb::Add {
        return Err(CliError::failed("--exclude is only valid with --start"));
    }
    let previews = given.has("dry-run") && matches!(verb, Verb::Add | Verb::Remove);
    let reports = previews || verb.is_own() || matches!(verb, Verb::List | Verb::Describe);
    if given.has("json") && !reports {
        return Err(CliError::failed(
            "--json is only supported for describing mirrors",
        ));
    }
    if given.has("failed") && verb != Verb::Describe {
        return Err(CliError::failed(
            "--failed is only supported for describing mirrors",
        ));
    }
    if given.has("config") && (verb != Verb::Describe || given.has("failed")) {
        return Err(CliError::failed(
            "--config is only valid with --describe, and not with --failed",
        ));
    }
    if all_topics && !verb.is_own() && (verb == Verb::Add || !verb.takes_topics()) {
        return Err(CliError::failed(
            "--all-topics is only valid with --remove, --pause, or --resume",
        ));
    }
    if all_topics && named {
        return Err(CliError::failed(
            "--all-topics cannot be combined with --topic or --topics",
        ));
    }
    for flag in ["wait", "dry-run"] {
        let previews_failback = flag == "dry-run" && verb == Verb::Failback;
        if given.has(flag) && !verb.takes_topics() && !previews_failback {
            return Err(CliError::failed(format!(
                "--{flag} is only valid with --add, --remove, --pause, or --resume"
            )));
        }
    }
    Ok(())
}

/// The options of a command line that passed [`check`]; values that do not parse are errors.
fn build(verb: Verb, given: &Given, warnings: Vec<String>) -> Result<Options, CliError> {
    let number = |name: &str| {
        given.value(name).map(|text| {
            (
                text,
                CliError::failed(format!("Cannot parse argument '{text}' of option {name}")),
            )
        })
    };
    let replication_factor = match number("replication-factor") {
        Some((text, error)) => Some(
            text.parse::<i16>()
                .ok()
                .filter(|n| *n >= 1 || *n == -1)
                .ok_or(error)?,
        ),
        None => None,
    };
    let limit = match number("timeout-ms") {
        Some((text, error)) => Duration::from_millis(text.parse().map_err(|_| error)?),
        None => WAIT_DEFAULT,
    };
    let topics: Vec<String> = given
        .values
        .iter()
        .flat_map(|(name, value)| match *name {
            "topic" => vec![value.clone()],
            "topics" => comma_list(value),
            _ => Vec::new(),
        })
        .collect();
    let exclude: Vec<String> = given.all("exclude").flat_map(comma_list).collect();
    for pattern in topics.iter().chain(&exclude) {
        check_pattern(pattern)?;
    }
    Ok(Options {
        verb,
        bootstrap: given.value("bootstrap-server").unwrap_or_default().into(),
        command_config: given.value("command-config").map(PathBuf::from),
        mirror_config: given.value("mirror-config").map(PathBuf::from),
        mirror: given.value("mirror").map(str::to_owned),
        topics,
        exclude,
        all_topics: given.has("all-topics"),
        replication_factor: replication_factor.filter(|n| *n > 0),
        json: given.has("json"),
        failed: given.has("failed"),
        config: given.has("config"),
        wait: given.has("wait").then_some(limit),
        timeout: given
            .value("timeout-ms")
            .filter(|_| !given.has("wait"))
            .map(|_| limit),
        dry_run: given.has("dry-run"),
        allow_unreachable: given.has("allow-unreachable"),
        add_config: added_configs(given)?,
        delete_config: given.all("delete-config").flat_map(comma_list).collect(),
        verbose: given.has("verbose"),
        own: given.own.clone(),
        warnings,
    })
}

/// The pairs of `--add-config k=v,k=[a,b]`, as in kafka-configs.sh: a comma inside of brackets
/// belongs to the value.
fn added_configs(given: &Given) -> Result<Vec<(String, String)>, CliError> {
    let mut out = Vec::new();
    for text in given.all("add-config") {
        let mut depth = 0;
        let parts = text.split(|c| {
            depth += i32::from(c == '[') - i32::from(c == ']');
            c == ',' && depth <= 0
        });
        for part in parts.map(str::trim).filter(|p| !p.is_empty()) {
            let (key, value) = part.split_once('=').ok_or_else(|| {
                CliError::failed(format!(
                    "Invalid entity config '{part}': expected KEY=VALUE"
                ))
            })?;
            let value = value
                .strip_prefix('[')
                .and_then(|v| v.strip_suffix(']'))
                .unwrap_or(value);
            out.push((key.trim().to_owned(), value.to_owned()));
        }
    }
    Ok(out)
}

/// The options as clap knows them, for the scripts of shell completion; nothing is parsed with it.
pub(crate) fn for_completion(command: clap::Command) -> clap::Command {
    use own::Takes::{Values, Word};
    let flags = VERBS
        .map(|verb| verb.0)
        .into_iter()
        .chain(FLAGS)
        .chain(["version"]);
    let mut all: BTreeMap<_, _> = flags.map(|name| (name, Values(0))).collect();
    all.extend(VALUED.map(|(name, _)| (name, Values(1))));
    all.extend(own::OWN.iter().map(|row| (row.0, row.1)));
    let arguments = all.into_iter().map(|(name, takes)| {
        let argument = clap::Arg::new(name)
            .long(name)
            .help(description(name).unwrap_or_default());
        match takes {
            Values(0) => argument.action(clap::ArgAction::SetTrue),
            Values(count) => argument.num_args(count),
            Word(words) => argument.value_parser(words.to_vec()),
        }
    });
    command.args(arguments).disable_help_flag(true)
}

/// What the usage says about an option.
fn description(name: &str) -> Option<&'static str> {
    let mut rows = usage().lines().filter_map(|line| line.split_once("  "));
    let names_it = |word: &str| word.strip_prefix("--") == Some(name);
    let (_, text) = rows.find(|(options, _)| options.split([' ', ',']).any(names_it))?;
    Some(text.trim())
}

/// The table of options that the tools print as their usage.
pub(crate) fn usage() -> &'static str {
    include_str!("options/usage.txt")
}

#[cfg(test)]
mod tests;
