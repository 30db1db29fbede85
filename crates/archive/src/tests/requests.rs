//! Requests to a mock of S3 behind the real client, and the search for points.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use http_body_util::{BodyExt, BodyStream, StreamBody};
use object_store::PutPayload;
use object_store::client::*;
use parking_lot::Mutex;
use reqwest::Request;
use reqwest::header::HeaderMap;
use tarn_security::Secret;
use tarn_security::sasl::AwsKeys;
use tokio::time::{Instant, sleep};

use crate::transport::Network;
use crate::*;

const CHECKSUM: &str = "x-amz-checksum-crc64nvme";
const MINUTE_MS: i64 = 60_000;
const DAY_MS: i64 = 1_440 * MINUTE_MS;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum Checksums {
    #[default]
    Verified,
    Ignored,
    Rejected,
}

/// A store with one object, and with points that can only be listed.
#[derive(Clone, Debug, Default)]
struct Mock {
    checksums: Checksums,
    corrupts: bool,
    denial: Option<String>,
    /// The time that each piece of a body takes.
    pause: Duration,
    points: Arc<Vec<i64>>,
    object: Arc<Mutex<Vec<Bytes>>>,
    requests: Arc<Mutex<Vec<HeaderMap>>>,
}

fn error(status: u16, code: &str, message: &str) -> HttpResponse {
    let body = format!("<Error><Code>{code}</Code><Message>{message}</Message></Error>");
    let mut response = HttpResponse::new(body.into());
    *response.status_mut() = status.try_into().unwrap();
    response
}

impl Mock {
    fn bucket(&self) -> Arc<Bucket> {
        Arc::new(settings().open_with(Some(Arc::new(self.clone()))).unwrap())
    }

    async fn put(&self, mut request: Request) -> HttpResponse {
        let checksum = request.headers().get(CHECKSUM).cloned();
        let mut body = request.body_mut().take().unwrap();
        let mut pieces = Vec::new();
        while let Some(frame) = body.frame().await {
            sleep(self.pause).await;
            let mut piece = frame.unwrap().into_data().unwrap().to_vec();
            piece[0] ^= u8::from(self.corrupts);
            pieces.push(piece.into());
        }
        let mut response = HttpResponse::new(Bytes::new().into());
        response.headers_mut().insert("etag", 1.into());
        match (checksum, self.checksums) {
            (None, _) | (_, Checksums::Ignored) => {}
            (_, Checksums::Rejected) => return error(400, "InvalidArgument", "Unsupported header"),
            _ if self.corrupts => return error(400, "BadDigest", "The checksum did not match"),
            (Some(value), _) => drop(response.headers_mut().insert(CHECKSUM, value)),
        }
        *self.object.lock() = pieces;
        response
    }

    fn get(&self) -> HttpResponse {
        let payload = PutPayload::from_iter(self.object.lock().clone());
        let length = payload.content_length();
        let pause = self.pause;
        let frames =
            BodyStream::new(HttpRequestBody::from(payload)).then(move |frame| async move {
                sleep(pause).await;
                frame
            });
        let body = StreamBody::new(frames);
        let mut response = HttpResponse::new(HttpResponseBody::new(body));
        response
            .headers_mut()
            .insert("content-length", length.into());
        response
    }

    fn list(&self, query: &str) -> HttpResponse {
        let (_, after) = query.split_once("start-after=").unwrap();
        let name = after.split('&').next().unwrap().rsplit("%2F").next();
        let after_ms = point::parse_file_name(name.unwrap()).unwrap();
        let first = self.points.partition_point(|time_ms| *time_ms <= after_ms);
        let mut body = "<ListBucketResult>".to_owned();
        for time_ms in self.points[first..].iter().take(1_000) {
            body += &format!(
                "<Contents><Key>a/mirrors/m/{time_ms}.point</Key><Size>1</Size>\
                 <LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
            );
        }
        if first + 1_000 < self.points.len() {
            body += "<NextContinuationToken>more</NextContinuationToken>";
        }
        HttpResponse::new((body + "</ListBucketResult>").into())
    }
}

#[async_trait::async_trait]
impl Network for Mock {
    async fn send(&self, request: Request) -> Result<HttpResponse, HttpError> {
        self.requests.lock().push(request.headers().clone());
        if let Some(message) = &self.denial {
            return Ok(error(403, "AccessDenied", message));
        }
        if request.method() == "PUT" {
            return Ok(self.put(request).await);
        }
        sleep(self.pause).await;
        Ok(match request.url().query() {
            Some(query) => self.list(query),
            None => self.get(),
        })
    }
}

fn settings() -> BucketSettings {
    let keys = AwsKeys {
        key_id: "id".into(),
        secret_key: Secret::new("secret".to_owned()),
        token: None,
    };
    BucketSettings {
        url: "s3://bucket".into(),
        endpoint: Some("http://127.0.0.1:1".into()),
        region: "region".into(),
        ca_file: None,
        checksum: Some("crc64nvme".into()),
        encryption: None,
        kms_key_id: None,
        credentials: Some(Credentials::Keys(keys)),
    }
}

#[tokio::test(start_paused = true)]
async fn a_corrupted_upload_fails_whatever_the_store_does_with_checksums() {
    let table = [
        (Checksums::Verified, 2),
        (Checksums::Ignored, 4),
        (Checksums::Rejected, 5),
    ];
    for (checksums, requests) in table {
        for corrupts in [false, true] {
            let mock = Mock {
                checksums,
                corrupts,
                ..Mock::default()
            };
            let bucket = mock.bucket();
            for _ in 0..2 {
                let result = bucket.put("object", "123456789".into()).await;
                assert_eq!(result.is_err(), corrupts, "{checksums:?}: {result:?}");
            }
            assert_eq!(mock.requests.lock().len(), requests, "{checksums:?}");
            // The check value of CRC-64/NVME.
            assert_eq!(mock.requests.lock()[0][CHECKSUM], "rosUhgp5mIg=");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn uploads_have_the_configured_encryption_headers() {
    let table = [
        (None, None, true),
        (Some("AES256"), None, true),
        (Some("aws:kms"), None, true),
        (Some("aws:kms:dsse"), Some("alias/dr"), true),
        (Some("aws:kms"), Some("two\nlines"), false),
        (Some("AES256"), Some("alias/dr"), false),
        (None, Some("alias/dr"), false),
    ];
    for (encryption, key_id, is_valid) in table {
        let mock = Mock::default();
        let mut settings = settings();
        settings.encryption = encryption.map(str::to_owned);
        settings.kms_key_id = key_id.map(str::to_owned);
        let opened = settings.open_with(Some(Arc::new(mock.clone())));
        assert_eq!(opened.is_ok(), is_valid, "{encryption:?} {key_id:?}");
        let Ok(bucket) = opened else { continue };
        bucket.put("object", "bytes".into()).await.unwrap();
        let headers = mock.requests.lock()[0].clone();
        let header = |name: &str| headers.get(name).map(|value| value.to_str().unwrap());
        assert_eq!(header("x-amz-server-side-encryption"), encryption);
        assert_eq!(
            header("x-amz-server-side-encryption-aws-kms-key-id"),
            key_id
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_denial_names_the_permission_and_is_not_retried() {
    let message = format!(
        "{} may not perform: kms:GenerateDataKey",
        "token".repeat(80)
    );
    let mock = Mock {
        denial: Some(message),
        ..Mock::default()
    };
    let bucket = mock.bucket();
    let put = || bucket.put("object", "bytes".into());
    let error = retrying(Duration::from_secs(60), put).await.unwrap_err();
    let expected = "AccessDenied: [hidden] may not perform: kms:GenerateDataKey";
    assert!(error.to_string().ends_with(expected), "{error}");
    assert_eq!(mock.requests.lock().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn only_the_time_without_progress_is_limited() {
    let bytes = Bytes::from(vec![7; 4 << 20]);
    let mut mock = Mock {
        pause: Duration::from_secs(50),
        ..Mock::default()
    };
    let began = Instant::now();
    mock.bucket().put("object", bytes.clone()).await.unwrap();
    assert!(began.elapsed() > Duration::from_secs(600));
    assert!(mock.bucket().get("object", u64::MAX).await.unwrap() == bytes);

    mock.pause = Duration::from_secs(70);
    let write = mock.bucket().put("object", bytes).await.unwrap_err();
    let read = mock.bucket().get("object", u64::MAX).await.unwrap_err();
    for error in [write, read] {
        assert!(
            error.to_string().contains("no bytes were transferred"),
            "{error}"
        );
    }
}

fn each_minute(first_ms: i64, days: i64) -> Vec<i64> {
    Vec::from_iter((0..days * 1_440).map(|minute| first_ms + minute * MINUTE_MS))
}

#[tokio::test(start_paused = true)]
async fn one_point_among_those_of_a_year_needs_few_requests() {
    let now_ms = tarn_types::now_ms();
    let first_ms = now_ms - 800 * DAY_MS;
    let points = [
        each_minute(first_ms, 200),
        each_minute(first_ms + 300 * DAY_MS, 165),
    ];
    let mock = Mock {
        points: Arc::new(points.concat()),
        ..Mock::default()
    };
    let folder = ArchiveFolder::named(&mock.bucket(), "a");
    for day in [-1, 0, 123, 250, 300, 800] {
        let time_ms = first_ms + day * DAY_MS + 1;
        let found = folder
            .points_near("m", time_ms, Duration::from_secs(300))
            .await
            .unwrap();
        let mut points = mock.points.iter().copied();
        let best_ms = points
            .clone()
            .rfind(|ms| *ms <= time_ms || day < 0)
            .unwrap();
        let near = best_ms - 5 * MINUTE_MS..=best_ms;
        assert!(
            points.all(|ms| !near.contains(&ms) || found.contains(&ms)),
            "day {day}"
        );
        assert_eq!(found.first(), Some(&first_ms));
        // A restore also lists the archives, and reads the point.
        let requests = mock.requests.lock().drain(..).count();
        assert!(requests <= 16, "day {day}: {requests}");
    }
}

#[tokio::test(start_paused = true)]
async fn all_points_are_listed_however_long_that_takes() {
    let mock = Mock {
        points: Arc::new(each_minute(tarn_types::now_ms() - 3 * DAY_MS, 4)),
        pause: Duration::from_secs(4),
        ..Mock::default()
    };
    let bucket = mock.bucket();
    let folder = ArchiveFolder::named(&bucket, "a");
    let list = |seconds| bucket.unless_silent(Duration::from_secs(seconds), folder.points("m"));
    assert!(list(5).await.unwrap() == BTreeSet::from_iter(mock.points.to_vec()));
    assert!(list(3).await.is_err());
}
