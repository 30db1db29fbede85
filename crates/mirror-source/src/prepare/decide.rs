//! How much of a local log must go before it can be mirrored on top of. Pure: what is known goes
//! in, the decision comes out.
//!
//! Rules, in order of weight: an absence never cuts; what this mirror wrote may be cut to what a
//! later leader of the source has; what anybody else wrote is given up only with consent;
//! everything is given up only when the source has records to replace it, or with consent.

use std::ops::Range;

use tarn_mirror_model::partition::PrepareReason;
use tarn_types::LeaderEpoch;

use crate::chain::{ChainMatch, EpochChain};
use crate::seam::Shortfall;
use crate::source::lookup::Lookup;

/// The local log and what is on record about it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LocalLog {
    /// Why the partition is prepared.
    pub reason: PrepareReason,
    /// First offset.
    pub log_start: i64,
    /// Epochs and log end.
    pub chain: EpochChain,
    /// This mirror mirrored this topic id before.
    pub written_by_this_mirror: bool,
    /// Log end when this mirror last stopped here, before our own markers.
    pub last_mirror_offset: Option<i64>,
    /// The operator's consent to lose local records (`mirror.allow.full.truncation`).
    pub consent: bool,
}

impl LocalLog {
    /// The part that this mirror copied. The epochs of later records are this cluster's, and
    /// cannot be compared with the source's.
    pub(crate) fn copied(&self) -> Option<EpochChain> {
        let end = shared_at_most(self, &Lookup::NoRecord)?;
        let has_copy = self.written_by_this_mirror && end > self.log_start;
        has_copy.then(|| self.chain.cut_at(end))
    }
}

/// The source's leader compared with the epoch of the last copied batch. Every election raises the
/// epoch, so only a later leader is evidence that the source has given up copied records (M-21).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    /// It was elected later, or no copied record is in question.
    Later,
    /// Nothing shows an election after this epoch.
    NotLater(LeaderEpoch),
    /// It is below this epoch.
    Earlier(LeaderEpoch),
}

/// What was found out beyond the local log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Evidence {
    /// Result of the epoch walk over the chain cut at [`shared_at_most`].
    pub matched: ChainMatch,
    /// The leader that the walk asked.
    pub standing: Standing,
    /// Log end at the source.
    pub source_end: Option<i64>,
    /// Behind [`shared_at_most`] our log holds nothing but control records (our own stop markers).
    pub only_markers_behind: bool,
    /// The last batch of our log is the very same at the source; `None` = not compared.
    pub tail_is_same: Option<bool>,
    /// Topic ids on both sides prove that it is the same topic.
    pub is_same_topic: bool,
}

/// What to do with the local log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    /// It is a prefix of the source's log.
    NoTruncation,
    /// Cut from this offset on.
    TruncateTo {
        /// First offset that goes.
        offset: i64,
        /// For the log and for describe.
        reason: String,
    },
    /// Everything goes; the consent that needs is there.
    DiscardAll {
        /// For the log and for describe.
        reason: String,
    },
    /// Not without the operator.
    Refuse(String),
    /// Ask again later.
    RetryLater(String),
}

/// The offset above which our log cannot be shared with the source, whatever epochs say. `None` =
/// the look-up has no answer yet.
pub(crate) fn shared_at_most(local: &LocalLog, lookup: &Lookup) -> Option<i64> {
    let end = local.chain.end();
    if local.reason == PrepareReason::Divergence {
        return Some(end);
    }
    match lookup {
        Lookup::Unknown(_) => None,
        Lookup::Epoch(epoch) => Some(
            local
                .chain
                .end_of(LeaderEpoch(*epoch))
                .unwrap_or(local.log_start),
        ),
        Lookup::NoRecord if local.written_by_this_mirror => Some(
            local
                .last_mirror_offset
                .unwrap_or(end)
                .clamp(local.log_start, end),
        ),
        Lookup::NoRecord => Some(end),
    }
}

/// The decision. See the module text for the rules.
pub(crate) fn decide(local: &LocalLog, lookup: &Lookup, evidence: &Evidence) -> Decision {
    let (start, end) = (local.log_start, local.chain.end());
    if start >= end {
        return Decision::NoTruncation;
    }
    let Some(bound) = shared_at_most(local, lookup) else {
        let Lookup::Unknown(why) = lookup else {
            return Decision::RetryLater(String::new());
        };
        return Decision::RetryLater(why.clone());
    };
    let matched = match (evidence.matched, evidence.standing) {
        // All of our epochs are above the source's.
        (ChainMatch::Nothing, Standing::Earlier(_)) if evidence.is_same_topic => {
            ChainMatch::UpTo(start)
        }
        (matched, _) => matched,
    };
    let shared = match matched {
        ChainMatch::UpTo(offset) => bound.min(offset),
        ChainMatch::Nothing | ChainMatch::NotAskable => bound,
    };
    let is_unknown = local.reason == PrepareReason::Start
        && *lookup == Lookup::NoRecord
        && !local.written_by_this_mirror;
    if is_unknown {
        return decide_unknown(local, evidence, shared);
    }
    if local.reason == PrepareReason::Divergence && !matches!(matched, ChainMatch::UpTo(_)) {
        return Decision::Refuse(format!(
            "the log diverged from the source, but the source cannot report at which offset (no \
             leader epochs); offsets {start} to {} are unchanged: compare both logs, then fail \
             over the topic (--remove) and add it again",
            end - 1
        ));
    }
    if shared >= end {
        return Decision::NoTruncation;
    }
    decide_truncation(local, lookup, evidence, shared..bound)
}

/// `differing` = what the logs do not share of what was mirrored. The rest of the log goes too.
fn decide_truncation(
    local: &LocalLog,
    lookup: &Lookup,
    evidence: &Evidence,
    differing: Range<i64>,
) -> Decision {
    let (start, end) = (local.log_start, local.chain.end());
    let (shared, bound) = (differing.start, differing.end);
    if let Standing::NotLater(epoch) | Standing::Earlier(epoch) = evidence.standing
        && shared < bound
        && !local.consent
    {
        return Decision::Refuse(format!(
            "the source lacks offsets {shared} to {}, which were copied up to leader epoch \
             {epoch}, and has no later epoch: it was restored or has lost data. Nothing was \
             truncated. To keep the records, fail over the topic. To follow the source, set \
             mirror.allow.full.truncation=true on the mirror and resume the topic",
            bound - 1
        ));
    }
    let own_records_go =
        *lookup == Lookup::NoRecord && bound < end && !evidence.only_markers_behind;
    if local.reason == PrepareReason::Start && own_records_go && !local.consent {
        return Decision::Refuse(needs_consent(&format!(
            "offsets {bound} to {} were written to this cluster after mirroring stopped and would \
             be lost",
            end - 1
        )));
    }
    let reason = cut_reason(local, lookup, shared..bound);
    if shared > start {
        return Decision::TruncateTo {
            offset: shared,
            reason,
        };
    }
    let replaced = evidence
        .source_end
        .is_some_and(|source_end| source_end >= end);
    // Without topic ids a log that shares nothing with ours may be that of a topic made anew.
    let is_ours = local.written_by_this_mirror && evidence.is_same_topic;
    if local.consent || (is_ours && replaced) {
        return Decision::DiscardAll { reason };
    }
    Decision::Refuse(needs_consent(&format!(
        "the whole destination log, offsets {start} to {}, would be lost: {reason}",
        end - 1
    )))
}

/// What the standby lacks after a truncation to `offset`. What a source did not copy before it took
/// over from this cluster is the loss of that failover, and is not counted again.
pub(crate) fn shortfall(
    local: &LocalLog,
    lookup: &Lookup,
    evidence: &Evidence,
    offset: i64,
) -> Option<Shortfall> {
    if *lookup != Lookup::NoRecord || !local.written_by_this_mirror {
        return None;
    }
    let has_local_writes = !evidence.only_markers_behind;
    let end = match has_local_writes {
        true => local.chain.end(),
        false => local.copied()?.end(),
    };
    let offsets = offset.max(local.log_start)..end;
    (!offsets.is_empty()).then_some(Shortfall {
        offsets,
        gap_offsets: 0,
        has_local_writes,
        source_end: evidence.source_end?,
    })
}

/// A prefix of the local log that the source has too, as its last batch proves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CommonPrefix {
    pub end: i64,
    /// Behind it our log holds nothing but control records.
    pub only_markers_behind: bool,
}

/// The decision when the content shows more in common than the record does. Records go without
/// consent only where the source has taken the topic over from here.
pub(crate) fn by_content(local: &LocalLog, lookup: &Lookup, common: CommonPrefix) -> Decision {
    let (offset, end) = (common.end, local.chain.end());
    if offset >= end {
        return Decision::NoTruncation;
    }
    if local.consent || common.only_markers_behind || matches!(lookup, Lookup::Epoch(_)) {
        let reason = cut_reason(local, lookup, offset..end);
        return Decision::TruncateTo { offset, reason };
    }
    Decision::Refuse(needs_consent(&format!(
        "the source does not have offsets {offset} to {}, which would be truncated (and saved; \
         see tarn mirror truncated)",
        end - 1
    )))
}

/// A log of unknown origin: only identical content makes it ours.
fn decide_unknown(local: &LocalLog, evidence: &Evidence, shared: i64) -> Decision {
    let (start, end) = (local.log_start, local.chain.end());
    let is_prefix = matches!(evidence.matched, ChainMatch::UpTo(_)) && shared >= end;
    if is_prefix && evidence.tail_is_same == Some(true) {
        return Decision::NoTruncation;
    }
    let what = "the destination log was not written by this mirror and is not known to be a \
        prefix of the source log";
    if local.consent {
        return Decision::DiscardAll {
            reason: what.to_string(),
        };
    }
    Decision::Refuse(needs_consent(&format!(
        "{what}; offsets {start} to {} would be lost",
        end - 1
    )))
}

/// `differing` = what the logs do not share of what was mirrored.
fn cut_reason(local: &LocalLog, lookup: &Lookup, differing: Range<i64>) -> String {
    let (end, bound) = (local.chain.end(), differing.end);
    if !differing.is_empty() {
        let from = differing.start;
        return format!(
            "the log diverged from the source at offset {from} (the destination log ended at \
             {end})"
        );
    }
    match lookup {
        Lookup::Epoch(epoch) => format!(
            "the source mirrored from this cluster up to leader epoch {epoch}, which ends at \
             offset {bound}"
        ),
        _ => format!(
            "mirroring stopped at offset {bound}; later records were written to this cluster"
        ),
    }
}

fn needs_consent(what: &str) -> String {
    format!(
        "{what}; set mirror.allow.full.truncation=true on the mirror to accept this, or leave the \
         topic out of the mirror"
    )
}

#[cfg(test)]
#[path = "decide_tests.rs"]
mod tests;
