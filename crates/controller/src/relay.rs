//! Carries messages between brokers that cannot reach each other (RelayMessages).
//!
//! Every live broker reaches the active controller, or it would be fenced. So the controller keeps
//! a mailbox for each broker, which that broker polls. The controller opens no connection and needs
//! no credentials for a broker listener. A message is delivered at most once.

pub(crate) mod mailboxes;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tarn_client::{ClientError, Handle, HostPort};
use tarn_types::NodeId;
use tarn_wire::messages::relay_messages_request::OutgoingMessage;
use tarn_wire::messages::relay_messages_response::IncomingMessage;
use tarn_wire::messages::{RelayMessagesRequest, RelayMessagesResponse};
use tarn_wire::{ErrorCode, Message};
use tokio::sync::Mutex;

use crate::contact::Active;
use crate::quorum::active;
use crate::{ApiError, Controller};

/// How long a poll waits at the controller.
const POLL_WAIT_MS: i32 = 3_000;
/// How long the controller has to respond to any request.
const RESPONSE_LIMIT: Duration = Duration::from_secs(5);

/// Why messages were not exchanged with the controller.
#[derive(Debug, thiserror::Error)]
pub enum RelayError {
    /// There is no active controller, or it has just changed.
    #[error("no contact with an active controller")]
    NoController,
    /// The connection to it failed.
    #[error(transparent)]
    Connection(#[from] ClientError),
    /// It returned an error.
    #[error("{0}")]
    Rejected(Arc<str>),
}

/// A connection, and the address that it leads to.
type Slot = Mutex<Option<(HostPort, Handle)>>;

/// A broker's side of the relay.
pub struct RelayClient {
    controller: Controller,
    sending: Slot,
    /// A poll holds up its connection.
    polling: Slot,
}

impl RelayClient {
    /// Connects on first use.
    pub fn new(controller: Controller) -> RelayClient {
        RelayClient {
            controller,
            sending: Slot::default(),
            polling: Slot::default(),
        }
    }

    /// Puts a message into the mailbox of `recipient`.
    pub async fn send(&self, recipient: NodeId, payload: Bytes) -> Result<(), RelayError> {
        let message = OutgoingMessage {
            recipient: recipient.0,
            payload,
            ..Default::default()
        };
        self.exchange(&self.sending, vec![message], 0)
            .await
            .map(drop)
    }

    /// Waits for messages to this broker, and returns none after a few seconds.
    pub async fn poll(&self) -> Result<Vec<IncomingMessage>, RelayError> {
        self.exchange(&self.polling, Vec::new(), POLL_WAIT_MS).await
    }

    async fn exchange(
        &self,
        slot: &Slot,
        messages: Vec<OutgoingMessage>,
        max_wait_ms: i32,
    ) -> Result<Vec<IncomingMessage>, RelayError> {
        let settings = &self.controller.settings;
        let request = RelayMessagesRequest {
            cluster_id: settings.cluster_id.clone(),
            broker_id: settings.node_id,
            messages,
            max_wait_ms,
            ..Default::default()
        };
        let mut changes = self.controller.shared.active.subscribe();
        let active = changes.borrow_and_update().clone();
        let response = tokio::select! {
            biased;
            response = self.call(slot, active, request) => Some(response?),
            _ = changes.changed() => None,
        };
        let Some(response) = response else {
            // An abandoned poll would take messages that nobody reads.
            *slot.lock().await = None;
            return Err(RelayError::NoController);
        };
        let code = ErrorCode(response.error_code);
        if !code.is_none() {
            let message = response.error_message.as_deref().unwrap_or(code.message());
            return Err(RelayError::Rejected(message.into()));
        }
        Ok(response.messages)
    }

    async fn call(
        &self,
        slot: &Slot,
        active: Active,
        request: RelayMessagesRequest,
    ) -> Result<RelayMessagesResponse, RelayError> {
        let (node, address) = match active {
            Active::Local => return Ok(self.controller.relay_messages(request).await),
            Active::Missing { .. } => return Err(RelayError::NoController),
            Active::Remote(node, address) => (node, address),
        };
        let mut slot = slot.lock().await;
        let handle = match &*slot {
            Some((known, handle)) if *known == address && !handle.is_closed() => handle.clone(),
            _ => {
                let settings = &self.controller.settings;
                let connection = active::connect(settings, node, address.clone()).await?;
                let handle = Handle::new(connection, None);
                *slot = Some((address, handle.clone()));
                handle
            }
        };
        drop(slot);
        let versions = RelayMessagesRequest::VERSIONS;
        Ok(handle.call_for(&request, versions, RESPONSE_LIMIT).await?)
    }
}

impl Controller {
    /// RelayMessages (10040).
    pub async fn relay_messages(&self, request: RelayMessagesRequest) -> RelayMessagesResponse {
        let mut response = RelayMessagesResponse::default();
        let broker = NodeId(request.broker_id);
        let wait_ms = request.max_wait_ms.clamp(0, POLL_WAIT_MS);
        if let Err(error) = self.accept_messages(request) {
            response.error_code = error.code.0;
            response.error_message = error.text();
        } else if wait_ms > 0 {
            let wait = Duration::from_millis(wait_ms.unsigned_abs().into());
            response.messages = self.shared.mailboxes.collect(broker, wait).await;
        }
        response
    }

    fn accept_messages(&self, request: RelayMessagesRequest) -> Result<(), ApiError> {
        let rejected = |code: ErrorCode| ApiError::new(code, code.message());
        let sender = NodeId(request.broker_id);
        if request.cluster_id != self.settings.cluster_id {
            return Err(rejected(ErrorCode::INCONSISTENT_CLUSTER_ID));
        }
        if !self.expects_others() {
            return Err(rejected(ErrorCode::CLUSTER_AUTHORIZATION_FAILED));
        }
        let image = self.image();
        let recipients = request
            .messages
            .iter()
            .map(|message| NodeId(message.recipient));
        if recipients
            .chain([sender])
            .any(|id| image.broker(id).is_none())
        {
            return Err(rejected(ErrorCode::BROKER_ID_NOT_REGISTERED));
        }
        for message in request.messages {
            let recipient = NodeId(message.recipient);
            self.shared
                .mailboxes
                .put(sender, recipient, message.payload)?;
        }
        Ok(())
    }
}
