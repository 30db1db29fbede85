//! Settings that requests read: typed, taken from the file at the start and, where a key may change
//! at run time, from the metadata image at the start and with each image; read without a lock. Not
//! here: defaults of topic keys (`tarn_replica` reads them from the image itself) and what only a
//! start reads (`config`).

use std::sync::atomic::{AtomicI64, Ordering};

use tarn_metadata::{ConfigResource, Image, ResourceType};

use crate::config::keys::{self, Key};
use crate::config::{Config, Listener};

/// The settings. Each field is one key of the table.
#[derive(Debug)]
pub(crate) struct Live {
    /// `auto.create.topics.enable`.
    pub(crate) creates_topics: bool,
    /// `auto.create.topics.request.max`.
    pub(crate) topics_created_max: usize,
    /// `delete.topic.enable`.
    pub(crate) deletes_topics: bool,
    /// `max.request.partition.size.limit`.
    pub(crate) partitions_described_max: usize,
    /// `mirror.read.only.error.code`.
    pub(crate) read_only_error_code: i16,
    /// `request.max.elements`.
    pub(crate) elements_max: usize,
    /// `unstable.api.versions.enable`.
    pub(crate) offers_unstable: bool,
    fetch_bytes_max: AtomicI64,
    fetch_wait_ms_max: AtomicI64,
    produce_wait_ms_max: AtomicI64,
}

impl Live {
    pub(crate) fn new(config: &Config, image: &Image) -> Live {
        let count = |key: Key<i64>| usize::try_from(config.number(key)).unwrap_or(1).max(1);
        let live = Live {
            creates_topics: config.flag(keys::AUTO_CREATE_TOPICS_ENABLE),
            topics_created_max: count(keys::AUTO_CREATE_TOPICS_REQUEST_MAX),
            deletes_topics: config.flag(keys::DELETE_TOPIC_ENABLE),
            partitions_described_max: count(keys::MAX_REQUEST_PARTITION_SIZE_LIMIT),
            read_only_error_code: config.number(keys::MIRROR_READ_ONLY_ERROR_CODE) as i16,
            elements_max: count(keys::REQUEST_MAX_ELEMENTS),
            offers_unstable: config.flag(keys::UNSTABLE_API_VERSIONS_ENABLE),
            fetch_bytes_max: AtomicI64::default(),
            fetch_wait_ms_max: AtomicI64::default(),
            produce_wait_ms_max: AtomicI64::default(),
        };
        live.follow(config, image);
        live
    }

    /// Takes over what the image says now.
    pub(crate) fn follow(&self, config: &Config, image: &Image) {
        let followed = [
            (keys::FETCH_MAX_BYTES, &self.fetch_bytes_max),
            (keys::FETCH_WAIT_MAX_MS, &self.fetch_wait_ms_max),
            (keys::PRODUCE_WAIT_MAX_MS, &self.produce_wait_ms_max),
        ];
        for (key, field) in followed {
            field.store(number(config, image, key), Ordering::Relaxed);
        }
    }

    /// `fetch.max.bytes`.
    pub(crate) fn fetch_bytes_max(&self) -> i32 {
        self.fetch_bytes_max.load(Ordering::Relaxed) as i32
    }

    /// `fetch.wait.max.ms`.
    pub(crate) fn fetch_wait_ms_max(&self) -> i32 {
        self.fetch_wait_ms_max.load(Ordering::Relaxed) as i32
    }

    /// `produce.wait.max.ms`.
    pub(crate) fn produce_wait_ms_max(&self) -> i64 {
        self.produce_wait_ms_max.load(Ordering::Relaxed)
    }
}

/// Value of an integer key: set for this broker at run time, for all brokers, in the file, or its
/// default.
pub(crate) fn number(config: &Config, image: &Image, key: Key<i64>) -> i64 {
    debug_assert!(key.is_live(), "{} is not a dynamic config", key.name());
    let set = set_at_run_time(config, image, key.name());
    set.and_then(|text| key.parse(&text))
        .unwrap_or_else(|| config.number(key))
}

/// Value of a listener's own form of a key, by the same order; `None` when that is not set.
pub(crate) fn number_of_listener(
    config: &Config,
    image: &Image,
    listener: &Listener,
    key: Key<i64>,
) -> Option<i64> {
    let name = listener.key(key.name());
    let in_file = || Some(config.set.get(&name)?.value.clone());
    key.parse(&set_at_run_time(config, image, &name).or_else(in_file)?)
}

/// Value of a boolean key, by the same order.
pub(crate) fn flag(config: &Config, image: &Image, key: Key<bool>) -> bool {
    debug_assert!(key.is_live(), "{} is not a dynamic config", key.name());
    let set = set_at_run_time(config, image, key.name());
    set.map_or_else(|| config.flag(key), |it| it.eq_ignore_ascii_case("true"))
}

/// Text of a key, by the same order.
pub(crate) fn text(config: &Config, image: &Image, key: Key<&'static str>) -> Option<String> {
    debug_assert!(key.is_live(), "{} is not a dynamic config", key.name());
    set_at_run_time(config, image, key.name()).or_else(|| config.text(key).map(str::to_owned))
}

fn set_at_run_time(config: &Config, image: &Image, key: &str) -> Option<String> {
    let own = ConfigResource::new(ResourceType::BROKER, config.node_id.to_string());
    let all = ConfigResource::new(ResourceType::BROKER, "");
    let set = image.config(&own, key).or_else(|| image.config(&all, key));
    set.map(|value| value.trim().to_owned())
}
