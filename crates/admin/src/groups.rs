//! The offsets of consumer groups at the source and on the destination.

use serde::Serialize;
use tarn_wire::messages::DescribeMirrorGroupsRequest;
use tarn_wire::messages::describe_mirror_groups_response::DescribedMirrorGroup;

use crate::client::Admin;
use crate::error::AdminError;
use crate::format::known;
use crate::topics::Topics;

/// The groups that read the topics of one mirror.
#[derive(Debug, Serialize)]
pub struct MirrorGroups {
    /// The mirror.
    pub mirror: String,
    /// Why groups or offsets may be missing.
    pub problems: Vec<String>,
    /// The groups.
    pub groups: Vec<GroupOffsets>,
}

/// One consumer group.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupOffsets {
    /// The group ID.
    pub group: String,
    /// Whether it is a share group, whose offsets are start offsets.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub share_group: bool,
    /// Why the whole group is not synced.
    pub skipped_because: Option<String>,
    /// Sorted by topic and partition; empty if they are unknown.
    pub offsets: Vec<GroupOffset>,
}

/// The committed offsets of a group for one partition.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupOffset {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The offset at the source.
    pub source_offset: Option<i64>,
    /// Whether `source_offset` is from the last sync, because the source did not respond.
    pub last_known: bool,
    /// The offset on the destination.
    pub offset: Option<i64>,
    /// Offsets that the group has consumed and that are not mirrored yet.
    pub held_back_by: Option<i64>,
    /// Why this offset is not synced.
    pub skipped_because: Option<String>,
}

impl From<DescribedMirrorGroup> for GroupOffsets {
    fn from(mut group: DescribedMirrorGroup) -> GroupOffsets {
        group
            .offsets
            .sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        let offsets = group.offsets.into_iter().map(|it| GroupOffset {
            topic: it.topic.into(),
            partition: it.partition,
            source_offset: known(it.source_offset),
            last_known: it.last_known,
            offset: known(it.offset),
            held_back_by: known(it.held_back_by),
            skipped_because: it.skipped_because.map(String::from),
        });
        GroupOffsets {
            group: group.group_id.into(),
            share_group: group.is_share,
            skipped_because: group.skipped_because.map(String::from),
            offsets: offsets.collect(),
        }
    }
}

impl Admin {
    /// The groups of one mirror, or of all.
    pub async fn groups(
        &self,
        mirror: Option<&str>,
        topics: &Topics,
    ) -> Result<Vec<MirrorGroups>, AdminError> {
        let mirrors = self.find(mirror).await?;
        let mut chosen = None;
        if *topics != Topics::All {
            let rows = self.describe(mirror).await?.rows;
            chosen = Some(topics.choose(rows.iter().map(|it| it.topic.as_str()), &self.events)?);
        }
        let mut described = Vec::new();
        for row in mirrors {
            let request = DescribeMirrorGroupsRequest {
                mirror_name: row.mirror.as_str().into(),
                ..Default::default()
            };
            let mut response = self.call_own(&request).await?;
            if let Some(topics) = &chosen {
                // A group whose offsets are unknown may read these topics.
                response.groups.retain_mut(|group| {
                    let is_unknown = group.offsets.is_empty();
                    group
                        .offsets
                        .retain(|it| topics.contains(it.topic.as_str()));
                    is_unknown || !group.offsets.is_empty()
                });
            }
            described.push(MirrorGroups {
                mirror: row.mirror,
                problems: response.problems.into_iter().map(String::from).collect(),
                groups: response
                    .groups
                    .into_iter()
                    .map(GroupOffsets::from)
                    .collect(),
            });
        }
        Ok(described)
    }
}
