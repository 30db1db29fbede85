//! The steps that change the bucket, and the checks of what it holds.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::Duration;

use super::bucket::{BucketFault, COPY, PRIMARY, is_data, is_manifest};
use super::claims::{Branch, Claim, require};
use super::history::Stage;
use super::plan::Arrivals;
use super::world::{World, now_ms, query};
use crate::cluster::{decode_segment, text};
use crate::requests::{Log, MIRROR, Result, TOPIC};

/// Longer than any window of a plan, and than any delay of a deletion.
const ALL_WINDOWS: Duration = Duration::from_hours(10 * 24);
/// The object in which a truncation ends is kept beside its successor.
const COPIES_MAX: usize = 2;
/// The newest point may need the manifest before the current one.
const MANIFESTS_MAX: usize = 2;

impl World<'_> {
    pub(super) fn repair_bucket(&self) {
        let has_late_writes = self.bucket.lock().fault() == Some(BucketFault::LosesResponses);
        self.bucket.lock().set_fault(None);
        if has_late_writes {
            self.host.sleep(Duration::from_secs(2));
        }
    }

    pub(super) fn empty_bucket(&mut self) {
        self.bucket.lock().objects.clear();
        for stage in [Stage::OnDisk, Stage::Uploaded, Stage::Replicated] {
            self.advance_marks(stage, Stage::Lost);
        }
    }

    pub(super) fn roll_back_bucket(&mut self) {
        for stage in [Stage::OnDisk, Stage::Uploaded] {
            self.advance_marks(stage, Stage::Lost);
        }
        let mut store = self.bucket.lock();
        store.objects.retain(|path, _| path.starts_with(COPY));
        for (path, object) in store.objects.clone() {
            let original = path.replacen(COPY, PRIMARY, 1);
            store.objects.insert(original, object);
        }
    }

    pub(super) fn lose_objects(&self) {
        self.bucket.lock().objects.retain(|path, _| !is_data(path));
    }

    fn advance_marks(&mut self, from: Stage, to: Stage) {
        for mark in self.marks.iter_mut().filter(|mark| mark.stage == from) {
            mark.stage = to;
        }
    }

    pub(super) fn replicate(&mut self, arrivals: Arrivals) {
        let mut store = self.bucket.lock();
        let mut has_new_manifest = false;
        let mut lacks_data = false;
        for (path, object) in store.objects.clone() {
            let copy = path.replacen(PRIMARY, COPY, 1);
            if store.objects.contains_key(&copy) {
                continue;
            }
            let arrives = match arrivals {
                Arrivals::All => true,
                Arrivals::Manifests => is_manifest(&path),
                Arrivals::Half => self.random.percent(50),
            };
            if arrives {
                has_new_manifest |= is_manifest(&path);
                store.objects.insert(copy, object);
            } else {
                lacks_data |= is_data(&path);
            }
        }
        self.reach_if(has_new_manifest && lacks_data, Branch::ManifestArrivedFirst);
        if arrivals == Arrivals::All {
            self.advance_marks(Stage::Uploaded, Stage::Replicated);
        }
    }

    /// The paths in the destination's bucket that contain `part`.
    pub(super) fn paths(&self, part: &str) -> Vec<String> {
        let store = self.bucket.lock();
        let paths = store
            .objects
            .keys()
            .filter(|path| path.starts_with(PRIMARY));
        paths.filter(|path| path.contains(part)).cloned().collect()
    }

    pub(super) fn topic_prefix(&self) -> Result<String> {
        let id = self
            .running()
            .find_map(|node| self.destination.topic_id(node));
        Ok(format!("/topics/{}/", id.ok_or("no node has the topic")?))
    }

    /// The data objects of a partition, by path.
    fn objects(&self, partition: usize) -> Result<BTreeMap<String, Log>> {
        let mut objects = BTreeMap::new();
        for path in self.paths(&format!("{}{partition}/data/", self.topic_prefix()?)) {
            let bytes = self.bucket.lock().objects[&path].bytes.clone();
            let log = decode_segment(bytes).map_err(|error| format!("{path}: {}", text(error)))?;
            objects.insert(path, log);
        }
        Ok(objects)
    }

    pub(super) fn upload(&mut self) -> Result {
        let mode = self.plan.mode;
        self.repair_bucket();
        let began_ms = now_ms();
        self.write(1)?;
        let is_tiered = mode.is_tiered() && !self.state().is_compacted;
        let is_archived = mode.has_archive() && mode.has_bucket();
        if is_tiered || is_archived {
            self.eventually(Claim::Progress, "upload the records", || {
                self.check_uploaded()
            })?;
        }
        if is_tiered {
            self.eventually(Claim::Progress, "delete local segments", || {
                self.check_evicted()
            })?;
        }
        if is_archived {
            self.eventually(Claim::Progress, "upload a point", || {
                self.host.sleep(Duration::from_millis(700));
                let list = query(&self.destination, &format!("restore {MIRROR} --list"))?;
                let newest_ms = list["bucket"]["newestPointMs"].as_i64();
                require(newest_ms > Some(began_ms), &list["warnings"])
            })?;
            self.advance_marks(Stage::OnDisk, Stage::Uploaded);
        }
        Ok(())
    }

    fn check_uploaded(&self) -> Result {
        let state = self.state();
        for (index, partition) in state.partitions.iter().enumerate() {
            let mut missing = partition.live();
            if state.is_compacted {
                let keys = missing
                    .0
                    .iter()
                    .map(|(offset, record)| (record.key, *offset));
                let latest = BTreeMap::from_iter(keys);
                missing
                    .0
                    .retain(|offset, record| latest[&record.key] == *offset && !record.tombstone);
            }
            for log in self.objects(index)?.values() {
                missing
                    .0
                    .retain(|offset, record| !log.records.contains(&(*offset, *record)));
            }
            require(
                missing.0.is_empty(),
                format_args!("{TOPIC}-{index} lacks {missing:?}"),
            )?;
        }
        Ok(())
    }

    fn check_evicted(&self) -> Result {
        for node in self.running() {
            let offsets = self.destination.segment_offsets(node);
            require(
                offsets.len() <= 1,
                format_args!("node {node} has segments at {offsets:?}"),
            )?;
        }
        Ok(())
    }

    fn check_no_deleted_object(&self) -> Result {
        for (index, partition) in self.state().partitions.iter().enumerate() {
            for (path, log) in self.objects(index)? {
                require(
                    log.end > partition.start,
                    format_args!("{path} has only deleted records"),
                )?;
            }
        }
        Ok(())
    }

    pub(super) fn check_erased(&self) -> Result {
        self.check_no_deleted_object()
            .map_err(|error| Claim::Erasure.violated(error))
    }

    pub(super) fn expect_no_garbage(&mut self) -> Result {
        self.repair()?;
        self.end_drill()?;
        // Expiry follows the skipped time after a grace period, which must be within the timeout.
        self.set_broker_config("archive.upload.interval.ms=300")?;
        self.eventually(Claim::Garbage, "delete the garbage", || {
            self.host.skip(ALL_WINDOWS);
            self.host.sleep(Duration::from_secs(2));
            self.check_no_garbage()
        })?;
        // A restart empties the caches, which would hide a missing object.
        if self.has_remote_records() {
            self.crash_all()?;
        }
        self.read()
    }

    fn check_no_garbage(&self) -> Result {
        self.check_no_deleted_object()?;
        let prefix = self.topic_prefix()?;
        for index in 0..self.plan.partitions {
            let mut copies = BTreeMap::<_, usize>::new();
            for batch in self
                .objects(index)?
                .into_values()
                .flat_map(|log| log.batches)
            {
                let count = copies.entry(batch).or_default();
                *count += 1;
                let detail = format_args!("{TOPIC}-{index} has {count} copies of batch {batch:?}");
                require(*count <= COPIES_MAX, detail)?;
            }
            let manifests = self.paths(&format!("{prefix}{index}/manifests/"));
            require(
                manifests.len() <= MANIFESTS_MAX,
                format_args!("{manifests:?}"),
            )?;
        }
        // The objects of a spare cluster are not the destination's to delete.
        let own = self.paths(&prefix);
        let archives = BTreeSet::from_iter(own.iter().filter_map(|path| path.split('/').nth(1)));
        for archive in archives {
            for path in self.paths(&format!("{archive}/topics/")) {
                require(
                    path.contains(&prefix),
                    format_args!("{path} is of a deleted topic"),
                )?;
            }
        }
        Ok(())
    }

    pub(super) fn expect_released(&self) -> Result {
        self.eventually(Claim::Garbage, "release the removed segments", || {
            for node in self.running() {
                let dir = self.destination.data_dir(node).join("archive").join(MIRROR);
                for log in fs::read_dir(dir).map_err(text)?.flatten() {
                    for entry in fs::read_dir(log.path()).into_iter().flatten().flatten() {
                        require(!entry.path().is_dir(), entry.path().display())?;
                    }
                }
            }
            Ok(())
        })
    }

    pub(super) fn expect_single_downloads(&self) -> Result {
        let downloads = self.bucket.lock().downloads.clone();
        let is_single = BTreeSet::from_iter(&downloads).len() == downloads.len();
        require(
            is_single,
            Claim::Progress.violated(format!("it downloaded {downloads:?}")),
        )
    }
}
