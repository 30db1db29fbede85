//! Reports source groups whose protocol is disabled on this cluster.

use tarn_metadata::{GROUP_VERSION, GroupType, SHARE_VERSION, STREAMS_VERSION};
use tarn_mirror_control::broker::Broker;
use tarn_mirror_model::notice::{Cause, Notice, Subject};
use tarn_mirror_model::remedy::{Command, Subcommand};
use tarn_mirror_model::words;

/// The name of a protocol, and the feature that enables it.
type Protocol = (&'static str, &'static str);
const CONSUMER: Protocol = ("consumer", GROUP_VERSION);
const STREAMS: Protocol = ("streams", STREAMS_VERSION);
const SHARE: Protocol = ("share", SHARE_VERSION);

fn subject(name: &str) -> Subject {
    Subject::Mirror(format!("{name} protocol").into())
}

/// The feature that a notice of this module is about.
pub fn feature_of(about: &Subject) -> Option<&'static str> {
    let mut protocols = [CONSUMER, STREAMS, SHARE].into_iter();
    protocols.find_map(|(name, feature)| (subject(name) == *about).then_some(feature))
}

/// The notice about `count` groups of one type; `None` if they can run here.
pub(super) fn notice(broker: &Broker, kind: GroupType, count: usize) -> Option<Notice> {
    let defaults = &broker.settings.group_defaults;
    let ((name, feature), is_configured) = match kind {
        GroupType::Classic => return None,
        GroupType::Consumer => (CONSUMER, defaults.consumer.enabled),
        GroupType::Streams => (STREAMS, defaults.streams.enabled),
        GroupType::Share => (SHARE, true),
    };
    let remedy = match broker.image().feature(feature) {
        0 => format!(
            "run `{}`",
            Command::new(Subcommand::UpgradeFeatures).option("--feature", &format!("{feature}=1"))
        ),
        _ if is_configured => return None,
        _ => format!("add {name} to group.coordinator.rebalance.protocols"),
    };
    let text = format!(
        "the source has {}, but that protocol is disabled on this cluster; {remedy}",
        words::count(count, &format!("{name} group"))
    );
    Some(Notice::new(Cause::DisabledProtocol, subject(name), text))
}
