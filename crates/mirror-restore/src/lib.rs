//! Makes new topics from the data of a mirror. A drill copies the current state, and a restore
//! copies an earlier state, which the archive keeps on disk or in a bucket.

pub mod archive;
pub mod drill;
