//! Finds the oldest record of each partition that is still needed, and asks the size meter whether
//! the copy would make Kafka's `retention.bytes` delete it. Changes nothing.
//!
//! Other old records may expire, as they would have if the applications had written to Kafka. That
//! includes the lost records that a salvage has saved.
//!
//! Guards M-44.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use tarn_admin::Topics;
use tarn_admin::brokers::{Key, Result};
use tarn_admin::overlap::overlap;
use tarn_client::Bound;
use tarn_mirror_model::remedy::{Command, Subcommand};
use tarn_mirror_model::words::count;
use tarn_security::acl::Operation;
use tarn_wire::Str;

use crate::copy::addition::{Addition, Depth};
use crate::copy::disks::Disks;
use crate::copy::groups;
use crate::copy::size_meter::{Protected, Shortage, SizeLimit, SizeMeter, sufficient};
use crate::copy::space::first_lines;
use crate::failback::checkpoint::Checkpoint;
use crate::failback::checks::size_watch::Watch;
use crate::failback::context::{Context, Transfer};
use crate::failback::kafka_offset::KafkaOffset;
use crate::failback::report::rows::Removal;
use crate::failback::run::acls::is_allowed_on_cluster;
use crate::failback::survey::pending::Pending;

/// Markers may take a tenth of `retention.bytes`. The records that they displace are the oldest,
/// and have been read by every group.
const OVERHEAD_DIVISOR: i64 = 10;

/// A position in Kafka's log after the copy. Earlier positions are lower.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Place {
    OnKafka(KafkaOffset),
    /// The copy of this offset on Tarn.
    InCopy(i64),
}

/// Why records must stay.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Need {
    OnlyOnKafka,
    /// With the group.
    Unread(Str),
    /// Markers take room that the applications have not used.
    Overhead,
    /// Kafka has a lower limit than Tarn, where the copied records would stay.
    Copied,
}

/// Needed records that Kafka can delete.
pub(crate) struct Displacement {
    need: Need,
    /// An upper bound.
    records: i64,
    pub(crate) shortage: Shortage,
}

/// The result of a [`SizeCheck`].
#[derive(Default)]
pub(crate) struct SizeFindings {
    pub(crate) displaced: Vec<Displacement>,
    /// By topic, an upper bound of the salvaged records that Kafka can delete.
    pub(crate) salvaged: BTreeMap<Str, i64>,
}

/// The committed offsets of a group in one partition.
#[derive(Clone, Copy, Default)]
struct Reader {
    on_tarn: Option<i64>,
    on_kafka: Option<KafkaOffset>,
}

/// By group.
type Readers = BTreeMap<Str, Reader>;

/// The offsets on Kafka that each file of a salvage stands for, in ascending order.
type SalvageFiles = Vec<Range<i64>>;

/// One partition on both clusters.
struct Logs<'a> {
    state: &'a Checkpoint,
    kafka_start: KafkaOffset,
    on_tarn: Range<i64>,
    /// A group beyond this offset on Tarn is moved into the copy.
    first_new: i64,
    has_overhead: bool,
    keeps_less: bool,
    salvaged: &'a [Range<i64>],
}

impl Logs<'_> {
    /// The oldest record that must stay, and why. Pure.
    fn oldest_needed(&self, readers: &Readers) -> Option<(Place, Need)> {
        let mut needs = Vec::new();
        let unsalvaged = self.first_unsalvaged();
        if unsalvaged < self.only_on_kafka().end {
            needs.push((Place::OnKafka(unsalvaged), Need::OnlyOnKafka));
        }
        for (group, reader) in readers {
            if let Some(place) = self.next_read(*reader) {
                needs.push((place, Need::Unread(group.clone())));
            }
        }
        if self.has_overhead {
            needs.push((self.first_record(), Need::Overhead));
        }
        if self.keeps_less {
            needs.push((self.first_copied(), Need::Copied));
        }
        needs.into_iter().min()
    }

    /// What applications write after their return to Kafka expires like any other record.
    fn only_on_kafka(&self) -> Range<KafkaOffset> {
        let lost = self.state.lost();
        match lost.records {
            0 => lost.to..lost.to,
            _ => lost.from.max(self.kafka_start)..lost.to,
        }
    }

    fn first_unsalvaged(&self) -> KafkaOffset {
        let mut offset = self.only_on_kafka().start.get();
        for file in self.salvaged {
            if file.contains(&offset) {
                offset = file.end;
            }
        }
        KafkaOffset::reported(offset)
    }

    /// The oldest record that only Kafka's log has, if a salvage has saved it.
    fn oldest_salvaged(&self) -> Option<KafkaOffset> {
        let only = self.only_on_kafka();
        let salvaged_end = self.first_unsalvaged().min(only.end);
        (only.start < salvaged_end).then_some(only.start)
    }

    /// Where a group continues after the failback. `None` if it has read everything, or if
    /// retention has passed it already.
    fn next_read(&self, reader: Reader) -> Option<Place> {
        let in_copy = |offset: i64| {
            let is_unread = self.on_tarn.contains(&offset);
            is_unread.then_some(Place::InCopy(offset))
        };
        // After a reverted cutover, the copy has no end, and the group is moved again.
        let ended_copy = self.state.copy.filter(|_| self.state.returned_at.is_some());
        let copy_start = ended_copy.map(|(first, _)| first);
        let has_moved = copy_start.is_some() && reader.on_kafka > copy_start;
        if let Some(offset) = reader.on_tarn
            && offset > self.first_new
            && !has_moved
        {
            return in_copy(offset);
        }
        let shared = reader.on_tarn.map(|offset| offset.min(self.state.start));
        let offset = shared.map(KafkaOffset::shared).max(reader.on_kafka)?;
        let place = Place::OnKafka(offset.min(self.state.kafka_next));
        (offset >= self.kafka_start).then_some(place)
    }

    /// The first mirrored or copied record. Markers before it displace nothing.
    fn first_record(&self) -> Place {
        match self.kafka_start < KafkaOffset::shared(self.state.start) {
            true => Place::OnKafka(self.kafka_start),
            false => self.first_copied(),
        }
    }

    fn first_copied(&self) -> Place {
        match self.state.copy {
            Some((first, _)) => Place::OnKafka(first.max(self.kafka_start)),
            None => Place::InCopy(self.first_new.max(self.state.next.offset)),
        }
    }
}

/// Where a limit must be raised. `--copy-configs` would overwrite a value that only Kafka has.
pub(crate) fn where_to_raise(context: &Context<'_>) -> &'static str {
    match context.options.copies_configs() {
        true => "on both clusters",
        false => "on Kafka",
    }
}

pub(crate) struct SizeCheck<'a> {
    pub(crate) context: &'a Context<'a>,
    pub(crate) copy: &'a Transfer,
    pub(crate) disks: &'a Disks,
}

impl SizeCheck<'_> {
    /// Gives each partition with a size limit the watch for its appends. Adds what it cannot check
    /// to `unchecked`.
    pub(crate) async fn run(
        &self,
        all: &[&Pending<'_>],
        unchecked: &mut Vec<String>,
    ) -> Result<SizeFindings> {
        let mut near = Vec::new();
        for &pending in all {
            let state = &pending.partition.state;
            let Some(limit) = pending.limits.size else {
                continue;
            };
            let end = state.kafka_next.get();
            let meter = self.meter(pending, limit, 0);
            let addition = &pending.addition;
            match !addition.is_estimate && meter.has_room(end, limit, addition.bytes_max()) {
                true => self.watch(pending, limit, meter, None).await,
                false => near.push((pending, limit)),
            }
        }
        let mut findings = SizeFindings::default();
        if near.is_empty() {
            return Ok(findings);
        }
        let keys = Vec::from_iter(near.iter().map(|(pending, _)| pending.key().clone()));
        let existing = near.iter().filter(|(pending, _)| pending.exists_on_kafka);
        let existing = Vec::from_iter(existing.map(|(pending, _)| pending.key().clone()));
        let tarn_starts = self.context.tarn.offsets(&keys, Bound::LogStart).await?;
        let kafka_starts = self.copy.kafka.offsets(&existing, Bound::LogStart).await?;
        let kafka_starts = BTreeMap::from_iter(existing.into_iter().zip(kafka_starts));
        let mut readers = self.readers(keys, unchecked).await?;
        let mut salvaged = self.salvage_files(all).await;
        let mut jobs = Vec::new();
        for (&(pending, limit), tarn_start) in near.iter().zip(tarn_starts) {
            let kafka_start = kafka_starts.get(pending.key()).copied().unwrap_or(0);
            let readers = readers.remove(pending.key()).unwrap_or_default();
            let files = salvaged.remove(pending.key()).unwrap_or_default();
            jobs.push(async move {
                let partition = pending.partition;
                let compacts = pending.limits.compacts;
                let logs = Logs {
                    state: &partition.state,
                    kafka_start: KafkaOffset::reported(kafka_start),
                    on_tarn: tarn_start..partition.end,
                    first_new: partition.first_new_offset(pending.tarn).await?,
                    has_overhead: has_overhead(&pending.addition, limit.bytes, compacts),
                    keeps_less: pending.keeps_less(),
                    salvaged: &files,
                };
                let displacement = self.check(pending, limit, logs.oldest_needed(&readers));
                let displacement = displacement.await?;
                let salvaged = self.salvaged_records(pending, limit, &logs).await?;
                Ok((pending.key(), displacement, salvaged))
            });
        }
        for ((topic, _), displacement, salvaged) in overlap(jobs).await? {
            findings.displaced.extend(displacement);
            if salvaged > 0 {
                *findings.salvaged.entry(topic.clone()).or_default() += salvaged;
            }
        }
        Ok(findings)
    }

    /// Protects Kafka's log from this offset on.
    fn meter(&self, pending: &Pending<'_>, limit: SizeLimit, from: i64) -> SizeMeter {
        let mut meter = SizeMeter::new(pending.key().clone(), Protected::From(from));
        let end = pending.partition.state.kafka_next.get();
        let size = self.disks.sizes.get(pending.key()).copied();
        meter.note_size(end, size.filter(|_| !limit.may_be_tiered && from < end));
        meter
    }

    async fn watch(
        &self,
        pending: &Pending<'_>,
        limit: SizeLimit,
        meter: SizeMeter,
        first_needed: Option<i64>,
    ) {
        let watch = Watch {
            key: pending.key().clone(),
            limit,
            meter,
            first_needed,
            checked_end: pending.partition.end,
        };
        let is_wanted = !self.context.options.accept_removal;
        *pending.partition.watch.lock().await = is_wanted.then_some(watch);
    }

    /// Measures the log after the copy, from the oldest `needed` record on.
    async fn check(
        &self,
        pending: &Pending<'_>,
        limit: SizeLimit,
        needed: Option<(Place, Need)>,
    ) -> Result<Option<Displacement>> {
        let partition = pending.partition;
        let state = &partition.state;
        let (end, next) = (state.kafka_next.get(), state.next.offset);
        // A group that has read everything needs the records that Tarn accepts later.
        let place = needed.as_ref().map(|(place, _)| *place);
        let (from, first_needed) = match place.unwrap_or(Place::InCopy(partition.end.max(next))) {
            Place::OnKafka(offset) => (offset.get(), None),
            Place::InCopy(offset) if offset < next && state.copy.is_some() => {
                let (copied, _) = partition.translate(&[offset], pending.tarn).await?[0];
                (copied.get().min(end), None)
            }
            Place::InCopy(offset) => (end, Some(offset.max(next))),
        };
        let mut addition = pending.addition;
        if first_needed.is_some() || addition.is_estimate {
            let offset = first_needed.unwrap_or(next);
            addition = pending.copy_from(offset, Depth::Whole).await?;
            addition.marker_bytes = pending.padding_bytes(offset, &addition);
        }
        let mut meter = self.meter(pending, limit, from);
        let shortage = meter.shortage(pending.kafka, end, limit, addition.bytes_max());
        let shortage = shortage.await?;
        self.watch(pending, limit, meter, first_needed).await;
        Ok(needed
            .zip(shortage)
            .map(|((_, need), shortage)| Displacement {
                records: match need {
                    Need::OnlyOnKafka => state.kafka_only.records,
                    _ => shortage.records + addition.records,
                },
                need,
                shortage,
            }))
    }

    /// An upper bound of the salvaged records that Kafka can delete.
    async fn salvaged_records(
        &self,
        pending: &Pending<'_>,
        limit: SizeLimit,
        logs: &Logs<'_>,
    ) -> Result<i64> {
        let Some(from) = logs.oldest_salvaged() else {
            return Ok(0);
        };
        let mut meter = self.meter(pending, limit, from.get());
        let end = logs.state.kafka_next.get();
        let shortage = meter.shortage(pending.kafka, end, limit, pending.addition.bytes_max());
        Ok(shortage.await?.map_or(0, |_| logs.state.kafka_only.records))
    }

    /// One removal for each topic, with the limit that suffices for all of its partitions, and the
    /// lines that say what prevents these removals.
    pub(crate) fn explain(&self, mut displaced: Vec<Displacement>) -> (Vec<Removal>, Vec<String>) {
        let context = self.context;
        displaced.sort_by_key(|it| (it.shortage.key.0.clone(), it.shortage.needed_bytes));
        let mut removals = Vec::new();
        let mut commands = Vec::new();
        let mut unsalvaged = Vec::new();
        for all in displaced.chunk_by(|one, other| one.shortage.key.0 == other.shortage.key.0) {
            let Displacement { need, shortage, .. } = &all[all.len() - 1];
            let topic = shortage.key.0.as_str();
            let records: i64 = all.iter().map(|found| found.records).sum();
            let reason = match need {
                Need::OnlyOnKafka => "including some that only Kafka has".to_owned(),
                Need::Unread(group) => format!("including some that group {group} has not read"),
                Need::Overhead => "to make room for markers".to_owned(),
                Need::Copied => "including copied ones that Tarn would keep".to_owned(),
            };
            let raised_bytes = sufficient(shortage.needed_bytes);
            let detail = format!(
                "Kafka can delete up to {}, {reason}. Raise retention.bytes from {} to \
                 {raised_bytes} {}",
                count(records, "record"),
                shortage.limit.bytes,
                where_to_raise(context)
            );
            removals.push(Removal::new(topic, records, detail));
            commands.push(self.commands(shortage));
            if all.iter().any(|found| found.need == Need::OnlyOnKafka) {
                unsalvaged.push(topic);
            }
        }
        let mut choices = first_lines(&commands);
        if !unsalvaged.is_empty() {
            let salvage = Command::mirror(Subcommand::Salvage, &context.mirror.mirror);
            choices.push(format!(
                "Records that only Kafka has may also expire once they are saved: {}",
                salvage.on_topics(unsalvaged).full_line()
            ));
        }
        (removals, choices)
    }

    /// Kafka gets Tarn's limit with `--copy-configs`, and a missing topic can get no other.
    fn commands(&self, shortage: &Shortage) -> String {
        let name = &shortage.key.0;
        let topic = &self.copy.known.topics[name];
        let is_missing = topic.kafka_partitions == 0;
        let from_tarn = is_missing || self.context.options.copies_configs();
        let on_tarn = topic.limits.on_tarn.size;
        match on_tarn.filter(|limit| from_tarn && limit.bytes < shortage.needed_bytes) {
            Some(limit) => format!(
                "{}\nWith --copy-configs, Kafka gets that limit of Tarn. Set it back there too",
                limit.commands(&self.context.tarn, name, shortage.needed_bytes)
            ),
            None if is_missing => format!("With --copy-configs, {name} gets Tarn's limit on Kafka"),
            None => shortage.commands(&self.copy.kafka, 0),
        }
    }

    /// The files of the current failover. A file that cannot be listed counts as missing.
    async fn salvage_files(&self, all: &[&Pending<'_>]) -> BTreeMap<Key, SalvageFiles> {
        let mut failed_over_at_ms: BTreeMap<Key, i64> = BTreeMap::new();
        for pending in all {
            let state = &pending.partition.state;
            if state.kafka_only.records > 0 {
                failed_over_at_ms.insert(pending.key().clone(), state.failed_over_at_ms);
            }
        }
        let mut files: BTreeMap<Key, SalvageFiles> = BTreeMap::new();
        if failed_over_at_ms.is_empty() {
            return files;
        }
        let (admin, mirror) = (self.context.admin, Some(&*self.context.mirror.mirror));
        let Ok(listed) = admin.truncations(mirror, &Topics::All, &[]).await else {
            return files;
        };
        for file in listed.truncations {
            let key = (Str::from(&file.topic), file.partition);
            let since_ms = failed_over_at_ms.get(&key);
            if file.salvaged && since_ms.is_some_and(|since_ms| file.time_ms >= *since_ms) {
                let of_partition = files.entry(key).or_default();
                of_partition.push(file.first_offset..file.end_offset);
            }
        }
        files
    }

    async fn readers(
        &self,
        keys: Vec<Key>,
        unchecked: &mut Vec<String>,
    ) -> Result<BTreeMap<Key, Readers>> {
        let mut readers: BTreeMap<Key, Readers> = BTreeMap::new();
        let Transfer { kafka, groups, .. } = self.copy;
        for (group, offsets) in groups.read_latest(&self.context.tarn, &|_| true).await? {
            for (key, (offset, _)) in offsets {
                let of_partition = readers.entry(key).or_default();
                of_partition.entry(group.id.clone()).or_default().on_tarn = Some(offset);
            }
        }
        let lists_all = is_allowed_on_cluster(kafka, Operation::Describe).await;
        if !lists_all.unwrap_or(false) {
            unchecked.push(
                "only the groups on Kafka that the principal may describe were compared with \
                 retention.bytes, because it lacks DESCRIBE on the cluster"
                    .to_owned(),
            );
        }
        let keys = BTreeSet::from_iter(keys);
        // A failback needs no permission on the groups that only Kafka has.
        let on_kafka = match groups::read_latest(kafka, &|key| keys.contains(key)).await {
            Ok(groups) => groups,
            Err(error) => {
                unchecked.push(format!(
                    "the offsets of the groups on Kafka were not compared with retention.bytes: \
                     {error}"
                ));
                Vec::new()
            }
        };
        for (group, offsets) in on_kafka {
            for (key, (offset, _)) in offsets {
                let of_partition = readers.entry(key).or_default();
                let reader = of_partition.entry(group.id.clone()).or_default();
                reader.on_kafka = Some(KafkaOffset::reported(offset));
            }
        }
        Ok(readers)
    }
}

/// Whether markers can take a notable share of the history that Kafka would keep. Pure.
///
/// If the copied records alone reach the limit, the older records and the padded gap before the
/// copy expire anyway. A compacted log also has gaps between the copied records.
fn has_overhead(addition: &Addition, retention_bytes: i64, compacts: bool) -> bool {
    let padding = addition.marker_bytes - addition.skipped_bytes;
    let is_padded = padding > retention_bytes / OVERHEAD_DIVISOR;
    is_padded && (compacts || addition.record_bytes < retention_bytes)
}

#[cfg(test)]
mod tests {
    use super::Need::{OnlyOnKafka, Overhead, Unread};
    use super::Place::InCopy;
    use super::*;

    /// The failover was at offset 100, and Kafka has offsets 100 to 109 alone.
    const UNCOPIED: &str = r#"{"target":1,"failedOverAtMs":2,"producerId":3,"sequence":0,
        "start":100,"next":{"offset":100,"epoch":-1},"records":0,"expired":0,"copy":null,
        "kafkaNext":110,"kafkaOnly":{"records":10,"from":100,"to":110},"intent":null,
        "isResuming":false}"#;

    fn at(offset: i64) -> KafkaOffset {
        KafkaOffset::reported(offset)
    }

    fn on_kafka(offset: i64) -> Place {
        Place::OnKafka(at(offset))
    }

    fn uncopied() -> Checkpoint {
        serde_json::from_str(UNCOPIED).unwrap()
    }

    fn logs(state: &Checkpoint, kafka_start: i64) -> Logs<'_> {
        Logs {
            state,
            kafka_start: at(kafka_start),
            on_tarn: 40..200,
            first_new: 101,
            has_overhead: false,
            keeps_less: false,
            salvaged: &[],
        }
    }

    #[test]
    fn records_that_only_kafka_has_are_needed_unless_they_followed_the_return() {
        for (kafka_start, returned_at, expected) in [
            (50, None, Some(100)),
            (105, None, Some(105)),
            (110, None, None),
            (50, Some(105), Some(100)),
            (105, Some(105), None),
            (50, Some(100), None),
        ] {
            let mut state = uncopied();
            state.returned_at = returned_at.map(at);
            let found = logs(&state, kafka_start).oldest_needed(&Readers::new());
            let expected = expected.map(|offset| (on_kafka(offset), OnlyOnKafka));
            assert_eq!(found, expected, "{kafka_start} {returned_at:?}");
        }
    }

    #[test]
    fn only_the_lost_records_that_no_salvage_has_saved_are_needed() {
        let state = uncopied();
        for (kafka_start, files, needed, salvaged) in [
            (50, vec![], Some(100), None),
            (50, vec![(100, 110)], None, Some(100)),
            (50, vec![(90, 104), (104, 120)], None, Some(100)),
            (50, vec![(100, 104)], Some(104), Some(100)),
            (50, vec![(100, 104), (105, 110)], Some(104), Some(100)),
            (50, vec![(101, 110)], Some(100), None),
            (105, vec![(105, 110)], None, Some(105)),
            (110, vec![(100, 120)], None, None),
        ] {
            let files: SalvageFiles = files.into_iter().map(|(from, to)| from..to).collect();
            let partition = Logs {
                salvaged: &files,
                ..logs(&state, kafka_start)
            };
            let found = partition.oldest_needed(&Readers::new());
            let expected = needed.map(|offset| (on_kafka(offset), OnlyOnKafka));
            assert_eq!(found, expected, "{kafka_start} {files:?}");
            assert_eq!(partition.oldest_salvaged(), salvaged.map(at), "{files:?}");
        }
    }

    #[test]
    fn a_lower_limit_than_tarns_must_keep_the_whole_copy() {
        for (copy, expected) in [
            (None, InCopy(101)),
            (Some((at(110), at(120))), on_kafka(110)),
        ] {
            let mut state = uncopied();
            state.kafka_only.records = 0;
            state.copy = copy;
            let lower = Logs {
                keeps_less: true,
                ..logs(&state, 50)
            };
            let found = lower.oldest_needed(&Readers::new());
            assert_eq!(found, Some((expected, Need::Copied)));
        }
    }

    #[test]
    fn markers_displace_nothing_that_the_copied_records_would_displace_anyway() {
        for (record_bytes, marker_bytes, compacts, expected) in [
            (999, 179, false, true),
            (999, 178, false, false),
            (999, 178, true, false),
            (1_000, 179, false, false),
            (1_000, 179, true, true),
        ] {
            let addition = Addition {
                record_bytes,
                marker_bytes,
                skipped_bytes: 78,
                ..Addition::default()
            };
            let found = has_overhead(&addition, 1_000, compacts);
            assert_eq!(found, expected, "{addition:?} {compacts}");
        }
    }

    #[test]
    fn a_group_needs_the_records_from_its_offset_after_the_failback() {
        // The offsets on Tarn and on Kafka, and whether an earlier run has copied some records.
        for (on_tarn, kafka_offset, has_copy, expected) in [
            (None, Some(60), false, Some(on_kafka(60))),
            (None, Some(49), false, None),
            (None, Some(500), false, Some(on_kafka(110))),
            (Some(70), Some(60), false, Some(on_kafka(70))),
            (Some(70), Some(105), false, Some(on_kafka(105))),
            (Some(101), None, false, Some(on_kafka(100))),
            (Some(150), Some(10), false, Some(InCopy(150))),
            (Some(200), Some(60), false, None),
            (Some(200), Some(110), true, None),
            (Some(200), Some(115), true, Some(on_kafka(115))),
        ] {
            let mut state = uncopied();
            if has_copy {
                state.copy = Some((at(110), at(120)));
                state.kafka_next = at(120);
                state.returned_at = Some(at(120));
            }
            let reader = Reader {
                on_tarn,
                on_kafka: kafka_offset.map(at),
            };
            let found = logs(&state, 50).next_read(reader);
            assert_eq!(found, expected, "{on_tarn:?} {kafka_offset:?}");
        }
    }

    #[test]
    fn the_oldest_need_decides_and_an_overhead_may_displace_no_record() {
        let mut state = uncopied();
        let lagging = Reader {
            on_tarn: None,
            on_kafka: Some(at(60)),
        };
        let readers = Readers::from([("g".into(), lagging)]);
        let found = logs(&state, 50).oldest_needed(&readers);
        assert_eq!(found, Some((on_kafka(60), Unread("g".into()))));

        state.kafka_only.records = 0;
        assert_eq!(logs(&state, 50).oldest_needed(&Readers::new()), None);
        for (kafka_start, expected) in [(50, on_kafka(50)), (100, InCopy(101))] {
            let padded = Logs {
                has_overhead: true,
                ..logs(&state, kafka_start)
            };
            assert_eq!(padded.oldest_needed(&readers), Some((expected, Overhead)));
        }
    }
}
