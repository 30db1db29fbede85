//! The archive in a bucket (docs/development/stored-state.md): its layout and formats, the upload
//! of a log, and the cache through which tiered logs are read.
//!
//! It knows logs but no metadata. The caller decides when to upload, commits the manifest, and only
//! then deletes what that has released.

mod backfill;
mod behind;
mod bucket;
mod buffers;
mod cache;
mod codec;
mod connect;
mod error;
mod folder;
mod manifest;
mod outline;
mod part;
pub mod point;
mod point_list;
mod positions;
mod reader;
mod restorable;
mod retry;
pub mod summary;
#[cfg(test)]
mod tests;
mod tier_copy;
mod topic_search;
mod transport;
mod undelete;
mod upload;

pub use backfill::Backfill;
pub use behind::KnownLog;
pub use bucket::{Bucket, BucketStats};
pub use buffers::UploadBuffers;
pub use connect::{BucketSettings, Credentials, InvalidSetting};
pub use error::ArchiveError;
pub use folder::{ArchiveFolder, PartitionFolder};
pub use manifest::{Manifest, Object, ObjectId};
pub use reader::Downloads;
pub use restorable::Restorable;
pub use retry::retrying;
pub use tier_copy::TierCopy;
pub use topic_search::TopicSearch;
pub use undelete::Undeletion;
pub use upload::{OBJECT_BYTES, Upload, Uploaded};
