//! Sets the mode of a standby listener.

use tarn_client::Handle;
use tarn_mirror_model::standby::StandbyMode;
use tarn_wire::messages::DescribeClusterRequest;
use tarn_wire::messages::describe_cluster_response::DescribedStandbyListener;

use super::configs::{Configs, Resource, alter_configs};
use super::connection::ClusterAdmin;
use crate::brokers::Result;
use crate::error::AdminError;

async fn describe(broker: &Handle, name: &str) -> Result<Option<DescribedStandbyListener>> {
    let response = broker.call(&DescribeClusterRequest::default()).await?;
    let mut listeners = response.standby_listeners.into_iter();
    Ok(listeners.find(|listener| listener.name.eq_ignore_ascii_case(name)))
}

impl ClusterAdmin {
    /// The state of a standby listener.
    pub async fn standby_listener(&self, name: &str) -> Result<DescribedStandbyListener> {
        let found = self.retry(async || describe(&self.broker().await?, name).await);
        let unknown = || AdminError::NotFound(format!("Standby listener {name}"));
        found.await?.ok_or_else(unknown)
    }

    /// Sets the mode for all brokers, and waits until the running ones have it.
    pub async fn set_standby_mode(&self, name: &str, mode: StandbyMode) -> Result<()> {
        let config = (StandbyMode::config_of(name), Some(mode.name().to_owned()));
        let changes = Configs::from([(String::new(), [config].into())]);
        self.retry(async || alter_configs(&self.broker().await?, Resource::Broker, &changes).await)
            .await?;
        self.await_applied(async |broker| {
            let listener = describe(&broker, name).await?;
            Ok(listener.is_none_or(|listener| listener.mode == mode.name()))
        })
        .await
    }
}
