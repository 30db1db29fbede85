//! Sends the requests that only Tarn supports.

use tarn_client::Handle;
use tarn_types::NodeId;
use tarn_wire::{Outcome, Request};

use super::{Admin, call_on};
use crate::error::AdminError;
use crate::error_codes;

/// Sends a request that only Tarn supports. A top-level error code is an error.
pub(crate) async fn call_own_on<R>(handle: &Handle, request: &R) -> Result<R::Response, AdminError>
where
    R: Request<Response: Outcome>,
{
    error_codes::accepted(call_on(handle, request).await?)
}

impl Admin {
    /// Sends a request that only Tarn has to any broker. A top-level error code is an error.
    pub async fn call_own<R>(&self, request: &R) -> Result<R::Response, AdminError>
    where
        R: Request<Response: Outcome>,
    {
        let handle = self.cluster.any().await?;
        call_own_on(&handle, request).await
    }

    /// As [`Admin::call_own`], to this broker.
    pub async fn call_own_at<R>(
        &self,
        broker: NodeId,
        request: &R,
    ) -> Result<R::Response, AdminError>
    where
        R: Request<Response: Outcome>,
    {
        let handle = self.cluster.broker(broker).await;
        let handle = handle.map_err(|e| AdminError::BrokerUnreachable(broker, e.into()))?;
        call_own_on(&handle, request).await
    }

    /// As [`Admin::call_own`], for a request that only the mirror's coordinator serves. Any other
    /// broker responds with its ID, which `coordinator_id` finds in the response.
    pub(crate) async fn call_coordinator<R>(
        &self,
        request: &R,
        coordinator_id: fn(&R::Response) -> i32,
    ) -> Result<R::Response, AdminError>
    where
        R: Request<Response: Outcome>,
    {
        let mut response = self.call_own(request).await?;
        if let Some(coordinator) = NodeId(coordinator_id(&response)).known() {
            self.brokers().await?;
            response = self.call_own_at(coordinator, request).await?;
        }
        if NodeId(coordinator_id(&response)).is_known() {
            return Err(AdminError::Retriable(
                "The mirror's coordinator is moving".into(),
            ));
        }
        Ok(response)
    }
}
