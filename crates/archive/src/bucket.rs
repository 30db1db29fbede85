//! The requests to an object store, with their counts and errors.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use tarn_types::Counter;

use crate::error::ArchiveError;

/// A listing with more names is an error.
const LISTED_MAX: usize = 2_000_000;
const ERROR_CHARS_MAX: usize = 500;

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
}

/// The error with its causes. Of S3's XML only the code is kept, because the rest can repeat the
/// session token.
fn describe(error: &object_store::Error) -> String {
    let mut text = error.to_string();
    let causes = std::iter::successors(Some(error as &dyn std::error::Error), |it| it.source());
    if let Some(root) = causes.last().map(ToString::to_string)
        && !text.contains(&root)
    {
        text = format!("{text}: {root}");
    }
    let code = text
        .split_once("<Code>")
        .and_then(|it| it.1.split_once('<'));
    let before_xml = text.split('<').next().unwrap_or_default();
    let shown = before_xml.chars().chain(code.map_or("", |it| it.0).chars());
    let printable = shown.map(|it| if it.is_control() { ' ' } else { it });
    printable.take(ERROR_CHARS_MAX).collect()
}

impl Bucket {
    /// `url` is how it is shown.
    pub fn new(url: &str, store: Arc<dyn ObjectStore>, prefix: Path) -> Bucket {
        Bucket {
            url: url.to_owned(),
            store,
            prefix,
            stats: BucketStats::default(),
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
        request.await.map_err(|error| {
            self.stats.errors.add(1);
            let url = self.url_of(name);
            match error {
                object_store::Error::NotFound { .. } if verb == "read" => {
                    ArchiveError::Missing(url.into())
                }
                _ => ArchiveError::Request(
                    format!("cannot {verb} {url}: {}", describe(&error)).into(),
                ),
            }
        })
    }

    pub(crate) async fn put(&self, name: &str, bytes: Bytes) -> Result<(), ArchiveError> {
        let (path, size) = (self.path(name), bytes.len() as u64);
        self.request("write", name, self.store.put(&path, bytes.into()))
            .await?;
        self.stats.uploaded_bytes.add(size);
        Ok(())
    }

    /// A larger object counts as corrupt, and is not downloaded.
    pub(crate) async fn get(&self, name: &str, bytes_max: u64) -> Result<Bytes, ArchiveError> {
        let read = async {
            let found = self.store.get(&self.path(name)).await?;
            match found.meta.size {
                size if size > bytes_max => Ok(Err(size)),
                _ => found.bytes().await.map(Ok),
            }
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
        let objects = self.store.list(Some(&self.path(folder))).take(LISTED_MAX);
        let names = objects.map_ok(|it| it.location.filename().unwrap_or_default().to_owned());
        let names: Vec<String> = self.request("list", folder, names.try_collect()).await?;
        if names.len() >= LISTED_MAX {
            let text = format!("{} has too many objects", self.url_of(folder));
            return Err(ArchiveError::Request(text.into()));
        }
        Ok(names)
    }

    /// The names of the archives, one for each cluster that has used the bucket.
    pub async fn archives(&self) -> Result<Vec<String>, ArchiveError> {
        let listing = self.store.list_with_delimiter(Some(&self.prefix));
        let folders = self.request("list", "", listing).await?.common_prefixes;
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
