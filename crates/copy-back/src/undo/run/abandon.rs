//! Gives up unfinished undos (docs/restore.md). What they have appended stays on the target.
//!
//! The plan changes nothing. A run has these steps for each topic, and after a kill the same
//! command repeats them:
//!
//! 1. Read the target again. If the undo has appended records since the plan, it is still running,
//!    and the command stops.
//! 2. In a compacted topic, append again each newer record that a returned one has overtaken. After
//!    a failover, do that on Tarn too. A kill leaves some of these keys with their old value.
//! 3. Resume compaction, and then the size limit (`compaction.rs`). A kill leaves a part of the
//!    pause on one of the clusters.
//! 4. If the undo has deleted the mirror topic, add the source's topic to the mirror.
//! 5. Store the receipts, which keep a later undo from appending the same records again.
//! 6. Delete the staging topic, unless it may be the last copy of some records (`remains.rs`).
//! 7. Tell the brokers, which end the pause of the mirror topic and stop reporting the undo.
//!
//! Guards A-13.

use std::collections::{BTreeMap, BTreeSet};
use std::slice;

use serde::Serialize;
use tarn_admin::brokers::{Result, TopicInfo};
use tarn_admin::cluster_plan::{Append, ClusterPlan, ResourceKind};
use tarn_admin::{Admin, AdminError, Archive, Cancellation, Description, Topics};
use tarn_mirror_model::words::count;
use tarn_security::acl::Operation;
use tarn_wire::{Str, Uuid};

use crate::copy::access::{Need, Needs};
use crate::copy::configs::TopicConfigs;
use crate::undo::checkpoint::Returned;
use crate::undo::context::{
    Context, Displaced, STAGING_PREFIX, Step, TopicUndo, UndoOptions, read_stored, staging_name,
};
use crate::undo::run::claim::{self, Vote};
use crate::undo::run::compaction;
use crate::undo::run::compaction::Consent;
use crate::undo::run::copy;
use crate::undo::run::table_copy::Repair;
use crate::undo::run::{marks, staging, target};
use crate::undo::survey::remains::{self, Copies, Fate, Recorded};
use crate::undo::survey::tally::{rewound, tally};

/// What abandoning undos will do, or has done.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct AbandonReport {
    /// The topics that have an unfinished undo.
    pub topics: Vec<AbandonedTopic>,
    /// The selected topics that have none.
    pub unchanged: Vec<String>,
    /// Whether all those undos have been given up.
    pub abandoned: bool,
    /// What the run does to the source, or to Tarn if no undo has written to the source.
    pub plan: ClusterPlan,
}

/// A topic whose undo is given up.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct AbandonedTopic {
    /// Its name.
    pub topic: String,
    /// The records that the undo is known to have appended. They stay.
    pub appended_records: i64,
    /// Whether the staging topic stays, because it may be the last copy of some records.
    pub keeps_staging_topic: bool,
    /// What is done, in order.
    pub steps: Vec<String>,
}

/// A cluster that an undo can have changed.
struct Side<'a> {
    context: Context<'a>,
    /// The selected topics that accept writes there.
    topics: BTreeMap<Str, TopicInfo>,
    configs: BTreeMap<Str, TopicConfigs>,
}

impl<'a> Side<'a> {
    async fn read(context: Context<'a>, read_only: &BTreeSet<Str>) -> Result<Side<'a>> {
        let mut topics = context.target.topics().await?;
        topics.retain(|name, _| !read_only.contains(name));
        let configs = target::read_configs(&context).await?;
        Ok(Side {
            context,
            topics,
            configs,
        })
    }

    fn has(&self, name: &Str, id: Option<[u8; 16]>) -> bool {
        self.topics
            .get(name)
            .is_some_and(|info| Some(info.id.0) == id)
    }

    fn resumption(&self, name: &Str) -> Option<&'static str> {
        self.topics.get(name)?;
        compaction::resumption(self.configs.get(name)?)
    }
}

/// The work for one topic.
#[derive(Default)]
struct Leftover {
    name: Str,
    recorded: Option<Recorded>,
    /// The records that the undo has appended.
    appended: i64,
    /// Their offsets, for each partition of a topic that is not compacted.
    returned: Vec<Returned>,
    /// Only the cleanup of the undo is left, so it gets the receipts of a finished undo.
    is_complete: bool,
    rejoins_mirror: bool,
    staging: Option<(Uuid, Fate)>,
}

/// Undos that are planned to be given up. Nothing has changed until [`Abandonment::run`].
pub struct Abandonment<'a> {
    tarn: Side<'a>,
    /// `None` if it is not needed, or if it does not respond and is left out by force.
    source: Option<Side<'a>>,
    leftovers: Vec<Leftover>,
    report: AbandonReport,
}

fn is_on_source(undo: &TopicUndo) -> bool {
    undo.task.failover_ms.is_none() && undo.task.last_point_ms.is_none()
}

/// The topics of the mirror that do not accept writes on Tarn.
fn mirrored_topics(description: &Description) -> BTreeSet<Str> {
    let rows = description.rows.iter().filter(|row| !row.is_removed());
    rows.map(|row| Str::from(&row.topic)).collect()
}

/// Finds the unfinished undos of the topics, and what giving them up involves. Changes nothing.
pub async fn plan_abandonment<'a>(
    admin: &'a Admin,
    mirror: &str,
    topics: &Topics,
    options: UndoOptions,
) -> Result<Abandonment<'a>> {
    let row = admin.find(Some(mirror)).await?.remove(0);
    let description = admin.describe(Some(mirror)).await?;
    let stored = read_stored(admin, mirror, &options).await?;
    let reported = marks::reported(&description);
    let mut known = BTreeSet::from_iter(description.rows.iter().map(|row| row.topic.as_str()));
    known.extend(reported.iter().map(Str::as_str));
    for (topic, _) in stored.keys() {
        known.insert(topic.strip_prefix(STAGING_PREFIX).unwrap_or(topic.as_str()));
    }
    let chosen = topics.choose(known, admin.events())?;
    let names = Vec::from_iter(chosen.iter().map(Str::from));
    let mirrored = mirrored_topics(&description);
    let context = |source| Context::new(admin, mirror, &options, &names, &stored, source);
    let tarn = Side::read(context(None), &mirrored).await?;
    let on_tarn = tarn.context.tarn.topics().await?;
    let mut undos = Vec::new();
    let mut needs_source = false;
    for name in &names {
        let recorded = remains::recorded(&stored, name, on_tarn.get(&staging_name(name)))?;
        let open = recorded.as_ref().filter(|recorded| !recorded.is_abandoned);
        needs_source |= mirrored.contains(name)
            || open.map_or(reported.contains(name), |open| is_on_source(&open.undo));
        undos.push(recorded);
    }
    let mut plan = ClusterPlan::new(&admin.client_address());
    let mut source = None;
    if needs_source {
        plan.target = options
            .bootstrap
            .clone()
            .unwrap_or_else(|| row.source_bootstrap.clone());
        match target::connect(&plan.target, &options, &row).await {
            Ok(cluster) => {
                source = Some(Side::read(context(Some(cluster)), &BTreeSet::new()).await?)
            }
            Err(_) if options.force => plan.unchecked.push(WITHOUT_SOURCE.to_owned()),
            Err(error) => return Err(AdminError::Retriable(format!("{error}\n{SOURCE_CHOICE}"))),
        }
    }
    let mut abandonment = Abandonment {
        tarn,
        source,
        leftovers: Vec::new(),
        report: AbandonReport {
            plan,
            ..AbandonReport::default()
        },
    };
    // A mirror without an archive, or a failure, only makes the command keep more.
    let archive = admin.archive(mirror, None, i64::MAX).await.ok();
    for (name, recorded) in names.iter().zip(undos) {
        let is_reported = reported.contains(name);
        let add = abandonment.add(name, recorded, is_reported, &on_tarn, archive.as_ref());
        Box::pin(add).await?;
    }
    Ok(abandonment)
}

const SOURCE_CHOICE: &str = "If the source is lost, --force gives the undo up only on Tarn";
const WITHOUT_SOURCE: &str = "\
the source, which does not respond. Its compaction stays paused, its keys can have an outdated \
value, and a later undo can append records a second time";

impl<'a> Abandonment<'a> {
    fn sides(&self) -> Vec<&Side<'a>> {
        self.source.iter().chain([&self.tarn]).collect()
    }

    /// The cluster that the undo writes to, if it still has that topic and accepts writes.
    fn target_of(&self, undo: &TopicUndo) -> Option<&Side<'a>> {
        let side = match is_on_source(undo) {
            true => self.source.as_ref(),
            false => Some(&self.tarn),
        };
        side.filter(|side| side.has(&undo.name, undo.task.target_id))
    }

    /// The clusters on which the undo can have overtaken newer records. A topic that has failed
    /// over has the records that it had mirrored, at the same offsets.
    fn overtaken_sides(&self, undo: &TopicUndo) -> Vec<&Side<'a>> {
        if !undo.task.is_table || undo.step == Step::Verified {
            return Vec::new();
        }
        let mut sides = Vec::from_iter(self.target_of(undo));
        let has_copy = self.tarn.has(&undo.name, Some(undo.task.mirror_topic.id));
        if is_on_source(undo) && !undo.is_lost() && has_copy {
            sides.push(&self.tarn);
        }
        sides
    }

    async fn add(
        &mut self,
        name: &Str,
        recorded: Option<Recorded>,
        is_reported: bool,
        on_tarn: &BTreeMap<Str, TopicInfo>,
        archive: Option<&Archive>,
    ) -> Result<()> {
        let was_abandoned = recorded.as_ref().is_some_and(|it| it.is_abandoned);
        let sides = self.sides().into_iter();
        let resumptions = BTreeSet::from_iter(sides.filter_map(|side| side.resumption(name)));
        if !is_reported && resumptions.is_empty() && (was_abandoned || recorded.is_none()) {
            self.report.unchanged.push(name.to_string());
            return Ok(());
        }
        let fate = match was_abandoned {
            true => Fate::Kept,
            false => Fate::DeletedIfUnused,
        };
        let mut leftover = Leftover {
            name: name.clone(),
            staging: on_tarn.get(&staging_name(name)).map(|info| (info.id, fate)),
            ..Leftover::default()
        };
        let mut overtaken = 0;
        if let Some(recorded) = recorded.filter(|_| !was_abandoned) {
            self.survey(&mut leftover, &recorded, on_tarn, archive)
                .await?;
            for side in self.overtaken_sides(&recorded.undo) {
                let keys = copy::repair(&side.context, &recorded.undo, Repair::Count).await?;
                overtaken = keys.max(overtaken);
            }
            leftover.recorded = Some(recorded);
        }
        self.announce(&leftover, overtaken, &resumptions);
        self.leftovers.push(leftover);
        Ok(())
    }

    /// Finds what the undo has appended, and what that means for the topics on Tarn.
    async fn survey(
        &self,
        leftover: &mut Leftover,
        recorded: &Recorded,
        on_tarn: &BTreeMap<Str, TopicInfo>,
        archive: Option<&Archive>,
    ) -> Result<()> {
        let undo = &recorded.undo;
        let mut is_returned = false;
        if let Some(side) = self.target_of(undo) {
            let tally = tally(&side.context, undo, recorded.has_staging).await?;
            is_returned = undo.step == Step::Verified && tally.is_intact;
            leftover.appended = tally.records;
            leftover.returned = tally.returned;
        }
        let is_replaced = undo.is_lost_at_source() && !remains::has_mirror_topic(undo, on_tarn);
        let is_at_source = |source: &Side<'_>| source.topics.contains_key(&undo.name);
        leftover.rejoins_mirror = is_replaced
            && undo.step == Step::Verified
            && self.source.as_ref().is_some_and(is_at_source)
            && !self.tarn.topics.contains_key(&undo.name);
        // While the old mirror topic exists, a later undo must still replace it.
        leftover.is_complete = is_returned && (is_replaced || !undo.is_lost_at_source());
        if let Some((_, fate)) = &mut leftover.staging
            && recorded.has_staging
        {
            let context = &self.tarn.context;
            let copies = Copies {
                has_original: remains::has_original(context, undo, on_tarn, archive).await?,
                is_returned,
                is_replaced,
                needs_checkpoints: leftover.appended > 0 && !on_tarn.contains_key(&undo.name),
            };
            *fate = copies.fate();
        }
        Ok(())
    }

    fn announce(&mut self, leftover: &Leftover, overtaken: i64, resumptions: &BTreeSet<&str>) {
        let name = leftover.name.as_str();
        let plan = &mut self.report.plan;
        let mut steps = Vec::new();
        if leftover.appended > 0 {
            let records = count(leftover.appended, "record");
            steps.push(format!(
                "leave {records} that the undo has appended, which groups can read twice"
            ));
        }
        if overtaken > 0 {
            let keys = count(overtaken, "key");
            let detail = format!("give up to {keys} the newer value that the undo has overtaken");
            plan.replace(name, overtaken, detail);
            plan.appends.push(Append {
                topic: name.to_owned(),
                records: overtaken,
                ..Append::default()
            });
        }
        for &detail in resumptions {
            plan.reconfigure(ResourceKind::Topic, name, detail.to_owned());
        }
        if leftover.rejoins_mirror {
            steps.push("add the source's topic to the mirror again".to_owned());
        }
        let staging = staging_name(name);
        steps.extend(leftover.staging.map(|(_, fate)| match fate {
            Fate::Deleted => format!("delete {staging} on Tarn, whose records have another copy"),
            Fate::DeletedOnceMirrored => {
                format!("delete {staging} on Tarn, if the mirror has copied its records")
            }
            Fate::DeletedIfUnused => {
                format!("delete {staging} on Tarn, unless an undo has copied from it")
            }
            Fate::Kept => format!("keep {staging} on Tarn, which may be the last copy"),
        }));
        let keeps_staging_topic = matches!(leftover.staging, Some((_, Fate::Kept)));
        steps.push("end the report of the undo".to_owned());
        match &leftover.recorded {
            None => plan.unchecked.push(format!(
                "what an undo has appended to {name}, because Tarn has no record of it. A later \
                 undo can append such records again, and a key that was written during the undo \
                 can have an outdated value"
            )),
            Some(recorded) if !recorded.has_staging && !leftover.returned.is_empty() => {
                plan.unchecked.push(format!(
                    "the gaps between the records of {name}, because its staging topic is gone. \
                     For each marker or aborted record among them, a later undo can repeat a record"
                ));
            }
            Some(_) => {}
        }
        self.report.topics.push(AbandonedTopic {
            topic: name.to_owned(),
            appended_records: leftover.appended,
            keeps_staging_topic,
            steps,
        });
    }

    /// What is known so far. Before [`Abandonment::run`], it is the plan.
    pub fn report(&self) -> AbandonReport {
        self.report.clone()
    }

    /// For a dry run: fails if a cluster would deny a request of the run. The run does not check
    /// this first, because its steps before a denial can already repair keys and resume compaction.
    pub async fn check_rights(&self) -> Result<()> {
        const ACTION: &str = "Giving up the undo";
        if self.leftovers.is_empty() {
            return Ok(());
        }
        let context = &self.tarn.context;
        let events = context.admin.events();
        if let Some(denial) = marks::probe(context.admin, &context.mirror).await {
            return Err(denial);
        }
        for side in self.sides() {
            let mut needs = Needs::default();
            for leftover in &self.leftovers {
                if side.resumption(&leftover.name).is_some() {
                    needs.on_topic(Need::Certain, Operation::AlterConfigs, &leftover.name);
                }
            }
            needs
                .check(&side.context.target, events, ACTION, None)
                .await?;
        }
        let mut needs = Needs::default();
        for leftover in &self.leftovers {
            let need = match leftover.staging {
                Some((_, Fate::Deleted)) => Need::Certain,
                Some((_, Fate::DeletedOnceMirrored | Fate::DeletedIfUnused)) => Need::Possible,
                Some((_, Fate::Kept)) | None => Need::Never,
            };
            needs.on_topic(need, Operation::Delete, &staging_name(&leftover.name));
        }
        needs.check(&context.tarn, events, ACTION, None).await
    }

    /// Gives the undos up. After any error it can be planned and run again.
    pub async fn run(&mut self, cancellation: &Cancellation) -> Result<()> {
        for index in 0..self.leftovers.len() {
            let steps = Box::pin(self.give_up(&self.leftovers[index]));
            let outcome = cancellation.unless_aborted(steps).await;
            self.report.topics[index].keeps_staging_topic = match outcome {
                Err(AdminError::Interrupted) => {
                    let text = "The command was interrupted. Run it again to continue";
                    return Err(AdminError::NotReached(text.into()));
                }
                outcome => outcome?,
            };
        }
        self.report.abandoned = true;
        Ok(())
    }

    /// Returns whether the staging topic stays.
    async fn give_up(&self, leftover: &Leftover) -> Result<bool> {
        let context = &self.tarn.context;
        let name = &leftover.name;
        if let Some(recorded) = &leftover.recorded {
            self.check_stopped(recorded, leftover.appended).await?;
            for side in self.overtaken_sides(&recorded.undo) {
                copy::repair(&side.context, &recorded.undo, Repair::Append).await?;
            }
        }
        for side in self.sides() {
            if side.topics.contains_key(name) {
                let undo = leftover
                    .recorded
                    .as_ref()
                    .map(|it| slice::from_ref(&it.undo));
                let consent = Consent {
                    topics: undo.unwrap_or_default(),
                    displaced: &Displaced::new(),
                };
                let resumption = compaction::resume(&side.context, slice::from_ref(name), consent);
                Box::pin(resumption).await?;
            }
        }
        if let Some(Recorded { undo, .. }) = &leftover.recorded {
            if leftover.rejoins_mirror {
                staging::mirror_again(context, undo).await?;
            }
            let on_tarn = context.tarn.topics().await?;
            let partitions = on_tarn.get(name).map_or(0, |info| info.partitions);
            if leftover.is_complete && partitions as usize >= undo.partitions.len() {
                marks::store_finished(context, undo, None).await?;
            } else {
                marks::store_abandoned(context, undo, &leftover.returned, partitions).await?;
            }
        }
        let kept_id = self.dispose_of_staging(leftover).await?;
        marks::end_abandoned(context, name, kept_id).await?;
        Ok(kept_id.is_some())
    }

    async fn check_stopped(&self, recorded: &Recorded, appended: i64) -> Result<()> {
        let undo = &recorded.undo;
        if recorded.has_staging {
            claim::check(&self.tarn.context, slice::from_ref(undo)).await?;
        }
        if let Some(side) = self.target_of(undo)
            && tally(&side.context, undo, recorded.has_staging)
                .await?
                .records
                > appended
        {
            return Err(AdminError::NotReached(format!(
                "The undo of {} is still appending records. Stop it, and run the command again",
                undo.name
            )));
        }
        Ok(())
    }

    /// Returns the ID of the staging topic if it stays.
    async fn dispose_of_staging(&self, leftover: &Leftover) -> Result<Option<Uuid>> {
        let Some((id, fate)) = leftover.staging else {
            return Ok(None);
        };
        let context = &self.tarn.context;
        let name = &leftover.name;
        let recorded = leftover.recorded.as_ref().filter(|it| it.has_staging);
        let is_deleted = match (fate, recorded) {
            (Fate::Deleted, _) => true,
            (Fate::DeletedOnceMirrored, Some(recorded)) => {
                staging::await_mirrored(context, &recorded.undo)
                    .await
                    .is_ok()
            }
            (Fate::DeletedIfUnused, _) => {
                claim::decide(&context.tarn, name, id, Vote::Discard).await? == Vote::Discard
            }
            (Fate::DeletedOnceMirrored | Fate::Kept, _) => false,
        };
        if is_deleted {
            staging::delete(&context.tarn, &staging_name(name), id).await?;
            return Ok(None);
        }
        if let Some(Recorded { undo, .. }) = recorded {
            let checked = match self.target_of(undo) {
                Some(side) => Some(rewound(&side.context, undo).await?),
                None => None,
            };
            let continued = checked.as_ref().unwrap_or(undo);
            context.save_abandoned(continued).await?;
        }
        Ok(Some(id))
    }
}
