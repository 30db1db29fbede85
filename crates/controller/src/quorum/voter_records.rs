//! Voter sets in the metadata log and its snapshots: Kafka's control records KRaftVersionRecord and
//! VotersRecord, both ways. Pure.

use std::collections::BTreeMap;

use bytes::Bytes;
use tarn_client::HostPort;
use tarn_raft::{DirectoryId, Endpoint, VOTERS_MAX, Voter, Voters};
use tarn_records::{BatchView, ControlType, control_batch_of, parse_control_record, records};
use tarn_types::NodeId;
use tarn_wire::messages::{KRaftVersionRecord, VotersRecord, voters_record as form};
use tarn_wire::{Message, Str, Uuid, decode_exact};

use crate::journal::RECORD_BYTES_MAX;
use crate::snapshot::control_value;
use crate::{ControllerError, Settings};

/// The kraft.version from which on the log names the voters.
pub(crate) const KRAFT_VERSION: i16 = 1;
/// Those that this node supports.
pub const KRAFT_VERSIONS: (i16, i16) = (0, KRAFT_VERSION);

/// The batch that puts this set in force.
pub(crate) fn batch(
    voters: &BTreeMap<NodeId, Voter>,
    epoch: i32,
    now_ms: i64,
) -> Result<Vec<u8>, ControllerError> {
    let version = KRaftVersionRecord {
        version: 0,
        k_raft_version: KRAFT_VERSION,
        ..Default::default()
    };
    let (version, set) = (control_value(&version)?, control_value(&record(voters))?);
    let records: [(ControlType, &[u8]); 2] = [
        (ControlType::KRaftVersion, &version),
        (ControlType::KRaftVoters, &set),
    ];
    Ok(control_batch_of(&records, 0, epoch, now_ms)?)
}

fn record(voters: &BTreeMap<NodeId, Voter>) -> VotersRecord {
    let endpoint = |endpoint: &Endpoint| form::Endpoint {
        name: Str::from(endpoint.listener.as_str()),
        host: Str::from(endpoint.host.as_str()),
        port: endpoint.port,
        ..Default::default()
    };
    let voter = |(id, voter): (&NodeId, &Voter)| form::Voter {
        voter_id: id.0,
        voter_directory_id: Uuid(voter.directory.0),
        endpoints: voter.endpoints.iter().map(endpoint).collect(),
        k_raft_version_feature: form::KRaftVersionFeature {
            min_supported_version: voter.kraft_versions.0,
            max_supported_version: voter.kraft_versions.1,
            ..Default::default()
        },
        ..Default::default()
    };
    VotersRecord {
        version: 0,
        voters: voters.iter().map(voter).collect(),
        ..Default::default()
    }
}

/// The voter set that a control batch puts in force, if it has one. The error says why it cannot be
/// obeyed.
pub(crate) fn in_batch(view: &BatchView<'_>) -> Result<Option<Voters>, String> {
    if !view.header.is_control() {
        return Ok(None);
    }
    let mut found = None;
    let text = |error: &dyn std::fmt::Display| error.to_string();
    let batch = Bytes::copy_from_slice(view.bytes);
    for record in records(&batch, RECORD_BYTES_MAX).map_err(|e| text(&e))? {
        let record = record.map_err(|e| text(&e))?;
        let control = parse_control_record(&record).map_err(|e| text(&e))?;
        let value = control.value.unwrap_or_default();
        match control.kind {
            ControlType::KRaftVersion => {
                let level = decoded::<KRaftVersionRecord>(value)?.k_raft_version;
                if !(KRAFT_VERSIONS.0..=KRAFT_VERSIONS.1).contains(&level) {
                    return Err(format!(
                        "the cluster has kraft.version {level}, but this node supports at most \
                         {KRAFT_VERSION}; upgrade the node"
                    ));
                }
            }
            ControlType::KRaftVoters => found = Some(read(decoded::<VotersRecord>(value)?)?),
            _ => {}
        }
    }
    Ok(found)
}

fn decoded<M: Message>(value: Bytes) -> Result<M, String> {
    decode_exact(value, 0).map_err(|error| error.to_string())
}

fn read(record: VotersRecord) -> Result<Voters, String> {
    if record.voters.is_empty() || record.voters.len() > VOTERS_MAX {
        return Err(format!(
            "invalid voter set with {} voters",
            record.voters.len()
        ));
    }
    let endpoint = |endpoint: form::Endpoint| Endpoint {
        listener: endpoint.name.to_string(),
        host: endpoint.host.to_string(),
        port: endpoint.port,
    };
    let voter = |voter: form::Voter| {
        let versions = voter.k_raft_version_feature;
        let voter_of = Voter {
            directory: DirectoryId(voter.voter_directory_id.0),
            endpoints: voter.endpoints.into_iter().map(endpoint).collect(),
            kraft_versions: (
                versions.min_supported_version,
                versions.max_supported_version,
            ),
        };
        (NodeId(voter.voter_id), voter_of)
    };
    let voters: BTreeMap<NodeId, Voter> = record.voters.into_iter().map(voter).collect();
    match voters.keys().find(|id| !id.is_known()) {
        Some(id) => Err(format!("invalid voter id {id}")),
        None => Ok(Voters::Dynamic(voters)),
    }
}

/// This node as a voter.
pub(crate) fn this_voter(settings: &Settings) -> Voter {
    let endpoint = |endpoint: &crate::Endpoint| Endpoint {
        listener: endpoint.name.to_string(),
        host: endpoint.host.to_string(),
        port: endpoint.port,
    };
    Voter {
        directory: DirectoryId(settings.directory_id.0),
        endpoints: settings.endpoints.iter().map(endpoint).collect(),
        kraft_versions: KRAFT_VERSIONS,
    }
}

/// Where a voter is reached by this node: on the listener that has the name of its own first one.
pub(crate) fn address(settings: &Settings, voter: &Voter) -> Option<HostPort> {
    let own = settings
        .endpoints
        .first()
        .map_or(&settings.listener, |own| &own.name);
    let mut endpoints = voter.endpoints.iter();
    let same = endpoints.find(|endpoint| endpoint.listener == own.as_str());
    same.or(voter.endpoints.first()).map(|endpoint| HostPort {
        host: Str::from(endpoint.host.as_str()),
        port: endpoint.port,
    })
}

/// The address to use for a node that is said to be at `told`. While a cluster changes to TLS, the
/// speaker may use another listener of that voter than this node does.
pub(crate) fn on_own_listener(
    settings: &Settings,
    voter: Option<&Voter>,
    told: HostPort,
) -> HostPort {
    let is_told = |at: &Endpoint| at.host == told.host.as_str() && at.port == told.port;
    let known = voter.filter(|voter| voter.endpoints.iter().any(is_told));
    known
        .and_then(|voter| address(settings, voter))
        .unwrap_or(told)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_is_read_as_it_was_written() {
        let voter = |n: u8| Voter {
            directory: DirectoryId([n; 16]),
            endpoints: vec![Endpoint {
                listener: "CONTROLLER".to_owned(),
                host: format!("node-{n}"),
                port: 9000 + u16::from(n),
            }],
            kraft_versions: KRAFT_VERSIONS,
        };
        let voters = BTreeMap::from([(NodeId(1), voter(1)), (NodeId(7), voter(7))]);
        let batch = batch(&voters, 3, 5).unwrap();
        let view = BatchView::first(&batch).unwrap();
        assert_eq!(in_batch(&view), Ok(Some(Voters::Dynamic(voters))));
    }

    #[test]
    fn a_set_without_voters_and_a_newer_version_are_refused() {
        let empty = batch(&BTreeMap::new(), 3, 5).unwrap();
        let error = in_batch(&BatchView::first(&empty).unwrap()).unwrap_err();
        assert!(error.contains("0 voters"), "{error}");
        let newer = KRaftVersionRecord {
            k_raft_version: KRAFT_VERSION + 1,
            ..Default::default()
        };
        let value = control_value(&newer).unwrap();
        let newer = control_batch_of(&[(ControlType::KRaftVersion, &value)], 0, 3, 5).unwrap();
        let error = in_batch(&BatchView::first(&newer).unwrap()).unwrap_err();
        assert!(error.contains("kraft.version 2"), "{error}");
    }
}
