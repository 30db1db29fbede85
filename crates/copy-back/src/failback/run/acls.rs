//! The ACLs of the applications: how the two clusters differ, and the requests that make Kafka's
//! equal to Tarn's.
//!
//! With `--copy-acls`, the changes are sent in this order:
//!
//! 1. Create the ACLs that only Tarn has, those that deny first.
//! 2. Delete the ACLs that only Kafka has and that the mirror syncs, those that allow first.
//!
//! A kill leaves the changes up to some point in that order. Kafka then allows nothing that both
//! the old and the new ACLs deny. Nothing is stored, and the next run compares the ACLs again.
//! Deleted ACLs are not saved.

use std::collections::BTreeSet;

use tarn_admin::AdminError;
use tarn_admin::brokers::{Brokers, Result};
use tarn_client::operations::{
    ResourceError, ResourceResult, create_acls, delete_acls, describe_acls,
};
use tarn_metadata::acl::{Acl, AclResourceType, Operation, Permission};
use tarn_mirror_model::config::MirrorConfig;
use tarn_mirror_model::config::acl_rules::{AclRules, Selection};
use tarn_mirror_model::failback::is_checkpoint_group;
use tarn_mirror_model::promotion::fence::has_fence_form;
use tarn_wire::messages as m;
use tarn_wire::{ErrorCode, Str};

/// ACLs in one request.
const CHANGED_AT_ONCE: usize = 500;

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct AclDifferences {
    pub(crate) only_on_tarn: Vec<Acl>,
    /// Those that the mirror had copied, so they were revoked on Tarn or granted on Kafka since.
    pub(crate) only_on_kafka: Vec<Acl>,
}

pub(crate) enum AclComparison {
    Compared(AclDifferences),
    /// With the reason.
    NotCompared(String),
}

enum Listing {
    Acls(Vec<Acl>),
    NoAuthorizer,
    Denied,
}

pub(crate) async fn compare(
    tarn: &Brokers,
    kafka: &Brokers,
    config: &MirrorConfig,
    topics: &BTreeSet<Str>,
) -> Result<AclComparison> {
    let denied = |cluster: &str| {
        AclComparison::NotCompared(format!("that needs DESCRIBE on the {cluster} cluster"))
    };
    let on_tarn = match tarn.retrying(|| list(tarn)).await? {
        Listing::Acls(acls) => acls,
        Listing::NoAuthorizer => return Ok(AclComparison::Compared(AclDifferences::default())),
        Listing::Denied => return Ok(denied("Tarn")),
    };
    let on_kafka = match kafka.retrying(|| list(kafka)).await? {
        Listing::Acls(acls) => acls,
        Listing::NoAuthorizer => {
            return Ok(AclComparison::NotCompared("Kafka has no authorizer".into()));
        }
        Listing::Denied => return Ok(denied("Kafka")),
    };
    let rules = config.acl_rules().map(|rules| AclRules::new(&rules));
    let rules = rules.transpose().map_err(AdminError::failed)?;
    let has_none = on_tarn.is_empty();
    let found = differences(on_tarn, on_kafka, rules.as_ref(), topics);
    if has_none && !found.is_empty() {
        let reason = "Tarn has no ACL at all, so Kafka's may never have been synced";
        return Ok(AclComparison::NotCompared(reason.into()));
    }
    Ok(AclComparison::Compared(found))
}

fn differences(
    on_tarn: Vec<Acl>,
    on_kafka: Vec<Acl>,
    synced: Option<&AclRules>,
    topics: &BTreeSet<Str>,
) -> AclDifferences {
    use AclResourceType::{Group, Topic, TransactionalId};
    let of_applications = |mut acls: Vec<Acl>| {
        // Another program may have deleted the mark of a fence on either cluster. A copy would lock
        // the producers out of Kafka, and a deletion would lift a fence without an unfence.
        acls.retain(|acl| !has_fence_form(acl));
        acls.retain(|acl| match acl.resource_type {
            Group if is_checkpoint_group(&acl.resource_name) => false,
            Topic | Group | TransactionalId => acl.concerns(topics),
            _ => false,
        });
        BTreeSet::from_iter(acls)
    };
    let (on_tarn, on_kafka) = (of_applications(on_tarn), of_applications(on_kafka));
    let was_synced = |acl: &&Acl| synced.is_some_and(|it| it.select(acl) == Selection::Included);
    let only_on_kafka = on_kafka.difference(&on_tarn).filter(was_synced);
    AclDifferences {
        only_on_tarn: on_tarn.difference(&on_kafka).cloned().collect(),
        only_on_kafka: only_on_kafka.cloned().collect(),
    }
}

async fn list(brokers: &Brokers) -> Result<Listing> {
    let listed = describe_acls(&brokers.cluster, &Acl::describe_all()).await?;
    let acls = match listed.as_ref().err().and_then(ResourceError::code) {
        Some(ErrorCode::SECURITY_DISABLED) => return Ok(Listing::NoAuthorizer),
        Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => return Ok(Listing::Denied),
        Some(code) => return Err(brokers.rejected_with(code, "list the ACLs")),
        None => brokers.accepted(listed, "list the ACLs")?,
    };
    // One that Tarn cannot represent was never synced, and stays as it is.
    Ok(Listing::Acls(acls.into_iter().flatten().collect()))
}

pub(crate) async fn is_allowed_on_cluster(kafka: &Brokers, operation: Operation) -> Result<bool> {
    let request = m::DescribeClusterRequest {
        include_cluster_authorized_operations: true,
        ..Default::default()
    };
    let describe = || async {
        let response = kafka.cluster.call_any(&request).await?;
        kafka.check(response.error_code, None, || "describe the cluster".into())?;
        Ok(response.cluster_authorized_operations)
    };
    Ok(kafka.retrying(describe).await? & (1 << operation.code()) != 0)
}

impl AclDifferences {
    pub(crate) fn is_empty(&self) -> bool {
        self.only_on_tarn.is_empty() && self.only_on_kafka.is_empty()
    }

    /// Fails unless Kafka allows the changes.
    pub(crate) async fn check_permission(&self, kafka: &Brokers) -> Result<()> {
        if !is_allowed_on_cluster(kafka, Operation::Alter).await? {
            let message = "--copy-acls needs ALTER on the Kafka cluster";
            return Err(AdminError::Precondition(message.into()));
        }
        Ok(())
    }

    /// What denies is created first and deleted last, so no step allows more than both ends.
    pub(crate) async fn apply(&self, kafka: &Brokers) -> Result<()> {
        let mut created = self.only_on_tarn.clone();
        created.sort_by_key(|acl| acl.permission != Permission::Deny);
        for acls in created.chunks(CHANGED_AT_ONCE) {
            kafka.retrying(|| create(kafka, acls)).await?;
        }
        let mut deleted = self.only_on_kafka.clone();
        deleted.sort_by_key(|acl| acl.permission == Permission::Deny);
        for acls in deleted.chunks(CHANGED_AT_ONCE) {
            kafka.retrying(|| delete(kafka, acls)).await?;
        }
        Ok(())
    }
}

async fn create(kafka: &Brokers, acls: &[Acl]) -> Result<()> {
    let results = create_acls(&kafka.cluster, acls).await?;
    check(kafka, "create", acls, results)
}

async fn delete(kafka: &Brokers, acls: &[Acl]) -> Result<()> {
    let results = delete_acls(&kafka.cluster, acls).await?;
    check(kafka, "delete", acls, results)
}

fn check<T>(
    kafka: &Brokers,
    action: &str,
    acls: &[Acl],
    results: Vec<ResourceResult<T>>,
) -> Result<()> {
    for (acl, result) in acls.iter().zip(results) {
        if let Err(ResourceError::Omitted) = result {
            let message = "Kafka did not report the result of every ACL";
            return Err(AdminError::Retriable(message.into()));
        }
        kafka.accepted(result, &format!("{action} the ACL {acl}"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use tarn_metadata::acl::PatternType;
    use tarn_mirror_model::promotion::fence::fence_of;

    use super::*;

    fn read(principal: &str, topic: &str) -> Acl {
        Acl {
            resource_type: AclResourceType::Topic,
            resource_name: topic.into(),
            pattern_type: PatternType::Literal,
            principal: format!("User:{principal}").into(),
            host: "*".into(),
            operation: Operation::Read,
            permission: Permission::Allow,
        }
    }

    #[test]
    fn only_an_acl_that_the_mirror_had_copied_counts_as_revoked() {
        let topics = BTreeSet::from([Str::from("t")]);
        let rules = AclRules::new(&["TOPIC;*;*;*;User:app.*".to_owned()]).unwrap();
        let on_tarn = vec![read("app-both", "t"), read("new", "t"), read("new", "u")];
        let on_kafka = ["app-both", "app-revoked", "unsynced"].map(|name| read(name, "t"));
        let compare = |on_tarn: &[Acl], rules| {
            differences(on_tarn.to_vec(), on_kafka.to_vec(), rules, &topics)
        };
        let expected = AclDifferences {
            only_on_tarn: vec![read("new", "t")],
            only_on_kafka: vec![read("app-revoked", "t")],
        };
        assert_eq!(compare(&on_tarn, Some(&rules)), expected);
        assert_eq!(compare(&on_tarn, None).only_on_kafka, []);
    }

    #[test]
    fn a_denial_without_a_mark_is_neither_copied_nor_deleted() {
        let topics = BTreeSet::from(["t", "u"].map(Str::from));
        let rules = AclRules::new(&["*".to_owned()]).unwrap();
        let on_tarn = vec![fence_of(&"t".into())];
        let on_kafka = vec![fence_of(&"u".into())];
        assert!(differences(on_tarn, on_kafka, Some(&rules), &topics).is_empty());
    }
}
