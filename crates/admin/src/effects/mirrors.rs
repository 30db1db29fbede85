//! What the mirrors of a cluster mean for a change to its topics, groups and ACLs.

use std::collections::{BTreeMap, BTreeSet};

use tarn_metadata::acl::Acl;
use tarn_mirror_model::config::MirrorConfig;
use tarn_mirror_model::config::acl_rules::{AclRules, Selection};
use tarn_mirror_model::config::exclusions::Exclusions;
use tarn_mirror_model::notice::Cause;
use tarn_mirror_model::remedy::{Command, Subcommand};
use tarn_mirror_model::state::MirrorState;

use super::effect::EffectKind::{LastCopy, Protection, UndoneByMirror, Unknown};
use super::effect::{Effect, listed};
use crate::client::Admin;
use crate::describe::PartitionRow;
use crate::error::AdminError;
use crate::patterns::select;

/// How a topic relates to its source. Of several partitions, the greatest counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CopyState {
    /// It follows the source.
    Mirroring,
    /// It is paused or failed, or the source does not respond.
    Stalled,
    /// The source no longer has it.
    LostAtSource,
    /// It is writable.
    FailedOver,
}

impl CopyState {
    fn of(row: &PartitionRow) -> CopyState {
        let has_error = row
            .error_message
            .as_ref()
            .is_some_and(|text| !text.is_empty());
        if row.state == MirrorState::Stopped || row.is_removed() {
            CopyState::FailedOver
        } else if row.state == MirrorState::Mirroring
            && row.tarn.source_fault.is_none()
            && !has_error
        {
            CopyState::Mirroring
        } else {
            CopyState::Stalled
        }
    }

    /// Its name in output.
    pub fn name(self) -> &'static str {
        match self {
            CopyState::Mirroring => "mirroring",
            CopyState::Stalled => "stalled",
            CopyState::LostAtSource => "lostAtSource",
            CopyState::FailedOver => "failedOver",
        }
    }
}

struct Mirror {
    name: String,
    config: MirrorConfig,
    topics: BTreeMap<String, CopyState>,
    /// Those of the topics that an exclusion has stopped.
    excluded: BTreeSet<String>,
}

impl Mirror {
    fn copies(&self, topic: &str) -> bool {
        let state = self.topics.get(topic);
        state.is_some_and(|state| *state != CopyState::FailedOver)
    }

    /// Whether all its topics have failed over, so that its patterns add none.
    fn has_taken_over(&self) -> bool {
        let mut states = self.topics.values();
        !self.topics.is_empty() && states.all(|state| *state == CopyState::FailedOver)
    }

    /// Those of `topics` that its patterns add if the source has them.
    fn discovers<'a>(&self, topics: impl IntoIterator<Item = &'a String>) -> Vec<String> {
        let (include, exclude) = self.config.topic_lists();
        select(topics.into_iter().map(String::as_str), &include, &exclude)
    }
}

/// The mirrors into a cluster that the client may describe. Apache Kafka has none.
#[derive(Default)]
pub struct Mirrors {
    mirrors: Vec<Mirror>,
    /// Why some may be missing or incomplete.
    problem: Option<String>,
}

impl Mirrors {
    pub(crate) async fn read(admin: &Admin) -> Result<Mirrors, AdminError> {
        let mut all = Mirrors::default();
        let names = admin.list(None).await?;
        if names.is_empty() {
            return Ok(all);
        }
        let description = admin.describe(None).await?;
        all.problem = description.unreachable_brokers.first().cloned();
        for name in names.into_iter().map(|row| row.mirror) {
            let own = description.of_mirror(&name);
            let notices = own.notices.iter().map(|row| &row.notice);
            let lost = notices.filter(|notice| notice.cause == Cause::LostTopic);
            let lost = BTreeSet::from_iter(lost.map(|notice| notice.item.as_str()));
            let mut topics = BTreeMap::new();
            for row in &own.rows {
                let least = match lost.contains(row.topic.as_str()) {
                    true => CopyState::LostAtSource,
                    false => CopyState::Mirroring,
                };
                let state = topics.entry(row.topic.clone()).or_insert(least);
                *state = CopyState::of(row).max(*state);
            }
            let configs = admin.mirror_config(&name).await.unwrap_or_else(|error| {
                all.problem = Some(error.to_string());
                Vec::new()
            });
            let excluded = own.rows.iter().filter(|row| row.is_excluded());
            all.mirrors.push(Mirror {
                name,
                config: MirrorConfig::new(configs),
                topics,
                excluded: excluded.map(|row| row.topic.clone()).collect(),
            });
        }
        Ok(all)
    }

    pub(crate) fn unknown(problem: &AdminError) -> Mirrors {
        Mirrors {
            mirrors: Vec::new(),
            problem: Some(problem.to_string()),
        }
    }

    /// Says so if the mirrors could not be read completely.
    pub fn doubt(&self) -> Option<Effect> {
        let problem = self.problem.as_ref()?;
        Some(Unknown.with(format!("Cannot describe all mirrors: {problem}")))
    }

    /// The mirror of a topic, and the state of the copy.
    pub fn of_topic(&self, topic: &str) -> Option<(&str, CopyState)> {
        let mirrors = self.mirrors.iter();
        let found = mirrors.filter_map(|mirror| Some((&*mirror.name, *mirror.topics.get(topic)?)));
        found.min_by_key(|(_, state)| *state)
    }

    /// The effects of deleting `topics`, of which some are known to be `empty`.
    pub fn deleting_topics(&self, topics: &[String], empty: &BTreeSet<String>) -> Vec<Effect> {
        let mut by_copy: BTreeMap<_, Vec<&String>> = BTreeMap::new();
        for topic in topics {
            let copy = self.of_topic(topic);
            if copy.is_some() || !empty.contains(topic) {
                by_copy.entry(copy).or_default().push(topic);
            }
        }
        let mut effects = Vec::from_iter(self.doubt());
        for (copy, topics) in by_copy {
            effects.push(deleted_copy(copy, &listed(&topics)));
        }
        for mirror in &self.mirrors {
            let name = &mirror.name;
            let (own, others): (Vec<_>, Vec<_>) =
                mirror.discovers(topics).into_iter().partition(|topic| {
                    let state = mirror.topics.get(topic);
                    state.is_some_and(|state| *state != CopyState::LostAtSource)
                });
            if !own.is_empty() {
                effects.push(Protection.with(format!(
                    "Mirror {name} adds {} to mirror.topics.exclude, unless the source has deleted \
                     it too. To mirror such a topic again: {}",
                    listed(&own),
                    Command::mirror(Subcommand::Add, name).on_topics(["TOPIC"])
                )));
            }
            if !others.is_empty() && !mirror.has_taken_over() {
                effects.push(UndoneByMirror.with(format!(
                    "Mirror {name} creates {} again if the source has such a topic",
                    listed(&others)
                )));
            }
        }
        effects
    }

    /// The effects of creating `topics`.
    pub fn creating_topics(&self, topics: &[String]) -> Vec<Effect> {
        self.effects(|mirror| {
            let taken = mirror.discovers(topics);
            let text = format!(
                "Mirror {} can no longer copy a source topic named {}",
                mirror.name,
                listed(&taken)
            );
            (!taken.is_empty() && !mirror.has_taken_over()).then(|| Protection.with(text))
        })
    }

    /// The effects of changing the configs `keys` of `topics`.
    pub fn altering_topics(&self, topics: &[String], keys: &[&str]) -> Vec<Effect> {
        self.effects(|mirror| {
            let exclusions = Exclusions::of(&mirror.config).ok()?;
            let synced = keys
                .iter()
                .filter(|key| exclusions.reason(key, &[]).is_none());
            let synced = Vec::from_iter(synced);
            let copied = Vec::from_iter(topics.iter().filter(|topic| mirror.copies(topic)));
            let text = format!(
                "Mirror {} restores {} of {} if the source's topic sets it",
                mirror.name,
                listed(&synced),
                listed(&copied)
            );
            (!synced.is_empty() && !copied.is_empty()).then(|| UndoneByMirror.with(text))
        })
    }

    /// The effects of moving or deleting the offsets that `group` has in `topics`.
    pub fn altering_offsets(&self, group: &str, topics: &BTreeSet<&str>) -> Vec<Effect> {
        self.effects(|mirror| {
            let (include, exclude) = mirror.config.group_lists();
            select([group].into_iter(), &include, &exclude).pop()?;
            let copied = Vec::from_iter(topics.iter().filter(|topic| mirror.copies(topic)));
            let text = format!(
                "If the source has group {group}, mirror {} restores its offsets in {}: lower or \
                 deleted ones at the next sync (every 30 s by default), higher ones only when \
                 the source passes them or in a switchover. A failover before then can use the \
                 changed offsets. To keep the change, make it after the failover",
                mirror.name,
                listed(&copied)
            );
            (!copied.is_empty()).then(|| UndoneByMirror.with(text))
        })
    }

    /// The effects of deleting `acls`.
    pub fn deleting_acls(&self, acls: &[Acl]) -> Vec<Effect> {
        self.effects(|mirror| {
            let rules = AclRules::new(&mirror.config.acl_rules()?).ok()?;
            let is_syncing = !mirror.has_taken_over();
            let topics = mirror.topics.keys();
            let moved = topics.filter(|it| !mirror.copies(it) && !mirror.excluded.contains(*it));
            let moved = moved.map(|topic| topic.clone().into()).collect();
            let is_synced =
                |acl: &Acl| rules.select(acl) == Selection::Included && !acl.concerns(&moved);
            let text = format!(
                "Mirror {} copies such an ACL again while the source has it",
                mirror.name
            );
            (is_syncing && acls.iter().any(is_synced)).then(|| UndoneByMirror.with(text))
        })
    }

    fn effects(&self, of_mirror: impl Fn(&Mirror) -> Option<Effect>) -> Vec<Effect> {
        let effects = self.mirrors.iter().filter_map(of_mirror);
        effects.chain(self.doubt()).collect()
    }
}

fn deleted_copy(copy: Option<(&str, CopyState)>, topics: &str) -> Effect {
    match copy {
        None => LastCopy.with(format!(
            "This may be the last copy of {topics}: no mirror into this cluster is known to have \
             written the records"
        )),
        Some((mirror, CopyState::Mirroring)) => Protection.with(format!(
            "This is the standby copy of {topics} in mirror {mirror}. Only the source's remains"
        )),
        Some((mirror, CopyState::Stalled)) => LastCopy.with(format!(
            "This may be the last copy of {topics}: mirror {mirror} cannot confirm that the source \
             still has the records"
        )),
        Some((mirror, CopyState::LostAtSource)) => LastCopy.with(format!(
            "This is the last copy of {topics}, which the source has lost. To see what an undo \
             would return: {}",
            Command::mirror(Subcommand::Undo, mirror).on_topics(["TOPIC"])
        )),
        Some((mirror, CopyState::FailedOver)) => LastCopy.with(format!(
            "This may be the last copy of what was written to {topics} since the failover of \
             mirror {mirror}"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_topic_that_follows_its_source_or_is_empty_is_not_a_last_copy() {
        use CopyState::{FailedOver, LostAtSource, Mirroring, Stalled};
        for (state, is_empty, include, expected) in [
            (None, false, "", &[LastCopy][..]),
            (None, true, "", &[]),
            (None, true, "t.*", &[UndoneByMirror]),
            (Some(Mirroring), true, "", &[Protection]),
            (Some(Mirroring), false, ".*", &[Protection, Protection]),
            (Some(Stalled), false, "", &[LastCopy]),
            (Some(LostAtSource), false, "", &[LastCopy]),
            (Some(LostAtSource), false, ".*", &[LastCopy, UndoneByMirror]),
            (Some(FailedOver), false, "", &[LastCopy]),
        ] {
            let mirror = Mirror {
                name: "m".into(),
                config: MirrorConfig::new([("mirror.topics.include", include)]),
                topics: BTreeMap::from_iter(state.map(|state| ("t".to_owned(), state))),
                excluded: BTreeSet::new(),
            };
            let mirrors = Mirrors {
                mirrors: vec![mirror],
                problem: None,
            };
            let empty = BTreeSet::from_iter(is_empty.then(|| "t".to_owned()));
            let effects = mirrors.deleting_topics(&["t".into()], &empty);
            let kinds = Vec::from_iter(effects.iter().map(|effect| effect.kind));
            assert_eq!(kinds, expected, "{state:?} {is_empty} {include}");
        }
    }
}
