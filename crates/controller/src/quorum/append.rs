//! AppendMetadata (10001): what a node decided goes to the leader, which writes it if its log ends
//! where the node has seen it end.
//!
//! Owns the request on both sides and the leader's part, which is one more decision.

use bytes::Bytes;
use tarn_metadata::{Image, Record};
use tarn_types::NodeId;
use tarn_wire::messages::{AppendMetadataRequest, AppendMetadataResponse, NoOpRecord};
use tarn_wire::{ErrorCode, Uuid};
use tokio::sync::oneshot;

use crate::event_loop::{Command, Decision};
use crate::journal::decode_records;
use crate::quorum::wire_form;
use crate::{ApiError, Controller, ControllerError, Ctx, Settings};

/// A node that was refused so often gets a turn.
const REFUSALS_MAX: u32 = 3;

/// Records for the leader's log.
#[derive(Debug)]
pub(crate) struct AppendAsk {
    /// Stands in the log behind the records.
    pub(crate) id: Uuid,
    /// Where the log has to end.
    pub(crate) base_offset: i64,
    /// How often the decisions in it came too late.
    pub(crate) refusals: u32,
    /// How many records there are; none: only whether the log ends there is asked.
    pub(crate) count: usize,
    /// They, as one batch.
    pub(crate) batch: Bytes,
}

/// What the leader answers.
#[derive(Clone, Debug)]
pub(crate) enum AppendAnswer {
    /// The log ended there; the records are committed.
    Taken,
    /// The log ends elsewhere.
    EndsAt(i64),
    /// They cannot be written.
    Refused(ControllerError),
    /// No answer, or none of a leader: they may be written.
    Lost,
}

/// The request as this node sends it.
pub(super) fn request(settings: &Settings, ask: &AppendAsk) -> AppendMetadataRequest {
    AppendMetadataRequest {
        cluster_id: settings.cluster_id.clone(),
        node_id: settings.node_id,
        append_id: ask.id,
        base_offset: ask.base_offset,
        refusals: i32::try_from(ask.refusals).unwrap_or(i32::MAX),
        records: ask.batch.clone(),
        ..Default::default()
    }
}

/// What the answer means.
pub(super) fn reply(response: &AppendMetadataResponse) -> AppendAnswer {
    match ErrorCode(response.error_code) {
        ErrorCode::NONE => AppendAnswer::Taken,
        ErrorCode::INVALID_UPDATE_VERSION => AppendAnswer::EndsAt(response.log_end_offset),
        ErrorCode::NOT_CONTROLLER => AppendAnswer::Lost,
        code => {
            let text = response.error_message.as_deref();
            AppendAnswer::Refused(ControllerError::Refused {
                code,
                reason: text.unwrap_or(code.message()).into(),
            })
        }
    }
}

/// The leader's part.
struct Append {
    from: NodeId,
    base_offset: i64,
    refusals: u32,
    records: Vec<Record>,
    /// Where the log ended instead.
    ends_at: Option<i64>,
    reply: oneshot::Sender<Result<(), Refusal>>,
}

enum Refusal {
    EndsAt(i64),
    Error(ControllerError),
}

impl Decision for Append {
    fn name(&self) -> &'static str {
        "append metadata"
    }

    fn decide(&mut self, _: &Image, ctx: &mut Ctx) -> Vec<Record> {
        if ctx.next_offset == self.base_offset {
            return std::mem::take(&mut self.records);
        }
        self.ends_at = Some(ctx.next_offset);
        Vec::new()
    }

    fn finish(self: Box<Self>, committed: Result<(), ControllerError>) {
        let outcome = match (committed, self.ends_at) {
            (Err(error), _) => Err(Refusal::Error(error)),
            (Ok(()), Some(end)) => Err(Refusal::EndsAt(end)),
            (Ok(()), None) => Ok(()),
        };
        drop(self.reply.send(outcome));
    }

    fn only_here(&self) -> bool {
        true
    }

    fn sender(&self) -> Option<NodeId> {
        Some(self.from)
    }

    fn needs_turn(&self) -> bool {
        self.ends_at.is_some() && self.refusals >= REFUSALS_MAX
    }
}

impl Controller {
    /// AppendMetadata (10001).
    pub async fn append_metadata(&self, request: AppendMetadataRequest) -> AppendMetadataResponse {
        let refused = |error: ApiError, end: i64| AppendMetadataResponse {
            error_code: error.code.0,
            error_message: error.text(),
            log_end_offset: end,
            ..AppendMetadataResponse::default()
        };
        let (reply, answer) = oneshot::channel();
        let append = match asked(&self.settings, self.expects_others(), &request, reply) {
            Ok(append) => append,
            Err(error) => return refused(error, -1),
        };
        // Whoever halts or stops may have written it.
        let lost = ApiError::new(ErrorCode::NOT_CONTROLLER, "the controller is shutting down");
        if self.send(Command::Decide(Box::new(append))).is_err() {
            return refused(lost, -1);
        }
        match answer.await {
            Ok(Ok(())) => AppendMetadataResponse::default(),
            Ok(Err(Refusal::EndsAt(end))) => {
                let message = "the metadata log has advanced";
                refused(
                    ApiError::new(ErrorCode::INVALID_UPDATE_VERSION, message),
                    end,
                )
            }
            Ok(Err(Refusal::Error(ControllerError::Halted(_)))) | Err(_) => refused(lost, -1),
            Ok(Err(Refusal::Error(error))) => refused(error.into(), -1),
        }
    }
}

fn asked(
    settings: &Settings,
    expects_others: bool,
    request: &AppendMetadataRequest,
    reply: oneshot::Sender<Result<(), Refusal>>,
) -> Result<Append, ApiError> {
    let refuse = |code: ErrorCode| ApiError::new(code, code.message());
    let cluster_id = Some(&request.cluster_id);
    let from = wire_form::check_member(
        settings,
        expects_others,
        NodeId(request.node_id),
        cluster_id,
    );
    let from = from.map_err(refuse)?;
    let mut records = match request.records.is_empty() {
        true => Vec::new(),
        false => decode_records(&request.records)
            .map_err(|error| ApiError::new(ErrorCode::INVALID_REQUEST, error.to_string()))?,
    };
    if !records.is_empty() {
        let mark = NoOpRecord {
            append_id: request.append_id,
            ..NoOpRecord::default()
        };
        records.push(mark.into());
    }
    Ok(Append {
        from,
        base_offset: request.base_offset,
        refusals: u32::try_from(request.refusals).unwrap_or(0),
        records,
        ends_at: None,
        reply,
    })
}
