//! Has the source's transactions adopted after a failover, also if the coordinator moves.
//!
//! A consistent failover stores its list before its decision. The request is retried until it
//! succeeds, and the partitions do not wait for it.

use std::collections::{BTreeSet, HashMap};

use serde::{Deserialize, Serialize};
use tarn_metadata::{ConsistentPoint, DesiredState, Image};
use tarn_mirror_control::commands::consistent;
use tarn_mirror_control::error::{MirrorError, unavailable};
use tarn_mirror_control::history::{Event, EventKind};
use tarn_mirror_model::words::count;
use tarn_types::TopicIdPartition;
use tarn_wire::Str;
use tokio::task::JoinSet;

use super::Cycle;
use crate::consistent::checkpoint;
use crate::consistent::tracker::Tracker;
use crate::consistent::tracker::handover::{Adoptions, Effects, FinalCommit};

/// The consistent failovers that are remembered once their transactions are adopted.
const HANDOVERS_MAX: usize = 8;

/// A consistent failover that was about to be decided. It is stored before the decision, because
/// the tracker forgets the topics afterwards.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Handover {
    /// The points of the decision have it too.
    id: i64,
    /// Empty once the coordinators have stored them.
    adoptions: Adoptions,
    effects: Effects,
}

/// The adoptions of this term.
#[derive(Default)]
pub(super) struct Adopting {
    /// At most one. It returns the ids whose open transaction was aborted instead.
    pub running: JoinSet<Vec<Str>>,
    /// The handover that it is for, if any.
    running_id: Option<i64>,
    /// `None` until those of the previous coordinator are read.
    handovers: Option<Vec<Handover>>,
    /// The owners, and the commits of plain failovers, that have been sent.
    sent: Adoptions,
    /// The topics whose switchover has read the source's final state.
    pub switched_topics: BTreeSet<Str>,
    /// Until then, their final commits can be repeated.
    pub repeatable_until_ms: i64,
    /// The tracker or the metadata has changed since they were.
    pub is_due: bool,
}

impl Adopting {
    pub(super) fn is_unread(&self) -> bool {
        self.handovers.is_none()
    }

    /// Remembers `adoptions` as sent, and returns the changes.
    fn replace_sent(&mut self, adoptions: Adoptions) -> Adoptions {
        let changes = adoptions
            .iter()
            .filter(|(id, adoption)| self.sent.get(*id) != Some(adoption));
        let changes = changes
            .map(|(id, adoption)| (id.clone(), adoption.clone()))
            .collect();
        self.sent = adoptions;
        changes
    }
}

fn point<'a>(image: &'a Image, topic: &str) -> Option<&'a ConsistentPoint> {
    consistent::point(image, TopicIdPartition::new(image.topic(topic)?.id, 0))
}

impl Cycle<'_> {
    /// The handovers with which topics have failed over, and the offsets of those decisions.
    fn decided(&self) -> HashMap<i64, i64> {
        let members = self.view.image.members_of(self.round.mirror);
        let points = members.filter_map(|(topic, _)| point(&self.view.image, topic));
        points
            .filter_map(|it| Some((it.handover_id?, it.change_offset)))
            .collect()
    }

    /// Those that were not decided before this term never will be.
    pub(super) async fn restore_handovers(&mut self) {
        if self.adopting.handovers.is_some() {
            return;
        } else if self.decided().is_empty() {
            self.adopting.handovers = Some(Vec::new());
            return;
        }
        let key = checkpoint::handovers_key(self.round.mirror);
        let record = self.checkpoints.exchange((&key, self.term_offset), None);
        let decode = |record: bytes::Bytes| checkpoint::decode_record(&record).unwrap_or_default();
        self.adopting.handovers = record.await.ok().map(decode);
    }

    async fn store_handovers(&self, handovers: &[Handover]) -> Result<(), MirrorError> {
        let key = checkpoint::handovers_key(self.round.mirror);
        let record = Some(checkpoint::encode_record(&handovers));
        let stored = self.checkpoints.exchange((&key, self.term_offset), record);
        stored.await.map(drop)
    }

    /// Stores what a consistent failover adopts, and returns the id for its points.
    pub(super) async fn add_handover(
        &mut self,
        (adoptions, effects): (Adoptions, Effects),
    ) -> Result<Option<i64>, MirrorError> {
        if effects == Effects::default() {
            return Ok(None);
        }
        let unread = || unavailable("the last failover has not been read yet");
        let mut handovers = self.adopting.handovers.clone().ok_or_else(unread)?;
        let (decided, now_ms) = (self.decided(), self.round.broker.now_ms());
        let id = handovers.last().map_or(now_ms, |it| now_ms.max(it.id + 1));
        // A delayed decision of an earlier attempt needs at least its open transactions to end.
        for earlier in handovers
            .iter_mut()
            .filter(|it| !decided.contains_key(&it.id))
        {
            earlier.adoptions.retain(|_, it| it.open.is_some());
        }
        let is_done = |it: &Handover| it.adoptions.is_empty() || !decided.contains_key(&it.id);
        if let Some(oldest) = handovers.iter().position(is_done)
            && handovers.len() >= HANDOVERS_MAX
        {
            handovers.remove(oldest);
        }
        handovers.push(Handover {
            id,
            adoptions,
            effects,
        });
        self.store_handovers(&handovers).await?;
        self.adopting.handovers = Some(handovers);
        Ok(Some(id))
    }

    /// What the consistent failover of `topic` has done.
    pub(super) fn past_effects(&self, topic: &str) -> Option<&Effects> {
        let id = point(&self.view.image, topic)?.handover_id?;
        let mut handovers = self.adopting.handovers.iter().flatten();
        Some(&handovers.find(|it| it.id == id)?.effects)
    }

    /// The first handover that is decided and not adopted, with the offset of its decision.
    fn next_handover(&self) -> Option<(&Handover, i64)> {
        let handovers = self.adopting.handovers.iter().flatten();
        let mut unsent = handovers.filter(|it| !it.adoptions.is_empty()).peekable();
        let decided = unsent.peek().map(|_| self.decided())?;
        unsent.find_map(|it| Some((it, *decided.get(&it.id)?)))
    }

    /// Starts to send what the failovers so far adopt, unless that is under way or done.
    pub(super) fn adopt(&mut self) {
        if !self.adopting.running.is_empty() || !self.can_adopt() {
            return;
        }
        let (id, metadata_offset, adoptions) = match self.next_handover() {
            Some((handover, offset)) => (Some(handover.id), offset, handover.adoptions.clone()),
            None => (None, self.view.image.offset(), self.unsent_commits()),
        };
        if !adoptions.is_empty() {
            let send = self.adopter.clone().send(
                self.round.mirror.clone(),
                self.source_cluster_id(),
                metadata_offset,
                adoptions,
            );
            self.adopting.running_id = id;
            self.adopting.running.spawn(send);
        }
    }

    /// Adds the owners of the ids after any failover, and their final commits after a switchover.
    fn add_owners(&self, adoptions: &mut Adoptions) {
        let image = &self.view.image;
        let members = image.members_of(self.round.mirror);
        let stopped = members.filter(|(_, member)| member.desired == DesiredState::Stopped);
        let stopped = BTreeSet::from_iter(stopped.map(|(topic, _)| topic.as_str()));
        let Some(tracker) = self
            .tracker()
            .filter(|tracker| !stopped.is_empty() && tracker.is_started())
        else {
            return;
        };
        let switched = &self.adopting.switched_topics;
        let mut finals = Vec::new();
        if !switched.is_empty() {
            finals = self.in_scope(switched, |scope| tracker.final_commits(scope));
        }
        let is_stopped = |topic: &str| stopped.contains(topic);
        // A cluster without transactions needs no `__transaction_state`.
        if adoptions.is_empty() && finals.is_empty() && !tracker.has_writers(&is_stopped) {
            return;
        }
        let mut owners = tracker.owners(&is_stopped);
        for id in finals {
            if let Some(owner) = owners.get_mut(id.as_str()) {
                owner.final_commit = self.final_commit(id);
            }
        }
        for (id, owner) in owners {
            adoptions.entry(id.to_owned()).or_default().owner = Some(owner);
        }
    }

    /// Keeps the offset that this switchover has sent, which the records of other ids would change.
    fn final_commit(&self, id: &str) -> Option<FinalCommit> {
        let repeatable_until_ms = self.adopting.repeatable_until_ms;
        let sent = self.adopting.sent.get(id);
        match sent.and_then(|sent| sent.owner?.final_commit) {
            Some(sent) if sent.repeatable_until_ms == repeatable_until_ms => Some(sent),
            _ => Some(FinalCommit {
                source_log_offset: self.follower.as_ref()?.offset_for(id)?,
                repeatable_until_ms,
            }),
        }
    }

    /// What the tracker adopts for the topics that have failed over, as far as it has changed.
    fn unsent_commits(&mut self) -> Adoptions {
        let has_expired = self.round.broker.now_ms() >= self.adopting.repeatable_until_ms;
        let active = &self.view.active;
        self.adopting
            .switched_topics
            .retain(|topic| !has_expired && !active.contains_key(topic));
        if !std::mem::take(&mut self.adopting.is_due) {
            return Adoptions::new();
        }
        let stopped = self
            .tracker()
            .map(Tracker::stopped_topics)
            .unwrap_or_default();
        let stopped = BTreeSet::from_iter(stopped.0.into_iter().map(Str::from));
        let mut adoptions = match stopped.is_empty() {
            true => Adoptions::new(),
            false => self.handover(&stopped, false).0,
        };
        self.add_owners(&mut adoptions);
        self.adopting.replace_sent(adoptions)
    }

    /// The task of [`Cycle::adopt`] has ended.
    pub(super) async fn adopted(&mut self, aborted: &[Str]) {
        let Some(id) = self.adopting.running_id.take() else {
            return;
        };
        let handovers = self.adopting.handovers.iter_mut().flatten();
        for handover in handovers.filter(|it| it.id == id) {
            let Effects {
                prepared_ids,
                aborted_ids,
                ..
            } = &mut handover.effects;
            aborted_ids
                .extend(prepared_ids.extract_if(.., |id| aborted.iter().any(|it| **it == **id)));
            handover.adoptions.clear();
        }
        if !aborted.is_empty() {
            let text = format!(
                "aborted {} of the source, because their ids are in use on this cluster",
                count(aborted.len(), "prepared transaction")
            );
            let event = Event::of_mirror(self.round.mirror, EventKind::Failover, text);
            self.round.sync.history.record(event.warning());
        }
        // After a failure the next coordinator sends them again, which changes nothing.
        let handovers = self.adopting.handovers.as_deref().unwrap_or_default();
        let _ = self.store_handovers(handovers).await;
    }
}
