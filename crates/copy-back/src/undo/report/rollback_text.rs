//! What the plan and the result of a rollback say. Pure.

use tarn_admin::brokers::Result;
use tarn_admin::{AdminError, point_time, some_of, utc_ms};
use tarn_mirror_model::words::count;

use crate::undo::context::{Step, TopicUndo};
use crate::undo::rollback_rule::{Cut, Uncertain};

/// `None` if the whole table returns to its restore point.
fn first_cut(topic: &TopicUndo) -> Option<&Cut> {
    topic.partitions.first()?.cut.as_ref()
}

/// The time whose values the topic gets.
pub(crate) fn time_ms(topic: &TopicUndo, point_ms: i64) -> i64 {
    first_cut(topic).map_or(point_ms, |cut| cut.to_ms)
}

pub(crate) fn copy_step(topic: &TopicUndo, point_ms: i64, keep_after_ms: Option<i64>) -> String {
    let values = match first_cut(topic) {
        Some(cut) => format!(
            "the value of {} for each key that has changed since",
            utc_ms(cut.to_ms)
        ),
        None => format!(
            "the value of the restore point of {} for each key that differs",
            point_time(point_ms)
        ),
    };
    let kept = keep_after_ms.map_or(
        "this plan (--keep-after sets an earlier time)".to_owned(),
        utc_ms,
    );
    format!(
        "append {values}, then a tombstone for each new key, except for keys written after \
         {kept}; groups read these as updates"
    )
}

/// The warning of a plan that has not counted the keys.
pub(crate) fn uncounted(topic: &TopicUndo) -> String {
    let effect = match first_cut(topic).is_some_and(|cut| cut.is_forced) {
        true => "--force gives them their last known value",
        false => "The rollback spares them",
    };
    format!(
        "{} has too many records after the restore point to count the keys whose earlier value is \
         unknown, or was deleted and accepted. {effect}, and the result counts them",
        topic.name
    )
}

/// The warnings about the keys that may not end with their value of that time.
pub(crate) fn warnings(topic: &TopicUndo) -> Vec<String> {
    let Some(cut) = first_cut(topic) else {
        return Vec::new();
    };
    let mut total = Uncertain::default();
    let mut records = 0;
    for state in &topic.partitions {
        records += state.records;
        if let Some(uncertain) = &state.uncertain {
            total.unknown_time += uncertain.unknown_time;
            total.unknown_value += uncertain.unknown_value;
            total.accepted += uncertain.accepted;
            total.unread.vanished += uncertain.unread.vanished;
            total.unread.accepted += uncertain.unread.accepted;
        }
    }
    let changes_nothing =
        topic.task.changed_keys == Some(0) || (topic.step == Step::Verified && records == 0);
    warnings_of(&topic.name, cut, &total, changes_nothing)
}

/// Fails if a finished rollback has left keys whose right value it could not decide. A key whose
/// deletion is accepted has been decided by the operator.
pub(crate) fn check_decided(topics: &[TopicUndo]) -> Result<()> {
    let mut spared = Vec::new();
    for topic in topics {
        let is_forced = first_cut(topic).is_some_and(|cut| cut.is_forced);
        let mut keys = 0;
        for uncertain in topic.partitions.iter().flat_map(|state| &state.uncertain) {
            keys += uncertain.unknown_time
                + if is_forced {
                    0
                } else {
                    uncertain.unknown_value
                };
        }
        if keys > 0 {
            let keys = count(keys, "key");
            spared.push(format!("{keys} that it could not decide in {}", topic.name));
        }
    }
    if spared.is_empty() {
        return Ok(());
    }
    Err(AdminError::NotReached(format!(
        "The rollback has ended, but wrong values can remain. It has spared {}. tarn mirror \
         restore with --to puts the earlier table into a new topic",
        some_of(&spared)
    )))
}

/// The `known` keys, and at most `unread` more. `None` if there are none.
fn keys_text(known: i64, unread: Option<i64>) -> Option<String> {
    let unread = unread.unwrap_or(0);
    let bound = if unread > 0 { "up to " } else { "" };
    let keys = known + unread;
    (keys > 0).then(|| format!("{bound}{}", count(keys, "key")))
}

fn warnings_of(name: &str, cut: &Cut, total: &Uncertain, changes_nothing: bool) -> Vec<String> {
    let time = utc_ms(cut.to_ms);
    let mut warnings = Vec::new();
    if let Some(keys) = keys_text(total.unknown_time, None) {
        warnings.push(format!(
            "The rollback of {name} spares {keys} whose last write may be before --to or after \
             --keep-after. The timestamps around that time are absent, out of order or not the \
             times of the writes, or an earlier undo has written the key. An earlier --to or a \
             later --keep-after can include these keys, and --json lists their offsets"
        ));
    }
    if let Some(keys) = keys_text(total.unknown_value, Some(total.unread.vanished)) {
        let (effect, remedy) = match cut.is_forced {
            true => (
                "gives the last known value to",
                "That value can be older, and can replace a correct value or deletion from after \
                 --keep-after",
            ),
            false => ("spares", "--force uses the last known value"),
        };
        warnings.push(format!(
            "The rollback of {name} {effect} {keys} whose value of {time} or last write is \
             unknown. Compaction has removed records from after the restore point, or their time \
             is unknown. {remedy}. With --json, the result lists the offsets of these keys"
        ));
    }
    if let Some(keys) = keys_text(total.accepted, Some(total.unread.accepted)) {
        warnings.push(match cut.is_forced {
            true => format!(
                "Because of --force, the rollback of {name} gives {keys} a value whose deletion \
                 is accepted"
            ),
            false => format!(
                "The rollback of {name} spares {keys} whose value of {time} was deleted, because \
                 that deletion is accepted. --force returns these values"
            ),
        });
    }
    if changes_nothing && warnings.is_empty() {
        warnings.push(format!(
            "The rollback of {name} finds no key to change. If it has wrong values, use an earlier \
             --to: their timestamps can be earlier than their writes"
        ));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::undo::rollback_rule::Unread;

    #[test]
    fn a_warning_has_the_most_keys_and_says_what_force_does() {
        for (unknown_value, vanished, accepted, is_forced, expected) in [
            (0, 0, 0, false, "use an earlier --to"),
            (2, 0, 0, false, "spares 2 keys"),
            (2, 3, 0, false, "spares up to 5 keys"),
            (0, 3, 0, true, "the last known value to up to 3 keys"),
            (0, 0, 4, false, "accepted. --force returns these values"),
            (0, 0, 4, true, "gives up to 4 keys a value whose deletion"),
        ] {
            let cut = Cut {
                is_forced,
                ..Cut::default()
            };
            let total = Uncertain {
                unknown_value,
                unread: Unread { vanished, accepted },
                ..Uncertain::default()
            };
            let warnings = warnings_of("t", &cut, &total, true);
            assert_eq!(warnings.len(), 1, "{warnings:?}");
            assert!(warnings[0].contains(expected), "{warnings:?}");
        }
        assert!(warnings_of("t", &Cut::default(), &Uncertain::default(), false).is_empty());
    }
}
