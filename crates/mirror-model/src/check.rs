//! The items of the readiness check, and the problems that they report.

use tarn_wire::Str;
use tarn_wire::messages::check_mirror_response::{MirrorCheckItem, MirrorRemedy};

use crate::config::check::ITEM_IDS;
use crate::remedy::Remedy;

/// The items, in the order of [`ITEM_IDS`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "docs/verdicts.md describes each item")]
pub enum Item {
    Source,
    Partitions,
    Rpo,
    Topics,
    RelatedTopics,
    Groups,
    ConsistentPoint,
    Applications,
    Features,
    Credentials,
    Acls,
    Configs,
    Brokers,
    Replication,
    Disk,
    Certificates,
    Verify,
    Fences,
    NodeIds,
    Clients,
}

/// The result of an item, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CheckStatus {
    /// Nothing needs attention.
    Pass,
    /// A failover would work, with a risk.
    Warn,
    /// The item could not be checked.
    Unknown,
    /// A failover would lose something or break applications.
    Fail,
}

impl CheckStatus {
    /// Every status, at the index that is its number on the wire.
    pub const ALL: [CheckStatus; 4] = [Self::Pass, Self::Warn, Self::Fail, Self::Unknown];

    /// The name in metrics and JSON.
    pub fn name(self) -> &'static str {
        ["pass", "warn", "fail", "unknown"][self.code() as usize]
    }

    /// The number on the wire.
    pub fn code(self) -> i8 {
        Self::ALL.iter().position(|it| *it == self).unwrap_or(0) as i8
    }

    /// A status of a later release is unknown.
    pub fn of(item: &MirrorCheckItem) -> CheckStatus {
        let known = usize::try_from(item.status).ok();
        known.map_or(Self::Unknown, |at| {
            *Self::ALL.get(at).unwrap_or(&Self::Unknown)
        })
    }
}

/// One kind of problem. Its texts contain no names, because every caller sees them.
#[derive(Clone, Copy, Debug)]
pub struct Problem<'a> {
    /// The item that reports it.
    pub item: Item,
    /// The status that it gives that item.
    pub status: CheckStatus,
    /// If it ends with a colon, the number of occurrences is appended.
    pub summary: &'static str,
    /// What to do about it, with the alternatives.
    pub advice: &'static str,
    /// What resolves it.
    pub remedy: Remedy<'a>,
}

impl Item {
    /// Every item, at the index that is its number.
    pub const ALL: [Item; ITEM_IDS.len()] = [
        Item::Source,
        Item::Partitions,
        Item::Rpo,
        Item::Topics,
        Item::RelatedTopics,
        Item::Groups,
        Item::ConsistentPoint,
        Item::Applications,
        Item::Features,
        Item::Credentials,
        Item::Acls,
        Item::Configs,
        Item::Brokers,
        Item::Replication,
        Item::Disk,
        Item::Certificates,
        Item::Verify,
        Item::Fences,
        Item::NodeIds,
        Item::Clients,
    ];

    /// A problem of this item.
    pub const fn problem(
        self,
        status: CheckStatus,
        summary: &'static str,
        advice: &'static str,
        remedy: Remedy<'static>,
    ) -> Problem<'static> {
        Problem {
            item: self,
            status,
            summary,
            advice,
            remedy,
        }
    }

    /// A problem that fails this item.
    pub const fn fail(
        self,
        summary: &'static str,
        advice: &'static str,
        remedy: Remedy<'static>,
    ) -> Problem<'static> {
        self.problem(CheckStatus::Fail, summary, advice, remedy)
    }

    /// A problem that is a warning of this item.
    pub const fn warn(
        self,
        summary: &'static str,
        advice: &'static str,
        remedy: Remedy<'static>,
    ) -> Problem<'static> {
        self.problem(CheckStatus::Warn, summary, advice, remedy)
    }

    /// A problem that prevents the check of this item.
    pub const fn unknown(
        self,
        summary: &'static str,
        advice: &'static str,
        remedy: Remedy<'static>,
    ) -> Problem<'static> {
        self.problem(CheckStatus::Unknown, summary, advice, remedy)
    }

    /// A number that a broker reports to the mirror's coordinator. It has no details.
    pub fn measurement(self, value: i64) -> MirrorCheckItem {
        MirrorCheckItem {
            id: Str::from_static(self.id()),
            value,
            ..Default::default()
        }
    }

    /// The name in reports and configs.
    pub fn id(self) -> &'static str {
        ITEM_IDS[self as usize]
    }

    /// A detail that does not affect the status.
    pub const fn note(self) -> Problem<'static> {
        self.problem(CheckStatus::Pass, "", "", Remedy::Nothing)
    }
}

impl Problem<'_> {
    /// The same problem with a remedy for one occurrence.
    pub fn with(self, remedy: Remedy<'_>) -> Problem<'_> {
        Problem {
            item: self.item,
            status: self.status,
            summary: self.summary,
            advice: self.advice,
            remedy,
        }
    }

    /// The same problem with the advice for the cause that was observed.
    #[must_use]
    pub const fn advising(self, advice: &'static str, remedy: Remedy<'static>) -> Problem<'static> {
        self.item.problem(self.status, self.summary, advice, remedy)
    }

    /// One occurrence, as a broker reports it to the mirror's coordinator. The second detail names
    /// the topic that a caller must be allowed to describe; without it, that is the cluster.
    pub fn to_wire(self, topic: Option<&Str>, detail: String) -> MirrorCheckItem {
        let details = [Str::from(detail)].into_iter().chain(topic.cloned());
        MirrorCheckItem {
            id: Str::from_static(self.item.id()),
            status: self.status.code(),
            summary: Str::from_static(self.summary),
            remedy: Some(Str::from_static(self.advice)),
            remedies: vec![MirrorRemedy {
                kind: Str::from_static(self.remedy.kind()),
                ..Default::default()
            }],
            details: details.collect(),
            ..Default::default()
        }
    }
}
