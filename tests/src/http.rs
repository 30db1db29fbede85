//! Owns one HTTP request on a connection of its own, written by hand so that it can be wrong.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::Value;

use crate::ports::on_loopback;

const READ_LIMIT: Duration = Duration::from_secs(60);

/// What a server answered.
#[derive(Debug)]
pub struct Response {
    /// Such as 200.
    pub status: u16,
    /// Status line and headers.
    pub head: String,
    /// The rest.
    pub body: String,
}

/// A connection to a loopback port whose reads end.
///
/// # Errors
/// Nobody listens.
pub fn connect(port: u16) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(on_loopback(port))?;
    stream.set_read_timeout(Some(READ_LIMIT))?;
    Ok(stream)
}

/// Gets `path` from a loopback port.
///
/// # Errors
/// No response comes.
pub fn get(port: u16, path: &str) -> Result<Response, String> {
    let stream = connect(port).map_err(|e| e.to_string())?;
    exchange(stream, &format!("GET {path}"), &[])
}

/// Calls a REST API on a loopback port. `Value::Null` stands for no body, in both directions.
///
/// # Errors
/// No response comes, or one that is not a success in JSON.
pub fn call_json(port: u16, method: &str, path: &str, body: &Value) -> Result<Value, String> {
    let body = if body.is_null() {
        String::new()
    } else {
        body.to_string()
    };
    let response = send(
        port,
        &format!("{method} {path}"),
        "application/json",
        body.as_bytes(),
    )?;
    match (response.status, response.body.as_str()) {
        (200..300, "") => Ok(Value::Null),
        (200..300, text) => serde_json::from_str(text).map_err(|e| format!("{e}: {text}")),
        (status, text) => Err(format!("{method} {path}: {status} {text}")),
    }
}

/// Sends `METHOD PATH` with a body to a loopback port.
///
/// # Errors
/// No response comes.
pub fn send(port: u16, line: &str, content_type: &str, body: &[u8]) -> Result<Response, String> {
    let stream = connect(port).map_err(|e| e.to_string())?;
    let headers = [
        format!("Host: {}", on_loopback(port)),
        format!("Content-Type: {content_type}"),
        format!("Content-Length: {}", body.len()),
    ];
    exchange_with_body(stream, line, &headers.each_ref().map(String::as_str), body)
}

/// Sends `METHOD PATH` with these header lines in HTTP/1.0, whose response ends with the stream.
///
/// # Errors
/// No response comes.
pub fn exchange(
    stream: impl Read + Write,
    line: &str,
    headers: &[&str],
) -> Result<Response, String> {
    exchange_with_body(stream, line, headers, &[])
}

fn exchange_with_body(
    mut stream: impl Read + Write,
    line: &str,
    headers: &[&str],
    body: &[u8],
) -> Result<Response, String> {
    let request = [&[&*format!("{line} HTTP/1.0")], headers, &["", ""]]
        .concat()
        .join("\r\n");
    // A server that refuses early resets the connection behind its response.
    let written = stream.write_all(&[request.as_bytes(), body].concat());
    let mut bytes = Vec::new();
    let read = stream.read_to_end(&mut bytes);
    let text = String::from_utf8_lossy(&bytes);
    let parsed = text.split_once("\r\n\r\n").and_then(|(head, body)| {
        Some(Response {
            status: head.split(' ').nth(1)?.parse().ok()?,
            head: head.to_owned(),
            body: body.to_owned(),
        })
    });
    parsed.ok_or_else(|| format!("no response: {written:?} {read:?} {text:?}"))
}
