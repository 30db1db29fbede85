//! Checks that the tools support the brokers of a cluster.
//!
//! The handshake of any one broker has the finalized format level. It needs no permission and no
//! quorum, and no broker of an earlier release can be part of a cluster at that level.

use tarn_client::{FeatureLevels, Handle};
use tarn_metadata::FORMAT_VERSION;

use crate::error::AdminError;

/// The earliest release that the tools support, and its format level.
const RELEASE_MIN: &str = "0.5.0";
const FORMAT_LEVEL_MIN: i16 = 7;

/// Fails if the cluster of a broker that has mirror APIs is too old for the tools.
pub(crate) fn check_release(broker: &Handle) -> Result<(), AdminError> {
    check_format(broker.versions().feature(FORMAT_VERSION))
}

fn check_format(levels: FeatureLevels) -> Result<(), AdminError> {
    if levels.finalized >= FORMAT_LEVEL_MIN {
        return Ok(());
    }
    Err(AdminError::Precondition(
        if levels.supported >= FORMAT_LEVEL_MIN {
            format!(
                "The cluster has format level {}, and this tool needs level {FORMAT_LEVEL_MIN}. When \
             every node runs Tarn {RELEASE_MIN} or later, run tarn features upgrade. Until then, \
             use the tool of the brokers' release",
                levels.finalized
            )
        } else {
            format!(
                "This tool needs brokers of Tarn {RELEASE_MIN} or later, but the cluster runs an \
             earlier release or the KIP-1279 prototype. Upgrade the brokers first, or use the \
             tool that came with them"
            )
        },
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_cluster_is_rejected_with_its_remedy() {
        for (supported, finalized, remedy) in [
            (7, 7, None),
            (8, 8, None),
            (7, 6, Some("run tarn features upgrade")),
            (7, 0, Some("run tarn features upgrade")),
            (6, 6, Some("Upgrade the brokers first")),
            (0, 0, Some("Upgrade the brokers first")),
        ] {
            let levels = FeatureLevels {
                supported,
                finalized,
            };
            match (check_format(levels), remedy) {
                (Ok(()), None) => {}
                (Err(error), Some(remedy)) if error.to_string().contains(remedy) => {}
                (outcome, _) => panic!("{levels:?}: {outcome:?}"),
            }
        }
    }
}
