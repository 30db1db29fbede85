//! Checks that the tools support the brokers of a cluster.
//!
//! The handshake of any one broker has the finalized format level. It needs no permission and no
//! quorum, and no broker of an earlier release can be part of a cluster at that level.

use tarn_client::Handle;
use tarn_metadata::FORMAT_VERSION;

use crate::error::AdminError;

/// The earliest release that the tools support, and its format level.
const RELEASE_MIN: &str = "0.5.0";
const FORMAT_LEVEL_MIN: i16 = 7;

/// Fails if the cluster of a broker that has mirror APIs is too old for the tools.
pub(crate) fn check_release(broker: &Handle) -> Result<(), AdminError> {
    check_format(broker.versions().finalized_level(FORMAT_VERSION))
}

fn check_format(level: i16) -> Result<(), AdminError> {
    if level >= FORMAT_LEVEL_MIN {
        return Ok(());
    }
    Err(AdminError::Precondition(format!(
        "This tool needs Tarn {RELEASE_MIN} or later with format level {FORMAT_LEVEL_MIN}, but the \
         cluster has level {level}. When every node runs {RELEASE_MIN} or later, run tarn features \
         upgrade. Until then, use the tool that came with the brokers"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_cluster_is_rejected_with_its_level_and_the_remedy() {
        for level in [0, 6] {
            let error = check_format(level).unwrap_err().to_string();
            assert!(error.contains(&format!("has level {level}.")), "{error}");
            assert!(error.contains("run tarn features upgrade"), "{error}");
        }
        assert!(check_format(7).is_ok() && check_format(8).is_ok());
    }
}
