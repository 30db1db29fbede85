//! The latest commit of each transactional id that no failover can undo.
//!
//! A job that is stopped may wait for days, so the table is bounded by count and not by age. Its
//! older part changes rarely and is stored in a record of its own.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

use serde::{Deserialize, Serialize};
use tarn_mirror_model::config::applications::flink_subtask;

use super::Producer;

/// The ids that are remembered.
pub(super) const IDS_MAX: usize = 20_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeptCommit {
    /// As in its EndTxn request.
    pub(super) producer: Producer,
    pub(super) has_own_epoch: bool,
    /// False if another transaction has the same producer epoch, so that EndTxn can mean either.
    pub(super) is_repeatable: bool,
    /// `None` if the source has compacted the record that lists them.
    pub(super) topics: Option<Vec<u32>>,
    pub(super) time_ms: i64,
}

pub(crate) type Commits = BTreeMap<String, KeptCommit>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CommitTable {
    /// Identifies the record of `older`, once there is one.
    pub generation: Option<i64>,
    #[serde(skip)]
    pub older: Commits,
    /// Takes precedence over `older`.
    recent: Commits,
}

/// Keeps the newest entries of each Flink subtask. A job that uses a new id for every checkpoint
/// therefore does not displace one that is stopped.
pub(super) fn trim<T>(entries: &mut BTreeMap<String, T>, len_max: usize, time_ms: fn(&T) -> i64) {
    if entries.len() <= len_max {
        return;
    }
    let mut all = Vec::from_iter(std::mem::take(entries));
    all.sort_by_key(|(_, entry)| Reverse(time_ms(entry)));
    let mut counts = HashMap::<String, usize>::new();
    let mut ranked = Vec::from_iter(all.into_iter().map(|(id, entry)| {
        let subtask = flink_subtask(&id).map_or(id.as_str(), |it| it.0);
        let count = counts.entry(subtask.to_owned()).or_default();
        *count += 1;
        (*count, id, entry)
    }));
    ranked.sort_by_key(|it| it.0);
    entries.extend(ranked.into_iter().take(len_max).map(|it| (it.1, it.2)));
}

impl CommitTable {
    pub(super) fn get(&self, id: &str) -> Option<&KeptCommit> {
        self.recent.get(id).or_else(|| self.older.get(id))
    }

    pub(super) fn insert(&mut self, id: &str, commit: KeptCommit) {
        let is_same = |known: &KeptCommit| {
            known.producer == commit.producer && (!known.is_repeatable || commit.is_repeatable)
        };
        if !self.get(id).is_some_and(is_same) {
            self.recent.insert(id.to_owned(), commit);
        }
        if self.recent.len() > IDS_MAX + IDS_MAX / 4 {
            trim(&mut self.recent, IDS_MAX, |commit| commit.time_ms);
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&String, &KeptCommit)> {
        let older = self.older.iter();
        older
            .filter(|(id, _)| !self.recent.contains_key(*id))
            .chain(&self.recent)
    }

    /// The entries that every checkpoint contains.
    pub(crate) fn recent_len(&self) -> usize {
        self.recent.len()
    }

    /// The whole table, to be stored as its older part.
    pub(crate) fn merged(&self) -> Commits {
        let mut all = self.older.clone();
        all.extend(self.recent.clone());
        trim(&mut all, IDS_MAX, |commit| commit.time_ms);
        all
    }

    /// The result of [`CommitTable::merged`] has been stored, and nothing was inserted since.
    pub(crate) fn set_stored(&mut self, generation: i64, older: Commits) {
        (self.generation, self.older) = (Some(generation), older);
        self.recent.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_job_does_not_displace_a_stopped_one() {
        let commit = |id: i64| KeptCommit {
            producer: Producer { id, epoch: 0 },
            has_own_epoch: false,
            is_repeatable: true,
            topics: None,
            time_ms: id,
        };
        let mut table = CommitTable::default();
        table.insert("stopped-0-9", commit(0));
        let last = 3 * IDS_MAX as i64;
        (1..=last).for_each(|number| table.insert(&format!("busy-0-{number}"), commit(number)));
        let all = table.merged();
        assert_eq!(all.len(), IDS_MAX);
        assert!(all.contains_key("stopped-0-9") && all.contains_key(&format!("busy-0-{last}")));
    }
}
