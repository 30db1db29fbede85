//! Which version of which request both sides speak.

use std::collections::BTreeMap;

use tarn_wire::messages::ApiVersionsResponse;
use tarn_wire::{ApiKey, Request, VersionRange};

use crate::{ClientError, Peer, Result};

/// What a broker announced in ApiVersions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Versions {
    ranges: BTreeMap<i16, (i16, i16)>,
    finalized: BTreeMap<String, i16>,
    /// Whether it is a Tarn broker that reports its contact with the controller.
    pub(crate) reports_contact: bool,
}

impl Versions {
    /// Keeps the ranges of an answer; impossible ones are left out.
    pub(crate) fn from_response(response: &ApiVersionsResponse) -> Self {
        let ranges = response
            .api_keys
            .iter()
            .filter(|k| k.min_version >= 0 && k.max_version >= k.min_version)
            .map(|k| (k.api_key, (k.min_version, k.max_version)))
            .collect();
        let finalized = response.finalized_features.iter();
        let finalized = finalized.map(|it| (it.name.to_string(), it.max_version_level));
        Versions {
            ranges,
            finalized: finalized.collect(),
            reports_contact: response.controller_contact != 0,
        }
    }

    /// The range announced for a key, `None` = the broker has no such request.
    pub fn range(&self, key: ApiKey) -> Option<VersionRange> {
        self.ranges
            .get(&key.0)
            .map(|&(min, max)| VersionRange { min, max })
    }

    /// The finalized level of a feature when the connection was opened; 0 if it had none.
    pub fn finalized_level(&self, feature: &str) -> i16 {
        self.finalized.get(feature).copied().unwrap_or(0)
    }

    /// Whether the keys from 94 on are the mirror APIs as Tarn and the KIP-1279 prototype number
    /// them. Apache Kafka assigns these keys consecutively, to other requests. The prototype's
    /// numbering is recognized by its gaps.
    pub fn has_prototype_mirror_apis(&self) -> bool {
        let has = |key: i16| self.ranges.contains_key(&key);
        let is_renumbered = has(97) || has(107) || (has(105) && has(106));
        !is_renumbered
            && [95, 96, 98, 99]
                .iter()
                .all(|key| self.ranges.get(key) == Some(&(0, 0)))
    }

    /// Whether the broker is Tarn and serves this private API. The key alone proves nothing: any
    /// vendor may use keys from 10000 on.
    pub fn has_tarn_api(&self, key: ApiKey) -> bool {
        self.has_prototype_mirror_apis()
            && self.range(ApiKey::DESCRIBE_MIRROR_GROUPS).is_some()
            && self.range(key).is_some()
    }

    /// Whether the broker knows mirrors as a resource of ACLs, even if it does not mirror.
    pub fn has_mirror_acls(&self) -> bool {
        self.reports_contact || self.has_tarn_api(ApiKey::DESCRIBE_MIRROR_GROUPS)
    }

    /// Whether the broker gets its metadata from a ZooKeeper-based controller.
    pub fn uses_zookeeper(&self) -> bool {
        const UPDATE_METADATA: i16 = 6;
        self.ranges.contains_key(&UPDATE_METADATA)
    }

    /// True when nothing was announced, as of something that only resembles a Kafka.
    pub fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    /// The highest version of `R` within `wanted` that the broker announced.
    pub fn common<R: Request>(&self, wanted: VersionRange) -> Option<i16> {
        self.range(R::KEY)?.highest_common(wanted)
    }

    /// As [`Versions::common`], with an error that names both sides.
    ///
    /// # Errors
    /// [`ClientError::Unsupported`].
    pub fn require<R: Request>(&self, peer: &Peer, wanted: VersionRange) -> Result<i16> {
        self.common::<R>(wanted)
            .ok_or_else(|| ClientError::Unsupported {
                peer: peer.clone(),
                api: R::NAME.strip_suffix("Request").unwrap_or(R::NAME),
                wanted: format!("version {} to {}", wanted.min, wanted.max),
                offered: match self.range(R::KEY) {
                    Some(range) => format!("version {} to {}", range.min, range.max),
                    None => "none".to_string(),
                },
            })
    }
}
