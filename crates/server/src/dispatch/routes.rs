//! The table: which API is implemented, who may use it, and which handler answers. What is not
//! here is not announced.

use std::convert::identity;

use tarn_controller::ConfigUpdates;
use tarn_wire::{ApiKey, Request, messages};

use super::{Answer, Route, Run};
use crate::access::{self, Verdict, anybody, cluster, configs, groups, topics, transactions};
use crate::handlers as h;

/// A row whose handler takes a decoded request and gives a response. There is no row without a word
/// on rights: it names a gate of `access`, or says `in_handler`, and then the handler gets them.
macro_rules! route {
    ($request:ident, in_handler, $handler:path $(, $accepted_max:expr)?) => {
        Route {
            key: messages::$request::KEY,
            accepted_max: route!(@max $($accepted_max)?),
            run: Run::Waiting(|node, call, body| {
                Box::pin(async move {
                    let request = call.decode::<messages::$request>(body)?;
                    let response = $handler(&node, &call, node.rights(&call), request).await;
                    call.encode(&response).map(Answer::Ready)
                })
            }),
        }
    };
    ($request:ident, $gate:path, $handler:path $(, $accepted_max:expr)?) => {
        route!(@gated $request, identity, identity, $gate, $handler, route!(@max $($accepted_max)?))
    };
    // The gate and the handler take the request as `$form`, and return a list of results.
    ($request:ident as $form:ty, $gate:path, $handler:path) => {
        route!(@gated $request, <$form>::from, <messages::$request as Request>::Response::from_iter,
            $gate, $handler, None)
    };
    (@gated $request:ident, $from_wire:expr, $to_wire:expr, $gate:path, $handler:path,
        $accepted_max:expr) => {
        Route {
            key: messages::$request::KEY,
            accepted_max: $accepted_max,
            run: Run::Waiting(|node, call, body| {
                Box::pin(async move {
                    let mut request = $from_wire(call.decode::<messages::$request>(body)?);
                    let amend = match access::decide(&node, &call, &mut request, $gate) {
                        Verdict::Pass => None,
                        Verdict::Amend(amend) => Some(amend),
                        Verdict::Refuse(denied) => {
                            return call.encode(&$to_wire(denied)).map(Answer::Ready);
                        }
                    };
                    let mut response = $handler(&node, &call, request).await;
                    if let Some(amend) = amend {
                        amend(&mut response);
                    }
                    call.encode(&$to_wire(response)).map(Answer::Ready)
                })
            }),
        }
    };
    (@max) => { None };
    (@max $accepted_max:expr) => { $accepted_max };
}

/// A row whose handler encodes its response with a `ResponseWriter`. The handler also receives a
/// response holding the elements that the gate denied, and appends them.
macro_rules! encoding_route {
    ($request:ident, $gate:path, $handler:path) => {
        Route {
            key: messages::$request::KEY,
            accepted_max: None,
            run: Run::Waiting(|node, call, body| {
                Box::pin(async move {
                    let mut request = call.decode::<messages::$request>(body)?;
                    let mut denied = Default::default();
                    match access::decide(&node, &call, &mut request, $gate) {
                        Verdict::Pass => {}
                        Verdict::Amend(amend) => amend(&mut denied),
                        Verdict::Refuse(answer) => return call.encode(&answer).map(Answer::Ready),
                    }
                    let frame = $handler(&node, &call, request, denied).await;
                    frame.map(Answer::Ready).map_err(|e| call.not_encoded(e))
                })
            }),
        }
    };
}

/// A row whose handler does its own decoding, and so checks the rights too.
macro_rules! raw_route {
    ($key:expr, $handler:path) => {
        Route {
            key: $key,
            accepted_max: None,
            run: Run::Waiting(|node, call, body| {
                let rights = node.rights(&call);
                Box::pin($handler(node, call, rights, body))
            }),
        }
    };
}

/// All APIs that are implemented, ascending by key.
#[rustfmt::skip]
pub(crate) static ROUTES: &[Route] = &[
    Route {
        key: ApiKey::PRODUCE,
        accepted_max: None,
        run: Run::Now(h::produce::handle),
    },
    route!(FetchRequest, in_handler, h::fetch::handle, Some(19)),
    route!(ListOffsetsRequest, topics::list_offsets, h::list_offsets::handle),
    raw_route!(ApiKey::METADATA, h::metadata::handle),
    route!(OffsetCommitRequest, groups::commit, h::groups::offset_commit),
    route!(OffsetFetchRequest, groups::offsets, h::groups::offset_fetch),
    route!(FindCoordinatorRequest, groups::coordinator, h::find_coordinator::handle),
    route!(JoinGroupRequest, groups::member, h::groups::join_group),
    route!(HeartbeatRequest, groups::member, h::groups::heartbeat),
    route!(LeaveGroupRequest, groups::member, h::groups::leave_group),
    route!(SyncGroupRequest, groups::member, h::groups::sync_group),
    route!(DescribeGroupsRequest, groups::describe, h::groups::describe_groups),
    route!(ListGroupsRequest, groups::list, h::groups::list_groups),
    route!(SaslHandshakeRequest, anybody, h::sasl::handshake),
    route!(ApiVersionsRequest, anybody, h::api_versions::handle),
    route!(CreateTopicsRequest, topics::create,
        h::create_topics::handle, Some(super::CREATE_TOPICS_WITH_MIRROR)),
    route!(DeleteTopicsRequest, topics::delete, h::admin::delete_topics),
    route!(DeleteRecordsRequest, topics::delete_records, h::delete_records::handle),
    route!(InitProducerIdRequest, cluster::producer_id, h::init_producer_id::handle),
    route!(OffsetForLeaderEpochRequest, topics::epoch_ends, h::offset_for_leader_epoch::handle),
    raw_route!(ApiKey::ADD_PARTITIONS_TO_TXN, h::transactions::add_partitions),
    route!(AddOffsetsToTxnRequest, transactions::add_offsets, h::transactions::add_offsets),
    route!(EndTxnRequest, transactions::end, h::transactions::end),
    raw_route!(ApiKey::WRITE_TXN_MARKERS, h::transactions::write_markers),
    route!(TxnOffsetCommitRequest, transactions::commit_offsets, h::transactions::commit_offsets),
    route!(DescribeAclsRequest, cluster::describe, h::acls::describe),
    route!(CreateAclsRequest, cluster::alter, h::acls::create),
    route!(DeleteAclsRequest, cluster::alter, h::acls::delete),
    encoding_route!(DescribeConfigsRequest, configs::describe, h::describe_configs::handle),
    route!(AlterConfigsRequest as ConfigUpdates, configs::alter, h::alter_configs::handle),
    route!(DescribeLogDirsRequest, cluster::describe, h::describe_log_dirs::handle),
    route!(SaslAuthenticateRequest, anybody, h::sasl::authenticate),
    route!(CreatePartitionsRequest, topics::grow, h::admin::create_partitions),
    route!(DeleteGroupsRequest, groups::delete, h::groups::delete_groups),
    route!(ElectLeadersRequest, cluster::alter, h::admin::elect_leaders),
    route!(IncrementalAlterConfigsRequest as ConfigUpdates,
        configs::alter, h::alter_configs::handle),
    route!(AlterPartitionReassignmentsRequest, cluster::alter,
        h::admin::alter_partition_reassignments),
    route!(ListPartitionReassignmentsRequest, cluster::describe,
        h::admin::list_partition_reassignments),
    route!(OffsetDeleteRequest, groups::delete_offsets, h::groups::offset_delete),
    route!(DescribeClientQuotasRequest, cluster::describe_configs,
        h::describe_client_quotas::handle),
    route!(AlterClientQuotasRequest, cluster::alter_configs, h::admin::alter_client_quotas),
    route!(DescribeUserScramCredentialsRequest, cluster::describe, h::sasl::describe_users),
    route!(AlterUserScramCredentialsRequest, cluster::alter, h::sasl::alter_users),
    route!(VoteRequest, cluster::action, h::quorum::vote),
    route!(BeginQuorumEpochRequest, cluster::action, h::quorum::begin_quorum_epoch),
    route!(EndQuorumEpochRequest, cluster::action, h::quorum::end_quorum_epoch),
    route!(DescribeQuorumRequest, cluster::describe_quorum, h::voters::describe),
    route!(UpdateFeaturesRequest, cluster::alter_quorum, h::voters::update_features),
    route!(FetchSnapshotRequest, cluster::action, h::quorum::fetch_snapshot),
    route!(DescribeClusterRequest, cluster::nodes, h::describe_cluster::handle),
    encoding_route!(DescribeProducersRequest, topics::producers, h::describe_producers::handle),
    route!(BrokerRegistrationRequest, cluster::action, h::quorum::broker_registration),
    route!(BrokerHeartbeatRequest, cluster::action, h::quorum::broker_heartbeat),
    route!(UnregisterBrokerRequest, cluster::alter, h::admin::unregister_broker),
    route!(DescribeTransactionsRequest, transactions::describe, h::transactions::describe),
    route!(ListTransactionsRequest, transactions::list, h::transactions::list),
    route!(ConsumerGroupHeartbeatRequest, access::consumer_groups::heartbeat,
        h::consumer_groups::heartbeat),
    route!(ConsumerGroupDescribeRequest, access::consumer_groups::describe,
        h::consumer_groups::describe),
    route!(ListConfigResourcesRequest, configs::list, h::list_config_resources::handle),
    route!(DescribeTopicPartitionsRequest, in_handler, h::describe_topic_partitions::handle),
    route!(ShareGroupHeartbeatRequest, access::share_groups::heartbeat,
        h::share_groups::heartbeat),
    route!(ShareGroupDescribeRequest, access::share_groups::describe,
        h::share_groups::describe),
    route!(ShareFetchRequest, in_handler, h::share_fetch::fetch),
    route!(ShareAcknowledgeRequest, in_handler, h::share_fetch::acknowledge),
    route!(AddRaftVoterRequest, cluster::alter_quorum, h::voters::add),
    route!(RemoveRaftVoterRequest, cluster::alter_quorum, h::voters::remove),
    route!(UpdateRaftVoterRequest, cluster::action, h::voters::update),
    raw_route!(ApiKey::INITIALIZE_SHARE_GROUP_STATE,
        h::share_state::handle::<messages::InitializeShareGroupStateRequest>),
    raw_route!(ApiKey::READ_SHARE_GROUP_STATE,
        h::share_state::handle::<messages::ReadShareGroupStateRequest>),
    raw_route!(ApiKey::WRITE_SHARE_GROUP_STATE,
        h::share_state::handle::<messages::WriteShareGroupStateRequest>),
    raw_route!(ApiKey::DELETE_SHARE_GROUP_STATE,
        h::share_state::handle::<messages::DeleteShareGroupStateRequest>),
    raw_route!(ApiKey::READ_SHARE_GROUP_STATE_SUMMARY,
        h::share_state::handle::<messages::ReadShareGroupStateSummaryRequest>),
    route!(StreamsGroupHeartbeatRequest, access::streams_groups::heartbeat,
        h::streams_groups::heartbeat),
    route!(StreamsGroupDescribeRequest, access::streams_groups::describe,
        h::streams_groups::describe),
    route!(DescribeShareGroupOffsetsRequest, access::share_groups::describe_offsets,
        h::share_groups::describe_offsets),
    route!(AlterShareGroupOffsetsRequest, access::share_groups::alter_offsets,
        h::share_groups::alter_offsets),
    route!(DeleteShareGroupOffsetsRequest, access::share_groups::delete_offsets,
        h::share_groups::delete_offsets),
    raw_route!(ApiKey::CREATE_MIRROR, h::mirrors::handle),
    raw_route!(ApiKey::ADD_TOPICS_TO_MIRROR, h::mirrors::handle),
    raw_route!(ApiKey::REMOVE_TOPICS_FROM_MIRROR, h::mirrors::handle),
    raw_route!(ApiKey::LIST_MIRRORS, h::mirrors::handle),
    raw_route!(ApiKey::DESCRIBE_MIRRORS, h::mirrors::handle),
    raw_route!(ApiKey::READ_MIRROR_STATES, h::mirrors::handle),
    raw_route!(ApiKey::WRITE_MIRROR_STATES, h::mirrors::handle),
    raw_route!(ApiKey::PAUSE_MIRROR_TOPICS, h::mirrors::handle),
    raw_route!(ApiKey::RESUME_MIRROR_TOPICS, h::mirrors::handle),
    raw_route!(ApiKey::DELETE_MIRROR, h::mirrors::handle),
    raw_route!(ApiKey::BUMP_LEADER_EPOCHS, h::mirrors::handle),
    route!(AppendMetadataRequest, cluster::action, h::quorum::append_metadata),
    // Group offsets.
    route!(DescribeMirrorGroupsRequest, in_handler, h::mirrors::own),
    route!(SyncMirrorGroupsRequest, in_handler, h::mirrors::own),
    route!(ReadGroupOffsetsRequest, in_handler, h::mirrors::own),
    route!(WriteGroupOffsetsRequest, in_handler, h::mirrors::own),
    route!(ReadMirrorBoundsRequest, in_handler, h::mirrors::own),
    // Losses and history.
    route!(DescribeMirrorLossRequest, in_handler, h::mirrors::own),
    route!(ReadMirrorHistoryRequest, in_handler, h::mirrors::own),
    route!(WriteMirrorRecordsRequest, in_handler, h::mirrors::own),
    route!(ReadMirrorSourceEndsRequest, in_handler, h::mirrors::own),
    // Comparing with the source.
    route!(VerifyMirrorRequest, in_handler, h::mirrors::own),
    // Planned switches and drills.
    route!(ListSourceEndsRequest, in_handler, h::mirrors::own),
    route!(PromoteMirrorTopicsRequest, in_handler, h::mirrors::own),
    route!(DrillMirrorTopicsRequest, in_handler, h::mirrors::own),
    // Failback and chains.
    route!(PreviewMirrorCutsRequest, in_handler, h::mirrors::own),
    route!(ListMirrorCutsRequest, in_handler, h::mirrors::own),
    route!(ReadMirrorCutRequest, in_handler, h::mirrors::own),
    route!(DeleteMirrorCutsRequest, in_handler, h::mirrors::own),
    route!(TraceMirrorTopicsRequest, in_handler, h::mirrors::own),
    route!(ConsistentMirrorFailoverRequest, in_handler, h::mirrors::own),
    route!(ExchangeMirrorCheckpointRequest, in_handler, h::mirrors::own),
    route!(CheckMirrorRequest, in_handler, h::mirrors::own),
    route!(FailbackMirrorTopicsRequest, in_handler, h::mirrors::own),
    route!(AdoptTransactionsRequest, in_handler, h::mirrors::own),
    route!(MirrorArchiveRequest, in_handler, h::mirrors::own),
    route!(SalvageMirrorTopicsRequest, in_handler, h::mirrors::own),
    route!(ReadMirrorTimelineRequest, in_handler, h::mirrors::own),
    route!(SampleMirrorsRequest, in_handler, h::mirrors::own),
    route!(ReadReplicaRequest, in_handler, h::mirrors::own),
    route!(RelayMessagesRequest, cluster::action, h::quorum::relay_messages),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_ascending_and_every_row_is_a_known_api() {
        assert!(ROUTES.windows(2).all(|pair| pair[0].key < pair[1].key));
        assert!(ROUTES.iter().all(|route| route.key.api().is_some()));
    }
}
