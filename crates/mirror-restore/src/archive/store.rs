//! The restore points on this broker, in `archive/MIRROR/points` of a log directory, and what else
//! it remembers of each mirror, in `archive/MIRROR/summary`. Both outlive the mirror.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::Mutex;
use tarn_archive::ArchiveError;
use tarn_archive::point::{self, Point};
use tarn_archive::summary::Summary;
use tarn_log::private;
use tarn_replica::ReplicaManager;
use tarn_wire::Str;
use tracing::warn;

const POINTS: &str = "points";
const SUMMARY: &str = "summary";

/// What this broker has of one mirror.
#[derive(Debug, Default)]
pub(super) struct Stored {
    /// The file and the size of each point, by its time.
    pub points: BTreeMap<i64, (PathBuf, u64)>,
    pub summary: Summary,
    /// When the first of the summary's topics was gone. It spares each second a pass over them.
    pub first_gone_ms: Option<i64>,
}

impl Stored {
    fn set_summary(&mut self, summary: Summary) {
        self.first_gone_ms = summary.topics.values().filter_map(|it| it.gone_ms).min();
        self.summary = summary;
    }
}

/// Only [`PointStore::with`] and [`PointStore::mirrors`] do not block on disk.
pub(super) struct PointStore {
    replicas: Arc<ReplicaManager>,
    mirrors: Mutex<BTreeMap<Str, Stored>>,
    loaded: OnceLock<()>,
    /// Held while a summary is changed and written.
    writing: Mutex<()>,
}

fn write_durably(path: &Path, bytes: &[u8]) -> io::Result<()> {
    private::create_dir_all(path.parent().unwrap_or(path))?;
    private::replace_file(path, &path.with_file_name("new.tmp"), bytes)
}

fn load_mirror(folder: &Path, stored: &mut Stored) -> io::Result<()> {
    let path = folder.join(SUMMARY);
    if path.exists() {
        match Summary::decode(&path.to_string_lossy(), &fs::read(&path)?) {
            Ok(summary) if summary.revision > stored.summary.revision => {
                stored.set_summary(summary)
            }
            Ok(_) => {}
            Err(error) => warn!(%error, "ignoring the summary of an archive"),
        }
    }
    if !folder.join(POINTS).exists() {
        return Ok(());
    }
    for entry in fs::read_dir(folder.join(POINTS))? {
        let entry = entry?;
        if let Some(time_ms) = entry.file_name().to_str().and_then(point::parse_file_name) {
            stored
                .points
                .insert(time_ms, (entry.path(), entry.metadata()?.len()));
        }
    }
    Ok(())
}

impl PointStore {
    pub(super) fn new(replicas: Arc<ReplicaManager>) -> PointStore {
        PointStore {
            replicas,
            mirrors: Mutex::default(),
            loaded: OnceLock::new(),
            writing: Mutex::default(),
        }
    }

    /// Reads the directories, unless that was done.
    pub(super) fn load(&self) {
        self.loaded.get_or_init(|| {
            let mut all = BTreeMap::<Str, Stored>::new();
            for removals in self
                .replicas
                .log_dirs()
                .iter()
                .map(|it| it.state().removals())
            {
                let load = |mirror: String| {
                    let folder = removals.folder_of(&mirror);
                    load_mirror(&folder, all.entry(mirror.into()).or_default())
                };
                let mirrors = removals.mirrors();
                if let Err(error) = mirrors.and_then(|it| it.into_iter().try_for_each(load)) {
                    warn!(%error, "cannot read the restore points of a log directory");
                }
            }
            *self.mirrors.lock() = all;
        });
    }

    pub(super) fn mirrors(&self) -> Vec<Str> {
        self.mirrors.lock().keys().cloned().collect()
    }

    pub(super) fn with<T>(&self, mirror: &str, read: impl FnOnce(&Stored) -> T) -> T {
        read(
            self.mirrors
                .lock()
                .get(mirror)
                .unwrap_or(&Stored::default()),
        )
    }

    /// Where new files of a mirror go.
    fn folder(&self, mirror: &str) -> io::Result<PathBuf> {
        let mut states = self.replicas.log_dirs().iter().map(|it| it.state());
        let state = states.find(|it| it.offline_reason().is_none());
        let state = state.ok_or_else(|| io::Error::other("no log directory is online"))?;
        Ok(state.removals().folder_of(mirror))
    }

    /// Changes a mirror's summary, and writes it if it differs.
    pub(super) fn update(&self, mirror: &Str, change: impl FnOnce(&mut Summary)) -> io::Result<()> {
        self.load();
        let _writing = self.writing.lock();
        let before = self.with(mirror, |it| it.summary.clone());
        let mut summary = before.clone();
        change(&mut summary);
        if summary == before {
            return Ok(());
        }
        summary.revision += 1;
        let bytes = summary.encode().map_err(io::Error::other)?;
        // It also applies if a full disk keeps it from being written.
        self.mirrors
            .lock()
            .entry(mirror.detach())
            .or_default()
            .set_summary(summary);
        write_durably(&self.folder(mirror)?.join(SUMMARY), &bytes)
    }

    pub(super) fn add(&self, mirror: &Str, time_ms: i64, bytes: &[u8]) -> io::Result<()> {
        let point = Point::decode("the point", bytes).map_err(io::Error::other)?;
        self.load();
        let newest_ms = self.with(mirror, |stored| stored.points.keys().last().copied());
        self.update(mirror, |summary| match Some(time_ms) < newest_ms {
            true => summary.add_earlier_point(time_ms, &point),
            false => summary.add_point(time_ms, &point),
        })?;
        let _writing = self.writing.lock();
        let path = self
            .folder(mirror)?
            .join(POINTS)
            .join(point::file_name(time_ms));
        write_durably(&path, bytes)?;
        let mut mirrors = self.mirrors.lock();
        let points = &mut mirrors.entry(mirror.detach()).or_default().points;
        points.insert(time_ms, (path, bytes.len() as u64));
        Ok(())
    }

    /// The checked bytes of a point, and what they say.
    pub(super) fn read(&self, mirror: &str, time_ms: i64) -> Result<(Bytes, Point), ArchiveError> {
        self.load();
        let path = self.with(mirror, |it| Some(it.points.get(&time_ms)?.0.clone()));
        let path = path.ok_or_else(|| ArchiveError::Missing("the point".into()))?;
        let name = path.to_string_lossy();
        let failed = |error| ArchiveError::Request(format!("cannot read {name}: {error}").into());
        let bytes = fs::read(&path).map_err(failed)?;
        let point = Point::decode(&name, &bytes)?;
        Ok((bytes.into(), point))
    }

    pub(super) fn delete(&self, mirror: &str, time_ms: i64) -> io::Result<()> {
        if let Some((path, _)) = self.with(mirror, |stored| stored.points.get(&time_ms).cloned())
            && let Err(error) = fs::remove_file(path)
            && error.kind() != io::ErrorKind::NotFound
        {
            return Err(error);
        }
        if let Some(stored) = self.mirrors.lock().get_mut(mirror) {
            stored.points.remove(&time_ms);
        }
        Ok(())
    }
}
