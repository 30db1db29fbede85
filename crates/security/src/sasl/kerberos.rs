//! The GSSAPI mechanism (RFC 4752). This file reads the options of `Krb5LoginModule`.

pub(super) mod client;
pub(super) mod rules;
pub(super) mod server;
pub(super) mod tickets;

use tarn_gssapi::{Credential, Name};

use super::{Mechanism, jaas};
use crate::{InvalidKey, Properties};

const SERVICE_NAME: &str = "sasl.kerberos.service.name";
/// The first byte of the last two messages is a set of security layers. Kafka only has this one.
const NO_SECURITY_LAYER: u8 = 1;
/// Those messages. The other three bytes are the buffer size of a security layer.
const LAYER_MESSAGE: [u8; 4] = [NO_SECURITY_LAYER, 0, 0, 0];

/// The keytab that `sasl.jaas.config` names, if it is an entry for Kerberos.
pub fn keytab_of(properties: &Properties) -> Option<String> {
    let options = jaas::options(properties, Mechanism::Gssapi).ok()?;
    keytab(&options).map(str::to_owned)
}

/// Java also accepts a URL.
fn keytab(options: &Properties) -> Option<&str> {
    let written = options.get("keyTab")?;
    let prefixes = ["file://", "file:", "FILE:"];
    let path = prefixes.iter().find_map(|it| written.strip_prefix(it));
    Some(path.unwrap_or(written))
}

/// The first component of the brokers' principals, if a config names it.
fn service_name<'a>(
    properties: &'a Properties,
    options: &'a Properties,
) -> Result<Option<&'a str>, InvalidKey> {
    match (properties.get(SERVICE_NAME), options.get("serviceName")) {
        (Some(config), Some(option)) if config != option => Err(InvalidKey::new(
            SERVICE_NAME,
            "differs from the option serviceName of sasl.jaas.config",
        )),
        (Some(name), _) | (_, Some(name)) if name.contains(['/', '@']) => Err(InvalidKey::new(
            SERVICE_NAME,
            "must be only the first component of the brokers' principals, such as kafka",
        )),
        (config, option) => Ok(config.or(option)),
    }
}

fn load_library(key: &str) -> Result<(), InvalidKey> {
    tarn_gssapi::load().map_err(|error| InvalidKey::new(key, error.to_string()))
}

/// Checks that `keytab` has a key of `principal`, without a request to the KDC.
fn check_keytab(keytab: &str, principal: &str) -> Result<(), InvalidKey> {
    if let Err(error) = std::fs::File::open(keytab) {
        let reason = format!("cannot read the keytab {keytab}: {error}");
        return Err(jaas::invalid(reason));
    }
    let found = Name::principal(principal).and_then(|name| Credential::of_service(&name, keytab));
    found.map(drop).map_err(|error| {
        jaas::invalid(format!(
            "cannot use the keytab {keytab} for the principal {principal}: {error}"
        ))
    })
}

/// Runs a call into the library on its own thread. The runtime's blocking threads would delay the
/// exit of the process for as long as a KDC does not respond.
async fn on_thread<T: Send + 'static>(
    call: impl FnOnce() -> Result<T, tarn_gssapi::Error> + Send + 'static,
) -> Result<T, String> {
    let (sender, receiver) = tokio::sync::oneshot::channel();
    let thread = std::thread::Builder::new().name("kerberos".to_owned());
    thread
        .spawn(move || drop(sender.send(call())))
        .map_err(|error| format!("cannot start a thread: {error}"))?;
    match receiver.await {
        Ok(outcome) => outcome.map_err(|error| error.to_string()),
        Err(_) => Err("the thread ended without a result".to_owned()),
    }
}
