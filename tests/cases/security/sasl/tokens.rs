//! OAUTHBEARER with an identity provider: which tokens a listener takes, when it asks for keys, and
//! where a mirror may fetch its token.

use serde_json::{Value, json};
use tarn_tests::oauth::{AUDIENCE, CLIENT_SECRET, ERROR_PAGE, ISSUER, IdentityProvider};
use tarn_tests::pki::Authority;
use tarn_tests::sasl::{self, OAUTH_MODULE};
use tarn_tests::settings::Settings;
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use super::{VALIDATOR, assert_refused, client_keys, connect, is_served, settings, start};
use crate::fixture::SOON;

const JWKS: &str = "sasl.oauthbearer.jwks.endpoint.";

fn trusting(provider: &IdentityProvider) -> Settings {
    let class = "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler";
    settings()
        .set(VALIDATOR, class)
        .set("connection.failed.authentication.delay.ms", 0)
        .set("sasl.login.read.timeout.ms", 30_000)
        .set("sasl.oauthbearer.allowed.urls", provider.jwks_url())
        .set("sasl.oauthbearer.jwks.endpoint.url", provider.jwks_url())
        .set("sasl.oauthbearer.expected.issuer", ISSUER)
        .set("sasl.oauthbearer.expected.audience", AUDIENCE)
}

fn await_key_requests(provider: &IdentityProvider, count: usize) {
    wait::until(SOON, "the broker asks for keys", || {
        match provider.requests("/jwks") {
            seen if seen >= count => Ok(()),
            seen => Err(seen.to_string()),
        }
    });
}

#[test]
fn a_token_is_taken_only_as_its_provider_made_it_for_this_cluster() {
    let provider = IdentityProvider::start();
    let (mut tarn, port) =
        start(&trusting(&provider).with(JWKS, [("retry.backoff.max.ms", 600_000)]));
    await_key_requests(&provider, 1);
    let refused = |why, token: &str| assert_refused(port, why, |c| sasl::bearer(c, "n,,", token));
    let good = provider.token_with("alice", |_, claims| {
        claims["aud"] = json!(["other", AUDIENCE])
    });
    let mut client = connect(port);
    let lifetime_ms = sasl::bearer(&mut client, "n,a=alice,", &good).unwrap();
    assert!((3_000_000..=3_600_000).contains(&lifetime_ms) && is_served(&mut client));
    assert_refused(port, "authorization id", |c| {
        sasl::bearer(c, "n,a=bob,", &good)
    });
    for (claim, value, why) in [
        ("exp", json!(1_000_000_000), "has expired"),
        ("exp", json!(-1e300), "has expired"),
        ("exp", Value::Null, "no expiry"),
        ("nbf", json!(1e300), "not valid yet"),
        ("nbf", json!("99999999999"), "not a number"),
        ("iat", json!("1"), "not a number"),
        ("iss", json!("https://evil"), "issuer does not match"),
        ("iss", Value::Null, "issuer does not match"),
        ("aud", json!("billing"), "audience does not match"),
        ("aud", Value::Null, "audience does not match"),
        ("sub", json!(" "), "no subject"),
    ] {
        refused(
            why,
            &provider.token_with("alice", |_, claims| claims[claim] = value),
        );
    }
    let unsigned = |token: &str| token[..=token.rfind('.').unwrap()].to_owned();
    for (field, value) in [
        ("alg", "none"),
        ("alg", "HS256"),
        ("alg", "RS256"),
        ("kid", "other"),
        ("crit", "x"),
    ] {
        let token = provider.token_with("alice", |header, _| header[field] = json!(value));
        refused("signature", &token);
        refused("signature", &unsigned(&token));
    }
    let signature = good.rsplit('.').next().unwrap();
    refused(
        "signature",
        &(unsigned(&provider.token("admin")) + signature),
    );
    refused("signature", &IdentityProvider::start().token("alice"));
    refused("not a JWT", "a.b.c");
    assert_eq!(
        provider.requests("/jwks"),
        1,
        "strangers make the broker ask"
    );
    assert!(!tarn.process().output().contains(signature));
    tarn.check_healthy();
}

#[test]
fn keys_follow_the_provider_and_outlast_its_outage() {
    let provider = IdentityProvider::start();
    provider.set_down(true);
    let eager = [
        ("retry.backoff.ms", 0),
        ("retry.backoff.max.ms", 0),
        ("refresh.ms", 0),
    ];
    let (mut tarn, port) = start(&trusting(&provider).with(JWKS, eager));
    let log_in = |token: &str| sasl::bearer(&mut connect(port), "n,,", token);
    let old = provider.token("alice");
    assert_refused(
        port,
        "cannot fetch the identity provider's signing keys",
        |c| sasl::bearer(c, "n,,", &old),
    );
    // The keys come without a login, and are there when the first one meets the next outage.
    for is_down in [false, true] {
        provider.set_down(is_down);
        await_key_requests(&provider, provider.requests("/jwks") + 2);
    }
    log_in(&old).unwrap();
    provider.set_down(false);
    provider.rotate_to_rsa();
    wait::until(SOON, "the old key is withdrawn", || {
        log_in(&old).err().ok_or("taken".to_owned())
    });
    log_in(&provider.token("alice")).unwrap();
    let log = tarn.process().output();
    assert!(
        log.contains("HTTP 503") && !log.contains(ERROR_PAGE),
        "{log}"
    );
}

/// CVE-2025-27817. The provider speaks HTTPS to both sides.
#[test]
fn a_mirror_fetches_tokens_only_where_the_brokers_file_allows_it() {
    let authority = Authority::new("provider");
    let provider = IdentityProvider::start_as(Some(&authority.issue("localhost")));
    let file = authority.certificate_file();
    let trust = format!("ssl.truststore.type=PEM ssl.truststore.location={file:?}");
    let of_listener = format!("{OAUTH_MODULE} required {trust};");
    let (_source, port) = start(&trusting(&provider).set(
        "listener.name.login.oauthbearer.sasl.jaas.config",
        of_listener,
    ));
    let allowed = ["/token", "/moved", "/page"].map(|path| provider.url(path));
    let folder = file.parent().unwrap().to_str().unwrap();
    let mut tarn = Tarn::start_with(&[
        ("sasl.oauthbearer.allowed.urls", &allowed.join(",")),
        ("config.providers.remote.allowed.paths", folder),
    ]);
    let create = |url: &str, options: &str| {
        let jaas =
            format!("{OAUTH_MODULE} required clientId=m clientSecret={CLIENT_SECRET} {options};");
        let keys = client_keys("OAUTHBEARER", "")
            .set("sasl.oauthbearer.token.endpoint.url", url)
            .set("sasl.jaas.config", jaas);
        let file = tarn.mirror_config("m", &format!("localhost:{port}"), &keys.pairs());
        tarn.mirrors(&["--create", "--mirror", "m", "--mirror-config", &file])
    };
    let refused = |url: &str, options: &str, why: &str| {
        let said = format!("{:?}", create(url, options));
        assert!(said.contains(why) && !said.contains(ERROR_PAGE), "{said}");
    };
    refused("file:///etc/passwd", &trust, "not allowed");
    refused(&provider.url("/token/../jwks"), &trust, "not allowed");
    refused(
        &allowed[0],
        "",
        "sasl.oauthbearer.token.endpoint.url cannot be",
    );
    refused(&allowed[1], &trust, "HTTP 302");
    refused(&allowed[2], &trust, "did not return a bearer token");
    assert_eq!(provider.requests("/token"), 0);
    refused(
        &allowed[0],
        &format!("{trust} clientSecret=wrong"),
        "HTTP 401",
    );
    let said = create(&allowed[0], &trust);
    assert_eq!(said.code, 0, "{said:?}");
    assert!(!tarn.process().output().contains(ERROR_PAGE));
}
