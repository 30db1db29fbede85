//! Gates of the requests that need one right on the cluster, and the form in which each of them is
//! refused as a whole.

use tarn_security::acl::Operation::{
    self, Alter, ClusterAction, Describe, DescribeConfigs, IdempotentWrite, Write,
};
use tarn_security::acl::{AclResourceType, Resource};
use tarn_wire::{ErrorCode, Request, Str, messages as m};

use super::{Access, Verdict, cluster_operations, lacks};

const DENIED: ErrorCode = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;

/// A request that can be refused as a whole.
pub(crate) trait Refusable: Request<Response: Default + 'static> {
    /// The answer with this error wherever clients look for one.
    fn refusal(&self, code: ErrorCode, text: Option<Str>) -> Self::Response;
}

fn needs<R: Refusable>(
    access: Access<'_>,
    operation: Operation,
    request: &R,
) -> Verdict<R::Response> {
    let allowed = access.rights.check(operation, Resource::CLUSTER);
    Verdict::whole(allowed, || {
        request.refusal(DENIED, lacks(operation, Resource::CLUSTER))
    })
}

/// CLUSTER_ACTION: what only nodes send.
pub(crate) fn action<R: Refusable>(access: Access<'_>, request: &mut R) -> Verdict<R::Response> {
    needs(access, ClusterAction, request)
}

/// ALTER.
pub(crate) fn alter<R: Refusable>(access: Access<'_>, request: &mut R) -> Verdict<R::Response> {
    needs(access, Alter, request)
}

/// DESCRIBE.
pub(crate) fn describe<R: Refusable>(access: Access<'_>, request: &mut R) -> Verdict<R::Response> {
    needs(access, Describe, request)
}

/// DESCRIBE_CONFIGS.
pub(crate) fn describe_configs<R: Refusable>(
    access: Access<'_>,
    request: &mut R,
) -> Verdict<R::Response> {
    needs(access, DescribeConfigs, request)
}

/// ALTER_CONFIGS.
pub(crate) fn alter_configs<R: Refusable>(
    access: Access<'_>,
    request: &mut R,
) -> Verdict<R::Response> {
    needs(access, Operation::AlterConfigs, request)
}

/// Whether a node passes on a request that it has authorised. Kafka trusts an Envelope by the
/// same right.
fn is_passed_on(access: Access<'_>) -> bool {
    access.call.connection.listener.controller
        && access.rights.may(ClusterAction, Resource::CLUSTER)
}

/// ALTER, of a request that brokers pass on to the active controller.
pub(crate) fn alter_quorum<R: Refusable>(
    access: Access<'_>,
    request: &mut R,
) -> Verdict<R::Response> {
    match is_passed_on(access) {
        true => Verdict::Pass,
        false => alter(access, request),
    }
}

/// DESCRIBE, of a request that brokers pass on to the active controller.
pub(crate) fn describe_quorum<R: Refusable>(
    access: Access<'_>,
    request: &mut R,
) -> Verdict<R::Response> {
    match is_passed_on(access) {
        true => Verdict::Pass,
        false => describe(access, request),
    }
}

/// Everybody may know the brokers; the controllers only who may alter the cluster (KIP-919).
pub(crate) fn nodes(
    access: Access<'_>,
    request: &mut m::DescribeClusterRequest,
) -> Verdict<m::DescribeClusterResponse> {
    let asked = request.include_cluster_authorized_operations;
    let operations = cluster_operations(access.rights, asked);
    let verdict = match access.call.connection.listener.controller {
        true => alter(access, request),
        false => Verdict::Pass,
    };
    verdict.and(move |response| {
        if response.error_code == 0 {
            response.cluster_authorized_operations = operations;
        }
    })
}

/// A producer id is for who may write to any topic (KIP-679).
pub(crate) fn producer_id(
    access: Access<'_>,
    request: &mut m::InitProducerIdRequest,
) -> Verdict<m::InitProducerIdResponse> {
    let rights = access.rights;
    let (allowed, code) = match &request.transactional_id {
        Some(id) => (
            rights.check(Write, Resource::transactional_id(id)),
            ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
        ),
        None => (
            rights.may_some(Write, AclResourceType::Topic)
                || rights.check(IdempotentWrite, Resource::CLUSTER),
            DENIED,
        ),
    };
    Verdict::whole(allowed, || m::InitProducerIdResponse {
        error_code: code.0,
        producer_id: -1,
        producer_epoch: -1,
        ..Default::default()
    })
}

/// Requests whose answer has one error code, and perhaps a field for its text.
macro_rules! refused_at_the_top {
    ($($request:ident $($message:ident)?,)*) => {$(
        impl Refusable for m::$request {
            fn refusal(&self, code: ErrorCode, _text: Option<Str>) -> Self::Response {
                Self::Response { error_code: code.0, $($message: _text,)? ..Default::default() }
            }
        }
    )*};
}

refused_at_the_top! {
    AddRaftVoterRequest error_message,
    AlterPartitionReassignmentsRequest error_message,
    AlterShareGroupOffsetsRequest error_message,
    AppendMetadataRequest error_message,
    BeginQuorumEpochRequest,
    BrokerHeartbeatRequest,
    BrokerRegistrationRequest,
    ConsumerGroupHeartbeatRequest error_message,
    DeleteShareGroupOffsetsRequest error_message,
    DescribeAclsRequest error_message,
    DescribeClientQuotasRequest error_message,
    DescribeClusterRequest error_message,
    DescribeLogDirsRequest,
    DescribeQuorumRequest error_message,
    DescribeUserScramCredentialsRequest error_message,
    EndQuorumEpochRequest,
    FetchRequest,
    FetchSnapshotRequest,
    HeartbeatRequest,
    JoinGroupRequest,
    LeaveGroupRequest,
    ListConfigResourcesRequest,
    ListPartitionReassignmentsRequest error_message,
    OffsetDeleteRequest,
    RelayMessagesRequest error_message,
    RemoveRaftVoterRequest error_message,
    ShareGroupHeartbeatRequest error_message,
    SyncGroupRequest,
    UnregisterBrokerRequest error_message,
    UpdateFeaturesRequest error_message,
    UpdateRaftVoterRequest,
    VoteRequest,
}

impl Refusable for m::CreateAclsRequest {
    fn refusal(&self, code: ErrorCode, text: Option<Str>) -> Self::Response {
        let result = m::create_acls_response::AclCreationResult {
            error_code: code.0,
            error_message: text,
            ..Default::default()
        };
        Self::Response {
            results: vec![result; self.creations.len()],
            ..Default::default()
        }
    }
}

impl Refusable for m::DeleteAclsRequest {
    fn refusal(&self, code: ErrorCode, text: Option<Str>) -> Self::Response {
        let result = m::delete_acls_response::DeleteAclsFilterResult {
            error_code: code.0,
            error_message: text,
            ..Default::default()
        };
        Self::Response {
            filter_results: vec![result; self.filters.len()],
            ..Default::default()
        }
    }
}

impl Refusable for m::AlterClientQuotasRequest {
    fn refusal(&self, code: ErrorCode, text: Option<Str>) -> Self::Response {
        use m::alter_client_quotas_request as request;
        use m::alter_client_quotas_response::{EntityData, EntryData};
        let part = |part: &request::EntityData| EntityData {
            entity_type: part.entity_type.clone(),
            entity_name: part.entity_name.clone(),
            ..Default::default()
        };
        let result = |entry: &request::EntryData| EntryData {
            error_code: code.0,
            error_message: text.clone(),
            entity: entry.entity.iter().map(part).collect(),
            ..Default::default()
        };
        Self::Response {
            entries: self.entries.iter().map(result).collect(),
            ..Default::default()
        }
    }
}

impl Refusable for m::AlterUserScramCredentialsRequest {
    fn refusal(&self, code: ErrorCode, text: Option<Str>) -> Self::Response {
        use m::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
        let mut users: Vec<&Str> = self.deletions.iter().map(|it| &it.name).collect();
        users.extend(self.upsertions.iter().map(|it| &it.name));
        users.sort_unstable();
        users.dedup();
        let result = |user: &Str| AlterUserScramCredentialsResult {
            user: user.clone(),
            error_code: code.0,
            error_message: text.clone(),
            ..Default::default()
        };
        Self::Response {
            results: users.into_iter().map(result).collect(),
            ..Default::default()
        }
    }
}

/// Version 0 has no error above the partitions.
impl Refusable for m::ElectLeadersRequest {
    fn refusal(&self, code: ErrorCode, _: Option<Str>) -> Self::Response {
        use m::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
        let partition = |index: &i32| PartitionResult {
            partition_id: *index,
            error_code: code.0,
            error_message: None,
            ..Default::default()
        };
        let named = self.topic_partitions.iter().flatten();
        let results = named.map(|topic| ReplicaElectionResult {
            topic: topic.topic.clone(),
            partition_result: topic.partitions.iter().map(partition).collect(),
            ..Default::default()
        });
        Self::Response {
            error_code: code.0,
            replica_election_results: results.collect(),
            ..Default::default()
        }
    }
}
