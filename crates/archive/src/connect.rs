//! From the broker's configs to an object store. Nothing here does network I/O, so a broker starts
//! while its bucket is down.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, AwsCredential};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{CredentialProvider, RetryConfig};
use reqwest::{Certificate, Client};
use tarn_security::input;
use tarn_security::sasl::{AwsCredentials, AwsKeys, AwsSource};

use crate::bucket::Bucket;
use crate::transport::{Network, Transport};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The callers retry too, and report what fails.
const RETRIES_MAX: usize = 2;
const RETRY_TIMEOUT: Duration = Duration::from_secs(5);

/// Where the credentials for S3 come from.
#[derive(Clone, Debug)]
pub enum Credentials {
    /// The broker's configs.
    Keys(AwsKeys),
    /// One provider of the host.
    Provider(AwsSource),
}

/// The `archive.*` configs that describe the bucket.
#[derive(Clone, Debug)]
pub struct BucketSettings {
    /// `archive.url`.
    pub url: String,
    /// `archive.s3.endpoint`.
    pub endpoint: Option<String>,
    /// `archive.s3.region`.
    pub region: String,
    /// `archive.s3.ca.file`.
    pub ca_file: Option<PathBuf>,
    /// `archive.s3.checksum`, unless it is `none`.
    pub checksum: Option<String>,
    /// `archive.s3.encryption`, unless it is `none`.
    pub encryption: Option<String>,
    /// `archive.s3.kms.key.id`.
    pub kms_key_id: Option<String>,
    /// `None` if none are configured.
    pub credentials: Option<Credentials>,
}

/// A config that cannot be used. The reason never has its value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{config}: {reason}")]
pub struct InvalidSetting {
    /// Its name.
    pub config: &'static str,
    /// What is wrong.
    pub reason: String,
}

fn invalid(config: &'static str, reason: impl ToString) -> InvalidSetting {
    let reason = reason.to_string();
    InvalidSetting { config, reason }
}

enum Signer {
    Keys(AwsKeys),
    Provider(AwsCredentials, String),
}

impl std::fmt::Debug for Signer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Signer")
    }
}

#[async_trait::async_trait]
impl CredentialProvider for Signer {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let keys = match self {
            Signer::Keys(keys) => Ok(keys.clone()),
            Signer::Provider(provider, region) => provider.keys(region).await,
        };
        let keys = keys.map_err(|reason| object_store::Error::Generic {
            store: "S3",
            source: reason.into(),
        })?;
        Ok(Arc::new(AwsCredential {
            key_id: keys.key_id,
            secret_key: keys.secret_key.expose().to_owned(),
            token: keys.token.map(|it| it.expose().to_owned()),
        }))
    }
}

/// Whether the text can be shown, and used in a request as it is.
fn is_plain(text: &str) -> bool {
    !text.contains(|it: char| !it.is_ascii_graphic() || "@?#%\\\"<>".contains(it))
}

impl BucketSettings {
    /// Checks the settings, and reads the CA file.
    pub fn open(&self) -> Result<Bucket, InvalidSetting> {
        self.open_with(None)
    }

    /// A `network` replaces the HTTP client.
    pub(crate) fn open_with(
        &self,
        network: Option<Arc<dyn Network>>,
    ) -> Result<Bucket, InvalidSetting> {
        let bad_url = || {
            invalid(
                "archive.url",
                "must be s3://BUCKET[/PREFIX] or file:///DIRECTORY",
            )
        };
        let url = self.url.trim().trim_end_matches('/');
        let path = |prefix| Path::parse(prefix).map_err(|_| bad_url());
        match url.split_once("://") {
            Some(("file", directory)) if directory.starts_with('/') => {
                let files = LocalFileSystem::new().with_fsync(true);
                Ok(Bucket::new(url, Arc::new(files), path(directory)?).without_order())
            }
            Some(("s3", rest)) if is_plain(rest) => {
                let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
                let is_valid = |it: char| it.is_ascii_alphanumeric() || ".-_".contains(it);
                if bucket.is_empty() || !bucket.chars().all(is_valid) {
                    return Err(bad_url());
                }
                let builder = self.s3(bucket)?;
                let network = network.unwrap_or(Arc::new(self.client()?));
                let builder = builder.with_http_connector(Transport(network));
                self.build(url, self.with_encryption(builder)?, path(prefix)?)
            }
            _ => Err(bad_url()),
        }
    }

    fn build(
        &self,
        url: &str,
        builder: AmazonS3Builder,
        prefix: Path,
    ) -> Result<Bucket, InvalidSetting> {
        let store = builder.clone().build();
        let store = store.map_err(|error| invalid("archive.url", error))?;
        let bucket = Bucket::new(url, Arc::new(store), prefix);
        let Some(algorithm) = &self.checksum else {
            return Ok(bucket);
        };
        let store = builder
            .with_config(AmazonS3ConfigKey::Checksum, algorithm)
            .build();
        let store = store.map_err(|error| invalid("archive.s3.checksum", error))?;
        Ok(bucket.with_checksums(Arc::new(store)))
    }

    fn with_encryption(
        &self,
        mut builder: AmazonS3Builder,
    ) -> Result<AmazonS3Builder, InvalidSetting> {
        let encryption = self.encryption.as_deref();
        if let Some(key_id) = &self.kms_key_id {
            if !is_plain(key_id) || !matches!(encryption, Some("aws:kms" | "aws:kms:dsse")) {
                let reason = "must be a key's ID or ARN, with archive.s3.encryption=aws:kms or \
                              aws:kms:dsse";
                return Err(invalid("archive.s3.kms.key.id", reason));
            }
            builder = builder.with_sse_kms_encryption(key_id);
        }
        if let Some(encryption) = encryption {
            let key = "server_side_encryption".parse::<AmazonS3ConfigKey>();
            let key = key.map_err(|error| invalid("archive.s3.encryption", error))?;
            builder = builder.with_config(key, encryption);
        }
        Ok(builder)
    }

    fn s3(&self, bucket: &str) -> Result<AmazonS3Builder, InvalidSetting> {
        let signer = match self.credentials.clone() {
            Some(Credentials::Keys(keys)) if is_plain(&keys.key_id) => Signer::Keys(keys),
            Some(Credentials::Keys(_)) => {
                return Err(invalid(
                    "archive.s3.access.key.id",
                    "has invalid characters",
                ));
            }
            Some(Credentials::Provider(source)) => {
                Signer::Provider(AwsCredentials::of(source), self.region.clone())
            }
            None => {
                let reason = "set both archive.s3.access.key.id and archive.s3.secret.access.key, \
                              or name a provider in archive.s3.credentials";
                return Err(invalid("archive.url", reason));
            }
        };
        let is_valid = |it: char| it.is_ascii_alphanumeric() || "-_".contains(it);
        if self.region.is_empty() || !self.region.chars().all(is_valid) {
            return Err(invalid(
                "archive.s3.region",
                "must be a name such as eu-west-1",
            ));
        }
        // An error means that it is installed already.
        let _ = tarn_security::tls::provider().install_default();
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(bucket)
            .with_region(&self.region)
            .with_credentials(Arc::new(signer))
            // SHA-256 would double the CPU time of an upload. The checksum header is signed.
            .with_unsigned_payload(true)
            .with_retry(RetryConfig {
                max_retries: RETRIES_MAX,
                retry_timeout: RETRY_TIMEOUT,
                ..RetryConfig::default()
            });
        if let Some(endpoint) = &self.endpoint {
            builder = builder.with_endpoint(endpoint.trim_end_matches('/'));
        }
        Ok(builder)
    }

    fn client(&self) -> Result<Client, InvalidSetting> {
        let endpoint = self.endpoint.as_deref().map(|text| {
            let url = reqwest::Url::parse(text).ok().filter(|_| is_plain(text));
            url.filter(|it| it.has_host() && ["http", "https"].contains(&it.scheme()))
                .ok_or_else(|| invalid("archive.s3.endpoint", "must be http(s)://HOST[:PORT]"))
        });
        let is_http = endpoint
            .transpose()?
            .is_some_and(|it| it.scheme() == "http");
        // One HTTP/2 connection is slower than several of HTTP/1.1.
        let mut builder = Client::builder()
            .http1_only()
            .user_agent(concat!("tarn/", env!("CARGO_PKG_VERSION")))
            .connect_timeout(CONNECT_TIMEOUT)
            .https_only(!is_http);
        if let Some(path) = &self.ca_file {
            let failed = |reason: String| invalid("archive.s3.ca.file", reason);
            let pem = input::read_text(path).map_err(|e| failed(e.to_string()))?;
            let certificates = Certificate::from_pem_bundle(pem.as_bytes()).unwrap_or_default();
            if certificates.is_empty() {
                return Err(failed("has no certificate in the PEM format".to_owned()));
            }
            builder = builder.tls_certs_only(certificates);
        } else if is_http {
            // The host may have no certificates.
            builder = builder.tls_certs_only([]);
        }
        builder
            .build()
            .map_err(|error| invalid("archive.url", error))
    }
}
