//! Mirrors of real Kafkas that ask for TLS and a login: every way in, and a failover that needs
//! none of them. The source of the cases below is made here.

mod faults;
mod rotation;

use std::fs;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kafka_protocol::messages::AlterUserScramCredentialsRequest;
use serde_json::json;
use tarn_tests::jars::KAFKA_CURRENT;
use tarn_tests::kafka::Kafka;
use tarn_tests::oauth::{self, IdentityProvider};
use tarn_tests::pki::{Authority, Identity, Store};
use tarn_tests::process::{Output, Scratch};
use tarn_tests::raw::{self, RawClient, Topic};
use tarn_tests::settings::Settings;
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use crate::fixture::{SOON, assert_same_bytes};

pub(super) const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
pub(super) const SCRAM: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required";
pub(super) const OAUTH: &str =
    "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required";
const PASSWORD: &str = "password-of-the-mirror";

/// A Kafka with the listeners MUTUAL (certificates), SECURE (TLS; SCRAM or a token without
/// signature) and LOGIN (PLAIN without TLS), and a Tarn that may mirror it.
struct Pair {
    kafka: Kafka,
    tarn: Tarn,
    listeners: Settings,
    authority: Authority,
    client: Identity,
    files: Scratch,
    provider: IdentityProvider,
}

impl Pair {
    fn start(
        version: &str,
        more: impl FnOnce(Settings, &Authority, &IdentityProvider) -> Settings,
    ) -> Pair {
        let (authority, provider) = (Authority::new("sources"), IdentityProvider::start());
        let logins = [
            (
                "secure.sasl.enabled.mechanisms",
                "SCRAM-SHA-512,OAUTHBEARER".into(),
            ),
            ("secure.scram-sha-512.sasl.jaas.config", format!("{SCRAM};")),
            ("secure.oauthbearer.sasl.jaas.config", format!("{OAUTH};")),
            ("login.sasl.enabled.mechanisms", "PLAIN".into()),
            (
                "login.plain.sasl.jaas.config",
                format!("{PLAIN} user_mirror=\"{PASSWORD}\";"),
            ),
            ("mutual.ssl.client.auth", "required".into()),
        ];
        let listeners = Settings::default()
            .listener("MUTUAL", "SSL")
            .listener("SECURE", "SASL_SSL")
            .listener("LOGIN", "SASL_PLAINTEXT")
            .set("num.network.threads", 1)
            .with("", authority.issue("kafka").keystore(Store::Inline))
            .with("", authority.truststore(Store::Inline))
            .with("listener.name.", logins);
        let listeners = more(listeners, &authority, &provider);
        let files = Scratch::new("credentials");
        let urls = format!(
            "{},file:{}/token",
            provider.token_url(),
            files.path().display()
        );
        let own = Settings::default()
            .set(
                "config.providers.remote.allowed.paths",
                std::env::temp_dir().display(),
            )
            .set("sasl.oauthbearer.allowed.urls", urls);
        let pair = Pair {
            kafka: Kafka::start_with(version, &listeners.pairs()),
            tarn: Tarn::start_with(&own.pairs()),
            listeners,
            client: authority.issue("mirror"),
            authority,
            files,
            provider,
        };
        set_password(pair.kafka.port(), "mirror", PASSWORD);
        pair.write_password(PASSWORD);
        pair.write_token(3600);
        pair
    }

    /// The keys of a mirror that goes to a listener and trusts the authority.
    fn to(&self, listener: &str, protocol: &str) -> Settings {
        Settings::default()
            .set("bootstrap.servers", self.listeners.bootstrap(listener))
            .set("security.protocol", protocol)
            .with("", self.authority.truststore(Store::Pem))
    }

    /// SCRAM, with the password in a file.
    fn scram(&self, listener: &str) -> Settings {
        let reference = format!("${{file:{}/login:password}}", self.files.path().display());
        self.to(listener, "SASL_SSL")
            .set("sasl.mechanism", "SCRAM-SHA-512")
            .set("sasl.jaas.config", jaas(SCRAM, "mirror", &reference))
    }

    fn token_file(&self) -> Settings {
        let url = format!("file:{}/token", self.files.path().display());
        self.to("SECURE", "SASL_SSL")
            .set("sasl.mechanism", "OAUTHBEARER")
            .set("sasl.jaas.config", format!("{OAUTH};"))
            .set("sasl.oauthbearer.token.endpoint.url", url)
    }

    fn write_password(&self, password: &str) {
        replace(
            &self.files.path().join("login"),
            format!("password={password}\n"),
        );
    }

    /// A token without signature, the only kind that Kafka 2.8 can judge.
    fn write_token(&self, left_seconds: i64) {
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap()
            .as_secs() as i64;
        let claims = json!({"sub": "mirror", "iat": now - 7200, "exp": now + left_seconds});
        let [header, claims] =
            [json!({"alg": "none"}), claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
        replace(
            &self.files.path().join("token"),
            format!("{header}.{claims}."),
        );
    }

    /// Makes a topic, and a mirror of the same name that has copied it.
    fn mirror(&self, name: &str, keys: &Settings) {
        let cluster = self.kafka.cluster();
        cluster.create_topic(name, 1, json!({}));
        cluster.produce_many(name, 1, 300, 1000, json!({}));
        // Kafka takes a new user a moment after it has acknowledged it.
        wait::until(SOON, &format!("mirror {name} is created"), || {
            let said = configure(&self.tarn, "--create", name, keys);
            (said.code == 0).then_some(()).ok_or(format!("{said:?}"))
        });
        self.tarn.add_topics(name, name);
        self.assert_copies(name);
    }

    /// A new record arrives, and all bytes are equal.
    fn assert_copies(&self, name: &str) {
        write(self.kafka.port(), name, 0);
        self.tarn
            .await_caught_up(&self.kafka.cluster(), name, 1, SOON);
        assert_same_bytes(&self.kafka, &self.tarn, name, 0);
    }
}

pub(super) fn jaas(module: &str, user: &str, password: &str) -> String {
    format!("{module} username=\"{user}\" password=\"{password}\";")
}

/// `--create` or `--alter`; `keys` name the source.
pub(super) fn configure(tarn: &Tarn, verb: &str, mirror: &str, keys: &Settings) -> Output {
    let file = tarn.mirror_config(mirror, "", &keys.pairs());
    tarn.mirrors(&[verb, "--mirror", mirror, "--mirror-config", &file])
}

/// Waits until describe has these words about a mirror; gives the whole text.
pub(super) fn await_words(tarn: &Tarn, mirror: &str, words: &str) -> String {
    wait::until(SOON, &format!("mirror {mirror} says `{words}`"), || {
        let rows = tarn.describe(mirror);
        let mut texts = rows.iter().filter_map(|row| row["errorMessage"].as_str());
        let found = texts.find(|text| text.contains(words));
        found.map(str::to_owned).ok_or(format!("{rows:?}"))
    })
}

/// Produces one batch of three records.
pub(super) fn write(port: u16, topic: &str, partition: i32) {
    let mut client = RawClient::connect(port).unwrap();
    let batch = raw::batch(raw::PLAIN, &["a", "b", "c"]);
    client.append(topic, partition, batch, -1, 8).expect(topic);
}

/// Sets a password for SCRAM-SHA-512 through a plain listener.
pub(super) fn set_password(port: u16, user: &'static str, password: &str) {
    let user = tarn_tests::sasl::upsertion(user, 2, password);
    let request = AlterUserScramCredentialsRequest::default().with_upsertions(vec![user]);
    wait::until(SOON, "the password is set", || {
        let answer = RawClient::connect(port).unwrap().call(0, &request).unwrap();
        let is_set = answer.results[0].error_code == 0;
        is_set.then_some(()).ok_or(format!("{answer:?}"))
    });
}

/// Changes a file at one stroke.
fn replace(path: &Path, content: impl AsRef<[u8]>) {
    fs::write(path.with_extension("new"), content).unwrap();
    fs::rename(path.with_extension("new"), path).unwrap();
}

/// With a listener OIDC that takes the signed tokens of the provider.
fn with_oidc(settings: Settings, provider: &IdentityProvider) -> Settings {
    let validator =
        "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler";
    let keys = [
        ("sasl.enabled.mechanisms", "OAUTHBEARER"),
        ("oauthbearer.sasl.jaas.config", &format!("{OAUTH};")),
        ("oauthbearer.sasl.server.callback.handler.class", validator),
        ("sasl.oauthbearer.jwks.endpoint.url", &provider.jwks_url()),
        ("sasl.oauthbearer.expected.audience", oauth::AUDIENCE),
        ("sasl.oauthbearer.expected.issuer", oauth::ISSUER),
    ];
    settings
        .listener("OIDC", "SASL_SSL")
        .with("listener.name.oidc.", keys)
        .set(
            "-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls",
            provider.jwks_url(),
        )
}

fn every_way_in(version: &str) {
    let has_oidc = version >= "3.1";
    let mut pair = Pair::start(version, |settings, _, provider| match has_oidc {
        true => with_oidc(settings, provider),
        false => settings,
    });
    let plain = pair.to("LOGIN", "SASL_PLAINTEXT");
    let mut ways = vec![
        (
            "plain".to_owned(),
            plain.set("sasl.jaas.config", jaas(PLAIN, "mirror", PASSWORD)),
        ),
        ("scram".to_owned(), pair.scram("SECURE")),
        ("token-file".to_owned(), pair.token_file()),
    ];
    for store in Store::ALL {
        let keys = Settings::default()
            .set("bootstrap.servers", pair.listeners.bootstrap("MUTUAL"))
            .set("security.protocol", "SSL")
            .with("", pair.authority.truststore(store))
            .with("", pair.client.keystore(store));
        ways.push((format!("certificate-{store:?}"), keys));
    }
    if has_oidc {
        let keys = [
            ("token.endpoint.url", &*pair.provider.token_url()),
            ("client.credentials.client.id", "mirror"),
            ("client.credentials.client.secret", oauth::CLIENT_SECRET),
        ];
        let oidc = pair.token_file().with("sasl.oauthbearer.", keys);
        let oidc = oidc.set("bootstrap.servers", pair.listeners.bootstrap("OIDC"));
        ways.push(("client-credentials".to_owned(), oidc));
    }
    for (name, keys) in &ways {
        pair.mirror(name, keys);
        pair.tarn.subcommand_ok(&format!("verify {name}"));
    }
    // The source is dead, every file with credentials is lost, and the broker starts without them.
    pair.kafka.cluster().call("forget", json!({}));
    pair.kafka.kill();
    drop((pair.files, pair.client, pair.authority, pair.provider));
    let tarn = &mut pair.tarn;
    tarn.stop();
    tarn.restart();
    await_words(tarn, "scram", "cannot read");
    for (name, _) in &ways {
        tarn.mirrors_ok(&["--remove", "--mirror", name, "--topic", name, "--wait"]);
        write(tarn.port(), name, 0);
        let read = raw::consume(tarn.port(), &Topic::Name(name.clone()), 0, false);
        assert_eq!(read.unwrap().len(), 306, "{name}");
    }
    tarn.check_healthy();
}

#[test]
fn a_secured_kafka_2_8_is_copied_and_failed_over() {
    every_way_in("2.8.2");
}

#[test]
fn a_secured_kafka_3_9_is_copied_and_failed_over() {
    every_way_in("3.9.1");
}

#[test]
fn a_secured_kafka_4_3_is_copied_and_failed_over() {
    every_way_in(KAFKA_CURRENT);
}
