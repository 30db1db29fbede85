//! The same requests, and broken logins, at a SASL listener: before, inside and after a login.

use kafka_protocol::messages::MetadataRequest;
use tarn_tests::oauth::{AUDIENCE, IdentityProvider};
use tarn_tests::raw::RawClient;
use tarn_tests::sasl::{self, PLAIN_MODULE, Scram};
use tarn_tests::settings::Settings;
use tarn_tests::tarn::Tarn;

use crate::ceilings::GROWTH_MAX;
use crate::mutate::mutate;
use crate::requests::{FIXED_BYTES, SHORT_WAITS, kinds, survives};
use crate::sample::Gen;

/// Each connection counts as so many of `STORM_REQUESTS`.
const REQUESTS_PER_CONNECTION: u64 = 20;
const SCRAM_FIRST: &str = "n,a=alice,n=alice,r=nonce,x=y";
/// SaslHandshake, ApiVersions and SaslAuthenticate.
const KEYS_OF_A_LOGIN: [i16; 3] = [17, 18, 36];

/// Begins a login with wrong credentials, and breaks one of its messages.
fn broken_login(g: &mut Gen, client: &mut RawClient, token: &str) -> anyhow::Result<()> {
    let mut after =
        |mechanism, message: &str| sasl::handshake(client, mechanism).map(|()| message.to_owned());
    let message = match g.below(4) {
        0 => after("PLAIN", "alice\0alice\0wrong")?,
        1 => after("SCRAM-SHA-256", SCRAM_FIRST)?,
        2 => after(
            "OAUTHBEARER",
            &format!("n,,\x01auth=Bearer {token}\x01a=b\x01\x01"),
        )?,
        _ => {
            let nonces = Scram::begin(client, SCRAM_FIRST)?.nonces;
            format!("c=biws,r={nonces},p={}=", "A".repeat(43))
        }
    };
    let mut message = message.into_bytes();
    mutate(g, &mut message, 0);
    // What is no UTF-8 would be refused before a mechanism reads it.
    drop(sasl::send(client, &*String::from_utf8_lossy(&message)));
    Ok(())
}

#[test]
fn a_sasl_listener_stands_in_the_storm_and_serves_no_stranger() {
    let (seed, provider) = (crate::seed(), IdentityProvider::start());
    let settings = Settings::default()
        .listener("LOGIN", "SASL_PLAINTEXT")
        .with("", SHORT_WAITS)
        .set("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,OAUTHBEARER")
        .set(
            "listener.name.login.plain.sasl.jaas.config",
            format!("{PLAIN_MODULE} required user_alice=secret;"),
        )
        .set("sasl.oauthbearer.allowed.urls", provider.jwks_url())
        .set("sasl.oauthbearer.jwks.endpoint.url", provider.jwks_url())
        .set("sasl.oauthbearer.expected.audience", AUDIENCE)
        .set("connection.failed.authentication.delay.ms", 0);
    let (mut tarn, port) = (Tarn::start_with(&settings.pairs()), settings.port("LOGIN"));
    sasl::set_scram_user(tarn.port(), "alice", "secret");
    let (kinds, foreign_token) = (kinds(port), IdentityProvider::start().token("alice"));
    let before = tarn.process().resident_bytes();
    for at in crate::first()..crate::count() / REQUESTS_PER_CONNECTION {
        let mut g = Gen::with_names(seed.wrapping_mul(1 << 32).wrapping_add(at), &["storm"]);
        let what = format!("connection {at} of seed {seed}");
        let kind = &kinds[g.below(kinds.len() as u64) as usize];
        let Some(mut frame) = (kind.frame)(&mut g, kind.key, kind.version) else {
            continue;
        };
        if g.below(2) == 0 {
            mutate(&mut g, &mut frame, FIXED_BYTES);
        }
        let mut client = RawClient::connect(port).expect(&what);
        match g.below(5) {
            0 => {
                sasl::plain(&mut client, "alice", "secret").expect(&what);
                survives(&mut client, &frame).expect(&what);
                continue;
            }
            1 => {}
            2 => sasl::handshake(&mut client, "PLAIN").expect(&what),
            _ => broken_login(&mut g, &mut client, &foreign_token).expect(&what),
        }
        let sent = client.send_bytes(&[&(frame.len() as u32).to_be_bytes(), &frame[..]].concat());
        let is_answered = sent.is_ok() && client.read_frame().is_ok();
        assert!(
            !is_answered || KEYS_OF_A_LOGIN.contains(&kind.key),
            "{what}"
        );
        assert!(
            client.call(9, &MetadataRequest::default()).is_err(),
            "{what}"
        );
    }
    let grown = tarn.process().resident_bytes().saturating_sub(before);
    eprintln!("storm of logins: {} KiB more memory", grown >> 10);
    assert!(grown <= GROWTH_MAX);
    tarn.check_healthy();
}
