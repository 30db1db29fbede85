//! Runs blocking reads of logs that may be tiered. No thread waits for the bucket: the work returns
//! at a batch that is not cached, and is called again after its download.

use tarn_log::{Download, LogError};

/// Why a read has stopped.
#[derive(Debug)]
pub enum ReadError {
    /// It can continue after this download.
    Pending(Download),
    /// It cannot continue.
    Failed(String),
}

impl From<LogError> for ReadError {
    fn from(error: LogError) -> ReadError {
        match error {
            LogError::RemotePending(download) => ReadError::Pending(download),
            error => ReadError::Failed(error.to_string()),
        }
    }
}

impl From<String> for ReadError {
    fn from(reason: String) -> ReadError {
        ReadError::Failed(reason)
    }
}

/// Calls `work` on a blocking thread until it needs no further download. Work that reads more than
/// a few batches must keep its position between calls, because the cache may not hold them all.
pub async fn read_log<T: Send + 'static>(
    mut work: impl FnMut() -> Result<T, ReadError> + Send + 'static,
) -> Result<T, String> {
    loop {
        // Work that has ended is dropped on that thread too, because it may own files.
        let call = tokio::task::spawn_blocking(move || match work() {
            Ok(value) => Ok(Ok(value)),
            Err(ReadError::Failed(reason)) => Ok(Err(reason)),
            Err(ReadError::Pending(download)) => Err((download, work)),
        });
        match call.await.map_err(|error| error.to_string())? {
            Ok(result) => return result,
            Err((download, unfinished)) => {
                download.ended().await;
                work = unfinished;
            }
        }
    }
}
