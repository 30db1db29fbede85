//! Builds the command lines that Tarn advises, and has the command of each remedy.

use std::fmt;

use tarn_metadata::acl::{Acl, AclResourceType, Operation, PatternType, Permission, WILDCARD};
use tarn_security::acl::Resource;

use super::kinds::{Remedy, Side};
use super::subcommand::Subcommand;

/// Maximum number of topics in one command. The next report names the others.
const TOPICS_MAX: usize = 100;
/// Maximum number of topics of a command in a sentence. For more, it has a placeholder.
pub const NAMED_TOPICS_MAX: usize = 10;
const LINE_BYTES_MAX: usize = 30_000;
/// The operator supplies this file. Without the option, TARN_COMMAND_CONFIG would send the
/// destination's credentials to the source.
const SOURCE_CONFIG: &str = "source-admin.properties";
const OFFSET_GAP: &str = "1000000";

/// The names that a remedy applies to.
#[derive(Clone, Copy, Debug)]
pub struct Scope<'a> {
    /// The mirror.
    pub mirror: &'a str,
    /// Its `bootstrap.servers`.
    pub source: &'a str,
    /// The topic, if the problem has one.
    pub topic: Option<&'a str>,
}

/// A word for a POSIX shell.
pub fn quoted(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-:,/=".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        word.into()
    } else {
        format!("'{}'", word.replace('\'', "'\\''"))
    }
}

/// The ACL that allows an operation from any host.
pub fn allow(principal: &str, operation: Operation, resource: Resource<'_>) -> Acl {
    Acl {
        resource_type: resource.kind,
        resource_name: resource.name.into(),
        pattern_type: PatternType::Literal,
        principal: principal.into(),
        host: WILDCARD.into(),
        operation,
        permission: Permission::Allow,
    }
}

/// A command line that Tarn advises. An undo is always a dry run: the deletion may have been
/// intended, and returned records can displace newer ones on Kafka.
#[derive(Clone, Debug)]
pub struct Command {
    subcommand: Subcommand,
    operands: Vec<String>,
    /// The words of each option.
    options: Vec<Vec<String>>,
    topics: Option<Vec<String>>,
    is_for_all_topics: bool,
    /// The option that takes each topic. Without one, the topics are the last operands.
    topic_option: Option<&'static str>,
}

fn option_words(name: &str, value: &str) -> Vec<String> {
    if value.starts_with('-') {
        vec![format!("{name}={value}")]
    } else {
        vec![name.into(), value.into()]
    }
}

/// A name can start with a dash, and must never be taken for an option.
fn arranged(operands: Vec<String>, options: Vec<String>) -> Vec<String> {
    if operands.iter().any(|operand| operand.starts_with('-')) {
        [options, vec!["--".into()], operands].concat()
    } else {
        [operands, options].concat()
    }
}

impl Command {
    /// `None` if the remedy is not a command, or needs a topic that the scope lacks.
    pub(super) fn of(remedy: Remedy<'_>, scope: Scope<'_>) -> Option<Command> {
        let mirror = |subcommand| Command::mirror(subcommand, scope.mirror);
        let config = |key: &str, value: &str| mirror(Subcommand::Configure).set(key, value);
        let command = match remedy {
            Remedy::AddTopic => mirror(Subcommand::Add).topic(scope.topic?),
            Remedy::Resume => mirror(Subcommand::Resume).topic(scope.topic?),
            Remedy::Verify => mirror(Subcommand::Verify).topic(scope.topic?),
            Remedy::Undo => mirror(Subcommand::Undo).topic(scope.topic?),
            Remedy::SyncAcls => config("mirror.acl.sync.enable", "true"),
            Remedy::TrackTransactions => config("mirror.transactions.tracking.enable", "true"),
            Remedy::SetOffsetGap => config("mirror.failover.offset.gap", OFFSET_GAP),
            Remedy::IncludeGroups(all) => config("mirror.groups.include", &all.join(",")),
            Remedy::SelectTwoPhase(all) => {
                config("mirror.transactions.two.phase.ids", &all.join(","))
            }
            Remedy::EnableFeature(name, level) => Command::new(Subcommand::UpgradeFeatures)
                .option("--feature", &format!("{name}={level}")),
            Remedy::SetTopicConfig(key, value) => Command::new(Subcommand::ConfigureTopic)
                .topic(scope.topic?)
                .set(key, value),
            Remedy::SetBrokerConfig(key, value) => {
                Command::new(Subcommand::ConfigureCluster).set(key, value)
            }
            Remedy::AddReplicas(count) => Command::new(Subcommand::SetReplicas)
                .topic(scope.topic?)
                .option("--count", &count.to_string()),
            Remedy::SetListenerMode(name, mode) => Command::new(Subcommand::SetListener)
                .operand(name)
                .operand(mode.name()),
            Remedy::CreateUser(name) => Command::new(Subcommand::CreateUser).operand(name),
            Remedy::CreateAcl(acl) | Remedy::GrantAtSource(acl) => {
                Command::new(Subcommand::CreateAcl).acl(acl)?
            }
            Remedy::DeleteAcl(acl) => Command::new(Subcommand::DeleteAcl).acl(acl)?,
            Remedy::DeleteFence([mark, fence]) => Command::new(Subcommand::DeleteAcl)
                .option("--principal", &mark.principal)
                .acl(fence)?,
            _ => return None,
        };
        Some(match remedy.row().cluster {
            Side::Destination => command,
            Side::Source => command
                .option("--bootstrap-server", scope.source)
                .option("--command-config", SOURCE_CONFIG),
        })
    }

    /// A subcommand without arguments.
    pub fn new(subcommand: Subcommand) -> Command {
        match subcommand {
            Subcommand::Undo => Command::chosen(subcommand).with("--dry-run"),
            _ => Command::chosen(subcommand),
        }
    }

    /// As [`Command::new`] for what the operator has chosen to do, so an undo is no dry run.
    pub fn chosen(subcommand: Subcommand) -> Command {
        Command {
            subcommand,
            operands: Vec::new(),
            options: Vec::new(),
            topics: None,
            is_for_all_topics: false,
            topic_option: None,
        }
    }

    /// A subcommand of `tarn mirror`, without topics.
    pub fn mirror(subcommand: Subcommand, mirror: &str) -> Command {
        Command::new(subcommand).operand(mirror)
    }

    /// The export of all salvaged records of a mirror. The operator replaces `FILE`.
    pub fn export_salvaged(mirror: &str) -> Command {
        let export = Command::mirror(Subcommand::ExportTruncated, mirror);
        export.with("--salvaged").with("--output FILE")
    }

    /// The export of all records that the brokers have saved for a mirror.
    pub fn export_truncated(mirror: &str) -> Command {
        Command::mirror(Subcommand::ExportTruncated, mirror).with("--output FILE")
    }

    /// The preview of giving up the unfinished undos of these topics.
    pub fn abandon_undo(
        mirror: &str,
        topics: impl IntoIterator<Item = impl Into<String>>,
    ) -> Command {
        let mut command = Command::mirror(Subcommand::Undo, mirror).on_topics(topics);
        command.options.insert(0, vec!["--abandon".to_owned()]);
        command
    }

    /// The line that moves a group to an offset in one partition. `None` if it cannot be printed.
    pub fn reset_line(group: &str, (topic, partition): (&str, i32), offset: i64) -> Option<String> {
        Command::new(Subcommand::ResetGroup)
            .operand(group)
            .option("--topic", &format!("{topic}:{partition}"))
            .option("--to", &offset.to_string())
            .line()
    }

    /// The line that creates an ACL on the destination. `None` if it cannot be printed.
    pub fn create_acl_line(acl: &Acl) -> Option<String> {
        Command::new(Subcommand::CreateAcl).acl(acl)?.line()
    }

    /// Adds an argument that is neither an option nor a topic.
    pub fn operand(mut self, value: &str) -> Command {
        self.operands.push(value.into());
        self
    }

    fn topic(self, name: &str) -> Command {
        self.on_topics([name])
    }

    /// Selects these topics.
    pub fn on_topics(mut self, names: impl IntoIterator<Item = impl Into<String>>) -> Command {
        self.topics = Some(names.into_iter().map(Into::into).collect());
        self
    }

    /// Selects all topics of the mirror.
    pub fn on_all_topics(mut self) -> Command {
        self.is_for_all_topics = true;
        self
    }

    /// Adds an option with its value.
    pub fn option(mut self, name: &str, value: &str) -> Command {
        self.options.push(option_words(name, value));
        self
    }

    /// Adds a flag, or an option with a placeholder, such as `--config-file FILE`.
    pub fn with(mut self, option: &'static str) -> Command {
        let words = option.split(' ').map(String::from);
        self.options.push(words.collect());
        self
    }

    /// Adds the time of an undo, which precedes its `--dry-run`.
    pub fn since(mut self, time: &str) -> Command {
        self.options.insert(0, option_words("--since", time));
        self
    }

    /// Adds the option that sets a config.
    pub fn set(self, key: &str, value: &str) -> Command {
        self.option("--set", &format!("{key}={value}"))
    }

    /// What the command does.
    pub fn subcommand(&self) -> Subcommand {
        self.subcommand
    }

    /// The topics, if the command names them.
    pub fn topics(&self) -> Option<&[String]> {
        self.topics.as_deref()
    }

    /// Each option with its value, apart from the selection of topics.
    pub fn options(&self) -> Vec<String> {
        self.options.iter().map(|words| words.join(" ")).collect()
    }

    fn acl(mut self, acl: &Acl) -> Option<Command> {
        let name = acl.resource_name.as_str();
        self.topic_option = Some("--topic");
        self = match acl.resource_type {
            AclResourceType::Topic => self.topic(name),
            AclResourceType::Group => self.option("--group", name),
            AclResourceType::TransactionalId => self.option("--transactional-id", name),
            AclResourceType::ClusterMirror => self.option("--mirror", name),
            AclResourceType::Cluster => self.with("--cluster"),
            AclResourceType::DelegationToken | AclResourceType::User => return None,
        };
        if acl.pattern_type == PatternType::Prefixed {
            self = self.with("--prefixed");
        }
        let operation = acl.operation.to_string().to_lowercase().replace('_', "-");
        self = self
            .option("--principal", &acl.principal)
            .option("--operation", &operation);
        if acl.permission == Permission::Deny {
            self = self.with("--deny");
        }
        if acl.host != WILDCARD {
            self = self.option("--host", &acl.host);
        }
        Some(self)
    }

    /// Takes the topics of `other` if nothing else differs, and returns whether it did.
    pub(super) fn absorb(&mut self, other: &Command) -> bool {
        // One undo must not decide the deletion of another topic.
        let may_share = self.subcommand != Subcommand::Undo || self.topics == other.topics;
        let is_alike = may_share
            && self.subcommand == other.subcommand
            && self.operands == other.operands
            && self.options == other.options;
        for topic in other.topics.iter().flatten().filter(|_| is_alike) {
            let topics = self.topics.get_or_insert_default();
            if topics.len() < TOPICS_MAX && !topics.contains(topic) {
                topics.push(topic.clone());
            }
        }
        is_alike
    }

    /// The line of a remedy. `None` if it is too long, or has a character that a terminal would
    /// interpret.
    pub(super) fn line(&self) -> Option<String> {
        let line = self.full_line();
        (line.len() <= LINE_BYTES_MAX && !line.contains(char::is_control)).then_some(line)
    }

    /// The line with every topic. A name can come from another cluster, so each is quoted.
    pub fn full_line(&self) -> String {
        let mut operands = self.operands.clone();
        let mut options = Vec::new();
        for topic in self.topics.iter().flatten() {
            match self.topic_option {
                Some(name) => options.extend(option_words(name, topic)),
                None => operands.push(topic.clone()),
            }
        }
        options.extend(self.is_for_all_topics.then(|| "--all".into()));
        options.extend(self.options.concat());
        let mut line = format!("tarn {}", self.subcommand.words());
        for word in arranged(operands, options) {
            line.push(' ');
            line.push_str(&quoted(&word));
        }
        line
    }
}

/// The line of a subcommand of `tarn mirror` in a sentence. Nothing is quoted, because the names of
/// mirrors and of their topics have no character that a shell interprets.
impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut operands = self.operands.clone();
        match self.topics().unwrap_or_default() {
            names if names.len() > NAMED_TOPICS_MAX => operands.push("TOPIC...".into()),
            names => operands.extend_from_slice(names),
        }
        let mut options = Vec::from_iter(self.is_for_all_topics.then(|| "--all".to_owned()));
        options.extend(self.options());
        let words = arranged(operands, options);
        write!(f, "tarn {} {}", self.subcommand.words(), words.join(" "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_that_is_named_like_an_option_stays_a_topic() {
        let failback = Command::mirror(Subcommand::Failback, "m").with("--dry-run");
        let command = failback.on_topics(["a", "--reconcile-tables"]);
        let expected = "tarn mirror failback --dry-run -- m a --reconcile-tables";
        assert_eq!(command.to_string(), expected);
        assert_eq!(command.line().as_deref(), Some(expected));
    }
}
