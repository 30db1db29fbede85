//! Collects the problems that a check finds into one bounded item for each subject. Pure.

use std::cmp::Reverse;
use std::fmt::Display;

use tarn_client::text_cut;
pub(super) use tarn_mirror_model::check::{CheckStatus, Item, Problem};
use tarn_mirror_model::config::check::ITEM_IDS;
pub(super) use tarn_mirror_model::remedy::Remedy;
use tarn_mirror_model::remedy::{AdviceList, Scope};
use tarn_security::acl::Operation::{Describe, DescribeConfigs};
use tarn_security::acl::{AclResourceType, Resource, Rights};
use tarn_types::one_line;
use tarn_wire::Str;
use tarn_wire::messages::check_mirror_response::MirrorCheckItem;

/// Maximum number of details of one problem.
const DETAILS_MAX: usize = 50;
/// Maximum number of occurrences of one problem that contribute to its remedies.
const REMEDIED_MAX: usize = 1_000;
/// Maximum number of occurrences of one failing problem that are remembered for a failover.
const REMEMBERED_MAX: usize = 1_000;
const AWAIT_REPLICAS: &str = "No broker is down. Wait until the leaders and replicas are ready.";

/// One occurrence of a problem, whatever the caller may see of it.
#[derive(Clone)]
pub(super) struct Occurrence {
    /// What a caller must be allowed to describe to see the detail.
    pub named: Vec<(AclResourceType, Str)>,
    pub detail: String,
}

/// A problem that has failed its item.
#[derive(Clone)]
pub(super) struct Failure {
    pub item: Item,
    /// When the check ran, in epoch ms.
    pub at_ms: i64,
    pub summary: String,
    pub advice: String,
    pub occurrences: Vec<Occurrence>,
    /// The number of further occurrences.
    pub omitted: usize,
}

/// The occurrences of one problem.
struct Found {
    status: CheckStatus,
    summary: String,
    /// One for each cause that was observed.
    advice: Vec<String>,
    remedies: AdviceList,
    count: usize,
    visible: usize,
    details: Vec<Str>,
    /// Empty unless the problem fails its item.
    occurrences: Vec<Occurrence>,
}

#[derive(Default)]
struct Entry {
    found: Vec<Found>,
    passing: String,
    value: Option<i64>,
}

/// The names that remedies need.
#[derive(Default)]
pub(super) struct Names {
    pub mirror: Str,
    /// The mirror's `bootstrap.servers`.
    pub source: String,
    /// The mirror's principal at the source.
    pub principal: Option<String>,
}

/// What a broker of any release says about a problem.
struct Description<'a> {
    summary: &'a str,
    advice: &'a str,
    remedy: Remedy<'a>,
}

/// The report for one caller. Only its details and commands depend on the caller's permissions.
pub(super) struct Report {
    rights: Rights,
    names: Names,
    entries: [Entry; ITEM_IDS.len()],
    /// If so, waiting replaces the remedy of starting nodes.
    pub is_every_node_up: bool,
}

impl Report {
    pub(super) fn new(rights: Rights, names: Names) -> Report {
        Report {
            rights,
            names,
            entries: Default::default(),
            is_every_node_up: false,
        }
    }

    /// The mirror's principal at the source, if the caller may see principals.
    pub(super) fn principal(&self) -> Option<&str> {
        let principal = self.names.principal.as_deref();
        principal.filter(|_| self.rights.may(Describe, Resource::CLUSTER))
    }

    /// Whether a command may repeat a config of the mirror, and name all of these.
    pub(super) fn may_list<'a>(&self, mut named: impl Iterator<Item = Resource<'a>>) -> bool {
        self.rights
            .may(DescribeConfigs, Resource::mirror(&self.names.mirror))
            && named.all(|resource| self.rights.may(Describe, resource))
    }

    /// Sets the summary that the item has if no problem is found.
    pub(super) fn passing(&mut self, item: Item, summary: impl Into<String>) {
        self.entries[item as usize].passing = summary.into();
    }

    pub(super) fn set_value(&mut self, item: Item, value: i64) {
        self.entries[item as usize].value = Some(value);
    }

    /// Adds an occurrence. Its `detail` is shown to callers that may describe everything `named`.
    /// So is its remedy, which applies to the first topic among them.
    pub(super) fn add(
        &mut self,
        problem: Problem<'_>,
        named: &[Resource<'_>],
        detail: impl Display,
    ) {
        let texts = Description {
            summary: problem.summary,
            advice: problem.advice,
            remedy: problem.remedy,
        };
        self.push(problem.item as usize, problem.status, texts, named, &detail);
    }

    /// Adds what [`Problem::to_wire`] returned on any broker.
    pub(super) fn merge(&mut self, item: &MirrorCheckItem) {
        let index = ITEM_IDS.iter().position(|id| *id == item.id.as_str());
        let (Some(index), Some(detail)) = (index, item.details.first()) else {
            return;
        };
        let topic = item.details.get(1);
        let named = topic.map_or(Resource::CLUSTER, |it| Resource::topic(it));
        let remedy = item
            .remedies
            .first()
            .and_then(|sent| Remedy::named(&sent.kind));
        let texts = Description {
            summary: &item.summary,
            advice: item.remedy.as_deref().unwrap_or_default(),
            remedy: remedy.unwrap_or(Remedy::ResolveError),
        };
        let status = CheckStatus::of(item);
        let found = self.push(index, status, texts, &[named], detail);
        found.count += usize::try_from(item.omitted_details).unwrap_or(0);
    }

    fn push(
        &mut self,
        index: usize,
        status: CheckStatus,
        Description {
            summary,
            advice,
            remedy,
        }: Description<'_>,
        named: &[Resource<'_>],
        detail: &dyn Display,
    ) -> &mut Found {
        let (remedy, advice) = match remedy {
            Remedy::StartNodes if self.is_every_node_up => (Remedy::Wait, AWAIT_REPLICAS),
            _ => (remedy, advice),
        };
        let all = &mut self.entries[index].found;
        let at = all.iter().position(|it| it.summary == summary);
        let at = at.unwrap_or_else(|| {
            all.push(Found {
                status,
                summary: summary.into(),
                advice: Vec::new(),
                remedies: AdviceList::default(),
                count: 0,
                visible: 0,
                details: Vec::new(),
                occurrences: Vec::new(),
            });
            all.len() - 1
        });
        let found = &mut all[at];
        found.count += 1;
        if found.advice.iter().all(|known| known != advice) {
            found.advice.push(advice.into());
        }
        if status == CheckStatus::Fail && found.occurrences.len() < REMEMBERED_MAX {
            let named = named.iter().map(|it| (it.kind, Str::from(it.name)));
            found.occurrences.push(Occurrence {
                named: named.collect(),
                detail: text_cut(&detail.to_string()).to_owned(),
            });
        }
        let is_visible = || named.iter().all(|it| self.rights.may(Describe, *it));
        if found.visible == REMEDIED_MAX || !is_visible() {
            return found;
        }
        found.visible += 1;
        if status > CheckStatus::Pass {
            let topic = named
                .iter()
                .find(|resource| resource.kind == AclResourceType::Topic);
            let scope = Scope {
                mirror: &self.names.mirror,
                source: &self.names.source,
                topic: topic.map(|topic| topic.name),
            };
            found.remedies.add(remedy, scope, advice);
        }
        if found.details.len() < DETAILS_MAX {
            let text = one_line(text_cut(&detail.to_string()));
            found.details.push(text.into());
        }
        found
    }

    /// Takes the problems that fail an item which is not `ignored`.
    pub(super) fn take_failures(&mut self, ignored: &[String], at_ms: i64) -> Vec<Failure> {
        let mut failures = Vec::new();
        for (item, entry) in Item::ALL.into_iter().zip(&mut self.entries) {
            if ignored.iter().any(|id| id == item.id()) {
                continue;
            }
            for found in &mut entry.found {
                let occurrences = std::mem::take(&mut found.occurrences);
                if !occurrences.is_empty() {
                    failures.push(Failure {
                        item,
                        at_ms,
                        summary: found.summary.clone(),
                        advice: found.advice.join(" "),
                        omitted: found.count - occurrences.len(),
                        occurrences,
                    });
                }
            }
        }
        failures
    }

    /// The items of the response. Those that are `ignored` pass.
    pub(super) fn finish(self, ignored: &[String]) -> Vec<MirrorCheckItem> {
        let entries = ITEM_IDS.into_iter().zip(self.entries);
        let items = entries.map(|(id, entry)| {
            let mut item = entry.into_item(id);
            if item.status != CheckStatus::Pass.code() && ignored.iter().any(|it| it == id) {
                item.status = CheckStatus::Pass.code();
                item.summary = format!("Ignored: {}", item.summary).into();
                item.remedies.clear();
            }
            item
        });
        items.collect()
    }
}

impl Entry {
    fn into_item(mut self, id: &'static str) -> MirrorCheckItem {
        self.found.sort_by_key(|it| Reverse(it.status));
        let status = self.found.first().map_or(CheckStatus::Pass, |it| it.status);
        let (mut summaries, mut remedies) = (Vec::new(), Vec::new());
        for it in self.found.iter().filter(|it| it.status > CheckStatus::Pass) {
            summaries.push(match it.summary.ends_with(':') {
                true => format!("{} {}", it.summary, it.count),
                false => it.summary.clone(),
            });
            for advice in &it.advice {
                if !remedies.contains(&advice.as_str()) {
                    remedies.push(advice);
                }
            }
        }
        let remedy = (!remedies.is_empty()).then(|| remedies.join(" ").into());
        if summaries.is_empty() {
            summaries.push(self.passing);
        }
        let count: usize = self.found.iter().map(|it| it.count).sum();
        let mut details = Vec::new();
        let mut typed = AdviceList::default();
        for found in self.found {
            details.extend(found.details);
            typed.append(found.remedies);
        }
        MirrorCheckItem {
            id: Str::from_static(id),
            status: status.code(),
            summary: summaries.join(". ").into(),
            remedy,
            remedies: typed.finish().into_iter().map(Into::into).collect(),
            value: self.value.unwrap_or(-1),
            omitted_details: i32::try_from(count - details.len()).unwrap_or(i32::MAX),
            details,
            ..Default::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FULL: Problem<'_> = Item::Disk.warn("Full:", "Free it.", Remedy::FreeDiskSpace);
    const BROKEN: Problem<'_> = Item::Disk.fail("Broken", "Replace it.", Remedy::RepairDisk);

    #[test]
    fn the_worst_problem_comes_first_and_details_are_bounded() {
        let mut report = Report::new(Rights::ALL, Names::default());
        (0..1_000).for_each(|_| report.add(FULL, &[], "a\n".repeat(5_000)));
        report.merge(&BROKEN.to_wire(None, "b".into()));
        let item = report.finish(&[]).swap_remove(Item::Disk as usize);
        assert_eq!((&*item.id, item.status), ("disk", 2));
        assert_eq!(item.summary, "Broken. Full: 1000");
        assert_eq!(item.remedy.unwrap(), "Replace it. Free it.");
        assert_eq!((item.details.len(), item.omitted_details), (51, 950));
        let kinds = Vec::from_iter(item.remedies.iter().map(|remedy| remedy.kind.as_str()));
        assert_eq!(kinds, ["repair-disk", "free-disk-space"]);
        let is_line = |it: &Str| it.len() <= 1_024 && !it.contains('\n');
        assert!(item.details[0] == "b" && item.details.iter().all(is_line));
    }

    #[test]
    fn each_observed_cause_has_its_remedy_and_only_a_node_that_is_down_is_to_be_started() {
        let offline = FULL.advising("Start it.", Remedy::StartNodes);
        for (is_every_node_up, kind, advice) in [
            (false, "start-nodes", "Start it."),
            (true, "wait", AWAIT_REPLICAS),
        ] {
            let mut report = Report::new(Rights::ALL, Names::default());
            report.is_every_node_up = is_every_node_up;
            report.add(offline, &[], "a");
            report.add(FULL, &[], "b");
            let item = report.finish(&[]).swap_remove(Item::Disk as usize);
            assert_eq!(item.summary, "Full: 2");
            assert_eq!(item.remedy.unwrap().as_str(), format!("{advice} Free it."));
            assert_eq!(item.remedies[0].kind, kind);
        }
    }

    #[test]
    fn the_last_item_has_the_last_id() {
        assert_eq!(ITEM_IDS[Item::Clients as usize..], ["clients"]);
        assert_eq!(Item::ALL.map(Item::id), ITEM_IDS);
    }
}
