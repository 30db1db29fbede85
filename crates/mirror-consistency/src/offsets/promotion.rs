//! The group sync of a promote: every group gets exactly the source's offsets, or is reported.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::sync::Arc;

use tarn_client::text_cut;
use tarn_metadata::Image;
use tarn_mirror_control::commands::promotion::PromoteTopics;
use tarn_mirror_control::error::{MirrorError, unavailable};
use tarn_mirror_model::findings::{Finding, FindingKind};
use tarn_mirror_model::task::blocking;
use tarn_mirror_source::seam::groups::SourceGroup;
use tarn_security::acl::Operation::Describe;
use tarn_security::acl::{Resource, Rights};
use tarn_wire::Str;

use super::ahead::{self, AheadOffset, GroupHarm};
use super::bounds::{Bounds, precedes_copy};
use super::requests::{in_turn, round};
use super::round::{BothSides, SOURCE_LIMIT, Summary};
use super::{GroupSync, HIDDEN, outputs, plan};

const NO_GROUPS: &str = "No group with offsets on these topics is visible at the \
    source. If there are any, check mirror.groups.include and the mirror's DESCRIBE permission";

/// Why a group cannot get its offsets.
struct Obstacle {
    reason: &'static str,
    /// What a failover then does to the group. `None` if the failover finds that out itself.
    harm: Option<&'static str>,
}

const DENIED: Obstacle = Obstacle {
    reason: "the mirror lacks DESCRIBE on it at the source. Grant it, or add the group to \
             mirror.groups.exclude",
    harm: Some(
        "the mirror could not read its offsets at the source. Set them with tarn group reset \
         before its consumers start",
    ),
};
const OTHER_TYPE: Obstacle = Obstacle {
    reason: "it is a share group on only one of the clusters. Delete it on the destination, or \
             add it to mirror.groups.exclude",
    harm: Some(
        "it is a share group on only one of the clusters, so it has no synced offsets. Delete it \
         on the destination, and choose where its consumers start",
    ),
};
const MEMBERS: Obstacle = Obstacle {
    reason: "it has members on the destination. Stop them, or add the group to \
             mirror.groups.exclude",
    harm: Some(
        "it had members on the destination, so its offsets were not synced. Stop them, and set \
         the offsets with tarn group reset",
    ),
};
const RAISED: Obstacle = Obstacle {
    reason: "higher offsets were committed on the destination, so it would skip records after a \
             failover. Lower them with tarn group reset, or add the group to mirror.groups.exclude",
    harm: None,
};
const LOWERED: Obstacle = Obstacle {
    reason: "lower offsets were committed on the destination, so it would read records again \
             after a failover. The next sync restores them",
    harm: Some(
        "lower offsets were committed on the destination, so it may read records again. tarn \
         mirror status --groups shows its last offsets at the source",
    ),
};
const SKIPS_RECORDS: Obstacle = Obstacle {
    reason: "it has not read records that only the source has, because of mirror.start.position \
             or local retention. Let it catch up, or add the group to mirror.groups.exclude",
    harm: Some(
        "it had not read records that only the source has, and skips them. Keep the source's \
         data if the application needs them",
    ),
};
const PENDING: Obstacle = Obstacle {
    reason: "an open transaction has pending offsets for it on the destination. End it, or add \
             the group to mirror.groups.exclude",
    harm: Some(
        "an open transaction on the destination kept its offsets from being synced. End the \
         transaction, and set the offsets with tarn group reset",
    ),
};

/// Why the groups are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Would a failover work without another sync?
    Readiness,
    /// Would the final sync work?
    Preview,
    /// As a preview, before the fence. It also waits for the groups' output.
    Check,
    /// The final sync itself.
    FinalSync,
}

/// What a difference between the groups of the clusters means for a failover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Risk {
    /// No group of the source loses anything.
    None,
    /// A group lacks offsets that a later sync writes.
    Pending,
    /// A group may resume at other offsets.
    MayDiffer,
    /// A group cannot get its offsets.
    NotSynced,
    /// A group's output may not be copied yet, so it keeps older offsets.
    Held,
    /// The source may be hiding all groups.
    Hidden,
}

/// One difference.
pub struct GroupFinding {
    /// What the difference means for a failover.
    pub risk: Risk,
    /// The description for the operator.
    pub text: String,
    /// What a failover should report about the group. It does not depend on the caller's rights.
    pub harms: Vec<GroupHarm>,
}

impl From<GroupFinding> for Finding {
    fn from(finding: GroupFinding) -> Finding {
        match finding.risk {
            Risk::NotSynced | Risk::Hidden => Finding::blocker(FindingKind::Group, finding.text),
            // The tools of all releases wait for a blocker of this kind, and reject any other.
            Risk::Held => Finding::blocker(FindingKind::Repair, finding.text),
            Risk::None | Risk::Pending | Risk::MayDiffer => {
                Finding::warning(FindingKind::Group, finding.text)
            }
        }
    }
}

/// Reports the groups that cannot be synced. Only the final sync writes the others.
pub async fn run(
    sync: &GroupSync,
    rights: &Rights,
    run: &PromoteTopics,
    purpose: Purpose,
) -> Result<Vec<GroupFinding>, MirrorError> {
    let mut round = round(sync, &run.mirror)?;
    round.finds_hidden = true;
    let (image, rights) = (sync.broker.image(), rights.clone());
    let topics = round.topics(&image, |it| run.topics.contains(&it.topic));
    let mut problems = BTreeSet::new();
    let work = async {
        let gathered = round.gather(topics.clone(), SOURCE_LIMIT, &mut problems);
        let (mut sides, mut bounds) = gathered.await?;
        let held = match purpose {
            Purpose::Readiness | Purpose::Preview => None,
            Purpose::Check | Purpose::FinalSync => {
                let read = (&mut sides, &mut bounds);
                outputs::wait(&round, &image, &topics, read, &mut problems).await
            }
        };
        let names = image.clone();
        let planned = blocking(move || {
            let mut findings = findings(&names, &sides, &bounds, &rights, purpose);
            if let Some(held) = held {
                let waiting = held.topics.iter();
                findings.extend(waiting.map(|(id, topic)| held_finding(&rights, id, topic)));
                sides.source = Arc::new(held.source);
            }
            let mut is_waiting = false;
            let writes = sides.writes(&mut Summary::default(), |key, pair| {
                let (source, log) = (pair.source?, bounds.get(&key).filter(|it| it.mirroring));
                is_waiting |= log.is_none();
                plan::exact(source, pair.here, log?)
            });
            (findings, writes, is_waiting)
        });
        let (findings, groups, is_waiting) = planned.await;
        if purpose == Purpose::FinalSync {
            problems.extend(is_waiting.then(|| "a partition is not MIRRORING".to_owned()));
            let written = round.coordinators.write(image.offset(), groups).await;
            problems.extend(written.problems);
        }
        Some(findings)
    };
    let findings = in_turn(sync, work).await?;
    match problems.first() {
        Some(problem) => Err(unavailable(format!("groups are not synced: {problem}"))),
        None => Ok(findings.unwrap_or_default()),
    }
}

fn findings(
    image: &Image,
    sides: &BothSides,
    bounds: &Bounds,
    rights: &Rights,
    purpose: Purpose,
) -> Vec<GroupFinding> {
    let ids: BTreeSet<&Str> = sides
        .source
        .groups
        .keys()
        .chain(sides.here.groups.keys())
        .collect();
    let selected = ids
        .into_iter()
        .filter(|id| sides.selection.rejects(id).is_none());
    let mut findings: Vec<_> = selected
        .filter_map(|id| finding(image, sides, bounds, rights, purpose, id))
        .collect();
    if sides.source.are_hidden {
        findings.push(GroupFinding {
            risk: Risk::Hidden,
            text: format!("Groups are not synced: {HIDDEN}"),
            harms: Vec::new(),
        });
    } else if !sides
        .source
        .groups
        .values()
        .any(|it| matches!(it, SourceGroup::Offsets(_)))
    {
        findings.push(GroupFinding {
            risk: Risk::None,
            text: NO_GROUPS.into(),
            harms: Vec::new(),
        });
    }
    findings
}

/// How the offsets that a client has committed on the destination compare with the source's.
fn local_commits(sides: &BothSides, bounds: &Bounds, id: &str) -> BTreeSet<Ordering> {
    // The start offset of a share group does not record its origin.
    if sides.is_share(id) {
        return BTreeSet::new();
    }
    let compared = sides.pairs(id).into_iter().filter_map(|(key, pair)| {
        let start = bounds.get(&key).map_or(0, |log| log.log_start_offset);
        let local = pair.here.filter(|stored| !stored.mirrored)?;
        Some(local.offset.max(start).cmp(&pair.source?.offset.max(start)))
    });
    compared.collect()
}

fn obstacle(sides: &BothSides, bounds: &Bounds, purpose: Purpose, id: &str) -> Option<Obstacle> {
    let pairs = sides.pairs(id);
    let group = sides.here.groups.get(id);
    let has_members = group.is_some_and(|it| it.has_members);
    let differs = pairs.iter().any(|(key, pair)| {
        let start = bounds.get(key).map_or(0, |log| log.log_start_offset);
        let here = pair.here.map(|it| it.offset.max(start));
        pair.source
            .is_some_and(|it| Some(it.offset.max(start)) != here)
    });
    let skips_records = pairs.iter().any(|(key, pair)| {
        (pair.source.zip(bounds.get(key))).is_some_and(|(it, log)| precedes_copy(log, it.offset))
    });
    let local_commits = match purpose {
        Purpose::Readiness => local_commits(sides, bounds, id),
        Purpose::Preview | Purpose::Check | Purpose::FinalSync => BTreeSet::new(),
    };
    match sides.source.groups.get(id) {
        Some(SourceGroup::Denied) => Some(DENIED),
        Some(SourceGroup::Skipped(_)) => None,
        _ if sides.is_disabled(id) => None,
        _ if sides.has_other_type(id) => Some(OTHER_TYPE),
        _ if has_members && differs => Some(MEMBERS),
        _ if differs && group.is_some_and(|it| it.has_pending_offsets) => Some(PENDING),
        _ if skips_records => Some(SKIPS_RECORDS),
        _ if local_commits.contains(&Ordering::Greater) => Some(RAISED),
        _ if local_commits.contains(&Ordering::Less) => Some(LOWERED),
        _ => None,
    }
}

/// What a failover cannot find out about a group without the source.
fn harms(
    image: &Image,
    sides: &BothSides,
    bounds: &Bounds,
    id: &str,
    obstacle: &Obstacle,
) -> Vec<GroupHarm> {
    let mut topics = BTreeSet::new();
    let mut unrecorded = Vec::new();
    for (key, pair) in sides.pairs(id) {
        let topic = image.topic_by_id(&key.topic_id);
        topics.extend(topic.map(|topic| topic.name.clone()));
        // A stored offset lacks the source's until a sync has written to it.
        if let (Some(source), Some(stored)) = (pair.source, pair.here)
            && !sides.is_share(id)
            && AheadOffset::of(stored, stored.source_offset, bounds).is_none()
        {
            unrecorded.extend(AheadOffset::of(stored, source.offset, bounds));
        }
    }
    let mut harms = ahead::harms(image, id, &unrecorded);
    if let Some(harm) = obstacle.harm {
        harms.push(GroupHarm {
            group: id.into(),
            topics,
            text: format!("Group {}: {harm}", text_cut(id)),
        });
    }
    harms
}

/// The harm to a group whose synced offsets the source has since deleted or expired.
fn outdated(image: &Image, sides: &BothSides, id: &str) -> Option<GroupHarm> {
    if matches!(sides.source.groups.get(id), Some(SourceGroup::Skipped(_))) {
        return None;
    }
    let mut topics = BTreeSet::new();
    for (key, pair) in sides.pairs(id) {
        let is_synced = pair
            .here
            .is_some_and(|it| it.mirrored && it.source_offset >= 0);
        if is_synced && pair.source.is_none() {
            topics.extend(image.topic_by_id(&key.topic_id).map(|it| it.name.clone()));
        }
    }
    let text = format!(
        "Group {} resumes at offsets that the source no longer had. If it was meant to start \
         again, run tarn group reset before its consumers start",
        text_cut(id)
    );
    (!topics.is_empty()).then(|| GroupHarm {
        group: id.into(),
        topics,
        text,
    })
}

fn shown<'a>(rights: &Rights, resource: Resource<'a>) -> &'a str {
    let name = resource.name;
    match rights.may(Describe, resource) {
        true => text_cut(name),
        false => "(name hidden: you lack DESCRIBE on it)",
    }
}

fn held_finding(rights: &Rights, id: &str, topic: &str) -> GroupFinding {
    let group = shown(rights, Resource::group(id));
    let topic = shown(rights, Resource::topic(topic));
    GroupFinding {
        risk: Risk::Held,
        text: format!(
            "Group {group} keeps older offsets and would repeat records, because it may have \
             output in topic {topic} that is not copied. Let that topic catch up, or name the \
             group's output topics in mirror.groups.outputs"
        ),
        harms: Vec::new(),
    }
}

fn finding(
    image: &Image,
    sides: &BothSides,
    bounds: &Bounds,
    rights: &Rights,
    purpose: Purpose,
    id: &str,
) -> Option<GroupFinding> {
    let pairs = sides.pairs(id);
    let obstacle = obstacle(sides, bounds, purpose, id);
    let (risk, reason) = match (&obstacle, sides.source.groups.get(id)) {
        (Some(obstacle), _) => (Risk::NotSynced, obstacle.reason),
        // It may not read these topics at all.
        (None, Some(SourceGroup::Skipped(reason))) => (Risk::MayDiffer, reason.as_str()),
        // The notice about the protocol says what to do.
        _ if sides.is_disabled(id) => (
            Risk::MayDiffer,
            "share groups are disabled on the destination",
        ),
        _ if purpose == Purpose::Readiness && pairs.values().any(|it| it.here.is_none()) => (
            Risk::Pending,
            "some of its partitions have no offset on the destination yet",
        ),
        // It was deleted at the source, or reads only on the destination.
        _ if pairs.values().any(|it| it.source.is_none()) => (
            Risk::None,
            "it has offsets on the destination that the source does not have",
        ),
        _ => return None,
    };
    let name = shown(rights, Resource::group(id));
    let text = format!("Group {name} is not synced: {reason}");
    let harms = match &obstacle {
        Some(obstacle) => harms(image, sides, bounds, id, obstacle),
        None => Vec::from_iter(outdated(image, sides, id)),
    };
    Some(GroupFinding { risk, text, harms })
}
