//! Creates and deletes ACLs at the source. Not here: which ones (`promotion/fence.rs`).
//!
//! The ACLs are sent in their order, in one request after the other. A kill leaves the changes of
//! the first requests, and the source may still apply the last one. The caller has stored its
//! intent, and reads the source's ACLs again before it repeats a change.

use tarn_client::operations::{Repeating, ResourceResult, create_acls, delete_acls};
use tarn_metadata::acl::Acl;
use tarn_wire::ErrorCode;

use super::SourceClient;
use crate::seam::SourceError;

/// ACLs in one request. The number is even, so that a fence is created together with its mark.
const ACLS_PER_REQUEST_MAX: usize = 500;

pub(super) async fn create(client: &SourceClient, acls: Vec<Acl>) -> Result<(), SourceError> {
    for part in acls.chunks(ACLS_PER_REQUEST_MAX) {
        let results = create_acls(&Repeating(client.cluster()?), part).await;
        check(client.note(results)?)?;
    }
    Ok(())
}

pub(super) async fn delete(client: &SourceClient, acls: Vec<Acl>) -> Result<bool, SourceError> {
    let mut has_existed = false;
    for part in acls.chunks(ACLS_PER_REQUEST_MAX) {
        let results = delete_acls(&Repeating(client.cluster()?), part).await;
        let results = client.note(results)?;
        has_existed |= results.iter().any(|result| matches!(result, Ok(true)));
        check(results)?;
    }
    Ok(has_existed)
}

fn check<T>(results: Vec<ResourceResult<T>>) -> Result<(), SourceError> {
    let Some(error) = results.into_iter().find_map(Result::err) else {
        return Ok(());
    };
    match error.code() {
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
