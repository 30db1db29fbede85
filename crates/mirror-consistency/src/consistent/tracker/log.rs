//! What the tracker knows about one partition: a copied one, or one of `__consumer_offsets`.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};
use tarn_wire::messages::read_mirror_bounds_response::ScannedLog;

use super::{Committed, LogId, Producer};

/// The steps by which a partition joins, in order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Phase {
    /// It has no offset to scan from.
    #[default]
    New,
    /// Markers are collected. The transaction log has not been read to its end since.
    Scanning,
    /// The markers of transactions from this sequence number on are matched. Earlier ones are
    /// still being written.
    Listed {
        since: u64,
    },
    /// The floor is known, and the point is below it.
    CatchingUp,
    Established,
}

impl Phase {
    pub(super) fn is_listed(self) -> bool {
        !matches!(self, Phase::New | Phase::Scanning)
    }
}

/// The transaction that a marker belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Owner {
    Unmatched,
    Transaction(u64),
    Kept,
}

/// An offset of a transaction that is not kept yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PendingOffset {
    pub group: String,
    pub input: LogId,
    pub committed: Committed,
    /// The offset, limited to the input's high watermark.
    pub read_to: i64,
    /// The source had deleted the input below it before this was committed.
    pub deletable_to: i64,
}

/// A transaction without a marker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Open {
    pub records: Range<i64>,
    pub offsets: Vec<PendingOffset>,
    /// Since when this coordinator has known it, and whether that is too long to wait for it.
    #[serde(skip)]
    pub seen_ms: Option<i64>,
    #[serde(skip)]
    pub is_hanging: bool,
    /// The timestamp of its latest batch, which the producer has chosen.
    #[serde(skip)]
    pub written_ms: Option<i64>,
    /// The source's high watermark when it was first found that no coordinator has it.
    #[serde(skip)]
    pub orphaned_at: Option<i64>,
}

/// The end of a transaction in one partition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Marker {
    pub producer: Producer,
    pub offset: i64,
    pub committed: bool,
    pub time_ms: i64,
}

/// A COMMIT marker and what it ends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Commit {
    pub producer: Producer,
    pub marker: i64,
    pub time_ms: i64,
    /// `None` for a repeated marker, or a transaction that wrote nothing here.
    pub records: Option<Range<i64>>,
    pub offsets: Vec<PendingOffset>,
    pub owner: Owner,
}

/// The point of a partition at the time when a gap was found after it. See [`super::gap`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct BeforeGap {
    /// [`Log::cut`], [`Log::stable`] and [`Log::kept_after_cut`] at that time.
    pub cut: i64,
    pub stable: i64,
    pub kept_after_cut: Vec<i64>,
    /// The transactions that can have caused the gap have lower sequence numbers.
    pub caused_below: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Log {
    pub phase: Phase,
    pub before_gap: Option<Box<BeforeGap>>,
    /// The markers of all transactions that were not tracked in this partition are below it.
    pub floor: i64,
    /// Where the next scan begins, and the leader epoch before it.
    pub scanned: i64,
    pub scanned_epoch: i32,
    /// The end of the copy, and whether it has failed over there.
    pub copied: i64,
    pub is_final: bool,
    /// The source's latest high watermark.
    pub observed: i64,
    /// The PrepareCommit record of every marker below it has been read.
    pub horizon: i64,
    /// Group offsets were synced on the assumption that everything below it survives.
    pub released_to: i64,
    pub log_start: i64,
    pub compacted_to: i64,
    /// Its value when the partition was established. An initial copy sets it too high, and markers
    /// after compacted records are noticed as gaps.
    pub compacted_at_start: i64,
    /// The source's log start offset at the last scan, and at the last one before all group offsets
    /// were read.
    pub source_start: i64,
    pub deletable_to: i64,
    pub has_transactions: bool,
    pub open: BTreeMap<i64, Open>,
    /// In log order.
    pub commits: Vec<Commit>,
    /// The oldest marker that should have been matched by now, and since when.
    #[serde(skip)]
    pub ambiguous: Option<(i64, i64)>,
    /// Tracking began again, because the source removed records before they were copied.
    #[serde(skip)]
    pub has_skipped: bool,
}

impl Default for Log {
    fn default() -> Log {
        Log {
            phase: Phase::New,
            before_gap: None,
            floor: i64::MAX,
            scanned: 0,
            scanned_epoch: -1,
            copied: 0,
            is_final: false,
            observed: 0,
            horizon: 0,
            released_to: 0,
            log_start: 0,
            compacted_to: 0,
            compacted_at_start: 0,
            source_start: 0,
            deletable_to: 0,
            has_transactions: false,
            open: BTreeMap::new(),
            commits: Vec::new(),
            ambiguous: None,
            has_skipped: false,
        }
    }
}

impl Log {
    pub(super) fn rejoined(&self) -> Log {
        Log {
            has_transactions: self.has_transactions,
            ..Log::default()
        }
    }

    pub(super) fn add_open(&mut self, producer_id: i64, records: Range<i64>) -> &mut Open {
        let open = self.open.entry(producer_id).or_insert(Open {
            records: records.clone(),
            offsets: Vec::new(),
            seen_ms: None,
            is_hanging: false,
            written_ms: None,
            orphaned_at: None,
        });
        open.records.end = records.end;
        open
    }

    pub(super) fn end(&mut self, marker: Marker) {
        let open = self.open.remove(&marker.producer.id);
        let (records, offsets) = open.map(|it| (it.records, it.offsets)).unzip();
        if marker.committed {
            self.commits.push(Commit {
                producer: marker.producer,
                marker: marker.offset,
                time_ms: marker.time_ms,
                records,
                offsets: offsets.unwrap_or_default(),
                owner: Owner::Unmatched,
            });
        }
    }

    pub(super) fn add_scan(&mut self, scan: &ScannedLog) {
        for it in &scan.transactions {
            if it.first_offset >= 0 {
                self.add_open(it.producer_id, it.first_offset..it.last_offset + 1);
            }
            if it.marker_offset >= 0 {
                self.end(Marker {
                    producer: Producer {
                        id: it.producer_id,
                        epoch: it.producer_epoch,
                    },
                    offset: it.marker_offset,
                    committed: it.committed,
                    time_ms: it.timestamp_ms,
                });
            }
        }
        for oldest in &scan.oldest_open {
            if let Some(open) = self.open.get_mut(&oldest.producer_id) {
                open.written_ms = Some(oldest.last_timestamp_ms).filter(|ms| *ms >= 0);
            }
        }
        self.has_transactions |= !scan.transactions.is_empty();
        (self.scanned, self.scanned_epoch) = (scan.next_offset, scan.leader_epoch);
        // The high watermark of a new leader is too low for a moment.
        self.copied = self.copied.max(scan.end_offset);
        self.is_final = scan.is_final;
        (self.log_start, self.compacted_to) = (scan.log_start_offset, scan.compacted_to);
        self.source_start = self.source_start.max(scan.source_log_start_offset);
    }

    pub(super) fn has_point(&self) -> bool {
        self.phase == Phase::Established || self.before_gap.is_some()
    }

    /// [`Log::stable`] of the point.
    pub(super) fn point_stable(&self) -> i64 {
        (self.before_gap.as_ref()).map_or_else(|| self.stable(), |it| it.stable)
    }

    /// The producers of kept transactions whose marker is at or after the cut.
    pub(super) fn kept_after_cut(&self) -> Vec<i64> {
        let (cut, commits) = (self.cut(), self.commits.iter());
        let kept = commits.filter(|it| it.owner == Owner::Kept && it.records.is_some());
        let after = kept.filter(|it| it.marker >= cut);
        after.map(|it| it.producer.id).collect()
    }

    /// Whether records that a failover would truncate may have replaced older ones.
    pub(super) fn is_compacted_beyond_point(&self) -> bool {
        let mut unkept = self.unkept().flat_map(|it| &it.records);
        self.compacted_to > self.compacted_at_start
            && match &self.before_gap {
                Some(point) => point.stable < self.compacted_to,
                None => unkept.any(|it| it.start < self.compacted_to),
            }
    }

    /// Whether it has failed over and is scanned to its end.
    pub(super) fn is_drained(&self) -> bool {
        self.is_final && self.scanned >= self.copied
    }

    /// Whether another round would change what is known, or lift its hold.
    pub(super) fn is_behind(&self) -> bool {
        let is_unscanned = self.scanned < self.copied && self.copied != i64::MAX;
        let is_held = self.has_transactions && self.deletable_to < self.source_start;
        is_unscanned || is_held || !self.commits.is_empty()
    }

    /// Whether it has a point, has never had a transaction, and has nothing left to process.
    pub(super) fn is_quiet(&self) -> bool {
        let is_established =
            self.phase == Phase::Established && self.floor != i64::MAX && self.before_gap.is_none();
        let is_plain = !self.has_transactions && self.open.is_empty() && self.commits.is_empty();
        is_established && is_plain && !self.is_behind() && self.deletable_to == self.source_start
    }

    /// The end of what is both copied and scanned.
    pub(super) fn known_end(&self) -> i64 {
        self.scanned.min(self.copied)
    }

    /// The commits that are not kept and have records here.
    pub(super) fn unkept(&self) -> impl Iterator<Item = &Commit> + Clone {
        let commits = self.commits.iter();
        commits.filter(|it| it.owner != Owner::Kept && it.records.is_some())
    }

    /// Where a consistent failover would look for the first marker to truncate.
    pub(super) fn cut(&self) -> i64 {
        let first = self.unkept().next();
        first.map_or(self.known_end(), |it| it.marker)
    }

    /// The first offset of an open transaction that is not hanging, or the known end.
    pub(super) fn first_open(&self) -> i64 {
        let open = self.open.values().filter(|it| !it.is_hanging);
        let firsts = open.map(|it| it.records.start);
        firsts.fold(self.known_end(), i64::min)
    }

    /// Every record below it is plain, aborted or kept.
    pub(super) fn stable(&self) -> i64 {
        let firsts = self.unkept().flat_map(|it| &it.records).map(|it| it.start);
        firsts.fold(self.first_open(), i64::min)
    }

    pub(super) fn pending_offsets(&self) -> impl Iterator<Item = &PendingOffset> {
        let open = self.open.values().flat_map(|it| &it.offsets);
        open.chain(self.commits.iter().flat_map(|it| &it.offsets))
    }

    pub(super) fn pending_offsets_mut(&mut self) -> impl Iterator<Item = &mut PendingOffset> {
        let open = self.open.values_mut().flat_map(|it| &mut it.offsets);
        open.chain(self.commits.iter_mut().flat_map(|it| &mut it.offsets))
    }

    pub(super) fn first_unmatched(&self) -> Option<&Commit> {
        self.commits.iter().find(|it| it.owner == Owner::Unmatched)
    }

    /// For how long the same marker has been unmatched although its transaction has been read.
    pub(super) fn ambiguous_for(&mut self, now_ms: i64) -> i64 {
        let marker = self
            .first_unmatched()
            .map(|it| it.marker)
            .filter(|it| *it < self.horizon);
        if self.ambiguous.map(|it| it.0) != marker {
            self.ambiguous = marker.map(|marker| (marker, now_ms));
        }
        self.ambiguous.map_or(0, |(_, since_ms)| now_ms - since_ms)
    }
}
