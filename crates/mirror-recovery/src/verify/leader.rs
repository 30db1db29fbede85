//! Compares the partitions that one broker of the source leads. The next Fetch is in flight while a
//! blocking thread compares the last one. Much data from a distant broker is read in parallel
//! ranges; whatever those leave, including every error, goes to the pass's own connection.

use std::mem::take;
use std::time::Duration;

use futures_util::TryFutureExt;
use parking_lot::Mutex;
use tarn_client::{Connection, Handle, LocalStarts, REMOTE_READ_WAIT_MS};
use tarn_fetch::{ConnectionPool, LogBounds, RangeKey, RangeRead, RangeReader};
use tarn_mirror_model::config::SourceSettings;
use tarn_mirror_source::source::{PARALLEL_BYTES_MIN, SourceClient, list_bounds};
use tarn_types::NodeId;
use tarn_wire::messages::VerifyMirrorResponse;
use tokio::time::Instant;

use super::cursor::{Cursor, Status, step_all};
use super::fetch::{Fetched, Fetcher, Rate, text};

/// Partitions that are fetched together, whatever their size.
const GROUP_PARTITIONS: usize = 64;
/// Small partitions form larger groups, up to these limits.
const GROUP_PARTITIONS_MAX: usize = 1_000;
const GROUP_BYTES_MAX: u64 = 64 << 20;
/// How long the own connection is used before ranges are tried again.
const RANGES_RETRY: Duration = Duration::from_secs(10);
/// The source may have closed a connection that was idle for longer.
const IDLE_MAX: Duration = Duration::from_secs(30);

/// The work of one attempt at one source broker.
pub(super) struct AtLeader<'a> {
    pub(super) leader: NodeId,
    pub(super) source: &'a SourceClient,
    pub(super) settings: &'a SourceSettings,
    /// The mirror's extra connections to this broker.
    pub(super) pool: Option<ConnectionPool>,
    pub(super) fetcher: &'a mut Fetcher,
    pub(super) progress: &'a Progress,
    /// For the response that is compared, the one that arrives, and the local log.
    pub(super) buffers: (Fetched, Fetched, Vec<u8>),
}

impl AtLeader<'_> {
    /// Returns the partitions that need another attempt.
    pub(super) async fn run(mut self, mut cursors: Vec<Cursor>) -> Vec<Cursor> {
        let (connected, _) = tokio::join!(
            async { tokio::try_join!(self.connect(), self.handle()) },
            self.open_pool(unsampled_bytes(&cursors)),
        );
        let mut connection = connected.map(|(connection, _)| connection);
        let mut suspended = Vec::new();
        while !cursors.is_empty() {
            let size = group_size(cursors.iter().map(Cursor::remaining_bytes));
            let mut group = Vec::from_iter(cursors.drain(..size));
            if let Ok(open) = &mut connection
                && let Err(reason) = self.compare(open, &mut group).await
            {
                connection = Err(reason);
            }
            let error = connection.as_ref().err().map(String::as_str);
            suspended.extend(self.progress.end_attempt(group, error));
        }
        suspended
    }

    async fn connect(&self) -> Result<Connection, String> {
        let cluster = self.source.cluster().map_err(|e| e.to_string())?;
        let client_id = self.settings.client_id("verify-");
        let timeout = cluster.options().connection.request_timeout;
        let connecting = cluster.open_dedicated(self.leader, client_id, timeout);
        connecting.await.map_err(text)
    }

    async fn handle(&self) -> Result<Handle, String> {
        let cluster = self.source.cluster().map_err(|e| e.to_string())?;
        cluster.broker(self.leader).await.map_err(text)
    }

    /// The connection that asks has proven the cluster id at the leader's address.
    async fn ask_bounds(&self, cursors: &mut [Cursor]) -> Result<(Handle, LocalStarts), String> {
        let handle = self.handle().await?;
        let keys: Vec<_> = cursors.iter().map(Cursor::key).collect();
        let ask = |end| list_bounds(self.source, &handle, &keys, end).map_err(|e| e.to_string());
        let ask_local = handle.local_starts(&keys).map_ok(LocalStarts).map_err(text);
        let (starts, ends, local_starts) = tokio::try_join!(ask(false), ask(true), ask_local)?;
        let before = offsets(cursors);
        for (cursor, bounds) in cursors.iter_mut().zip(starts.into_iter().zip(ends)) {
            cursor.source_local_start = local_starts.get(&cursor.key());
            match bounds {
                (Ok(start), Ok(end)) => cursor.take_bounds(LogBounds { start, end }),
                (Err(why), _) | (_, Err(why)) => cursor.refused("ListOffsets", &why),
            }
        }
        self.progress.count(before, cursors);
        Ok((handle, local_starts))
    }

    /// Fetches and compares until none of these partitions is running.
    async fn compare(
        &mut self,
        connection: &mut Connection,
        cursors: &mut Vec<Cursor>,
    ) -> Result<(), String> {
        let (mut handle, local_starts) = self.ask_bounds(cursors).await?;
        let mut ranges_due = Instant::now();
        self.buffers.0.clear();
        while cursors.iter().any(Cursor::is_running) {
            let now = Instant::now();
            if now >= ranges_due {
                self.compare_ranges(&handle, cursors).await;
                if now.elapsed() > IDLE_MAX {
                    *connection = self.connect().await?;
                    handle = self.handle().await?;
                }
                ranges_due = Instant::now() + RANGES_RETRY;
            }
            let (last, mut next, local) = take(&mut self.buffers);
            let mut has_room = local_starts.room();
            let wanted = cursors.iter().filter_map(|it| it.wanted(&last));
            let wanted = wanted.filter(|it| has_room(&it.key, it.offset)).collect();
            let before = offsets(cursors);
            let comparing = step_all(take(cursors), (last, local), |_, cursor, (last, local)| {
                cursor.take(last, local);
            });
            let fetching = self.fetcher.fetch(connection, &handle, wanted, &mut next);
            let ((moved, (last, local)), fetched) = tokio::join!(comparing, fetching);
            *cursors = moved;
            self.progress.count(before, cursors);
            self.progress.0.lock().bytes_fetched += next.buffer.len() as i64;
            self.buffers = (next, last, local);
            fetched?;
        }
        Ok(())
    }

    /// Opens the pool, if a read of this size is worth it.
    async fn open_pool(&self, bytes: u64) -> Option<ConnectionPool> {
        let is_worth_it = bytes >= PARALLEL_BYTES_MIN && self.fetcher.may_go_faster();
        let pool = self.pool.clone().filter(|_| is_worth_it)?;
        let first_second = bytes.min(self.fetcher.rate.bytes_per_second() as u64);
        pool.open(first_second).await.then_some(pool)
    }

    /// Compares as much as parallel ranges deliver, which is nothing from a broker that is near.
    async fn compare_ranges(&mut self, handle: &Handle, cursors: &mut Vec<Cursor>) {
        let Some(pool) = self.open_pool(unsampled_bytes(cursors)).await else {
            return;
        };
        let mut reader = RangeReader::new(pool);
        reader.options.wait_ms = REMOTE_READ_WAIT_MS;
        for (index, cursor) in cursors.iter().enumerate() {
            let (topic, partition) = cursor.key();
            let epoch = handle.leader_epoch(&topic, partition);
            let mut read = RangeRead::new(topic, partition, epoch, cursor.remaining());
            read.local_start = cursor.source_local_start;
            let rate = self.fetcher.rate.clone();
            reader.add(RatedRead { index, rate }, read);
        }
        while let Some((RatedRead { index, .. }, chunk)) = reader.next().await {
            let Ok(chunk) = chunk else { continue };
            self.progress.0.lock().bytes_fetched += chunk.records.len() as i64;
            let remaining = cursors[index].remaining();
            if remaining.is_empty() || !chunk.offsets.contains(&remaining.start) {
                reader.retain(|read| read.index != index);
                continue;
            }
            let before = offsets(&cursors[index..=index]);
            let state = (take(&mut self.buffers), chunk);
            let start = remaining.start;
            let comparing = step_all(take(cursors), state, move |at, cursor, (buffers, chunk)| {
                if at == index {
                    let (_, fetched, local) = buffers;
                    fetched.set_chunk(cursor.key(), start, chunk);
                    cursor.take(fetched, local);
                }
            });
            (*cursors, (self.buffers, _)) = comparing.await;
            self.progress.count(before, &cursors[index..=index]);
        }
    }
}

fn unsampled_bytes(cursors: &[Cursor]) -> u64 {
    let whole = cursors.iter().filter(|cursor| !cursor.is_sample());
    whole.map(Cursor::remaining_bytes).sum()
}

/// The ranges of the cursor with this index, under the rate of the pass.
#[derive(Clone)]
struct RatedRead {
    index: usize,
    rate: Rate,
}

impl RangeKey for RatedRead {
    fn may_request(&self) -> bool {
        self.rate.has_room()
    }

    fn count(&self, bytes: usize) {
        self.rate.record(bytes, Instant::now());
    }
}

/// How many of the partitions with these sizes in bytes form the next group.
fn group_size(sizes: impl Iterator<Item = u64>) -> usize {
    let mut total = 0;
    let candidates = sizes.take(GROUP_PARTITIONS_MAX).enumerate();
    let group = candidates.take_while(|(index, bytes)| {
        total += bytes;
        *index < GROUP_PARTITIONS || total <= GROUP_BYTES_MAX
    });
    group.count()
}

/// What the next step of a pass reports.
pub(super) struct Progress(pub(super) Mutex<VerifyMirrorResponse>);

impl Progress {
    /// Adds what these partitions did since their [`offsets`] were `before`.
    pub(super) fn count(&self, before: (i64, i64), cursors: &[Cursor]) {
        let (now, mut progress) = (offsets(cursors), self.0.lock());
        progress.offsets_done = progress.offsets_done.saturating_add(now.0 - before.0);
        progress.offsets_total = progress.offsets_total.saturating_add(now.1 - before.1);
    }

    /// Reports the results, and returns the other partitions for the next attempt.
    pub(super) fn end_attempt(&self, cursors: Vec<Cursor>, error: Option<&str>) -> Vec<Cursor> {
        let mut suspended = Vec::new();
        for mut cursor in cursors {
            if let (Status::Running, Some(reason)) = (cursor.status, error) {
                cursor.suspend(reason);
            }
            match cursor.status {
                Status::Finished => self.0.lock().partitions.push(cursor.comparison.result),
                _ => suspended.push(cursor),
            }
        }
        suspended
    }
}

/// Offsets that are done, and all offsets.
pub(super) fn offsets(cursors: &[Cursor]) -> (i64, i64) {
    let results = cursors.iter().map(|it| &it.comparison.result);
    results.fold((0, 0), |(done, all): (i64, i64), it| {
        let done = done.saturating_add(it.next_offset - it.start_offset);
        (done, all.saturating_add(it.end_offset - it.start_offset))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_partitions_share_their_requests() {
        for (partitions, bytes, expected) in [
            (1, 1 << 40, 1),
            (500, 1 << 30, 64),
            (500, 1 << 19, 128),
            (500, 1_000, 500),
            (5_000, 0, 1_000),
        ] {
            assert_eq!(group_size(std::iter::repeat_n(bytes, partitions)), expected);
        }
    }
}
