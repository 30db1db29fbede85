//! Reads saved records page by page, and writes them as JSON lines or produces them to a topic.

mod produce;
mod replayed;
mod room;

use std::collections::{BTreeMap, BTreeSet, HashSet, VecDeque};
use std::io::Write;
use std::ops::Range;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use serde::Serialize;
use serde_json::{Value, json};
use tarn_admin::cluster_plan::ClusterPlan;
use tarn_admin::overlap::{OVERLAP_MAX, overlap};
use tarn_admin::{Admin, AdminError, Topics, Truncation, Truncations, some_of};
use tarn_client::Cluster;
use tarn_records::{
    BatchHeader, BatchView, ControlType, DECOMPRESSED_BYTES_MAX_DEFAULT, Record, RecordsError,
    parse_control_record,
};
use tarn_types::NodeId;
use tarn_wire::messages as m;

use self::produce::Producer;

/// The total size of the truncations whose first pages are requested together.
const READ_AHEAD_BYTES: i64 = 8 << 20;

type Page = Result<m::ReadMirrorCutResponse, AdminError>;

/// The transaction status of a batch, in the order of its numbers in ReadMirrorCut.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "lowercase")]
enum Status {
    Plain,
    Committed,
    Aborted,
    Open,
    Marker,
    Resent,
    Unknown,
}

impl Status {
    fn of(batch: &m::read_mirror_cut_response::CutBatch) -> Status {
        use Status::*;
        let known = [Plain, Committed, Aborted, Open, Marker, Resent];
        known.get(batch.status as usize).copied().unwrap_or(Unknown)
    }
}

/// Where exported records go.
pub enum ExportTarget<'a> {
    /// One JSON object for each record, including aborted ones and markers.
    JsonLines(&'a mut (dyn Write + Send)),
    /// The plain and committed records are produced, unless the topic has them already.
    Topic(Box<Replay>),
}

/// An export to a topic that is planned, and has changed nothing.
pub struct Replay {
    producer: Producer,
    /// `None` if there is no record to produce.
    pub plan: Option<ClusterPlan>,
}

/// The result of an export.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ExportReport {
    /// Records that were written or produced.
    pub exported: usize,
    /// Records of aborted or open transactions that were not produced.
    pub left_out: usize,
    /// Salvaged records that were not produced, because their producers have sent them again.
    pub resent: usize,
    /// Records that were not produced, because an earlier export has produced them.
    pub already_produced: usize,
}

enum Sink<'a> {
    Lines(&'a mut (dyn Write + Send)),
    Producer(&'a mut Producer),
}

/// The exported batches of a partition that a later truncation may have too. Two successive leaders
/// may each have saved a batch, and a salvage repeats what a consistent failover has truncated.
#[derive(Default)]
struct Seen {
    /// The offsets that the current truncation shares with later ones.
    overlaps: Vec<Range<i64>>,
    /// A salvaged batch has its final status, so it stands for all: `None`.
    batches: HashSet<(i64, i32, u32, Option<Status>)>,
    /// The offset, epoch and timestamp of salvaged records whose batch was rewritten by compaction.
    compacted: HashSet<(i64, i32, i64)>,
}

impl Seen {
    fn begin(&mut self, saved: &Truncation, later: &[Truncation]) {
        let overlaps = later.iter().map(|other| {
            saved.first_offset.max(other.first_offset)..saved.end_offset.min(other.end_offset)
        });
        self.overlaps = overlaps.filter(|range| !range.is_empty()).collect();
    }

    /// Removes the `records` of a batch that have been exported.
    fn retain_new(
        &mut self,
        saved: &Truncation,
        header: &BatchHeader,
        status: Status,
        records: &mut Vec<Record>,
    ) {
        let batch = |status| (header.base_offset, header.leader_epoch, header.crc, status);
        if self.batches.contains(&batch(None)) || self.batches.contains(&batch(Some(status))) {
            return records.clear();
        }
        let identity = |record: &Record| (record.offset, header.leader_epoch, record.timestamp);
        records.retain(|record| !self.compacted.contains(&identity(record)));
        let last = header.last_offset();
        if !self.overlaps.iter().any(|range| range.contains(&last)) {
            return;
        }
        let is_whole = records.len() as i64 > i64::from(header.last_offset_delta);
        if !saved.salvaged {
            self.batches.insert(batch(Some(status)));
        } else if is_whole && !header.has_delete_horizon() {
            self.batches.insert(batch(None));
        } else {
            self.compacted.extend(records.iter().map(identity));
        }
    }
}

struct Export<'a, 'b> {
    sink: Sink<'a>,
    problems: &'b mut Vec<String>,
    seen: Seen,
    report: ExportReport,
}

/// Fails if `topic` is a topic of the mirror, and would get the records of another topic that the
/// `selection` does not name. Applications read such a topic, and a record cannot be taken back.
pub async fn check_export_target(
    admin: &Admin,
    list: &Truncations,
    selection: &Topics,
    topic: &str,
) -> Result<(), AdminError> {
    let mut others = BTreeMap::<&str, BTreeSet<String>>::new();
    for saved in list.truncations.iter().filter(|saved| saved.records > 0) {
        if saved.topic != topic && !selection.entries().contains(&saved.topic) {
            let of_mirror = others.entry(&saved.mirror).or_default();
            of_mirror.insert(saved.topic.clone());
        }
    }
    for (mirror, names) in others {
        // Saved records outlive their mirror, and then only they show which topics it had.
        let mut saved = list.truncations.iter();
        let is_member = saved.any(|it| it.mirror == mirror && it.topic == topic)
            || match admin.describe(Some(mirror)).await {
                Err(AdminError::UnknownMirror(_)) => false,
                described => described?.rows.iter().any(|row| row.topic == topic),
            };
        if is_member {
            return Err(AdminError::Precondition(format!(
                "Nothing was produced, because topic {topic} of mirror {mirror} would get the \
                 records of other topics: {}. Name each topic whose records it should get",
                some_of(&Vec::from_iter(names))
            )));
        }
    }
    Ok(())
}

/// Plans an export to a topic of the cluster at `address`. `cluster` is `None` for the destination.
/// Fails if the topic is missing or compacted, or if the export would fill a disk there or exceed
/// the size limit of the topic.
pub async fn plan_replay(
    admin: &Admin,
    list: &mut Truncations,
    topic: &str,
    cluster: Option<Cluster>,
    address: &str,
) -> Result<Box<Replay>, AdminError> {
    let target = (topic, cluster.unwrap_or_else(|| admin.cluster().clone()));
    let mut producer = survey(admin, &list.truncations, target, &mut list.problems).await?;
    let plan = producer.plan(admin, address).await?;
    Ok(Box::new(Replay { producer, plan }))
}

/// Reads the `files` once, and returns the producer that knows which of their records the topic
/// lacks. What cannot be read is added to `problems`.
async fn survey(
    admin: &Admin,
    files: &[Truncation],
    (topic, cluster): (&str, Cluster),
    problems: &mut Vec<String>,
) -> Result<Producer, AdminError> {
    let mut producer = Producer::open(cluster, topic.into()).await?;
    let sink = Sink::Producer(&mut producer);
    Export::new(sink, problems).run(admin, files).await?;
    producer.search().await?;
    Ok(producer)
}

/// The number of records in `files` that a replay to this `topic` on Tarn would still produce.
pub(crate) async fn count_unreplayed(
    admin: &Admin,
    files: &[Truncation],
    topic: &str,
) -> Result<usize, AdminError> {
    let mut problems = Vec::new();
    let target = (topic, admin.cluster().clone());
    let producer = survey(admin, files, target, &mut problems).await?;
    Ok(producer.unreplayed.count() + problems.len())
}

/// Exports the listed records. What cannot be read is skipped: see [`Truncations::outcome`]. Only
/// an export without any problem ends the notice about its salvaged or late records.
pub async fn export_truncated(
    admin: &Admin,
    list: &mut Truncations,
    target: ExportTarget<'_>,
) -> Result<ExportReport, AdminError> {
    let (files, problems) = (&list.truncations, &mut list.problems);
    let report = match target {
        ExportTarget::JsonLines(out) => {
            let export = Export::new(Sink::Lines(out), problems);
            export.run(admin, files).await?
        }
        ExportTarget::Topic(replay) => {
            let mut producer = replay.producer;
            // Another export can have run since the plan.
            producer.search().await?;
            let export = Export::new(Sink::Producer(&mut producer), problems);
            let report = export.run(admin, files).await?;
            ExportReport {
                exported: producer.produced,
                already_produced: producer.present,
                ..report
            }
        }
    };
    // A file that is unreadable in both passes has the same problem twice.
    let mut seen = BTreeSet::new();
    problems.retain(|problem| seen.insert(problem.clone()));
    if problems.is_empty() {
        admin.record_export(files).await;
    }
    Ok(report)
}

async fn read_page(admin: &Admin, broker: i32, saved: &Truncation, position: i64) -> Page {
    let request = m::ReadMirrorCutRequest {
        cut_id: saved.id.as_str().into(),
        position,
        ..Default::default()
    };
    admin.call_own_at(NodeId(broker), &request).await
}

/// The first pages of the next truncations, at least of one, each from its first broker.
async fn first_pages(admin: &Admin, next: &[Truncation]) -> Result<Vec<Option<Page>>, AdminError> {
    let mut bytes = 0;
    let fitting = next.iter().take(OVERLAP_MAX).take_while(move |saved| {
        let has_room = bytes < READ_AHEAD_BYTES;
        bytes = bytes.saturating_add(saved.bytes);
        has_room
    });
    let pages = overlap(fitting.map(|saved| async move {
        Ok(match saved.brokers.first() {
            Some(broker) => Some(read_page(admin, *broker, saved, 0).await),
            None => None,
        })
    }));
    pages.await
}

impl<'a, 'b> Export<'a, 'b> {
    fn new(sink: Sink<'a>, problems: &'b mut Vec<String>) -> Self {
        Export {
            sink,
            problems,
            seen: Seen::default(),
            report: ExportReport::default(),
        }
    }

    async fn run(
        mut self,
        admin: &Admin,
        truncations: &[Truncation],
    ) -> Result<ExportReport, AdminError> {
        let progress = admin.events().progress("bytes");
        let total: i64 = truncations.iter().map(|it| it.bytes).sum();
        let mut done = 0;
        let mut unread = truncations;
        let mut pages = VecDeque::new();
        let same_partition =
            |a: &Truncation, b: &Truncation| (a.topic_id, a.partition) == (b.topic_id, b.partition);
        for of_partition in Vec::from_iter(truncations.chunk_by(same_partition)) {
            self.seen = Seen::default();
            for (index, saved) in of_partition.iter().enumerate() {
                self.seen.begin(saved, &of_partition[index + 1..]);
                let show = |position: i64| progress.of(total as u64).set((done + position) as u64);
                if pages.is_empty() {
                    pages.extend(first_pages(admin, unread).await?);
                    unread = &unread[pages.len()..];
                }
                self.truncation(admin, saved, pages.pop_front().flatten(), show)
                    .await?;
                done += saved.bytes;
            }
        }
        Ok(self.report)
    }

    /// A read error is recorded as a problem and the export continues. A write error ends it.
    async fn truncation(
        &mut self,
        admin: &Admin,
        saved: &Truncation,
        mut first_page: Option<Page>,
        show: impl Fn(i64),
    ) -> Result<(), AdminError> {
        let mut position = 0;
        let (id, mut brokers) = (&saved.id, saved.brokers.as_slice());
        while let [broker, others @ ..] = brokers {
            show(position);
            let page = match first_page.take() {
                Some(page) => page,
                None => read_page(admin, *broker, saved, position).await,
            };
            let page = match page {
                Ok(page) if !others.is_empty() && !page.batches.iter().all(is_intact) => {
                    brokers = others;
                    continue;
                }
                Ok(page) => page,
                Err(e) => {
                    let last = others
                        .is_empty()
                        .then(|| format!("Truncation {id} is incomplete: {e}"));
                    self.problems.extend(last);
                    brokers = others;
                    continue;
                }
            };
            for batch in &page.batches {
                let status = Status::of(batch);
                match decode(&batch.batch) {
                    Ok((header, records)) => self.batch(saved, &header, status, records).await?,
                    Err(e) => self
                        .problems
                        .push(format!("Truncation {id} has a corrupt batch: {e}")),
                }
            }
            if page.next_position <= position {
                break;
            }
            position = page.next_position;
        }
        match &mut self.sink {
            Sink::Producer(producer) => producer.flush(saved).await,
            Sink::Lines(_) => Ok(()),
        }
    }

    async fn batch(
        &mut self,
        saved: &Truncation,
        header: &BatchHeader,
        status: Status,
        mut records: Vec<Record>,
    ) -> Result<(), AdminError> {
        // A log can start inside a batch; what lies before its start was deleted.
        records.retain(|record| record.offset >= saved.first_offset);
        self.seen.retain_new(saved, header, status, &mut records);
        match (&mut self.sink, status) {
            (Sink::Producer(producer), Status::Plain | Status::Committed) => {
                for record in records {
                    producer.send(saved, header, record).await?;
                }
            }
            (Sink::Producer(_), Status::Marker) => {}
            (Sink::Producer(_), Status::Resent) => self.report.resent += records.len(),
            (Sink::Producer(_), _) => self.report.left_out += records.len(),
            (Sink::Lines(out), _) => {
                self.report.exported += records.len();
                let mut lines = records.iter().map(|it| line(saved, header, status, it));
                lines
                    .try_for_each(|line| writeln!(out, "{line}"))
                    .and_then(|()| out.flush())
                    .map_err(|e| AdminError::failed(format!("The export is incomplete: {e}")))?;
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

fn line(saved: &Truncation, header: &BatchHeader, status: Status, record: &Record) -> Value {
    let mut line = json!({
        "cut": saved.id.as_str(),
        "topic": saved.topic.as_str(),
        "partition": saved.partition,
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

/// Text and null go under `name`, other bytes under `nameBase64`.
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
    fn a_batch_that_was_compacted_before_its_salvage_is_exported_once() {
        let [salvaged, truncated] = ["details", ""].map(|salvage| {
            Truncation::from(m::list_mirror_cuts_response::ListedCut {
                end_offset: 2,
                salvage: salvage.into(),
                ..Default::default()
            })
        });
        let mut builder = tarn_records::BatchBuilder::new().last_offset_delta(1);
        let mut seen = Seen::default();
        seen.begin(&salvaged, std::slice::from_ref(&truncated));
        for (saved, offset) in [(&salvaged, 0), (&truncated, 1)] {
            builder.add_at(offset as i32, 1, None, None, &[]);
            let batch = builder.build().unwrap();
            let (header, mut records) = decode(&batch).unwrap();
            seen.retain_new(saved, &header, Status::Plain, &mut records);
            assert_eq!((records.len(), records[0].offset), (1, offset));
        }
    }

    #[test]
    fn null_empty_and_binary_are_told_apart() {
        let mut object = json!({});
        put(&mut object, "a", None);
        put(&mut object, "b", Some(&Bytes::new()));
        put(&mut object, "c", Some(&Bytes::from_static(&[0xff])));
        assert_eq!(object, json!({"a": null, "b": "", "cBase64": "/w=="}));
    }
}
