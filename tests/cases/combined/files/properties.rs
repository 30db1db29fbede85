//! Client and broker files as people have them.

use std::fs;

use tarn_tests::process::{Output, Scratch};
use tarn_tests::raw::RawClient;
use tarn_tests::sasl::{self, PLAIN_MODULE};
use tarn_tests::settings::Settings;
use tarn_tests::tarn::Tarn;

use super::{assert_output, list, run};

const UNUSED: &str = "client.dns.lookup=use_all_dns_ips
session.timeout.ms=45000
acks=all
metadata.max.age.ms=180000
metadata.recovery.strategy=rebootstrap
reconnect.backoff.ms=100
sasl.oauthbearer.scope.claim.name=scp
sasl.oauthbearer.sub.claim.name=azp
schema.registry.url=https://registry.invalid
basic.auth.user.info=key:registry-secret
topic=orders";

/// What `java.util.Properties` reads from `grün` in a UTF-8 file.
const AS_JAVA_READS_IT: &str = "gr\u{c3}\u{bc}n";

fn with_users(users: &str) -> (Tarn, Settings) {
    let jaas = format!("{PLAIN_MODULE} required {users};");
    let settings = Settings::default()
        .listener("USERS", "SASL_PLAINTEXT")
        .set("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256")
        .set("listener.name.users.plain.sasl.jaas.config", jaas);
    (Tarn::start_with(&settings.pairs()), settings)
}

fn client_file(source: &Settings, mechanism: &str, user: &str, password: &str) -> String {
    format!(
        "bootstrap.servers={}\nsecurity.protocol=sasl_plaintext\nsasl.mechanism={mechanism}\n\
         sasl.jaas.config={PLAIN_MODULE} required username='{user}' password='{password}';\n",
        source.bootstrap("USERS")
    )
}

fn apply(tarn: &Tarn, verb: &str, file: impl AsRef<[u8]>) -> Output {
    let at = tarn.bootstrap();
    let arguments = format!("mirrors --bootstrap-server {at} {verb} --mirror m --mirror-config c");
    run(&arguments, &[("c", file.as_ref())], &[])
}

#[test]
fn a_client_file_draws_one_warning_and_all_its_errors_are_reported_at_once() {
    let ((_source, settings), tarn) = (with_users("user_alice=secret"), Tarn::start());
    let file = client_file(&settings, "PLAIN", "alice", "secret") + UNUSED;
    let errors = "mirror.topic.include=a\nsecurty.protocol=SSL\nssl.crl.location=/c\n\
        request.timeout.ms=soon";
    let named = [
        "mirror.topic.include (did you mean mirror.topics.include?)",
        "securty.protocol (did you mean security.protocol?)",
        "configuration: ssl.crl.location",
        "request.timeout.ms",
    ];
    let unused: Vec<&str> = UNUSED
        .lines()
        .filter_map(|it| it.split('=').next())
        .collect();
    for verb in ["--create", "--alter"] {
        assert_output(&apply(&tarn, verb, format!("{file}\n{errors}")), 1, &named);
        let accepted = apply(&tarn, verb, &file);
        assert_output(&accepted, 0, &[&unused.join(", ")]);
        assert_eq!(accepted.stderr.lines().count(), 1, "{accepted:?}");
        assert!(!accepted.stderr.contains("registry-secret"));
    }
    let explicit = tarn.mirrors(&["--alter", "--mirror", "m", "--add-config", "acks=1"]);
    assert_output(&explicit, 1, &["acks"]);
    let of_tool = format!("{UNUSED}\nconnections.max.idle.ms=10000\nclient.rack=a");
    let listed = list(&tarn.bootstrap(), &of_tool, &[]);
    assert_output(&listed, 0, &["invalid: client.rack\n"]);
}

#[test]
fn a_password_outside_ascii_works_as_written_and_as_java_reads_it() {
    let (source, settings) = with_users(&format!("user_utf='grün' user_java='{AS_JAVA_READS_IT}'"));
    for (password, is_accepted) in [("grün", true), (AS_JAVA_READS_IT, true), ("grun", false)] {
        let mut client = RawClient::connect(settings.port("USERS")).unwrap();
        assert_eq!(
            sasl::plain(&mut client, "utf", password).is_ok(),
            is_accepted
        );
    }
    sasl::set_scram_user(source.port(), "utf", "grün");
    sasl::set_scram_user(source.port(), "java", AS_JAVA_READS_IT);
    for mechanism in ["PLAIN", "SCRAM-SHA-256"] {
        for (user, password, code) in [("utf", "grün", 0), ("java", "grün", 0), ("java", "grön", 1)]
        {
            let file = client_file(&settings, mechanism, user, password);
            assert_output(&list(&settings.bootstrap("USERS"), &file, &[]), code, &[]);
        }
    }
    let file = client_file(&settings, "PLAIN", "java", "grün");
    assert_output(&apply(&Tarn::start(), "--create", file), 0, &[]);
}

#[test]
fn a_broker_starts_with_unused_mechanisms_and_provider_parameters() {
    let scratch = Scratch::new("secrets");
    let dir = scratch.path().to_str().unwrap();
    fs::write(scratch.path().join("values"), "partitions=3").unwrap();
    let class = "org.apache.kafka.common.config.provider.FileConfigProvider";
    let mut tarn = Tarn::start_with(&[
        ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-512"),
        ("config.providers", "f"),
        ("config.providers.f.class", class),
        ("config.providers.f.param.allowed.paths", dir),
        ("num.partitions", &format!("${{f:{dir}/values:partitions}}")),
    ]);
    let log = tarn.process().output();
    assert_eq!(log.matches("no listener uses SASL").count(), 1, "{log}");
    assert!(!log.contains("config.providers.f"), "{log}");
}

#[test]
fn all_invalid_values_of_a_broker_file_are_reported_at_once() {
    let file = b"num.partitions=x\nlog.retention.ms=y\nprincipal.builder.class=a.B";
    let output = run("server --config c", &[("c", file)], &[]);
    assert_output(&output, 1, &["c:1", "c:2", "c:3"]);
}

#[test]
fn a_utf_16_file_is_read_only_if_it_has_a_byte_order_mark() {
    let entries = "num.partitions=łódź\r\nsource.cluster.bootstrap.servers=łódź";
    for (mark, expected) in [
        ("\u{feff}", "value łódź"),
        ("", "c:1: the text is not valid UTF-8"),
    ] {
        let text = [mark, entries].concat();
        for order in [u16::to_le_bytes, u16::to_be_bytes] {
            let file: Vec<u8> = text.encode_utf16().flat_map(order).collect();
            for command in ["server --config c", "mirror from-mm2 c"] {
                assert_output(&run(command, &[("c", &file)], &[]), 1, &[expected]);
            }
        }
    }
}

#[test]
fn a_file_of_users_may_have_any_line_ends_and_white_space_in_a_password_is_named() {
    let (tarn, settings) = with_users("user_alice=secret");
    let import = |text: &str| {
        let arguments = format!("user import f --dry-run -b {}", tarn.bootstrap());
        run(&arguments, &[("f", text.as_bytes())], &[])
    };
    for end in ["\n", "\r\n", "\r"] {
        let users = "# Users\nbob=first\n\ncarol=second\n".replace('\n', end);
        assert_output(&import(&users), 0, &["bob", "carol"]);
        let padded = import(&users.replace("second", "second "));
        assert_output(&padded, 1, &["f:4:", "white space"]);
    }
    let users = settings.bootstrap("USERS");
    let login = format!("user login alice --password-file f --mechanism SCRAM-SHA-256 -b {users}");
    let output = run(&login, &[("f", b"hunter2 \n")], &[]);
    assert_output(&output, 1, &["taken literally, including white space"]);
    assert!(!output.stderr.contains("hunter2"), "{output:?}");
}
