//! Reads a value of `storage format --add-scram`. Not here: where its record is written.

use base64::prelude::{BASE64_STANDARD, Engine};
use tarn_metadata::Record;

use super::{SCRAM_ITERATIONS, random_text};
use crate::Properties;
use crate::sasl::{Mechanism, keys};

const FORM: &str = "expected SCRAM-SHA-512=[name=alice,password=SECRET] or the same for \
    SCRAM-SHA-256; optional fields are iterations=N, salt=BASE64 and saltedpassword=BASE64";
const FIELDS: [&str; 5] = ["name", "password", "iterations", "salt", "saltedpassword"];

/// The record for `MECHANISM=[name=…,password=…]`. An error quotes nothing of the text.
pub fn scram_user_record(text: &str) -> Result<Record, String> {
    let parts = text.strip_suffix(']').and_then(|t| t.split_once("=["));
    let (mechanism, fields) = parts.ok_or(FORM)?;
    let Ok(Mechanism::Scram(hash)) = Mechanism::parse(mechanism) else {
        return Err(FORM.to_owned());
    };
    let fields: Option<Properties> = fields.split(',').map(field).collect();
    let fields = fields.ok_or(FORM)?;
    let iterations = keys::number(&fields, "iterations", SCRAM_ITERATIONS)
        .map_err(|invalid| invalid.to_string())?
        .unwrap_or(*SCRAM_ITERATIONS.start());
    let decoded = |text: &str| BASE64_STANDARD.decode(text).map_err(|_| FORM);
    let salt = match fields.get("salt") {
        Some(salt) => decoded(salt)?,
        None => random_text()?.into_bytes(),
    };
    let salted = match (fields.raw("password"), fields.get("saltedpassword")) {
        (Some(password), None) => hash.salted_password(password, &salt, iterations),
        (None, Some(salted)) if fields.get("salt").is_some() => decoded(salted)?,
        _ => return Err("specify either password, or saltedpassword and salt".to_owned()),
    };
    if salted.len() != hash.output_bytes() {
        return Err("saltedpassword has the wrong length for this mechanism".to_owned());
    }
    let name = fields.raw("name").ok_or(FORM)?;
    let credential = hash.credential(&salted, salt, iterations);
    Ok(credential.to_record(name, hash as i8))
}

fn field(text: &str) -> Option<(&str, &str)> {
    let (name, value) = text.trim_start().split_once('=')?;
    let unquoted = value.strip_prefix('"').and_then(|v| v.strip_suffix('"'));
    let value = unquoted.unwrap_or(value);
    (FIELDS.contains(&name) && !value.is_empty()).then_some((name, value))
}
