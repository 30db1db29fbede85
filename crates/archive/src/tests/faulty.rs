//! An in-memory store whose requests fail, lose their responses, or take effect late.

use std::sync::Arc;

use futures_util::stream::BoxStream;
use futures_util::{StreamExt, stream};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::*;
use parking_lot::Mutex;
use tarn_model::Random;

#[derive(Debug)]
pub(super) struct Faults {
    random: Random,
    /// The share of requests that fail.
    pub(super) percent: usize,
    late: Vec<(Path, PutPayload)>,
}

#[derive(Clone, Debug)]
pub(super) struct FaultyStore {
    pub(super) inner: Arc<InMemory>,
    pub(super) faults: Arc<Mutex<Faults>>,
}

enum Fault {
    Rejected,
    ResponseLost,
    Late,
}

fn injected() -> Error {
    Error::Generic {
        store: "faulty",
        source: "injected".into(),
    }
}

impl FaultyStore {
    pub(super) fn new(seed: u64) -> FaultyStore {
        let faults = Faults {
            random: Random(seed),
            percent: 0,
            late: Vec::new(),
        };
        FaultyStore {
            inner: Arc::default(),
            faults: Arc::new(Mutex::new(faults)),
        }
    }

    fn fault(&self) -> Option<Fault> {
        let mut faults = self.faults.lock();
        (faults.random.below(100) < faults.percent).then(|| match faults.random.below(3) {
            0 => Fault::Rejected,
            1 => Fault::ResponseLost,
            _ => Fault::Late,
        })
    }

    fn check(&self) -> Result<()> {
        self.fault().map_or(Ok(()), |_| Err(injected()))
    }

    /// Applies the writes whose senders have given up on them.
    pub(super) async fn apply_late_writes(&self) {
        let late = std::mem::take(&mut self.faults.lock().late);
        for (path, payload) in late {
            self.inner.put(&path, payload).await.unwrap();
        }
    }
}

impl std::fmt::Display for FaultyStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("faulty")
    }
}

#[async_trait::async_trait]
impl ObjectStore for FaultyStore {
    async fn put_opts(
        &self,
        path: &Path,
        payload: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        match self.fault() {
            None => return self.inner.put_opts(path, payload, options).await,
            Some(Fault::Rejected) => {}
            Some(Fault::ResponseLost) => drop(self.inner.put(path, payload).await?),
            Some(Fault::Late) => self.faults.lock().late.push((path.clone(), payload)),
        }
        Err(injected())
    }

    async fn put_multipart_opts(
        &self,
        _: &Path,
        _: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        panic!("an object is written with one request")
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        self.check()?;
        self.inner.get_opts(path, options).await
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        let own = self.clone();
        let paths = paths.map(move |path| own.check().and(path));
        self.inner.delete_stream(paths.boxed())
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        match self.check() {
            Ok(()) => self.inner.list(prefix),
            Err(error) => stream::iter([Err(error)]).boxed(),
        }
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.check()?;
        self.inner.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        panic!("no object is copied")
    }
}
