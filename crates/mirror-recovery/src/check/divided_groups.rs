//! The groups that a promote of some topics divides between the clusters.
//!
//! A group's members connect to one cluster. If they stay on the source, they remain a stable group
//! that receives nothing more of the promoted topics, and they report no error.

use std::collections::BTreeSet;
use std::time::Duration;

use tarn_client::text_cut;
use tarn_metadata::DesiredState;
use tarn_mirror_control::refresh::ask::within;
use tarn_mirror_model::config::patterns::Patterns;
use tarn_mirror_model::findings::{Finding, FindingKind};
use tarn_mirror_model::lists;
use tarn_mirror_source::seam::{Source, SourceError};
use tarn_security::acl::Operation::Describe;
use tarn_security::acl::{Resource, Rights};
use tarn_wire::Str;
use tokio::time::Instant;

use super::{Checks, survey};

/// How long the source has for the three questions together. The list of all topics can take most.
const SOURCE_WAIT: Duration = Duration::from_secs(24);
/// Stands for a name that the caller may not describe.
const HIDDEN: &str = "(hidden)";

/// A group with offsets in promoted topics, and in topics that stay on the source.
#[derive(Debug, PartialEq, Eq)]
struct Divided<'a> {
    group: &'a Str,
    moving: Vec<&'a Str>,
    staying: Vec<&'a Str>,
}

impl<'a> Divided<'a> {
    fn of(
        (group, topics): (&'a Str, &'a BTreeSet<Str>),
        promoted: &BTreeSet<Str>,
        stays: impl Fn(&str) -> bool,
    ) -> Option<Divided<'a>> {
        let (moving, mut staying): (Vec<_>, Vec<_>) =
            topics.iter().partition(|topic| promoted.contains(*topic));
        staying.retain(|topic| stays(topic));
        (!moving.is_empty() && !staying.is_empty()).then_some(Divided {
            group,
            moving,
            staying,
        })
    }

    fn finding(&self, has_members: bool, rights: &Rights) -> Finding {
        let names = |topics: &[&Str]| {
            let shown = topics.iter().map(|topic| {
                let is_visible = rights.may(Describe, Resource::topic(topic));
                if is_visible { topic.as_str() } else { HIDDEN }
            });
            lists::names(BTreeSet::from_iter(shown))
        };
        let group = match rights.may(Describe, Resource::group(self.group)) {
            true => text_cut(self.group),
            false => HIDDEN,
        };
        let (moving, staying) = (names(&self.moving), names(&self.staying));
        let fact = format!("Group {group} reads {moving}, and also {staying}, which will not move");
        if has_members {
            let text = format!(
                "{fact}. Its members on the source would silently stop receiving {moving}. Promote \
                 these topics together, or stop the members"
            );
            Finding::blocker(FindingKind::DividedGroup, text)
        } else {
            let text = format!("{fact}. On the source, it receives nothing more of {moving}");
            Finding::warning(FindingKind::DividedGroup, text)
        }
    }
}

impl Checks {
    /// One finding for each group that a promote of `promoted` divides. It leaves out the groups
    /// and topics that the operator has excluded or ignored.
    pub(crate) async fn divided_groups(
        &self,
        mirror: &str,
        source: &dyn Source,
        promoted: &BTreeSet<Str>,
        rights: &Rights,
    ) -> Result<Vec<Finding>, SourceError> {
        let (image, config) = (self.broker.image(), self.broker.config(mirror));
        let ignored = Patterns::prepared(config.check_settings().ignored_names).await;
        let excluded = Patterns::prepared(config.group_lists().1).await;
        let (ignored, excluded) = (ignored.unwrap_or_default(), excluded.unwrap_or_default());
        let stays = |topic: &str| {
            let desired = image.membership(topic).map(|member| member.desired);
            desired != Some(DesiredState::Stopped) && !ignored.matches(topic)
        };
        let deadline = Instant::now() + SOURCE_WAIT;
        let left_ms = || (deadline - Instant::now()).as_millis() as u64;
        let topics = within(left_ms(), survey::topics(&self.broker, source)).await?;
        let mut others = topics.keys().filter(|topic| !promoted.contains(*topic));
        if !others.any(|topic| stays(topic)) {
            return Ok(Vec::new());
        }
        let mut groups = survey::groups(source, &topics, deadline).await?;
        groups.retain(|group, _| !ignored.matches(group) && !excluded.matches(group));
        let divided = groups.iter();
        let divided = Vec::from_iter(divided.filter_map(|it| Divided::of(it, promoted, stays)));
        if divided.is_empty() {
            return Ok(Vec::new());
        }
        let ids = BTreeSet::from_iter(divided.iter().map(|it| it.group.clone()));
        let active = within(left_ms(), source.groups_with_members(ids)).await?;
        let finding = |it: &Divided<'_>| it.finding(active.contains(it.group), rights);
        Ok(divided.iter().map(finding).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(list: &str) -> BTreeSet<Str> {
        list.split(' ').map(Str::from).collect()
    }

    #[test]
    fn a_group_is_divided_if_it_reads_a_promoted_topic_and_one_that_stays() {
        let (group, promoted) = (Str::from("lake"), names("orders refunds"));
        for (reads, is_divided) in [
            ("orders payments", true),
            ("orders refunds", false),
            ("orders moved", false),
            ("payments", false),
        ] {
            let topics = names(reads);
            let divided = Divided::of((&group, &topics), &promoted, |topic| topic != "moved");
            assert_eq!(divided.is_some(), is_divided, "{reads}");
            for has_members in [false, true].into_iter().filter(|_| is_divided) {
                let finding = divided.as_ref().unwrap().finding(has_members, &Rights::ALL);
                let start = "Group lake reads orders, and also payments, which will not move";
                assert!(finding.text.starts_with(start), "{finding:?}");
                assert_eq!(finding.blocking, has_members);
            }
        }
    }
}
