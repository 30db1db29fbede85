//! The details of `features` that name the requests which the source offers and Tarn lacks.
//!
//! They never warn: every Kafka offers some, and only its metrics show whether they are in use.

use tarn_client::Versions;
use tarn_wire::ApiKey;

use super::facts::Facts;
use super::local::LocalNode;
use super::report::Item::Features;
use super::report::Report;

/// Higher keys are private APIs of vendors.
const PUBLIC_KEY_MAX: i16 = 999;
/// The last key that means the same in Kafka and in Tarn.
const SHARED_KEY_MAX: ApiKey = ApiKey::DELETE_SHARE_GROUP_OFFSETS;

pub(super) fn check(facts: &Facts, report: &mut Report) {
    let (Some(source), Some(node)) = (facts.survey.api_versions.last(), &facts.node) else {
        return;
    };
    let keys = (0..=PUBLIC_KEY_MAX).map(ApiKey);
    let missing = Vec::from_iter(keys.filter_map(|key| missing_part(key, source, &**node)));
    if !missing.is_empty() {
        let text = format!(
            "The source offers requests that Tarn lacks; its RequestsPerSec metrics show whether \
             they are used: {}",
            missing.join(", ")
        );
        report.add(Features.note(), &[], text);
    }
    if source.uses_zookeeper() {
        let text = "Offsets in ZooKeeper are not mirrored, and Tarn rejects the OffsetCommit v0 \
                    and OffsetFetch v0 that use them";
        report.add(Features.note(), &[], text);
    }
}

/// Names the API, or the versions of it, that applications would lose.
fn missing_part(key: ApiKey, source: &Versions, node: &dyn LocalNode) -> Option<String> {
    let offered = source.range(key)?;
    if key > SHARED_KEY_MAX {
        return (!source.has_prototype_mirror_apis()).then(|| format!("API key {}", key.0));
    }
    // The other APIs are between brokers and controllers.
    let api = key.api().filter(|api| api.listeners.broker)?;
    if !node.serves(key) {
        return Some(api.name.to_owned());
    }
    let served = api.codec();
    if offered.min < served.min {
        return Some(format!("{} below v{}", api.name, served.min));
    }
    (offered.max > served.max).then(|| format!("{} above v{}", api.name, served.max))
}
