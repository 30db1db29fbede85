//! Rules between broker keys: roles, listeners, voters, directories. Turns checked text into the
//! typed [`Config`].

use std::collections::BTreeMap;
use std::path::PathBuf;

use tarn_metadata::group_config::GroupDefaults;
use tarn_security::SecurityProtocol;
use tarn_types::NodeId;

use super::listeners::{self, Listener, Voter};
use super::{Config, ConfigError, SetValue, text_of, value_of};

type Set = BTreeMap<String, SetValue>;

/// An error about `key`, at the place where it was set.
pub(super) fn invalid(set: &Set, key: &str, message: impl std::fmt::Display) -> ConfigError {
    let location = set
        .get(key)
        .map_or_else(|| "configuration".to_owned(), |set| set.location.clone());
    ConfigError::Invalid {
        location,
        message: format!("{key}: {message}"),
    }
}

pub(super) fn build(set: Set) -> Result<Config, ConfigError> {
    let node_id = node_id(&set)?;
    let roles = roles(&set)?;
    let (listeners, controller_listeners) = split_listeners(&set, roles)?;
    let advertised_listeners = match roles.broker {
        true => advertised(&set, &listeners)?,
        false => Vec::new(),
    };
    let bootstrap_controllers = bootstrap_controllers(&set)?;
    let voters = voters(&set, node_id, roles, !bootstrap_controllers.is_empty())?;
    check_quorum(&set, &voters, node_id, &controller_listeners)?;
    let advertised_controller_listeners =
        advertised_controllers(&set, &controller_listeners, &voters, node_id)?;
    let log_dirs: Vec<PathBuf> = {
        let text = set
            .get("log.dirs")
            .or_else(|| set.get("log.dir"))
            .map(|set| set.value.as_str());
        listeners::list(
            text.or_else(|| text_of(&set, "log.dir"))
                .unwrap_or_default(),
        )
        .into_iter()
        .map(PathBuf::from)
        .collect()
    };
    let Some(first) = log_dirs.first() else {
        return Err(invalid(
            &set,
            "log.dirs",
            "must name at least one directory",
        ));
    };
    let metadata_log_dir =
        text_of(&set, "metadata.log.dir").map_or_else(|| first.clone(), PathBuf::from);
    with_protocols(Config {
        protocols: BTreeMap::new(),
        node_id,
        cluster_id: None,
        authorizer: super::authorizer::build(&set)?,
        is_broker: roles.broker,
        is_controller: roles.controller,
        listeners,
        controller_listeners,
        standby_listeners: Vec::new(),
        metrics_listener: None,
        console: None,
        advertised_listeners,
        voters,
        bootstrap_controllers,
        advertised_controller_listeners,
        metadata_log_dir,
        log_dirs,
        group_defaults: GroupDefaults::new(node_id, |name| Some(set.get(name)?.value.as_str())),
        set,
        remote_rules: Default::default(),
    })
}

/// Gives each listener its security protocol.
fn with_protocols(mut config: Config) -> Result<Config, ConfigError> {
    const KEY: &str = "listener.security.protocol.map";
    let set = &config.set;
    let mut map = listeners::parse_protocol_map(text_of(set, KEY).unwrap_or_default())
        .map_err(|e| invalid(set, KEY, e))?;
    let controllers = text_of(set, "controller.listener.names").unwrap_or_default();
    let controllers = listeners::list(&controllers.to_ascii_uppercase());
    let is_plain = |name| {
        map.get(name)
            .is_none_or(|own| *own == SecurityProtocol::Plaintext)
    };
    let mut names = config.listeners.iter().map(|l| &l.name).chain(&controllers);
    // Whoever secures one listener has to say that the controller's stays open.
    if !set.contains_key(KEY) && names.all(is_plain) {
        for name in &controllers {
            map.entry(name.clone()).or_default();
        }
    }
    let protocol_of = |name: &str| {
        map.get(name).copied().ok_or_else(|| {
            let add = format!("add {name}:PLAINTEXT, or {name}:SSL");
            invalid(
                set,
                KEY,
                format!("no security protocol for listener {name}; {add}"),
            )
        })
    };
    for name in &controllers {
        protocol_of(name)?;
    }
    let all = [
        &mut config.listeners,
        &mut config.controller_listeners,
        &mut config.advertised_listeners,
        &mut config.advertised_controller_listeners,
    ];
    for listener in all.into_iter().flatten() {
        listener.protocol = protocol_of(&listener.name)?;
    }
    config.protocols = map;
    Ok(config)
}

fn node_id(set: &Set) -> Result<NodeId, ConfigError> {
    let read = |key: &str| {
        set.get(key)
            .and_then(|_| value_of(set, key))
            .and_then(|value| value.as_i64())
    };
    match (read("node.id"), read("broker.id")) {
        (Some(node), Some(broker)) if node != broker => Err(invalid(
            set,
            "broker.id",
            format!("is {broker}, but node.id is {node}; set only node.id"),
        )),
        (Some(id), _) | (None, Some(id)) => {
            let id = i32::try_from(id).map_err(|_| invalid(set, "node.id", "out of range"))?;
            Ok(NodeId(id))
        }
        (None, None) => Err(invalid(
            set,
            "node.id",
            "is not set; give this node an id that is unique in the cluster",
        )),
    }
}

/// `process.roles`.
#[derive(Clone, Copy)]
struct Roles {
    broker: bool,
    controller: bool,
}

fn roles(set: &Set) -> Result<Roles, ConfigError> {
    let named = listeners::list(text_of(set, "process.roles").unwrap_or_default());
    let has = |role: &str| named.iter().any(|name| name == role);
    let roles = Roles {
        broker: has("broker"),
        controller: has("controller"),
    };
    if !roles.broker && !roles.controller {
        return Err(invalid(
            set,
            "process.roles",
            "is not set; for a single node, set process.roles=broker,controller",
        ));
    }
    Ok(roles)
}

fn split_listeners(set: &Set, roles: Roles) -> Result<(Vec<Listener>, Vec<Listener>), ConfigError> {
    let all = listeners::parse_listeners(text_of(set, "listeners").unwrap_or_default())
        .map_err(|e| invalid(set, "listeners", e))?;
    let controller_names: Vec<String> =
        listeners::list(text_of(set, "controller.listener.names").unwrap_or_default())
            .iter()
            .map(|name| name.to_ascii_uppercase())
            .collect();
    if controller_names.is_empty() {
        return Err(invalid(
            set,
            "controller.listener.names",
            "is not set; name the controller listener, for example CONTROLLER",
        ));
    }
    let (controller, broker): (Vec<_>, Vec<_>) = all
        .into_iter()
        .partition(|l| controller_names.contains(&l.name));
    check_listener_roles(set, roles, &broker, &controller)?;
    Ok((broker, controller))
}

/// A broker needs a listener for clients, a controller alone must have none, and only a controller
/// listens for the quorum.
fn check_listener_roles(
    set: &Set,
    roles: Roles,
    broker: &[Listener],
    controller: &[Listener],
) -> Result<(), ConfigError> {
    let message = match (roles.broker, broker.first(), controller.first()) {
        (true, Some(_), Some(listener)) if !roles.controller => format!(
            "{} is a controller listener, but process.roles=broker; remove it from listeners and \
             keep its name in controller.listener.names",
            listener.name
        ),
        (true, Some(_), _) => return Ok(()),
        (true, None, _) => "has no broker listener; add one that is not in \
                            controller.listener.names"
            .to_owned(),
        (false, Some(listener), _) => format!(
            "{} is a broker listener, but process.roles=controller; add it to \
             controller.listener.names or remove it",
            listener.name
        ),
        (false, None, None) => "must include one of controller.listener.names".to_owned(),
        (false, None, Some(_)) => return Ok(()),
    };
    Err(invalid(set, "listeners", message))
}

fn advertised(set: &Set, listeners: &[Listener]) -> Result<Vec<Listener>, ConfigError> {
    const KEY: &str = "advertised.listeners";
    let mut advertised = match text_of(set, KEY) {
        Some(text) => listeners::parse_listeners(text).map_err(|e| invalid(set, KEY, e))?,
        None => listeners.to_vec(),
    };
    advertised.retain(|a| set.contains_key(KEY) || listeners.iter().any(|l| l.name == a.name));
    let controller = listeners::list(text_of(set, "controller.listener.names").unwrap_or_default());
    advertised.retain(|a| {
        !controller
            .iter()
            .any(|name| name.eq_ignore_ascii_case(&a.name))
    });
    for listener in listeners {
        if !advertised.iter().any(|a| a.name == listener.name) {
            return Err(invalid(
                set,
                KEY,
                format!("has no address for listener {}; add one", listener.name),
            ));
        }
    }
    for a in &mut advertised {
        if !listeners.iter().any(|l| l.name == a.name) {
            return Err(invalid(
                set,
                KEY,
                format!("{} is not defined in `listeners`", a.name),
            ));
        }
        if set.contains_key(KEY) && a.host == "0.0.0.0" {
            return Err(invalid(
                set,
                KEY,
                "clients cannot connect to 0.0.0.0; use a host name or a routable address",
            ));
        }
        if is_every_interface(&a.host) {
            a.host = machine_name();
        }
    }
    Ok(advertised)
}

fn bootstrap_controllers(set: &Set) -> Result<Vec<(String, u16)>, ConfigError> {
    const KEY: &str = "controller.quorum.bootstrap.servers";
    let addresses = listeners::list(text_of(set, KEY).unwrap_or_default());
    let parse = |item: String| {
        let parsed = listeners::parse_address(&item).filter(|(host, port)| {
            let is_whole = !host.is_empty();
            is_whole && *port > 0
        });
        parsed.ok_or_else(|| {
            invalid(
                set,
                KEY,
                format!("`{item}` is not a valid address; use HOST:PORT"),
            )
        })
    };
    addresses.into_iter().map(parse).collect()
}

/// Where other controllers reach this one: as `advertised.listeners` says, else where it listens;
/// where that is every interface, under the name that `controller.quorum.voters` gives it, or that
/// of the machine.
fn advertised_controllers(
    set: &Set,
    own: &[Listener],
    voters: &[Voter],
    node_id: NodeId,
) -> Result<Vec<Listener>, ConfigError> {
    const KEY: &str = "advertised.listeners";
    let named = listeners::parse_listeners(text_of(set, KEY).unwrap_or_default())
        .map_err(|e| invalid(set, KEY, e))?;
    let voter = voters.iter().find(|voter| voter.id == node_id);
    let advertised = |listener: &Listener| {
        if let Some(named) = named.iter().find(|named| named.name == listener.name) {
            return named.clone();
        }
        let mut listener = listener.clone();
        if is_every_interface(&listener.host) {
            listener.host = voter.map_or_else(machine_name, |voter| voter.host.clone());
        }
        listener
    };
    Ok(own.iter().map(advertised).collect())
}

fn is_every_interface(host: &str) -> bool {
    host.is_empty() || host == "0.0.0.0" || host == "::"
}

fn machine_name() -> String {
    let name = rustix::system::uname();
    name.nodename().to_string_lossy().into_owned()
}

fn voters(
    set: &Set,
    node_id: NodeId,
    roles: Roles,
    has_bootstrap: bool,
) -> Result<Vec<Voter>, ConfigError> {
    const KEY: &str = "controller.quorum.voters";
    let voters = listeners::parse_voters(text_of(set, KEY).unwrap_or_default())
        .map_err(|e| invalid(set, KEY, e))?;
    let is_voter = voters.iter().any(|voter| voter.id == node_id);
    let message = match roles.controller {
        true if voters.is_empty() || is_voter => return Ok(voters),
        true => format!("does not include this controller ({node_id})"),
        false if voters.is_empty() && has_bootstrap => return Ok(voters),
        false if voters.is_empty() => "is not set; list the controllers as ID@HOST:PORT, or set \
             controller.quorum.bootstrap.servers"
            .to_owned(),
        false if is_voter => format!(
            "includes this node ({node_id}), but process.roles=broker; give the broker a node.id \
             that no controller has"
        ),
        false => return Ok(voters),
    };
    Err(invalid(set, KEY, message))
}

/// What a quorum of several needs beyond one that is a single node.
fn check_quorum(
    set: &Set,
    voters: &[Voter],
    node_id: NodeId,
    controller_listeners: &[Listener],
) -> Result<(), ConfigError> {
    const KEY: &str = "controller.quorum.voters";
    if voters.len() <= 1 {
        return Ok(());
    }
    for (at, voter) in voters.iter().enumerate() {
        let same = |other: &&Voter| other.host == voter.host && other.port == voter.port;
        if let Some(other) = voters[..at].iter().find(same) {
            let message = format!("voters {} and {} have the same address", other.id, voter.id);
            return Err(invalid(set, KEY, message));
        }
        let is_own = |l: &Listener| l.port == 0 || l.port == voter.port;
        if voter.id == node_id && !controller_listeners.iter().any(is_own) {
            let message = format!(
                "has port {} for this node ({node_id}), but no controller listener uses that port",
                voter.port
            );
            return Err(invalid(set, KEY, message));
        }
    }
    Ok(())
}
