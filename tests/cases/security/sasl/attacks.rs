//! What strangers try at a SASL listener: Kafka's CVEs, requests without a login, and its bounds.

use std::time::{Duration, Instant};

use kafka_protocol::messages::{ApiVersionsRequest, SaslHandshakeRequest};
use tarn_tests::raw::{self, RawClient};
use tarn_tests::sasl::{self, PLAIN_MODULE, Scram};
use tarn_tests::settings::Settings;
use tarn_tests::tarn::Tarn;

use super::{PASSWORD, assert_refused, client_keys, connect, is_served, scram, settings, start};
use crate::fixture::SOON;

const ALICE: &str = "n,,n=alice,r=nonce";
const WRONG: &str = "error 58: Authentication failed: invalid user name or password";
const MALFORMED: &str = "error 58: Authentication failed: the message is malformed";
const DELAY: &str = "connection.failed.authentication.delay.ms";
const DEADLINE: &str = "sasl.server.login.timeout.ms";

/// CVE-2024-56128. Each bent message carries a true proof, so only the check in question refuses
/// it.
#[test]
fn scram_takes_only_the_nonce_and_the_binding_of_its_exchange() {
    let (_tarn, port) = start(&settings().set(DELAY, 0));
    let finish = |client: &mut RawClient, head: &str| {
        let scram = Scram::begin(client, ALICE)?;
        let last = scram.proven(&head.replace('$', &scram.nonces), PASSWORD);
        sasl::send(client, &last).map(|_| last)
    };
    let overheard = finish(&mut connect(port), "c=biws,r=$").unwrap();
    finish(&mut connect(port), "c=biws,r=nonce$").expect("the form of librdkafka before 2.6.1");
    for head in ["c=biws,r=$x", "c=biws,r=x$", "c=biws,r=nonce", "c=biws,r="] {
        assert_refused(port, "the nonce", |client| finish(client, head));
    }
    assert_refused(port, "the nonce", |client| {
        Scram::begin(client, ALICE)?;
        sasl::send(client, overheard)
    });
    assert_refused(port, "channel binding", |client| {
        finish(client, "c=eSws,r=$")
    });
    assert_refused(port, MALFORMED, |client| {
        let nonces = Scram::begin(client, ALICE)?.nonces;
        sasl::send(client, format!("c=biws,r={nonces},p="))
    });
}

#[test]
fn scram_reads_escapes_and_refuses_what_is_not_its_form() {
    let (tarn, port) = start(&settings().set(DELAY, 0));
    sasl::set_scram_user(tarn.port(), "a,b=2C", PASSWORD);
    scram(&mut connect(port), "n,,n=a=2Cb=3D2C,r=nonce", PASSWORD).unwrap();
    for (first, why) in [
        ("n,,n=a=2Cb=2C,r=nonce", WRONG),
        ("n,,n=a,b=2C,r=nonce", MALFORMED),
        ("n,,n==61lice,r=nonce", MALFORMED),
        ("n,,n=,r=nonce", MALFORMED),
        ("n,,n=alice,r=", MALFORMED),
        ("n,,m=x,n=alice,r=nonce", MALFORMED),
        ("y,,n=alice,r=nonce", MALFORMED),
        ("p=tls-unique,,n=alice,r=nonce", MALFORMED),
        (&format!("{ALICE}{}", "e".repeat(4096)), MALFORMED),
        ("n,,n=alice,r=nonce,tokenauth=true", "no delegation tokens"),
    ] {
        assert_refused(port, why, |client| scram(client, first, PASSWORD));
    }
}

/// CVE-2017-12610.
#[test]
fn nobody_logs_in_for_another_user() {
    let (_tarn, port) = start(&settings());
    let plain = |client: &mut RawClient, id: &str| {
        sasl::handshake(client, "PLAIN")?;
        sasl::send(client, format!("{id}\0alice\0{PASSWORD}"))
    };
    plain(&mut connect(port), "alice").unwrap();
    scram(&mut connect(port), "n,a=alice,n=alice,r=nonce", PASSWORD).unwrap();
    assert_refused(port, "authorization id", |client| plain(client, "bob"));
    assert_refused(port, MALFORMED, |client| plain(client, "\0bob"));
    assert_refused(port, "authorization id", |client| {
        scram(client, "n,a=bob,n=alice,r=nonce", PASSWORD)
    });
}

/// CVE-2021-38153, KIP-306.
#[test]
fn an_unknown_user_fails_as_a_wrong_password_does_and_as_late() {
    let (mut tarn, port) = start(&settings().set(DELAY, 300));
    // The second one has typed the password into the wrong field.
    for user in ["alice", PASSWORD] {
        let (first, began) = (format!("n,,n={user},r=nonce"), Instant::now());
        assert_refused(port, WRONG, |client| sasl::plain(client, user, "bobs"));
        assert_refused(port, WRONG, |client| scram(client, &first, "bobs"));
        assert!(began.elapsed() >= Duration::from_millis(2 * 300));
        let salt = || Scram::begin(&mut connect(port), &first).unwrap().salt;
        assert_eq!(salt(), salt());
    }
    let log = tarn.process().output();
    assert!(
        log.contains("wrong password for user") && log.contains("unknown user"),
        "{log}"
    );
    assert!(!log.contains(PASSWORD) && !log.contains("bobs"), "{log}");
}

/// CVE-2023-25194, CVE-2025-27818, CVE-2025-27819.
#[test]
fn a_mirror_names_no_other_login_module() {
    let (tarn, port) = start(&settings());
    let source = format!("localhost:{port}");
    for (module, why) in [
        ("Jndi", "not supported"),
        ("Ldap", "not supported"),
        ("Krb5", "PLAIN requires"),
    ] {
        let jaas = format!("com.sun.security.auth.module.{module}LoginModule required a=b;");
        let keys = client_keys("PLAIN", PASSWORD).set("sasl.jaas.config", jaas);
        let file = tarn.mirror_config("m", &source, &keys.pairs());
        let said = tarn.mirrors(&["--create", "--mirror", "m", "--mirror-config", &file]);
        assert!(
            said.code != 0 && format!("{said:?}").contains(why),
            "{said:?}"
        );
    }
}

#[test]
fn nothing_is_served_before_a_login_on_broker_and_controller_listeners() {
    let protocols = "PLAINTEXT:PLAINTEXT,LOGIN:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT";
    let users = format!("{PLAIN_MODULE} required user_alice=\"{PASSWORD}\";");
    let of_controller = [
        ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256"),
        ("plain.sasl.jaas.config", &users),
    ];
    let settings = settings()
        .set("listener.security.protocol.map", protocols)
        .with("listener.name.controller.", of_controller);
    let (mut tarn, port) = start(&settings);
    // Both kinds of listener have DescribeUserScramCredentials.
    let describe = |client: &mut RawClient| client.call_body(50, 0, &[0, 0], 2, 1);
    for port in [port, tarn.ports()[1]] {
        assert!(raw::api_versions(port).unwrap().contains_key(&17));
        assert_refused(port, "no answer", describe);
        assert_refused(port, "no answer", |c| {
            sasl::handshake(c, "PLAIN").and_then(|()| describe(c))
        });
        assert_refused(port, "no answer", |c| {
            Scram::begin(c, ALICE).and_then(|_| describe(c))
        });
        assert_refused(port, "no answer", |c| {
            sasl::send(c, format!("\0alice\0{PASSWORD}"))
        });
        assert_refused(port, "error 33", |c| sasl::handshake(c, "GSSAPI"));
        let mut client = connect(port);
        assert_eq!(sasl::plain(&mut client, "alice", PASSWORD).unwrap(), 0);
        let again = sasl::plain(&mut client, "bob", "bobs").unwrap_err();
        assert_eq!(again.to_string(), "error 34");
        describe(&mut client).unwrap();
    }
    tarn.check_healthy();
}

#[test]
fn after_version_0_of_the_handshake_messages_have_no_header() {
    let (_tarn, port) = start(&settings());
    let log_in = |client: &mut RawClient, message: &str| {
        client.call(
            0,
            &SaslHandshakeRequest::default().with_mechanism("PLAIN".into()),
        )?;
        client.send_bytes(&[&(message.len() as u32).to_be_bytes(), message.as_bytes()].concat())?;
        client.read_frame()
    };
    let mut client = connect(port);
    assert!(log_in(&mut client, "\0bob\0bobs").unwrap().is_empty());
    assert!(is_served(&mut client));
    for wrong in ["\0bob\0x", ""] {
        assert_refused(port, "no answer", |client| log_in(client, wrong));
    }
}

/// With CVE-2022-34917. The deadline is so long that only a bound can close a connection.
#[test]
fn a_stranger_gets_few_and_small_frames() {
    let (mut tarn, port) = start(&settings().set(DEADLINE, 600_000));
    let ends_at = |mut client: RawClient, announced: u32| {
        client.send_bytes(&announced.to_be_bytes()).unwrap();
        client.is_closed(SOON).unwrap()
    };
    let padded = |client: &mut RawClient, bytes| client.call_body(18, 0, &vec![0; bytes], 1, 0);
    let mut client = connect(port);
    padded(&mut client, 16_000).unwrap();
    assert!(ends_at(client, 16 * 1024 + 1));
    assert_refused(port, WRONG, |client| {
        sasl::plain(client, "alice", &"x".repeat(65_000))
    });
    let mut client = connect(port);
    sasl::handshake(&mut client, "PLAIN").unwrap();
    assert!(ends_at(client, 64 * 1024 + 1));

    let mut client = connect(port);
    let answered = (0..10).take_while(|_| client.call(0, &ApiVersionsRequest::default()).is_ok());
    assert_eq!(answered.count(), 4);

    let endless = i32::MAX.to_be_bytes();
    assert_refused(port, "no answer", |client| {
        sasl::handshake(client, "PLAIN")?;
        client.call_body(36, 0, &endless, 1, 0)
    });
    assert_refused(port, "no answer", |client| {
        sasl::plain(client, "bob", "bobs").unwrap();
        padded(client, 1 << 20).expect("the bound ends with the login");
        client.call_body(15, 0, &endless, 1, 0)
    });
    tarn.check_healthy();
}

#[test]
fn a_login_has_a_deadline_however_it_is_drawn_out() {
    let (_tarn, port) = start(&settings().set(DEADLINE, 500));
    let (mut silent, mut halfway, mut slow) = (connect(port), connect(port), connect(port));
    // On a busy machine the deadline may come before these do.
    drop(Scram::begin(&mut halfway, ALICE));
    drop(slow.send_bytes(&1000_u32.to_be_bytes()));
    let pause = Duration::from_millis(100);
    assert!((0..150).any(|_| slow.send_bytes(&[0]).is_err() || slow.is_closed(pause).unwrap()));
    assert!(silent.is_closed(SOON).unwrap() && halfway.is_closed(SOON).unwrap());
}

/// They announce more than the budget of requests, and more than their address has for logins.
#[test]
fn strangers_hold_up_neither_large_requests_nor_small_logins() {
    let (_tarn, port) = start(
        &settings()
            .set(DEADLINE, 600_000)
            .set("queued.max.request.bytes", 2 << 20),
    );
    let stranger = |_| {
        let mut client = connect(port);
        sasl::handshake(&mut client, "PLAIN").unwrap();
        client.send_bytes(&65_536_u32.to_be_bytes()).unwrap();
        client
    };
    let strangers: Vec<RawClient> = (0..100).map(stranger).collect();
    let mut client = connect(port);
    sasl::plain(&mut client, "alice", PASSWORD).unwrap();
    client.call_body(18, 0, &vec![0; 400_000], 1, 0).unwrap();

    let mut large = connect(port);
    large.send_body(18, 0, &[0; 16_000], 1).unwrap();
    large.set_read_limit(Duration::from_millis(200)).unwrap();
    large
        .read_answer(0)
        .expect_err("a large frame waits for memory");
    drop(strangers);
    large.set_read_limit(SOON).unwrap();
    large.read_answer(0).unwrap();
}

#[test]
fn a_mirror_at_the_wrong_kind_of_listener_is_told_so() {
    let ((source, port), tarn) = (start(&settings()), Tarn::start());
    for (port, keys, why) in [
        (port, Settings::default(), "requires SASL authentication"),
        (
            source.port(),
            client_keys("PLAIN", PASSWORD),
            "does not use SASL",
        ),
    ] {
        let file = tarn.mirror_config("m", &format!("localhost:{port}"), &keys.pairs());
        let said = tarn.mirrors(&["--create", "--mirror", "m", "--mirror-config", &file]);
        assert!(
            said.code != 0 && format!("{said:?}").contains(why),
            "{said:?}"
        );
    }
}
