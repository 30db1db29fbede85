//! What would be missing or different after a failover, apart from the lag. A promote stops at a
//! blocking finding; a disaster failover only reports it.

use tarn_types::one_line;
use tarn_wire::Str;
use tarn_wire::messages::describe_mirror_loss_response::FailoverFinding;
use tarn_wire::messages::promote_mirror_topics_response::PromotionFinding;

/// The state in a loss table of a partition that only the source has.
pub const MISSING_STATE: &str = "MISSING";

/// The subject of a [`Finding`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FindingKind {
    /// A group may not resume at its offsets at the source.
    Offsets,
    /// Any other harm that the last readiness check has predicted.
    Check,
    /// An included topic is not in the mirror.
    Join,
    /// The source's retention is unknown.
    Retention,
    /// A partition needs repair.
    Repair,
    /// The copy differs from the source.
    Verify,
    /// Topic configs.
    Configs,
    /// An ACL, which the text quotes.
    Acl,
    /// Who can use a topic after the failover.
    Access,
    /// Group offsets and configs.
    Group,
    /// A group also reads topics that a promote leaves on the source.
    DividedGroup,
    /// The caller lacks a permission that the change needs.
    Permission,
    /// Applications that store their position outside a consumer group.
    Application,
    /// Anything else, including kinds of later releases.
    Other,
}

impl FindingKind {
    /// The names on the wire. Where a notice has the same subject, it has the same name.
    const NAMES: [(FindingKind, &str); 13] = [
        (FindingKind::Offsets, "offsets"),
        (FindingKind::Check, "check"),
        (FindingKind::Join, "join"),
        (FindingKind::Retention, "retention"),
        (FindingKind::Repair, "repair"),
        (FindingKind::Verify, "verify"),
        (FindingKind::Configs, "configs"),
        (FindingKind::Acl, "acl"),
        (FindingKind::Access, "access"),
        (FindingKind::Group, "group"),
        (FindingKind::DividedGroup, "divided-group"),
        (FindingKind::Permission, "permission"),
        (FindingKind::Application, "application"),
    ];

    /// The name on the wire and in JSON.
    pub fn name(self) -> &'static str {
        let row = Self::NAMES.iter().find(|row| row.0 == self);
        row.map_or("other", |row| row.1)
    }

    fn named(name: &str) -> FindingKind {
        let row = Self::NAMES.iter().find(|row| row.1 == name);
        row.map_or(FindingKind::Other, |row| row.0)
    }
}

/// One difference between the clusters, or one risk.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Finding {
    /// The subject.
    pub kind: FindingKind,
    /// `None` if it concerns the whole mirror.
    pub topic: Option<Str>,
    /// One line for the operator.
    pub text: String,
    /// A promote needs `--force`.
    pub blocking: bool,
}

impl Finding {
    /// A finding that stops nothing.
    pub fn warning(kind: FindingKind, text: impl AsRef<str>) -> Finding {
        Finding {
            kind,
            topic: None,
            text: one_line(text.as_ref()),
            blocking: false,
        }
    }

    /// A finding that stops a promote.
    pub fn blocker(kind: FindingKind, text: impl AsRef<str>) -> Finding {
        Finding {
            blocking: true,
            ..Finding::warning(kind, text)
        }
    }

    /// Limits the finding to one topic.
    pub fn about(mut self, topic: &str) -> Finding {
        self.topic = Some(topic.into());
        self
    }

    /// An included topic has not joined the mirror.
    pub fn unjoined(topic: &str, reason: &str) -> Finding {
        let text = format!("Topic {topic} is included but has not been mirrored: {reason}");
        Finding::blocker(FindingKind::Join, text).about(topic)
    }
}

/// Two responses carry findings, each in its own generated type.
macro_rules! convert {
    ($wire:ident) => {
        impl From<Finding> for $wire {
            fn from(finding: Finding) -> $wire {
                $wire {
                    kind: finding.kind.name().into(),
                    topic: finding.topic.unwrap_or_default(),
                    text: finding.text.into(),
                    blocking: finding.blocking,
                    ..Default::default()
                }
            }
        }

        impl From<$wire> for Finding {
            fn from(wire: $wire) -> Finding {
                Finding {
                    topic: Some(wire.topic).filter(|topic| !topic.is_empty()),
                    blocking: wire.blocking,
                    ..Finding::warning(FindingKind::named(&wire.kind), wire.text.as_str())
                }
            }
        }
    };
}
convert!(FailoverFinding);
convert!(PromotionFinding);
