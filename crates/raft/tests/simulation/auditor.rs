//! What was promised to anybody, and whether it is kept. Ids as in docs/development/invariants.md.

use std::collections::BTreeMap;

use tarn_raft::{DirectoryId, Election};
use tarn_types::NodeId;

use crate::disk::{Disk, Entry, Snapshot};

#[derive(Default)]
pub(crate) struct Auditor {
    leaders: BTreeMap<i32, NodeId>,
    votes: BTreeMap<(NodeId, DirectoryId, i32), NodeId>,
    /// What some node ever knew to be committed.
    committed: Vec<Entry>,
    /// Up to where, by the epoch in which it was known.
    committed_ends: BTreeMap<i32, i64>,
    pub(crate) installed: u64,
    pub(crate) cuts: u64,
}

impl Auditor {
    pub(crate) fn committed_end(&self) -> i64 {
        self.committed.len() as i64
    }

    pub(crate) fn elections(&self) -> usize {
        self.leaders.len()
    }

    /// The epoch of a node never falls, and it votes once in each.
    pub(crate) fn persists(&mut self, id: NodeId, disk: &Disk, election: Election) {
        let epoch = election.epoch;
        assert!(
            epoch >= disk.election.epoch,
            "R-4: {id:?} went from epoch {} to {epoch}",
            disk.election.epoch
        );
        if let Some(voted) = election.voted {
            let first = *self
                .votes
                .entry((id, disk.directory, epoch))
                .or_insert(voted);
            assert_eq!(first, voted, "R-1: {id:?} votes twice in epoch {epoch}");
        }
    }

    /// R-1, and leader completeness: whoever leads has the votes of a majority, and holds
    /// everything that was committed in an epoch before its own. An old ballot may be counted
    /// late: its leader can do nothing any more.
    pub(crate) fn leads(&mut self, id: NodeId, epoch: i32, granting: &[NodeId], disk: &Disk) {
        let first = *self.leaders.entry(epoch).or_insert(id);
        assert_eq!(first, id, "R-1: two lead epoch {epoch}");
        for voter in granting {
            let mut votes = self.votes.iter();
            let voted = votes.any(|((from, _, at), to)| from == voter && *at == epoch && *to == id);
            assert!(
                voted,
                "R-1: {id:?} counts a vote of {voter:?} in epoch {epoch}"
            );
        }
        let before = self.committed_ends.range(..epoch);
        let end = before.map(|(_, end)| *end).max().unwrap_or(0);
        if disk.start <= end {
            assert_eq!(
                disk.chain_before(end),
                Some(self.chain_before(end)),
                "R-5: {id:?} leads epoch {epoch} without what is committed below {end}"
            );
        }
    }

    /// what one node commits is what every other one committed.
    pub(crate) fn commits(&mut self, id: NodeId, epoch: i32, offset: i64, entry: Entry) {
        let end = self.committed_ends.entry(epoch).or_default();
        *end = offset.saturating_add(1).max(*end);
        match self.committed.get(offset as usize) {
            Some(known) => assert_eq!(*known, entry, "R-3: offset {offset} at {id:?}"),
            None => {
                assert_eq!(offset, self.committed_end(), "R-3: a gap at {id:?}");
                self.committed.push(entry);
            }
        }
    }

    /// a snapshot holds committed records only, under the epoch of the last of them.
    pub(crate) fn has_snapshot(&self, id: NodeId, snapshot: Snapshot) {
        let end = snapshot.end;
        assert!(
            end.offset <= self.committed_end(),
            "R-6: {id:?} has a snapshot above what is committed: {end:?}"
        );
        assert_eq!(
            snapshot.chain,
            self.chain_before(end.offset),
            "R-3: {id:?} has another snapshot at {end:?}"
        );
        let epoch = self.committed[..end.offset as usize].last();
        let epoch = epoch.map_or(0, |entry| entry.epoch);
        assert_eq!(end.epoch, epoch, "R-6: {id:?} names its snapshot {end:?}");
    }

    fn chain_before(&self, offset: i64) -> u64 {
        let before = self.committed[..offset as usize].last();
        before.map_or(0, |entry| entry.chain)
    }
}
