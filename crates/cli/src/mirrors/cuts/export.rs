//! `--cut export`: reads kept cuts page by page, and prints their records as JSON lines or hands
//! them to a producer. Not here: which cuts, and how records are produced.

use std::collections::HashSet;
use std::io::{self, Write};

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use serde_json::{Value, json};
use tarn_records::{
    BatchHeader, BatchView, ControlType, DECOMPRESSED_BYTES_MAX_DEFAULT, Record, RecordsError,
    parse_control_record,
};
use tarn_wire::messages as m;
use tarn_wire::messages::list_mirror_cuts_response::ListedCut;

use super::Kept;
use super::produce::Producer;
use crate::CliError;
use crate::mirrors::destination::Destination;
use crate::mirrors::options::Options;
use crate::mirrors::progress::Progress;

/// The values of `Status` in ReadMirrorCut.
const STATUSES: [&str; 5] = ["plain", "committed", "aborted", "open", "marker"];

struct Export<'a> {
    /// `None`: standard output.
    producer: Option<Producer>,
    problems: &'a mut Vec<String>,
    /// Batches that are exported, where a partition has several cuts. Two leaders in a row may each
    /// have kept the same batch, in cuts of different lengths.
    seen: Option<HashSet<(i64, i32, u32, &'static str)>>,
    /// Records that are not produced, because no reader of committed records saw them.
    left_out: u64,
}

pub(super) async fn run(
    options: &Options,
    destination: &Destination,
    cuts: &[Kept],
    problems: &mut Vec<String>,
) -> Result<(), CliError> {
    let mut export = Export {
        producer: Producer::open(options, destination).await?,
        problems,
        seen: None,
        left_out: 0,
    };
    let progress = Progress::new("bytes");
    let total: i64 = cuts.iter().map(|it| it.cut.size_bytes).sum();
    let mut done = 0;
    let partition = |it: &Kept| (it.cut.topic_id, it.cut.partition_index);
    for of_partition in cuts.chunk_by(|a, b| partition(a) == partition(b)) {
        export.seen = (of_partition.len() > 1).then(HashSet::new);
        for kept in of_partition {
            let show = |position: i64| progress.of(total as u64).set((done + position) as u64);
            export.cut(destination, kept, show).await?;
            done += kept.cut.size_bytes;
        }
    }
    drop(progress);
    if let Some(producer) = &export.producer {
        let (topic, produced, left_out) = (&producer.topic, producer.produced, export.left_out);
        match options.json {
            true => println!("{:#}", json!({"produced": produced, "leftOut": left_out})),
            false => println!(
                "Produced {produced} record(s) to {topic}; left out {left_out} of aborted or open \
                 transactions"
            ),
        }
    }
    Ok(())
}

impl Export<'_> {
    /// What cannot be read is a problem, and the export goes on. An error of the output ends it.
    async fn cut(
        &mut self,
        destination: &Destination,
        Kept { cut, brokers }: &Kept,
        show: impl Fn(i64),
    ) -> Result<(), CliError> {
        let mut request = m::ReadMirrorCutRequest {
            cut_id: cut.cut_id.clone(),
            ..Default::default()
        };
        let (id, mut brokers) = (&cut.cut_id, brokers.as_slice());
        while let [broker, others @ ..] = brokers {
            show(request.position);
            let page = match destination.call_own_at(*broker, &request).await {
                Ok(page) if !others.is_empty() && !page.batches.iter().all(is_intact) => {
                    brokers = others;
                    continue;
                }
                Ok(page) => page,
                Err(e) => {
                    let last = others
                        .is_empty()
                        .then(|| format!("Cut {id} is incomplete: {e}"));
                    self.problems.extend(last);
                    brokers = others;
                    continue;
                }
            };
            for batch in &page.batches {
                let status = STATUSES.get(batch.status as usize).unwrap_or(&"unknown");
                match decode(&batch.batch) {
                    Ok((header, records)) => self.batch(cut, &header, status, records).await?,
                    Err(e) => self
                        .problems
                        .push(format!("Cut {id} has a damaged batch: {e}")),
                }
            }
            if page.next_position <= request.position {
                break;
            }
            request.position = page.next_position;
        }
        match &mut self.producer {
            Some(producer) => producer.flush(cut).await,
            None => Ok(()),
        }
    }

    async fn batch(
        &mut self,
        cut: &ListedCut,
        header: &BatchHeader,
        status: &'static str,
        mut records: Vec<Record>,
    ) -> Result<(), CliError> {
        let identity = (header.base_offset, header.leader_epoch, header.crc, status);
        if self.seen.as_mut().is_some_and(|it| !it.insert(identity)) {
            return Ok(());
        }
        // A log can start inside a batch; what lies before its start was deleted.
        records.retain(|record| record.offset >= cut.first_offset);
        match (&mut self.producer, status) {
            (Some(producer), "plain" | "committed") => {
                for record in records {
                    producer.send(cut, header, record).await?;
                }
            }
            (Some(_), "marker") => {}
            (Some(_), _) => self.left_out += records.len() as u64,
            (None, _) => {
                let mut out = io::BufWriter::new(io::stdout().lock());
                let mut lines = records.iter().map(|it| line(cut, header, status, it));
                lines
                    .try_for_each(|line| writeln!(out, "{line}"))
                    .and_then(|()| out.flush())
                    .map_err(|e| CliError::failed(format!("The export is incomplete: {e}")))?;
            }
        }
        Ok(())
    }
}

fn is_intact(kept: &m::read_mirror_cut_response::CutBatch) -> bool {
    BatchView::first(&kept.batch).is_ok_and(|batch| batch.check_crc().is_ok())
}

fn decode(batch: &[u8]) -> Result<(BatchHeader, Vec<Record>), RecordsError> {
    let batch = BatchView::first(batch)?;
    batch.check_crc()?;
    let records: Result<_, _> = batch.records(DECOMPRESSED_BYTES_MAX_DEFAULT)?.collect();
    Ok((batch.header, records?))
}

fn line(cut: &ListedCut, header: &BatchHeader, status: &str, record: &Record) -> Value {
    let mut line = json!({
        "cut": cut.cut_id.as_str(),
        "topic": cut.topic_name.as_str(),
        "partition": cut.partition_index,
        "offset": record.offset,
        "timestamp": record.timestamp,
        "leaderEpoch": header.leader_epoch,
        "producerId": header.has_producer_id().then_some(header.producer_id),
        "status": status,
    });
    if header.is_control() {
        line["marker"] = json!(match parse_control_record(record).map(|it| it.kind) {
            Ok(ControlType::Commit) => "commit",
            Ok(ControlType::Abort) => "abort",
            Ok(ControlType::MirrorPidReset) => "producer-reset",
            _ => "other",
        });
        return line;
    }
    put(&mut line, "key", record.key.as_ref());
    put(&mut line, "value", record.value.as_ref());
    let headers = record.headers.iter().map(|header| {
        let mut pair = json!({});
        put(&mut pair, "key", Some(&header.key));
        put(&mut pair, "value", header.value.as_ref());
        pair
    });
    line["headers"] = headers.collect();
    line
}

/// Text and null stand under `name`, other bytes under `nameBase64`.
fn put(object: &mut Value, name: &str, bytes: Option<&Bytes>) {
    match bytes
        .map(|it| std::str::from_utf8(it).map_err(|_| it))
        .transpose()
    {
        Ok(text) => object[name] = json!(text),
        Err(bytes) => object[format!("{name}Base64")] = json!(BASE64_STANDARD.encode(bytes)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn null_empty_and_binary_are_told_apart() {
        let mut object = json!({});
        put(&mut object, "a", None);
        put(&mut object, "b", Some(&Bytes::new()));
        put(&mut object, "c", Some(&Bytes::from_static(&[0xff])));
        assert_eq!(object, json!({"a": null, "b": "", "cBase64": "/w=="}));
    }
}
