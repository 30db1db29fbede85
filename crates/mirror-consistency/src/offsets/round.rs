//! One round: what is asked in which order, and which groups and partitions take part. Not here:
//! when rounds run (`schedule`, `final_sync`), and the rules for one offset (`plan`).

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use tarn_metadata::{GroupType, Image, Membership, SHARE_VERSION};
use tarn_mirror_control::broker::Broker;
use tarn_mirror_model::config::MirrorConfig;
use tarn_mirror_model::config::output_rules::OutputRules;
use tarn_mirror_model::config::patterns::Patterns;
use tarn_mirror_model::notice::SourceRule;
use tarn_mirror_model::task::blocking;
use tarn_mirror_source::seam::Reachability;
use tarn_mirror_source::seam::groups::{GroupOffset, GroupQuery, SourceGroup, SourceGroups};
use tarn_types::TopicIdPartition;
use tarn_wire::messages::read_group_offsets_response::StoredOffset;
use tarn_wire::messages::write_group_offsets_request::{WrittenGroup, WrittenOffset};
use tarn_wire::{Str, Uuid};
use tokio::time::Instant;

use super::bounds::{self, Bounds};
use super::coordinators::{Coordinators, GroupsHere, LocalGroups};
use super::{GroupSync, plan};

/// How long the source has for its groups, at least.
pub(super) const SOURCE_LIMIT: Duration = Duration::from_secs(10);

/// Names of topics with their local ids.
pub(crate) type Topics = HashMap<Str, Uuid>;

/// Which groups a mirror syncs.
#[derive(Clone)]
pub(crate) struct Selection {
    include: Arc<Patterns>,
    exclude: Arc<Patterns>,
    local: Arc<dyn LocalGroups>,
    has_share_groups: bool,
}

impl Selection {
    pub(crate) fn selects_any(&self) -> bool {
        !self.include.is_empty()
    }

    /// Why a group is not among them.
    pub(crate) fn rejects(&self, group: &str) -> Option<&'static str> {
        if !self.local.accepts_id(group) {
            Some("its id is empty or too long for this cluster")
        } else if self.exclude.matches(group) {
            Some("it matches mirror.groups.exclude")
        } else if !self.include.matches(group) {
            Some("it does not match mirror.groups.include")
        } else {
            None
        }
    }
}

/// What a group has for one partition, at the source and here.
#[derive(Clone, Copy, Default)]
pub(crate) struct Pair<'a> {
    pub source: Option<&'a GroupOffset>,
    pub here: Option<&'a StoredOffset>,
}

/// The groups of both clusters.
pub(crate) struct BothSides {
    pub selection: Selection,
    pub source: Arc<SourceGroups>,
    pub here: GroupsHere,
}

impl BothSides {
    /// The groups that the source has, or had at an earlier sync.
    pub(super) fn ids(&self) -> BTreeSet<&Str> {
        let here = self.here.groups.iter();
        let synced = here.filter(|(_, group)| group.offsets.iter().any(|it| it.source_offset >= 0));
        let synced = synced.map(|(id, _)| id);
        synced.chain(self.source.groups.keys()).collect()
    }

    /// The share groups that have start offsets here. Nothing tells whether those were synced.
    pub(super) fn share_groups_here(&self) -> impl Iterator<Item = &Str> {
        let here = self.here.groups.iter();
        here.filter(|(_, it)| it.is_share && !it.offsets.is_empty())
            .map(|(id, _)| id)
    }

    /// Whether it is a share group at the source, or here if the source has no offsets for it.
    pub(super) fn is_share(&self, id: &str) -> bool {
        match self.source.groups.get(id) {
            Some(SourceGroup::Offsets(_)) => self.source.types.get(id) == Some(&GroupType::Share),
            _ => self.here.groups.get(id).is_some_and(|it| it.is_share),
        }
    }

    /// Whether it is a share group on only one of the clusters.
    pub(super) fn has_other_type(&self, id: &str) -> bool {
        let here = self.here.groups.get(id);
        here.is_some_and(|it| it.is_share != self.is_share(id))
    }

    /// Whether it is a share group that this cluster cannot store.
    pub(super) fn is_disabled(&self, id: &str) -> bool {
        self.is_share(id) && !self.selection.has_share_groups
    }

    /// Why nothing is written for a group.
    pub(crate) fn skipped_because(&self, id: &str) -> Option<&str> {
        if let Some(why) = self.selection.rejects(id) {
            Some(why)
        } else if let Some(SourceGroup::Skipped(why)) = self.source.groups.get(id) {
            Some(why)
        } else if self.source.groups.get(id) == Some(&SourceGroup::Denied) {
            Some("the mirror lacks DESCRIBE on it at the source")
        } else if self.is_disabled(id) {
            Some("it is a share group, and share.version is 0 here")
        } else if !self.here.knows(id) {
            Some("its coordinator here did not answer")
        } else if self.has_other_type(id) {
            Some("it is a share group on only one of the clusters")
        } else {
            let here = self.here.groups.get(id)?;
            let pending = "an open transaction has pending offsets for it here";
            let members = here.has_members.then_some("it has members here");
            members.or(here.has_pending_offsets.then_some(pending))
        }
    }

    pub(crate) fn pairs(&self, id: &str) -> BTreeMap<TopicIdPartition, Pair<'_>> {
        let mut pairs = BTreeMap::<_, Pair<'_>>::new();
        if let Some(SourceGroup::Offsets(offsets)) = self.source.groups.get(id) {
            for (key, offset) in offsets {
                pairs.entry(*key).or_default().source = Some(offset);
            }
        }
        let here = self
            .here
            .groups
            .get(id)
            .filter(|_| !self.has_other_type(id));
        for stored in here.into_iter().flat_map(|group| &group.offsets) {
            pairs.entry(plan::key(stored)).or_default().here = Some(stored);
        }
        pairs
    }

    /// Has `decide` look at each offset of each group that is not skipped.
    pub(crate) fn writes(
        &self,
        summary: &mut Summary,
        mut decide: impl FnMut(TopicIdPartition, Pair<'_>) -> Option<WrittenOffset>,
    ) -> Vec<WrittenGroup> {
        let mut groups = Vec::new();
        for id in self.ids() {
            let kind = self.source.types.get(id);
            if let (Some(kind), Some(SourceGroup::Offsets(_))) = (kind, self.source.groups.get(id))
            {
                *summary.types.entry(*kind).or_default() += 1;
            }
            if let Some(why) = self.skipped_because(id) {
                if self.selection.rejects(id).is_none() {
                    summary.skipped.insert(id.clone(), why.to_owned());
                }
                continue;
            }
            summary.groups += 1;
            let is_share = self.is_share(id);
            let offsets = self
                .pairs(id)
                .into_iter()
                .filter_map(|(key, pair)| match is_share {
                    true => plan::share(pair.here, |here| decide(key, Pair { here, ..pair })),
                    false => decide(key, pair),
                });
            groups.extend(written(id, is_share, offsets));
        }
        groups
    }
}

/// The writes of a group, if there are any.
pub(super) fn written(
    id: &Str,
    is_share: bool,
    offsets: impl Iterator<Item = WrittenOffset>,
) -> Option<WrittenGroup> {
    let group = WrittenGroup {
        group_id: id.clone(),
        offsets: offsets.collect(),
        is_share,
        ..Default::default()
    };
    (!group.offsets.is_empty()).then_some(group)
}

/// What came of a round.
#[derive(Debug, Default)]
pub(crate) struct Summary {
    /// Groups that follow the source.
    pub groups: usize,
    /// Groups that the patterns select and that do not, with the reason.
    pub skipped: BTreeMap<Str, String>,
    /// How many selected groups of each type have offsets at the source.
    pub types: BTreeMap<GroupType, usize>,
    pub offsets_written: u64,
    pub offsets_held_back: usize,
    /// Empty: the round was complete. Names no group.
    pub problems: BTreeSet<String>,
}

impl Summary {
    pub(crate) fn failed(problem: String) -> Summary {
        Summary {
            problems: [problem].into(),
            ..Summary::default()
        }
    }
}

/// What the rounds of one mirror work with.
pub(crate) struct Round<'a> {
    pub sync: &'a GroupSync,
    pub broker: &'a Broker,
    pub mirror: &'a Str,
    pub coordinators: Coordinators<'a>,
    /// Ask the source whether it hides the groups that have offsets in this cluster.
    pub finds_hidden: bool,
}

impl<'a> Round<'a> {
    pub(crate) fn new(
        sync: &'a GroupSync,
        local: &'a Arc<dyn LocalGroups>,
        mirror: &'a Str,
    ) -> Round<'a> {
        let broker = &*sync.broker;
        Round {
            sync,
            broker,
            mirror,
            coordinators: Coordinators { broker, local },
            finds_hidden: false,
        }
    }

    pub(super) fn config(&self) -> MirrorConfig {
        let image = self.broker.image();
        MirrorConfig::of(&image, self.mirror, &self.broker.settings)
    }

    pub(crate) async fn selection(&self) -> Result<Selection, String> {
        let (include, exclude) = self.config().group_lists();
        let compiled = async |list| Patterns::prepared(list).await.map_err(|e| e.to_string());
        Ok(Selection {
            include: compiled(include).await?,
            exclude: compiled(exclude).await?,
            local: self.coordinators.local.clone(),
            has_share_groups: self.broker.image().feature(SHARE_VERSION) > 0,
        })
    }

    pub(crate) async fn output_rules(&self) -> Result<OutputRules, String> {
        let list = self.config().group_outputs();
        if list.is_empty() {
            return Ok(OutputRules::default());
        }
        let rules = blocking(move || OutputRules::new(&list)).await;
        rules.map_err(|why| format!("mirror.groups.outputs: {why}"))
    }

    /// The topics of the mirror that exist here and are `wanted`.
    pub(crate) fn topics(&self, image: &Image, wanted: impl Fn(&Membership) -> bool) -> Topics {
        image
            .members_of(self.mirror)
            .filter(|(_, member)| !member.is_wanted() && wanted(member))
            .map(|(name, member)| (name.clone(), member.topic_id))
            .collect()
    }

    /// A source that is known to be dead is not asked; the refresh finds out when it is back.
    pub(super) async fn ask_source(
        &self,
        selection: &Selection,
        topics: Topics,
        expected: Vec<Str>,
        deadline: Instant,
    ) -> SourceGroups {
        if topics.is_empty() || selection.include.is_empty() {
            return SourceGroups::default();
        }
        let source = self.sync.refresher.source(self.mirror);
        let why = match source.map(|source| (source.reachability(), source)) {
            None => "the mirror is starting".to_owned(),
            Some((Reachability::Unreachable { reason, fault, .. }, _)) if self.watches_source() => {
                format!("{}: {reason}", SourceRule::of(fault).group_error)
            }
            Some((_, source)) => {
                let selection = selection.clone();
                let query = GroupQuery {
                    selects: Arc::new(move |group| selection.rejects(group).is_none()),
                    topics,
                    expected,
                    deadline,
                };
                return source.groups(query).await;
            }
        };
        SourceGroups {
            problems: [why].into(),
            ..Default::default()
        }
    }

    /// Whether the refresh runs on this broker; elsewhere a verdict about the source may be old.
    fn watches_source(&self) -> bool {
        self.sync.store.is_name_coordinator(self.mirror) || self.sync.life.leads_any(self.mirror)
    }

    /// Asks everybody, in the order on which the compare-and-set rests.
    pub(super) async fn gather(
        &self,
        topics: Topics,
        source_limit: Duration,
        problems: &mut BTreeSet<String>,
    ) -> Option<(BothSides, Bounds)> {
        let selection = self.selection().await;
        let selection = selection.map_err(|why| problems.insert(why)).ok()?;
        if topics.is_empty() || selection.include.is_empty() {
            return None;
        }
        let ids: Vec<Uuid> = topics.values().copied().collect();
        let here = self.coordinators.read(&ids).await;
        let deadline = Instant::now() + source_limit;
        let local = here.groups.iter().filter(|(id, group)| {
            self.finds_hidden && !group.offsets.is_empty() && selection.rejects(id).is_none()
        });
        let expected = local.map(|(id, _)| id.clone()).collect();
        let source = self
            .ask_source(&selection, topics, expected, deadline)
            .await;
        problems.extend(here.problems.iter().chain(&source.problems).cloned());
        let sides = BothSides {
            selection,
            source: Arc::new(source),
            here,
        };
        if sides.ids().is_empty()
            && sides.share_groups_here().next().is_none()
            && !self.finds_hidden
        {
            return None;
        }
        let bounds = bounds::of_cluster(self.sync, self.mirror, &ids, problems).await;
        Some((sides, bounds))
    }

    /// Writes what differs between the sides, unless a topic has changed since `image`.
    pub(crate) async fn write(
        &self,
        image: &Image,
        sides: &BothSides,
        bounds: &Bounds,
        summary: &mut Summary,
    ) {
        let groups = regular_writes(sides, bounds, summary);
        let written = self.coordinators.write(image.offset(), groups).await;
        summary.offsets_written = written.offsets;
        summary.problems.extend(written.problems);
        let reports = reports_to_groups_in_use(sides);
        self.coordinators.write(image.offset(), reports).await;
    }
}

/// See [`plan::report`].
fn reports_to_groups_in_use(sides: &BothSides) -> Vec<WrittenGroup> {
    let mut groups = Vec::new();
    for (id, group) in &sides.here.groups {
        let is_in_use = group.has_members || group.has_pending_offsets;
        if is_in_use && !group.is_share && sides.selection.rejects(id).is_none() {
            let pairs = sides.pairs(id).into_values();
            let reports = pairs.filter_map(|pair| plan::report(pair.source?, pair.here?));
            groups.extend(written(id, false, reports));
        }
    }
    groups
}

fn regular_writes(sides: &BothSides, bounds: &Bounds, summary: &mut Summary) -> Vec<WrittenGroup> {
    let (mut held_back, mut waits) = (0, false);
    let groups = sides.writes(summary, |key, Pair { source, here }| {
        let log = bounds.get(&key).filter(|log| log.mirroring);
        waits |= log.is_none() && source.is_some();
        let there = source.map(|it| it.offset);
        let there = there.or(here.map(|it| it.source_offset));
        held_back += usize::from(there > Some(log?.high_watermark));
        plan::sync(source, here, log?)
    });
    summary.offsets_held_back = held_back;
    if waits {
        let text = "some offsets are waiting for partitions that are not MIRRORING";
        summary.problems.insert(text.to_owned());
    }
    groups
}
