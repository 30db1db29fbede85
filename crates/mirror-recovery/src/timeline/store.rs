//! The records of `__mirror_timeline`: for each mirror, a ring of minutes and a ring of hours.
//!
//! A period replaces the one at its position, so a ring is bounded without deletions, and a wrong
//! clock destroys no more time than it runs for.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use tarn_coordinator::{CoordinatorRecord, LoadedRecord, ReplayError, Shard};
use tarn_mirror_consistency::topics::{decode, encode};
use tarn_mirror_control::error::MirrorError;
use tarn_mirror_model::timeline::{
    DAY_MS, HOUR_MS, MINUTE_MS, Period, RANGE_MS_MAX, RETENTION_MS, SAMPLE_MS, Sample,
    StoredPeriod, step_start,
};
use tarn_types::TimeMs;
use tarn_wire::Str;
use tarn_wire::messages::read_mirror_timeline_response::StoredMirrorPeriod;
use tarn_wire::messages::{MirrorPeriodKey, ReadMirrorTimelineRequest, ReadMirrorTimelineResponse};

/// A read does not report a sample as missing while it may still be on its way.
const SAMPLE_WAIT_MS: i64 = 5_000;

/// The length of a ring's periods, and the time that it holds. Positions depend on both.
#[derive(Clone, Copy)]
struct Ring {
    step_ms: i64,
    span_ms: i64,
}

const MINUTES: Ring = Ring {
    step_ms: MINUTE_MS,
    span_ms: DAY_MS + HOUR_MS,
};
const HOURS: Ring = Ring {
    step_ms: HOUR_MS,
    span_ms: RETENTION_MS + DAY_MS,
};

impl Ring {
    fn slot(self, time_ms: i64) -> Slot {
        Slot {
            step_ms: self.step_ms,
            position: time_ms.rem_euclid(self.span_ms) / self.step_ms,
        }
    }

    /// The start of the oldest period that has not expired.
    fn oldest_ms(self, now_ms: i64) -> i64 {
        step_start(TimeMs(now_ms), self.step_ms) + self.step_ms - self.span_ms
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Slot {
    step_ms: i64,
    position: i64,
}

impl Slot {
    fn key(self, mirror: &Str) -> Result<Bytes, MirrorError> {
        encode(&MirrorPeriodKey {
            mirror_name: mirror.clone(),
            step_ms: self.step_ms,
            position: self.position,
            ..Default::default()
        })
    }
}

/// A mirror, as distinct from an earlier one with the same name.
#[derive(Clone)]
pub(super) struct Identity {
    pub(super) name: Str,
    pub(super) created_ms: Option<i64>,
}

/// The periods of all mirrors, with the samples that have not been written yet.
#[derive(Default)]
pub(super) struct Periods {
    mirrors: BTreeMap<Str, BTreeMap<Slot, StoredPeriod>>,
    unwritten: BTreeSet<(Str, Slot)>,
    written_minute: i64,
}

impl Shard for Periods {
    fn replay(&mut self, record: LoadedRecord) -> Result<(), ReplayError> {
        let corrupt = || ReplayError("a period of a mirror's timeline is corrupt".into());
        let key: MirrorPeriodKey = decode(&record.key).ok_or_else(corrupt)?;
        let slot = Slot {
            step_ms: key.step_ms,
            position: key.position,
        };
        if let Some(value) = record.value {
            let stored = StoredPeriod::decode(value, key.step_ms).ok_or_else(corrupt)?;
            let slots = self.mirrors.entry(key.mirror_name.detach()).or_default();
            slots.insert(slot, stored);
        } else if let Some(slots) = self.mirrors.get_mut(&key.mirror_name) {
            slots.remove(&slot);
            if slots.is_empty() {
                self.mirrors.remove(&key.mirror_name);
            }
        }
        Ok(())
    }
}

impl Periods {
    /// Adds a round of samples, and returns the records to write. There are some once a minute,
    /// and at once during an outage, so that a crash cannot hide it.
    pub(super) fn add(
        &mut self,
        samples: &[(Identity, Sample)],
    ) -> Result<Vec<CoordinatorRecord>, MirrorError> {
        // The last mirror may have been deleted.
        let mut is_due = samples.is_empty();
        for (mirror, sample) in samples {
            let slots = self.mirrors.entry(mirror.name.clone()).or_default();
            for ring in [MINUTES, HOURS] {
                let start_ms = step_start(TimeMs(sample.time_ms - SAMPLE_MS), ring.step_ms);
                let empty = || StoredPeriod {
                    created_ms: mirror.created_ms,
                    period: Period::new(start_ms),
                };
                let slot = ring.slot(start_ms);
                let stored = slots.entry(slot).or_insert_with(empty);
                if stored.created_ms != mirror.created_ms || stored.period.start_ms != start_ms {
                    *stored = empty();
                }
                stored.period.add(sample);
                let outage = stored.period.outage.as_ref();
                is_due |= outage.is_some_and(|outage| outage.end >= sample.time_ms);
                self.unwritten.insert((mirror.name.clone(), slot));
            }
            let minute = sample.time_ms / MINUTE_MS;
            is_due |= minute != self.written_minute;
            self.written_minute = minute;
        }
        let mut records = Vec::new();
        while is_due && let Some((mirror, slot)) = self.unwritten.pop_first() {
            if let Some(stored) = self.mirrors.get(&mirror).and_then(|slots| slots.get(&slot)) {
                records.push(CoordinatorRecord {
                    key: slot.key(&mirror)?,
                    value: Some(encode(&stored.to_wire())?),
                });
            }
        }
        Ok(records)
    }

    /// The tombstones of one deleted mirror whose periods have all expired.
    pub(super) fn expire(
        &self,
        now_ms: i64,
        exists: impl Fn(&str) -> bool,
    ) -> Result<Vec<CoordinatorRecord>, MirrorError> {
        let has_expired = |stored: &StoredPeriod| stored.period.start_ms < HOURS.oldest_ms(now_ms);
        let mut tombstones = Vec::new();
        for (mirror, slots) in &self.mirrors {
            if !exists(mirror) && slots.values().all(has_expired) {
                for slot in slots.keys() {
                    let key = slot.key(mirror)?;
                    tombstones.push(CoordinatorRecord { key, value: None });
                }
                break;
            }
        }
        Ok(tombstones)
    }

    /// The mirror with this name that was sampled last.
    pub(super) fn last_named(&self, name: &Str) -> Option<Identity> {
        let periods = self.mirrors.get(name)?.values();
        let last = periods.max_by_key(|stored| stored.period.sampled_until_ms)?;
        Some(Identity {
            name: name.clone(),
            created_ms: last.created_ms,
        })
    }

    fn period(&self, mirror: &Identity, ring: Ring, start_ms: i64) -> Option<&StoredPeriod> {
        let stored = self.mirrors.get(&mirror.name)?.get(&ring.slot(start_ms))?;
        let is_same = stored.created_ms == mirror.created_ms && stored.period.start_ms == start_ms;
        is_same.then_some(stored)
    }

    /// The requested periods, from the finest ring that reaches back far enough.
    pub(super) fn read(
        &self,
        mirror: &Identity,
        request: &ReadMirrorTimelineRequest,
        now_ms: i64,
    ) -> Result<ReadMirrorTimelineResponse, MirrorError> {
        // A creation time in the future came from a wrong clock.
        let created_ms = mirror.created_ms.filter(|ms| *ms <= now_ms + MINUTE_MS);
        let first_ms = step_start(TimeMs(created_ms.unwrap_or(0)), SAMPLE_MS);
        let wanted = requested_time(request, now_ms)?;
        let wanted = wanted.start.max(first_ms).min(wanted.end)..wanted.end;
        let ring = if wanted.start >= MINUTES.oldest_ms(now_ms) {
            MINUTES
        } else {
            HOURS
        };
        let start_ms = step_start(TimeMs(wanted.start), ring.step_ms);
        let end_ms = step_start(TimeMs(wanted.end + ring.step_ms - 1), ring.step_ms);
        let mut response = ReadMirrorTimelineResponse {
            now_ms,
            created_ms: created_ms.unwrap_or(-1),
            since_ms: start_ms.max(first_ms),
            until_ms: end_ms.min(step_start(TimeMs(now_ms - SAMPLE_WAIT_MS), SAMPLE_MS)),
            step_ms: ring.step_ms,
            ..Default::default()
        };
        let retained = start_ms.max(ring.oldest_ms(now_ms))..end_ms;
        for start_ms in retained.step_by(ring.step_ms as usize) {
            if let Some(stored) = self.period(mirror, ring, start_ms) {
                // Clocks differ, and the reported time must contain every sample that counts.
                let sampled_until_ms = stored.period.sampled_until_ms;
                let sampled_since_ms = sampled_until_ms - stored.period.known_ms();
                response.since_ms = response.since_ms.min(sampled_since_ms);
                response.until_ms = response.until_ms.max(sampled_until_ms);
                response.periods.push(StoredMirrorPeriod {
                    value: encode(&stored.to_wire())?,
                    ..Default::default()
                });
            }
        }
        response.until_ms = response.until_ms.max(response.since_ms);
        Ok(response)
    }
}

fn requested_time(
    request: &ReadMirrorTimelineRequest,
    now_ms: i64,
) -> Result<Range<i64>, MirrorError> {
    let until_ms = match request.until_ms {
        ..0 => now_ms,
        until_ms => until_ms.min(now_ms),
    };
    let since_ms = match request.since_ms {
        ..0 => until_ms.saturating_sub(request.range_ms),
        since_ms => since_ms,
    };
    if since_ms >= until_ms || until_ms.saturating_sub(since_ms) > RANGE_MS_MAX {
        return Err(MirrorError::InvalidRequest(format!(
            "the period must begin in the past and before its end, and last at most {} days",
            RANGE_MS_MAX / DAY_MS
        )));
    }
    Ok(since_ms.max(0)..until_ms)
}
