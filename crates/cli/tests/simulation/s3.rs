//! Serves the model's bucket with the part of the S3 protocol that Tarn uses, so that the real
//! client runs with its timeouts and retries. It does not check signatures.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Context, Result};
use tarn_model::archive::{Access, BUCKET_PORT, Bucket, BucketFault, Object, Reaction, Store};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;

use crate::system::now_ms;

const PAGE_KEYS: usize = 1_000;
/// The message of AccessDenied.
pub(crate) const DENIED: &str = "not authorized to perform: kms:GenerateDataKey";

struct Request {
    method: String,
    /// `BUCKET` or `BUCKET/KEY`.
    path: String,
    query: BTreeMap<String, String>,
    headers: BTreeMap<String, String>,
    body: Vec<u8>,
}

fn percent_decode(text: &str) -> String {
    let mut parts = text.split('%');
    let mut decoded = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (digits, rest) = part.split_at(2);
        decoded.push(u8::from_str_radix(digits, 16).expect("an escape").into());
        decoded.push_str(rest);
    }
    decoded
}

impl Request {
    async fn read(stream: &mut BufReader<TcpStream>) -> Result<Self> {
        let mut lines = (&mut *stream).lines();
        let first = lines.next_line().await?.context("closed")?;
        let mut headers = BTreeMap::new();
        while let Some((name, value)) = lines.next_line().await?.context("closed")?.split_once(':')
        {
            headers.insert(name.to_lowercase(), value.trim().to_owned());
        }
        assert!(
            !headers.contains_key("transfer-encoding"),
            "S3 needs a length"
        );
        let length = headers
            .get("content-length")
            .map_or(Ok(0), |text| text.parse())?;
        let mut body = vec![0; length];
        stream.read_exact(&mut body).await?;

        let mut words = first.split(' ');
        let method = words.next().context("no method")?;
        let target = words.next().context("no target")?;
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        Ok(Self {
            method: method.into(),
            path: percent_decode(path.trim_matches('/')),
            query: pairs
                .map(|(name, value)| (name.into(), percent_decode(value)))
                .collect(),
            headers,
            body,
        })
    }

    fn parameter(&self, name: &str) -> &str {
        self.query.get(name).map_or("", String::as_str)
    }

    fn access(&self) -> Access {
        match self.method.as_str() {
            "PUT" => Access::Write,
            "POST" | "DELETE" => Access::Delete,
            _ => Access::Read,
        }
    }

    /// Its checksum header. Only a fault changes a body, so the value is not computed.
    fn checksum(&self) -> Option<(&String, &String)> {
        self.headers
            .iter()
            .find(|(name, _)| name.starts_with("x-amz-checksum-"))
    }
}

struct Response {
    status: u16,
    /// Whole lines.
    headers: String,
    body: Vec<u8>,
}

impl Response {
    fn ok(body: impl Into<Vec<u8>>) -> Self {
        Self {
            status: 200,
            headers: "ETag: \"0\"\r\n".into(),
            body: body.into(),
        }
    }

    fn error(status: u16, code: &str, message: &str) -> Self {
        let body = format!("<Error><Code>{code}</Code><Message>{message}</Message></Error>");
        Self {
            status,
            ..Self::ok(body)
        }
    }

    fn encode(&self) -> Vec<u8> {
        let Self {
            status,
            headers,
            body,
        } = self;
        let length = body.len();
        let head = format!("HTTP/1.1 {status} \r\n{headers}Content-Length: {length}\r\n\r\n");
        [head.as_bytes(), body].concat()
    }
}

pub(crate) async fn serve(bucket: Bucket) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, BUCKET_PORT)).await;
    let listener = listener.expect("a free port");
    loop {
        let (stream, _) = listener.accept().await.expect("a connection");
        tokio::spawn(serve_connection(BufReader::new(stream), bucket.clone()));
    }
}

async fn serve_connection(mut stream: BufReader<TcpStream>, bucket: Bucket) -> Result<()> {
    loop {
        let mut request = Request::read(&mut stream).await?;
        let now = Duration::from_millis(now_ms());
        let reaction = bucket.lock().react(request.access(), &request.path, now);
        let Request {
            method,
            path,
            query,
            ..
        } = &request;
        log(
            &mut bucket.lock(),
            &format!("{method} {path} {query:?}: {reaction:?}"),
        );
        let response = match reaction {
            Reaction::Serve(delay) => {
                sleep(delay).await;
                execute(&mut bucket.lock(), &request)
            }
            Reaction::SlowDown => Response::error(503, "SlowDown", "Reduce your request rate"),
            Reaction::Deny => Response::error(403, "AccessDenied", DENIED),
            Reaction::Corrupt if request.checksum().is_some() => {
                Response::error(400, "BadDigest", "The checksum does not match")
            }
            Reaction::Corrupt => {
                if let Some(byte) = request.body.last_mut() {
                    *byte ^= 1;
                }
                execute(&mut bucket.lock(), &request)
            }
            Reaction::Ignore => {
                while bucket.lock().fault() == Some(BucketFault::Silent) {
                    sleep(Duration::from_millis(500)).await;
                }
                return Ok(());
            }
            Reaction::Disconnect(delay) => {
                drop(stream);
                sleep(delay).await;
                execute(&mut bucket.lock(), &request);
                return Ok(());
            }
        };
        stream.write_all(&response.encode()).await?;
    }
}

fn log(store: &mut Store, text: &str) {
    store
        .log
        .push(format!("{:7.3}s {text}", now_ms() as f64 / 1000.0));
}

fn execute(store: &mut Store, request: &Request) -> Response {
    let has_key = request.path.contains('/');
    let response = match request.method.as_str() {
        "GET" if has_key => get(store, request),
        "GET" => Some(list(store, request)),
        "PUT" => Some(put(store, request)),
        "POST" if !has_key => Some(delete(store, request)),
        "DELETE" => {
            store.objects.remove(&request.path);
            Some(Response::ok(""))
        }
        method => panic!(
            "the simulated bucket does not support {method} {}",
            request.path
        ),
    };
    response.unwrap_or_else(|| Response::error(404, "NoSuchKey", "The key does not exist"))
}

fn get(store: &Store, request: &Request) -> Option<Response> {
    let bytes = &store.objects.get(&request.path)?.bytes;
    let Some(range) = request.headers.get("range") else {
        return Some(Response::ok(bytes.to_vec()));
    };
    let (first, last) = range
        .trim_start_matches("bytes=")
        .split_once('-')
        .expect("a range");
    let size = bytes.len();
    let first: usize = first.parse().expect("a first byte");
    let last = last.parse().unwrap_or(size).min(size - 1);
    let mut response = Response::ok(&bytes[first..=last]);
    response.status = 206;
    response.headers += &format!("Content-Range: bytes {first}-{last}/{size}\r\n");
    Some(response)
}

fn put(store: &mut Store, request: &Request) -> Response {
    let bytes = request.body.clone().into();
    let modified = jiff::Timestamp::now();
    store
        .objects
        .insert(request.path.clone(), Object { bytes, modified });
    let mut response = Response::ok("");
    if let Some((name, value)) = request.checksum() {
        response.headers += &format!("{name}: {value}\r\n");
    }
    response
}

fn delete(store: &mut Store, request: &Request) -> Response {
    let mut results = String::new();
    for element in String::from_utf8_lossy(&request.body)
        .split("<Key>")
        .skip(1)
    {
        let (key, _) = element.split_once('<').expect("a closing tag");
        store.objects.remove(&format!("{}/{key}", request.path));
        log(store, &format!("  deleted {key}"));
        results += &format!("<Deleted><Key>{key}</Key></Deleted>");
    }
    Response::ok(format!("<DeleteResult>{results}</DeleteResult>"))
}

fn list(store: &Store, request: &Request) -> Response {
    let prefix = request.parameter("prefix");
    let path_prefix = format!("{}/{prefix}", request.path);
    let mut entries = BTreeMap::new();
    for (path, Object { bytes, modified }) in &store.objects {
        let Some(rest) = path.strip_prefix(&path_prefix) else {
            continue;
        };
        if let Some((directory, _)) = rest.split_once('/')
            && request.parameter("delimiter") == "/"
        {
            let key = format!("{prefix}{directory}/");
            let entry = format!("<CommonPrefixes><Prefix>{key}</Prefix></CommonPrefixes>");
            entries.insert(key, entry);
        } else {
            let key = format!("{prefix}{rest}");
            let entry = format!(
                "<Contents><Key>{key}</Key><Size>{}</Size>\
                 <LastModified>{modified}</LastModified></Contents>",
                bytes.len()
            );
            entries.insert(key, entry);
        }
    }
    let after = request
        .parameter("start-after")
        .max(request.parameter("continuation-token"));
    entries.retain(|key, _| key.as_str() > after);
    let count = request
        .parameter("max-keys")
        .parse()
        .unwrap_or(PAGE_KEYS)
        .min(PAGE_KEYS);
    let mut page = String::from_iter(entries.values().take(count).cloned());
    if entries.len() > count {
        let last = entries.keys().nth(count - 1).expect("a full page");
        page += &format!("<NextContinuationToken>{last}</NextContinuationToken>");
    }
    Response::ok(format!("<ListBucketResult>{page}</ListBucketResult>"))
}
