//! The step of a refresh that makes group configs follow the source. What changes is decided in
//! [`crate::commands::group_configs`].
//!
//! Problems name no group: a user who may describe the mirror may not be allowed to see its groups.

use std::collections::BTreeMap;
use std::sync::Arc;

use tarn_metadata::{Configs, Image};
use tarn_mirror_model::config::MirrorConfig;
use tarn_mirror_model::config::patterns::Patterns;
use tarn_mirror_model::notice::Cause;
use tarn_mirror_model::task::blocking;
use tarn_mirror_model::words::count;
use tarn_mirror_source::seam::groups::{GroupConfigQuery, SourceGroupConfigs};
use tarn_mirror_source::seam::{Source, SourceError};
use tarn_wire::Str;

use super::Refresher;
use super::problems::Found;
use crate::commands::group_configs::{GroupConfigSync, copied_groups};
use crate::commands::{Decision, Planner};
use crate::durable;

/// The item of a problem that is not about one config.
pub(super) const ITEM: &str = "group configs";
/// Longest id of a group whose configs are copied.
const ID_BYTES_MAX: usize = 1024;
/// With that length, the records of this many groups fit one batch of the metadata log.
const GROUPS_PER_DECISION_MAX: usize = 10;
/// Configs that are reported; a source can have any number of unknown ones.
const REPORTED_MAX: usize = 50;

/// What is not copied: for each item, the number of groups and the reason of the first.
#[derive(Default)]
struct Tally(BTreeMap<Str, (usize, String)>);

impl Tally {
    fn add(&mut self, item: &str, why: &str) {
        if self.0.len() < REPORTED_MAX || self.0.contains_key(item) {
            let entry = self.0.entry(Str::from(item));
            entry.or_insert_with(|| (0, why.to_owned())).0 += 1;
        }
    }

    fn texts(self) -> impl Iterator<Item = (Str, String)> {
        let text = |(groups, why)| format!("not copied for {}: {why}", count(groups, "group"));
        self.0.into_iter().map(move |(item, it)| (item, text(it)))
    }
}

#[derive(Default)]
struct Compared {
    changed: Vec<(Str, Configs)>,
    rejected: Tally,
    overridden: Tally,
}

fn compare(sync: &GroupConfigSync<'_>, source: SourceGroupConfigs) -> Compared {
    let mut compared = Compared::default();
    for (group, configs) in source.groups {
        let configs = configs.and_then(|configs| match configs.is_empty() {
            false if group.len() > ID_BYTES_MAX => {
                Err(format!("the group id is longer than {ID_BYTES_MAX} bytes"))
            }
            _ => Ok(configs),
        });
        let Ok(configs) = configs.map_err(|why| compared.rejected.add(ITEM, &why)) else {
            continue;
        };
        let plan = sync.plan(&group, &configs);
        for (name, why) in &plan.rejected {
            compared.rejected.add(name, why);
        }
        for name in &plan.overridden {
            compared
                .overridden
                .add(name, "this cluster has its own value");
        }
        if !plan.records.is_empty() {
            compared.changed.push((group, configs));
        }
    }
    compared
}

impl Refresher {
    /// Copies the configs of the groups that the mirror's filters select.
    pub(super) async fn sync_group_configs(
        &self,
        mirror: &Str,
        source: &Arc<dyn Source>,
        config: &MirrorConfig,
        found: &mut Found,
    ) -> Result<(), SourceError> {
        let compiled = async |list| {
            let patterns = Patterns::prepared(list).await;
            patterns.map_err(|error| SourceError::Other(error.to_string()))
        };
        let (include, exclude) = config.group_lists();
        let (include, exclude) = (compiled(include).await?, compiled(exclude).await?);
        let defaults = Arc::new(self.broker.settings.group_defaults.clone());
        let image = self.broker.image();
        if include.is_empty() || GroupConfigSync::new(&image, mirror, &defaults).is_none() {
            return Ok(());
        }
        let selects = move |id: &str| !id.is_empty() && include.matches(id) && !exclude.matches(id);
        let mut expected = copied_groups(&image, mirror);
        expected.retain(|id| selects(id));
        let selects = Arc::new(selects);
        let read = source
            .group_configs(GroupConfigQuery { selects, expected })
            .await?;
        if read.is_incomplete {
            found.note(
                Cause::GroupConfigs,
                ITEM,
                "a source broker did not list its groups",
            );
        }
        let (name, limits) = (mirror.clone(), defaults.clone());
        let compared = blocking(move || {
            GroupConfigSync::new(&image, &name, &limits).map(|sync| compare(&sync, read))
        });
        let compared = compared.await.unwrap_or_default();
        for (item, text) in compared.rejected.texts() {
            found.note(Cause::GroupConfigs, &item, &text);
        }
        found.unused.extend(compared.overridden.texts());
        for groups in compared.changed.chunks(GROUPS_PER_DECISION_MAX) {
            let (name, defaults, groups) = (mirror.clone(), defaults.clone(), groups.to_vec());
            let decide = move |image: &Image, _: &mut dyn Planner| {
                let mut records = Vec::new();
                if let Some(sync) = GroupConfigSync::new(image, &name, &defaults) {
                    records.extend(groups.iter().flat_map(|(id, it)| sync.plan(id, it).records));
                }
                Ok(Decision::without_topics(records))
            };
            let decided = self
                .decide(durable::SYNC_GROUP_CONFIGS, mirror, decide)
                .await;
            decided.map_err(|error| SourceError::Other(error.to_string()))?;
        }
        Ok(())
    }
}
