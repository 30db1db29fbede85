//! Logins: a listener under attack, its tokens, its SCRAM users, and sessions that end, on both
//! sides. Here is the node that these cases share.

mod attacks;
mod sessions;
mod tokens;
mod users;

use std::fmt::Debug;
use std::process::Command;

use kafka_protocol::messages::MetadataRequest;
use tarn_tests::ports::Placement;
use tarn_tests::process::{self, Scratch};
use tarn_tests::raw::{self, RawClient};
use tarn_tests::sasl::{self, OAUTH_MODULE, PLAIN_MODULE, SCRAM_MODULE};
use tarn_tests::settings::Settings;
use tarn_tests::tarn::{self, Tarn};

use crate::fixture::SOON;

pub(super) const LISTENER: &str = "LOGIN";
pub(super) const PASSWORD: &str = "alices-secret-51d0";
const MECHANISMS: [&str; 4] = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"];
const VALIDATOR: &str = "listener.name.login.oauthbearer.sasl.server.callback.handler.class";
const UNSECURED: &str = "org.apache.kafka.common.security.oauthbearer.internals.unsecured.\
    OAuthBearerUnsecuredValidatorCallbackHandler";

/// A listener with all mechanisms, for Kafka and Tarn alike. PLAIN knows alice and bob.
pub(super) fn settings() -> Settings {
    let with_jaas = |settings: Settings, mechanism: &str| {
        let key = format!(
            "listener.name.login.{}.sasl.jaas.config",
            mechanism.to_lowercase()
        );
        let users = format!(" user_alice=\"{PASSWORD}\" user_bob=\"bobs\";");
        settings.set(&key, jaas(mechanism, PASSWORD).replace(';', &users))
    };
    let settings = Settings::default()
        .listener(LISTENER, "SASL_PLAINTEXT")
        .set("sasl.enabled.mechanisms", MECHANISMS.join(","))
        .set(VALIDATOR, UNSECURED);
    MECHANISMS.into_iter().fold(settings, with_jaas)
}

/// Of alice.
fn jaas(mechanism: &str, password: &str) -> String {
    let user = format!("required username=\"alice\" password=\"{password}\";");
    match mechanism {
        "PLAIN" => format!("{PLAIN_MODULE} {user}"),
        "OAUTHBEARER" => format!("{OAUTH_MODULE} required unsecuredLoginStringClaim_sub=alice;"),
        _ => format!("{SCRAM_MODULE} {user}"),
    }
}

/// The keys of a client or a mirror that logs in as alice.
pub(super) fn client_keys(mechanism: &str, password: &str) -> Settings {
    Settings::default()
        .set("security.protocol", "SASL_PLAINTEXT")
        .set("sasl.mechanism", mechanism)
        .set("sasl.jaas.config", jaas(mechanism, password))
}

/// A node on which SCRAM knows alice too, and the port of its SASL listener.
fn start(settings: &Settings) -> (Tarn, u16) {
    let tarn = Tarn::start_with(&settings.pairs());
    sasl::set_scram_user(tarn.port(), "alice", PASSWORD);
    (tarn, settings.port(LISTENER))
}

/// A node whose format has made alice a SCRAM user; it is not waited for.
fn launch_formatted(settings: &Settings, placement: &Placement) -> Tarn {
    let scratch = Scratch::new("tarn");
    tarn::write_config(scratch.path(), placement, &settings.pairs());
    let mut format = Command::new(tarn::program());
    format.args([
        "storage",
        "format",
        "--cluster-id",
        &raw::id_text([7; 16]),
        "--config",
    ]);
    format.arg(scratch.path().join("server.properties"));
    for bits in [256, 512] {
        format.args([
            "--add-scram",
            &format!("SCRAM-SHA-{bits}=[name=alice,password={PASSWORD}]"),
        ]);
    }
    assert_eq!(process::run(format, SOON).unwrap().code, 0);
    Tarn::launch_in(scratch, placement)
}

fn connect(port: u16) -> RawClient {
    RawClient::connect(port).expect("the listener")
}

fn is_served(client: &mut RawClient) -> bool {
    client.call(9, &MetadataRequest::default()).is_ok()
}

/// A whole login with SCRAM-SHA-256 behind this first message.
fn scram(client: &mut RawClient, first: &str, password: &str) -> anyhow::Result<()> {
    let scram = sasl::Scram::begin(client, first)?;
    let last = scram.proven(&format!("c=biws,r={}", scram.nonces), password);
    sasl::send(client, last).map(drop)
}

/// The steps end with an error that says `why`, and the connection ends with them.
#[track_caller]
fn assert_refused<T: Debug>(
    port: u16,
    why: &str,
    steps: impl FnOnce(&mut RawClient) -> anyhow::Result<T>,
) {
    let mut client = connect(port);
    let error = format!("{:#}", steps(&mut client).expect_err(why));
    assert!(error.contains(why), "{error}: not {why}");
    assert!(client.is_closed(SOON).unwrap(), "open after {error}");
}
