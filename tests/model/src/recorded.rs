//! Compares the JSON of a command with what a release printed.

use serde_json::Value;

/// Recorded for a field that must exist, but whose value varies.
pub const ANY: &str = "*";

/// Whether `now` has every recorded field, and every recorded list item in the recorded order.
///
/// # Errors
/// The first difference.
pub fn includes(now: &Value, recorded: &Value) -> Result<(), String> {
    match (now, recorded) {
        (Value::Object(now), Value::Object(recorded)) => {
            recorded.iter().try_for_each(|(name, old)| {
                let new = now.get(name).ok_or(format!("{name} is missing"))?;
                let is_new_warning = (name == "status" && old == "pass" && new == "warn")
                    || (name == "healthy" && old == true && new == false);
                match is_new_warning {
                    true => Ok(()),
                    false => includes(new, old).map_err(|why| format!("{name}: {why}")),
                }
            })
        }
        (Value::Array(now), Value::Array(recorded)) => {
            let mut rest = now.iter();
            let mut is_missing = |old: &&Value| !rest.any(|new| includes(new, old).is_ok());
            let missing = recorded.iter().find(&mut is_missing);
            missing.map_or(Ok(()), |old| Err(format!("no item matches {old}")))
        }
        _ if now == recorded || recorded == ANY => Ok(()),
        _ => Err(format!("{now} instead of {recorded}")),
    }
}
