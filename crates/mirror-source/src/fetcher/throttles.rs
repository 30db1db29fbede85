//! The throttles of this broker's mirrors, and which of them apply to a partition. Pure.
//!
//! A fetcher waits as a whole, so partitions under different rates get different fetchers. Not
//! here: the keys (`config::throttles`) and the waiting (the fetch engine).

use std::collections::HashMap;
use std::sync::Arc;

use tarn_fetch::{CatchUpOrder, FetcherKey, Throttle};
use tarn_mirror_model::partition::MirrorPartition;
use tarn_wire::Str;
use tokio::time::Instant;

use crate::seam::{AppliedThrottle, ThrottleScope};
use crate::throttles::ThrottleSettings;

/// Topics of one mirror whose rates get fetchers of their own; further ones share those.
const RATED_TOPICS_MAX: i32 = 64;
/// Distance between the indices of fetchers under different rates.
const INDEX_STEP: i32 = 1_000;

/// Replaced as a whole when a key changes.
#[derive(Debug, Default)]
pub(super) struct Throttles {
    pub(super) settings: ThrottleSettings,
    broker: Option<Arc<Throttle>>,
    mirrors: HashMap<Str, Arc<Throttle>>,
    /// With the number of the topic's set of fetchers, from 1.
    topics: HashMap<Str, (Arc<Throttle>, i32)>,
}

impl Throttles {
    /// Under new settings. A throttle whose rate stays keeps its debt.
    pub(super) fn renewed(&self, settings: ThrottleSettings, now: Instant) -> Throttles {
        let renew = |old: Option<&Arc<Throttle>>, rate: i64| {
            let same = old.filter(|old| old.bytes_per_second() == rate);
            same.cloned().unwrap_or_else(|| Throttle::new(rate, now))
        };
        let (mut mirrors, mut topics) = (HashMap::new(), HashMap::new());
        for (name, limits) in &settings.mirrors {
            if let Some(rate) = limits.rate {
                mirrors.insert(name.clone(), renew(self.mirrors.get(name), rate));
            }
            // A topic stays on its fetchers; a new one gets those with the fewest topics.
            let mut users = [0; RATED_TOPICS_MAX as usize + 1];
            for (_, set) in limits
                .topic_rates
                .keys()
                .filter_map(|it| self.topics.get(it))
            {
                users[*set as usize] += 1;
            }
            for (topic, &rate) in &limits.topic_rates {
                let old = self.topics.get(topic);
                let emptiest = || (1..=RATED_TOPICS_MAX).min_by_key(|&set| users[set as usize]);
                let set = old.map(|it| it.1).or_else(emptiest).unwrap_or(1);
                users[set as usize] += usize::from(old.is_none());
                topics.insert(topic.clone(), (renew(old.map(|it| &it.0), rate), set));
            }
        }
        Throttles {
            broker: settings
                .broker_rate
                .map(|rate| renew(self.broker.as_ref(), rate)),
            settings,
            mirrors,
            topics,
        }
    }

    pub(super) fn order(&self, mirror: &Str) -> CatchUpOrder {
        let limits = self.settings.mirrors.get(mirror);
        limits.map(|it| it.order).unwrap_or_default()
    }

    fn of_broker(&self, partition: &MirrorPartition) -> Option<&Arc<Throttle>> {
        let throttle = self.broker.as_ref()?;
        let limits = self.settings.mirrors.get(&partition.mirror)?;
        let listed = limits.listed.get(&partition.topic)?;
        listed.contains(partition.partition).then_some(throttle)
    }

    /// All that apply.
    pub(super) fn of(
        &self,
        partition: &MirrorPartition,
    ) -> impl Iterator<Item = (ThrottleScope, &Arc<Throttle>)> {
        let of_topic = self.topics.get(&partition.topic).map(|it| &it.0);
        let all = [
            (ThrottleScope::Topic, of_topic),
            (ThrottleScope::Mirror, self.mirrors.get(&partition.mirror)),
            (ThrottleScope::Broker, self.of_broker(partition)),
        ];
        all.into_iter().filter_map(|(scope, it)| Some((scope, it?)))
    }

    /// The fetcher of a partition that would be on `plain` without any rate.
    pub(super) fn fetcher(&self, partition: &MirrorPartition, plain: FetcherKey) -> FetcherKey {
        let of_topic = self.topics.get(&partition.topic).map_or(0, |it| it.1);
        let set = 2 * of_topic + i32::from(self.of_broker(partition).is_some());
        FetcherKey {
            index: plain.index.saturating_add(set * INDEX_STEP),
            ..plain
        }
    }

    /// The lowest rate that is reached, else the lowest.
    pub(super) fn shown(
        &self,
        partition: &MirrorPartition,
        is_behind: bool,
        now: Instant,
    ) -> Option<AppliedThrottle> {
        let applied = self.of(partition).map(|(scope, throttle)| AppliedThrottle {
            scope,
            bytes_per_second: throttle.bytes_per_second(),
            holds_back: is_behind && throttle.is_reached(now),
        });
        applied.min_by_key(|it| (!it.holds_back, it.bytes_per_second))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn many_rated_topics_share_fetchers_and_a_rate_that_stays_keeps_its_throttle() {
        let partition = |number: i32| MirrorPartition {
            mirror: "m".into(),
            topic: format!("t{number}").into(),
            topic_id: tarn_wire::Uuid::ZERO,
            partition: 0,
        };
        let mut settings = ThrottleSettings::default();
        let limits = settings.mirrors.entry("m".into()).or_default();
        limits.topic_rates = (0..200).map(|n| (partition(n).topic, 5)).collect();
        let first = Throttles::default().renewed(settings.clone(), Instant::now());
        let plain = FetcherKey {
            broker: tarn_types::NodeId(1),
            index: 1,
        };
        let keys: BTreeSet<_> = (0..200)
            .map(|n| first.fetcher(&partition(n), plain))
            .collect();
        assert_eq!(keys.len(), RATED_TOPICS_MAX as usize);
        assert!(!keys.contains(&plain));
        assert_eq!(first.fetcher(&partition(200), plain), plain);
        let second = first.renewed(settings, Instant::now());
        let topic = partition(0).topic;
        assert!(Arc::ptr_eq(
            &first.topics[&topic].0,
            &second.topics[&topic].0
        ));
    }
}
