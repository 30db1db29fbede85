//! Logins with the library's defaults while the first site's name server and KDCs are silent.

use std::fs;
use std::net::{Ipv4Addr, UdpSocket};
use std::process::Command;

use tarn_tests::kdc::{Kdc, REALM};
use tarn_tests::settings::Settings;
use tarn_tests::{not_run, process, tarn};

use super::{HOUR, LIMIT, LISTENER, SERVICE};
use super::{broker, client, create_mirror, file_of, kdc_with, launch_under, start, tool};
use crate::subcommands::text;

/// Gives a program a host name that is not in `/etc/hosts`, and its own `resolv.conf`.
const ISOLATE: &str = r#"hostname standby.test && mount --bind "$0" /etc/resolv.conf && exec "$@""#;

/// A machine whose name server, on loopback, never responds.
struct Machine {
    name_server: UdpSocket,
    launcher: Vec<String>,
}

impl Machine {
    /// `None` without the privileges for it.
    fn new(kdc: &Kdc, number: u8, krb5_conf: &str) -> Option<Machine> {
        let [.., high, low] = std::process::id().to_be_bytes();
        let address = Ipv4Addr::new(127, number, high, low);
        let resolver = format!("{}/resolv-{number}.conf", kdc.dir().display());
        fs::write(
            &resolver,
            format!("nameserver {address}\noptions timeout:1 attempts:1\n"),
        )
        .unwrap();
        let words = [
            "unshare", "--uts", "--mount", "sh", "-c", ISOLATE, &resolver, "env",
        ];
        let mut launcher = Vec::from(words.map(String::from));
        launcher.extend(
            kdc.environment()
                .map(|(name, value)| format!("{name}={value}")),
        );
        launcher.push(format!("KRB5_CONFIG={krb5_conf}"));
        let name_server = UdpSocket::bind((address, 53)).ok()?;
        name_server.set_nonblocking(true).unwrap();
        let machine = Machine {
            name_server,
            launcher,
        };
        let probe = machine.command().arg("true").status().ok()?;
        probe.success().then_some(machine)
    }

    fn command(&self) -> Command {
        let mut command = Command::new(&self.launcher[0]);
        command.args(&self.launcher[1..]);
        command
    }
}

/// Writes a `krb5.conf` that has only the realm, with the working KDC last.
fn write_config(kdc: &Kdc, silent_kdcs: &[UdpSocket]) -> String {
    let mut config = format!("[libdefaults]\ndefault_realm = {REALM}\n[realms]\n{REALM} = {{\n");
    for socket in silent_kdcs {
        config += &format!("kdc = {}\n", socket.local_addr().unwrap());
    }
    let usual = fs::read_to_string(kdc.config()).unwrap();
    let working = usual.lines().find(|line| line.trim().starts_with("kdc ="));
    let path = format!("{}/defaults.conf", kdc.dir().display());
    fs::write(&path, format!("{config}{}\n}}\n", working.unwrap())).unwrap();
    path
}

#[test]
fn a_failover_needs_neither_dns_nor_the_first_kdcs() {
    let Some(kdc) = kdc_with(HOUR, &["alice"]) else {
        return;
    };
    kdc.require_preauthentication("alice");
    let silent_kdcs = [(); 2].map(|()| UdpSocket::bind("127.0.0.1:0").unwrap());
    let config = write_config(&kdc, &silent_kdcs);
    let [Some(node), Some(laptop)] = [53, 54].map(|number| Machine::new(&kdc, number, &config))
    else {
        return not_run::note("needs mount namespaces and port 53");
    };
    // The ticket takes at least 6 s, so the listener closes the first connection.
    let settings = broker(&kdc).set("sasl.server.login.timeout.ms", 5_000);
    let mut standby = launch_under(&kdc, &settings, &node.launcher);
    standby.await_ready();
    let source = tarn::Tarn::start();
    source.cluster().create_topic("t", 1, serde_json::json!({}));
    create_mirror(
        &standby,
        "m",
        &Settings::default().set("bootstrap.servers", source.bootstrap()),
    );
    text(&standby, "add m t");

    let operator = Settings::default()
        .set("security.protocol", "SASL_PLAINTEXT")
        .set("sasl.kerberos.service.name", "kafka")
        .set("sasl.jaas.config", kdc.jaas("alice"));
    let mut failover = laptop.command();
    failover.arg(tarn::program());
    failover.args(["mirror", "failover", "m", "--all", "--yes"]);
    failover.args(["-b", &settings.bootstrap(LISTENER)]);
    failover.args(["--command-config", &file_of(&kdc, &operator)]);
    let output = process::run(failover, LIMIT).unwrap();
    assert_eq!(output.code, 0, "{output:?}");
    assert!(
        node.name_server.recv(&mut [0; 512]).is_err(),
        "the node has sent a DNS query"
    );
    standby.check_healthy();
}

#[test]
fn a_listener_accepts_every_host_of_its_service_and_no_other_service() {
    let Some(kdc) = kdc_with(HOUR, &["alice", "kafka/127.0.0.1", "http/localhost"]) else {
        return;
    };
    // A keytab is a version of two bytes, followed by its entries.
    let [own, other] = [SERVICE, "http"].map(|name| fs::read(kdc.keytab(name)).unwrap());
    fs::write(kdc.keytab(SERVICE), [&other[..], &own[2..]].concat()).unwrap();
    let settings = broker(&kdc);
    let _tarn = start(&kdc, &settings);
    let list = |service: &str, host: &str| {
        let alice = client(&kdc, "alice", &settings).set("sasl.kerberos.service.name", service);
        let address = format!("{host}:{}", settings.port(LISTENER));
        tool(
            &kdc,
            &address,
            &["list", "--command-config", &file_of(&kdc, &alice)],
        )
    };
    let accepted = list("kafka", "127.0.0.1");
    assert_eq!(accepted.code, 0, "{accepted:?}");
    let rejected = list("http", "localhost");
    assert!(
        rejected
            .stderr
            .contains("cannot verify the Kerberos ticket"),
        "{rejected:?}"
    );
}
