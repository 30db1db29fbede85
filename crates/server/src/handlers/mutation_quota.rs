//! Applies `controller_mutation_rate` (KIP-599) to the requests that create or delete partitions.

use std::collections::HashMap;

use tarn_wire::messages::create_partitions_response::CreatePartitionsTopicResult;
use tarn_wire::messages::create_topics_response::CreatableTopicResult;
use tarn_wire::messages::delete_topics_response::DeletableTopicResult;
use tarn_wire::messages::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreateTopicsRequest, CreateTopicsResponse,
    DeleteTopicsRequest, DeleteTopicsResponse,
};
use tarn_wire::{ErrorCode, Str};
use tokio::time::Instant;

use crate::config::keys;
use crate::dispatch::Call;
use crate::node::Node;
use crate::quotas::Account;

/// The first versions that know THROTTLING_QUOTA_EXCEEDED. Older ones are only throttled.
const CREATE_TOPICS_REJECTS_FROM: i16 = 6;
const CREATE_PARTITIONS_REJECTS_FROM: i16 = 3;
const DELETE_TOPICS_REJECTS_FROM: i16 = 5;

const EXCEEDED: i16 = ErrorCode::THROTTLING_QUOTA_EXCEEDED.0;
const MESSAGE: &str = "controller_mutation_rate is exceeded; retry after the throttle time";

/// The mutation quota during one request.
struct Budget<'a> {
    account: &'a Account,
    available: f64,
    rejects: bool,
    /// The partitions of each admitted topic.
    costs: HashMap<Str, u64>,
}

impl<'a> Budget<'a> {
    /// `None` if the client has no such quota.
    fn of(call: &'a Call, rejects_from: i16) -> Option<Budget<'a>> {
        let account = call.account.as_deref()?;
        Some(Budget {
            account,
            available: account.mutations_available(Instant::now())?,
            rejects: call.version >= rejects_from,
            costs: HashMap::new(),
        })
    }

    /// A topic is admitted unless the client is in debt, so that one of any size can be created.
    fn admit(&mut self, topic: &Str, partitions: i64) -> bool {
        if partitions <= 0 {
            return true;
        }
        if self.rejects && self.available < 0.0 {
            return false;
        }
        self.available -= partitions as f64;
        self.costs.insert(topic.clone(), partitions.unsigned_abs());
        true
    }

    /// Charges the topics that were changed.
    fn settle<'n>(self, changed: impl Iterator<Item = &'n Str>, has_rejected: bool) {
        let partitions = changed.filter_map(|topic| self.costs.get(topic)).sum();
        let throttles = has_rejected || !self.rejects;
        self.account.mutated(partitions, throttles, Instant::now());
    }
}

pub(super) async fn create_topics(
    node: &Node,
    call: &Call,
    mut request: CreateTopicsRequest,
) -> CreateTopicsResponse {
    let budget = Budget::of(call, CREATE_TOPICS_REJECTS_FROM);
    let Some(mut budget) = budget.filter(|_| !request.validate_only) else {
        return node.controller.create_topics(request).await;
    };
    let (image, default) = (node.image(), node.config.number(keys::NUM_PARTITIONS));
    let rejected = Vec::from_iter(request.topics.extract_if(.., |topic| {
        let partitions = match (topic.assignments.len(), topic.num_partitions) {
            (0, -1) => default,
            (0, count) => count.into(),
            (assigned, _) => assigned as i64,
        };
        image.topic(&topic.name).is_none() && !budget.admit(&topic.name, partitions)
    }));
    let mut response = node.controller.create_topics(request).await;
    let created = response.topics.iter().filter(|it| it.error_code == 0);
    budget.settle(created.map(|it| &it.name), !rejected.is_empty());
    let results = rejected.into_iter().map(|topic| CreatableTopicResult {
        name: topic.name,
        error_code: EXCEEDED,
        error_message: Some(Str::from_static(MESSAGE)),
        ..Default::default()
    });
    response.topics.extend(results);
    response
}

pub(super) async fn create_partitions(
    node: &Node,
    call: &Call,
    mut request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let budget = Budget::of(call, CREATE_PARTITIONS_REJECTS_FROM);
    let Some(mut budget) = budget.filter(|_| !request.validate_only) else {
        return node.controller.create_partitions(request).await;
    };
    let image = node.image();
    let rejected = Vec::from_iter(request.topics.extract_if(.., |topic| {
        image.topic(&topic.name).is_some_and(|found| {
            let added = i64::from(topic.count) - i64::from(found.partition_count());
            !budget.admit(&topic.name, added)
        })
    }));
    let mut response = node.controller.create_partitions(request).await;
    let grown = response.results.iter().filter(|it| it.error_code == 0);
    budget.settle(grown.map(|it| &it.name), !rejected.is_empty());
    let results = rejected.into_iter().map(|it| CreatePartitionsTopicResult {
        name: it.name,
        error_code: EXCEEDED,
        error_message: Some(Str::from_static(MESSAGE)),
        ..Default::default()
    });
    response.results.extend(results);
    response
}

/// The request must name its topics in `topics`, whatever its version.
pub(super) async fn delete_topics(
    node: &Node,
    call: &Call,
    mut request: DeleteTopicsRequest,
) -> DeleteTopicsResponse {
    let Some(mut budget) = Budget::of(call, DELETE_TOPICS_REJECTS_FROM) else {
        return node.controller.delete_topics(request).await;
    };
    let image = node.image();
    let rejected = Vec::from_iter(request.topics.extract_if(.., |topic| {
        let found = match &topic.name {
            Some(name) => image.topic(name),
            None => image.topic_by_id(&topic.topic_id),
        };
        found.is_some_and(|found| !budget.admit(&found.name, found.partition_count().into()))
    }));
    let mut response = node.controller.delete_topics(request).await;
    let deleted = response.responses.iter().filter(|it| it.error_code == 0);
    budget.settle(deleted.flat_map(|it| &it.name), !rejected.is_empty());
    let results = rejected.into_iter().map(|topic| DeletableTopicResult {
        name: topic.name,
        topic_id: topic.topic_id,
        error_code: EXCEEDED,
        error_message: Some(Str::from_static(MESSAGE)),
        ..Default::default()
    });
    response.responses.extend(results);
    response
}
