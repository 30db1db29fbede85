//! Which group configs of a source are stored here (docs/mirroring.md). Pure.
//!
//! A hidden key of the mirror holds each value that it has copied. A stored value that differs from
//! this mark was set on this cluster, and is kept.

use std::collections::{BTreeMap, BTreeSet};

use tarn_metadata::config;
use tarn_metadata::group_config::{GROUP_CONFIGS, GroupDefaults};
use tarn_metadata::{ConfigResource, Configs, DesiredState, Image, Record, ResourceType};
use tarn_wire::Str;
use tarn_wire::messages::ConfigRecord;

use super::definition::{config_record, hidden_keys};
use super::omissions;
use super::rejoin::has_rejoined;
use super::standby::has_taken_over;

/// Followed by `CONFIG:GROUP`.
const MARK_PREFIX: &str = ".group.";

/// What makes the configs of one group follow the source.
#[derive(Debug, Default)]
pub(crate) struct GroupPlan {
    pub records: Vec<Record>,
    /// The configs that this cluster rejects, each with the reason.
    pub rejected: BTreeMap<Str, String>,
    /// The configs for which this cluster keeps a different value.
    pub overridden: Vec<Str>,
}

/// The groups of which the mirror has copied a config.
pub(crate) fn copied_groups(image: &Image, mirror: &str) -> BTreeSet<Str> {
    let marks = hidden_keys(image, mirror, MARK_PREFIX);
    let groups = marks.filter_map(|(mark, _)| mark.split_once(':'));
    groups.map(|(_, group)| Str::from(group)).collect()
}

/// The sync of one mirror on one image.
pub(crate) struct GroupConfigSync<'a> {
    image: &'a Image,
    mirror: &'a str,
    defaults: &'a GroupDefaults,
    /// The groups have moved to the source, so the values from before are out of date.
    is_failback: bool,
}

impl<'a> GroupConfigSync<'a> {
    /// `None` unless a topic is being mirrored: the source has no say after a failover.
    pub(crate) fn new(
        image: &'a Image,
        mirror: &'a str,
        defaults: &'a GroupDefaults,
    ) -> Option<Self> {
        let in_state = |state| {
            let members = image.members_of(mirror);
            members
                .filter(move |it| it.1.desired == state)
                .map(|it| it.0)
        };
        in_state(DesiredState::Mirroring).next()?;
        if has_taken_over(image, mirror) {
            return None;
        }
        let has_rejoined =
            in_state(DesiredState::Mirroring).any(|it| has_rejoined(image, mirror, it));
        Some(Self {
            image,
            mirror,
            defaults,
            is_failback: has_rejoined && omissions::moved_topics(image, mirror).is_empty(),
        })
    }

    /// Compares the configs of a group with those that it has at the source.
    pub(crate) fn plan(&self, group: &Str, source: &Configs) -> GroupPlan {
        let mut plan = GroupPlan::default();
        let stored = self.image.configs(&ConfigResource::group(group.clone()));
        let stored = stored.map(|it| Configs::clone(it)).unwrap_or_default();
        let mut wanted = Configs::new();
        for (name, value) in source {
            if config::find(GROUP_CONFIGS, name).is_none() {
                let why = "this release does not have the config";
                plan.rejected.insert(name.clone(), why.to_owned());
            } else if stored
                .get(name)
                .is_some_and(|own| own != value && self.keeps(group, name, own))
            {
                plan.overridden.push(name.clone());
            } else {
                wanted.insert(name.clone(), value.clone());
            }
        }
        let mut result = stored.clone();
        result.retain(|name, own| source.contains_key(name) || self.mark(group, name) != Some(own));
        result.extend(wanted.clone());
        while let Err(error) = self.defaults.validate(&result) {
            if let Some((name, _)) = wanted.remove_entry(error.name.as_str()) {
                plan.rejected.insert(name, error.to_string());
            }
            if result.remove(error.name.as_str()).is_none() {
                break;
            }
        }
        for name in GROUP_CONFIGS.iter().map(|def| def.name) {
            // A rejected value leaves the previous copy in place.
            if plan.rejected.contains_key(name) {
                continue;
            }
            let (own, mark, new) = (stored.get(name), self.mark(group, name), wanted.get(name));
            if own != new && (new.is_some() || own == mark) {
                plan.records.push(Record::Config(ConfigRecord {
                    resource_type: ResourceType::GROUP.0,
                    resource_name: group.clone(),
                    name: Str::from_static(name),
                    value: new.cloned(),
                    ..Default::default()
                }));
            }
            if mark != new {
                let new = new.map(Str::as_str);
                plan.records
                    .push(config_record(self.mirror, &mark_key(group, name), new));
            }
        }
        plan
    }

    fn mark(&self, group: &str, name: &str) -> Option<&'a Str> {
        self.image
            .mirror(self.mirror)?
            .get(mark_key(group, name).as_str())
    }

    /// Whether a stored value stays although the source has another one.
    fn keeps(&self, group: &str, name: &str, own: &Str) -> bool {
        let key = mark_key(group, name);
        let mut mirrors = self.image.mirrors();
        let is_copy = mirrors.any(|(mirror, keys)| {
            let is_active = || {
                self.image
                    .members_of(mirror)
                    .any(|it| it.1.desired == DesiredState::Mirroring)
            };
            keys.get(key.as_str()) == Some(own) && is_active()
        });
        self.mark(group, name) != Some(own) && (is_copy || !self.is_failback)
    }
}

fn mark_key(group: &str, name: &str) -> String {
    format!("{MARK_PREFIX}{name}:{group}")
}

#[cfg(test)]
mod tests {
    use tarn_wire::messages::MirrorMembershipRecord;

    use super::*;

    const LIMIT: &str = "share.delivery.count.limit";

    fn apply(image: &Image, records: &[Record]) -> Image {
        image.apply(records, image.offset() + 100, 1).unwrap().0
    }

    fn member(mirror: &str, desired: DesiredState) -> Record {
        Record::from(MirrorMembershipRecord {
            topic_name: mirror.into(),
            mirror_name: Some(mirror.into()),
            desired_state: desired.code(),
            ..Default::default()
        })
    }

    /// Syncs group `g`, and returns the image with the group's configs in it.
    fn sync(image: &Image, mirror: &str, source: &[(&str, &str)]) -> (Image, String) {
        let defaults = GroupDefaults::default();
        let source = source.iter().map(|it| (it.0.into(), it.1.into())).collect();
        let sync = GroupConfigSync::new(image, mirror, &defaults).unwrap();
        let image = apply(image, &sync.plan(&"g".into(), &source).records);
        let configs = image.configs(&ConfigResource::group("g")).into_iter();
        let values = Vec::from_iter(configs.flat_map(|it| it.values()).map(Str::as_str)).join(" ");
        (image, values)
    }

    #[test]
    fn a_rejected_value_keeps_the_previous_copy_and_no_other_config_out() {
        let image = apply(&Image::default(), &[member("m", DesiredState::Mirroring)]);
        let (image, _) = sync(&image, "m", &[(LIMIT, "3")]);
        let source = [
            (LIMIT, "25"),
            ("new.config", "1"),
            ("streams.num.standby.replicas", "1"),
        ];
        let (image, values) = sync(&image, "m", &source);
        assert_eq!(values, "3 1");
        let (image, values) = sync(&image, "m", &[]);
        assert!(values.is_empty() && copied_groups(&image, "m").is_empty());
    }

    #[test]
    fn a_failback_replaces_the_copy_of_another_mirror_only_after_its_failover() {
        let mut records = Vec::from(["m", "back"].map(|it| member(it, DesiredState::Mirroring)));
        records.push(config_record("back", ".rejoined.back", Some("pending")));
        let (image, _) = sync(&apply(&Image::default(), &records), "m", &[(LIMIT, "3")]);
        assert_eq!(sync(&image, "back", &[(LIMIT, "4")]).1, "3");
        assert_eq!(sync(&image, "back", &[]).1, "3");
        let image = apply(&image, &[member("m", DesiredState::Stopped)]);
        assert!(GroupConfigSync::new(&image, "m", &GroupDefaults::default()).is_none());
        assert_eq!(sync(&image, "back", &[(LIMIT, "4")]).1, "4");
    }
}
