//! Owns one HTTP request on a connection of its own, written by hand so that it can be wrong.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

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

/// Sends `METHOD PATH` with these header lines in HTTP/1.0, whose response ends with the stream.
///
/// # Errors
/// No response comes.
pub fn exchange(
    mut stream: impl Read + Write,
    line: &str,
    headers: &[&str],
) -> Result<Response, String> {
    let request = [&[&*format!("{line} HTTP/1.0")], headers, &["", ""]]
        .concat()
        .join("\r\n");
    // A server that refuses early resets the connection behind its response.
    let written = stream.write_all(request.as_bytes());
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
