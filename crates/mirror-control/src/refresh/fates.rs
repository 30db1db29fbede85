//! Asks the source whether it still has topics, just before their deletion is accepted, or just
//! after their copies were deleted.

use std::collections::BTreeMap;
use std::time::Duration;

use tarn_metadata::{Image, Membership};
use tarn_mirror_model::accepted::Fate;
use tarn_mirror_source::seam::{Reachability, SourceError, TopicAnswer};
use tarn_wire::{Str, Uuid};

use super::Refresher;
use super::ask::{self, NAMES_PER_REQUEST_MAX};
use super::plan::has_shrunk;

/// How long the source may take for each request.
const WAIT_MS_MAX: u64 = 10_000;
/// How long the deletion of a copy waits for the source. Later metadata waits behind it.
const DELETION_WAIT_MAX: Duration = Duration::from_secs(2);

fn fate_of(image: &Image, member: &Membership, answer: TopicAnswer) -> Result<Fate, String> {
    let topic = match answer {
        TopicAnswer::Unknown(reason) => return Err(reason),
        TopicAnswer::Absent => return Ok(Fate::Deleted),
        TopicAnswer::Present(topic) => topic,
    };
    let known = member.source_topic_id;
    let is_other = |id: Uuid| !id.is_zero() && !known.is_zero() && id != known;
    match topic.id.is_some_and(is_other) || has_shrunk(image, member, &topic) {
        true => Ok(Fate::Recreated),
        false => Ok(Fate::Unchanged),
    }
}

impl Refresher {
    /// One answer for each name, from the cluster whose ID the mirror has stored.
    async fn ask_about(
        &self,
        mirror: &Str,
        names: &[Str],
    ) -> Result<Vec<TopicAnswer>, SourceError> {
        let starting = || SourceError::Other("the mirror is starting".into());
        let source = self.source(mirror).ok_or_else(starting)?;
        let cluster = ask::within(WAIT_MS_MAX, source.cluster()).await?;
        let stored = self.broker.config(mirror).source_cluster_id();
        if stored.is_some() && stored.as_deref() != cluster.cluster_id.as_deref() {
            let text = "another cluster responds at the address of the source";
            return Err(SourceError::Other(text.into()));
        }
        let mut answers = Vec::new();
        for chunk in names.chunks(NAMES_PER_REQUEST_MAX) {
            answers.extend(ask::within(WAIT_MS_MAX, source.topics(chunk.to_vec())).await?);
        }
        Ok(answers)
    }

    /// What has become of these mirrored topics at the source, by the ID of each mirror topic. An
    /// error says why that is unknown.
    pub async fn fates(
        &self,
        mirror: &Str,
        members: &[Membership],
    ) -> BTreeMap<Uuid, Result<Fate, String>> {
        if members.is_empty() {
            return BTreeMap::new();
        }
        let names = Vec::from_iter(members.iter().map(|member| member.topic.clone()));
        let answers = match self.ask_about(mirror, &names).await {
            Ok(answers) => answers,
            Err(error) => vec![TopicAnswer::Unknown(error.to_string()); names.len()],
        };
        let image = self.broker.image();
        let mut fates = BTreeMap::new();
        for (member, answer) in members.iter().zip(answers) {
            fates.insert(member.topic_id, fate_of(&image, member, answer));
        }
        fates
    }

    /// The `members` that are not known to be deleted or recreated at the source. It asks the
    /// source too, because the refresh reports a deletion only after a delay.
    pub async fn without_lost(
        &self,
        mirror: &Str,
        mut members: Vec<Membership>,
    ) -> Vec<Membership> {
        let reported = self.lost_topics(mirror);
        members.retain(|member| !reported.contains(&member.topic_id));
        let reachability = self.source(mirror).map(|source| source.reachability());
        if matches!(reachability, Some(Reachability::Unreachable { .. })) {
            return members;
        }
        let asked = tokio::time::timeout(DELETION_WAIT_MAX, self.fates(mirror, &members));
        let fates = asked.await.unwrap_or_default();
        members.retain(|member| {
            let fate = fates.get(&member.topic_id);
            !matches!(fate, Some(Ok(Fate::Deleted | Fate::Recreated)))
        });
        members
    }

    /// The IDs of the mirror topics that the refresh reports as deleted or recreated.
    pub fn lost_topics(&self, mirror: &str) -> Vec<Uuid> {
        let status = self.mirrors.lock().get(mirror).map(|it| it.status.clone());
        let ids = status.map(|status| Vec::from_iter(status.lock().lost_topics.values().copied()));
        ids.unwrap_or_default()
    }
}
