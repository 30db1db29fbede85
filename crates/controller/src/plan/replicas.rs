//! Which brokers get the replicas of new partitions.

use std::collections::BTreeMap;

use tarn_metadata::{BrokerImage, Image};
use tarn_types::NodeId;
use tarn_wire::{ErrorCode, Str};

use crate::ApiError;

/// Replicas for so many partitions: round robin over the brokers that may lead, from `start` on.
/// The replicas of a partition stand in different racks as long as there are any. A broker without
/// a rack is one of its own. Brokers that are down are used only when the live ones do not suffice.
pub(super) fn place(
    image: &Image,
    partitions: usize,
    factor: i16,
    start: usize,
) -> Result<Vec<Vec<NodeId>>, ApiError> {
    let refuse = |message: String| {
        Err(ApiError::new(
            ErrorCode::INVALID_REPLICATION_FACTOR,
            message,
        ))
    };
    let (down, ring) = (ring(image, false), ring(image, true));
    if factor < 1 {
        return refuse(format!(
            "replication factor must be at least 1, not {factor}"
        ));
    }
    let factor = factor as usize;
    if ring.is_empty() || factor > ring.len() + down.len() {
        return refuse(format!(
            "replication factor {factor} needs {factor} brokers; {} are registered, {} are live",
            ring.len() + down.len(),
            ring.len()
        ));
    }
    let replicas = |partition: usize| {
        let at = (start + partition) % ring.len();
        let mut left: Vec<&BrokerImage> = ring[at..].iter().chain(&ring[..at]).copied().collect();
        let mut used: Vec<&Str> = Vec::new();
        let mut chosen = Vec::with_capacity(factor);
        while chosen.len() < factor {
            if left.is_empty() {
                left.clone_from(&down);
                left.rotate_left((start + partition) % down.len());
            }
            let is_new = |broker: &&BrokerImage| {
                broker
                    .rack
                    .as_ref()
                    .is_none_or(|rack| !used.contains(&rack))
            };
            let Some(next) = left.iter().position(is_new) else {
                used.clear();
                continue;
            };
            let broker = left.remove(next);
            used.extend(&broker.rack);
            chosen.push(broker.id);
        }
        chosen
    };
    Ok((0..partitions).map(replicas).collect())
}

/// The live brokers or the others, neighbours in different racks where that is possible.
fn ring(image: &Image, is_live: bool) -> Vec<&BrokerImage> {
    let mut racks: BTreeMap<Option<&Str>, Vec<&BrokerImage>> = BTreeMap::new();
    let brokers = image.brokers().values();
    for broker in brokers.filter(|broker| broker.is_active() == is_live) {
        racks.entry(broker.rack.as_ref()).or_default().push(broker);
    }
    let longest = racks.values().map(Vec::len).max().unwrap_or(0);
    (0..longest)
        .flat_map(|row| {
            racks
                .values()
                .filter_map(move |rack| rack.get(row).copied())
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use tarn_metadata::Record;
    use tarn_wire::messages::RegisterBrokerRecord;

    use super::*;

    fn image(racks: &[Option<&str>]) -> Image {
        let broker = |(index, rack): (usize, &Option<&str>)| {
            Record::from(RegisterBrokerRecord {
                broker_id: index as i32,
                fenced: false,
                rack: rack.map(Str::from),
                cordoned_log_dirs: None,
                ..Default::default()
            })
        };
        let records: Vec<Record> = racks.iter().enumerate().map(broker).collect();
        Image::default().apply(&records, 10, 1).unwrap().0
    }

    #[test]
    fn without_racks_replicas_are_neighbours() {
        let placed = place(&image(&[None; 4]), 3, 3, 2).unwrap();
        let expected = [[2, 3, 0], [3, 0, 1], [0, 1, 2]].map(|ids| ids.map(NodeId).to_vec());
        assert_eq!(placed, expected);
        assert!(place(&image(&[None; 4]), 1, 5, 0).is_err());
    }

    #[test]
    fn replicas_stand_in_as_many_racks_as_there_are() {
        let racks = [
            Some("a"),
            Some("a"),
            Some("a"),
            Some("b"),
            Some("c"),
            Some("c"),
        ];
        let image = image(&racks);
        for start in 0..7 {
            for (factor, distinct) in [(2, 2), (3, 3), (5, 3)] {
                for replicas in place(&image, 12, factor, start).unwrap() {
                    let rack = |id: &NodeId| racks[id.0 as usize];
                    let found: std::collections::BTreeSet<_> = replicas.iter().map(rack).collect();
                    assert_eq!(found.len(), distinct, "{replicas:?}");
                    let brokers: std::collections::BTreeSet<_> = replicas.iter().collect();
                    assert_eq!(brokers.len(), factor as usize);
                }
            }
        }
        let mut led = [0; 6];
        let placed = place(&image, 12, 3, 0).unwrap();
        placed.iter().for_each(|ids| led[ids[0].0 as usize] += 1);
        assert_eq!(led, [2; 6]);
    }
}
