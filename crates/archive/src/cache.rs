//! A bounded cache whose readers never wait: a miss starts a download, and the reader is woken
//! when that has ended.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tarn_log::{Download, LogError};
use tarn_types::BoxFuture;
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::error::ArchiveError;
use crate::manifest::ObjectId;

/// A failed download is retried after this time. Readers get its error until one succeeds.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// An entry that is being read stays for this long after a read. Otherwise more readers than fit
/// would evict each other's entries, and none would make progress.
const READER_PATIENCE: Duration = Duration::from_secs(5);
/// The same, when the room is wanted only for reading ahead.
const READ_AHEAD_PATIENCE: Duration = Duration::from_secs(30);

/// A fetch reads twice, first to learn that there is enough. The second read follows within this.
const SECOND_READ_WITHIN: Duration = Duration::from_millis(100);
/// A reader that found no room tries again after this time.
const ROOM_BACKOFF: Duration = Duration::from_millis(50);

/// An object or a manifest, and the position in it at which the entry begins.
pub(crate) type Key = (ObjectId, usize);
pub(crate) type Wake = Arc<dyn Fn() + Send + Sync>;
/// Gives a value and its size.
pub(crate) type Load<T> = BoxFuture<'static, Result<(T, u64), ArchiveError>>;

struct Entry<T> {
    /// `None` during the first download.
    content: Option<Result<Arc<T>, (ArchiveError, Instant)>>,
    /// `None` unless it is being downloaded.
    waiters: Option<Vec<Wake>>,
    /// Signals the end of a download.
    ended: watch::Sender<()>,
    bytes: u64,
    used: Instant,
    /// It can be evicted at once.
    is_spent: bool,
}

impl<T> Entry<T> {
    fn download(&self) -> Download {
        let ended = self.ended.subscribe();
        Download::new(move || {
            let mut ended = ended.clone();
            Box::pin(async move { ended.changed().await.unwrap_or_default() })
        })
    }

    /// The lowest is evicted first. A slow reader returns to an entry that it has not finished,
    /// however old that is.
    fn worth(&self) -> (bool, Instant) {
        (!self.is_spent, self.used)
    }
}

pub(crate) struct Cache<T> {
    runtime: Handle,
    bytes_max: u64,
    entries_max: usize,
    entries: Mutex<HashMap<Key, Entry<T>>>,
}

impl<T: Send + Sync + 'static> Cache<T> {
    pub(crate) fn new(runtime: Handle, bytes_max: u64, entries_max: usize) -> Arc<Cache<T>> {
        Arc::new(Cache {
            runtime,
            bytes_max,
            entries_max,
            entries: Mutex::default(),
        })
    }

    /// The value, which takes at most about `bytes`. Without a `wake`, it is only read ahead.
    pub(crate) fn get(
        self: &Arc<Self>,
        id: Key,
        bytes: u64,
        wake: Option<&Wake>,
        download: impl FnOnce() -> Load<T>,
    ) -> Result<Arc<T>, LogError> {
        let (mut entries, now) = (self.entries.lock(), Instant::now());
        if !entries.contains_key(&id) && !self.make_room(&mut entries, bytes, wake.is_none()) {
            let backoff = Download::new(|| Box::pin(tokio::time::sleep(ROOM_BACKOFF)));
            return Err(LogError::RemotePending(backoff));
        }
        let entry = entries.entry(id).or_insert(Entry {
            content: None,
            waiters: None,
            ended: watch::Sender::default(),
            bytes,
            used: now,
            is_spent: false,
        });
        if wake.is_some() {
            (entry.used, entry.is_spent) = (now, false);
        }
        let (error, is_due) = match &entry.content {
            Some(Ok(value)) => return Ok(Arc::clone(value)),
            Some(Err((error, at))) => (
                error.clone().into(),
                wake.is_some() && now > *at + RETRY_AFTER,
            ),
            None => (LogError::RemotePending(entry.download()), true),
        };
        if is_due && entry.waiters.is_none() {
            entry.waiters = Some(Vec::new());
            let (cache, download) = (Arc::clone(self), download());
            self.runtime
                .spawn(async move { cache.finish(id, download.await) });
        }
        if let (Some(waiters), Some(wake)) = (&mut entry.waiters, wake)
            && !waiters.iter().any(|it| Arc::ptr_eq(it, wake))
        {
            waiters.push(Arc::clone(wake));
        }
        Err(error)
    }

    /// Reading ahead may fill only half of the cache with entries that are not spent.
    fn make_room(&self, entries: &mut HashMap<Key, Entry<T>>, bytes: u64, is_ahead: bool) -> bool {
        let patience = if is_ahead {
            READ_AHEAD_PATIENCE
        } else {
            READER_PATIENCE
        };
        let is_evictable =
            |it: &Entry<T>| it.waiters.is_none() && (it.is_spent || it.used.elapsed() > patience);
        let usage = |all: &mut dyn Iterator<Item = &Entry<T>>| {
            all.fold((bytes, 1), |(sum, count), it| (sum + it.bytes, count + 1))
        };
        let (busy_bytes, busy) = usage(&mut entries.values().filter(|it| !is_evictable(it)));
        if is_ahead && (2 * busy_bytes > self.bytes_max || 2 * busy > self.entries_max) {
            return false;
        }
        loop {
            let (sum, count) = usage(&mut entries.values());
            if entries.is_empty() || (sum <= self.bytes_max && count <= self.entries_max) {
                return true;
            }
            let evictable = entries.iter().filter(|it| is_evictable(it.1));
            let Some(oldest) = evictable.min_by_key(|it| it.1.worth()).map(|it| *it.0) else {
                return false;
            };
            if entries[&oldest].used.elapsed() < SECOND_READ_WITHIN {
                return false;
            }
            // Freeing the blocks of a file takes milliseconds.
            let evicted = entries.remove(&oldest);
            self.runtime.spawn_blocking(move || drop(evicted));
        }
    }

    fn finish(&self, id: Key, result: Result<(T, u64), ArchiveError>) {
        let waiters = self.entries.lock().get_mut(&id).and_then(|entry| {
            entry.used = Instant::now();
            entry.is_spent = result.is_err();
            entry.content = Some(match result {
                Ok((value, bytes)) => {
                    entry.bytes = bytes;
                    Ok(Arc::new(value))
                }
                Err(error) => Err((error, Instant::now())),
            });
            entry.ended.send_replace(());
            entry.waiters.take()
        });
        waiters.into_iter().flatten().for_each(|wake| wake());
    }

    /// Its reader does not need the entry again soon.
    pub(crate) fn spend(&self, id: Key) {
        if let Some(entry) = self.entries.lock().get_mut(&id) {
            entry.is_spent = true;
        }
    }

    /// Drops everything that is not being downloaded.
    pub(crate) fn clear(&self) {
        self.entries.lock().retain(|_, it| it.waiters.is_some());
    }

    /// The errors of the downloads that have failed for a reader within `age`.
    pub(crate) fn failures(&self, age: Duration) -> Vec<ArchiveError> {
        let entries = self.entries.lock();
        let failures = entries
            .values()
            .filter_map(|it| it.content.as_ref()?.as_ref().err());
        let recent = failures.filter(|it| it.1.elapsed() < age);
        recent.map(|it| it.0.clone()).collect()
    }
}
