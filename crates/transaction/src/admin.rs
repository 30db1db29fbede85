//! DescribeTransactions and ListTransactions.

use std::collections::BTreeSet;
use std::sync::Arc;

use tarn_group::{Alphabet, AnswerBudget, Re2};
use tarn_wire::messages::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, ListTransactionsRequest,
    ListTransactionsResponse, describe_transactions_response as described,
    list_transactions_response as listed,
};
use tarn_wire::{ErrorCode, Str};

use crate::coordinator::TransactionCoordinator;
use crate::records::by_topic;
use crate::shard::TransactionShard;
use crate::state::{State, Transaction};

/// States that Kafka accepts in a filter, although no transaction is ever listed with them.
const TRANSIENT_STATES: [&str; 2] = ["PrepareEpochFence", "Dead"];
const PATTERN_BYTES_MAX: usize = 4 * 1024;
/// The size of an entry of either response, without its names and partitions.
const ENTRY_BYTES: usize = 48;

/// Compiles a pattern that must match a whole id.
fn compile(pattern: &str) -> Option<Re2> {
    if pattern.len() > PATTERN_BYTES_MAX {
        return None;
    }
    Re2::new(pattern, Alphabet::Unicode).ok()
}

/// Runs the work of a pattern outside the async workers.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ErrorCode> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|_| ErrorCode::UNKNOWN_SERVER_ERROR)
}

/// The filters of ListTransactions, except the pattern.
struct Filter {
    states: Vec<State>,
    producer_ids: BTreeSet<i64>,
    duration_ms: i64,
}

impl Filter {
    fn new(request: &ListTransactionsRequest) -> Filter {
        let names = &request.state_filters;
        let is_wanted =
            |state: &State| names.is_empty() || names.iter().any(|it| *it == state.name());
        Filter {
            states: State::ALL.into_iter().filter(is_wanted).collect(),
            producer_ids: request.producer_id_filters.iter().copied().collect(),
            duration_ms: request.duration_filter,
        }
    }

    fn matches(&self, it: &Transaction, now_ms: i64) -> bool {
        self.states.contains(&it.state)
            && (self.producer_ids.is_empty() || self.producer_ids.contains(&it.producer.id))
            && (self.duration_ms < 0 || now_ms.saturating_sub(it.started_ms) > self.duration_ms)
    }
}

impl TransactionCoordinator {
    /// DescribeTransactions.
    pub async fn describe(
        &self,
        request: DescribeTransactionsRequest,
        budget: AnswerBudget<'_>,
    ) -> DescribeTransactionsResponse {
        let mut response = DescribeTransactionsResponse::default();
        for id in request.transactional_ids {
            let state = self.describe_one(id.clone(), budget).await;
            let state = state.unwrap_or_else(|code| described::TransactionState {
                error_code: code.0,
                transactional_id: id,
                ..Default::default()
            });
            response.transaction_states.push(state);
        }
        response
    }

    async fn describe_one(
        &self,
        id: Str,
        budget: AnswerBudget<'_>,
    ) -> Result<described::TransactionState, ErrorCode> {
        let (partition, key) = (self.partition_of(&id)?, id.clone());
        let look = move |shard: &TransactionShard, _: i64| shard.transactions.get(&key).cloned();
        let found = self
            .runtime
            .read(partition, look)
            .await
            .map_err(|error| error.code())?;
        let found = found.ok_or(ErrorCode::TRANSACTIONAL_ID_NOT_FOUND)?;
        let topics = by_topic(&found.partitions).map(|(topic, partitions)| described::TopicData {
            topic,
            partitions,
            ..Default::default()
        });
        let topics: Vec<_> = topics.collect();
        let bytes = topics
            .iter()
            .map(|it| it.topic.len() + size_of_val(&it.partitions[..]));
        budget(ENTRY_BYTES + id.len() + bytes.sum::<usize>())?;
        Ok(described::TransactionState {
            transactional_id: id,
            transaction_state: Str::from_static(found.state.name()),
            transaction_timeout_ms: found.timeout_ms,
            transaction_start_time_ms: found.started_ms,
            producer_id: found.producer.id,
            producer_epoch: found.producer.epoch,
            topics,
            ..Default::default()
        })
    }

    /// ListTransactions: the ids that this broker coordinates.
    pub async fn list(
        &self,
        request: ListTransactionsRequest,
        budget: AnswerBudget<'_>,
    ) -> ListTransactionsResponse {
        let mut response = ListTransactionsResponse::default();
        match self.matching(&request, budget).await {
            Ok(states) => response.transaction_states = states,
            Err(code) => response.error_code = code.0,
        }
        let known = || {
            State::ALL
                .map(State::name)
                .into_iter()
                .chain(TRANSIENT_STATES)
        };
        response.unknown_state_filters = request.state_filters;
        response
            .unknown_state_filters
            .retain(|name| known().all(|it| *name != it));
        response
    }

    async fn matching(
        &self,
        request: &ListTransactionsRequest,
        budget: AnswerBudget<'_>,
    ) -> Result<Vec<listed::TransactionState>, ErrorCode> {
        let pattern = match request
            .transactional_id_pattern
            .clone()
            .filter(|it| !it.is_empty())
        {
            Some(text) => {
                let compiled = blocking(move || compile(&text)).await?;
                Some(compiled.ok_or(ErrorCode::INVALID_REGULAR_EXPRESSION)?)
            }
            None => None,
        };
        let (filter, mut all) = (Arc::new(Filter::new(request)), Vec::new());
        for partition in self.runtime.led() {
            let filter = filter.clone();
            let look = move |shard: &TransactionShard, now_ms: i64| -> Vec<_> {
                let found = shard
                    .transactions
                    .iter()
                    .filter(|(_, it)| filter.matches(it, now_ms));
                let entries = found.map(|(id, it)| listed::TransactionState {
                    transactional_id: id.clone(),
                    producer_id: it.producer.id,
                    transaction_state: Str::from_static(it.state.name()),
                    ..Default::default()
                });
                entries.collect()
            };
            let found = self.runtime.read(partition, look).await;
            let mut found = found.map_err(|_| ErrorCode::COORDINATOR_LOAD_IN_PROGRESS)?;
            if let Some(pattern) = pattern.clone() {
                let keep_matches = move || {
                    found.retain(|it| pattern.matches(&it.transactional_id));
                    found
                };
                found = blocking(keep_matches).await?;
            }
            budget(
                found
                    .iter()
                    .map(|it| ENTRY_BYTES + it.transactional_id.len())
                    .sum(),
            )?;
            all.append(&mut found);
        }
        Ok(all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_whole_ids_and_has_a_size_limit() {
        let pattern = compile("orders-.*|x").unwrap();
        assert!(pattern.matches("orders-1") && !pattern.matches("my-orders-1"));
        assert!(pattern.matches("x") && !pattern.matches("xy"));
        assert!(compile(r"app[\w-.]+").unwrap().matches("app-0.1"));
        assert!(compile(r"\Qa.b\E.").unwrap().matches("a.bé"));
        for invalid in [
            "a(",
            "[z-a]",
            "a)(b",
            &"\\pL".repeat(1_300),
            &"a".repeat(5_000),
        ] {
            assert!(compile(invalid).is_none(), "{invalid}");
        }
    }
}
