//! The HTTP client against loopback servers that send one fixed response.

use std::io::{Read, Write};
use std::net::TcpListener;

use super::*;

/// Returns the address of a server that responds to one connection.
fn serve(response: &str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let response = response.to_owned();
    thread::spawn(move || {
        let (mut socket, _) = listener.accept().unwrap();
        socket.read_exact(&mut [0]).unwrap();
        socket.write_all(response.as_bytes()).ok();
        io::copy(&mut socket, &mut io::sink()).ok();
    });
    address
}

fn serve_http(status: u16, body: &str) -> String {
    let length = body.len();
    let head = format!("HTTP/1.1 {status} X\r\nLocation: /next\r\nContent-Length: {length}");
    format!("http://{}", serve(&format!("{head}\r\n\r\n{body}")))
}

fn get(url: &str, proxy: Option<&str>) -> Result<Response<Vec<u8>>, HttpError> {
    let client = HttpClient {
        tls: Properties::default(),
        connect_timeout: Duration::from_secs(30),
        read_timeout: Duration::from_secs(30),
    };
    let request = Request::get(url).body(Vec::new()).unwrap();
    client.send(&request, proxy.map(|url| Proxy::all(url).unwrap()))
}

#[test]
fn a_response_is_bounded_and_no_redirect_is_followed() {
    assert_eq!(get(&serve_http(302, ""), None).unwrap().status(), 302);
    let large = "a".repeat(usize::try_from(BODY_BYTES_MAX).unwrap() + 1);
    let error = get(&serve_http(200, &large), None).unwrap_err();
    assert!(matches!(error, HttpError::TooLarge), "{error}");
}

#[test]
fn only_a_failed_handshake_is_final_and_no_error_quotes_the_exchange() {
    for (scheme, is_retriable) in [("http", true), ("https", false)] {
        let url = format!("{scheme}://user:secret@{}/secret", serve("secret\r\n\r\n"));
        let error = get(&url, None).unwrap_err();
        assert_eq!(error.is_retriable(), is_retriable, "{error:?}");
        assert!(!error.to_string().contains("secret"), "{error}");
    }
}

#[test]
fn a_plaintext_request_goes_direct_if_the_proxy_rejects_it() {
    for (status, expected) in [(200, "proxy"), (403, "direct"), (502, "direct")] {
        let proxy = serve_http(status, "proxy");
        let response = get(&serve_http(200, "direct"), Some(&proxy)).unwrap();
        assert_eq!(response.body(), expected.as_bytes());
    }
}

#[test]
fn no_proxy_matches_names_subdomains_and_subnets() {
    for (proxy, exceptions, host, is_proxied) in [
        ("proxy:1", "", "id.example", true),
        ("proxy:1", "*", "id.example", false),
        ("proxy:1", "a, id.example", "ID.example", false),
        ("proxy:1", "example", "id.example", false),
        ("proxy:1", ".example", "id.example", false),
        ("proxy:1", "ample", "id.example", true),
        ("proxy:1", "10.0.0.0/8", "10.1.2.3", false),
        ("proxy:1", "10.0.0.0/16", "10.1.2.3", true),
        ("proxy:1", "", "[::1]", false),
        ("socks5://proxy:1", "", "id.example", false),
    ] {
        let rules = Matcher::builder().all(proxy).no(exceptions).build_lossy();
        let found = proxy_by(&rules, &format!("http://{host}/").parse().unwrap());
        assert_eq!(found.is_some(), is_proxied, "{proxy} {exceptions} {host}");
    }
}
