//! The configs that describe the bucket of the archive.

use tarn_archive::{Bucket, BucketSettings, Credentials};
use tarn_security::Secret;
use tarn_security::sasl::{AwsKeys, AwsSource};

use super::keys::{self, Key};
use super::rules::invalid;
use super::{Config, ConfigError};

impl Config {
    /// `None` without `archive.url`. It reads files, but does not contact the bucket.
    pub(crate) fn bucket(&self) -> Result<Option<Bucket>, ConfigError> {
        let text = |key: Key<&'static str>| {
            let value = self.text(key).map(str::trim);
            value.filter(|it| !it.is_empty()).map(str::to_owned)
        };
        let Some(url) = text(keys::ARCHIVE_URL).filter(|_| self.is_broker) else {
            return Ok(None);
        };
        let given =
            text(keys::ARCHIVE_S3_ACCESS_KEY_ID).zip(text(keys::ARCHIVE_S3_SECRET_ACCESS_KEY));
        let source = match text(keys::ARCHIVE_S3_CREDENTIALS).as_deref() {
            Some("environment") => Some(AwsSource::Environment),
            Some("profile") => Some(AwsSource::Profile),
            Some("web-identity") => Some(AwsSource::WebIdentity),
            Some("container") => Some(AwsSource::Container),
            Some("instance") => Some(AwsSource::Instance),
            _ => None,
        };
        if source.is_some() && given.is_some() {
            let message = "set either a provider or archive.s3.access.key.id";
            return Err(invalid(
                &self.set,
                keys::ARCHIVE_S3_CREDENTIALS.name(),
                message,
            ));
        }
        let keys = given.map(|(key_id, secret_key)| AwsKeys {
            key_id,
            secret_key: Secret::new(secret_key),
            token: None,
        });
        let unless_none = |key| text(key).filter(|value| value != "none");
        let settings = BucketSettings {
            url,
            endpoint: text(keys::ARCHIVE_S3_ENDPOINT),
            region: text(keys::ARCHIVE_S3_REGION).unwrap_or_default(),
            ca_file: text(keys::ARCHIVE_S3_CA_FILE).map(Into::into),
            checksum: unless_none(keys::ARCHIVE_S3_CHECKSUM),
            encryption: unless_none(keys::ARCHIVE_S3_ENCRYPTION),
            kms_key_id: text(keys::ARCHIVE_S3_KMS_KEY_ID),
            credentials: keys
                .map(Credentials::Keys)
                .or(source.map(Credentials::Provider)),
        };
        let opened = settings.open().map(Some);
        opened.map_err(|error| invalid(&self.set, error.config, error.reason))
    }
}
