//! Reports source groups whose protocol is disabled on this cluster.

use tarn_metadata::{GROUP_VERSION, GroupType, SHARE_VERSION, STREAMS_VERSION};
use tarn_mirror_control::broker::Broker;
use tarn_mirror_model::notice::{Cause, Notice, Subject};
use tarn_mirror_model::words;

/// The notice about `count` groups of one type; `None` if they can run here.
pub(super) fn notice(broker: &Broker, kind: GroupType, count: usize) -> Option<Notice> {
    let defaults = &broker.settings.group_defaults;
    let (name, feature, is_configured) = match kind {
        GroupType::Classic => return None,
        GroupType::Consumer => ("consumer", GROUP_VERSION, defaults.consumer.enabled),
        GroupType::Streams => ("streams", STREAMS_VERSION, defaults.streams.enabled),
        GroupType::Share => ("share", SHARE_VERSION, true),
    };
    let remedy = match broker.image().feature(feature) {
        0 => format!("run `tarn features upgrade --feature {feature}=1`"),
        _ if is_configured => return None,
        _ => format!("add {name} to group.coordinator.rebalance.protocols"),
    };
    let text = format!(
        "the source has {}, but that protocol is disabled on this cluster; {remedy}",
        words::count(count, &format!("{name} group"))
    );
    let subject = Subject::Mirror(format!("{name} protocol").into());
    Some(Notice::new(Cause::DisabledProtocol, subject, text))
}
