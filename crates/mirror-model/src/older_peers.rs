//! Reads what earlier releases and the KIP-1279 prototype say only in words.
//!
//! [`interpret`] is the only place where a decision depends on the text of a message. These texts
//! are frozen. Current brokers also send those of [`Meaning::WholeMessage`].

use tarn_client::ConnectFault;
use tarn_types::NodeId;
use tarn_wire::Str;
use tarn_wire::messages::describe_mirrors_response::{DescribedMirrorPartition, MirrorNotice};

use crate::notice::{Cause, Notice, Subject};

/// A text of a peer.
#[derive(Clone, Copy, Debug)]
pub enum Text<'a> {
    /// A notice without a cause.
    Notice(&'a MirrorNotice),
    /// The error message of a partition without a source fault.
    PartitionError(&'a str),
    /// The text of a finding about a failover.
    Finding(&'a str),
    /// The error message of a response.
    Error(&'a str),
}

/// What a [`Text`] means.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Meaning {
    /// The cause and the subject of a notice.
    Notice(Cause, Subject),
    /// The partition's leader cannot use the source.
    SourceFault(ConnectFault),
    /// Groups wait for a topic to be copied.
    HeldGroups,
    /// The broker does not know the action of a promote or a drill.
    UnknownAction,
    /// The scripts print it without the name of an exception. KIP-1279 has no field for that.
    WholeMessage,
}

const WHOLE_MESSAGES: [&str; 4] = [
    "Cannot reach the source of mirror '",
    "No topics matching pattern '",
    "Invalid topic pattern '",
    "No matching topics",
];

/// Parts of the TLS errors that follow a response. A load balancer without a backend only closes.
const TLS_REJECTIONS: [&str; 5] = [
    "certificate",
    "TLS alert",
    "cipher",
    "does not speak TLS",
    "expects TLS",
];

/// `None` if the text has no known meaning.
pub fn interpret(text: Text<'_>) -> Option<Meaning> {
    match text {
        Text::Notice(notice) => interpret_notice(notice),
        Text::PartitionError(text) if text.starts_with("source unreachable: ") => {
            Some(Meaning::SourceFault(fault(text)))
        }
        Text::Finding(text) if text.starts_with("Groups (waiting for ") => {
            Some(Meaning::HeldGroups)
        }
        Text::Error(text) if text.contains("unknown action") => Some(Meaning::UnknownAction),
        Text::Error(text)
            if WHOLE_MESSAGES.iter().any(|start| text.starts_with(start))
                || text.starts_with("Mirror '") && text.ends_with("' not found") =>
        {
            Some(Meaning::WholeMessage)
        }
        _ => None,
    }
}

fn fault(text: &str) -> ConnectFault {
    let tls_error = text.split_once("TLS with ").map_or("", |(_, error)| error);
    let is_tls_rejection = TLS_REJECTIONS.iter().any(|it| tls_error.contains(it));
    if is_tls_rejection || text.contains("authentication with ") {
        ConnectFault::Rejected
    } else {
        ConnectFault::NoResponse
    }
}

fn interpret_notice(notice: &MirrorNotice) -> Option<Meaning> {
    let item = notice.item.as_str();
    let topic = |cause| (cause, Subject::Topic(item.into()));
    let part = |cause| (cause, Subject::Mirror(item.into()));
    let partition = |cause| {
        let (topic, index) = item.rsplit_once('-')?;
        Some((cause, Subject::Partition(topic.into(), index.parse().ok()?)))
    };
    let (cause, subject) = match notice.kind.as_str() {
        "refresh" if item == "source" => match fault(&notice.text) {
            ConnectFault::Rejected => part(Cause::SourceRejects),
            _ => part(Cause::SourceUnreachable),
        },
        "refresh" if item == "ACLs" => part(Cause::AclSync),
        "refresh" if item.contains('.') => part(Cause::InvalidConfig),
        "refresh" => part(Cause::RefreshStep),
        "topic" => topic(Cause::TopicRefresh),
        "configs" => topic(Cause::TopicConfigs),
        "join" => topic(Cause::Unjoined),
        "quota" => part(Cause::Quota),
        "acl" => part(Cause::Acl),
        "group" => match item.strip_prefix("waiting for ") {
            Some(topic) => (Cause::HeldGroups, Subject::Topic(topic.into())),
            None if item.ends_with(" protocol") => part(Cause::DisabledProtocol),
            None => part(Cause::GroupConfigs),
        },
        "retention" => topic(Cause::UnknownRetention),
        "repair" => partition(Cause::Repair)?,
        "compaction" => topic(Cause::Uncompacted),
        "verify" => match item.strip_prefix("broker ") {
            Some(id) => (
                Cause::VerifyRound,
                Subject::Broker(NodeId(id.parse().ok()?)),
            ),
            None => partition(Cause::Difference)?,
        },
        "split-brain" => topic(Cause::SplitBrain),
        "task" => part(Cause::Task),
        "durability" => topic(Cause::LessDurable),
        "fence" => topic(Cause::Fence),
        "failback" if notice.text.contains("is verified") => topic(Cause::FailbackVerified),
        "failback" => topic(Cause::FailbackUnfinished),
        "tombstones" => topic(Cause::Tombstones),
        "carried" => topic(Cause::CarriedConfigs),
        "unused" => part(Cause::UnusedConfig),
        _ => return None,
    };
    Some(Meaning::Notice(cause, subject))
}

/// The notice that a broker of any release has sent.
pub fn notice(wire: &MirrorNotice) -> Notice {
    let other = || Subject::Mirror(wire.item.detach());
    let (cause, subject) = if wire.cause.is_empty() {
        match interpret(Text::Notice(wire)) {
            Some(Meaning::Notice(cause, subject)) => (cause, subject),
            _ => (Cause::Unknown, other()),
        }
    } else {
        let subject = match (wire.topic.is_empty(), wire.index) {
            (true, ..0) => other(),
            (true, id) => Subject::Broker(NodeId(id)),
            (false, ..0) => Subject::Topic(wire.topic.detach()),
            (false, partition) => Subject::Partition(wire.topic.detach(), partition),
        };
        (Cause::named(&wire.cause).unwrap_or(Cause::Unknown), subject)
    };
    Notice {
        kind: wire.kind.detach(),
        item: wire.item.detach(),
        ..Notice::new(cause, subject, wire.text.as_str()).since(wire.since_ms)
    }
}

/// The source fault of a partition that a broker of any release has described.
pub fn source_fault(partition: &DescribedMirrorPartition) -> Option<ConnectFault> {
    let in_words = || fault_in_words(partition.error_message.as_ref());
    ConnectFault::from_wire(partition.source_fault).or_else(in_words)
}

/// The source fault of a partition in a response that has no field for it.
pub fn fault_in_words(error: Option<&Str>) -> Option<ConnectFault> {
    match interpret(Text::PartitionError(error?))? {
        Meaning::SourceFault(fault) => Some(fault),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_notice_is_the_same_with_and_without_its_cause_on_the_wire() {
        // A topic whose name looks like a partition, and one that looks like a config.
        let topic = || Subject::Topic("a.b-1".into());
        let partition = || Subject::Partition("a.b-1".into(), 7);
        let part = |name: &str| Subject::Mirror(name.into());
        for (cause, subject, item) in [
            (Cause::SourceUnreachable, part("source"), "source"),
            (Cause::AclSync, part("ACLs"), "ACLs"),
            (Cause::RefreshStep, part("discovery"), "discovery"),
            (Cause::InvalidConfig, part("mirror.x"), "mirror.x"),
            (Cause::Unjoined, topic(), "a.b-1"),
            (Cause::HeldGroups, topic(), "waiting for a.b-1"),
            (Cause::DisabledProtocol, part("x protocol"), "x protocol"),
            (Cause::GroupConfigs, part("share.x"), "share.x"),
            (Cause::Repair, partition(), "a.b-1-7"),
            (Cause::Difference, partition(), "a.b-1-7"),
            (Cause::VerifyRound, Subject::Broker(NodeId(0)), "broker 0"),
            (Cause::SplitBrain, topic(), "a.b-1"),
        ] {
            let sent = Notice::new(cause, subject, "text").since(5);
            let mut wire = MirrorNotice::from(sent.clone());
            assert_eq!(wire.item, item);
            assert_eq!(notice(&wire), sent);
            (wire.cause, wire.topic, wire.index) = (Str::EMPTY, Str::EMPTY, -1);
            assert_eq!(notice(&wire), sent);
        }
    }

    #[test]
    fn a_rejected_password_is_told_from_a_dead_source() {
        let fault = |text: &str| fault_in_words(Some(&text.into()));
        let rejected = "source unreachable: no broker in the cluster is reachable: authentication \
            with bootstrap address k:1 failed: SASL_AUTHENTICATION_FAILED";
        assert_eq!(fault(rejected), Some(ConnectFault::Rejected));
        let dead = "source unreachable: cannot connect to bootstrap address k:1";
        assert_eq!(fault(dead), Some(ConnectFault::NoResponse));
        assert_eq!(fault("the partition has no leader"), None);

        let untrusted = "source unreachable: TLS with k:1 failed: the certificate is not trusted";
        assert_eq!(fault(untrusted), Some(ConnectFault::Rejected));
        let no_backend = "source unreachable: TLS with k:1 failed: it closed the connection during \
            the handshake, as a listener without TLS does";
        assert_eq!(fault(no_backend), Some(ConnectFault::NoResponse));
        for (text, cause) in [
            (no_backend, Cause::SourceUnreachable),
            (rejected, Cause::SourceRejects),
            (untrusted, Cause::SourceRejects),
            (dead, Cause::SourceUnreachable),
        ] {
            let refresh = MirrorNotice {
                kind: "refresh".into(),
                item: "source".into(),
                text: text.into(),
                ..Default::default()
            };
            assert_eq!(notice(&refresh).cause, cause);
        }
    }

    #[test]
    fn a_notice_that_is_not_understood_keeps_its_words() {
        for (cause, kind, item) in [
            ("later", "fence", "t"),
            ("", "later", "t"),
            ("", "repair", "t-"),
            ("", "verify", "broker \u{e9}"),
        ] {
            let read = notice(&MirrorNotice {
                cause: cause.into(),
                kind: kind.into(),
                item: item.into(),
                ..Default::default()
            });
            assert_eq!(read.cause, Cause::Unknown);
            assert_eq!((&*read.kind, &*read.item), (kind, item));
        }
    }
}
