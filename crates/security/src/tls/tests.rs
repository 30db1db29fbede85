//! A client and a listener over loopback, with what `openssl` makes. Java's stores, Java's clients
//! and Java's names for users are met in `tests/cases/security/tls.rs`.

mod keys;
mod sessions;
mod trust;

use std::process::Command;

use tarn_transport::{Listener, SocketOptions, TlsTarget, Transport};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;
use crate::Properties;

const HOST: &str = "subjectAltName=DNS:localhost";
const AUTHORITY: &str = "basicConstraints=CA:TRUE";

/// A folder with `NAME.key`, `NAME.crt` and both with the chain in `NAME.pem`; at first for `ca`
/// and, issued by it, `good`.
struct Files(tempfile::TempDir);

impl Files {
    fn new() -> Files {
        let files = Files(tempfile::tempdir().unwrap());
        files.issue("ca", "ca", "ca", AUTHORITY);
        files.issue("good", "good", "ca", HOST);
        files
    }

    fn shell(&self, line: &str) {
        let done = Command::new("sh")
            .args(["-ec", line])
            .current_dir(&self.0)
            .output()
            .unwrap();
        assert!(done.status.success(), "{line}: {done:?}");
    }

    /// Without `extensions`, OpenSSL before 3.2 makes version 1. A name with `expired` has expired.
    fn issue(&self, name: &str, common_name: &str, issuer: &str, extensions: &str) {
        let (signer, chain) = match issuer == name {
            true => (format!("-signkey {name}.key"), String::new()),
            false => (
                format!("-CA {issuer}.crt -CAkey {issuer}.key"),
                format!("{issuer}.chain"),
            ),
        };
        let extfile = if extensions.is_empty() {
            ""
        } else {
            "-extfile ext"
        };
        let days = if name.contains("expired") { -1 } else { 30 };
        self.shell(&format!(
            "printf '%s\\n' '{extensions}' > ext
             openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes \
                 -keyout {name}.key -subj '/CN={common_name}' -out request
             openssl x509 -req -in request {signer} {extfile} -days {days} -out {name}.crt
             cat {name}.crt {chain} > {name}.chain; cat {name}.key {name}.chain > {name}.pem"
        ));
    }

    /// `KEY=VALUE` without `ssl.`, parted by blanks, on top of those of `good`, who trusts `ca`.
    fn keys(&self, text: &str) -> Properties {
        let usual = "keystore.location=good.pem truststore.location=ca.crt client.auth=required";
        let text = format!("{usual} {text}");
        let pair = |pair: &str| {
            let (key, value) = pair.split_once('=').unwrap();
            let value = match key.ends_with("location") && !value.is_empty() {
                true => self.0.path().join(value).display().to_string(),
                false => value.to_owned(),
            };
            (format!("ssl.{key}"), value)
        };
        text.split_whitespace().map(pair).collect()
    }

    fn server(&self, keys: &str) -> ServerTls {
        ServerTls::new("L", &self.keys(keys)).unwrap()
    }

    async fn target(&self, keys: &str, host: &str) -> TlsTarget {
        ClientTls::new(&self.keys(keys))
            .unwrap()
            .target(host)
            .await
            .unwrap()
    }
}

/// Both ends after a first byte, or why they failed: that of the client, that of the listener.
async fn connect(target: &TlsTarget, server: &ServerTls) -> [Result<Transport, String>; 2] {
    // Small enough for writes to be cut short all the time.
    let options = SocketOptions {
        send_buffer: Some(100_000),
        receive_buffer: None,
    };
    let listener = Listener::bind(([127, 0, 0, 1], 0).into(), 1).unwrap();
    let connecting = async {
        let (mut own, _) =
            Transport::connect(listener.local_addr()?, Some(target), &options).await?;
        own.read_u8().await.map(|_| own)
    };
    let accepting = async {
        let mut own = listener
            .accept()
            .await?
            .0
            .encrypted(options, server.config())
            .await?;
        own.write_u8(0).await?;
        own.flush().await.map(|()| own)
    };
    let (client, server) = tokio::join!(connecting, accepting);
    [
        client.map_err(|error| cause_at_client(&error).unwrap_or(error.to_string())),
        server.map_err(|error| cause_at_listener(&error)),
    ]
}

/// No `words`: it must have worked.
#[track_caller]
fn assert_says<T, E: ToString>(outcome: &Result<T, E>, words: &str, case: &str) {
    let said = outcome.as_ref().err().map(E::to_string).unwrap_or_default();
    assert!(
        said.contains(words) && said.is_empty() == words.is_empty(),
        "{case}: `{said}`"
    );
}
