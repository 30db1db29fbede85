//! Creates and deletes ACLs at the source. Not here: which ones (`promotion/fence.rs`).

use tarn_metadata::acl::Acl;
use tarn_wire::messages::{CreateAclsRequest, DeleteAclsRequest};
use tarn_wire::{ErrorCode, Message};

use super::SourceClient;
use crate::seam::SourceError;

/// ACLs in one request. The number is even, so that a fence stays with its mark.
const ACLS_PER_REQUEST_MAX: usize = 500;

pub(super) async fn create(client: &SourceClient, acls: Vec<Acl>) -> Result<(), SourceError> {
    for part in acls.chunks(ACLS_PER_REQUEST_MAX) {
        let creations = part.iter().map(Acl::creation).collect();
        let request = CreateAclsRequest {
            creations,
            ..Default::default()
        };
        let asked = client
            .cluster()?
            .ask_any(&request, CreateAclsRequest::VERSIONS);
        let results = client.note(asked.await)?.results;
        check(
            results.len() == part.len(),
            results.iter().map(|it| it.error_code),
        )?;
    }
    Ok(())
}

pub(super) async fn delete(client: &SourceClient, acls: Vec<Acl>) -> Result<(), SourceError> {
    for part in acls.chunks(ACLS_PER_REQUEST_MAX) {
        let filters = part.iter().map(Acl::deletion).collect();
        let request = DeleteAclsRequest {
            filters,
            ..Default::default()
        };
        let asked = client
            .cluster()?
            .ask_any(&request, DeleteAclsRequest::VERSIONS);
        let results = client.note(asked.await)?.filter_results;
        let matched = results.iter().flat_map(|it| &it.matching_acls);
        let codes = results.iter().map(|it| it.error_code);
        check(
            results.len() == part.len(),
            codes.chain(matched.map(|it| it.error_code)),
        )?;
    }
    Ok(())
}

fn check(is_complete: bool, mut codes: impl Iterator<Item = i16>) -> Result<(), SourceError> {
    match codes.find(|code| *code != 0).map(ErrorCode) {
        None if is_complete => Ok(()),
        None => Err(SourceError::Other(
            "the response is missing ACL results".into(),
        )),
        Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
            let text = "the mirror's principal needs ALTER on the cluster to change ACLs";
            Err(SourceError::Denied(text.into()))
        }
        Some(code) => Err(SourceError::Other(format!(
            "changing ACLs: {}",
            code.name()
        ))),
    }
}
