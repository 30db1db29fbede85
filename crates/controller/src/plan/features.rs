//! Finalized features: which exist, which levels they may have, and how they change.

use tarn_metadata::{
    FORMAT_LATEST, FORMAT_OLDEST, FORMAT_VERSION, GROUP_VERSION, Image, METADATA_VERSION,
    MIRROR_VERSION, Record, SHARE_VERSION, STREAMS_VERSION, TRANSACTION_LATEST,
    TRANSACTION_VERSION, feature_records,
};
use tarn_wire::messages::BrokerRegistrationRequest;
use tarn_wire::messages::broker_registration_request::Feature;
use tarn_wire::{ErrorCode, Str};

use crate::ApiError;

/// Level of metadata.version that this broker writes: that of Kafka 4.3.
pub const METADATA_VERSION_LEVEL: i16 = 30;

/// A feature this broker knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SupportedFeature {
    /// Name.
    pub name: &'static str,
    /// Lowest level that can be finalized (0 = off is always possible where this is 0).
    pub min: i16,
    /// Highest level.
    pub max: i16,
}

/// The features this broker knows, for ApiVersions and broker registration.
pub fn supported_features() -> &'static [SupportedFeature] {
    &[
        SupportedFeature {
            name: METADATA_VERSION,
            min: METADATA_VERSION_LEVEL,
            max: METADATA_VERSION_LEVEL,
        },
        SupportedFeature {
            name: MIRROR_VERSION,
            min: 0,
            max: 1,
        },
        SupportedFeature {
            name: FORMAT_VERSION,
            min: FORMAT_OLDEST,
            max: FORMAT_LATEST,
        },
        SupportedFeature {
            name: TRANSACTION_VERSION,
            min: 0,
            max: TRANSACTION_LATEST,
        },
        SupportedFeature {
            name: GROUP_VERSION,
            min: 0,
            max: 1,
        },
        SupportedFeature {
            name: STREAMS_VERSION,
            min: 0,
            max: 1,
        },
        SupportedFeature {
            name: SHARE_VERSION,
            min: 0,
            max: 1,
        },
    ]
}

/// The features with which a broker of this release registers.
pub fn broker_features() -> Vec<Feature> {
    let feature = |feature: &SupportedFeature| Feature {
        name: Str::from_static(feature.name),
        min_supported_version: feature.min,
        max_supported_version: feature.max,
        ..Feature::default()
    };
    supported_features().iter().map(feature).collect()
}

/// Rejects a broker that does not support a finalized level (35). A feature that it does not list
/// is supported at level 0 only.
pub(crate) fn check_features(
    image: &Image,
    request: &BrokerRegistrationRequest,
) -> Result<(), ApiError> {
    for name in supported_features().iter().map(|feature| feature.name) {
        let listed = request.features.iter().find(|f| f.name == name);
        let (min, max) = listed.map_or((0, 0), |f| {
            (f.min_supported_version, f.max_supported_version)
        });
        let level = image.feature(name);
        if level > 0 && !(min..=max).contains(&level) {
            let message = format!(
                "broker {} supports {name} {min} to {max}, but the cluster has level {level}",
                request.broker_id
            );
            return Err(ApiError::new(ErrorCode::UNSUPPORTED_VERSION, message));
        }
    }
    Ok(())
}

/// The records that give a feature a level; none if it has it already. `may_lower` says whether the
/// caller asked for a downgrade.
///
/// Rejects (95) an unknown feature or level, a level that a registered broker does not support, a
/// lower level without `may_lower`, any older format, and mirror.version 0 while mirrors exist.
pub fn plan_feature(
    image: &Image,
    name: &str,
    level: i16,
    may_lower: bool,
) -> Result<Vec<Record>, ApiError> {
    let refuse = |message: String| Err(ApiError::new(ErrorCode::INVALID_UPDATE_VERSION, message));
    let Some(feature) = supported_features()
        .iter()
        .find(|feature| feature.name == name)
    else {
        return refuse(format!("unknown feature {name}"));
    };
    if level < feature.min || level > feature.max {
        return refuse(format!(
            "feature {name} cannot have level {level}: levels {} to {} are supported",
            feature.min, feature.max
        ));
    }
    let present = image.feature(name);
    if level == present {
        return Ok(Vec::new());
    }
    if name == FORMAT_VERSION && level < present {
        return refuse(format!(
            "{name} can only be raised: stored data is not converted to an older format"
        ));
    }
    if level < present && !may_lower {
        return refuse(format!(
            "feature {name} is at level {present}; lowering it to {level} requires a downgrade \
             request"
        ));
    }
    if name == MIRROR_VERSION
        && level == 0
        && let Some((mirror, _)) = image.mirrors().next()
    {
        return refuse(format!(
            "mirror.version cannot be 0 while mirror {mirror} exists: delete all mirrors first"
        ));
    }
    // Fenced brokers count: they return with the release that they registered with.
    for broker in image.brokers().values() {
        let listed = broker.features.iter().find(|f| f.name == name);
        if !listed.map_or(0..=0, |f| f.min..=f.max).contains(&level) {
            return refuse(format!(
                "broker {} does not support {name} {level}: upgrade it, or unregister it if it \
                 is permanently gone",
                broker.id
            ));
        }
    }
    Ok(feature_records(name, level))
}
