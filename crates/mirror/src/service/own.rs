//! The way in for the requests that only Tarn has (keys from 10002 on). They have one form, and the
//! error codes of April 2026. Not here: what they do; the module of its subject serves each.

use tarn_wire::{Outcome, ProtocolRevision, Request};

use super::MirrorService;
use crate::error::MirrorError;
use crate::revision::Caller;

/// A request about mirrors that KIP-1279 does not have.
pub trait OwnRequest: Request<Response: Outcome> + Send {
    /// Checks the rights of the caller before anything is looked up, then answers.
    ///
    /// # Errors
    /// Why the request is refused as a whole.
    fn serve(
        self,
        service: &MirrorService,
        caller: &Caller,
    ) -> impl Future<Output = Result<Self::Response, MirrorError>> + Send;
}

/// Serves one request; a node without a `service` has mirroring switched off. Never fails: whatever
/// goes wrong is in the answer.
pub async fn answer<R: OwnRequest>(
    service: Option<&MirrorService>,
    caller: &Caller,
    request: R,
) -> R::Response {
    let served = match service.filter(|service| service.tools.settings.enabled) {
        Some(service) => request.serve(service, caller).await,
        None => Err(MirrorError::FeatureOff),
    };
    served.unwrap_or_else(|error| {
        let code = error.code(ProtocolRevision::April2026);
        Outcome::refusal(code, error.to_string().into())
    })
}
