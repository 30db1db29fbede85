//! Validation of the acknowledgement batches of one partition.

use std::ops::RangeInclusive;

use tarn_wire::ErrorCode;

/// What a consumer says about a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AcknowledgeType {
    /// There is no record at this offset.
    Gap,
    Accept,
    Release,
    Reject,
    /// The consumer needs more time.
    Renew,
}

/// Consecutive offsets with one type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Acknowledgement {
    pub(crate) offsets: RangeInclusive<i64>,
    pub(crate) kind: AcknowledgeType,
}

/// An error code with its message.
pub(crate) type Rejection = (ErrorCode, &'static str);

/// Parses batches of first offset, last offset and types. A batch has one type for all offsets, or
/// one for each.
pub(crate) fn parse<'a>(
    batches: impl Iterator<Item = (i64, i64, &'a [i8])>,
    may_renew: bool,
) -> Result<Vec<Acknowledgement>, Rejection> {
    let invalid = |message| Err((ErrorCode::INVALID_REQUEST, message));
    let (mut parsed, mut previous) = (Vec::new(), -1);
    for (first, last, types) in batches {
        if first > last || first < previous {
            return invalid("The acknowledgement batches are not in ascending order.");
        }
        let count = types.len() as u64;
        if count == 0 || (count > 1 && count - 1 != last.abs_diff(first)) {
            return invalid("A batch needs one acknowledge type, or one for each offset.");
        }
        previous = last;
        let mut done = 0;
        for run in types.chunk_by(|a, b| a == b) {
            let kind = match run[0] {
                0 => AcknowledgeType::Gap,
                1 => AcknowledgeType::Accept,
                2 => AcknowledgeType::Release,
                3 => AcknowledgeType::Reject,
                4 if may_renew => AcknowledgeType::Renew,
                _ => return invalid("The acknowledge type is not valid in this request."),
            };
            let from = first + done;
            done += run.len() as i64;
            let offsets = from..=if count == 1 { last } else { first + (done - 1) };
            parsed.push(Acknowledgement { offsets, kind });
        }
    }
    Ok(parsed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn types_become_runs() {
        let batches: [(i64, i64, &[i8]); 2] = [(0, 9, &[1]), (10, 13, &[2, 2, 0, 4])];
        let parsed = parse(batches.into_iter(), true).unwrap();
        let offsets: Vec<_> = parsed.into_iter().map(|it| it.offsets).collect();
        assert_eq!(offsets, [0..=9, 10..=11, 12..=12, 13..=13]);
        assert!(parse(batches.into_iter(), false).is_err());
    }

    #[test]
    fn extreme_offsets_do_not_overflow() {
        let edges = [i64::MIN, -2, -1, 0, 1, i64::MAX - 1, i64::MAX];
        let types: [&[i8]; 5] = [&[], &[1], &[1, 2], &[3, 3, 3], &[-1]];
        for (first, last) in edges.iter().flat_map(|a| edges.map(|b| (*a, b))) {
            for types in types {
                if let Ok(parsed) = parse([(first, last, types)].into_iter(), true) {
                    assert_eq!(*parsed[0].offsets.start(), first);
                    assert_eq!(*parsed[parsed.len() - 1].offsets.end(), last);
                }
            }
        }
    }
}
