//! What a broker reports about a mirror besides the states of its partitions.
//!
//! A notice has a [`Cause`] and a [`Subject`]. Everything that follows from it, in the status, the
//! readiness check, a failover and a promote, is in the [`Rule`] of its cause. Its text is only for
//! people.

mod interruptions;
#[cfg(test)]
mod page;
mod rules;

use tarn_security::acl::Resource;
use tarn_types::{NodeId, one_line};
use tarn_wire::Str;
use tarn_wire::messages::describe_mirrors_response::MirrorNotice;

pub use self::interruptions::{PartitionRule, SourceRule};
pub use self::rules::{Attention, Cause, Promote, Rule, Visibility};
use crate::findings::{Finding, FindingKind};
use crate::remedy::{Command, Subcommand};

/// What a notice is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// A part of the mirror: its source, a refresh step, a config, an ACL, a quota or a task.
    Mirror(Str),
    /// A topic.
    Topic(Str),
    /// A topic and the number of a partition.
    Partition(Str, i32),
    /// A broker of the destination.
    Broker(NodeId),
}

impl Subject {
    /// The topic, if the subject is one or is a partition.
    pub fn topic(&self) -> Option<&Str> {
        match self {
            Subject::Topic(topic) | Subject::Partition(topic, _) => Some(topic),
            Subject::Mirror(_) | Subject::Broker(_) => None,
        }
    }
}

/// Something that an operator should know about a mirror.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    /// What is the case.
    pub cause: Cause,
    /// What it is about.
    pub subject: Subject,
    /// The name of the cause in released output. Several causes share one.
    pub kind: Str,
    /// The subject in released output.
    pub item: Str,
    /// The details, for the operator.
    pub text: String,
    /// Since when it applies, in epoch ms.
    pub since_ms: Option<i64>,
}

impl Notice {
    /// A notice without a time.
    pub fn new(cause: Cause, subject: Subject, text: impl Into<String>) -> Notice {
        let item = match &subject {
            Subject::Topic(topic) if cause == Cause::HeldGroups => {
                format!("waiting for {topic}").into()
            }
            Subject::Mirror(name) | Subject::Topic(name) => name.clone(),
            Subject::Partition(topic, partition) => format!("{topic}-{partition}").into(),
            Subject::Broker(id) => format!("broker {id}").into(),
        };
        Notice {
            cause,
            subject,
            kind: Str::from_static(cause.rule().kind),
            item,
            text: text.into(),
            since_ms: None,
        }
    }

    /// A notice about a topic.
    pub fn of_topic(cause: Cause, topic: &Str, text: impl Into<String>) -> Notice {
        Notice::new(cause, Subject::Topic(topic.clone()), text)
    }

    /// Sets the time. The protocol's -1 means that it is unknown.
    pub fn since(mut self, ms: i64) -> Notice {
        self.since_ms = (ms > 0).then_some(ms);
        self
    }

    /// The subject and the text, as one line.
    pub fn sentence(&self) -> String {
        let item = &self.item;
        let label = match (self.cause, &self.subject) {
            (Cause::HeldGroups | Cause::GroupConfigs | Cause::DisabledProtocol, _) => {
                format!("Groups ({item})")
            }
            (Cause::HiddenGroups, _) => "Groups".to_owned(),
            (Cause::SourceUnreachable | Cause::SourceRejects | Cause::SourceUnusable, _) => {
                "Source".to_owned()
            }
            (Cause::SourceUnavailable | Cause::SourceHidesEnds, _) => "Source".to_owned(),
            (Cause::WrongAdvertisedAddress, _) => "Source".to_owned(),
            (Cause::RefreshStep | Cause::AclSync, _) => format!("Refresh of {item}"),
            (Cause::InvalidConfig | Cause::UnusedConfig, _) => format!("Config {item}"),
            (Cause::Quota, _) => format!("Quota {item}"),
            (Cause::Acl | Cause::AclRevocation | Cause::ClusterAcl, _) => format!("ACL {item}"),
            (Cause::AclUndecided, _) => item.to_string(),
            (Cause::ListenerClosed | Cause::ListenerBlocked, _)
            | (Cause::ListenerOpen | Cause::ListenerOpenEarly, _) => format!("Listener {item}"),
            (Cause::RejectedRequests, _) => format!("Clients of {item}"),
            (Cause::Task, _) => format!("Task {item}"),
            (Cause::Salvaged, _) => format!("Salvage on {item}"),
            (Cause::LateRecords, _) => format!("Records that Kafka may lack, on {item}"),
            (Cause::VerifyRound, _) => format!("Verification on {item}"),
            (_, Subject::Topic(_)) => format!("Topic {item}"),
            (_, Subject::Partition(..)) => format!("Partition {item}"),
            (_, Subject::Mirror(_) | Subject::Broker(_)) => format!("{item} ({})", self.kind),
        };
        one_line(&format!("{label}: {}", self.text))
    }

    /// What a caller must be allowed to describe to see the text in a readiness check.
    pub fn resource(&self) -> Resource<'_> {
        match (self.cause.rule().visibility, self.subject.topic()) {
            (Visibility::Topic, Some(topic)) => Resource::topic(topic),
            (Visibility::Groups, _) => Resource::group("*"),
            (Visibility::Topic | Visibility::Cluster, _) => Resource::CLUSTER,
        }
    }

    /// What a promote or a failover reports; `None` if the notice does not concern them.
    pub fn finding(&self) -> Option<Finding> {
        let rule = self.cause.rule();
        let text = match (self.cause, &self.subject) {
            (Cause::Unjoined, Subject::Topic(topic)) => {
                return Some(Finding::unjoined(topic, &self.text));
            }
            _ => self.sentence(),
        };
        let kind = rule.failover.unwrap_or(FindingKind::Other);
        let finding = match rule.promote {
            Promote::Proceeds => return None,
            Promote::Warns => Finding::warning(kind, text),
            Promote::Stops => Finding::blocker(kind, text),
        };
        Some(match self.subject.topic() {
            // The groups that wait for a topic may read any other.
            Some(topic) if self.cause != Cause::HeldGroups => finding.about(topic),
            _ => finding,
        })
    }
}

impl From<&MirrorNotice> for Notice {
    /// A notice of a later release keeps its words, although its cause is unknown.
    fn from(wire: &MirrorNotice) -> Notice {
        let subject = match (wire.topic.is_empty(), wire.index) {
            (true, ..0) => Subject::Mirror(wire.item.detach()),
            (true, id) => Subject::Broker(NodeId(id)),
            (false, ..0) => Subject::Topic(wire.topic.detach()),
            (false, partition) => Subject::Partition(wire.topic.detach(), partition),
        };
        let cause = Cause::named(&wire.cause).unwrap_or(Cause::Unknown);
        Notice {
            kind: wire.kind.detach(),
            item: wire.item.detach(),
            ..Notice::new(cause, subject, wire.text.as_str()).since(wire.since_ms)
        }
    }
}

impl From<Notice> for MirrorNotice {
    fn from(notice: Notice) -> MirrorNotice {
        let (topic, index) = match notice.subject {
            Subject::Mirror(_) => (Str::EMPTY, -1),
            Subject::Topic(topic) => (topic, -1),
            Subject::Partition(topic, partition) => (topic, partition),
            Subject::Broker(id) => (Str::EMPTY, id.0),
        };
        MirrorNotice {
            kind: notice.kind,
            item: notice.item,
            text: notice.text.into(),
            since_ms: notice.since_ms.unwrap_or(-1),
            cause: Str::from_static(notice.cause.rule().name),
            topic,
            index,
            ..Default::default()
        }
    }
}

/// Begins the stored error of a partition whose topic has been replaced by another at the source.
pub const RECREATED_TEXT: &str = "The source topic was re-created";

/// What to do about a topic that the source has lost. It discards the records of neither cluster.
pub fn lost_topic_remedy(mirror: &str, topic: &str) -> String {
    format!(
        "Tarn has the only copy of its records. To see what an undo would return: {}",
        Command::mirror(Subcommand::Undo, mirror).on_topics([topic])
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_notice_is_the_same_after_the_wire() {
        // The name of the topic looks like a partition.
        for (cause, subject, item) in [
            (Cause::AclSync, Subject::Mirror("ACLs".into()), "ACLs"),
            (Cause::Unjoined, Subject::Topic("a-1".into()), "a-1"),
            (
                Cause::HeldGroups,
                Subject::Topic("a-1".into()),
                "waiting for a-1",
            ),
            (Cause::Repair, Subject::Partition("a-1".into(), 7), "a-1-7"),
            (Cause::VerifyRound, Subject::Broker(NodeId(0)), "broker 0"),
        ] {
            let sent = Notice::new(cause, subject, "text").since(5);
            let wire = MirrorNotice::from(sent.clone());
            assert_eq!(wire.item, item);
            assert_eq!(Notice::from(&wire), sent);
        }
    }

    #[test]
    fn a_notice_that_is_not_understood_keeps_its_words() {
        let read = Notice::from(&MirrorNotice {
            cause: "later".into(),
            kind: "fence".into(),
            item: "t".into(),
            ..Default::default()
        });
        assert_eq!(read.cause, Cause::Unknown);
        assert_eq!((&*read.kind, &*read.item), ("fence", "t"));
    }
}
