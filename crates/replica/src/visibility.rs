//! How far readers may see of a mirrored log, as a pure function.
//!
//! The high watermark is what all in-sync replicas have (`in_sync.rs`), and never beyond the *epoch
//! gate*: a batch that was mirrored with a leader epoch above the one this partition has published
//! stays invisible until the image shows a higher epoch. A consumer that commits such a batch's
//! epoch would otherwise wait for metadata that nobody gives it.

use tarn_log::EpochEntry;
use tarn_types::LeaderEpoch;

/// The offset of the first batch whose leader epoch is above `published_epoch`, if there is one.
/// `epochs` is the log's own chain, ascending.
pub(crate) fn epoch_gate(epochs: &[EpochEntry], published_epoch: LeaderEpoch) -> Option<i64> {
    let first_above = epochs.partition_point(|entry| entry.epoch <= published_epoch);
    epochs.get(first_above).map(|entry| entry.start_offset)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_gate_is_the_start_of_the_first_unpublished_epoch() {
        let chain = [(0, 0), (3, 10), (7, 25)].map(|(epoch, start_offset)| EpochEntry {
            epoch: LeaderEpoch(epoch),
            start_offset,
        });
        let gate = |published| epoch_gate(&chain, LeaderEpoch(published));
        assert_eq!(gate(7), None);
        assert_eq!(gate(6), Some(25));
        assert_eq!(gate(0), Some(10));
        assert_eq!(gate(-1), Some(0));
        assert_eq!(epoch_gate(&[], LeaderEpoch::NONE), None);
    }
}
