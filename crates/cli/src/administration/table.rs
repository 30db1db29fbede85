//! Prints the JSON rows of a report as a table, so that the two forms cannot differ.

use serde::Serialize;
use serde_json::{Value, json};

use crate::render::Layout;

/// One column for each of the `fields`.
pub(super) fn table<const N: usize>(
    layout: Layout,
    fields: [&str; N],
    rows: &[impl Serialize],
) -> String {
    let heads = fields.map(str::to_uppercase);
    let heads = heads.each_ref().map(String::as_str);
    let rows = rows.iter().map(|row| json!(row));
    layout.table(heads, rows, |_| (), |row| fields.map(|it| cell(&row[it])))
}

fn cell(value: &Value) -> String {
    match value {
        Value::Null => "-".into(),
        Value::String(text) => text.clone(),
        Value::Array(items) => Vec::from_iter(items.iter().map(cell)).join(","),
        other => other.to_string(),
    }
}
