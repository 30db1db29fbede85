//! What the two halves say to each other about the groups of a source.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use tarn_metadata::{Configs, GroupType};
use tarn_types::TopicIdPartition;
use tarn_wire::{Str, Uuid};
use tokio::time::Instant;

/// Which offsets a source is asked for.
pub struct GroupQuery {
    /// Whether the offsets of a group are wanted.
    pub selects: Arc<dyn Fn(&str) -> bool + Send + Sync>,
    /// The topics whose offsets are wanted, with their **local** ids.
    pub topics: HashMap<Str, Uuid>,
    /// Groups to report as [`SourceGroup::Denied`] if the source hides them from its list.
    pub expected: Vec<Str>,
    /// What has come by then is the answer.
    pub deadline: Instant,
}

/// Which group configs a source is asked for.
pub struct GroupConfigQuery {
    /// Whether the configs of a group are wanted.
    pub selects: Arc<dyn Fn(&str) -> bool + Send + Sync>,
    /// Groups to ask for even if the source does not list them.
    pub expected: BTreeSet<Str>,
}

/// The group configs of a source.
#[derive(Clone, Debug, Default)]
pub struct SourceGroupConfigs {
    /// The configs that are set for each group, or why they are unknown.
    pub groups: BTreeMap<Str, Result<Configs, String>>,
    /// Whether groups may be missing.
    pub is_incomplete: bool,
}

/// What a group has committed for one partition, or the start offset of a share group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupOffset {
    /// The next offset to read.
    pub offset: i64,
    /// Leader epoch of the last record that was read; −1 = none.
    pub leader_epoch: i32,
    /// The client's own text.
    pub metadata: Str,
}

/// One group of a source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SourceGroup {
    /// Its offsets of the wanted topics; never empty.
    Offsets(BTreeMap<TopicIdPartition, GroupOffset>),
    /// Its offsets were not wanted.
    NotSelected,
    /// The mirror lacks DESCRIBE on it.
    Denied,
    /// Why its offsets cannot be had.
    Skipped(String),
}

/// The groups of a source, as far as it has told them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceGroups {
    /// By id.
    pub groups: BTreeMap<Str, SourceGroup>,
    /// The types of the selected groups, except classic ones.
    pub types: BTreeMap<Str, GroupType>,
    /// The source has listed no group, and may be hiding all of them, because the mirror lacks
    /// DESCRIBE on the cluster.
    pub are_hidden: bool,
    /// Why groups or offsets may be missing. Names no group.
    pub problems: BTreeSet<String>,
}

impl SourceGroups {
    /// Whether the source lists selected groups, but has denied the offsets of all of them.
    pub fn are_all_denied(&self) -> bool {
        let groups = self.groups.values();
        let mut selected = groups
            .filter(|it| **it != SourceGroup::NotSelected)
            .peekable();
        selected.peek().is_some() && selected.all(|it| *it == SourceGroup::Denied)
    }
}
