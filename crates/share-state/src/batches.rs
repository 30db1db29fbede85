//! Ranges of offsets with the same delivery state, and how overlapping ranges are merged.

use std::collections::BinaryHeap;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Batch {
    pub(crate) first: i64,
    pub(crate) last: i64,
    pub(crate) count: i16,
    pub(crate) state: i8,
}

impl Batch {
    pub(crate) fn is_valid(&self) -> bool {
        0 <= self.first && self.first <= self.last && self.last < i64::MAX
    }
}

/// Converts state batches of any of the schemas, which all have the same fields.
macro_rules! from_wire {
    ($batches:expr) => {
        Vec::from_iter($batches.iter().map(|it| $crate::batches::Batch {
            first: it.first_offset,
            last: it.last_offset,
            count: it.delivery_count,
            state: it.delivery_state,
        }))
    };
}

/// Converts to the state batches of the schema in `$module`.
macro_rules! to_wire {
    ($module:ident, $batches:expr) => {
        Vec::from_iter(
            $batches
                .iter()
                .map(|it| tarn_wire::messages::$module::StateBatch {
                    first_offset: it.first,
                    last_offset: it.last,
                    delivery_count: it.count,
                    delivery_state: it.state,
                    ..Default::default()
                }),
        )
    };
}

pub(crate) use {from_wire, to_wire};

/// The shortest sorted list that covers the offsets of `batches` from `start_offset` on. Where
/// batches overlap, the higher delivery count wins, and then the higher state. So the order of the
/// input does not matter.
pub(crate) fn merge(mut batches: Vec<Batch>, start_offset: i64) -> Vec<Batch> {
    batches.retain(|it| it.is_valid() && it.last >= start_offset);
    batches.sort_by_key(|it| it.first);
    let mut waiting = batches.into_iter().peekable();
    let mut open: BinaryHeap<(i16, i8, i64)> = BinaryHeap::new();
    let mut merged: Vec<Batch> = Vec::new();
    let mut first = start_offset;
    loop {
        while let Some(it) = waiting.next_if(|it| it.first <= first) {
            open.push((it.count, it.state, it.last));
        }
        while open.peek().is_some_and(|(_, _, last)| *last < first) {
            open.pop();
        }
        let next_first = waiting.peek().map(|it| it.first);
        let Some(&(count, state, last)) = open.peek() else {
            match next_first {
                Some(next) => first = next,
                None => return merged,
            }
            continue;
        };
        let last = next_first.map_or(last, |next| last.min(next - 1));
        match merged.last_mut() {
            Some(it) if (it.last + 1, it.count, it.state) == (first, count, state) => {
                it.last = last;
            }
            _ => merged.push(Batch {
                first,
                last,
                count,
                state,
            }),
        }
        first = last + 1;
    }
}
