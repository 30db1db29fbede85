//! Lists, creates and deletes ACLs.

use std::collections::BTreeSet;

use tarn_client::{Handle, operations};
use tarn_metadata::acl::{Acl, AclResourceType};
use tarn_wire::messages as m;

use super::connection::{ClusterAdmin, accepted};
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
        let listed = operations::describe_acls(&broker, &request).await?;
        for acl in accepted(listed, "list the ACLs")? {
            acls.insert(acl.map_err(AdminError::failed)?);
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
        let send = async || {
            let results = operations::create_acls(self, acls).await?;
            for (result, acl) in results.into_iter().zip(acls) {
                accepted(result, &format!("create {acl}"))?;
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
        let send = async || {
            for result in operations::delete_acls(self, acls).await? {
                accepted(result, "delete an ACL")?;
            }
            Ok(())
        };
        self.retry(send).await?;
        let deleted = BTreeSet::from_iter(acls.iter().cloned());
        let is_applied = async |broker| Ok(acls_at(broker).await?.is_disjoint(&deleted));
        self.await_applied(is_applied).await
    }
}
