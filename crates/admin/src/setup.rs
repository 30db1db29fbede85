//! Proposes a mirror: `inspect` reads both clusters, `file` chooses the configs, and `needs` lists
//! what must be prepared. Nothing is changed, and what cannot be read is reported as unknown.

mod facts;
mod file;
mod inspect;
mod needs;
mod permissions;
mod references;

use std::time::Duration;

use serde::Serialize;
use tarn_mirror_model::config::applications::OFFSET_GAP;
use tarn_mirror_model::config::{self, BOOTSTRAP_SERVERS, MirrorConfig};

use self::facts::Facts;
pub use self::facts::{SetupRequest, Unknown};
pub use self::file::USUAL_OFFSET_GAP;
pub use self::needs::{DiskSpace, Grant};
pub use self::permissions::{MIRROR_PERMISSIONS, Permission};
use crate::apply::check_mirror_name;
use crate::client::Admin;
use crate::error::AdminError;
use crate::units::{check_unit, without_units};

/// What a setup has found on both clusters.
pub struct Inspection(Facts);

/// A file for `tarn mirror apply`, and what its mirror needs.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Setup {
    /// The content of the file.
    #[serde(skip)]
    pub yaml: String,
    /// The source topics that the file selects now.
    pub topics: Vec<String>,
    /// The space that they need.
    pub disk: DiskSpace,
    /// What the mirror's principal lacks at the source.
    pub missing_permissions: Vec<Grant>,
    /// The source's SCRAM users that the destination lacks; `None` if that is unknown.
    pub missing_users: Option<Vec<String>>,
    /// Principals in the source's ACLs that have no SCRAM credentials on either cluster.
    pub other_users: Vec<String>,
    /// Further things to prepare.
    pub warnings: Vec<String>,
    /// What could not be inspected.
    pub unknown: Vec<Unknown>,
}

/// Fails where `apply` would reject the file.
fn validate(request: &SetupRequest) -> Result<(), String> {
    check_mirror_name(&request.mirror)?;
    for (key, value) in &request.configs {
        check_unit(key, value)?;
    }
    let given = MirrorConfig::new(without_units(&request.configs));
    let source = (BOOTSTRAP_SERVERS, request.source.as_str());
    config::validate_all(given.iter().chain([source])).map_err(|error| error.to_string())?;
    if request.offset_gap.is_some() && given.is_set(OFFSET_GAP) {
        return Err(format!(
            "--config-file sets {OFFSET_GAP}, so leave out --offset-gap"
        ));
    }
    match given.get(BOOTSTRAP_SERVERS) {
        Some(other) if other.trim() != request.source => Err(format!(
            "--config-file has {BOOTSTRAP_SERVERS}={other}, which differs from --source"
        )),
        _ => Ok(()),
    }
}

impl Admin {
    /// Inspects the source with the mirror's credentials. `limit` applies to each request.
    pub async fn inspect_for_setup(
        &self,
        request: &SetupRequest,
        limit: Duration,
    ) -> Result<Inspection, AdminError> {
        validate(request).map_err(AdminError::InvalidArgument)?;
        Ok(Inspection(inspect::inspect(self, request, limit).await?))
    }
}

impl Inspection {
    /// Whether the request, its configs or a recognized application decide the offset gap.
    pub fn knows_offset_gap(&self, request: &SetupRequest) -> bool {
        file::knows_offset_gap(request, &self.0)
    }

    /// The file for the request, and what its mirror needs.
    pub fn propose(self, request: &SetupRequest) -> Setup {
        let facts = self.0;
        Setup {
            yaml: file::yaml(request, &facts),
            topics: facts.selected().map(|(name, _)| name.clone()).collect(),
            disk: needs::disk_space(&facts),
            missing_permissions: needs::grants(request, &facts),
            missing_users: needs::missing_users(request, &facts),
            other_users: needs::other_users(request, &facts),
            warnings: needs::warnings(request, &facts),
            unknown: facts.unknown,
        }
    }
}

#[cfg(test)]
mod tests;
