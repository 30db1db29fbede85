//! What the cluster knows about itself: metadata records, the image they build, the differences
//! between images, and configuration keys.
//!
//! Owns the meaning of every record of `__cluster_metadata`, its framing, the immutable [`Image`]
//! with its [`Delta`]s, and the tables of configuration keys. Does not do I/O, does not decide
//! (that is the controller) and does not react (that is every other crate).
//!
//! Invariants:
//! * Metadata is a log: whatever an [`Image`] holds can be said in [`Record`]s, and an image built
//!   from `image.to_records()` plus the records that follow equals the one built by replaying
//!   everything (clearing included).
//! * Applying never half-applies: a record that does not fit leaves the image as it was and is an
//!   error.
//! * Images are immutable and cheap to clone; readers never wait.

pub mod acl;
pub mod archive;
pub mod config;
mod delta;
mod error;
pub mod failback;
mod features;
pub mod group_config;
mod group_type;
mod image;
mod names;
pub mod quota;
mod record;
mod replay;

pub use config::InvalidConfig;
pub use delta::{Change, Delta, TopicChange};
pub use error::MetadataError;
pub use features::{
    FORMAT_LATEST, FORMAT_OLDEST, FORMAT_VERSION, GROUP_VERSION, NEW_CLUSTER_FEATURES,
    SHARE_VERSION, STREAMS_VERSION, TRANSACTION_LATEST, TRANSACTION_VERSION, feature_records,
};
pub use group_type::GroupType;
pub use image::{
    Acls, BrokerEndpoint, BrokerFeature, BrokerImage, ConfigResource, Configs, DesiredState, Image,
    METADATA_VERSION, MIRROR_VERSION, Membership, PartitionImage, PatternAcls, ProducerIds,
    QuotaKey, ResourceType, SOURCE_DEFINITION, ScramCredential, ScramUsers, TopicImage, Topics,
};
pub use image::{ConsistentPoint, Failover, MirrorPartitionImage, OffsetGap, StaleReplicas};
pub use image::{LogEnd, ReplicaCondition, ReplicaReport, ReportedLogEnd};
pub use names::{TopicNameProblem, check_topic_name, collision_key, names_collide};
pub use record::Record;
pub use replay::Replay;
