//! The item `clients`: whether the names that clients use can move to this cluster.
//!
//! Only a standby listener says that clients will come through it. What is found on another
//! listener may be harmless, so it is a detail.

use std::collections::BTreeSet;
use std::net::IpAddr;

use tarn_client::HostPort;
use tarn_mirror_model::config::BrokerSettings;
use tarn_security::acl::Resource;
use tarn_wire::messages::check_mirror_response::MirrorCheckItem;

use super::facts::Facts;
use super::local::ClientListener;
use super::report::Item::Clients;
use super::report::{Problem, Remedy, Report};

const UNCOVERED: Problem<'_> = Clients.fail(
    "Advertised names that the certificate does not cover:",
    "Add them to the certificate's subject alternative names.",
    Remedy::RenewCertificate,
);
const OWN_LISTENER: &str = "Give the source a listener whose names do not move, and set the \
    mirror's bootstrap.servers to it.";
const SHARED_ADDRESS: Problem<'_> = Clients.fail(
    "Addresses of a standby listener that the mirror uses:",
    OWN_LISTENER,
    Remedy::ConfigureSource,
);
const SHARED_HOST: Problem<'_> = Clients.warn(
    "Host names of a standby listener that the mirror uses:",
    OWN_LISTENER,
    Remedy::ConfigureSource,
);
const MISSING: Problem<'_> = Clients.fail(
    "Brokers that lack a standby listener of this mirror:",
    "Set the same listener.name.NAME.standby.mirror on every broker.",
    Remedy::ConfigureBrokers,
);

fn is_standby(settings: &BrokerSettings, mirror: &str, listener: &str) -> bool {
    let mut listeners = settings.standby_listeners.iter();
    listeners.any(|standby| standby.name == *listener && standby.mirror == *mirror)
}

/// What one broker reports: its certificates' problems, and its number of standby listeners.
pub(super) fn local(
    settings: &BrokerSettings,
    mirror: &str,
    listeners: &[ClientListener],
) -> Vec<MirrorCheckItem> {
    let mut items = Vec::new();
    let mut standby_count = 0;
    for ClientListener {
        name,
        host,
        lacks_name,
    } in listeners
    {
        let is_standby = is_standby(settings, mirror, name);
        standby_count += i64::from(is_standby);
        if *lacks_name {
            let problem = if is_standby {
                UNCOVERED
            } else {
                Clients.note()
            };
            let text = format!(
                "The certificate of listener {name} on broker {} does not cover {host}",
                settings.broker_id
            );
            items.push(problem.to_wire(None, text));
        }
    }
    items.push(Clients.measurement(standby_count));
    items
}

pub(super) fn check(facts: &Facts, report: &mut Report) {
    let expected = facts.measured(Clients).unwrap_or(0);
    let summary = match expected {
        0 => "The mirror has no standby listener",
        _ => "The standby listeners are ready for clients",
    };
    report.passing(Clients, summary);
    if expected > 0 {
        facts
            .survey
            .addresses
            .for_item(report, Clients, facts.now_ms);
        let complete = Clients.measurement(expected);
        for (id, items) in &facts.brokers {
            if items.as_ref().is_ok_and(|items| !items.contains(&complete)) {
                report.add(
                    MISSING,
                    &[],
                    format_args!("Broker {id} lacks a standby listener"),
                );
            }
        }
    }
    shared_names(facts, report);
}

fn shared_names(facts: &Facts, report: &mut Report) {
    let mut used = facts.survey.addresses.last().cloned().unwrap_or_default();
    let bootstrap = facts.config.bootstrap_servers();
    used.extend(
        bootstrap
            .iter()
            .filter_map(|address| address.parse::<HostPort>().ok()),
    );
    let mut reported = BTreeSet::new();
    let brokers = facts.image.brokers().values();
    for endpoint in brokers.flat_map(|broker| &broker.endpoints) {
        let advertised = HostPort {
            host: endpoint.host.clone(),
            port: endpoint.port,
        };
        let is_standby = is_standby(&facts.broker.settings, &facts.mirror, &endpoint.name);
        for address in &used {
            let Some(problem) = overlap(address, &advertised, is_standby) else {
                continue;
            };
            let text = format!(
                "The mirror connects to {address}, and listener {} advertises {advertised}",
                endpoint.name
            );
            if reported.insert(text.clone()) {
                report.add(problem, &[Resource::CLUSTER], text);
            }
        }
    }
}

/// What it means if the mirror connects to `used`, and `advertised` moves to this cluster.
fn overlap(used: &HostPort, advertised: &HostPort, is_standby: bool) -> Option<Problem<'static>> {
    if !used.host.eq_ignore_ascii_case(&advertised.host) {
        return None;
    }
    // DNS moves all ports of a name, and a load balancer only one.
    let is_dns_name = used.host != "localhost" && used.host.parse::<IpAddr>().is_err();
    match (used.port == advertised.port, is_standby) {
        (true, true) => Some(SHARED_ADDRESS),
        (true, false) => Some(Clients.note()),
        (false, true) if is_dns_name => Some(SHARED_HOST),
        (false, _) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::super::report::CheckStatus::{Fail, Pass, Warn};
    use super::*;

    #[test]
    fn only_the_names_of_a_standby_listener_change_the_status() {
        for (used, advertised, expected) in [
            (
                "b1.example:9092",
                "B1.example:9092",
                [Some(Fail), Some(Pass)],
            ),
            ("b1.example:9094", "b1.example:9092", [Some(Warn), None]),
            ("b1.site:9092", "b1.example:9092", [None, None]),
            ("10.0.0.1:9094", "10.0.0.1:9092", [None, None]),
            ("localhost:9094", "localhost:9092", [None, None]),
        ] {
            let [used, advertised] = [used, advertised].map(|text| text.parse().unwrap());
            let status = |is_standby| Some(overlap(&used, &advertised, is_standby)?.status);
            assert_eq!([true, false].map(status), expected, "{used}");
        }
    }
}
