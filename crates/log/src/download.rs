//! What a read of remote batches waits for.

use std::fmt;
use std::sync::Arc;

use tarn_types::BoxFuture;

/// A download in progress. Await it without a thread, a lock or a shared permit, and read again.
#[derive(Clone)]
pub struct Download(Arc<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>);

impl Download {
    /// The futures of `ended` resolve when the read is worth repeating.
    pub fn new(ended: impl Fn() -> BoxFuture<'static, ()> + Send + Sync + 'static) -> Download {
        Download(Arc::new(ended))
    }

    /// A download that only the next read will start.
    pub(crate) fn not_started() -> Download {
        Download::new(|| Box::pin(async {}))
    }

    /// Resolves when it has succeeded or failed.
    pub async fn ended(&self) {
        self.0().await;
    }
}

impl fmt::Debug for Download {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Download")
    }
}
