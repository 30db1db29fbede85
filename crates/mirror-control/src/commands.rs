//! What the mirror APIs make of the metadata: pure decisions for the controller's `submit`
//! (docs/mirroring.md).
//!
//! Each takes the image and the request and gives records, or says why not. Nothing here knows a
//! source, a clock or a revision: whatever the source said is part of the request. A topic that
//! reports an error gets no record at all; its neighbours go on.

pub mod accept;
mod carried;
mod change;
pub mod consent;
pub mod consistent;
mod definition;
pub mod drill;
pub mod failback;
pub mod fence;
pub(crate) mod group_configs;
mod growth;
mod members;
pub mod new_topics;
pub mod omissions;
mod patterns;
mod plan;
pub mod promotion;
pub(crate) mod quotas;
pub mod rejoin;
pub mod restore;
pub mod retention;
pub mod standby;
pub mod start;
mod topics;
pub mod undo;

pub use self::carried::carried_configs;
pub use self::change::{Change, ChangeTopics, change_topics, choose, offset_gap};
pub use self::definition::check_create;
pub use self::definition::created_ms;
pub use self::definition::synced_keys;
pub use self::definition::{AlterOp, CreateMirror, alter_mirror, create_mirror, creators_revision};
pub(crate) use self::definition::{merged, set_cluster_id};
pub(crate) use self::growth::{
    ConfigChanges, adopt_source_id, grow_topic, set_stopped, sync_configs,
};
pub use self::growth::{exclude_topic, with_exclusions};
pub(crate) use self::plan::NewTopic;
pub use self::plan::{
    BumpRefusal, DryPlanner, LEADER_EPOCH_MAX, Planner, bump_epochs, bump_members,
};
pub(crate) use self::topics::fulfil_wanted;
pub use self::topics::{AddTopic, AddTopics, EarlierParts, TopicAtSource, add_topics};
pub use self::undo::delete_mirror;

use tarn_metadata::Record;
use tarn_wire::Str;

use crate::error::MirrorError;

/// What happened to one topic of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicResult {
    /// Topic name, always filled.
    pub name: Str,
    /// `None` = done.
    pub error: Option<MirrorError>,
}

impl TopicResult {
    /// The result of an accepted topic.
    pub fn done(name: &Str) -> TopicResult {
        TopicResult {
            name: name.clone(),
            error: None,
        }
    }

    /// The result of a rejected topic.
    pub fn refused(name: &Str, error: MirrorError) -> TopicResult {
        TopicResult {
            name: name.clone(),
            error: Some(error),
        }
    }
}

/// Records to commit together, and the answer per topic in the order of the request.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Decision {
    /// Records.
    pub records: Vec<Record>,
    /// Results.
    pub topics: Vec<TopicResult>,
}

impl Decision {
    /// A decision that answers for no single topic.
    pub fn without_topics(records: Vec<Record>) -> Decision {
        Decision {
            records,
            topics: Vec::new(),
        }
    }
}
