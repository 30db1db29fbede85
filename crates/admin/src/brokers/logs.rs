//! Reads one partition with the client's [`LogReader`], across leader changes.

use tarn_client::{
    Bound, FetchOptions, FetchResult, FetchSize, IsolationLevel, Leader, LogReader, Read,
    ReadError, ReadOutcome,
};
use tarn_wire::ErrorCode;

use super::{Brokers, Key, Result, label};
use crate::error::AdminError;

/// Sends fetches with `read_committed` in the requests that concurrent reads share.
struct SharedFetches<'a>(&'a Brokers);

impl Leader for SharedFetches<'_> {
    type Error = AdminError;

    async fn fetch_one(&mut self, read: Read, _: FetchOptions) -> Result<FetchResult> {
        // A shared request has already turned its error code and its quota into an error.
        Ok(FetchResult {
            code: ErrorCode::NONE,
            throttle_ms: 0,
            partitions: self.0.fetch_shared(&read).await?,
        })
    }

    async fn log_start(&mut self, key: &Key) -> Result<Option<i64>> {
        let keys = std::slice::from_ref(key);
        Ok(self.0.list_offsets(keys, Bound::LogStart).await?.pop())
    }

    async fn is_local(&mut self, key: &Key, offset: i64) -> Result<bool> {
        self.0.is_local(key, offset).await
    }
}

/// Sends each fetch in a request of its own.
struct SingleFetches<'a>(&'a Brokers);

impl Leader for SingleFetches<'_> {
    type Error = AdminError;

    async fn fetch_one(&mut self, read: Read, options: FetchOptions) -> Result<FetchResult> {
        let leader = self.0.cluster.broker(self.0.leader(&read.key)?).await?;
        Ok(leader.fetch(&[read], options).await?)
    }

    async fn is_local(&mut self, key: &Key, offset: i64) -> Result<bool> {
        self.0.is_local(key, offset).await
    }
}

impl Brokers {
    /// Reads from one offset on. A response that withholds a batch is retried up to the retry
    /// limit. With `read_uncommitted`, a deleted offset is the error OFFSET_OUT_OF_RANGE.
    pub async fn read_log(&self, read: &Read, isolation: IsolationLevel) -> Result<ReadOutcome> {
        // The box keeps the futures of the callers small.
        self.retrying(|| Box::pin(self.read_once(read, isolation)))
            .await
    }

    async fn read_once(&self, read: &Read, isolation: IsolationLevel) -> Result<ReadOutcome> {
        let size = FetchSize::fixed(read.max_bytes);
        let mut reader = LogReader::new(read.key.clone(), isolation, size);
        let offset = read.offset;
        let result = match isolation {
            IsolationLevel::ReadCommitted => reader.read(&mut SharedFetches(self), offset).await?,
            IsolationLevel::ReadUncommitted => {
                reader.read(&mut SingleFetches(self), offset).await?
            }
        };
        result.map_err(|error| self.read_error(read, error))
    }

    async fn is_local(&self, key: &Key, offset: i64) -> Result<bool> {
        let leader = self.cluster.broker(self.leader(key)?).await?;
        let starts = leader.local_starts(std::slice::from_ref(key)).await?;
        Ok(matches!(starts.get(key), Some(Ok(start)) if *start <= offset))
    }

    fn read_error(&self, read: &Read, error: ReadError) -> AdminError {
        let name = self.name;
        let partition = label(&read.key);
        match error {
            ReadError::RequestRejected(code) => self.rejected_with(code, "fetch"),
            ReadError::PartitionRejected(error) => {
                self.rejected(&error, &format!("read {partition}"))
            }
            ReadError::BeyondLogEnd => AdminError::Differs(format!(
                "{name} has lost records: {partition} ends before offset {}. Run the command again",
                read.offset
            )),
            ReadError::Malformed(error, _) => {
                AdminError::Failed(format!("Cannot read {partition} on {name}: {error}"))
            }
            ReadError::NoBatch { .. } => self.no_records(read),
        }
    }

    /// The retriable error for a read that has returned no batch.
    pub fn no_records(&self, read: &Read) -> AdminError {
        AdminError::Retriable(format!(
            "{} returned no records of {} at offset {}",
            self.name,
            label(&read.key),
            read.offset
        ))
    }
}
