//! The requests to an object store, with their counts and errors.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::path::Path;
use object_store::{GetOptions, GetResultPayload, ObjectStore, ObjectStoreExt};
use tarn_types::Counter;

use crate::error::ArchiveError;
use crate::transport::ChecksumConfirmed;

/// A listing with more names is an error.
pub(crate) const LISTED_MAX: usize = 2_000_000;
/// The names in one response of S3.
const PAGE_NAMES: usize = 1_000;
const ERROR_CHARS_MAX: usize = 1_000;
/// A longer word in a message of the store may be a session token.
const WORD_BYTES_MAX: usize = 200;
/// The error codes with which stores reject a checksum algorithm.
const UNSUPPORTED: [&str; 3] = ["NotImplemented", "InvalidArgument", "InvalidRequest"];

/// What a broker has done with its bucket.
#[derive(Debug, Default)]
pub struct BucketStats {
    /// Operations. A long listing or a retry counts once.
    pub requests: Counter,
    /// Those that failed.
    pub errors: Counter,
    /// The bytes of the objects that were written.
    pub uploaded_bytes: Counter,
    /// The bytes of the objects that were read.
    pub downloaded_bytes: Counter,
}

/// A prefix in an object store. Names are relative to it, and their parts are separated by `/`.
#[derive(Debug)]
pub struct Bucket {
    url: String,
    store: Arc<dyn ObjectStore>,
    prefix: Path,
    stats: BucketStats,
    /// The same store, sending a checksum with each object. `None` if uploads are not verified.
    with_checksums: Option<Arc<dyn ObjectStore>>,
    rejects_checksums: AtomicBool,
    lists_in_order: bool,
    /// Rises whenever a response or a part of one arrives.
    progress: Counter,
}

/// The last parts of the names of objects.
pub(crate) struct Listing {
    pub names: Vec<String>,
    /// No further names follow.
    pub is_complete: bool,
}

/// The text of an element in the XML of an error response.
fn element<'a>(response: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = response.split_once(&format!("<{name}>"))?;
    rest.split('<').next()
}

fn is_unsupported(error: &object_store::Error) -> bool {
    element(&error.to_string(), "Code").is_some_and(|code| UNSUPPORTED.contains(&code))
}

/// The error with its causes. Of S3's XML only the code and the message are kept, because the rest
/// can repeat the session token.
fn describe(error: &object_store::Error) -> String {
    let mut text = error.to_string();
    let causes = std::iter::successors(Some(error as &dyn std::error::Error), |it| it.source());
    if let Some(root) = causes.last().map(ToString::to_string)
        && !text.contains(&root)
    {
        text = format!("{text}: {root}");
    }
    let mut shown = text.split('<').next().unwrap_or_default().to_owned();
    shown.extend(element(&text, "Code"));
    if let Some(message) = element(&text, "Message") {
        shown.push(':');
        for word in message.replace("&quot;", "\"").split_whitespace() {
            let is_short = word.len() <= WORD_BYTES_MAX;
            shown.extend([" ", if is_short { word } else { "[hidden]" }]);
        }
    }
    tarn_types::one_line(&shown)
        .chars()
        .take(ERROR_CHARS_MAX)
        .collect()
}

impl Bucket {
    /// `url` is how it is shown.
    pub fn new(url: &str, store: Arc<dyn ObjectStore>, prefix: Path) -> Bucket {
        Bucket {
            url: url.to_owned(),
            store,
            prefix,
            stats: BucketStats::default(),
            with_checksums: None,
            rejects_checksums: AtomicBool::new(false),
            lists_in_order: true,
            progress: Counter::default(),
        }
    }

    pub(crate) fn with_checksums(mut self, store: Arc<dyn ObjectStore>) -> Bucket {
        self.with_checksums = Some(store);
        self
    }

    pub(crate) fn without_order(mut self) -> Bucket {
        self.lists_in_order = false;
        self
    }

    /// Gives `work` up when nothing has arrived from the bucket for `limit`.
    pub async fn unless_silent<T>(
        &self,
        limit: Duration,
        work: impl Future<Output = Result<T, ArchiveError>>,
    ) -> Result<T, ArchiveError> {
        let mut work = std::pin::pin!(work);
        loop {
            let before = self.progress.get();
            if let Ok(result) = tokio::time::timeout(limit, &mut work).await {
                return result;
            }
            if self.progress.get() == before {
                let text = format!("the bucket did not respond within {limit:?}");
                return Err(ArchiveError::Request(text.into()));
            }
        }
    }

    /// `archive.url`.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// For metrics.
    pub fn stats(&self) -> &BucketStats {
        &self.stats
    }

    pub(crate) fn url_of(&self, name: &str) -> String {
        format!("{}/{name}", self.url)
    }

    fn path(&self, name: &str) -> Path {
        let parts = name.split('/').filter(|it| !it.is_empty());
        parts.fold(self.prefix.clone(), Path::join)
    }

    async fn request<T>(
        &self,
        verb: &str,
        name: &str,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T, ArchiveError> {
        self.stats.requests.add(1);
        let result = request.await;
        self.progress.add(1);
        result.map_err(|error| {
            self.stats.errors.add(1);
            let url = self.url_of(name);
            let text = format!("cannot {verb} {url}: {}", describe(&error));
            match error {
                object_store::Error::NotFound { .. } if verb == "read" => {
                    ArchiveError::Missing(url.into())
                }
                object_store::Error::PermissionDenied { .. }
                | object_store::Error::Unauthenticated { .. } => ArchiveError::Denied(text.into()),
                _ => ArchiveError::Request(text.into()),
            }
        })
    }

    /// Writes an object, and returns whether the store has confirmed its checksum.
    async fn write(&self, path: &Path, bytes: &Bytes) -> object_store::Result<bool> {
        let is_rejected = self.rejects_checksums.load(Ordering::Relaxed);
        if let Some(store) = self.with_checksums.as_ref().filter(|_| !is_rejected) {
            match store.put(path, bytes.clone().into()).await {
                Err(error) if is_unsupported(&error) => {}
                result => return Ok(result?.extensions.get::<ChecksumConfirmed>().is_some()),
            }
        }
        let result = self.store.put(path, bytes.clone().into()).await;
        self.rejects_checksums
            .store(result.is_ok(), Ordering::Relaxed);
        result.map(|_| false)
    }

    async fn has_content(&self, path: &Path, mut expected: &[u8]) -> object_store::Result<bool> {
        let mut chunks = self.store.get(path).await?.into_stream();
        while let Some(chunk) = chunks.try_next().await? {
            match expected.strip_prefix(&chunk[..]) {
                Some(rest) => expected = rest,
                None => return Ok(false),
            }
        }
        Ok(expected.is_empty())
    }

    /// Guards A-2: an object whose checksum the store has not confirmed is read back.
    pub(crate) async fn put(&self, name: &str, bytes: Bytes) -> Result<(), ArchiveError> {
        let path = self.path(name);
        let is_confirmed = self
            .request("write", name, self.write(&path, &bytes))
            .await?;
        self.stats.uploaded_bytes.add(bytes.len() as u64);
        if is_confirmed || self.with_checksums.is_none() {
            return Ok(());
        }
        let comparison = self.has_content(&path, &bytes);
        if !self.request("read back", name, comparison).await? {
            self.stats.errors.add(1);
            let text = format!("{} was corrupted during its upload", self.url_of(name));
            return Err(ArchiveError::Request(text.into()));
        }
        self.stats.downloaded_bytes.add(bytes.len() as u64);
        Ok(())
    }

    /// A larger object counts as corrupt, and is not downloaded.
    pub(crate) async fn get(&self, name: &str, bytes_max: u64) -> Result<Bytes, ArchiveError> {
        self.get_range(name, None, bytes_max).await
    }

    /// As [`Self::get`], for a part of the object.
    pub(crate) async fn get_range(
        &self,
        name: &str,
        range: Option<Range<u64>>,
        bytes_max: u64,
    ) -> Result<Bytes, ArchiveError> {
        let read = async {
            let options = GetOptions::new().with_range(range);
            let found = self.store.get_opts(&self.path(name), options).await?;
            if found.meta.size > bytes_max {
                return Ok(Err(found.meta.size));
            }
            let GetResultPayload::Stream(chunks) = found.payload else {
                return found.bytes().await.map(Ok);
            };
            let chunks = chunks.inspect(|_| self.progress.add(1));
            let size = found.range.end - found.range.start;
            object_store::collect_bytes(chunks, Some(size))
                .await
                .map(Ok)
        };
        let bytes = self.request("read", name, read).await?.map_err(|size| {
            let reason = format!("it has {size} bytes instead of at most {bytes_max}");
            ArchiveError::corrupt(&self.url_of(name), reason)
        })?;
        self.stats.downloaded_bytes.add(bytes.len() as u64);
        Ok(bytes)
    }

    /// The last parts of the names of the objects under `folder`.
    pub(crate) async fn list(&self, folder: &str) -> Result<Vec<String>, ArchiveError> {
        let listed = self.list_sizes(folder).await?;
        Ok(listed.into_iter().map(|(name, _)| name).collect())
    }

    /// As [`Self::list`], with the size of each object.
    pub(crate) async fn list_sizes(
        &self,
        folder: &str,
    ) -> Result<Vec<(String, u64)>, ArchiveError> {
        let objects = self.store.list(Some(&self.path(folder))).take(LISTED_MAX);
        let objects = objects.inspect(|_| self.progress.add(1));
        let names = objects.map_ok(|object| {
            let name = object.location.filename().unwrap_or_default();
            (name.to_owned(), object.size)
        });
        let names: Vec<_> = self.request("list", folder, names.try_collect()).await?;
        if names.len() >= LISTED_MAX {
            return Err(self.too_many_objects(folder));
        }
        Ok(names)
    }

    pub(crate) fn too_many_objects(&self, folder: &str) -> ArchiveError {
        ArchiveError::Request(format!("{} has too many objects", self.url_of(folder)).into())
    }

    /// One page of the names under `folder` that sort after `name`. A store that does not list in
    /// order, such as a directory, returns all names instead.
    pub(crate) async fn list_after(
        &self,
        folder: &str,
        name: &str,
    ) -> Result<Listing, ArchiveError> {
        if self.lists_in_order {
            let after = self.path(folder).join(name);
            let objects = self
                .store
                .list_with_offset(Some(&self.path(folder)), &after);
            let page = objects.take(PAGE_NAMES).try_collect::<Vec<_>>();
            let page = self.request("list", folder, page).await?;
            let paths = page.iter().map(|object| &object.location);
            if std::iter::once(&after).chain(paths.clone()).is_sorted() {
                return Ok(Listing {
                    names: paths
                        .filter_map(Path::filename)
                        .map(str::to_owned)
                        .collect(),
                    is_complete: page.len() < PAGE_NAMES,
                });
            }
        }
        Ok(Listing {
            names: self.list(folder).await?,
            is_complete: true,
        })
    }

    /// The names of the archives, one for each cluster that has used the bucket.
    pub async fn archives(&self) -> Result<Vec<String>, ArchiveError> {
        self.folders("").await
    }

    pub(crate) async fn folders(&self, parent: &str) -> Result<Vec<String>, ArchiveError> {
        let path = self.path(parent);
        let listing = self.store.list_with_delimiter(Some(&path));
        let folders = self.request("list", parent, listing).await?.common_prefixes;
        Ok(Vec::from_iter(
            folders.iter().filter_map(Path::filename).map(str::to_owned),
        ))
    }

    /// An object that is missing already is no error.
    pub(crate) async fn delete(&self, names: &[String]) -> Result<(), ArchiveError> {
        let Some(first) = names.first() else {
            return Ok(());
        };
        let paths = Vec::from_iter(names.iter().map(|name| Ok(self.path(name))));
        let mut results = self.store.delete_stream(stream::iter(paths).boxed());
        let delete = async {
            while let Some(result) = results.next().await {
                match result {
                    Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                    Err(error) => return Err(error),
                }
            }
            Ok(())
        };
        self.request("delete", first, delete).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_has_the_code_of_s3_but_not_its_body() {
        let body = "400 Bad Request: <?xml?><Error><Code>ExpiredToken</Code><Token-0>secret";
        let error = object_store::Error::Generic {
            store: "S3",
            source: body.into(),
        };
        assert_eq!(
            describe(&error),
            "Generic S3 error: 400 Bad Request: ExpiredToken"
        );
    }
}
