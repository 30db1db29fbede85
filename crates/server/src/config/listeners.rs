//! Parsing of `listeners`, `advertised.listeners`, `listener.security.protocol.map` and
//! `controller.quorum.voters`.

use std::collections::BTreeMap;

use tarn_security::SecurityProtocol;
use tarn_types::NodeId;

/// A named socket address as the configuration writes it: `NAME://HOST:PORT`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listener {
    /// Listener name, upper case (`PLAINTEXT`, `CONTROLLER`, …).
    pub name: String,
    /// Host to bind or to advertise; empty = all interfaces.
    pub host: String,
    /// Port; 0 = any free port.
    pub port: u16,
    /// What `listener.security.protocol.map` says of its name.
    pub protocol: SecurityProtocol,
}

impl Listener {
    /// Its own form of a key: `listener.name.external.KEY`.
    pub(crate) fn key(&self, key: &str) -> String {
        format!("listener.name.{}.{key}", self.name.to_lowercase())
    }
}

/// One voter of the metadata quorum: `ID@HOST:PORT`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Voter {
    /// Node id.
    pub id: NodeId,
    /// Host.
    pub host: String,
    /// Port of its controller listener.
    pub port: u16,
}

/// Splits a comma separated list, dropping empty items and blanks around items.
pub(super) fn list(text: &str) -> Vec<String> {
    text.split(',')
        .map(str::trim)
        .filter(|item| !item.is_empty())
        .map(str::to_owned)
        .collect()
}

/// Parses a list of `NAME://HOST:PORT`. Names and ports must be unique (port 0 excepted). The
/// caller fills in the protocols.
pub(super) fn parse_listeners(text: &str) -> Result<Vec<Listener>, String> {
    let mut out: Vec<Listener> = Vec::new();
    for item in list(text) {
        let listener = parse_listener(&item)?;
        if out.iter().any(|l| l.name == listener.name) {
            return Err(format!("listener name {} is used twice", listener.name));
        }
        if listener.port != 0
            && out
                .iter()
                .any(|l| l.port == listener.port && l.host == listener.host)
        {
            return Err(format!(
                "{}:{} is used by two listeners",
                listener.host, listener.port
            ));
        }
        out.push(listener);
    }
    Ok(out)
}

fn parse_listener(item: &str) -> Result<Listener, String> {
    let form = || format!("`{item}` is not a valid listener; use NAME://HOST:PORT");
    let (name, address) = item.split_once("://").ok_or_else(form)?;
    if name.is_empty() {
        return Err(form());
    }
    let (host, port) = parse_address(address).ok_or_else(form)?;
    Ok(Listener {
        name: name.to_ascii_uppercase(),
        host,
        port,
        protocol: SecurityProtocol::default(),
    })
}

/// `HOST:PORT`, host empty or in brackets allowed.
pub(super) fn parse_address(address: &str) -> Option<(String, u16)> {
    let (host, port) = tarn_client::HostPort::split(address)?;
    (address.starts_with('[') || !host.contains(':')).then(|| (host.to_owned(), port))
}

/// Parses `NAME:PROTOCOL` pairs.
pub(super) fn parse_protocol_map(text: &str) -> Result<BTreeMap<String, SecurityProtocol>, String> {
    let mut map = BTreeMap::new();
    for item in list(text) {
        let (name, protocol) = item
            .split_once(':')
            .ok_or_else(|| format!("`{item}` is not a NAME:PROTOCOL pair"))?;
        let Some(protocol) = SecurityProtocol::parse(protocol) else {
            return Err(format!(
                "`{protocol}` is not a security protocol; use PLAINTEXT, SSL, SASL_PLAINTEXT or \
                 SASL_SSL"
            ));
        };
        map.insert(name.trim().to_ascii_uppercase(), protocol);
    }
    Ok(map)
}

/// Parses `ID@HOST:PORT` items; ids must be unique.
pub(super) fn parse_voters(text: &str) -> Result<Vec<Voter>, String> {
    let mut out: Vec<Voter> = Vec::new();
    for item in list(text) {
        let form = || format!("`{item}` is not a valid voter; use ID@HOST:PORT");
        let (id, address) = item.split_once('@').ok_or_else(form)?;
        let id = id.trim().parse().ok().map(NodeId);
        let id = id.filter(|id| id.is_known()).ok_or_else(form)?;
        let (host, port) = parse_address(address)
            .filter(|(host, _)| !host.is_empty())
            .ok_or_else(form)?;
        if out.iter().any(|v| v.id == id) {
            return Err(format!("voter {id} is listed twice"));
        }
        out.push(Voter { id, host, port });
    }
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listeners_parse_as_kafka_writes_them() {
        let got =
            parse_listeners("PLAINTEXT://:9092, CONTROLLER://[::1]:9093,internal://h:0").unwrap();
        assert_eq!(
            got[0],
            Listener {
                name: "PLAINTEXT".into(),
                host: String::new(),
                port: 9092,
                protocol: SecurityProtocol::Plaintext,
            }
        );
        assert_eq!(
            got[1],
            Listener {
                name: "CONTROLLER".into(),
                host: "::1".into(),
                port: 9093,
                protocol: SecurityProtocol::Plaintext,
            }
        );
        assert_eq!(got[2].name, "INTERNAL");
    }

    #[test]
    fn bad_listeners_say_the_form() {
        for bad in [
            "localhost:9092",
            "PLAINTEXT://host",
            "PLAINTEXT://a:b:1",
            "://:1",
            "A://:70000",
        ] {
            assert!(
                parse_listeners(bad)
                    .unwrap_err()
                    .contains("NAME://HOST:PORT"),
                "{bad}"
            );
        }
        assert!(
            parse_listeners("A://:1,A://:2")
                .unwrap_err()
                .contains("twice")
        );
    }

    #[test]
    fn voters_parse() {
        assert_eq!(
            parse_voters("1@h:2").unwrap(),
            vec![Voter {
                id: NodeId(1),
                host: "h".into(),
                port: 2
            }]
        );
        assert!(parse_voters("h:2").is_err());
        assert!(parse_voters("1@a:1,1@b:1").is_err());
    }
}
