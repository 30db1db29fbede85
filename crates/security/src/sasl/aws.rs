//! AWS_MSK_IAM: the one message is a request for `kafka-cluster:Connect`, presigned with Signature
//! Version 4 and written as JSON.

mod context;
mod credentials;

use jiff::Timestamp;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use ring::{digest, hmac};
use serde_json::json;

use self::credentials::REGION;
pub use self::credentials::{AwsCredentials, AwsKeys, AwsSource};
use super::{LoginError, LoginRules};
use crate::{InvalidKey, Properties, Secret};

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const SERVICE: &str = "kafka-cluster";
const EXPIRES_SECONDS: &str = "900";

pub(super) struct AwsSigner {
    credentials: AwsCredentials,
    /// `None`: the broker's host name has it.
    region: Option<String>,
}

impl AwsSigner {
    pub(super) fn new(options: &Properties, rules: &LoginRules) -> Result<AwsSigner, InvalidKey> {
        Ok(AwsSigner {
            credentials: AwsCredentials::new(options, rules)?,
            region: options.get(REGION).map(str::to_owned),
        })
    }

    pub(super) async fn message(&self, host: &str, now: Timestamp) -> Result<String, LoginError> {
        let region = self.region.as_deref().or(region_of(host)).ok_or_else(|| {
            LoginError::new(format!(
                "cannot derive the AWS region from the host name; set {REGION} in sasl.jaas.config"
            ))
        })?;
        let keys = self
            .credentials
            .current(region)
            .await
            .map_err(LoginError::new)?;
        let time = now.strftime("%Y%m%dT%H%M%SZ").to_string();
        let scope = format!("{}/{region}/{SERVICE}/aws4_request", now.strftime("%Y%m%d"));
        let credential = format!("{}/{scope}", keys.access_key_id);
        // In the order of their names, as they are signed.
        let mut query = vec![
            ("Action", "kafka-cluster:Connect"),
            ("X-Amz-Algorithm", ALGORITHM),
            ("X-Amz-Credential", &credential),
            ("X-Amz-Date", &time),
            ("X-Amz-Expires", EXPIRES_SECONDS),
        ];
        query.extend(
            keys.session_token
                .iter()
                .map(|t| ("X-Amz-Security-Token", t.as_str())),
        );
        query.push(("X-Amz-SignedHeaders", "host"));
        let pair = |(name, value): &(&str, &str)| format!("{name}={}", percent_encoded(value));
        let pairs = query.iter().map(pair).collect::<Vec<_>>().join("&");
        let request = CanonicalRequest {
            text: &format!("GET\n/\n{pairs}\nhost:{host}\n\nhost\n{}", sha256_hex("")),
            time: &time,
            scope: &scope,
        };
        let mut message = json!({
            "version": "2020_10_22",
            "host": host,
            "user-agent": concat!("tarn/", env!("CARGO_PKG_VERSION")),
            "x-amz-signature": request.signature(&Secret::new(&keys.secret_access_key)),
        });
        for (name, value) in query {
            message[name.to_ascii_lowercase()] = json!(value);
        }
        Ok(message.to_string())
    }
}

/// A request in the form in which it is signed.
struct CanonicalRequest<'a> {
    text: &'a str,
    time: &'a str,
    /// `DATE/REGION/SERVICE/aws4_request`.
    scope: &'a str,
}

impl CanonicalRequest<'_> {
    fn signature(&self, secret_key: &Secret) -> String {
        let sign = |key: Vec<u8>, text: &str| {
            let key = hmac::Key::new(hmac::HMAC_SHA256, &key);
            hmac::sign(&key, text.as_bytes()).as_ref().to_vec()
        };
        let root = format!("AWS4{}", secret_key.expose()).into_bytes();
        let key = self.scope.split('/').fold(root, sign);
        let signed = [ALGORITHM, self.time, self.scope, &sha256_hex(self.text)].join("\n");
        hex(&sign(key, &signed))
    }
}

/// Of `b-1.NAME.ID.c2.kafka.REGION.amazonaws.com`.
fn region_of(host: &str) -> Option<&str> {
    let host = host.strip_suffix(".cn").unwrap_or(host);
    host.strip_suffix(".amazonaws.com")?.rsplit('.').next()
}

/// Escapes all but the unreserved characters of RFC 3986.
pub(super) fn percent_encoded(text: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'-')
        .remove(b'.')
        .remove(b'_')
        .remove(b'~');
    utf8_percent_encode(text, ESCAPED).to_string()
}

fn sha256_hex(text: &str) -> String {
    hex(digest::digest(&digest::SHA256, text.as_bytes()).as_ref())
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The key of Amazon's examples.
    const SECRET_KEY: &str = "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY";

    /// `get-vanilla` and `get-vanilla-query-order-key-case` of the Signature Version 4 test suite.
    #[test]
    fn signatures_are_the_published_ones() {
        for (query, published) in [
            (
                "",
                "5fa00fa31553b73ebf1942676e86291e8372ff2a2260956d9b8aae1d763fbf31",
            ),
            (
                "Param1=value1&Param2=value2",
                "b97d918cfa904a5beff61c982a1b6f458b799221646efd99d3219ec94cdf2500",
            ),
        ] {
            let time = "20150830T123600Z";
            let headers = format!("host:example.amazonaws.com\nx-amz-date:{time}\n");
            let request = CanonicalRequest {
                text: &format!(
                    "GET\n/\n{query}\n{headers}\nhost;x-amz-date\n{}",
                    sha256_hex("")
                ),
                time,
                scope: "20150830/us-east-1/service/aws4_request",
            };
            assert_eq!(request.signature(&Secret::new(SECRET_KEY)), published);
        }
    }

    /// Made by `SigV4QueryAuth(credentials, "kafka-cluster", "eu-west-1", 900)` of botocore
    /// 1.43.11.
    #[tokio::test]
    async fn a_message_is_signed_as_by_amazons_own_library() {
        let host = "b-1.demo.abc123.c2.kafka.eu-west-1.amazonaws.com";
        for (token, expected) in [
            (
                "",
                "c695ab097a54af50e7c22cada387e885ef387410c14dc6cfee704c03d6c2336c",
            ),
            (
                "to/ken+= x",
                "f0fa48e1a510d5e80229857f4a1a2a43da38834f675117154daa693247d6a83f",
            ),
        ] {
            let names = ["awsAccessKeyId", "awsSecretAccessKey", "awsSessionToken"];
            let options = names.into_iter().zip(["AKIDEXAMPLE", SECRET_KEY, token]);
            let signer = AwsSigner::new(&options.collect(), &LoginRules::default()).unwrap();
            let now = "2026-12-24T23:55:56Z".parse().unwrap();
            let message: serde_json::Value =
                signer.message(host, now).await.unwrap().parse().unwrap();
            assert_eq!(message["x-amz-signature"], expected);
            assert_eq!(
                message["x-amz-security-token"].as_str().unwrap_or(""),
                token
            );
            assert!(signer.message("localhost", now).await.is_err());
        }
    }
}
