//! Typed operations on records, offsets, configs, ACLs, topics and log directories.
//!
//! The caller chooses the broker and the retries. A failed request is an error of the operation.
//! A failed partition is a [`PartitionError`] in the result, and a partition that the response
//! omits is missing from the result. A config resource, an ACL or a topic that has failed, or that
//! the response omits, is a [`ResourceError`].

mod acls;
mod commits;
mod configs;
mod fetch;
mod log_dirs;
mod offsets;
mod produce;
mod remote;
mod resources;
mod share_offsets;
mod topics;

use std::collections::BTreeMap;

use tarn_wire::{ErrorCode, Str};

pub use self::acls::{create_acls, delete_acls, describe_acls};
pub use self::commits::{Commit, Retention};
pub use self::configs::{
    ConfigOperation, ConfigQuery, DescribedConfig, alter_configs, describe_configs,
    describe_resource, set_or_delete,
};
pub use self::fetch::{FETCH_VERSIONS, FetchOptions, FetchResult, Fetched, Read, fetch_request};
pub use self::log_dirs::{DiskSpace, LogDir};
pub use self::offsets::Bound;
pub use self::remote::{LocalStarts, REMOTE_READS_MAX};
pub use self::resources::{
    PerResource, RESOURCES_PER_REQUEST_MAX, Repeating, ResourceError, ResourceResult, Route,
    has_code,
};
pub use self::topics::{
    CreateOptions, TOPIC_CHANGE_MS, create_partitions, create_topics, delete_topics,
    delete_topics_by_id, new_topic,
};
use crate::text_cut;

/// A topic and a partition.
pub type PartitionKey = (Str, i32);

/// The result for each partition of a response.
pub type PerPartition<T> = BTreeMap<PartitionKey, Result<T, PartitionError>>;

/// The error of one partition. It is displayed as the broker's message, or the code's meaning.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", message.as_deref().unwrap_or(code.message()))]
pub struct PartitionError {
    /// Never `NONE`.
    pub code: ErrorCode,
    /// The broker's message, limited in length.
    pub message: Option<Str>,
}

/// `value`, unless `code` is an error.
fn outcome<T>(code: i16, message: Option<&str>, value: T) -> Result<T, PartitionError> {
    match ErrorCode(code) {
        ErrorCode::NONE => Ok(value),
        code => Err(PartitionError {
            code,
            message: message.map(|message| text_cut(message).into()),
        }),
    }
}

/// Groups the items of partitions by topic, as requests do.
fn by_topic<'a, T>(
    items: impl IntoIterator<Item = (&'a PartitionKey, T)>,
) -> impl Iterator<Item = (Str, Vec<T>)> {
    let mut topics: BTreeMap<Str, Vec<T>> = BTreeMap::new();
    for ((topic, _), item) in items {
        topics.entry(topic.clone()).or_default().push(item);
    }
    topics.into_iter()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_shows_the_brokers_message_up_to_the_limit_or_the_meaning_of_its_code() {
        assert_eq!(outcome(0, Some("ignored"), 7), Ok(7));
        let code = ErrorCode::MESSAGE_TOO_LARGE;
        let shown = |message| outcome(code.0, message, ()).unwrap_err().to_string();
        assert_eq!(shown(None), code.message());
        let long = "x".repeat(2 * crate::FOREIGN_TEXT_BYTES_MAX);
        assert_eq!(shown(Some(&long)).len(), crate::FOREIGN_TEXT_BYTES_MAX);
    }
}
