//! The stored form of checkpoints and receipts at each format level. Pure.
//!
//! Below level 6, the newer fields exist only in the memory of a run. A continued undo finds them
//! again (`survey.rs`), or does without them.

use serde_json::Value;
use tarn_metadata::WAY_BACK_FORMAT;

/// The names of all fields of format level 5, at any depth. Never add one.
const LEVEL_5_FIELDS: &str = "\
    task state isVerified start end \
    mistake plannedMs isTable failoverMs targetId targetPartitions mirrorTopic extent lastPointMs \
    changedKeys stagingId \
    kind sinceMs pointMs keepAfterMs id replicas configs oldestMs bytes \
    lost plannedEnd producerId sequence next targetNext records copy contiguous duplicates \
    returned rolledBackToMs replacedMs";

/// The text that stands for a checkpoint or a receipt at this format level.
pub(crate) fn encode(mut value: Value, level: i16) -> String {
    if level < WAY_BACK_FORMAT {
        remove_newer_fields(&mut value);
    }
    value.to_string()
}

fn remove_newer_fields(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|name, _| LEVEL_5_FIELDS.split(' ').any(|known| name == known));
            fields.values_mut().for_each(remove_newer_fields);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_newer_fields),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tarn_mirror_model::undo::Keeping;

    use super::*;
    use crate::undo::checkpoint::{Checkpoint, Receipt, Returned};

    const LEVEL_5: i16 = 5;
    const ID: [u8; 16] = [1; 16];

    fn stored(value: Value, level: i16) -> Value {
        serde_json::from_str(&encode(value, level)).unwrap()
    }

    /// As the release fa04d19e stores it. Never change it.
    fn frozen_checkpoint(mistake: Value) -> Value {
        let task = json!({
            "mistake": mistake, "plannedMs": 1, "isTable": true, "failoverMs": 2, "targetId": ID,
            "targetPartitions": 3, "lastPointMs": 4, "stagingId": ID,
            "mirrorTopic": {"id": ID, "replicas": 3, "configs": [["name", "value"]]},
            "extent": {"oldestMs": 6, "bytes": 7},
        });
        let state = json!({
            "lost": [{"start": 0, "end": 9}], "plannedEnd": 10, "producerId": 11, "sequence": 2,
            "next": 2, "targetNext": 12, "records": 2, "copy": {"start": 10, "end": 12},
            "contiguous": 2, "duplicates": 0,
        });
        json!({"task": task, "state": state, "isVerified": false})
    }

    fn with_newer_fields(frozen: Value) -> Checkpoint {
        let mut checkpoint: Checkpoint = serde_json::from_value(frozen).unwrap();
        checkpoint.is_abandoned = true;
        checkpoint.task.restored_since_ms = Some(1);
        let extent = &mut checkpoint.task.extent;
        extent.newest_ms = Some(2);
        extent.former = Some(Keeping::default());
        extent.is_former_certain = true;
        extent.expired_before_ms = Some(3);
        extent.awaits_retention = true;
        checkpoint
    }

    #[test]
    fn a_checkpoint_has_newer_fields_only_from_level_6() {
        for mistake in [
            json!({"kind": "deletion", "sinceMs": 1}),
            json!({"kind": "lostTopic"}),
            json!({"kind": "badValues", "pointMs": 1}),
        ] {
            let frozen = frozen_checkpoint(mistake);
            let checkpoint = with_newer_fields(frozen.clone());
            assert_eq!(stored(json!(checkpoint), LEVEL_5), frozen);
            let whole = stored(json!(checkpoint), WAY_BACK_FORMAT);
            let read: Checkpoint = serde_json::from_value(whole).unwrap();
            assert_eq!(read, checkpoint);
        }
    }

    #[test]
    fn a_receipt_has_newer_fields_only_from_level_6() {
        // As the release fa04d19e stores it. Never change it.
        let frozen = json!({
            "returned": [{"start": 0, "end": 9}], "replacedMs": 2,
            "failoverMs": 3,
        });
        let mut receipt: Receipt = serde_json::from_value(frozen.clone()).unwrap();
        receipt.add_covered(1..2);
        let begun = with_newer_fields(frozen_checkpoint(json!({"kind": "lostTopic"})));
        receipt.begun = Some(Box::new(begun));
        let returned = Returned {
            offsets: vec![0..1, 2..3],
            copy: 0..2,
            log: 0..2,
        };
        receipt.add_partly_replaced(ID, &returned);
        assert_eq!(stored(json!(receipt), LEVEL_5), frozen);
        let whole = stored(json!(receipt), WAY_BACK_FORMAT);
        let read: Receipt = serde_json::from_value(whole).unwrap();
        assert_eq!(read, receipt);
    }
}
