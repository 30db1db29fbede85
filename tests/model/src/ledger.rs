//! The model of a partition: its acknowledged records, and which logs are consistent with them.

use std::collections::BTreeMap;

use crate::requests::{Log, Record, Result};

/// Acknowledged records by offset.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ledger(pub(crate) BTreeMap<i64, Record>);

impl Ledger {
    pub(crate) fn of(log: &Log) -> Self {
        let records = log.records.iter().copied();
        Self(records.filter(|(_, it)| it.key < Record::ABORTED).collect())
    }

    pub(crate) fn end(&self) -> i64 {
        self.0.last_key_value().map_or(0, |(offset, _)| offset + 1)
    }

    pub(crate) fn below(&self, end: i64) -> Self {
        Self(self.0.range(..end).map(|(at, it)| (*at, *it)).collect())
    }

    pub(crate) fn starting_at(&self, start: i64) -> Self {
        Self(self.0.clone().split_off(&start))
    }

    /// The records that `other` does not have at the same offset.
    pub(crate) fn without(&self, other: &Self) -> Self {
        let mut rest = self.clone();
        rest.0
            .retain(|offset, record| other.0.get(offset) != Some(record));
        rest
    }

    /// Records an acknowledgement. A retried batch must get its original offsets.
    pub(crate) fn acknowledge(&mut self, base: i64, records: &[Record]) -> Result {
        for (offset, record) in (base..).zip(records) {
            match self.0.iter().find(|(_, known)| *known == record) {
                Some((first, _)) if *first == offset => {}
                Some((first, _)) => {
                    return Err(format!(
                        "{record:?} is stored twice, at {first} and {offset}"
                    ));
                }
                None if offset < self.end() => {
                    let end = self.end();
                    return Err(format!(
                        "{record:?} got offset {offset}, below the end {end}"
                    ));
                }
                None => drop(self.0.insert(offset, *record)),
            }
        }
        Ok(())
    }

    /// The key-value table that a reader builds.
    pub(crate) fn table(&self) -> BTreeMap<u32, u32> {
        let mut table = BTreeMap::new();
        for record in self.0.values() {
            match record.tombstone {
                true => table.remove(&record.key),
                false => table.insert(record.key, record.id),
            };
        }
        table
    }

    /// Checks that `log` has these records once, in order, and no others. A compacted log may lack
    /// records as long as it yields the same table.
    pub(crate) fn check(&self, log: &Log, compacted: bool) -> Result {
        if !log.records.is_sorted_by(|a, b| a.0 < b.0) {
            return Err(format!("offsets are out of order: {:?}", log.records));
        }
        let found = Self::of(log);
        if let Some((offset, record)) = found.without(self).0.first_key_value() {
            let expected = self.0.get(offset);
            return Err(format!(
                "offset {offset} has {record:?}, expected {expected:?}"
            ));
        }
        match self.without(&found).0.first_key_value() {
            Some((offset, record)) if !compacted => Err(format!(
                "acknowledged {record:?} at offset {offset} is missing; the log ends at {}",
                log.end
            )),
            _ if found.table() != self.table() => Err(format!(
                "the key-value table is {:?}, expected {:?}",
                found.table(),
                self.table()
            )),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Key 0 is overwritten, key 1 is deleted.
    fn records() -> [Record; 4] {
        [0, 1, 2, 3].map(|id| Record {
            id,
            key: id % 2,
            tombstone: id == 3,
        })
    }

    fn ledger() -> Ledger {
        Ledger((0..).zip(records()).collect())
    }

    fn accepts(offsets_and_ids: &[(i64, usize)], compacted: bool) -> bool {
        let records = offsets_and_ids.iter().map(|(at, id)| (*at, records()[*id]));
        let log = Log {
            records: records.collect(),
            ..Log::default()
        };
        ledger().check(&log, compacted).is_ok()
    }

    #[test]
    fn lost_duplicated_and_reordered_records_are_rejected() {
        assert!(accepts(&[(0, 0), (1, 1), (2, 2), (3, 3)], false));
        assert!(!accepts(&[(1, 1), (2, 2), (3, 3)], false));
        assert!(!accepts(&[(0, 0), (1, 1), (2, 2), (3, 3), (4, 3)], false));
        assert!(!accepts(&[(0, 1), (1, 0), (2, 2), (3, 3)], false));
        assert!(!accepts(&[(1, 1), (0, 0), (2, 2), (3, 3)], false));
    }

    #[test]
    fn compaction_must_preserve_the_table() {
        assert!(accepts(&[(2, 2), (3, 3)], true));
        assert!(accepts(&[(2, 2)], true));
        assert!(!accepts(&[(1, 1), (2, 2)], true), "a deleted key is back");
        assert!(!accepts(&[(0, 0), (3, 3)], true), "an old value is back");
        assert!(!accepts(&[(3, 3)], true), "a key is lost");
    }

    #[test]
    fn an_acknowledgement_reuses_an_offset_only_for_the_same_record() {
        let new = [Record {
            id: 4,
            ..records()[0]
        }];
        assert!(ledger().acknowledge(2, &records()[2..]).is_ok());
        assert!(ledger().acknowledge(4, &records()[2..]).is_err());
        assert!(ledger().acknowledge(3, &new).is_err());
        assert!(ledger().acknowledge(5, &new).is_ok());
    }
}
