//! `tarn topic tail`.

use serde_json::{Value, json};
use tarn_admin::administration::{ClusterAdmin, TailRecord};
use tarn_admin::{AdminError, Topics, utc};

use super::table::table;
use crate::console::Console;
use crate::error::CliError;
use crate::render::Layout;

/// How much of a key or value is printed, without and with `--full`.
const SHOWN_BYTES: usize = 1 << 10;
const SHOWN_BYTES_FULL: usize = 16 << 10;

#[derive(Debug, clap::Args)]
pub(crate) struct Tail {
    topic: String,
    /// The number of records, up to 1000.
    #[arg(short = 'n', long, default_value_t = 10)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=1000))]
    records: u16,
    /// Read only this partition.
    #[arg(short, long)]
    partition: Option<i32>,
    /// Add a column with the headers. The JSON always has them.
    #[arg(long)]
    headers: bool,
}

pub(super) async fn run(
    admin: &ClusterAdmin,
    console: &Console,
    options: &Tail,
) -> Result<(), CliError> {
    let topic = &options.topic;
    let count = admin.topics(&Topics::Names(vec![topic.clone()])).await?[topic].len() as i32;
    let mut keys = Vec::from_iter((0..count).map(|index| (topic.into(), index)));
    keys.retain(|(_, index)| options.partition.is_none_or(|it| it == *index));
    if keys.is_empty() {
        return Err(AdminError::NotFound("Partition".into()).into());
    }
    let bytes_max = match console.layout {
        Layout::Full => SHOWN_BYTES_FULL,
        _ => SHOWN_BYTES,
    };
    let records = admin.tail(&keys, options.records, bytes_max).await?;
    let rows = Vec::from_iter(records.iter().map(table_row));
    let text = if options.headers {
        let columns = [
            "partition",
            "offset",
            "time",
            "truncated",
            "headers",
            "key",
            "value",
        ];
        table(Layout::Full, columns, &rows)
    } else {
        let columns = ["partition", "offset", "time", "truncated", "key", "value"];
        table(Layout::Full, columns, &rows)
    };
    console.report(
        json!({"records": Vec::from_iter(records.iter().map(fields))}),
        &text,
    );
    Ok(())
}

fn fields(record: &TailRecord) -> Value {
    let headers = record
        .headers
        .iter()
        .map(|(key, value)| json!({"key": escape(key), "value": value.as_deref().map(escape)}));
    json!({
        "partition": record.partition,
        "offset": record.offset,
        "time": utc(record.timestamp),
        "timestamp": record.timestamp,
        "key": record.key.as_deref().map(escape),
        "value": record.value.as_deref().map(escape),
        "truncated": record.is_truncated,
        "headers": Vec::from_iter(headers),
        "omittedHeaders": record.omitted_headers,
    })
}

fn table_row(record: &TailRecord) -> Value {
    // A dash stands only for null.
    let cell = |bytes: &Option<Vec<u8>>| match bytes.as_deref() {
        None => "-".to_owned(),
        Some(b"-") => r"\x2d".to_owned(),
        Some(bytes) => escape(bytes),
    };
    let headers = record
        .headers
        .iter()
        .map(|(key, value)| format!("{}={}", escape(key), cell(value)));
    let more = (record.omitted_headers > 0).then(|| format!("({} more)", record.omitted_headers));
    let headers = Vec::from_iter(headers.chain(more));
    let mut row = fields(record);
    row["key"] = cell(&record.key).into();
    row["value"] = cell(&record.value).into();
    row["headers"] = json!((!headers.is_empty()).then_some(headers));
    row
}

/// Escapes what is not printable, so that a record stays on its line and cannot control a terminal.
fn escape(bytes: &[u8]) -> String {
    const QUOTES: [char; 2] = ['"', '\''];
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        for part in chunk.valid().split_inclusive(QUOTES) {
            let unquoted = part.trim_end_matches(QUOTES);
            text.push_str(&tarn_types::escape_text(unquoted));
            text.push_str(&part[unquoted.len()..]);
        }
        text.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    text
}
