//! The command line of each remedy. Names come from other clusters, so none is trusted.

use tarn_metadata::acl::{Acl, AclResourceType, Operation, PatternType, Permission, WILDCARD};
use tarn_security::acl::Resource;

use super::kinds::{Remedy, Side};

/// Maximum number of topics in one command. The next report names the others.
const TOPICS_MAX: usize = 100;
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

#[derive(Clone, Debug, Default)]
pub(super) struct Command {
    subcommand: &'static str,
    operands: Vec<String>,
    options: Vec<String>,
    topics: Vec<String>,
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

impl Command {
    /// `None` if the remedy is not a command, or needs a topic that the scope lacks.
    pub(super) fn of(remedy: Remedy<'_>, scope: Scope<'_>) -> Option<Command> {
        let mirror = |subcommand| Command::new(subcommand).operand(scope.mirror);
        let config = |key: &str, value: &str| mirror("mirror config").set(key, value);
        let command = match remedy {
            Remedy::AddTopic => mirror("mirror add").topic(scope.topic?),
            Remedy::Resume => mirror("mirror resume").topic(scope.topic?),
            Remedy::Verify => mirror("mirror verify").topic(scope.topic?),
            Remedy::Unfence => mirror("mirror unfence").topic(scope.topic?),
            Remedy::Undo => mirror("mirror undo").topic(scope.topic?).flag("--dry-run"),
            Remedy::SyncAcls => config("mirror.acl.sync.enable", "true"),
            Remedy::TrackTransactions => config("mirror.transactions.tracking.enable", "true"),
            Remedy::SetOffsetGap => config("mirror.failover.offset.gap", OFFSET_GAP),
            Remedy::IncludeGroups(all) => config("mirror.groups.include", &all.join(",")),
            Remedy::SelectTwoPhase(all) => {
                config("mirror.transactions.two.phase.ids", &all.join(","))
            }
            Remedy::Finalize => Command::new("features upgrade"),
            Remedy::EnableFeature(name, level) => {
                Command::new("features upgrade").option("--feature", &format!("{name}={level}"))
            }
            Remedy::SetTopicConfig(key, value) => Command::new("topic config")
                .topic(scope.topic?)
                .set(key, value),
            Remedy::SetBrokerConfig(key, value) => Command::new("cluster config").set(key, value),
            Remedy::AddReplicas(count) => Command::new("topic replicas")
                .topic(scope.topic?)
                .option("--count", &count.to_string()),
            Remedy::SetListenerMode(name, mode) => Command::new("cluster listener")
                .operand(name)
                .operand(mode.name()),
            Remedy::CreateUser(name) => Command::new("user create").operand(name),
            Remedy::CreateAcl(acl) | Remedy::GrantAtSource(acl) => {
                Command::new("acl create").acl(acl)?
            }
            Remedy::DeleteAcl(acl) => Command::new("acl delete").acl(acl)?,
            Remedy::DeleteFence([mark, fence]) => Command::new("acl delete")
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

    fn new(subcommand: &'static str) -> Command {
        Command {
            subcommand,
            ..Command::default()
        }
    }

    fn operand(mut self, value: &str) -> Command {
        self.operands.push(value.into());
        self
    }

    fn topic(mut self, name: &str) -> Command {
        self.topics.push(name.into());
        self
    }

    fn option(mut self, name: &str, value: &str) -> Command {
        self.options.extend(option_words(name, value));
        self
    }

    fn flag(mut self, name: &str) -> Command {
        self.options.push(name.into());
        self
    }

    fn set(self, key: &str, value: &str) -> Command {
        self.option("--set", &format!("{key}={value}"))
    }

    fn acl(mut self, acl: &Acl) -> Option<Command> {
        let name = acl.resource_name.as_str();
        self.topic_option = Some("--topic");
        self = match acl.resource_type {
            AclResourceType::Topic => self.topic(name),
            AclResourceType::Group => self.option("--group", name),
            AclResourceType::TransactionalId => self.option("--transactional-id", name),
            AclResourceType::ClusterMirror => self.option("--mirror", name),
            AclResourceType::Cluster => self.flag("--cluster"),
            AclResourceType::DelegationToken | AclResourceType::User => return None,
        };
        if acl.pattern_type == PatternType::Prefixed {
            self = self.flag("--prefixed");
        }
        let operation = acl.operation.to_string().to_lowercase().replace('_', "-");
        self = self
            .option("--principal", &acl.principal)
            .option("--operation", &operation);
        if acl.permission == Permission::Deny {
            self = self.flag("--deny");
        }
        if acl.host != WILDCARD {
            self = self.option("--host", &acl.host);
        }
        Some(self)
    }

    /// Takes the topics of `other` if nothing else differs, and returns whether it did.
    pub(super) fn absorb(&mut self, other: &Command) -> bool {
        let is_alike = self.subcommand == other.subcommand
            && self.operands == other.operands
            && self.options == other.options;
        for topic in other.topics.iter().filter(|_| is_alike) {
            if self.topics.len() < TOPICS_MAX && !self.topics.contains(topic) {
                self.topics.push(topic.clone());
            }
        }
        is_alike
    }

    /// `None` if it is too long, or has a character that a terminal would interpret.
    pub(super) fn line(&self) -> Option<String> {
        let mut operands = self.operands.clone();
        let mut options = Vec::new();
        for topic in &self.topics {
            match self.topic_option {
                Some(name) => options.extend(option_words(name, topic)),
                None => operands.push(topic.clone()),
            }
        }
        options.extend_from_slice(&self.options);
        let words = if operands.iter().any(|operand| operand.starts_with('-')) {
            [options, vec!["--".into()], operands].concat()
        } else {
            [operands, options].concat()
        };
        let mut line = format!("tarn {}", self.subcommand);
        for word in words {
            line.push(' ');
            line.push_str(&quoted(&word));
        }
        (line.len() <= LINE_BYTES_MAX && !line.contains(char::is_control)).then_some(line)
    }
}
