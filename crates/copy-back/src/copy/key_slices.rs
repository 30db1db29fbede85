//! An entry for each key of a log, in bounded memory. Pure.
//!
//! Only hashes are kept. If a log has too many keys, they are divided into slices by their hash,
//! and each slice takes one pass over the log.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::num::NonZeroU64;

use tarn_records::Record;

/// About 50 MB.
pub(crate) const KEYS_MAX: usize = 900_000;

/// The latest record of a key in one log.
#[derive(Clone, Copy)]
pub(crate) struct Latest {
    /// -1 if the log has none.
    pub(crate) offset: i64,
    /// `None` for a tombstone too.
    pub(crate) value: Option<NonZeroU64>,
}

impl Default for Latest {
    fn default() -> Latest {
        Latest {
            offset: -1,
            value: None,
        }
    }
}

/// The keys whose hash leaves this remainder.
#[derive(Clone, Copy)]
struct Slice {
    remainder: u64,
    modulus: u64,
}

impl Slice {
    fn contains(self, hash: [u64; 2]) -> bool {
        hash[0] % self.modulus == self.remainder
    }
}

pub(crate) struct KeySlices<E> {
    hashers: [RandomState; 2],
    keys_max: usize,
    /// The last one is that of the current pass.
    slices: Vec<Slice>,
    entries: HashMap<[u64; 2], E>,
}

impl<E: Default> KeySlices<E> {
    pub(crate) fn new(keys_max: usize) -> KeySlices<E> {
        let all = Slice {
            remainder: 0,
            modulus: 1,
        };
        KeySlices {
            hashers: [RandomState::new(), RandomState::new()],
            keys_max,
            slices: vec![all],
            entries: HashMap::new(),
        }
    }

    pub(crate) fn needs_pass(&self) -> bool {
        !self.slices.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// `None` unless the record has a key of the current pass.
    fn hash(&self, record: &Record) -> Option<[u64; 2]> {
        let key = record.key.as_deref()?;
        let hash = self.hashers.each_ref().map(|hasher| hasher.hash_one(key));
        self.slices.last()?.contains(hash).then_some(hash)
    }

    pub(crate) fn get(&self, record: &Record) -> Option<&E> {
        self.entries.get(&self.hash(record)?)
    }

    /// Changes the entry of the record's key, if that belongs to the current pass.
    pub(crate) fn update(&mut self, record: &Record, change: impl FnOnce(&mut E, Latest)) {
        let Some(hash) = self.hash(record) else {
            return;
        };
        let hash_value = |value: &[u8]| NonZeroU64::MIN | self.hashers[0].hash_one(value);
        let latest = Latest {
            offset: record.offset,
            value: record.value.as_deref().map(hash_value),
        };
        change(self.entries.entry(hash).or_default(), latest);
        if self.len() > self.keys_max {
            self.split();
        }
    }

    /// Leaves half of the current slice to a later pass.
    fn split(&mut self) {
        let Some(whole) = self.slices.pop() else {
            return;
        };
        let modulus = whole.modulus * 2;
        let kept = Slice { modulus, ..whole };
        let remainder = whole.remainder + whole.modulus;
        self.slices.extend([Slice { remainder, modulus }, kept]);
        self.entries.retain(|hash, _| kept.contains(*hash));
    }

    /// Ends the pass, and returns its entries.
    pub(crate) fn end_pass(&mut self) -> impl Iterator<Item = E> {
        self.slices.pop();
        self.entries.drain().map(|(_, entry)| entry)
    }
}
