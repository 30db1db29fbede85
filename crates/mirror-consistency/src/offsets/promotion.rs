//! The group sync of a promote: every group gets exactly the source's offsets, or is reported.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use tarn_mirror_control::commands::promotion::PromoteTopics;
use tarn_mirror_control::error::{MirrorError, unavailable};
use tarn_mirror_model::findings::{Finding, FindingKind};
use tarn_mirror_model::task::blocking;
use tarn_mirror_source::seam::groups::SourceGroup;
use tarn_security::acl::Operation::Describe;
use tarn_security::acl::{Resource, Rights};
use tarn_wire::Str;

use super::bounds::{Bounds, precedes_copy};
use super::requests::{in_turn, round};
use super::round::{BothSides, SOURCE_LIMIT, Summary};
use super::{GroupSync, plan};

const NO_GROUPS: &str = "No group with offsets on these topics is visible at the \
    source. If there are any, check mirror.groups.include and the mirror's DESCRIBE permission";
const RAISED: &str = "\
    higher offsets were committed on the destination, so it would skip records after a \
    failover. Lower them with tarn group reset, or add the group to mirror.groups.exclude";
const LOWERED: &str = "\
    lower offsets were committed on the destination, so it would read records again \
    after a failover. The next sync restores them";
const SKIPS_RECORDS: &str = "\
    it has not read records that only the source has, because of mirror.start.position \
    or local retention. Let it catch up, or add the group to mirror.groups.exclude";
const PENDING: &str = "\
    an open transaction has pending offsets for it on the destination. End it, or add \
    the group to mirror.groups.exclude";

/// Why the groups are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Would a failover work without another sync?
    Readiness,
    /// Would the final sync work?
    Preview,
    /// The final sync itself.
    FinalSync,
}

/// What a difference between the groups of the clusters means for a failover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Risk {
    /// No group of the source loses anything.
    None,
    /// A group may resume at other offsets.
    MayDiffer,
    /// A group cannot get its offsets.
    NotSynced,
}

/// One difference.
pub struct GroupFinding {
    /// What the difference means for a failover.
    pub risk: Risk,
    /// The description for the operator.
    pub text: String,
}

impl From<GroupFinding> for Finding {
    fn from(finding: GroupFinding) -> Finding {
        match finding.risk {
            Risk::NotSynced => Finding::blocker(FindingKind::Group, finding.text),
            Risk::None | Risk::MayDiffer => Finding::warning(FindingKind::Group, finding.text),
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
        let (sides, bounds) = round.gather(topics, SOURCE_LIMIT, &mut problems).await?;
        let planned = blocking(move || {
            let mut is_waiting = false;
            let writes = sides.writes(&mut Summary::default(), |key, pair| {
                let (source, log) = (pair.source?, bounds.get(&key).filter(|it| it.mirroring));
                is_waiting |= log.is_none();
                plan::exact(source, pair.here, log?)
            });
            let findings = findings(&sides, &bounds, &rights, purpose);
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
        .filter_map(|id| finding(sides, bounds, rights, purpose, id))
        .collect();
    if !sides
        .source
        .groups
        .values()
        .any(|it| matches!(it, SourceGroup::Offsets(_)))
    {
        findings.push(GroupFinding {
            risk: Risk::None,
            text: NO_GROUPS.into(),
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

fn finding(
    sides: &BothSides,
    bounds: &Bounds,
    rights: &Rights,
    purpose: Purpose,
    id: &str,
) -> Option<GroupFinding> {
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
        Purpose::Preview | Purpose::FinalSync => BTreeSet::new(),
    };
    let (risk, reason) = match sides.source.groups.get(id) {
        Some(SourceGroup::Denied) => (
            Risk::NotSynced,
            "the mirror lacks DESCRIBE on it at the source. Grant it, or add the group to \
             mirror.groups.exclude",
        ),
        // It may not read these topics at all.
        Some(SourceGroup::Skipped(reason)) => (Risk::MayDiffer, reason.as_str()),
        // The notice about the protocol says what to do.
        _ if sides.is_disabled(id) => (
            Risk::MayDiffer,
            "share groups are disabled on the destination",
        ),
        _ if sides.has_other_type(id) => (
            Risk::NotSynced,
            "it is a share group on only one of the clusters. Delete it on the destination, or \
             add it to mirror.groups.exclude",
        ),
        _ if has_members && differs => (
            Risk::NotSynced,
            "it has members on the destination. Stop them, or add the group to \
             mirror.groups.exclude",
        ),
        _ if differs && group.is_some_and(|it| it.has_pending_offsets) => {
            (Risk::NotSynced, PENDING)
        }
        _ if skips_records => (Risk::NotSynced, SKIPS_RECORDS),
        _ if local_commits.contains(&Ordering::Greater) => (Risk::NotSynced, RAISED),
        _ if local_commits.contains(&Ordering::Less) => (Risk::NotSynced, LOWERED),
        _ if purpose == Purpose::Readiness && pairs.values().any(|it| it.here.is_none()) => (
            Risk::MayDiffer,
            "some of its partitions have no offset on the destination yet",
        ),
        // It was deleted at the source, or reads only on the destination.
        _ if pairs.values().any(|it| it.source.is_none()) => (
            Risk::None,
            "it has offsets on the destination that the source does not have",
        ),
        _ => return None,
    };
    let name = match rights.may(Describe, Resource::group(id)) {
        true => tarn_client::text_cut(id),
        false => "(name hidden: you lack DESCRIBE on it)",
    };
    let text = format!("Group {name} is not synced: {reason}");
    Some(GroupFinding { risk, text })
}
