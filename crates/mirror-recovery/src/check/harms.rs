//! The harm that a check predicts, as the preview and the result of a failover name it. Pure.

use std::collections::BTreeSet;
use std::sync::Arc;

use tarn_mirror_consistency::offsets::ahead::GroupHarm;
use tarn_mirror_consistency::offsets::promotion::Risk;
use tarn_mirror_model::findings::{Finding, FindingKind};
use tarn_mirror_model::words::utc;
use tarn_security::acl::Operation::Describe;
use tarn_security::acl::{AclResourceType, Resource, Rights};
use tarn_wire::Str;

use super::facts::Facts;
use super::report::{Failure, Item, Occurrence};

/// Maximum number of details in the line of one problem.
const DETAILS_MAX: usize = 10;
/// Maximum number of findings about the groups of a check.
const GROUPS_MAX: usize = 1_000;
const HIDDEN_GROUP: &str =
    "A group may not resume at its offsets at the source. You lack DESCRIBE on it or on its topics";

/// What a failing item predicts for a failover. Each text is the advice once the source is lost.
#[derive(Clone, Copy)]
enum Harm {
    /// Nothing that the failover does not find out itself.
    Nothing,
    /// Each group has its own text. Only a check that compares the offsets replaces them.
    OfGroups,
    /// Only a check that reaches the source can show that the problem is gone.
    SeenAtSource(&'static str),
    /// Every check can show that, from the destination and what it remembers of the source.
    SeenAtDestination(&'static str),
    /// The same, and the check's own advice does not need the source.
    Local,
}

fn harm(item: Item) -> Harm {
    match item {
        // These never fail. The failover has its own warnings about applications.
        Item::Source | Item::Applications | Item::NodeIds => Harm::Nothing,
        // The loss report has the current figures.
        Item::Rpo => Harm::Nothing,
        // A failover is rejected without a quorum, and says so if the coordinator is missing.
        Item::Brokers => Harm::Nothing,
        // The loss report names the groups that are held back.
        Item::Groups => Harm::OfGroups,
        Item::Topics => Harm::SeenAtSource(
            "Their records are only at the source. Create what is missing on the destination \
             before the applications that need it start",
        ),
        Item::RelatedTopics => Harm::SeenAtSource(
            "If another mirror has these topics, fail it over too. Otherwise, restore or rebuild \
             their content before the applications that need them start",
        ),
        Item::Features => Harm::SeenAtSource(
            "Enable these features with tarn features upgrade before the applications start",
        ),
        Item::Partitions => Harm::SeenAtDestination(
            "Their copy can be incomplete or out of date. Check it before applications rely on it",
        ),
        Item::ConsistentPoint => Harm::SeenAtDestination(
            "Unless the failover is consistent, it can tear transactions. In that case, check the \
             results of the last transactions before the applications continue",
        ),
        Item::Credentials => Harm::SeenAtDestination(
            "Create these users with tarn user create, and enable their mechanism on a listener",
        ),
        Item::Acls => Harm::SeenAtDestination(
            "Create these ACLs with tarn acl create. The ACL sync ends with the failover",
        ),
        Item::Configs => Harm::SeenAtDestination(
            "Set the source's values on the destination. Its retention and compaction apply as \
             soon as a topic has failed over",
        ),
        Item::Replication | Item::Disk | Item::Certificates => Harm::Local,
        Item::Verify => Harm::SeenAtDestination(
            "Their consumers can read other records than at the source. Keep the source's data, so \
             that you can compare it later",
        ),
        Item::Fences => Harm::SeenAtDestination(
            "If the destination denies writes, delete that ACL with tarn acl delete. If the source \
             cannot be fenced, keep its producers stopped",
        ),
        Item::Clients => Harm::SeenAtDestination(
            "Correct the standby listener or its certificate, or give the applications the \
             address of another listener",
        ),
    }
}

/// The groups that a check found to differ from the source.
#[derive(Clone)]
struct ComparedGroups {
    at_ms: i64,
    harms: Vec<(Risk, GroupHarm)>,
}

/// What one check has predicted.
#[derive(Default)]
pub(super) struct Prediction {
    /// The topics that were mirrored.
    topics: BTreeSet<Str>,
    has_reached_source: bool,
    failures: Vec<Failure>,
    /// `None` if no check has compared the offsets of both clusters.
    groups: Option<ComparedGroups>,
}

/// The finding about a group. `lead` precedes its text.
pub(super) fn group_finding(harm: &GroupHarm, lead: &str, rights: &Rights) -> Finding {
    let mut topics = harm.topics.iter();
    let is_visible = rights.may(Describe, Resource::group(&harm.group))
        && topics.all(|topic| rights.may(Describe, Resource::topic(topic)));
    let text = match is_visible {
        true => harm.text.as_str(),
        false => HIDDEN_GROUP,
    };
    Finding::warning(FindingKind::Offsets, format!("{lead}{text}"))
}

fn lead(item: Item, at_ms: i64) -> String {
    format!("Check item {} failed at {}. ", item.id(), utc(at_ms))
}

fn is_visible(occurrence: &Occurrence, rights: &Rights) -> bool {
    let mut named = occurrence.named.iter();
    named.all(|(kind, name)| rights.may(Describe, Resource::new(*kind, name)))
}

impl Prediction {
    pub(super) fn new(facts: &Facts, failures: Vec<Failure>) -> Prediction {
        let has_reached_source = facts.survey.broker_ids.error.is_none();
        let mut ignored = facts.settings.ignored_items.iter();
        let harms = if ignored.any(|id| id == Item::Groups.id()) {
            has_reached_source.then(Vec::new)
        } else if let Ok(findings) = &facts.group_findings {
            let mut harms = Vec::new();
            for finding in findings {
                harms.extend(finding.harms.iter().map(|it| (finding.risk, it.clone())));
            }
            // The limit of a report must drop the harmless ones first.
            harms.sort_by_key(|(risk, _)| *risk != Risk::NotSynced);
            Some(harms)
        } else {
            None
        };
        let at_ms = facts.now_ms;
        Prediction {
            topics: facts.mirrored.clone(),
            has_reached_source,
            failures,
            groups: harms.map(|harms| ComparedGroups { at_ms, harms }),
        }
    }

    /// Whether it includes what only a check that reaches the source can find.
    pub(super) fn is_complete(&self) -> bool {
        self.groups.is_some()
    }

    /// Keeps what `earlier` has found, and this check could not look at.
    fn inherit(&mut self, earlier: &Prediction) {
        if self.groups.is_none() {
            self.groups.clone_from(&earlier.groups);
        }
        if !self.has_reached_source {
            let mut kept = earlier.failures.clone();
            kept.retain(|failure| matches!(harm(failure.item), Harm::SeenAtSource(_)));
            self.failures
                .retain(|failure| kept.iter().all(|other| other.item != failure.item));
            self.failures.extend(kept);
        }
    }

    /// Whether an occurrence matters to a failover of the `selected` topics.
    fn concerns(&self, item: Item, occurrence: &Occurrence, selected: &BTreeSet<Str>) -> bool {
        let mut mirrored = Vec::new();
        for (kind, name) in &occurrence.named {
            if *kind == AclResourceType::Topic && self.topics.contains(name) {
                mirrored.push(name);
            }
        }
        match item {
            _ if !mirrored.is_empty() => mirrored.into_iter().any(|name| selected.contains(name)),
            // The topic has failed over earlier.
            Item::Partitions => false,
            // The topic has not joined the mirror, so only a failover of everything would miss it.
            Item::Topics => self.topics.is_subset(selected),
            _ => true,
        }
    }

    fn finding(
        &self,
        failure: &Failure,
        selected: &BTreeSet<Str>,
        rights: &Rights,
    ) -> Option<Finding> {
        let advice = match harm(failure.item) {
            Harm::Nothing | Harm::OfGroups => return None,
            Harm::SeenAtSource(advice) | Harm::SeenAtDestination(advice) => advice,
            Harm::Local => failure.advice.trim_end_matches('.'),
        };
        let mut details = Vec::new();
        let mut unnamed = failure.omitted;
        for occurrence in &failure.occurrences {
            if !self.concerns(failure.item, occurrence, selected) {
                continue;
            }
            if details.len() < DETAILS_MAX && is_visible(occurrence, rights) {
                details.push(occurrence.detail.as_str());
            } else {
                unnamed += 1;
            }
        }
        let details = match (details.is_empty(), unnamed) {
            (true, 0) => return None,
            (true, _) => format!("{unnamed} not shown"),
            (false, 0) => details.join("; "),
            (false, _) => format!("{}; and {unnamed} more", details.join("; ")),
        };
        let lead = lead(failure.item, failure.at_ms);
        let summary = failure.summary.trim_end_matches(':');
        let text = format!("{lead}{summary} ({details}). {advice}");
        Some(Finding::warning(FindingKind::Check, text))
    }

    /// What a failover of the `selected` topics reports to a caller with these `rights`.
    pub(super) fn findings(&self, selected: &BTreeSet<Str>, rights: &Rights) -> Vec<Finding> {
        let mut findings = Vec::new();
        for failure in &self.failures {
            findings.extend(self.finding(failure, selected, rights));
        }
        if let Some(groups) = &self.groups {
            let failed = lead(Item::Groups, groups.at_ms);
            let noted = format!("From the check at {}: ", utc(groups.at_ms));
            let harms = groups.harms.iter();
            let harms = harms
                .filter(|(_, harm)| harm.topics.is_empty() || !harm.topics.is_disjoint(selected));
            for (risk, harm) in harms.take(GROUPS_MAX) {
                findings.push(match risk {
                    Risk::NotSynced => group_finding(harm, &failed, rights),
                    // Most such groups have expired, and must not hide one that skips records.
                    _ => Finding {
                        kind: FindingKind::Group,
                        ..group_finding(harm, &noted, rights)
                    },
                });
            }
        }
        findings
    }
}

/// What the coordinator remembers of the checks of one mirror.
#[derive(Default)]
pub(super) struct Predictions {
    latest: Arc<Prediction>,
    /// A check can run between a failover and its report, and no longer covers those topics.
    before_failover: Arc<Prediction>,
}

impl Predictions {
    pub(super) fn add(&mut self, mut prediction: Prediction) {
        if !prediction.topics.is_disjoint(&self.latest.topics) {
            prediction.inherit(&self.latest);
        }
        let earlier = std::mem::replace(&mut self.latest, Arc::new(prediction));
        if !earlier.topics.is_subset(&self.latest.topics) {
            self.before_failover = earlier;
        }
    }

    /// The last one that covers any of the `selected` topics.
    pub(super) fn of(&self, selected: &BTreeSet<Str>) -> Option<Arc<Prediction>> {
        let mut newest_first = [&self.latest, &self.before_failover].into_iter();
        let found = newest_first.find(|prediction| !prediction.topics.is_disjoint(selected));
        found.cloned()
    }
}

#[cfg(test)]
mod tests;
