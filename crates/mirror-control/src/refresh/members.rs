//! The steps of a refresh for the members of its mirror: topics grow, source ids are stored,
//! deleted topics are failed over, wanted topics are created. [`super::plan`] decided which.

use std::collections::BTreeMap;
use std::sync::Arc;

use tarn_metadata::Image;
use tarn_mirror_model::config::MirrorConfig;
use tarn_mirror_model::effect::{Act, Effect};
use tarn_mirror_model::notice::Cause;
use tarn_mirror_source::seam::{Source, SourceError};
use tarn_wire::{Str, Uuid};
use tracing::warn;

use super::plan::RefreshPlan;
use super::problems::Found;
use super::{Refresher, Running, WantedStatus, ask};
use crate::commands::omissions::{note_loss, note_losses};
use crate::commands::standby::Move;
use crate::commands::{
    AddTopic, Change, ChangeTopics, Decision, Planner, adopt_source_id, change_topics,
    fulfil_wanted, grow_topic,
};
use crate::durable;
use crate::error::MirrorError;
use crate::history::{Event, EventKind};

/// So many records fit one batch of the metadata log.
const LOSSES_PER_DECISION_MAX: usize = 500;

impl Refresher {
    /// Growth, source ids, and topics to fail over.
    pub(super) async fn change(&self, mirror: &Str, plan: &RefreshPlan, found: &mut Found) {
        for (topic, topic_id, partitions) in &plan.grow {
            let (m, t, id, n) = (mirror.clone(), topic.clone(), *topic_id, *partitions);
            let decide = move |image: &Image, planner: &mut dyn Planner| {
                Ok(Decision::without_topics(grow_topic(
                    image, planner, &m, &t, id, n,
                )?))
            };
            match self.decide(durable::GROW_TOPIC, mirror, decide).await {
                Ok(_) => {
                    let text = format!("the source topic now has {partitions} partitions");
                    self.record(mirror, topic, &text);
                }
                Err(error) => {
                    let text =
                        format!("cannot increase the partition count to {partitions}: {error}");
                    found.note(Cause::TopicRefresh, topic, &text);
                }
            }
        }
        if !plan.adopt.is_empty() {
            let (m, adopt) = (mirror.clone(), plan.adopt.clone());
            let decide = move |image: &Image, _: &mut dyn Planner| {
                let ids = adopt.iter();
                let records = ids.flat_map(|(topic, id)| adopt_source_id(image, &m, topic, *id));
                Ok(Decision::without_topics(records.collect()))
            };
            if let Err(error) = self.decide(durable::STORE_TOPIC_IDS, mirror, decide).await {
                warn!(
                    %mirror,
                    %error,
                    "cannot store the source's topic ids; retrying at the next refresh"
                );
            }
        }
        self.store_losses(mirror, plan).await;
        if !plan.stop.is_empty() {
            for topic in &plan.stop {
                let text = "deleted at the source; failing over by policy";
                let event = Event::of_topic(mirror, topic, EventKind::Refresh, text);
                let effect = Effect::new(Act::FailOver, "the mirror's policy for deleted topics");
                self.history.record(event.with_effect(effect).warning());
            }
            self.fail_over(mirror, &plan.stop, durable::STOP_DELETED)
                .await;
        }
    }

    /// Stores which topics the source has lost, because a failover cannot ask it any more.
    async fn store_losses(&self, mirror: &Str, plan: &RefreshPlan) {
        let image = self.broker.image();
        let failed = plan.fail.iter().filter_map(|(id, _)| image.topic_by_id(id));
        let lost = failed.map(|topic| &topic.name).chain(&plan.stop);
        let mut news = Vec::from_iter(lost.map(|topic| (topic.clone(), true)));
        news.extend(plan.healthy.iter().map(|topic| (topic.clone(), false)));
        news.retain(|(topic, is_lost)| note_loss(&image, mirror, topic, *is_lost).is_some());
        for news in news.chunks(LOSSES_PER_DECISION_MAX) {
            let (name, news) = (mirror.clone(), news.to_vec());
            let decide = move |image: &Image, _: &mut dyn Planner| {
                Ok(Decision::without_topics(note_losses(image, &name, &news)))
            };
            if let Err(error) = self.decide(durable::STORE_FAILBACK, mirror, decide).await {
                warn!(%mirror, %error, "cannot store lost topics; retrying at the next refresh");
                return;
            }
        }
    }

    /// Fails topics over. When it does not succeed, the next refresh finds them again.
    pub(super) async fn fail_over(&self, mirror: &Str, topics: &[Str], name: &'static str) {
        let request = ChangeTopics {
            topics: topics.iter().map(|t| (t.clone(), Uuid::ZERO)).collect(),
            origin: Move::Automatic,
            ..ChangeTopics::new(mirror.clone(), Change::Remove)
        };
        let decide = move |image: &Image, _: &mut dyn Planner| change_topics(image, &request);
        let decided = self.decide(name, mirror, decide).await;
        if let Err(error) = decided {
            warn!(
                %mirror,
                decision = name,
                %error,
                "cannot fail over topics; retrying at the next refresh"
            );
        }
    }

    /// Creates wanted topics that the source has now.
    pub(super) async fn fulfil(
        &self,
        mirror: &Str,
        source: &Arc<dyn Source>,
        config: &MirrorConfig,
        plan: &RefreshPlan,
        running: &Running,
    ) -> Result<(), SourceError> {
        let mut wanted: BTreeMap<Str, WantedStatus> = BTreeMap::new();
        for (topic, reason) in &plan.missing {
            let status = WantedStatus {
                partitions: None,
                error: Some(reason.clone()),
            };
            wanted.insert(topic.clone(), status);
        }
        let created = self
            .create_wanted(mirror, source, config, plan, &mut wanted)
            .await;
        running.status.lock().wanted = wanted;
        created
    }

    async fn create_wanted(
        &self,
        mirror: &Str,
        source: &Arc<dyn Source>,
        config: &MirrorConfig,
        plan: &RefreshPlan,
        wanted: &mut BTreeMap<Str, WantedStatus>,
    ) -> Result<(), SourceError> {
        if plan.fulfil.is_empty() {
            return Ok(());
        }
        let (found, loops) = ask::joining(&self.broker, source, config, &plan.fulfil).await?;
        let mut topics = Vec::from_iter(found.into_iter().map(|(name, at_source)| AddTopic {
            refused: loops.get(&name).cloned().map(MirrorError::Loop),
            name,
            source: Some(at_source),
            fresh_id: Uuid::random(),
            ..Default::default()
        }));
        self.protect_new_topics(mirror, source, &mut topics).await;
        for add in topics {
            let topic = add.name.clone();
            let partitions = add.source.as_ref().map(|it| it.partitions);
            if let Some(error) = &add.refused {
                let error = Some(error.to_string());
                wanted.insert(topic, WantedStatus { partitions, error });
                continue;
            }
            let m = mirror.clone();
            let decide = move |image: &Image, planner: &mut dyn Planner| {
                Ok(Decision::without_topics(fulfil_wanted(
                    image, planner, &m, &add,
                )?))
            };
            if let Err(error) = self.decide(durable::CREATE_WANTED, mirror, decide).await {
                let error = Some(error.to_string());
                wanted.insert(topic, WantedStatus { partitions, error });
            }
        }
        Ok(())
    }
}
