//! A log in a directory of its own.

use std::sync::Arc;

use tarn_log::{AbortedTxn, LogConfig, LogDirState, LogError, OpenOptions, PartitionLog};
use tarn_records::batches;
use tarn_types::now_ms;
use tempfile::TempDir;

const TOPIC_ID: &str = "MkU3OEVBNTcwNTJENDM2Qg";

pub(super) struct Replica {
    pub log: Arc<PartitionLog>,
    pub root: TempDir,
}

impl Replica {
    fn open(
        root: &TempDir,
        config: LogConfig,
        state: Arc<LogDirState>,
        start: i64,
    ) -> Arc<PartitionLog> {
        let options = OpenOptions {
            clean_shutdown: false,
            recovery_point: None,
            log_start_offset: start,
            high_watermark: i64::MAX,
            topic_id: Some(TOPIC_ID.into()),
            now_ms: now_ms(),
            dir_state: state,
        };
        PartitionLog::open(&root.path().join("t-0"), config, options).unwrap()
    }

    pub(super) fn new(config: LogConfig) -> Replica {
        // The syncs of a disk would take most of the time.
        let root = TempDir::new_in("/dev/shm")
            .or_else(|_| TempDir::new())
            .unwrap();
        let log = Replica::open(&root, config, LogDirState::detached(root.path()), 0);
        Replica { log, root }
    }

    pub(super) fn kill_and_restart(&mut self) {
        self.log.flush().unwrap();
        let (config, state) = (
            LogConfig::clone(&self.log.config()),
            self.log.dir_state().clone(),
        );
        let start = self.log.local_start_offset();
        self.log = Replica::open(&self.root, config, state, start);
    }
}

/// Repeats a read after each download, which another runtime must run.
pub(super) fn downloaded<T>(mut read: impl FnMut() -> Result<T, LogError>) -> Result<T, LogError> {
    loop {
        match read() {
            Err(LogError::RemotePending(download)) => {
                let runtime = tokio::runtime::Builder::new_current_thread()
                    .enable_time()
                    .build();
                runtime.unwrap().block_on(download.ended());
            }
            result => return result,
        }
    }
}

/// The batches and the aborted transactions that a consumer gets.
pub(super) fn consume(log: &PartitionLog) -> Result<(Vec<u8>, Vec<AbortedTxn>), LogError> {
    let mut all = Vec::new();
    let mut aborted = Vec::new();
    let mut offset = log.log_start_offset();
    while let Some(slice) = downloaded(|| log.read(offset, 2_000, i64::MAX, true))? {
        aborted.extend(log.with_right_indexes(|| log.aborted_in(offset, &slice, i64::MAX))?);
        let bytes = slice.read()?;
        let whole = &bytes[..tarn_records::whole_batches_len(&bytes)];
        offset = batches(whole).last().unwrap()?.header.next_offset();
        all.extend_from_slice(whole);
    }
    Ok((all, aborted))
}

pub(super) fn read_all(log: &PartitionLog) -> Vec<u8> {
    consume(log).unwrap().0
}
