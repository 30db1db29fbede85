//! Identity providers that Kafka's token client and validator work with.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, channel};
use std::{fs, thread};

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use serde_json::json;
use tarn_tests::oauth::{AUDIENCE, CLIENT_SECRET, IdentityProvider};
use tarn_tests::pki::Identity;
use tarn_tests::process::Scratch;
use tarn_tests::raw::RawClient;
use tarn_tests::sasl::{self, OAUTH_MODULE};
use tarn_tests::settings::Settings;
use tarn_tests::tarn::Tarn;

use super::{assert_output, list};

pub(super) fn trusting(jwks_url: &str, options: &str) -> (Tarn, Settings) {
    let jaas = format!("{OAUTH_MODULE} required {options};");
    let settings = Settings::default()
        .listener("USERS", "SASL_PLAINTEXT")
        .set("sasl.enabled.mechanisms", "OAUTHBEARER")
        .set("listener.name.users.oauthbearer.sasl.jaas.config", jaas)
        .set("sasl.oauthbearer.allowed.urls", jwks_url)
        .set("sasl.oauthbearer.jwks.endpoint.url", jwks_url)
        .set("sasl.oauthbearer.expected.audience", AUDIENCE);
    (Tarn::start_with(&settings.pairs()), settings)
}

/// The URL of a proxy to loopback ports that responds with `status`, and one message per request.
fn proxy(status: u16) -> (String, Receiver<()>) {
    let (listener, (seen, requests)) = (TcpListener::bind("127.0.0.1:0").unwrap(), channel());
    let url = format!("http://{}", listener.local_addr().unwrap());
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let lines = BufReader::new(&client).lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let port: u16 = head[0].split([' ', ':']).nth(2).unwrap().parse().unwrap();
            seen.send(()).unwrap();
            write!(&client, "HTTP/1.1 {status} Status\r\n\r\n").unwrap();
            let server = TcpStream::connect(("127.0.0.1", port)).unwrap();
            thread::scope(|scope| {
                for (mut from, mut to) in [(&client, &server), (&server, &client)] {
                    scope.spawn(move || {
                        io::copy(&mut from, &mut to).ok();
                        to.shutdown(Shutdown::Both).ok();
                    });
                }
            });
        }
    });
    (url, requests)
}

#[test]
fn a_token_is_fetched_from_a_self_signed_flaky_or_proxied_provider() {
    let [identity, other] = ["localhost"; 2].map(Identity::self_signed_ca);
    let trust = |it: &Identity| format!("ssl.truststore.location={:?}", it.certificate_file());
    let provider = IdentityProvider::start_as(Some(&identity));
    let (_tarn, settings) = trusting(&provider.jwks_url(), &trust(&identity));
    let connect = |path: &str, options: &str, environment: &[(&str, &str)]| {
        let config = format!(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n\
             sasl.oauthbearer.token.endpoint.url={}\nsasl.login.retry.backoff.max.ms=10000\n\
             sasl.jaas.config={OAUTH_MODULE} required clientId=c clientSecret={CLIENT_SECRET} \
             {} {options};",
            provider.url(path),
            trust(&identity)
        );
        list(&settings.bootstrap("USERS"), &config, environment)
    };
    assert_output(&connect("/flaky", "", &[]), 0, &[]);
    assert_eq!(provider.requests("/flaky"), 2);
    assert_output(&connect("/token", &trust(&other), &[]), 1, &["certificate"]);
    assert_output(
        &connect("/token", "clientSecret=wrong", &[]),
        1,
        &["401: unknown client"],
    );
    // A description that contains the secret is left out.
    assert_output(
        &connect("/token", "clientSecret=unknown", &[]),
        1,
        &["401; check"],
    );
    for (status, variable, no_proxy, requests) in [
        (200, "HTTPS_PROXY", "other", 1),
        (200, "HTTPS_PROXY", "localhost", 0),
        (200, "HTTP_PROXY", "other", 0),
        (403, "https_proxy", "other", 1),
    ] {
        let (url, seen) = proxy(status);
        assert_output(
            &connect("/token", "", &[(variable, &url), ("NO_PROXY", no_proxy)]),
            0,
            &[],
        );
        assert_eq!(seen.try_iter().count(), requests, "{variable} {no_proxy}");
    }
}

#[test]
fn a_plaintext_request_to_loopback_bypasses_the_proxy() {
    let provider = IdentityProvider::start();
    let (_tarn, settings) = trusting(&provider.jwks_url(), "");
    let config = format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n\
         sasl.oauthbearer.token.endpoint.url={}\n\
         sasl.jaas.config={OAUTH_MODULE} required clientId=c clientSecret={CLIENT_SECRET};",
        provider.url("/token")
    );
    let (url, seen) = proxy(200);
    let output = list(
        &settings.bootstrap("USERS"),
        &config,
        &[("HTTP_PROXY", &url)],
    );
    assert_output(&output, 0, &[]);
    assert_eq!(seen.try_iter().count(), 0);
}

#[test]
fn keys_with_leading_zero_bytes_verify_their_tokens() {
    let (provider, scratch) = (IdentityProvider::start(), Scratch::new("jwks"));
    let padded = |field: &str| {
        let mut key = provider.jwk();
        let number = BASE64_URL_SAFE_NO_PAD.decode(key[field].as_str().unwrap());
        key[field] = json!(BASE64_URL_SAFE_NO_PAD.encode([vec![0], number.unwrap()].concat()));
        (key, provider.token("alice"))
    };
    let (ec_key, ec_token) = padded("x");
    provider.rotate_to_rsa();
    let (rsa_key, rsa_token) = padded("n");
    let file = scratch.path().join("jwks");
    fs::write(&file, json!({"keys": [ec_key, rsa_key]}).to_string()).unwrap();
    let (_tarn, settings) = trusting(&format!("file://{}", file.display()), "");
    for token in [ec_token, rsa_token] {
        let mut client = RawClient::connect(settings.port("USERS")).unwrap();
        sasl::bearer(&mut client, "n,,", &token).unwrap();
    }
}
