//! Secrets are planted wherever one is taken, and then looked for in everything that comes out
//! (CVE-2019-12399); and a request reads no file or variable of the broker (CVE-2024-31141).

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::PathBuf;
use std::process::Command;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::{DescribeConfigsRequest, IncrementalAlterConfigsRequest};
use serde_json::json;
use tarn_tests::oauth::{self, IdentityProvider};
use tarn_tests::pki::{self, Authority, Identity, Store};
use tarn_tests::ports::placements;
use tarn_tests::process::{self, Scratch};
use tarn_tests::raw::RawClient;
use tarn_tests::settings::Settings;
use tarn_tests::tarn::{Tarn, program, run_under, write_config};

use super::sources::{OAUTH, PLAIN, SCRAM, configure, jaas, set_password, write};
use crate::fixture::SOON;

/// The beginning of secrets that the metadata log may hold.
const STORED: &str = "planted-stored";
/// The beginning of secrets that no file of the broker may hold.
const NEVER: &str = "planted-never";
const BROKER: i8 = 4;
const MIRROR: i8 = 64;

/// Files with secrets, and nodes that use them and log everything.
struct Site {
    files: Scratch,
    authority: Authority,
    provider: IdentityProvider,
}

impl Site {
    fn new() -> Site {
        let site = Site {
            files: Scratch::new("secrets"),
            authority: Authority::new("secrets"),
            provider: IdentityProvider::start(),
        };
        fs::create_dir(site.path("mirrors")).unwrap();
        let text = format!("password={NEVER}-file\nstore={}\n", pki::PASSWORD);
        for name in ["own", "other", "mirrors/login"] {
            fs::write(site.path(name), &text).unwrap();
        }
        // The careless operator keeps the broker's key where mirrors may read.
        for name in ["broker", "client"] {
            let identity = site.authority.issue(name);
            let to = site.path(&format!("mirrors/{name}.p12"));
            fs::copy(identity.keystore_file(Store::Pkcs12), to).unwrap();
        }
        site
    }

    fn path(&self, name: &str) -> String {
        self.files.path().join(name).display().to_string()
    }

    fn reference(&self, file: &str, key: &str) -> String {
        format!("${{file:{}:{key}}}", self.path(file))
    }

    /// A node, and the keys of a client of its secured listener.
    fn node(&self) -> (Tarn, Settings) {
        let users = format!(
            "{PLAIN} user_inline=\"{STORED}-plain\" user_env=\"${{env:OPEN}}\" user_file=\"{}\" \
             user_unused=\"{NEVER}-static\";",
            self.reference("own", "password")
        );
        let own = Settings::default()
            .listener("SECURE", "SASL_SSL")
            .set("config.providers.allowed.paths", self.path(""))
            .set(
                "config.providers.remote.allowed.paths",
                self.path("mirrors"),
            )
            .set("config.providers.remote.allowed.variables", "OPEN")
            .set("ssl.keystore.type", "PKCS12")
            .set("ssl.keystore.location", self.path("mirrors/broker.p12"))
            .set("ssl.keystore.password", self.reference("own", "store"))
            .set("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-512,OAUTHBEARER")
            .set("listener.name.secure.plain.sasl.jaas.config", users)
            .set(
                "sasl.oauthbearer.jwks.endpoint.url",
                self.provider.jwks_url(),
            )
            .set("sasl.oauthbearer.expected.audience", oauth::AUDIENCE)
            .set("sasl.oauthbearer.expected.issuer", oauth::ISSUER)
            .set("sasl.oauthbearer.allowed.urls", self.provider.token_url())
            .set("sasl.oauthbearer.allowed.urls+", self.provider.jwks_url())
            .set("metadata.log.max.record.bytes.between.snapshots", 2000)
            .set("misspelt.password", NEVER)
            .set(&format!("{NEVER}/LineOfAPrivateKey"), "");
        let (scratch, alone) = (Scratch::new("tarn"), placements(1).remove(0));
        write_config(scratch.path(), &alone, &own.pairs());
        let script = format!("umask 0; TARN_LOG=trace OPEN={NEVER}-env CLOSED={NEVER} exec \"$@\"");
        // In a file, because the harness writes the command into the log.
        fs::write(scratch.path().join("start.sh"), script).unwrap();
        run_under(scratch.path(), &["sh".into(), "start.sh".into()]);
        let mut tarn = Tarn::launch_in(scratch, &alone);
        tarn.await_ready();
        let client = Settings::default()
            .set("bootstrap.servers", own.bootstrap("SECURE"))
            .set("security.protocol", "SASL_SSL")
            .set("sasl.mechanism", "PLAIN")
            .set("sasl.jaas.config", jaas(PLAIN, "env", "${env:OPEN}"))
            .with("", self.authority.truststore(Store::Inline));
        (tarn, client)
    }

    /// Mirrors that work, by name.
    fn mirrors(&self, client: &Settings, identity: &Identity) -> Vec<(&'static str, Settings)> {
        let login = |text: String| client.clone().set("sasl.jaas.config", text);
        let inline = login(jaas(PLAIN, "inline", &format!("{STORED}-plain")));
        let file = login(jaas(
            PLAIN,
            "file",
            &self.reference("mirrors/login", "password"),
        ))
        .set("ssl.keystore.type", "PKCS12")
        .set("ssl.keystore.location", self.path("mirrors/client.p12"))
        .set(
            "ssl.keystore.password",
            self.reference("mirrors/login", "store"),
        );
        let scram = login(jaas(SCRAM, "scram", "${env:OPEN}"));
        let token = login(format!("{OAUTH};"))
            .set("sasl.mechanism", "OAUTHBEARER")
            .set(
                "sasl.oauthbearer.token.endpoint.url",
                self.provider.token_url(),
            )
            .set("sasl.oauthbearer.client.credentials.client.id", "mirror")
            .set(
                "sasl.oauthbearer.client.credentials.client.secret",
                oauth::CLIENT_SECRET,
            );
        vec![
            ("inline", inline.with("", identity.keystore(Store::Inline))),
            ("file", file),
            ("scram", scram.set("sasl.mechanism", "SCRAM-SHA-512")),
            ("token", token),
        ]
    }
}

fn described(tarn: &Tarn, kind: i8, name: &'static str) -> String {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(name.into())
        .with_configuration_keys(None);
    let request = DescribeConfigsRequest::default()
        .with_resources(vec![resource])
        .with_include_synonyms(true);
    let answer = RawClient::connect(tarn.port())
        .unwrap()
        .call(4, &request)
        .unwrap();
    assert_eq!(answer.results[0].error_code, 0);
    format!("{answer:#?}")
}

/// Sets a key of the secured listener at run time; gives the text of a refusal.
fn set_dynamic(tarn: &Tarn, key: &str, value: &str) -> Result<(), String> {
    let config = AlterableConfig::default()
        .with_name(format!("listener.name.secure.{key}").into())
        .with_value(Some(value.to_owned().into()));
    let broker = AlterConfigsResource::default()
        .with_resource_type(BROKER)
        .with_resource_name("1".into())
        .with_configs(vec![config]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![broker]);
    let answer = RawClient::connect(tarn.port())
        .unwrap()
        .call(1, &request)
        .unwrap();
    let is_set = answer.responses[0].error_code == 0;
    is_set.then_some(()).ok_or(format!("{answer:?}"))
}

/// Every file below `path`, each checked to be for its owner alone.
fn private_files(path: PathBuf) -> Vec<PathBuf> {
    let mode = fs::metadata(&path).unwrap().permissions().mode() & 0o777;
    let wanted = if path.is_dir() { 0o700 } else { 0o600 };
    assert_eq!(mode, wanted, "{mode:o} {}", path.display());
    match fs::read_dir(&path) {
        Ok(entries) => entries
            .flat_map(|e| private_files(e.unwrap().path()))
            .collect(),
        Err(_) => vec![path],
    }
}

/// Fails when `text` has a secret: as it is, as a list of bytes, in hex, or in base64.
fn assert_free_of(secrets: &[&str], text: &str, place: &str) {
    for secret in secrets {
        let bytes = secret.as_bytes();
        let list = format!("{bytes:?}").replace(['[', ']'], "");
        let hex = format!("{bytes:02x?}").replace(['[', ']', ',', ' '], "");
        let shifted = (0..3).map(|by| STANDARD.encode(&bytes[by..][..(bytes.len() - by) / 3 * 3]));
        for form in shifted.chain([list, hex, (*secret).to_owned()]) {
            let line = || text.lines().find(|line| line.contains(&form));
            assert!(!text.contains(&form), "{secret} in {place}: {:?}", line());
        }
    }
}

/// The tool with `--command-config` at the secured listener: exit code and all that it prints.
fn list_as(tarn: &Tarn, client: &Settings, password: &str) -> (i32, String) {
    let file = tarn.mirror_config("tool", "", &client.pairs());
    let mut command = Command::new(program());
    command.env("TARN_LOG", "trace").env("OPEN", password);
    command.args(["mirror", "list", "--verbose", "--command-config", &file]);
    command.args(["--bootstrap-server", client.pairs()[0].1]);
    let said = process::run(command, SOON).unwrap();
    (said.code, said.stdout + &said.stderr)
}

/// What the tool prints when secrets are wrong, or stand in the wrong place.
fn refusals(tarn: &Tarn, good: &Settings) -> String {
    let faults = [
        ("sasl.jaas.config", jaas(PLAIN, "env", NEVER)),
        ("sasl.jaas.config", format!("{PLAIN} password=\"{NEVER}")),
        ("sasl.jaas.config", format!("{PLAIN} password=a {NEVER};")),
        (
            "sasl.jaas.config",
            format!("{PLAIN} password=a ${{env:OPEN}}=b;"),
        ),
        ("sasl.jaas.config", "${env:OPEN} required;".into()),
        ("ssl.keystore.password", NEVER.into()),
        ("ssl.keystore.key", NEVER.into()),
        ("ssl.truststore.certificates", format!("-----BEGIN {NEVER}")),
        ("ssl.keystore.type", "${env:OPEN}".into()),
        ("ssl.misspelt.password", NEVER.into()),
        (&format!("{NEVER}/LineOfAPrivateKey"), String::new()),
    ];
    let refused = |(key, value): (&str, String)| {
        let said = configure(tarn, "--create", "refused", &good.clone().set(key, value));
        assert_ne!(said.code, 0, "{key}");
        said.stdout + &said.stderr
    };
    let foreign = good.clone().set("registry.password", NEVER);
    let warned = configure(tarn, "--create", "warned", &foreign);
    assert!(warned.code == 0 && warned.stderr.contains("registry.password"));
    faults.map(refused).concat() + &warned.stdout + &warned.stderr
}

#[test]
fn planted_secrets_are_found_in_the_metadata_log_or_nowhere() {
    let site = Site::new();
    let ((mut source, client), (mut tarn, tool)) = (site.node(), site.node());
    let identity = site.authority.issue("inline");
    set_password(source.port(), "scram", &format!("{NEVER}-env"));
    let mirrors = site.mirrors(&client, &identity);
    let mut shown = refusals(&tarn, &mirrors[1].1);
    for (name, keys) in &mirrors {
        source.cluster().create_topic(name, 1, json!({}));
        write(source.port(), name, 0);
        tarn.create_mirror(name, "", &keys.pairs());
        tarn.add_topics(name, name);
        tarn.await_caught_up(&source.cluster(), name, 1, SOON);
        shown += &described(&tarn, MIRROR, name);
        for more in [&[][..], &["--json"], &["--config"], &["--config", "--json"]] {
            shown += &tarn.mirrors_ok(&[&["--describe", "--mirror", name], more].concat());
        }
    }
    shown += &set_dynamic(&tarn, "ssl.keystore.password", NEVER).unwrap_err();
    set_dynamic(
        &tarn,
        "ssl.keystore.password",
        &site.reference("mirrors/login", "store"),
    )
    .unwrap();
    set_dynamic(
        &tarn,
        "ssl.truststore.password",
        &format!("{STORED}-dynamic"),
    )
    .ok();
    tarn.stop();
    tarn.restart();
    for (password, code, words) in [
        (&*format!("{NEVER}-env"), 0, "scram"),
        (NEVER, 1, "password"),
    ] {
        let said = list_as(&tarn, &tool, password);
        assert!(said.0 == code && said.1.contains(words), "{said:?}");
        shown += &said.1;
    }
    let key = fs::read_to_string(identity.key_file()).unwrap();
    let stored = [STORED, oauth::CLIENT_SECRET, key.lines().nth(2).unwrap()];
    // Every token has this claim.
    let never = [NEVER, pki::PASSWORD, "\"sub\":\"mirror\""];
    let mut metadata = String::new();
    for node in [&mut tarn, &mut source] {
        shown += &(described(node, BROKER, "1") + &described(node, BROKER, ""));
        node.check_healthy();
        node.stop();
        shown += &node.process().output();
        for file in private_files(node.dir().join("data")) {
            let text = String::from_utf8_lossy(&fs::read(&file).unwrap()).replace('\0', "");
            let place = file.display().to_string();
            assert_free_of(&never, &text, &place);
            match place.contains("__cluster_metadata-0") {
                true => metadata += &text,
                false => assert_free_of(&stored, &text, &place),
            }
        }
    }
    assert_free_of(&[stored, never].concat(), &shown, "the output");
    // The search can find something.
    assert!(shown.contains("DEBUG") && stored.iter().all(|secret| metadata.contains(secret)));
    assert!(
        metadata.contains("${env:OPEN}"),
        "a reference is stored as it is"
    );
}

#[test]
fn a_request_reads_no_file_and_no_variable_that_the_broker_has_not_allowed() {
    let site = Site::new();
    let (tarn, client) = site.node();
    let good = site
        .mirrors(&client, &site.authority.issue("unused"))
        .remove(1)
        .1;
    let good = good
        .set("bootstrap.servers", "localhost:1")
        .set("mirror.acl.sync.enable", false);
    let create = |tarn: &Tarn, name: &str, keys: &Settings| {
        let file = tarn.mirror_config(name, "", &keys.pairs());
        let arguments = ["--mirror", name, "--mirror-config", &file];
        tarn.mirrors(&[&["--create", "--allow-unreachable"], &arguments[..]].concat())
    };
    assert_eq!(create(&tarn, "m", &good).code, 0);
    symlink(site.path("other"), site.path("mirrors/link")).unwrap();
    let (password, outside) = ("ssl.keystore.password", "remote.allowed.paths");
    for (key, value, words) in [
        (password, site.reference("own", "store"), outside),
        (password, site.reference("absent", "store"), outside),
        (
            password,
            site.reference("mirrors/../other", "store"),
            outside,
        ),
        (password, site.reference("mirrors/link", "store"), outside),
        (password, "${directory:/proc/self:environ}".into(), outside),
        (password, "${env:CLOSED}".into(), "remote.allowed.variables"),
        (
            "sasl.jaas.config",
            format!("{OAUTH} ssl.truststore.location=\"/etc/passwd\";"),
            outside,
        ),
        ("ssl.truststore.location", site.path("other"), outside),
        (
            "ssl.keystore.location",
            site.path("mirrors/broker.p12"),
            "reserved for the broker",
        ),
    ] {
        let keys = good.clone().set(key, &value);
        for said in [
            create(&tarn, "refused", &keys),
            configure(&tarn, "--alter", "m", &keys),
        ] {
            assert!(
                said.code != 0 && said.stderr.contains(words),
                "{value}: {said:?}"
            );
        }
        if key == password {
            let said = set_dynamic(&tarn, key, &value).unwrap_err();
            assert!(said.contains(words), "{value}: {said}");
        }
    }
    let by_default = create(&Tarn::start(), "m", &good);
    assert!(by_default.stderr.contains(outside), "{by_default:?}");
    // The broker's own file has a list too.
    let mut command = Command::new(program());
    command.args([
        "server",
        "--override",
        "config.providers.allowed.paths=",
        "--config",
    ]);
    command
        .arg(tarn.dir().join("server.properties"))
        .env("OPEN", "x");
    let said = process::run(command, SOON).unwrap();
    assert!(
        said.code != 0 && said.stderr.contains("providers.allowed.paths"),
        "{said:?}"
    );
}

/// No log line or panic prints a message today. One that does tomorrow shows no secret.
#[test]
fn messages_print_without_their_secrets() {
    use tarn_wire::messages as m;
    macro_rules! printed {
        ($message:path, $field:ident: $value:expr) => {{
            type Message = $message;
            format!(
                "{:?}",
                Message {
                    $field: $value,
                    ..Default::default()
                }
            )
        }};
    }
    let value = || Some(NEVER.into());
    let all = [
        printed!(m::ConfigRecord, value: value()),
        printed!(m::create_mirror_request::MirrorConfig, value: value()),
        printed!(m::alter_configs_request::AlterableConfig, value: value()),
        printed!(m::incremental_alter_configs_request::AlterableConfig, value: value()),
        printed!(m::SaslAuthenticateRequest, auth_bytes: NEVER.into()),
        printed!(m::UserScramCredentialRecord, server_key: NEVER.into()),
    ];
    assert_free_of(&[NEVER], &all.concat(), "Debug");
}
