//! Lists, describes and deletes consumer, share and streams groups.

use std::collections::BTreeSet;

use serde::Serialize;
use tarn_client::Bound;
use tarn_wire::{Str, messages as m};

use super::connection::{ClusterAdmin, check};
use super::members::Member;
use crate::brokers::{Key, Offsets, Result};
use crate::effects::{CopyState, Effect, EffectKind, listed};
use crate::error::AdminError;
use crate::overlap::overlap;

/// A group.
#[derive(Debug, Serialize)]
#[expect(missing_docs)]
pub struct GroupRow {
    pub group: String,
    #[serde(rename = "type")]
    pub kind: String,
    pub state: String,
    #[serde(skip)]
    pub has_members: bool,
}

/// The committed offset of a partition, or its start offset in a share group.
#[derive(Debug, Serialize)]
#[expect(missing_docs)]
pub struct Position {
    pub topic: String,
    pub partition: i32,
    pub offset: i64,
    pub end: Option<i64>,
    pub lag: Option<i64>,
}

/// The members and offsets of a group.
#[derive(Debug, Serialize)]
#[expect(missing_docs)]
pub struct GroupDescription {
    pub members: Vec<Member>,
    pub offsets: Vec<Position>,
}

impl ClusterAdmin {
    /// The named groups, which must exist, or all groups.
    pub async fn groups(&self, names: &[String]) -> Result<Vec<GroupRow>> {
        let mut groups = self.brokers.groups().await?;
        let is_missing = |name: &&String| !groups.iter().any(|it| it.id == **name);
        if let Some(name) = names.iter().find(is_missing) {
            return Err(AdminError::NotFound(format!("Group {name:?}")));
        }
        groups.retain(|it| names.is_empty() || names.iter().any(|name| it.id == *name));
        let rows = groups.into_iter().map(|it| GroupRow {
            group: it.id.into(),
            kind: it.kind,
            state: it.state,
            has_members: it.has_members,
        });
        Ok(rows.collect())
    }

    /// The end offset of a partition without a leader is unknown.
    pub async fn describe_group(&self, group: &GroupRow) -> Result<GroupDescription> {
        let id = Str::from(&group.group);
        let members = async || self.brokers.describe_members(&id, &group.kind).await;
        let members = self.retry(members).await?;
        let committed = self.offsets_of(group).await?;
        let keys = Vec::from_iter(committed.keys().cloned());
        let ends = self.offsets(&keys, Bound::HighWatermark).await?;
        let position = |((key, (offset, _)), end): ((Key, (i64, Str)), Option<i64>)| Position {
            topic: key.0.into(),
            partition: key.1,
            offset,
            end,
            lag: end.map(|end| (end - offset).max(0)),
        };
        let offsets = committed.into_iter().zip(ends).map(position).collect();
        Ok(GroupDescription { members, offsets })
    }

    async fn offsets_of(&self, group: &GroupRow) -> Result<Offsets> {
        let id = Str::from(&group.group);
        match group.kind.as_str() {
            "share" => self.brokers.share_offsets(&id).await,
            _ => self.brokers.committed(&id).await,
        }
    }

    /// The effects of deleting groups.
    pub async fn group_deletion_effects(&self, groups: &[GroupRow]) -> Vec<Effect> {
        let read = overlap(groups.iter().map(|group| self.offsets_of(group)));
        let offsets = match self.briefly(read).await {
            Ok(offsets) => offsets,
            Err(error) => {
                return vec![EffectKind::Unknown.with(format!("The offsets are unknown: {error}"))];
            }
        };
        let mirrors = self.mirrors().await;
        let is_mirrored =
            |topic: &&str| matches!(mirrors.of_topic(topic), Some((_, CopyState::Mirroring)));
        let mut effects = Vec::new();
        let mut local = Vec::new();
        for (row, offsets) in groups.iter().zip(&offsets) {
            let topics = BTreeSet::from_iter(offsets.keys().map(|(topic, _)| topic.as_str()));
            let by_mirrors = mirrors.altering_offsets(&row.group, &topics);
            let is_synced = !by_mirrors.is_empty() && topics.iter().all(is_mirrored);
            if !topics.is_empty() && !is_synced {
                local.push(&row.group);
            }
            effects.extend(by_mirrors);
        }
        if !local.is_empty() {
            effects.push(EffectKind::LastCopy.with(format!(
                "This may be the last copy of the offsets of {}. Without them, consumers skip or \
                 repeat records",
                listed(&local)
            )));
        }
        effects
    }

    /// As [`Self::delete_group`], for many groups.
    pub async fn delete_groups(&self, groups: &[GroupRow]) -> Result<()> {
        let deleted = overlap(groups.iter().map(|row| self.delete_group(&row.group)));
        deleted.await.map(drop)
    }

    /// Deletes a group without members, and its offsets.
    pub async fn delete_group(&self, group: &str) -> Result<()> {
        let id = Str::from(group);
        let request = m::DeleteGroupsRequest {
            groups_names: vec![id.clone()],
            ..Default::default()
        };
        let send = || async {
            let response = self.brokers.coordinator(&id).await?.call(&request).await?;
            let result = response.results.first();
            let result = result.ok_or_else(|| AdminError::failed("The response has no result"))?;
            check(result.error_code, &None, &format!("delete group {group:?}"))
        };
        self.brokers.retrying(send).await
    }
}
