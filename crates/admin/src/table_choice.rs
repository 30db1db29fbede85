//! Words the choice between two versions of a table, for the status and the result of a failback.
//! Only the operator knows which version is right, so the text recommends neither.

use tarn_mirror_model::words::subject;

/// Both alternatives, and what each does to the keys that differ. Their number can be unknown.
pub fn table_choice(differing_keys: Option<i64>) -> String {
    let keys_have = match differing_keys {
        Some(keys) => format!("up to {}", subject(keys, "key", ["has", "have"])),
        None => "some keys have".to_owned(),
    };
    format!(
        "In compacted topics, {keys_have} another value on Kafka than on Tarn. Choose before the \
         applications return to Kafka. If you keep Kafka's values, the applications see other \
         values than they did on Tarn, and --resume-mirroring makes that final. If you repeat the \
         failback with --reconcile-tables, it replaces Kafka's values of these keys with Tarn's, \
         and deletes the keys that Tarn does not have."
    )
}
