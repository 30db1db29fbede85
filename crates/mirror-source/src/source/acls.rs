//! The ACLs of a source, checked as those of any caller. Not here: which of them are copied.

use tarn_client::text_cut;
use tarn_metadata::acl::Acl;
use tarn_wire::messages::{DescribeAclsRequest, DescribeAclsResponse};
use tarn_wire::{ErrorCode, Message};

use super::SourceClient;
use crate::seam::{SourceAcls, SourceError};

/// Most ACLs of a source. Of more none is copied: a part could lack the one that denies.
const ACLS_MAX: usize = 100_000;

pub(super) async fn all(client: &SourceClient) -> Result<SourceAcls, SourceError> {
    let request = Acl::describe_all();
    let versions = DescribeAclsRequest::VERSIONS;
    checked(
        &client.note(
            client
                .confirmed_cluster()?
                .ask_any(&request, versions)
                .await,
        )?,
    )
}

fn checked(response: &DescribeAclsResponse) -> Result<SourceAcls, SourceError> {
    match ErrorCode(response.error_code) {
        ErrorCode::NONE => {}
        ErrorCode::SECURITY_DISABLED => {
            return Err(SourceError::Unsupported(
                "ACLs: it has no authorizer".into(),
            ));
        }
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED => {
            let text = "the mirror's principal needs DESCRIBE on the cluster to read ACLs";
            return Err(SourceError::Denied(text.into()));
        }
        code => return Err(SourceError::Other(format!("DescribeAcls: {}", code.name()))),
    }
    let count: usize = response.resources.iter().map(|r| r.acls.len()).sum();
    if count > ACLS_MAX {
        let text = format!("the source has {count} ACLs; at most {ACLS_MAX} can be copied");
        return Err(SourceError::Other(text));
    }
    let mut acls = SourceAcls::default();
    for resource in &response.resources {
        for entry in &resource.acls {
            match Acl::described(resource, entry) {
                Ok(acl) => acls.valid.push(acl),
                Err(why) => {
                    let (who, what) = (
                        text_cut(&entry.principal),
                        text_cut(&resource.resource_name),
                    );
                    acls.invalid.insert(format!("{who:?} on {what:?}"), why);
                }
            }
        }
    }
    Ok(acls)
}

#[cfg(test)]
mod tests {
    use tarn_wire::messages::describe_acls_response::{AclDescription, DescribeAclsResource};

    use super::*;

    fn answer(operations: &[i8]) -> DescribeAclsResponse {
        let entry = |operation: &i8| AclDescription {
            principal: "User:alice".into(),
            host: "*".into(),
            operation: *operation,
            permission_type: 3,
            ..Default::default()
        };
        let resource = DescribeAclsResource {
            resource_type: 2,
            resource_name: "t".into(),
            acls: operations.iter().map(entry).collect(),
            ..Default::default()
        };
        DescribeAclsResponse {
            resources: vec![resource],
            ..Default::default()
        }
    }

    #[test]
    fn an_unknown_acl_spoils_itself_and_an_error_is_no_empty_list() {
        let acls = checked(&answer(&[3, 99])).unwrap();
        assert_eq!((acls.valid.len(), acls.invalid.len()), (1, 1));
        assert!(checked(&answer(&vec![3; ACLS_MAX + 1])).is_err());
        let mut disabled = answer(&[]);
        disabled.error_code = ErrorCode::SECURITY_DISABLED.0;
        assert!(checked(&disabled).is_err());
    }
}
