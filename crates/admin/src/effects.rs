//! What an operator must know before a change: its cluster, each last copy or protection that it
//! removes, and whether a mirror will undo it.

mod effect;
mod mirror_configs;
mod mirrors;

use std::fmt;

use serde::Serialize;
use tarn_client::Handle;
use tarn_wire::messages::MetadataRequest;

pub(crate) use self::effect::listed;
pub use self::effect::{Effect, EffectKind};
pub use self::mirrors::{CopyState, Mirrors};
use crate::client::Admin;
use crate::error::AdminError;

/// A cluster that a command changes.
#[derive(Debug, Serialize)]
pub struct ClusterName {
    /// `None` if the cluster has not reported it.
    pub id: Option<String>,
    /// Its bootstrap servers.
    pub address: String,
}

impl fmt::Display for ClusterName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.id {
            Some(id) => write!(f, "{id} at {}", self.address),
            None => f.write_str(&self.address),
        }
    }
}

/// The ID of a broker's cluster.
pub async fn cluster_id(broker: &Handle) -> Result<Option<String>, AdminError> {
    let request = MetadataRequest {
        topics: Some(Vec::new()),
        ..Default::default()
    };
    Ok(broker.call(&request).await?.cluster_id.map(String::from))
}

impl Admin {
    /// The ID of the destination cluster.
    pub async fn destination_id(&self) -> Result<Option<String>, AdminError> {
        cluster_id(&self.cluster.any().await?).await
    }
}
