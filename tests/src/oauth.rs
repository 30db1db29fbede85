//! Owns an identity provider on loopback: a token endpoint for client credentials, and the keys of
//! its tokens as a JWKS. It shares no code with Tarn, and a real Kafka takes its tokens.
//!
//! Not here: the keys that make a broker or a client use it.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine};
use ring::rand::SystemRandom;
use ring::rsa::PublicKeyComponents;
use ring::signature::{self, EcdsaKeyPair, KeyPair, RsaKeyPair};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::pki_types::pem::PemObject;
use serde_json::{Value, json};

use crate::pki::{self, Identity};
use crate::process::Scratch;

/// The `iss` of its tokens.
pub const ISSUER: &str = "https://login.example.test";
/// Their `aud`.
pub const AUDIENCE: &str = "kafka";
/// The secret of every client; its id becomes the `sub`.
pub const CLIENT_SECRET: &str = "client-secret-7f3a";
/// What every answer holds that is no success.
pub const ERROR_PAGE: &str = "internal-page-91c2";

const IO_LIMIT: Duration = Duration::from_secs(10);

enum SigningKey {
    Es256(EcdsaKeyPair),
    Rs256(RsaKeyPair),
}

struct State {
    key: SigningKey,
    key_id: u32,
    lifetime_seconds: i64,
    is_down: bool,
    is_dropped: bool,
    /// Of all requests so far.
    paths: Vec<String>,
}

/// It answers until it is dropped.
pub struct IdentityProvider {
    state: Arc<Mutex<State>>,
    scheme: &'static str,
    port: u16,
}

impl IdentityProvider {
    /// One that speaks HTTP and signs with ES256; its tokens last an hour.
    #[must_use]
    pub fn start() -> Self {
        Self::start_as(None)
    }

    /// With a certificate it speaks HTTPS.
    #[must_use]
    pub fn start_as(identity: Option<&Identity>) -> Self {
        let (algorithm, random) = (
            &signature::ECDSA_P256_SHA256_FIXED_SIGNING,
            SystemRandom::new(),
        );
        let der = EcdsaKeyPair::generate_pkcs8(algorithm, &random).expect("a key");
        let key = EcdsaKeyPair::from_pkcs8(algorithm, der.as_ref(), &random).expect("a key");
        let state = Arc::new(Mutex::new(State {
            key: SigningKey::Es256(key),
            key_id: 1,
            lifetime_seconds: 3600,
            is_down: false,
            is_dropped: false,
            paths: Vec::new(),
        }));
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let port = listener.local_addr().expect("its address").port();
        let (shared, tls) = (state.clone(), identity.map(Identity::server_config));
        std::thread::spawn(move || {
            let streams = listener.incoming().flatten();
            for stream in streams.take_while(|_| !lock(&shared).is_dropped) {
                let _ = stream.set_read_timeout(Some(IO_LIMIT));
                // A client that hangs up is its own case's business.
                let _ = match tls.clone().map(rustls::ServerConnection::new) {
                    Some(tls) => {
                        serve(rustls::StreamOwned::new(tls.expect("TLS"), stream), &shared)
                    }
                    None => serve(stream, &shared),
                };
            }
        });
        let scheme = if identity.is_some() { "https" } else { "http" };
        Self {
            state,
            scheme,
            port,
        }
    }

    /// The URL of a path: `/token`, `/jwks`, `/moved`, which redirects to `/token`, or `/flaky`,
    /// which is `/token` after one HTTP 503.
    #[must_use]
    pub fn url(&self, path: &str) -> String {
        format!("{}://localhost:{}{path}", self.scheme, self.port)
    }

    /// For `sasl.oauthbearer.token.endpoint.url`.
    #[must_use]
    pub fn token_url(&self) -> String {
        self.url("/token")
    }

    /// For `sasl.oauthbearer.jwks.endpoint.url`.
    #[must_use]
    pub fn jwks_url(&self) -> String {
        self.url("/jwks")
    }

    /// Of tokens from now on; with a negative one they have expired.
    pub fn set_lifetime(&self, seconds: i64) {
        lock(&self.state).lifetime_seconds = seconds;
    }

    /// While it is down it answers with HTTP 503.
    pub fn set_down(&self, is_down: bool) {
        lock(&self.state).is_down = is_down;
    }

    /// Withdraws its key, and signs with a new one by RS256.
    pub fn rotate_to_rsa(&self) {
        let scratch = Scratch::new("rsa");
        pki::run(
            scratch.path(),
            "openssl genpkey -algorithm RSA -out key.pem",
        );
        let der = PrivatePkcs8KeyDer::from_pem_file(scratch.path().join("key.pem")).expect("PEM");
        let key = RsaKeyPair::from_pkcs8(der.secret_pkcs8_der()).expect("a key");
        let mut state = lock(&self.state);
        state.key = SigningKey::Rs256(key);
        state.key_id += 1;
    }

    /// Its current public key.
    #[must_use]
    pub fn jwk(&self) -> Value {
        lock(&self.state).jwk()
    }

    /// How often a path was asked for.
    #[must_use]
    pub fn requests(&self, path: &str) -> usize {
        lock(&self.state)
            .paths
            .iter()
            .filter(|asked| *asked == path)
            .count()
    }

    /// A token as its endpoint gives it.
    #[must_use]
    pub fn token(&self, subject: &str) -> String {
        self.token_with(subject, |_, _| {})
    }

    /// A token whose header and claims are changed before it is signed.
    pub fn token_with(&self, subject: &str, change: impl FnOnce(&mut Value, &mut Value)) -> String {
        lock(&self.state).token(subject, change)
    }
}

impl Drop for IdentityProvider {
    fn drop(&mut self) {
        lock(&self.state).is_dropped = true;
        // Wakes the thread.
        let _ = TcpStream::connect(("127.0.0.1", self.port));
    }
}

impl State {
    fn jwk(&self) -> Value {
        let mut jwk = match &self.key {
            SigningKey::Es256(key) => {
                let (x, y) = key.public_key().as_ref()[1..].split_at(32);
                json!({"kty": "EC", "alg": "ES256", "crv": "P-256", "x": url64(x), "y": url64(y)})
            }
            SigningKey::Rs256(key) => {
                let PublicKeyComponents::<Vec<u8>> { n, e } = key.public().into();
                json!({"kty": "RSA", "alg": "RS256", "n": url64(n), "e": url64(e)})
            }
        };
        jwk["kid"] = json!(format!("key-{}", self.key_id));
        jwk
    }

    fn token(&self, subject: &str, change: impl FnOnce(&mut Value, &mut Value)) -> String {
        let (jwk, random) = (self.jwk(), SystemRandom::new());
        let now = UNIX_EPOCH.elapsed().expect("the time").as_secs() as i64;
        let expiry = now + self.lifetime_seconds;
        let mut header = json!({"alg": jwk["alg"], "kid": jwk["kid"], "typ": "JWT"});
        let mut claims = json!({
            "sub": subject, "iss": ISSUER, "aud": AUDIENCE, "scope": "kafka",
            "iat": now.min(expiry - 1), "exp": expiry,
        });
        change(&mut header, &mut claims);
        let signed = [header, claims]
            .map(|part| url64(part.to_string()))
            .join(".");
        let signature = match &self.key {
            SigningKey::Es256(key) => url64(key.sign(&random, signed.as_bytes()).expect("signed")),
            SigningKey::Rs256(key) => {
                let mut bytes = vec![0; key.public().modulus_len()];
                key.sign(
                    &signature::RSA_PKCS1_SHA256,
                    &random,
                    signed.as_bytes(),
                    &mut bytes,
                )
                .expect("signed");
                url64(bytes)
            }
        };
        format!("{signed}.{signature}")
    }
}

fn serve(stream: impl Read + Write, state: &Mutex<State>) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    let lines = stream.by_ref().lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let header = |name: &str| {
        let mut headers = head.iter().filter_map(|line| line.split_once(": "));
        Some(headers.find(|(key, _)| key.eq_ignore_ascii_case(name))?.1)
    };
    let mut form = vec![
        0;
        header("content-length")
            .and_then(|n| n.parse().ok())
            .unwrap_or(0)
    ];
    stream.read_exact(&mut form)?;
    let client = header("authorization").and_then(client_of);
    let client = client.filter(|_| form.starts_with(b"grant_type=client_credentials"));
    let path = head
        .first()
        .and_then(|line| line.split(' ').nth(1))
        .unwrap_or_default();
    let mut state = lock(state);
    let is_first = !state.paths.iter().any(|asked| asked == path);
    state.paths.push(path.to_owned());
    let error = json!({"error": ERROR_PAGE, "error_description": "unknown client"});
    let (status, body) = match (path, client) {
        _ if state.is_down => ("503 Service Unavailable", error),
        ("/jwks", _) => ("200 OK", json!({"keys": [state.jwk()]})),
        ("/flaky", _) if is_first => ("503 Service Unavailable", error),
        ("/token" | "/flaky", Some(id)) => (
            "200 OK",
            json!({"access_token": state.token(&id, |_, _| {})}),
        ),
        ("/token", None) => ("401 Unauthorized", error),
        ("/moved", _) => ("302 Found\r\nLocation: /token", error),
        _ => ("200 OK", error),
    };
    let answer = format!(
        "HTTP/1.1 {status}\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\
         Connection: close\r\n\r\n{body}",
        body.to_string().len()
    );
    stream.get_mut().write_all(answer.as_bytes())?;
    stream.get_mut().flush()
}

/// The id of a client that knows the secret.
fn client_of(authorization: &str) -> Option<String> {
    let pair = BASE64_STANDARD
        .decode(authorization.strip_prefix("Basic ")?)
        .ok()?;
    let (id, secret) = str::from_utf8(&pair).ok()?.split_once(':')?;
    (secret == CLIENT_SECRET).then(|| id.to_owned())
}

fn url64(bytes: impl AsRef<[u8]>) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(bytes)
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}
