//! What protects a browser's user: Host and origin checks, and the headers of every response.

use std::net::IpAddr;

use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, Method};

use crate::error::{ApiError, Kind};

/// Trusted Types make the browser reject any attempt to parse a string as HTML.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
    img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; \
    frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";

pub(crate) fn add_headers(headers: &mut HeaderMap) {
    for (name, value) in [
        ("content-security-policy", CONTENT_SECURITY_POLICY),
        ("x-content-type-options", "nosniff"),
        ("referrer-policy", "same-origin"),
        ("cross-origin-resource-policy", "same-origin"),
        ("cross-origin-opener-policy", "same-origin"),
        ("cache-control", "no-store"),
    ] {
        headers
            .entry(name)
            .or_insert(HeaderValue::from_static(value));
    }
}

/// DNS rebinding needs a name that the attacker controls, so addresses are always accepted.
fn is_allowed(host: &str, allowed: &[String]) -> bool {
    let Ok(authority) = host.parse::<Authority>() else {
        return false;
    };
    let name = authority.host();
    let mut names = allowed.iter().map(String::as_str).chain(["localhost"]);
    name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
        || names.any(|it| it.eq_ignore_ascii_case(name))
}

/// Rejects a request for an unknown host, and a change that another site could have caused.
pub(crate) fn check(
    method: &Method,
    headers: &HeaderMap,
    hosts: &[String],
) -> Result<(), ApiError> {
    let text = |name| headers.get(name).map(|it| it.to_str().unwrap_or_default());
    let host = text("host").unwrap_or_default();
    if !is_allowed(host, hosts) {
        let message = "This host name is not in console.allowed.hosts";
        return Err(ApiError::new(Kind::Forbidden, message));
    }
    if [Method::GET, Method::HEAD].contains(method) {
        return Ok(());
    }
    // The scheme is not compared, because a proxy may terminate TLS.
    let is_own = |origin: &str| origin.split_once("://").is_some_and(|it| it.1 == host);
    if !text("origin").is_none_or(is_own)
        || text("sec-fetch-site").is_some_and(|it| it != "same-origin")
    {
        return Err(ApiError::new(
            Kind::Forbidden,
            "Cross-origin requests are not allowed",
        ));
    }
    // Another site cannot send this type without a preflight request, which is never granted.
    let media_type = text("content-type").and_then(|it| it.split(';').next());
    if *method == Method::POST && media_type.map(str::trim) != Some("application/json") {
        return Err(ApiError::usage("The Content-Type must be application/json"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_compared_as_whole_names() {
        let allowed = ["dr.example".to_owned()];
        for host in ["localhost:1", "127.0.0.1", "[::1]:80", "DR.example:8443"] {
            assert!(is_allowed(host, &allowed), "{host}");
        }
        for host in [
            "",
            "localhost.test",
            "127.0.0.1.test",
            "x.dr.example",
            "localhost@test",
        ] {
            assert!(!is_allowed(host, &allowed), "{host}");
        }
    }
}
