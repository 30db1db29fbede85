//! An MIT Kerberos KDC on loopback, with its own realm and database.

use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::ports::{free_port, on_loopback};
use crate::process::{self, Process, Scratch};
use crate::{not_run, wait};

/// The realm of every KDC of the tests.
pub const REALM: &str = "TARN.TEST";
const LIMIT: Duration = Duration::from_secs(60);

/// A running KDC.
#[derive(Debug)]
pub struct Kdc {
    process: Process,
    scratch: Scratch,
}

/// Debian puts the KDC's programs in a directory that is not on every user's path.
fn program(name: &str) -> PathBuf {
    let system = Path::new("/usr/sbin").join(name);
    if system.exists() { system } else { name.into() }
}

fn command(dir: &Path, name: &str) -> Command {
    let mut command = Command::new(program(name));
    command.env("KRB5_CONFIG", dir.join("krb5.conf"));
    command.env("KRB5_KDC_PROFILE", dir.join("kdc.conf"));
    command
}

fn run(dir: &Path, name: &str, arguments: &[&str]) {
    let mut command = command(dir, name);
    command.args(arguments);
    let output = process::run(command, LIMIT).unwrap_or_else(|e| panic!("{e:#}"));
    assert_eq!(output.code, 0, "{name} {arguments:?}: {output:?}");
}

fn write_configs(dir: &Path, port: u16, lifetime: Duration) {
    let (path, seconds) = (dir.display(), lifetime.as_secs());
    // A ticket is accepted for this long after it has expired.
    let skew = seconds.min(300);
    let client = format!(
        "[libdefaults]\n default_realm = {REALM}\n dns_lookup_kdc = false\n \
         dns_lookup_realm = false\n dns_canonicalize_hostname = false\n rdns = false\n \
         qualify_shortname = \"\"\n udp_preference_limit = 1\n clockskew = {skew}\n\
         [realms]\n {REALM} = {{\n  kdc = 127.0.0.1:{port}\n }}\n\
         [domain_realm]\n localhost = {REALM}\n"
    );
    let server = format!(
        "[kdcdefaults]\n kdc_listen = 127.0.0.1:{port}\n kdc_tcp_listen = 127.0.0.1:{port}\n\
         [realms]\n {REALM} = {{\n  database_name = {path}/database\n  \
         key_stash_file = {path}/stash\n  max_life = {seconds}s\n }}\n\
         [logging]\n default = STDERR\n"
    );
    fs::write(dir.join("krb5.conf"), client).expect("krb5.conf");
    fs::write(dir.join("kdc.conf"), server).expect("kdc.conf");
}

impl Kdc {
    /// Starts a KDC whose tickets are valid for `lifetime`. `None` if MIT Kerberos is not
    /// installed, which is noted as a case that could not run.
    ///
    /// # Panics
    /// When it does not come up.
    #[must_use]
    pub fn start(lifetime: Duration) -> Option<Kdc> {
        if Command::new(program("krb5kdc")).arg("-?").output().is_err() {
            not_run::note("needs the KDC of MIT Kerberos");
            return None;
        }
        let (scratch, port) = (Scratch::new("kdc"), free_port());
        let dir = scratch.path();
        write_configs(dir, port, lifetime);
        run(dir, "kdb5_util", &["create", "-s", "-P", "master"]);
        let mut server = command(dir, "krb5kdc");
        server.arg("-n");
        let mut process = Process::spawn("krb5kdc", server, &dir.join("kdc.log")).expect("KDC");
        wait::until(LIMIT, "the KDC listens", || {
            process.check_running().unwrap_or_else(|e| panic!("{e:#}"));
            TcpStream::connect(on_loopback(port)).map_err(|e| e.to_string())
        });
        Some(Kdc { process, scratch })
    }

    /// The directory of its files and of the keytabs.
    #[must_use]
    pub fn dir(&self) -> &Path {
        self.scratch.path()
    }

    /// The `krb5.conf` of its clients.
    #[must_use]
    pub fn config(&self) -> String {
        self.dir().join("krb5.conf").display().to_string()
    }

    /// The variables with which a process uses this KDC and none of the machine's files.
    #[must_use]
    pub fn environment(&self) -> [(&'static str, String); 3] {
        let dir = self.dir().display();
        [
            ("KRB5_CONFIG", self.config()),
            ("KRB5CCNAME", format!("FILE:{dir}/tickets")),
            ("KRB5RCACHEDIR", dir.to_string()),
        ]
    }

    /// The keytab with the keys of all principals whose first component is that of `principal`.
    #[must_use]
    pub fn keytab(&self, principal: &str) -> String {
        let name = principal.split('/').next().unwrap_or_default();
        format!("{}/{name}.keytab", self.dir().display())
    }

    /// Creates a principal, given without the realm, and adds its key to its keytab.
    pub fn add(&self, principal: &str) {
        run(
            self.dir(),
            "kadmin.local",
            &["addprinc", "-randkey", principal],
        );
        self.add_key(principal, &self.keytab(principal));
    }

    /// Makes a login take one more request, as Active Directory does.
    pub fn require_preauthentication(&self, principal: &str) {
        run(
            self.dir(),
            "kadmin.local",
            &["modprinc", "+requires_preauth", principal],
        );
    }

    /// Gives a principal a new key, and replaces its keytab with one that has only that key.
    ///
    /// # Panics
    /// When the keytab cannot be replaced.
    pub fn rotate(&self, principal: &str) {
        let keytab = self.keytab(principal);
        let next = format!("{keytab}.next");
        self.add_key(principal, &next);
        fs::rename(next, keytab).expect("the new keytab");
    }

    fn add_key(&self, principal: &str, keytab: &str) {
        run(
            self.dir(),
            "kadmin.local",
            &["ktadd", "-k", keytab, principal],
        );
    }

    /// Puts a ticket of `principal` into the default cache of [`Kdc::environment`].
    pub fn kinit(&self, principal: &str) {
        let (keytab, cache) = (self.keytab(principal), &self.environment()[1].1);
        run(
            self.dir(),
            "kinit",
            &["-k", "-t", &keytab, "-c", cache, principal],
        );
    }

    /// The JAAS entry of a principal.
    #[must_use]
    pub fn jaas(&self, principal: &str) -> String {
        format!(
            "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true \
             keyTab=\"{}\" principal=\"{principal}@{REALM}\";",
            self.keytab(principal)
        )
    }

    /// How many initial tickets it has issued to a principal.
    #[must_use]
    pub fn tickets_of(&self, principal: &str) -> usize {
        let issued = format!(" {principal}@{REALM} for krbtgt/");
        let is_issue = |line: &&str| line.contains("ISSUE") && line.contains(&issued);
        self.process.output().lines().filter(is_issue).count()
    }

    /// While it is frozen, it accepts connections and never responds.
    pub fn freeze(&self, frozen: bool) {
        self.process.freeze(frozen);
    }
}
