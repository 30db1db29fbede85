//! Kerberos configs that are wrong, tickets that are not valid, and a KDC that does not respond.

use std::fs;
use std::time::{Duration, Instant};

use tarn_tests::link::Recorder;
use tarn_tests::ports::free_port;
use tarn_tests::raw::RawClient;
use tarn_tests::sasl;
use tarn_tests::settings::Settings;
use tarn_tests::tarn::Tarn;

use super::{HOUR, JAAS_KEY, LIMIT, LISTENER, RULES_KEY, SERVICE};
use super::{broker, client, create_mirror, file_of, kdc_with, launch, start, tool};
use crate::security::acls::create_topic;
use crate::security::sources::{await_words, configure, write};

const FROM_CACHE: &str =
    "com.sun.security.auth.module.Krb5LoginModule required useTicketCache=true;";

#[test]
fn a_wrong_config_gets_an_error_that_names_it() {
    let Some(kdc) = kdc_with(HOUR, &["mirror"]) else {
        return;
    };
    let good = broker(&kdc);
    for (key, value, words) in [
        (
            JAAS_KEY,
            kdc.jaas("absent/localhost"),
            "absent.keytab: No such file",
        ),
        (
            JAAS_KEY,
            kdc.jaas("kafka/other"),
            "for the principal kafka/other@",
        ),
        (JAAS_KEY, kdc.jaas("mirror"), "SERVICE/HOST@REALM"),
        (JAAS_KEY, FROM_CACHE.to_owned(), "requires useKeyTab=true"),
        (RULES_KEY, "DEFAULT,RULE:[1:$2]".to_owned(), "rule 2"),
    ] {
        let mut tarn = launch(&kdc, &good.clone().set(key, value), &[]);
        assert_eq!(tarn.process().wait(LIMIT).expect(words).code(), Some(1));
        let log = tarn.process().output();
        assert!(log.contains(words), "{words}: {log}");
    }

    let (_source, mut tarn) = (start(&kdc, &good), start(&kdc, &broker(&kdc)));
    let (jaas, service) = ("sasl.jaas.config", "sasl.kerberos.service.name");
    let entry = format!("/* A comment. */ {}", kdc.jaas("mirror"));
    let secrets = kdc.dir().join("secrets");
    fs::write(&secrets, format!("password=hidden\njaas={entry}\n")).unwrap();
    let reference = |key| format!("${{file:{}:{key}}}", secrets.display());
    let with_secret = entry.replace("mirror@", &reference("password"));
    let elsewhere = kdc
        .jaas("mirror")
        .replace(&kdc.keytab("mirror"), "/etc/krb5.keytab");
    for (key, value, words) in [
        (jaas, kdc.jaas("absent"), "absent.keytab: No such file"),
        (
            jaas,
            kdc.jaas("mirror/other"),
            "for the principal mirror/other@",
        ),
        (jaas, kdc.jaas(SERVICE), "reserved for the broker itself"),
        (jaas, with_secret, "not a part of it"),
        (jaas, elsewhere, "config.providers.remote.allowed.paths"),
        (jaas, FROM_CACHE.to_owned(), "cannot use a ticket cache"),
        (service, String::new(), "is required for GSSAPI"),
        (service, "other".to_owned(), "other/localhost"),
    ] {
        let settings = client(&kdc, "mirror", &good).set(key, value);
        let output = configure(&tarn, "--create", "m", &settings);
        assert!(
            output.code != 0 && format!("{output:?}").contains(words),
            "{words}: {output:?}"
        );
    }
    let whole = client(&kdc, "mirror", &good).set(jaas, reference("jaas"));
    create_mirror(&tarn, "m", &whole);
    tarn.check_healthy();
}

/// With the library's defaults, `127.0.0.1` stands for an alias of `localhost`.
#[test]
fn a_login_that_fails_for_a_resolved_name_names_the_principal_and_the_setting() {
    let Some(kdc) = kdc_with(HOUR, &["alice"]) else {
        return;
    };
    let settings = broker(&kdc);
    let _tarn = start(&kdc, &settings);
    let alice = client(&kdc, "alice", &settings).set("sasl.kerberos.service.name", "other");
    let address = format!("127.0.0.1:{}", settings.port(LISTENER));
    let arguments = ["list", "--command-config", &file_of(&kdc, &alice)];
    let setting = "dns_canonicalize_hostname=false";
    let error = tool(&kdc, &address, &arguments).stderr;
    assert!(
        error.contains("other/127.0.0.1") && !error.contains(setting),
        "{error}"
    );

    let config = fs::read_to_string(kdc.config()).unwrap();
    let defaults = config.replace("dns_canonicalize_hostname = false\n rdns = false", "");
    fs::write(kdc.config(), defaults).unwrap();
    let error = tool(&kdc, &address, &arguments).stderr;
    assert!(
        error.contains("requests other/localhost") && error.contains(setting),
        "{error}"
    );
}

#[test]
fn without_the_library_only_kerberos_fails() {
    let Some(kdc) = kdc_with(HOUR, &["mirror"]) else {
        return;
    };
    fs::write(kdc.dir().join("libgssapi_krb5.so.2"), "").unwrap();
    let hidden = [("LD_LIBRARY_PATH", kdc.dir().display().to_string())];
    let words = "install the package libgssapi-krb5-2";
    let settings = broker(&kdc);
    let mut listener = launch(&kdc, &settings, &hidden);
    assert_eq!(listener.process().wait(LIMIT).unwrap().code(), Some(1));
    assert!(listener.process().output().contains(words));

    let mut tarn = launch(&kdc, &Settings::default(), &hidden);
    tarn.await_ready();
    let output = configure(&tarn, "--create", "m", &client(&kdc, "mirror", &settings));
    assert!(
        output.code != 0 && format!("{output:?}").contains(words),
        "{output:?}"
    );
    tarn.check_healthy();
}

/// The error of a login that consists of these messages.
fn rejection(port: u16, messages: &[&[u8]]) -> String {
    let mut client = RawClient::connect(port).unwrap();
    sasl::handshake(&mut client, "GSSAPI").unwrap();
    let mut errors = messages
        .iter()
        .filter_map(|it| sasl::send(&mut client, it).err());
    errors.next().expect("a rejection").to_string()
}

#[test]
fn a_tool_authenticates_and_its_ticket_cannot_be_used_again() {
    let Some(kdc) = kdc_with(HOUR, &["alice", "bob/admin"]) else {
        return;
    };
    let settings = broker(&kdc).set(RULES_KEY, "RULE:[1:$1]");
    let (mut tarn, port) = (start(&kdc, &settings), settings.port(LISTENER));
    let front = free_port();
    let recorder = Recorder::start(front, port, Duration::ZERO);
    let list = |keys: &Settings| {
        let arguments = ["list", "--command-config", &file_of(&kdc, keys)];
        tool(&kdc, &format!("localhost:{front}"), &arguments)
    };
    let alice = client(&kdc, "alice", &settings);
    let from_cache = alice.clone().set("sasl.jaas.config", FROM_CACHE);
    let output = list(&from_cache);
    assert!(
        output.code != 0 && output.stderr.contains("ticket cache"),
        "{output:?}"
    );
    kdc.kinit("alice");
    for keys in [&from_cache, &alice] {
        let output = list(keys);
        assert_eq!(output.code, 0, "{output:?}");
    }

    // SaslAuthenticate is the only request whose key is 36, and a ticket is its longest message.
    let requests = recorder.take().into_iter();
    let request = requests
        .filter(|it| it.starts_with(&[0, 36]))
        .max_by_key(Vec::len)
        .unwrap();
    let begin = request
        .windows(2)
        .position(|it| it == [0x60, 0x82])
        .unwrap();
    let length = usize::from(u16::from_be_bytes([request[begin + 2], request[begin + 3]]));
    let ticket = &request[begin..begin + 4 + length];
    let mut changed = ticket.to_vec();
    changed[length / 2] ^= 1;
    for token in [
        ticket,
        &changed,
        &ticket[..length / 2],
        b"",
        b"\x60\x00",
        b"alice",
    ] {
        assert!(rejection(port, &[token]).contains("cannot verify the Kerberos ticket"));
    }
    assert!(tarn.process().output().contains("is a replay"));

    let output = list(&client(&kdc, "bob/admin", &settings));
    assert!(
        output.code != 0 && output.stderr.contains(RULES_KEY),
        "{output:?}"
    );
    tarn.check_healthy();
}

#[test]
fn a_kdc_that_hangs_delays_no_failover_and_no_other_mirror() {
    let Some(kdc) = kdc_with(HOUR, &["first", "second", "third"]) else {
        return;
    };
    let settings = broker(&kdc);
    let (mut source, mut tarn) = (start(&kdc, &settings), start(&kdc, &Settings::default()));
    for name in ["first", "second"] {
        create_topic(&mut RawClient::connect(source.port()).unwrap(), name);
        create_mirror(&tarn, name, &client(&kdc, name, &settings));
        tarn.add_topics(name, name);
    }
    // A ticket for the former key is replaced as soon as the source rejects it.
    kdc.rotate(SERVICE);
    let copies_after_a_restart = |source: &mut Tarn, topics: &[&str]| {
        source.stop();
        source.restart();
        for topic in topics {
            write(source.port(), topic, 0);
            tarn.await_caught_up(&source.cluster(), topic, 1, LIMIT);
        }
    };
    copies_after_a_restart(&mut source, &["first", "second"]);

    kdc.freeze(true);
    let other = client(&kdc, "third", &settings).set("sasl.login.read.timeout.ms", 500);
    let altered = configure(&tarn, "--alter", "first", &other);
    assert_eq!(altered.code, 0, "{altered:?}");
    await_words(&tarn, "first", "the KDC did not respond within 500 ms");
    // The other mirror's ticket outlasts a new config, and a rejection whose renewal hangs.
    let keytab = kdc.keytab(SERVICE);
    fs::rename(&keytab, format!("{keytab}.away")).unwrap();
    let changed = client(&kdc, "second", &settings).set("request.timeout.ms", 22_000);
    let altered = configure(&tarn, "--alter", "second", &changed);
    assert_eq!(altered.code, 0, "{altered:?}");
    await_words(&tarn, "second", "cannot verify the Kerberos ticket");
    fs::rename(format!("{keytab}.away"), &keytab).unwrap();
    copies_after_a_restart(&mut source, &["second"]);
    tarn.subcommand_ok("verify second");
    let began = Instant::now();
    tarn.mirrors_ok(&[
        "--remove", "--mirror", "first", "--topic", "first", "--wait",
    ]);
    println!("the failover took {:?}", began.elapsed());
    write(tarn.port(), "first", 0);
    tarn.check_healthy();
    println!("the shutdown took {:?}", tarn.stop());
}
