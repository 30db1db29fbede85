//! Reads the offsets of the applications' groups, and commits offsets for a group without members.
//!
//! The coordinator rejects such a commit if the group has members. A group with many partitions
//! takes several requests, so a kill can leave it with new offsets in only some partitions.

use std::time::Duration;

use tarn_admin::AdminError;
use tarn_admin::brokers::{Brokers, Group, Key, OffsetKind, Offsets, Result};
use tarn_admin::overlap::overlap;
use tarn_client::Retention;
use tarn_mirror_model::config::MirrorConfig;
use tarn_mirror_model::config::patterns::Patterns;
use tarn_mirror_model::failback::is_checkpoint_group;
use tarn_wire::{ErrorCode, Str};

/// How long a forecast waits for the offsets of one group.
const FORECAST_WAIT: Duration = Duration::from_secs(10);

/// A group with its offsets, unless they could not be read.
pub(crate) type Listed = (Group, Option<Offsets>);

/// The groups that the mirror syncs, on the topics of the failback.
pub(crate) struct Groups {
    include: Patterns,
    exclude: Patterns,
    /// Sorted.
    pub(crate) topics: Vec<Str>,
}

impl Groups {
    pub(crate) fn new(config: &MirrorConfig, topics: Vec<Str>) -> Result<Groups> {
        let (include, exclude) = config.group_lists();
        Ok(Groups {
            include: Patterns::new(&include).map_err(AdminError::failed)?,
            exclude: Patterns::new(&exclude).map_err(AdminError::failed)?,
            topics,
        })
    }

    /// The `wanted` groups that have offsets in the topics. For a group without members, it waits
    /// for the commits that are pending in these topics.
    pub(crate) async fn read(
        &self,
        tarn: &Brokers,
        wanted: &(dyn Fn(&Group) -> bool + Sync),
    ) -> Result<Vec<(Group, Offsets)>> {
        self.read_as(tarn, wanted, Group::offset_kind).await
    }

    /// As [`Groups::read`], without waiting. No commit may be based on these offsets.
    pub(crate) async fn read_latest(
        &self,
        tarn: &Brokers,
        wanted: &(dyn Fn(&Group) -> bool + Sync),
    ) -> Result<Vec<(Group, Offsets)>> {
        self.read_as(tarn, wanted, latest_kind).await
    }

    /// The offsets of one group in the topics, once none of them has a pending commit.
    pub(crate) async fn stable_offsets(&self, brokers: &Brokers, group: &Str) -> Result<Offsets> {
        let is_selected = |key: &Key| self.selects(key);
        brokers
            .group_offsets(group, OffsetKind::Stable, &is_selected)
            .await
    }

    /// Every group of an application with its latest offsets in the topics, also if the mirror does
    /// not sync it. Another tenant's group must not stop a forecast, so the offsets of a group are
    /// `None` if they cannot be read.
    pub(crate) async fn read_all(&self, brokers: &Brokers) -> Result<Vec<Listed>> {
        let mut groups = brokers.groups().await?;
        groups.retain(|group| !is_checkpoint_group(&group.id));
        let mut jobs = Vec::new();
        for group in groups {
            jobs.push(self.try_read(brokers, group));
        }
        overlap(jobs).await
    }

    async fn try_read(&self, brokers: &Brokers, group: Group) -> Result<Listed> {
        let is_selected = |key: &Key| self.selects(key);
        let read = brokers.group_offsets(&group.id, latest_kind(&group), &is_selected);
        let outcome = tokio::time::timeout(FORECAST_WAIT, read).await;
        Ok((group, outcome.ok().and_then(Result::ok)))
    }

    /// Whether the mirror syncs the group.
    pub(crate) fn includes(&self, group: &str) -> bool {
        self.include.matches(group) && !self.exclude.matches(group)
    }

    fn selects(&self, (topic, _): &Key) -> bool {
        self.topics.binary_search(topic).is_ok()
    }

    async fn read_as(
        &self,
        brokers: &Brokers,
        wanted: &(dyn Fn(&Group) -> bool + Sync),
        kind_of: fn(&Group) -> OffsetKind,
    ) -> Result<Vec<(Group, Offsets)>> {
        let is_wanted = |group: &Group| self.includes(&group.id) && wanted(group);
        let is_selected = |key: &Key| self.selects(key);
        read_offsets(brokers, &is_wanted, &is_selected, kind_of).await
    }
}

fn latest_kind(group: &Group) -> OffsetKind {
    match group.is_share_group {
        true => OffsetKind::ShareStart,
        false => OffsetKind::Latest,
    }
}

/// The `wanted` groups of applications that have offsets in `selected` partitions.
pub(crate) async fn read(
    brokers: &Brokers,
    wanted: &(dyn Fn(&Group) -> bool + Sync),
    selected: &(dyn Fn(&Key) -> bool + Sync),
) -> Result<Vec<(Group, Offsets)>> {
    read_offsets(brokers, wanted, selected, Group::offset_kind).await
}

/// The latest offsets of all groups of applications in the `selected` partitions.
pub(crate) async fn read_latest(
    brokers: &Brokers,
    selected: &(dyn Fn(&Key) -> bool + Sync),
) -> Result<Vec<(Group, Offsets)>> {
    read_offsets(brokers, &|_| true, selected, latest_kind).await
}

async fn read_offsets(
    brokers: &Brokers,
    wanted: &(dyn Fn(&Group) -> bool + Sync),
    selected: &(dyn Fn(&Key) -> bool + Sync),
    kind_of: fn(&Group) -> OffsetKind,
) -> Result<Vec<(Group, Offsets)>> {
    let mut groups = brokers.groups().await?;
    groups.retain(|group| !is_checkpoint_group(&group.id) && wanted(group));
    let found = overlap(groups.into_iter().map(|group| async move {
        let kind = kind_of(&group);
        let offsets = brokers.group_offsets(&group.id, kind, selected).await?;
        Ok((group, offsets))
    }));
    let mut found = found.await?;
    found.retain(|(_, offsets)| !offsets.is_empty());
    Ok(found)
}

/// Returns false if the group has members.
pub(crate) async fn commit_unless_active(
    kafka: &Brokers,
    group: &Str,
    offsets: &Offsets,
) -> Result<bool> {
    commit_with_retention(kafka, group, offsets, Retention::Default).await
}

/// As [`commit_unless_active`], with a choice of how long the offsets last.
pub(crate) async fn commit_with_retention(
    kafka: &Brokers,
    group: &Str,
    offsets: &Offsets,
    retention: Retention,
) -> Result<bool> {
    match kafka.commit(group, offsets, retention).await {
        Err(AdminError::Rejected {
            code: ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::REBALANCE_IN_PROGRESS,
            ..
        }) => Ok(false),
        outcome => outcome.map(|()| true),
    }
}
