//! The records that set a feature level.

use tarn_wire::Str;
use tarn_wire::messages::{FeatureLevelRecord, ZkMigrationStateRecord};

use crate::Record;

/// Name of the feature that gates Tarn's stored formats and inter-node protocol. Level 0 stands for
/// format 2, which was written before the feature existed.
pub const FORMAT_VERSION: &str = "tarn.format.version";
/// The oldest format at which a broker runs. A broker raises a lower level to it when it starts.
pub const FORMAT_OLDEST: i16 = 7;
/// The newest format that this release supports. New clusters start with it.
pub const FORMAT_LATEST: i16 = 8;
const _: () = assert!(
    FORMAT_LATEST <= FORMAT_OLDEST + 1,
    "a release rolls only from the previous one"
);
/// The first format whose release checks the level when it reads the metadata log.
const FORMAT_CHECKED: i16 = 3;
/// Name of the feature that enables transactions: 0 disables them, 1 allows the original protocol,
/// and 2 also that of KIP-890.
pub const TRANSACTION_VERSION: &str = "transaction.version";
/// The highest level of [`TRANSACTION_VERSION`]. New clusters start with it.
pub const TRANSACTION_LATEST: i16 = 2;
/// Name of the feature that enables consumer groups (KIP-848) at level 1.
pub const GROUP_VERSION: &str = "group.version";
/// Name of the feature that enables streams groups (KIP-1071) at level 1.
pub const STREAMS_VERSION: &str = "streams.version";
/// Name of the feature that enables share groups (KIP-932) at level 1.
pub const SHARE_VERSION: &str = "share.version";
/// The feature levels of a new cluster, in the order in which they are set.
pub const NEW_CLUSTER_FEATURES: [(&str, i16); 5] = [
    (FORMAT_VERSION, FORMAT_LATEST),
    (TRANSACTION_VERSION, TRANSACTION_LATEST),
    (GROUP_VERSION, 1),
    (STREAMS_VERSION, 1),
    (SHARE_VERSION, 1),
];

/// The records that set a feature to a level, in the log and in snapshots.
///
/// Releases before format 3 ignore unknown features but stop at an unknown record type. So such a
/// level is followed by a record that they do not know and that Kafka's tools read as a no-op.
pub fn feature_records(name: &str, level: i16) -> Vec<Record> {
    let mut records = vec![Record::from(FeatureLevelRecord {
        name: Str::from(name),
        feature_level: level,
        ..FeatureLevelRecord::default()
    })];
    if name == FORMAT_VERSION && level >= FORMAT_CHECKED {
        records.push(Record::FormatBarrier(ZkMigrationStateRecord::default()));
    }
    records
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Image, MetadataError};

    fn image(level: i16) -> Result<Image, MetadataError> {
        let applied = Image::default().apply(&feature_records(FORMAT_VERSION, level), 1, 1);
        applied.map(|(image, _)| image)
    }

    #[test]
    fn a_newer_format_is_not_replayed() {
        let level = FORMAT_LATEST + 1;
        assert_eq!(image(level), Err(MetadataError::UnknownFormat { level }));
    }

    #[test]
    fn only_snapshots_of_a_finalized_cluster_stop_older_releases() {
        let has_barrier = |level| {
            let records = image(level).unwrap().to_records();
            records
                .iter()
                .any(|r| matches!(r, Record::FormatBarrier(_)))
        };
        let levels = [0, 1, FORMAT_LATEST];
        assert_eq!(levels.map(has_barrier), [false, false, true]);
    }
}
