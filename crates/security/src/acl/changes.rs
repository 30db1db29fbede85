//! CreateAcls and DeleteAcls as pure decisions for the controller. Not here: their messages.

use std::collections::BTreeSet;

use tarn_metadata::acl::is_synced;
use tarn_metadata::{Acls, Record};
use tarn_wire::Uuid;

use super::{Acl, AclFilter};

/// Most ACLs that one request creates or deletes (Kafka's figure).
pub(super) const CHANGES_MAX: usize = 10_000;
/// Most filters times ACLs of a request with several filters: the controller does nothing else
/// while it compares them.
pub(super) const COMPARISONS_MAX: usize = 10_000_000;

/// A request that is refused as a whole for its size.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TooMany {
    /// ACLs.
    #[error("a request can change at most {CHANGES_MAX} ACLs: change fewer at a time")]
    Acls,
    /// Filters.
    #[error(
        "the number of filters times the number of ACLs exceeds {COMPARISONS_MAX}: send fewer \
         filters at a time"
    )]
    Filters,
}

/// The records that add what is missing of `wanted`. A copy that a mirror made does not count: it
/// goes when the source drops it, and what an operator created has to stay.
pub fn plan_creation(
    acls: &Acls,
    wanted: &BTreeSet<Acl>,
    mut new_id: impl FnMut() -> Uuid,
) -> Result<Vec<Record>, TooMany> {
    if wanted.len() > CHANGES_MAX {
        return Err(TooMany::Acls);
    }
    let is_missing = |acl: &&Acl| acls.ids_of(acl).all(|id| is_synced(&id));
    let missing = wanted.iter().filter(is_missing);
    Ok(missing.map(|acl| acl.to_record(new_id())).collect())
}

/// The records that remove what the filters select, under all ids; and what each one selects.
pub fn plan_deletion(
    acls: &Acls,
    filters: &[AclFilter],
) -> Result<(Vec<Record>, Vec<BTreeSet<Acl>>), TooMany> {
    if filters.len() > 1 && filters.len().saturating_mul(acls.len()) > COMPARISONS_MAX {
        return Err(TooMany::Filters);
    }
    let mut ids = BTreeSet::new();
    let mut selected = vec![BTreeSet::new(); filters.len()];
    let mut left = CHANGES_MAX;
    for (id, acl) in acls.iter() {
        for (filter, selected) in filters.iter().zip(&mut selected) {
            if filter.matches(acl) {
                left = left.checked_sub(1).ok_or(TooMany::Acls)?;
                ids.insert(id);
                selected.insert(acl.clone());
            }
        }
    }
    Ok((ids.into_iter().map(Acl::removal).collect(), selected))
}
