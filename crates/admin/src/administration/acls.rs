//! Lists, creates and deletes ACLs.

use std::collections::BTreeSet;

use tarn_client::Handle;
use tarn_metadata::acl::{Acl, AclResourceType};
use tarn_wire::messages as m;

use super::connection::{ClusterAdmin, check};
use crate::brokers::Result;
use crate::error::AdminError;

async fn acls_at(broker: Handle) -> Result<BTreeSet<Acl>> {
    let mut requests = vec![Acl::describe_all()];
    // The filter for any type omits mirrors, because Kafka's clients do not know them.
    if broker.versions().has_mirror_acls() {
        requests.push(m::DescribeAclsRequest {
            resource_type_filter: AclResourceType::ClusterMirror.code(),
            ..Acl::describe_all()
        });
    }
    let mut acls = BTreeSet::new();
    for request in requests {
        let response = broker.call(&request).await?;
        check(
            response.error_code,
            &response.error_message,
            "list the ACLs",
        )?;
        for resource in &response.resources {
            for entry in &resource.acls {
                acls.insert(Acl::described(resource, entry).map_err(AdminError::failed)?);
            }
        }
    }
    Ok(acls)
}

impl ClusterAdmin {
    /// Every ACL of the cluster.
    pub async fn acls(&self) -> Result<BTreeSet<Acl>> {
        let list = async || acls_at(self.broker().await?).await;
        self.retry(list).await
    }

    /// Whether the cluster accepts ACLs on mirrors.
    pub async fn has_mirror_acls(&self) -> Result<bool> {
        Ok(self.broker().await?.versions().has_mirror_acls())
    }

    /// Creates those of the ACLs that do not exist.
    pub async fn create_acls(&self, acls: &[Acl]) -> Result<()> {
        let request = m::CreateAclsRequest {
            creations: acls.iter().map(Acl::creation).collect(),
            ..Default::default()
        };
        let send = async || {
            for (it, acl) in self.call(&request).await?.results.iter().zip(acls) {
                check(it.error_code, &it.error_message, &format!("create {acl}"))?;
            }
            Ok(())
        };
        self.retry(send).await?;
        let wanted = BTreeSet::from_iter(acls.iter().cloned());
        let is_applied = async |broker| Ok(acls_at(broker).await?.is_superset(&wanted));
        self.await_applied(is_applied).await
    }

    /// Deletes exactly these ACLs.
    pub async fn delete_acls(&self, acls: &[Acl]) -> Result<()> {
        let request = m::DeleteAclsRequest {
            filters: acls.iter().map(Acl::deletion).collect(),
            ..Default::default()
        };
        let send = async || {
            for result in self.call(&request).await?.filter_results {
                check(result.error_code, &result.error_message, "delete an ACL")?;
                for matched in &result.matching_acls {
                    check(matched.error_code, &matched.error_message, "delete an ACL")?;
                }
            }
            Ok(())
        };
        self.retry(send).await?;
        let deleted = BTreeSet::from_iter(acls.iter().cloned());
        let is_applied = async |broker| Ok(acls_at(broker).await?.is_disjoint(&deleted));
        self.await_applied(is_applied).await
    }
}
