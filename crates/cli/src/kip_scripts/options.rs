//! The command line of the mirror tools: parsing, and the checks that come before any connection,
//! in the order of Kafka's tools. Pure.
//!
//! Not here: what the files that the options name contain, and the texts that differ between the
//! two tools (`tool_style`).

mod applicable;

use std::path::PathBuf;
use std::time::Duration;

use tarn_admin::{Action, Topics, check_pattern, comma_list};

use crate::CliError;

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
    /// `--consistent`.
    pub(crate) consistent: Option<bool>,
    /// `--fence`.
    pub(crate) fence: Option<bool>,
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

/// What follows the name of an option.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Verb(Verb),
    Flag,
    /// `true` or `false`. Nothing stands for `true`.
    Boolean,
    Value,
    /// A value, and the option can be repeated.
    Values,
}

type Table = &'static [(&'static str, Kind)];

/// The options of both tools. `options/usage.txt` describes them.
const SHARED: Table = &[
    ("create", Kind::Verb(Verb::Create)),
    ("alter", Kind::Verb(Verb::Alter)),
    ("delete", Kind::Verb(Verb::Delete)),
    ("pause", Kind::Verb(Verb::Pause)),
    ("resume", Kind::Verb(Verb::Resume)),
    ("recover", Kind::Verb(Verb::Recover)),
    ("list", Kind::Verb(Verb::List)),
    ("describe", Kind::Verb(Verb::Describe)),
    ("bootstrap-server", Kind::Value),
    ("command-config", Kind::Value),
    ("mirror-config", Kind::Value),
    ("mirror", Kind::Value),
    ("timeout-ms", Kind::Value),
    ("add-config", Kind::Values),
    ("delete-config", Kind::Values),
    ("consistent", Kind::Boolean),
    ("fence", Kind::Boolean),
    ("json", Kind::Flag),
    ("failed", Kind::Flag),
    ("config", Kind::Flag),
    ("wait", Kind::Flag),
    ("dry-run", Kind::Flag),
    ("all-topics", Kind::Flag),
    ("allow-unreachable", Kind::Flag),
    ("help", Kind::Flag),
    ("version", Kind::Flag),
];
const OF_MIRRORS: Table = &[
    ("add", Kind::Verb(Verb::Add)),
    ("remove", Kind::Verb(Verb::Remove)),
    ("topic", Kind::Values),
    ("replication-factor", Kind::Value),
];
const OF_CLUSTER_MIRRORS: Table = &[
    ("start", Kind::Verb(Verb::Add)),
    ("stop", Kind::Verb(Verb::Remove)),
    ("topics", Kind::Values),
    ("exclude", Kind::Values),
];
const BOOLEANS: [&str; 2] = ["true", "false"];

fn options_of(style: ToolStyle) -> impl Iterator<Item = (&'static str, Kind)> {
    let own = match style {
        ToolStyle::Mirrors => OF_MIRRORS,
        ToolStyle::ClusterMirrors => OF_CLUSTER_MIRRORS,
    };
    SHARED.iter().chain(own).copied()
}

/// Each tool also accepts the names of the other one.
fn accepted() -> impl Iterator<Item = (&'static str, Kind)> {
    options_of(ToolStyle::Mirrors).chain(OF_CLUSTER_MIRRORS.iter().copied())
}

/// The option that an argument names, if any.
fn option(argument: &str) -> Option<(&'static str, Kind)> {
    let name = argument.strip_prefix("--")?.split('=').next()?;
    accepted().find(|option| option.0 == name)
}

/// This tool's option for a verb.
fn verb_name(style: ToolStyle, verb: Verb) -> &'static str {
    let found = options_of(style).find(|option| option.1 == Kind::Verb(verb));
    found.map_or(verb.word(), |option| option.0)
}

/// The command line as it was given, before any check. A flag has an empty value.
#[derive(Debug)]
struct Given {
    style: ToolStyle,
    values: Vec<(&'static str, String)>,
}

impl Given {
    /// Reads the options; an unknown one, a missing value and a repeated value are errors.
    fn scan(style: ToolStyle, arguments: &[String]) -> Result<Self, CliError> {
        let values = Vec::new();
        let mut given = Given { style, values };
        let mut rest = arguments.iter().map(String::as_str).peekable();
        while let Some(argument) = rest.next() {
            let (word, inline) = match argument.split_once('=') {
                Some((word, value)) => (word, Some(value)),
                None => (argument, None),
            };
            let word = word.trim_start_matches('-');
            let unknown = || CliError::Failed(format!("{word} is not a recognized option"));
            let invalid = |what| CliError::Failed(format!("Option {word} {what}"));
            let (name, kind) = option(argument).ok_or_else(unknown)?;
            // After an empty shell variable, the next option must not become the value. But the
            // names of topics and mirrors can begin with `--` too.
            let mut value = || inline.or_else(|| rest.next_if(|it| option(it).is_none()));
            let value = match kind {
                Kind::Verb(_) | Kind::Flag if inline.is_some() => return Err(unknown()),
                Kind::Verb(_) | Kind::Flag => "",
                Kind::Boolean => Some(value().unwrap_or("true"))
                    .filter(|value| BOOLEANS.contains(value))
                    .ok_or_else(|| invalid("takes one of true, false"))?,
                Kind::Value | Kind::Values => {
                    value().ok_or_else(|| invalid("requires an argument"))?
                }
            };
            if matches!(kind, Kind::Value | Kind::Boolean) && given.has(name) {
                return Err(CliError::failed(format!(
                    "Found multiple arguments for option {name}, but you asked for only one"
                )));
            }
            given.values.push((name, value.to_owned()));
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

    fn has(&self, name: &str) -> bool {
        self.value(name).is_some()
    }

    /// Returns whether the option was given.
    fn remove(&mut self, name: &str) -> bool {
        let was_given = self.has(name);
        self.values.retain(|(option, _)| *option != name);
        was_given
    }

    fn verb(&self) -> Result<Verb, CliError> {
        let given = accepted().filter(|option| self.has(option.0));
        let verbs = given.filter(|option| matches!(option.1, Kind::Verb(_)));
        match Vec::from_iter(verbs)[..] {
            [(_, Kind::Verb(verb))] => Ok(verb),
            _ => Err(one_action(self.style)),
        }
    }
}

/// The error for a command line with no verb, or with several.
pub(super) fn one_action(style: ToolStyle) -> CliError {
    CliError::Usage(format!(
        "{}\n{}",
        style.one_action(),
        usage(style).trim_end()
    ))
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
    let mut given = Given::scan(style, arguments)?;
    if given.has("help") {
        return Ok(Parsed::Help);
    }
    if given.has("version") {
        return Ok(Parsed::Version);
    }
    let verb = given.verb()?;
    check(verb, &given)?;
    check_extensions(verb, &given)?;
    let warnings = applicable::remove_ignored(verb, &mut given)?;
    Ok(Parsed::Run(Box::new(build(verb, &given, warnings)?)))
}

/// The checks of Kafka's tools, in their order.
fn check(verb: Verb, given: &Given) -> Result<(), CliError> {
    let has = |name: &str| given.has(name);
    if !has("bootstrap-server") {
        return Err(CliError::failed("--bootstrap-server must be specified"));
    }
    if !has("mirror") && !matches!(verb, Verb::List | Verb::Describe) {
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
    let needs_topics = verb.action().is_some() && verb != Verb::Recover;
    if needs_topics && !named && (verb == Verb::Add || !all_topics) {
        return Err(CliError::failed(given.style.topics_missing(verb)));
    }
    if has("exclude") && verb != Verb::Add {
        return Err(CliError::failed("--exclude is only valid with --start"));
    }
    let previews = given.has("dry-run") && matches!(verb, Verb::Add | Verb::Remove);
    let reports = previews || matches!(verb, Verb::List | Verb::Describe);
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
    Ok(())
}

/// The checks of the options that only Tarn has.
fn check_extensions(verb: Verb, given: &Given) -> Result<(), CliError> {
    if given.has("config") && (verb != Verb::Describe || given.has("failed")) {
        return Err(CliError::failed(
            "--config is only valid with --describe, and not with --failed",
        ));
    }
    for (name, verbs) in [
        ("consistent", &[Verb::Remove][..]),
        ("fence", &[Verb::Remove]),
        ("all-topics", &applicable::CHANGES[1..]),
        ("wait", applicable::CHANGES),
        ("dry-run", applicable::CHANGES),
    ] {
        if given.has(name) && !verbs.contains(&verb) {
            let verbs = Vec::from_iter(verbs.iter().map(|verb| verb_name(given.style, *verb)));
            let verbs = verbs.join(" or --");
            return Err(CliError::Failed(format!(
                "--{name} is only valid with --{verbs}"
            )));
        }
    }
    if given.has("all-topics") && (given.has("topic") || given.has("topics")) {
        return Err(CliError::failed(
            "--all-topics cannot be combined with --topic or --topics",
        ));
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
    let mut topics = Vec::from_iter(given.all("topic").map(String::from));
    topics.extend(given.all("topics").flat_map(comma_list));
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
        consistent: given.value("consistent").map(|value| value == "true"),
        fence: given.value("fence").map(|value| value == "true"),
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
pub(crate) fn for_completion(command: clap::Command, style: ToolStyle) -> clap::Command {
    let arguments = usage_rows(style).map(|((name, kind), row)| {
        let help = row.split_once("  ").map_or(row, |(_, text)| text.trim());
        let argument = clap::Arg::new(name).long(name).help(help);
        match kind {
            Kind::Verb(_) | Kind::Flag => argument.action(clap::ArgAction::SetTrue),
            Kind::Boolean => argument.value_parser(BOOLEANS),
            Kind::Value | Kind::Values => argument,
        }
    });
    command.args(arguments).disable_help_flag(true)
}

/// Each option of the tool with its row of the usage.
fn usage_rows(style: ToolStyle) -> impl Iterator<Item = ((&'static str, Kind), &'static str)> {
    let rows = include_str!("options/usage.txt").lines();
    let rows = rows.filter_map(|row| Some((option(row.split(' ').next()?)?, row)));
    rows.filter(move |(option, _)| options_of(style).any(|own| own == *option))
}

/// The table of options that the tool prints as its usage.
pub(crate) fn usage(style: ToolStyle) -> String {
    let rows = String::from_iter(usage_rows(style).map(|(_, row)| format!("{row}\n")));
    format!(
        "{:<38}Description\n{:<38}-----------\n{rows}\n\
         For verification, drills, switchovers and failbacks, see 'tarn mirror --help'.\n",
        "Option", "------"
    )
}

#[cfg(test)]
mod tests;
