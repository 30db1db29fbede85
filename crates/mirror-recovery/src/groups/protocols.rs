//! Reports source groups whose protocol is disabled on this cluster.

use tarn_metadata::{GROUP_VERSION, GroupType, SHARE_VERSION, STREAMS_VERSION};
use tarn_mirror_control::broker::Broker;
use tarn_mirror_model::findings::FindingKind;
use tarn_mirror_model::notice::Notice;
use tarn_wire::Str;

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
    Some(Notice {
        kind: Str::from_static(FindingKind::Group.name()),
        item: format!("{name} protocol").into(),
        text: format!(
            "the source has {count} {name} group(s), but their protocol is disabled on this \
             cluster; {remedy}"
        ),
        since_ms: -1,
    })
}
