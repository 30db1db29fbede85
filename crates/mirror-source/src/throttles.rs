//! Reads the rates and the order of catch-up (docs/mirroring.md) from the keys of the broker, of
//! mirrors and of topics. Pure. The fetchers apply them.

use std::collections::BTreeMap;

use tarn_fetch::CatchUpOrder;
use tarn_metadata::Image;
use tarn_metadata::config::split_list;
use tarn_mirror_model::config::{BrokerSettings, MirrorConfig};
use tarn_replica::{ReplicaManager, ThrottledReplicas};
use tarn_wire::Str;

/// Key of the broker: the rate of the partitions that their topics list.
const BROKER_RATE: &str = "mirror.replication.throttled.rate";
/// The value of a rate that is none.
const UNLIMITED: i64 = i64::MAX;

/// What limits the mirrors on this broker. Rates are bytes per second; `None` = unlimited.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ThrottleSettings {
    pub(crate) broker_rate: Option<i64>,
    pub(crate) mirrors: BTreeMap<Str, MirrorLimits>,
}

/// What limits one mirror.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct MirrorLimits {
    pub rate: Option<i64>,
    pub order: CatchUpOrder,
    pub(crate) topic_rates: BTreeMap<Str, i64>,
    /// By topic, the partitions under the broker's rate.
    pub listed: BTreeMap<Str, ThrottledReplicas>,
}

fn limited(rate: i64) -> Option<i64> {
    (rate != UNLIMITED).then_some(rate.max(1))
}

impl ThrottleSettings {
    /// As of `image`.
    pub fn of(image: &Image, broker: &BrokerSettings, replicas: &ReplicaManager) -> Self {
        let limits = |name: &Str| (name.clone(), MirrorLimits::of(image, name, broker));
        ThrottleSettings {
            broker_rate: limited(replicas.broker_number(image, BROKER_RATE, UNLIMITED)),
            mirrors: image.mirrors().map(|(name, _)| limits(name)).collect(),
        }
    }

    /// Whether a rate applies to the mirror or to one of its topics.
    pub(crate) fn limits(&self, mirror: &Str) -> bool {
        self.mirrors.get(mirror).is_some_and(|limits| {
            let has_broker_rate = self.broker_rate.is_some() && !limits.listed.is_empty();
            limits.rate.is_some() || !limits.topic_rates.is_empty() || has_broker_rate
        })
    }
}

impl MirrorLimits {
    fn of(image: &Image, mirror: &Str, broker: &BrokerSettings) -> Self {
        let config = MirrorConfig::of(image, mirror, broker);
        let mut limits = MirrorLimits {
            rate: limited(config.number("mirror.throttled.rate")),
            order: match config.text("mirror.catch.up.order").as_deref() {
                Some("large_lag_first") => CatchUpOrder::LargeLagFirst,
                Some("round_robin") => CatchUpOrder::RoundRobin,
                _ => CatchUpOrder::SmallLagFirst,
            },
            ..MirrorLimits::default()
        };
        for (topic, _) in image.members_of(mirror).filter(|(_, m)| !m.stopped) {
            let Some(configs) = image.topic_configs(topic) else {
                continue;
            };
            let rate = configs.get("mirror.topic.throttled.rate");
            if let Some(rate) = rate.and_then(|text| limited(text.trim().parse().ok()?)) {
                limits.topic_rates.insert(topic.clone(), rate);
            }
            if let Some(list) = configs.get("mirror.replication.throttled.replicas") {
                let listed = ThrottledReplicas::parse(&split_list(list), broker.broker_id);
                limits.listed.insert(topic.clone(), listed);
            }
        }
        limits
    }
}
