//! Commits the offsets of a group so that they last until the group starts on Kafka.
//!
//! Kafka deletes an offset `offsets.retention.minutes` after its last commit, except in a classic
//! group that has had members. There it counts from when the group became empty, a commit does not
//! restart that clock, and no API reports it. OffsetCommit v2 to v4 can replace the clock with a
//! retention time, which applies until the group's own next commit in that partition.
//!
//! That retention time is unlimited. After a limited one, Kafka would delete the offset of an idle
//! partition as soon as the running application was stopped for a moment.
//!
//! A group that has not used Tarn keeps Kafka's clock, so an abandoned group still expires. For any
//! other group, these are the steps:
//!
//! 1. Commit the offsets that do not change again, with their metadata. A kill moves no offset.
//! 2. Commit the translated offsets. `groups.rs` says what a kill leaves.

use std::collections::{BTreeMap, BTreeSet};

use tarn_admin::brokers::{Brokers, Group, Key, OffsetKind, Offsets, Result};
use tarn_client::Retention;
use tarn_wire::Str;

use crate::copy::groups::commit_with_retention;

/// What a translation does to the offsets that one group has on Kafka.
#[derive(Default)]
pub(crate) struct OffsetChanges {
    pub(crate) translated: Offsets,
    /// The offsets that stay, except for those that an earlier run has handled.
    pub(crate) unchanged: Offsets,
    /// Whether a translated offset results from a commit on Tarn.
    pub(crate) has_advanced: bool,
}

/// The time from which Kafka counts the retention of a group's offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Clock {
    LastCommit,
    LastMember,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Lifetime {
    retention: Retention,
    renews_unchanged: bool,
}

fn lifetime(has_used_tarn: bool, clock: Clock) -> Lifetime {
    let retention = match clock {
        Clock::LastMember if has_used_tarn => Retention::Unlimited,
        Clock::LastMember | Clock::LastCommit => Retention::Default,
    };
    Lifetime {
        retention,
        renews_unchanged: has_used_tarn,
    }
}

/// What ListGroups reports on both clusters.
#[derive(Default)]
pub(crate) struct ListedGroups {
    had_members_on_tarn: BTreeSet<Str>,
    on_kafka: BTreeMap<Str, Group>,
}

impl ListedGroups {
    pub(crate) async fn new(on_tarn: &[(Group, Offsets)], kafka: &Brokers) -> Result<ListedGroups> {
        let mut listed = ListedGroups::default();
        if on_tarn.is_empty() {
            return Ok(listed);
        }
        for (group, _) in on_tarn {
            if group.has_had_members {
                listed.had_members_on_tarn.insert(group.id.clone());
            }
        }
        for group in kafka.groups().await? {
            listed.on_kafka.insert(group.id.clone(), group);
        }
        Ok(listed)
    }

    fn has_members_on_kafka(&self, group: &Str) -> bool {
        let listed = self.on_kafka.get(group);
        listed.is_some_and(|listed| listed.has_members)
    }

    /// The offsets that a group has on Kafka in the partitions of `on_tarn`.
    pub(crate) async fn offsets_on_kafka(
        &self,
        kafka: &Brokers,
        group: &Str,
        on_tarn: &Offsets,
    ) -> Result<Offsets> {
        let kind = match self.has_members_on_kafka(group) {
            true => OffsetKind::Latest,
            false => OffsetKind::Stable,
        };
        let is_selected = |key: &Key| on_tarn.contains_key(key);
        kafka.group_offsets(group, kind, &is_selected).await
    }

    /// Returns false if the translated offsets were rejected because the group has members.
    pub(crate) async fn commit(
        &self,
        kafka: &Brokers,
        group: &Str,
        changes: &OffsetChanges,
    ) -> Result<bool> {
        let has_used_tarn = changes.has_advanced || self.had_members_on_tarn.contains(group);
        // A commit creates a missing group as one that has never had members.
        let clock = match self.on_kafka.get(group) {
            Some(listed) if listed.is_classic() && listed.has_had_members => Clock::LastMember,
            _ => Clock::LastCommit,
        };
        let Lifetime {
            retention,
            renews_unchanged,
        } = lifetime(has_used_tarn, clock);
        // Members keep the offsets from expiring, and may have committed later ones by now.
        if renews_unchanged && !self.has_members_on_kafka(group) {
            let renewal = commit_with_retention(kafka, group, &changes.unchanged, retention).await;
            // The plan has not checked a group that has had its first member on Tarn since.
            if let Err(error) = renewal
                && !error.is_denial()
            {
                return Err(error);
            }
        }
        commit_with_retention(kafka, group, &changes.translated, retention).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_offsets_of_a_group_that_has_used_tarn_outlast_kafkas_clock() {
        for (has_used_tarn, clock, retention, renews_unchanged) in [
            (true, Clock::LastMember, Retention::Unlimited, true),
            (true, Clock::LastCommit, Retention::Default, true),
            (false, Clock::LastMember, Retention::Default, false),
            (false, Clock::LastCommit, Retention::Default, false),
        ] {
            let expected = Lifetime {
                retention,
                renews_unchanged,
            };
            let actual = lifetime(has_used_tarn, clock);
            assert_eq!(actual, expected, "{has_used_tarn} {clock:?}");
        }
    }
}
