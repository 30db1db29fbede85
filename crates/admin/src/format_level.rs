//! Reads the format level of a Tarn cluster.

use tarn_metadata::FORMAT_VERSION;
use tarn_wire::Str;
use tarn_wire::messages::ApiVersionsRequest;

use crate::brokers::Result;
use crate::client::Admin;

/// Tarn's finalized `tarn.format.version`.
pub async fn format_level(admin: &Admin) -> Result<i16> {
    let request = ApiVersionsRequest {
        client_software_name: Str::from_static("tarn"),
        client_software_version: Str::from_static(env!("CARGO_PKG_VERSION")),
        ..Default::default()
    };
    let features = admin.call(&request).await?.finalized_features;
    let format = features
        .iter()
        .find(|feature| feature.name == FORMAT_VERSION);
    Ok(format.map_or(0, |feature| feature.max_version_level))
}
