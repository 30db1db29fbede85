//! Gates of the transaction requests. The transactional id is checked first, then the group, then
//! each topic.

use tarn_security::acl::Operation::{Alter, ClusterAction, Describe, Read, Write};
use tarn_security::acl::{Resource, Rights};
use tarn_transaction::{BROKER_VERSIONS_FROM, marker_results, topic_results};
use tarn_types::topics;
use tarn_wire::{ErrorCode, Str, messages as m};

use super::{Access, Named, Verdict};

const DENIED: ErrorCode = ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED;

/// The error of a producer without WRITE on its id, or without READ on the group.
fn producer_refusal(rights: &Rights, id: &str, group: Option<&str>) -> Option<ErrorCode> {
    if !rights.check(Write, Resource::transactional_id(id)) {
        return Some(DENIED);
    }
    let allowed = rights.check(Read, Resource::group(group?));
    (!allowed).then_some(ErrorCode::GROUP_AUTHORIZATION_FAILED)
}

/// WRITE on the id and on every topic, or CLUSTER_ACTION for the versions of brokers. Returns the
/// response of a denied request.
pub(crate) fn add_partitions(
    access: Access<'_>,
    request: &m::AddPartitionsToTxnRequest,
) -> Option<m::AddPartitionsToTxnResponse> {
    if access.call.version >= BROKER_VERSIONS_FROM {
        let allowed = access.rights.check(ClusterAction, Resource::CLUSTER);
        return (!allowed).then(|| m::AddPartitionsToTxnResponse {
            error_code: ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0,
            ..Default::default()
        });
    }
    let named = &request.v3_and_below_topics;
    let of_all = producer_refusal(access.rights, &request.v3_and_below_transactional_id, None);
    let is_denied = |topic: &Str| access.topic_refusal(Write, Named::Name(topic)).is_some();
    if of_all.is_none() && !named.iter().any(|topic| is_denied(&topic.name)) {
        return None;
    }
    let image = access.node.image();
    let code = |topic: &Str, index: i32| match of_all {
        Some(code) => code,
        None if topics::is_internal(topic) || !access.rights.may(Write, Resource::topic(topic)) => {
            ErrorCode::TOPIC_AUTHORIZATION_FAILED
        }
        None if image.partition(topic, index).is_none() => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        None => ErrorCode::OPERATION_NOT_ATTEMPTED,
    };
    Some(m::AddPartitionsToTxnResponse {
        results_by_topic_v3_and_below: topic_results(named, code),
        ..Default::default()
    })
}

/// WRITE on the id and READ on the group.
pub(crate) fn add_offsets(
    access: Access<'_>,
    request: &mut m::AddOffsetsToTxnRequest,
) -> Verdict<m::AddOffsetsToTxnResponse> {
    match producer_refusal(
        access.rights,
        &request.transactional_id,
        Some(&request.group_id),
    ) {
        None => Verdict::Pass,
        Some(code) => Verdict::Refuse(m::AddOffsetsToTxnResponse {
            error_code: code.0,
            ..Default::default()
        }),
    }
}

/// WRITE on the id.
pub(crate) fn end(
    access: Access<'_>,
    request: &mut m::EndTxnRequest,
) -> Verdict<m::EndTxnResponse> {
    let allowed = producer_refusal(access.rights, &request.transactional_id, None).is_none();
    Verdict::whole(allowed, || m::EndTxnResponse {
        error_code: DENIED.0,
        ..Default::default()
    })
}

/// ALTER on the cluster for operators, or CLUSTER_ACTION. Returns the response of a denied request.
pub(crate) fn write_markers(
    rights: &Rights,
    request: &m::WriteTxnMarkersRequest,
) -> Option<m::WriteTxnMarkersResponse> {
    let allowed =
        rights.may(Alter, Resource::CLUSTER) || rights.check(ClusterAction, Resource::CLUSTER);
    let denied = std::iter::repeat(ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
    (!allowed).then(|| marker_results(request, denied))
}

/// WRITE on the id, and READ on the group and on the topic.
pub(crate) fn commit_offsets(
    access: Access<'_>,
    request: &mut m::TxnOffsetCommitRequest,
) -> Verdict<m::TxnOffsetCommitResponse> {
    use m::txn_offset_commit_response::{
        TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
    };
    let of_all = producer_refusal(
        access.rights,
        &request.transactional_id,
        Some(&request.group_id),
    );
    let refusal = |topic: &m::txn_offset_commit_request::TxnOffsetCommitRequestTopic| {
        let code = of_all.or_else(|| access.topic_refusal(Read, Named::Name(&topic.name)))?;
        let partitions = topic
            .partitions
            .iter()
            .map(|asked| TxnOffsetCommitResponsePartition {
                partition_index: asked.partition_index,
                error_code: code.0,
                ..Default::default()
            });
        Some(TxnOffsetCommitResponseTopic {
            name: topic.name.clone(),
            partitions: partitions.collect(),
            ..Default::default()
        })
    };
    if request.topics.is_empty() {
        return Verdict::whole(of_all.is_none(), Default::default);
    }
    Verdict::each(&mut request.topics, refusal, |all| &mut all.topics)
}

/// DESCRIBE on the id. The response has only the topics that the caller may describe.
pub(crate) fn describe(
    access: Access<'_>,
    request: &mut m::DescribeTransactionsRequest,
) -> Verdict<m::DescribeTransactionsResponse> {
    let rights = access.rights.clone();
    let refusal = |id: &Str| {
        let allowed = rights.check(Describe, Resource::transactional_id(id));
        (!allowed).then(|| m::describe_transactions_response::TransactionState {
            transactional_id: id.clone(),
            error_code: DENIED.0,
            ..Default::default()
        })
    };
    let verdict: Verdict<m::DescribeTransactionsResponse> =
        Verdict::each(&mut request.transactional_ids, refusal, |all| {
            &mut all.transaction_states
        });
    verdict.and(move |response| {
        for state in &mut response.transaction_states {
            state
                .topics
                .retain(|it| rights.may(Describe, Resource::topic(&it.topic)));
        }
    })
}

/// The list has the transactional ids that the caller may describe.
pub(crate) fn list(
    access: Access<'_>,
    _: &mut m::ListTransactionsRequest,
) -> Verdict<m::ListTransactionsResponse> {
    let rights = access.rights.clone();
    Verdict::amend(move |response: &mut m::ListTransactionsResponse| {
        let listed = &mut response.transaction_states;
        listed.retain(|it| rights.may(Describe, Resource::transactional_id(&it.transactional_id)));
    })
}
