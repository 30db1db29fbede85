//! The format level that a starting broker commits. Unlike a request to raise it, the migration
//! ignores stopped brokers: they keep their old registrations until they can start.

use tarn_metadata::{
    FORMAT_OLDEST, FORMAT_VERSION, Image, NEW_CLUSTER_FEATURES, Record, feature_records,
};
use tarn_types::NodeId;

use crate::ControllerError;

/// Why the format level cannot be raised yet.
#[derive(Debug, thiserror::Error)]
pub enum MigrationError {
    /// It is a voter that responds, or a broker that is not fenced.
    #[error(
        "node {0} runs a release before 0.5.0, or its session has not expired yet. Stop every \
         such node, or start this node with its previous release and upgrade to 0.5.0 first"
    )]
    OlderNode(NodeId),
    /// The active controller could not be asked for its release.
    #[error("the active controller {id} {reason}")]
    UnknownRelease {
        /// The active controller.
        id: NodeId,
        /// What the request has ended with.
        reason: String,
    },
    /// The decision was not committed.
    #[error(transparent)]
    Controller(#[from] ControllerError),
}

/// A broker other than `own` that may be running, and cannot run at [`FORMAT_OLDEST`].
pub fn older_broker(image: &Image, own: NodeId) -> Option<NodeId> {
    let mut others = image.brokers().values().filter(|broker| broker.id != own);
    let older = others.find(|broker| !broker.fenced && broker.newest_format() < FORMAT_OLDEST);
    older.map(|broker| broker.id)
}

/// The records that the broker `own` needs before it registers. Only a new cluster gets further
/// features, so an upgrade enables neither transactions nor a group protocol.
pub(crate) fn plan_migration(image: &Image, own: NodeId) -> Result<Vec<Record>, MigrationError> {
    if image.allows_format(FORMAT_OLDEST) {
        return Ok(Vec::new());
    }
    if let Some(older) = older_broker(image, own) {
        return Err(MigrationError::OlderNode(older));
    }
    let is_empty = image.brokers().is_empty() && image.topics().iter().next().is_none();
    let features: &[_] = match is_empty && image.feature(FORMAT_VERSION) == 0 {
        true => &NEW_CLUSTER_FEATURES,
        false => &[(FORMAT_VERSION, FORMAT_OLDEST)],
    };
    let records = features.iter();
    Ok(Vec::from_iter(
        records.flat_map(|(name, level)| feature_records(name, *level)),
    ))
}

#[cfg(test)]
mod tests {
    use tarn_wire::messages::RegisterBrokerRecord;
    use tarn_wire::messages::register_broker_record::BrokerFeature;

    use super::*;

    const OWN: NodeId = NodeId(1);
    const RUNNING: bool = false;
    const FENCED: bool = true;

    /// The ids begin at 1. Each broker has the newest level of its release, or none for 0.1.0.
    fn cluster(level: i16, brokers: &[(Option<i16>, bool)]) -> Image {
        let mut records = feature_records(FORMAT_VERSION, level);
        for (broker_id, &(newest, fenced)) in (1..).zip(brokers) {
            let feature = newest.map(|max_supported_version| BrokerFeature {
                name: FORMAT_VERSION.into(),
                max_supported_version,
                ..Default::default()
            });
            records.push(Record::from(RegisterBrokerRecord {
                broker_id,
                features: Vec::from_iter(feature),
                fenced,
                ..Default::default()
            }));
        }
        Image::default().apply(&records, 1, 1).unwrap().0
    }

    #[test]
    fn only_another_running_broker_of_an_older_release_delays_the_migration() {
        let own = (None, RUNNING);
        for (level, brokers, obstacle) in [
            (0, &[own][..], None),
            (0, &[own, (None, FENCED), (None, FENCED)], None),
            (0, &[own, (None, FENCED), (None, RUNNING)], Some(3)),
            (6, &[own, (Some(6), RUNNING)], Some(2)),
            (6, &[own, (Some(6), FENCED), (Some(7), RUNNING)], None),
            (1, &[(Some(7), RUNNING)], None),
        ] {
            let planned = plan_migration(&cluster(level, brokers), OWN);
            match (planned, obstacle) {
                (Ok(records), None) => {
                    assert_eq!(records, feature_records(FORMAT_VERSION, FORMAT_OLDEST));
                }
                (Err(MigrationError::OlderNode(id)), Some(older)) => assert_eq!(id.0, older),
                (planned, _) => panic!("{level} {brokers:?}: {planned:?}"),
            }
        }
    }

    #[test]
    fn a_new_cluster_gets_every_feature_once() {
        let records = plan_migration(&Image::default(), OWN).unwrap();
        let (image, _) = Image::default().apply(&records, 1, 1).unwrap();
        for (name, level) in NEW_CLUSTER_FEATURES {
            assert_eq!(image.feature(name), level, "{name}");
        }
        assert_eq!(plan_migration(&image, OWN).unwrap(), []);
    }
}
