//! Certificates for tests: an authority, what it issues, and both in each type of store, as the
//! keys of a Kafka client or broker. PKCS12 and JKS files are written by `openssl` and `keytool`,
//! once, when they are first asked for (`keytool` costs half a second). Not here: who uses them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, IsCa, KeyPair,
};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};

use crate::process::{self, Scratch};

/// The password of every store and of every key in it.
pub const PASSWORD: &str = "store-password-of-tests";

/// Keys of a client or a broker with their values, each of one line.
pub type Keys = Vec<(String, String)>;

/// `keys` as most of the harness takes them.
#[must_use]
pub fn pairs(keys: &Keys) -> Vec<(&str, &str)> {
    keys.iter().map(|(k, v)| (&**k, &**v)).collect()
}

/// The other way round.
#[must_use]
pub fn keys(pairs: &[(&str, &str)]) -> Keys {
    pairs.iter().map(|&(k, v)| (k.into(), v.into())).collect()
}

/// How certificates and keys are handed over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Store {
    /// A PEM file; the key is not encrypted, which Kafka takes from 3.2 on.
    Pem,
    /// PEM in the values of keys.
    Inline,
    /// A PKCS12 file.
    Pkcs12,
    /// A JKS file.
    Jks,
}

/// A certificate authority. Its files go when it is dropped.
pub struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
    own: Identity,
}

impl Authority {
    /// An authority with the subject `CN=name`.
    #[must_use]
    pub fn new(name: &str) -> Self {
        let mut params = params(name, &[]);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let issuer = CertifiedIssuer::self_signed(params, new_key()).unwrap();
        let own = Identity::new(issuer.as_ref(), issuer.key());
        Self { issuer, own }
    }

    /// A certificate for servers and clients with the subject `CN=name`, valid for `localhost` and
    /// 127.0.0.1.
    #[must_use]
    pub fn issue(&self, name: &str) -> Identity {
        self.issue_with(name, |_| {})
    }

    /// One that is valid for `hosts` (names or addresses) only.
    #[must_use]
    pub fn issue_for(&self, name: &str, hosts: &[&str]) -> Identity {
        self.issue_with(name, |own| *own = params(name, hosts))
    }

    /// One that expired on 2020-01-01.
    #[must_use]
    pub fn issue_expired(&self, name: &str) -> Identity {
        self.issue_with(name, |own| own.not_after = rcgen::date_time_ymd(2020, 1, 1))
    }

    /// As [`Authority::issue`], after `change`.
    pub fn issue_with(&self, name: &str, change: impl FnOnce(&mut CertificateParams)) -> Identity {
        let mut params = params(name, THIS_HOST);
        params.use_authority_key_identifier_extension = true;
        change(&mut params);
        let key = new_key();
        Identity::new(&params.signed_by(&key, &self.issuer).unwrap(), &key)
    }

    /// Its certificate as a PEM file.
    #[must_use]
    pub fn certificate_file(&self) -> PathBuf {
        self.own.certificate_file()
    }

    /// The `ssl.truststore.*` keys of somebody who trusts it.
    #[must_use]
    pub fn truststore(&self, store: Store) -> Keys {
        self.own.truststore(store)
    }

    /// For a rustls client that trusts it, shows `identity`, and resumes no session.
    #[must_use]
    pub fn client_config(&self, identity: Option<&Identity>) -> Arc<rustls::ClientConfig> {
        let mut roots = rustls::RootCertStore::empty();
        roots.add(self.own.certificate.clone()).unwrap();
        let builder = rustls::ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots);
        let mut config = match identity {
            Some(own) => builder
                .with_client_auth_cert(vec![own.certificate.clone()], own.key.clone_key().into())
                .unwrap(),
            None => builder.with_no_client_auth(),
        };
        config.resumption = rustls::client::Resumption::disabled();
        Arc::new(config)
    }
}

/// The cryptography of rustls in tests.
#[expect(deprecated, reason = "ring has no post-quantum key exchange")]
#[must_use]
pub fn provider() -> Arc<rustls::crypto::CryptoProvider> {
    use rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};
    let mut provider = rustls::crypto::ring::default_provider();
    // In Java's order.
    provider.kx_groups = vec![X25519, SECP256R1, SECP384R1];
    Arc::new(provider)
}

/// A key on P-256; rcgen would choose P-384, which makes handshakes ten times as dear.
#[must_use]
pub fn new_key() -> KeyPair {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()
}

const THIS_HOST: &[&str] = &["localhost", "127.0.0.1"];

fn params(name: &str, hosts: &[&str]) -> CertificateParams {
    let hosts: Vec<String> = hosts.iter().map(|&host| host.into()).collect();
    let mut params = CertificateParams::new(hosts).unwrap();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

/// A certificate with its key (P-256). Its files go when it is dropped.
pub struct Identity {
    /// The certificate.
    pub certificate: CertificateDer<'static>,
    key: PrivatePkcs8KeyDer<'static>,
    dir: Scratch,
    /// Which stores are written, by [`Store`].
    keystores: [OnceLock<()>; 4],
    truststores: [OnceLock<()>; 4],
}

impl Identity {
    /// As [`Authority::issue`], but signed by itself.
    #[must_use]
    pub fn self_signed(name: &str) -> Self {
        let key = new_key();
        Self::new(&params(name, THIS_HOST).self_signed(&key).unwrap(), &key)
    }

    /// Self-signed and marked as a CA, as `openssl req -x509` makes it.
    #[must_use]
    pub fn self_signed_ca(name: &str) -> Self {
        let (key, mut params) = (new_key(), params(name, THIS_HOST));
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        Self::new(&params.self_signed(&key).unwrap(), &key)
    }

    fn new(certificate: &rcgen::Certificate, key: &KeyPair) -> Self {
        let dir = Scratch::new("pki");
        let write = |name: &str, text: String| fs::write(dir.path().join(name), text).unwrap();
        write("certificate.pem", certificate.pem());
        write("key.pem", key.serialize_pem());
        write("keystore.PEM", key.serialize_pem() + &certificate.pem());
        write("truststore.PEM", certificate.pem());
        Self {
            certificate: certificate.der().clone(),
            key: key.serialize_der().into(),
            dir,
            keystores: Default::default(),
            truststores: Default::default(),
        }
    }

    /// The certificate alone as a PEM file.
    #[must_use]
    pub fn certificate_file(&self) -> PathBuf {
        self.dir.path().join("certificate.pem")
    }

    /// The key alone as a PEM file (PKCS8, not encrypted).
    #[must_use]
    pub fn key_file(&self) -> PathBuf {
        self.dir.path().join("key.pem")
    }

    /// A file with key and certificate.
    pub fn keystore_file(&self, store: Store) -> PathBuf {
        let dir = self.dir.path();
        self.keystores[store as usize].get_or_init(|| match store {
            Store::Pem | Store::Inline => {}
            Store::Pkcs12 => run(
                dir,
                "openssl pkcs12 -export -in keystore.PEM -name own -out keystore.PKCS12 \
                 -passout pass:$P",
            ),
            Store::Jks => {
                self.keystore_file(Store::Pkcs12);
                let line = "keytool -importkeystore -srckeystore keystore.PKCS12 -srcstorepass $P \
                            -destkeystore keystore.JKS -deststoretype JKS -deststorepass $P";
                run(dir, line);
            }
        });
        dir.join(format!("keystore.{}", store.name()))
    }

    /// The `ssl.keystore.*` keys of its owner.
    #[must_use]
    pub fn keystore(&self, store: Store) -> Keys {
        if store != Store::Inline {
            return store.keys("keystore", &self.keystore_file(store));
        }
        let chain = one_line(&self.certificate_file());
        keys(&[
            ("ssl.keystore.type", "PEM"),
            ("ssl.keystore.key", &one_line(&self.key_file())),
            ("ssl.keystore.certificate.chain", &chain),
        ])
    }

    /// The `ssl.truststore.*` keys of somebody who trusts this very certificate.
    #[must_use]
    pub fn truststore(&self, store: Store) -> Keys {
        let (dir, name) = (self.dir.path(), store.name());
        if store == Store::Inline {
            let text = one_line(&self.certificate_file());
            return keys(&[
                ("ssl.truststore.type", name),
                ("ssl.truststore.certificates", &text),
            ]);
        }
        if store != Store::Pem {
            let line = format!(
                "keytool -importcert -noprompt -file certificate.pem -keystore truststore.{name} \
                 -storetype {name} -storepass $P"
            );
            self.truststores[store as usize].get_or_init(|| run(dir, &line));
        }
        store.keys("truststore", &dir.join(format!("truststore.{name}")))
    }

    /// For a rustls server that shows it and asks for no certificate.
    #[must_use]
    pub fn server_config(&self) -> Arc<rustls::ServerConfig> {
        let builder = rustls::ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth();
        let (chain, key) = (vec![self.certificate.clone()], self.key.clone_key());
        Arc::new(builder.with_single_cert(chain, key.into()).unwrap())
    }
}

impl Store {
    /// Every one.
    pub const ALL: [Self; 4] = [Self::Pem, Self::Inline, Self::Pkcs12, Self::Jks];

    fn name(self) -> &'static str {
        match self {
            Self::Pem | Self::Inline => "PEM",
            Self::Pkcs12 => "PKCS12",
            Self::Jks => "JKS",
        }
    }

    /// The keys that name `file` as the `keystore` or `truststore` of this type.
    #[must_use]
    pub fn keys(self, role: &str, file: &Path) -> Keys {
        let mut keys = vec![
            (format!("ssl.{role}.type"), self.name().to_owned()),
            (format!("ssl.{role}.location"), file.display().to_string()),
        ];
        if self != Self::Pem {
            keys.push((format!("ssl.{role}.password"), PASSWORD.to_owned()));
        }
        keys
    }
}

fn one_line(file: &Path) -> String {
    fs::read_to_string(file).unwrap().trim().replace('\n', " ")
}

/// Runs a line of `openssl` or `keytool` in `dir`. Blanks part the arguments; `$P` is [`PASSWORD`].
pub fn run(dir: &Path, line: &str) {
    let line = line.replace("$P", PASSWORD);
    let mut words = line.split_whitespace();
    let mut command = Command::new(words.next().unwrap());
    command.args(words).current_dir(dir);
    command.env(
        "JAVA_TOOL_OPTIONS",
        "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC",
    );
    let output = process::run(command, Duration::from_secs(120)).unwrap();
    assert_eq!(output.code, 0, "{line}: {}{}", output.stdout, output.stderr);
}
