//! DescribeAcls (29), CreateAcls (30), DeleteAcls (31): between their messages and the filters and
//! decisions of `tarn_security::acl`. Without an authoriser they are refused, as Kafka does.

use std::collections::BTreeSet;
use std::sync::Arc;

use tarn_controller::ApiError;
use tarn_security::acl::{
    Acl, AclFields, AclFilter, FilterFields, TooMany, plan_creation, plan_deletion,
};
use tarn_wire::messages::create_acls_request::AclCreation;
use tarn_wire::messages::create_acls_response::AclCreationResult;
use tarn_wire::messages::delete_acls_request::DeleteAclsFilter;
use tarn_wire::messages::delete_acls_response::{DeleteAclsFilterResult, DeleteAclsMatchingAcl};
use tarn_wire::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use tarn_wire::messages::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse,
    DescribeAclsRequest, DescribeAclsResponse,
};
use tarn_wire::{ErrorCode, Str};

use crate::access::audit;
use crate::access::cluster::Refusable;
use crate::dispatch::Call;
use crate::node::Node;
use crate::turn::Turn;

/// Bytes of one ACL in an answer, without its texts.
const ACL_BYTES: usize = 16;

fn disabled<R: Refusable>(request: &R) -> R::Response {
    let text = Str::from_static("No Authorizer is configured.");
    request.refusal(ErrorCode::SECURITY_DISABLED, Some(text))
}

fn too_many(error: TooMany) -> ApiError {
    ApiError::new(ErrorCode::POLICY_VIOLATION, error.to_string())
}

/// Code and text for an ACL or a filter of the request.
fn outcome<T>(checked: &Result<T, impl ToString>) -> (i16, Option<Str>) {
    match checked {
        Ok(_) => (ErrorCode::NONE.0, None),
        Err(error) => (ErrorCode::INVALID_REQUEST.0, Some(error.to_string().into())),
    }
}

/// Two messages have the fields of a filter.
macro_rules! filter {
    ($message:expr) => {
        AclFilter::new(FilterFields {
            resource_type: $message.resource_type_filter,
            resource_name: $message.resource_name_filter.as_deref(),
            pattern_type: $message.pattern_type_filter,
            principal: $message.principal_filter.as_deref(),
            host: $message.host_filter.as_deref(),
            operation: $message.operation,
            permission: $message.permission_type,
        })
    };
}

/// DescribeAcls (29). An ACL that exists under several ids is shown once.
pub(crate) async fn describe(
    node: &Arc<Node>,
    call: &Call,
    request: DescribeAclsRequest,
) -> DescribeAclsResponse {
    if node.config.authorizer.is_none() {
        return disabled(&request);
    }
    let filter = match filter!(request) {
        Ok(filter) => filter,
        Err(error) => {
            return request.refusal(ErrorCode::INVALID_REQUEST, Some(error.to_string().into()));
        }
    };
    let (image, mut turn) = (node.image(), Turn::default());
    let (mut selected, mut bytes) = (BTreeSet::new(), 0);
    for (_, acl) in image.acls().iter() {
        turn.spend(1).await;
        if filter.matches(acl) && selected.insert(acl) {
            bytes += ACL_BYTES + acl.resource_name.len() + acl.principal.len() + acl.host.len();
        }
    }
    if let Err(code) = call.reserve(bytes) {
        let text = "the response would exceed response.max.bytes; use a narrower filter";
        return request.refusal(code, Some(Str::from_static(text)));
    }
    DescribeAclsResponse {
        error_message: None,
        resources: by_pattern(&Vec::from_iter(selected)),
        ..Default::default()
    }
}

fn by_pattern(sorted: &[&Acl]) -> Vec<DescribeAclsResource> {
    let types = |acl: &Acl| (acl.resource_type, acl.pattern_type);
    let description = |acl: &&Acl| AclDescription {
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        operation: acl.operation.code(),
        permission_type: acl.permission.code(),
        ..Default::default()
    };
    sorted
        .chunk_by(|a, b| types(a) == types(b) && a.resource_name == b.resource_name)
        .map(|acls| DescribeAclsResource {
            resource_type: acls[0].resource_type.code(),
            resource_name: acls[0].resource_name.clone(),
            pattern_type: acls[0].pattern_type.code(),
            acls: acls.iter().map(description).collect(),
            ..Default::default()
        })
        .collect()
}

/// CreateAcls (30). An invalid ACL spoils only itself; the others come into force together.
pub(crate) async fn create(
    node: &Arc<Node>,
    call: &Call,
    request: CreateAclsRequest,
) -> CreateAclsResponse {
    if node.config.authorizer.is_none() {
        return disabled(&request);
    }
    let check = |asked: &AclCreation| {
        Acl::new(AclFields {
            resource_type: asked.resource_type,
            resource_name: &asked.resource_name,
            pattern_type: asked.resource_pattern_type,
            principal: &asked.principal,
            host: &asked.host,
            operation: asked.operation,
            permission: asked.permission_type,
        })
    };
    let checked: Vec<_> = request.creations.iter().map(check).collect();
    let wanted: BTreeSet<Acl> = checked.iter().flatten().cloned().collect();
    let created = node.controller.submit("create ACLs", move |image, ctx| {
        let records = plan_creation(image.acls(), &wanted, || ctx.new_id());
        records.map(|records| (records, ())).map_err(too_many)
    });
    if let Err(error) = created.await {
        return request.refusal(error.code, error.text());
    }
    for acl in checked.iter().flatten() {
        audit::changed(call, "created", acl);
    }
    let result = |(error_code, error_message)| AclCreationResult {
        error_code,
        error_message,
        ..Default::default()
    };
    CreateAclsResponse {
        results: checked.iter().map(outcome).map(result).collect(),
        ..Default::default()
    }
}

/// DeleteAcls (31).
pub(crate) async fn delete(
    node: &Arc<Node>,
    call: &Call,
    request: DeleteAclsRequest,
) -> DeleteAclsResponse {
    if node.config.authorizer.is_none() {
        return disabled(&request);
    }
    let check = |asked: &DeleteAclsFilter| filter!(asked);
    let checked: Vec<_> = request.filters.iter().map(check).collect();
    let filters: Vec<AclFilter> = checked.iter().flatten().cloned().collect();
    let deleted = node.controller.submit("delete ACLs", move |image, _| {
        plan_deletion(image.acls(), &filters).map_err(too_many)
    });
    let deleted = match deleted.await {
        Ok(deleted) => deleted,
        Err(error) => return request.refusal(error.code, error.text()),
    };
    for acl in deleted.iter().flatten() {
        audit::changed(call, "deleted", acl);
    }
    let mut deleted = deleted.into_iter();
    let results = checked.iter().map(|filter| {
        let (error_code, error_message) = outcome(filter);
        let acls = filter.as_ref().ok().and_then(|_| deleted.next());
        DeleteAclsFilterResult {
            error_code,
            error_message,
            matching_acls: acls.into_iter().flatten().map(matching).collect(),
            ..Default::default()
        }
    });
    DeleteAclsResponse {
        filter_results: results.collect(),
        ..Default::default()
    }
}

fn matching(acl: Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl {
        error_message: None,
        resource_type: acl.resource_type.code(),
        resource_name: acl.resource_name,
        pattern_type: acl.pattern_type.code(),
        principal: acl.principal,
        host: acl.host,
        operation: acl.operation.code(),
        permission_type: acl.permission.code(),
        ..Default::default()
    }
}
