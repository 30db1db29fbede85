//! Lists, creates and deletes ACLs.

use tarn_metadata::acl::{Acl, InvalidAcl};
use tarn_wire::messages::delete_acls_response::DeleteAclsFilterResult;
use tarn_wire::messages::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest};

use super::resources::{ResourceResult, Route, by_position, result};

/// DescribeAcls. An ACL that Tarn cannot represent is an [`InvalidAcl`].
///
/// # Errors
/// That of the request.
pub async fn describe_acls<R: Route>(
    route: &R,
    filter: &DescribeAclsRequest,
) -> Result<ResourceResult<Vec<Result<Acl, InvalidAcl>>>, R::Error> {
    let response = route.send(filter).await?;
    let mut acls = Vec::new();
    for resource in &response.resources {
        acls.extend(
            resource
                .acls
                .iter()
                .map(|entry| Acl::described(resource, entry)),
        );
    }
    Ok(result(response.error_code, response.error_message, acls))
}

/// CreateAcls. Returns one result for each ACL, in their order.
///
/// # Errors
/// That of the request.
pub async fn create_acls<R: Route>(
    route: &R,
    acls: &[Acl],
) -> Result<Vec<ResourceResult<()>>, R::Error> {
    let request = CreateAclsRequest {
        creations: acls.iter().map(Acl::creation).collect(),
        ..Default::default()
    };
    let results = route.send(&request).await?.results.into_iter();
    let results = results.map(|found| result(found.error_code, found.error_message, ()));
    Ok(by_position(acls.len(), results))
}

/// DeleteAcls for exactly these ACLs. Returns for each ACL, in their order, whether it existed.
///
/// # Errors
/// That of the request.
pub async fn delete_acls<R: Route>(
    route: &R,
    acls: &[Acl],
) -> Result<Vec<ResourceResult<bool>>, R::Error> {
    let request = DeleteAclsRequest {
        filters: acls.iter().map(Acl::deletion).collect(),
        ..Default::default()
    };
    let results = route.send(&request).await?.filter_results;
    Ok(by_position(acls.len(), results.into_iter().map(deleted)))
}

fn deleted(filter: DeleteAclsFilterResult) -> ResourceResult<bool> {
    let has_existed = !filter.matching_acls.is_empty();
    result(filter.error_code, filter.error_message, ())?;
    for matched in filter.matching_acls {
        result(matched.error_code, matched.error_message, ())?;
    }
    Ok(has_existed)
}

#[cfg(test)]
mod tests {
    use tarn_wire::ErrorCode;
    use tarn_wire::messages::delete_acls_response::DeleteAclsMatchingAcl;

    use super::*;

    #[test]
    fn a_deletion_fails_with_the_error_of_a_matching_acl() {
        let matching = |code: ErrorCode| DeleteAclsFilterResult {
            matching_acls: vec![DeleteAclsMatchingAcl {
                error_code: code.0,
                ..Default::default()
            }],
            ..Default::default()
        };
        assert_eq!(deleted(DeleteAclsFilterResult::default()), Ok(false));
        assert_eq!(deleted(matching(ErrorCode::NONE)), Ok(true));
        let error = deleted(matching(ErrorCode::UNKNOWN_SERVER_ERROR)).unwrap_err();
        assert_eq!(error.code(), Some(ErrorCode::UNKNOWN_SERVER_ERROR));
    }
}
