//! The five state requests in one shape: a group and a list of partitions, each with an operation.

use tarn_wire::{ErrorCode, Request, Str, Uuid, messages as m};

use crate::batches::{Batch, from_wire, to_wire};
use crate::planned::{planned_ms, planned_tag};
use crate::state::{Change, NO_OFFSET, Progress, State, UNKNOWN};

/// What a request asks of one share partition. Fields that its API lacks are ignored.
#[derive(Clone, Debug)]
pub struct Item {
    pub(crate) topic_id: Uuid,
    pub(crate) partition: i32,
    pub(crate) state_epoch: i32,
    pub(crate) progress: Progress,
    /// Only group coordinators send it.
    pub(crate) planned_ms: Option<i64>,
}

/// The state that a response reports. Fields that its API lacks are ignored.
#[derive(Clone, Debug)]
pub struct View {
    state_epoch: i32,
    progress: Progress,
}

pub(crate) type Answer = Result<View, ErrorCode>;

const NO_PROGRESS: Progress = Progress {
    leader_epoch: 0,
    start_offset: NO_OFFSET,
    complete: UNKNOWN,
    batches: Vec::new(),
};

/// The summary of a share partition without state.
const NO_STATE: View = View {
    state_epoch: 0,
    progress: NO_PROGRESS,
};

/// Which of the five requests it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Initialize,
    Read,
    Write,
    Delete,
    Summarize,
}

impl Operation {
    pub(crate) fn decide(
        self,
        item: Item,
        state: Option<&State>,
        now_ms: i64,
    ) -> Result<(Option<Change>, View), ErrorCode> {
        let view = |state: &State, batches: Vec<Batch>| View {
            state_epoch: state.state_epoch,
            progress: Progress {
                batches,
                ..state.progress
            },
        };
        let (epoch, given) = (item.state_epoch, item.progress);
        Ok(match (self, state) {
            (Operation::Initialize, _) => {
                let start = given.start_offset;
                let change = State::initialize(state, start, epoch, item.planned_ms, now_ms)?;
                (change, NO_STATE)
            }
            (Operation::Read | Operation::Write, None) => return Err(ErrorCode::INVALID_REQUEST),
            (Operation::Delete | Operation::Summarize, None) => (None, NO_STATE),
            (Operation::Read, Some(state)) => (
                state.read(given.leader_epoch)?,
                view(state, state.progress.batches.clone()),
            ),
            (Operation::Write, Some(state)) => (Some(state.write(epoch, given)?), NO_STATE),
            (Operation::Delete, Some(state)) => (Some(state.delete(item.planned_ms)?), NO_STATE),
            (Operation::Summarize, Some(state)) => (None, view(state, Vec::new())),
        })
    }
}

/// One of the requests that a share coordinator serves.
pub trait StateRequest: Request<Response: Send> + Send + Sync + 'static {
    /// What it does to each share partition.
    const OPERATION: Operation;
    /// The version that brokers send to each other.
    const PEER_VERSION: i16;

    /// The group id.
    fn group(&self) -> &Str;
    /// The share partitions, in order.
    fn items(&self) -> Vec<Item>;
    /// The request for these share partitions.
    fn from_items(group: Str, items: &[Item]) -> Self;
    /// The response with these results, each for a topic id and a partition.
    fn response(answers: Vec<(Uuid, i32, Answer)>) -> Self::Response;
    /// The results of a response.
    fn answers(response: Self::Response) -> Vec<(Uuid, i32, Answer)>;

    /// The response with this error for every partition.
    fn rejected(&self, code: ErrorCode) -> Self::Response {
        let items = self.items().into_iter();
        Self::response(
            items
                .map(|it| (it.topic_id, it.partition, Err(code)))
                .collect(),
        )
    }
}

/// Implements [`StateRequest`]. The two lists pair the fields of a partition in the request and in
/// the response with those of [`Item`] and [`View`].
macro_rules! state_request {
    (
        $request:ident $version:literal $operation:ident,
        $asks:ident::$topic:ident { $($asked:ident: $($item:ident).+),* } $($sends:ident)?,
        $tells:ident::$result:ident { $($told:ident: $($view:ident).+),* } $($returns:ident)?
    ) => {
        #[allow(unused_mut, unused_variables, reason = "some APIs have no fields to copy")]
        impl StateRequest for m::$request {
            const OPERATION: Operation = Operation::$operation;
            const PEER_VERSION: i16 = $version;

            fn group(&self) -> &Str {
                &self.group_id
            }

            fn items(&self) -> Vec<Item> {
                let item = |topic_id, it: &m::$asks::PartitionData| {
                    let mut item = Item {
                        topic_id,
                        partition: it.partition,
                        state_epoch: UNKNOWN,
                        progress: NO_PROGRESS,
                        planned_ms: planned_ms(&it.unknown_tagged),
                    };
                    $(item.$($item).+ = it.$asked;)*
                    $(item.progress.batches = from_wire!(it.$sends);)?
                    item
                };
                let topics = self.topics.iter();
                topics
                    .flat_map(|it| it.partitions.iter().map(move |data| item(it.topic_id, data)))
                    .collect()
            }

            fn from_items(group_id: Str, items: &[Item]) -> Self {
                let partition = |item: &Item| m::$asks::PartitionData {
                    partition: item.partition,
                    $($asked: item.$($item).+,)*
                    $($sends: to_wire!($asks, item.progress.batches),)?
                    unknown_tagged: item.planned_ms.map(planned_tag).unwrap_or_default(),
                };
                let topics = items.chunk_by(|a, b| a.topic_id == b.topic_id);
                let topics = topics.map(|items| m::$asks::$topic {
                    topic_id: items[0].topic_id,
                    partitions: items.iter().map(partition).collect(),
                    ..Default::default()
                });
                Self { group_id, topics: topics.collect(), ..Default::default() }
            }

            fn response(answers: Vec<(Uuid, i32, Answer)>) -> Self::Response {
                let partition = |(_, partition, answer): &(Uuid, i32, Answer)| match answer {
                    Ok(view) => m::$tells::PartitionResult {
                        partition: *partition,
                        $($told: view.$($view).+,)*
                        $($returns: to_wire!($tells, view.progress.batches),)?
                        ..Default::default()
                    },
                    Err(code) => m::$tells::PartitionResult {
                        partition: *partition,
                        error_code: code.0,
                        error_message: Some(Str::from_static(code.message())),
                        ..Default::default()
                    },
                };
                let results = answers.chunk_by(|a, b| a.0 == b.0).map(|it| m::$tells::$result {
                    topic_id: it[0].0,
                    partitions: it.iter().map(partition).collect(),
                    ..Default::default()
                });
                Self::Response { results: results.collect(), ..Default::default() }
            }

            fn answers(response: Self::Response) -> Vec<(Uuid, i32, Answer)> {
                let answer = |topic_id, it: &m::$tells::PartitionResult| {
                    let mut view = NO_STATE;
                    $(view.$($view).+ = it.$told;)*
                    $(view.progress.batches = from_wire!(it.$returns);)?
                    let code = ErrorCode(it.error_code);
                    (topic_id, it.partition, code.is_none().then_some(view).ok_or(code))
                };
                let topics = response.results.iter();
                topics
                    .flat_map(|it| it.partitions.iter().map(move |data| answer(it.topic_id, data)))
                    .collect()
            }
        }
    };
}

state_request! {
    InitializeShareGroupStateRequest 0 Initialize,
    initialize_share_group_state_request::InitializeStateData {
        state_epoch: state_epoch,
        start_offset: progress.start_offset
    },
    initialize_share_group_state_response::InitializeStateResult {}
}

state_request! {
    ReadShareGroupStateRequest 0 Read,
    read_share_group_state_request::ReadStateData { leader_epoch: progress.leader_epoch },
    read_share_group_state_response::ReadStateResult {
        state_epoch: state_epoch,
        start_offset: progress.start_offset
    } state_batches
}

state_request! {
    WriteShareGroupStateRequest 1 Write,
    write_share_group_state_request::WriteStateData {
        state_epoch: state_epoch,
        leader_epoch: progress.leader_epoch,
        start_offset: progress.start_offset,
        delivery_complete_count: progress.complete
    } state_batches,
    write_share_group_state_response::WriteStateResult {}
}

state_request! {
    DeleteShareGroupStateRequest 0 Delete,
    delete_share_group_state_request::DeleteStateData {},
    delete_share_group_state_response::DeleteStateResult {}
}

state_request! {
    ReadShareGroupStateSummaryRequest 1 Summarize,
    read_share_group_state_summary_request::ReadStateSummaryData {
        leader_epoch: progress.leader_epoch
    },
    read_share_group_state_summary_response::ReadStateSummaryResult {
        state_epoch: state_epoch,
        leader_epoch: progress.leader_epoch,
        start_offset: progress.start_offset,
        delivery_complete_count: progress.complete
    }
}
