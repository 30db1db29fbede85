//! Gives reqsign this process's files, environment, HTTP client and cryptography. Everything here
//! blocks, although the traits are async.

use std::io::ErrorKind;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use reqsign_core::crypto::CryptoProvider;
use reqsign_core::{Context, Error, FileRead, HttpSend, Result, StaticEnv};
use ring::{digest, hmac};

use crate::sasl::http::{HttpClient, proxy_for};
use crate::{Properties, input};

pub(super) fn context(files: Arc<Files>) -> Context {
    let variables = std::env::vars_os()
        .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
    let environment = StaticEnv {
        home_dir: std::env::home_dir(),
        envs: variables.filter(|(_, value)| !value.is_empty()).collect(),
    };
    Context::new()
        .with_env(environment)
        .with_file_read(files)
        .with_http_send(Host)
        .with_crypto(Host)
}

/// The files of one lookup. reqsign treats a profile file that it cannot read as absent, and drops
/// the cause for a token file, so the error of an oversized file is kept here.
#[derive(Debug, Default)]
pub(super) struct Files {
    oversized: OnceLock<String>,
}

impl Files {
    /// Fails if a file was too large.
    pub(super) fn check_sizes(&self) -> Result<()> {
        match self.oversized.get() {
            Some(text) => Err(Error::config_invalid(text.clone())),
            None => Ok(()),
        }
    }
}

impl FileRead for Files {
    async fn file_read(&self, path: &str) -> Result<Vec<u8>> {
        input::read_regular(path).map_err(|error| {
            if error.kind() == ErrorKind::FileTooLarge {
                self.oversized
                    .get_or_init(|| format!("cannot read {path}: {error}"));
            }
            Error::unexpected(format!("cannot read {path}")).with_source(error)
        })
    }
}

#[derive(Debug)]
struct Host;

impl HttpSend for Host {
    async fn http_send(&self, request: Request<Bytes>) -> Result<Response<Bytes>> {
        let client = HttpClient {
            tls: Properties::default(),
            connect_timeout: Duration::from_secs(2),
            read_timeout: Duration::from_secs(4),
        };
        let request = request.map(|body| body.to_vec());
        let uri = request.uri();
        // Container and instance credentials are local and unencrypted: no proxy may see them.
        let proxy = proxy_for(uri).filter(|_| uri.scheme_str() == Some("https"));
        match client.send(&request, proxy) {
            Ok(response) => Ok(response.map(Bytes::from)),
            Err(error) => {
                let text = format!("{} {error}", uri.host().unwrap_or_default());
                // reqsign drops this cause from its own error.
                tracing::warn!("no AWS credentials: {text}");
                Err(Error::unexpected(text))
            }
        }
    }
}

impl CryptoProvider for Host {
    fn sha1(&self, input: &[u8]) -> Result<[u8; 20]> {
        array(digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, input))
    }

    fn sha256(&self, input: &[u8]) -> Result<[u8; 32]> {
        array(digest::digest(&digest::SHA256, input))
    }

    fn hmac_sha1(&self, key: &[u8], input: &[u8]) -> Result<[u8; 20]> {
        let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, key);
        array(hmac::sign(&key, input))
    }

    fn hmac_sha256(&self, key: &[u8], input: &[u8]) -> Result<[u8; 32]> {
        array(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), input))
    }
}

fn array<const N: usize>(digest: impl AsRef<[u8]>) -> Result<[u8; N]> {
    <[u8; N]>::try_from(digest.as_ref()).map_err(|_| Error::unexpected("wrong digest length"))
}
