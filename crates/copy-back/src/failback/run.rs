//! The steps of a failback that write to Kafka or to Tarn.

pub(crate) mod acls;
pub(crate) mod connections;
pub(crate) mod copier;
pub(crate) mod driver;
pub(crate) mod expiry;
pub(crate) mod fence;
pub(crate) mod follow;
pub(crate) mod groups;
pub(crate) mod key_table;
pub(crate) mod lanes;
pub(crate) mod members;
pub(crate) mod partition;
pub(crate) mod rejection;
pub(crate) mod resume;
pub(crate) mod saving;
pub(crate) mod tables;
