//! Checks the fences that promotions and failovers have left at the source, and reports them.
//!
//! A fence that has vanished is not set again, because an operator may have deleted it to let the
//! producers return.
//!
//! A check sees only the current ACLs. If someone deletes a denial and creates it again between two
//! checks, it still counts as this mirror's own.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tarn_metadata::Image;
use tarn_metadata::failback::{FailbackPhase, FailbackState};
use tarn_mirror_model::notice::{Cause, Notice};
use tarn_mirror_model::promotion::fence::{Denial, SourceFences};
use tarn_mirror_model::remedy::{Command, Subcommand};
use tarn_mirror_model::task::join_all;
use tarn_mirror_model::words::count;
use tarn_mirror_source::seam::{ReverseMirror, Source, SourceError, SourceTopic, TopicAnswer};
use tarn_wire::Str;

use super::ask::{PREFLIGHT_MS_MAX, within};
use super::{MirrorStatus, Refresher, Running};
use crate::commands::fence::{Fence, denial_records, is_left_over, stored_denial};
use crate::durable::STORE_PROMOTION;
use crate::error::MirrorError;
use crate::history::{Event, EventKind};

/// A broker of the source may not list a new ACL yet, so a missing one is read again after this.
const REREAD_PAUSE: Duration = Duration::from_secs(2);

/// By topic: the stored state of its fence at the last check, and the denial that the check found.
pub(crate) type SeenFences = BTreeMap<Str, (Fence, Option<Denial>)>;

/// What one response of the source shows about a fence.
struct Reading {
    topic: Str,
    state: Fence,
    previous: Option<Denial>,
    denial: Option<Denial>,
}

impl Reading {
    fn has_just_vanished(&self) -> bool {
        self.state == Fence::Kept
            && self.denial == Some(Denial::Vanished)
            && self.previous != self.denial
    }
}

fn checked_fences(image: &Image, mirror: &str) -> Vec<(Str, Fence)> {
    Fence::all(image, mirror)
        .filter(|(_, state)| matches!(state, Fence::Kept | Fence::Released))
        .collect()
}

/// The denial that the last check found, or `None` if no check has seen the fence in this state.
fn seen_denial(seen: &SeenFences, topic: &Str, state: Fence) -> Option<Option<Denial>> {
    let (seen_state, denial) = seen.get(topic)?;
    (*seen_state == state).then_some(*denial)
}

impl Refresher {
    /// An operator, another program or a Tarn source can delete the ACLs of a fence.
    pub(super) async fn check_fences(
        &self,
        mirror: &Str,
        source: &Arc<dyn Source>,
        running: &Running,
    ) {
        let seen = running.status.lock().fences.clone();
        let Ok(readings) = self.confirmed_readings(mirror, &**source, &seen).await else {
            // No broker can have lifted a released fence without reading the ACLs.
            let released = Fence::Released.topics(&self.broker.image(), mirror);
            let unlifted = (Fence::Released, Some(Denial::Own));
            let entries = released.into_iter().map(|topic| (topic, unlifted));
            running.status.lock().fences.extend(entries);
            return;
        };
        let mut seen = SeenFences::new();
        let mut denials = Vec::new();
        for reading in &readings {
            seen.insert(reading.topic.clone(), (reading.state, reading.denial));
            if reading.state == Fence::Kept {
                denials.push((reading.topic.clone(), reading.denial));
            }
        }
        running.status.lock().fences = seen;
        // After an error, the next check finds the same changes.
        let stored = self.store_denials(mirror, Fence::Kept, denials).await;
        if stored.is_ok() {
            self.report_vanished(mirror, &readings);
        }
    }

    async fn confirmed_readings(
        &self,
        mirror: &str,
        source: &dyn Source,
        seen: &SeenFences,
    ) -> Result<Vec<Reading>, SourceError> {
        let readings = self.read_fences(mirror, source, seen).await?;
        if !readings.iter().any(Reading::has_just_vanished) {
            return Ok(readings);
        }
        tokio::time::sleep(REREAD_PAUSE).await;
        let mut readings = self.read_fences(mirror, source, seen).await?;
        let mut names = Vec::new();
        for reading in &readings {
            if reading.has_just_vanished() {
                names.push(reading.topic.clone());
            }
        }
        let taken_back = within(PREFLIGHT_MS_MAX, self.taken_back(source, names)).await;
        let taken_back = taken_back.unwrap_or_default();
        for reading in &mut readings {
            if taken_back.contains(&reading.topic) {
                reading.denial = None;
            }
        }
        Ok(readings)
    }

    async fn read_fences(
        &self,
        mirror: &str,
        source: &dyn Source,
        seen: &SeenFences,
    ) -> Result<Vec<Reading>, SourceError> {
        let image = self.broker.image();
        let checked = checked_fences(&image, mirror);
        if checked.is_empty() {
            return Ok(Vec::new());
        }
        let acls = within(PREFLIGHT_MS_MAX, source.acls()).await?;
        let found = SourceFences::new(&self.broker.settings.cluster_id, mirror, acls.valid);
        let mut readings = Vec::new();
        for (topic, state) in checked {
            let stored = stored_denial(&image, mirror, &topic);
            // Until a denial is stored, only this broker's memory shows that the topic had one.
            let remembered = seen_denial(seen, &topic, state).flatten();
            let if_missing = remembered.and(Some(Denial::Vanished));
            let denial = found.denial(&topic, stored).or(if_missing);
            readings.push(Reading {
                topic,
                state,
                previous: stored.or(remembered),
                denial,
            });
        }
        Ok(readings)
    }

    /// The topics whose fence a Tarn source has lifted itself, when it began to mirror them back.
    async fn taken_back(
        &self,
        source: &dyn Source,
        names: Vec<Str>,
    ) -> Result<BTreeSet<Str>, SourceError> {
        if names.is_empty() {
            return Ok(BTreeSet::new());
        }
        let mut topics = Vec::new();
        for answer in source.topics(names).await? {
            if let TopicAnswer::Present(topic) = answer {
                topics.push(topic);
            }
        }
        let image = self.broker.image();
        let mut requests = Vec::new();
        for topic in &topics {
            requests.push(self.has_taken_back(source, &image, topic));
        }
        let results = join_all(requests).await;
        let mut taken_back = BTreeSet::new();
        for (topic, result) in topics.iter().zip(results) {
            if matches!(result, Ok(true)) {
                taken_back.insert(topic.name.clone());
            }
        }
        Ok(taken_back)
    }

    /// Whether the source has mirrored the topic from this cluster since the topic's failover.
    pub async fn has_taken_back(
        &self,
        source: &dyn Source,
        image: &Image,
        topic: &SourceTopic,
    ) -> Result<bool, SourceError> {
        let own_id = &self.broker.settings.cluster_id;
        Ok(match source.reverse_mirror(own_id, topic).await? {
            ReverseMirror::Never => false,
            ReverseMirror::Active => true,
            ReverseMirror::FailedOver(seen_epoch) => {
                let member = image.membership(&topic.name);
                let is_stopped = member.is_some_and(|member| member.stopped);
                let partition = image.partition(&topic.name, 0);
                let failover = partition.and_then(|partition| partition.mirror.failover);
                is_stopped && failover.is_none_or(|failover| failover.epoch <= seen_epoch)
            }
        })
    }

    fn report_vanished(&self, mirror: &str, readings: &[Reading]) {
        let kept = Fence::Kept.topics(&self.broker.image(), mirror);
        let vanished = readings
            .iter()
            .filter(|reading| reading.has_just_vanished() && kept.contains(&reading.topic))
            .count();
        if vanished > 0 {
            let text = format!(
                "the fence of {} has vanished: its ACL was deleted at the source, and not by Tarn",
                count(vanished, "topic")
            );
            let event = Event::of_mirror(mirror, EventKind::Failover, text);
            self.history.record(event.warning());
        }
    }

    /// Stores the denials of the fences that are still in the state `fence`.
    pub async fn store_denials(
        &self,
        mirror: &Str,
        fence: Fence,
        denials: Vec<(Str, Option<Denial>)>,
    ) -> Result<(), MirrorError> {
        if denial_records(&self.broker.image(), mirror, fence, &denials).is_empty() {
            return Ok(());
        }
        let mirror = mirror.clone();
        let decide = move |image: &Image| Ok(denial_records(image, &mirror, fence, &denials));
        self.broker.decide_records(STORE_PROMOTION, decide).await
    }

    /// The source of a mirror through new connections, which no earlier failure delays.
    pub fn probe(&self, mirror: &str) -> Option<Arc<dyn Source>> {
        let settings = self.mirrors.lock().get(mirror)?.settings.clone();
        Some(self.data.probe(settings))
    }

    /// Notes why the requested fences are not set yet.
    pub fn set_fence_delay(&self, mirror: &str, reason: Option<String>) {
        if let Some(running) = self.mirrors.lock().get(mirror) {
            running.status.lock().fence_delay = reason;
        }
    }

    /// Checks the fences again, because some have been set since the last check.
    pub fn forget_seen_fences(&self, mirror: &str) {
        if let Some(running) = self.mirrors.lock().get(mirror) {
            running.status.lock().fences.clear();
            running.triggers.everything();
        }
    }

    /// The notices about fences at the source. Only the mirror's coordinator reports them.
    pub fn fences(&self, mirror: &str) -> Vec<Notice> {
        let image = self.broker.image();
        if !self.store.coordinates(&image, mirror) {
            return Vec::new();
        }
        let status = self.status(mirror);
        Fence::all(&image, mirror)
            .filter_map(|(topic, state)| notice(&status, &image, mirror, &topic, state))
            .collect()
    }
}

/// The denial of a kept or released fence. Before the first check, a kept fence counts as set.
fn known_denial(
    status: &MirrorStatus,
    stored: Option<Denial>,
    topic: &Str,
    state: Fence,
) -> Option<Denial> {
    let is_assumed = state == Fence::Kept || status.error.is_some();
    let assumed = is_assumed.then_some(Denial::Own);
    let seen = seen_denial(&status.fences, topic, state).unwrap_or(assumed);
    // This broker's metadata may not show yet that a released denial has been lifted.
    let stored = stored.filter(|denial| state == Fence::Kept || *denial != Denial::Own);
    stored.or(seen)
}

fn notice(
    status: &MirrorStatus,
    image: &Image,
    mirror: &str,
    topic: &Str,
    state: Fence,
) -> Option<Notice> {
    const FENCED: &str = "a failover or a promotion has fenced writes at the source";
    let denial = known_denial(status, stored_denial(image, mirror, topic), topic, state);
    let is_failing_back = FailbackState::of(image, mirror, topic).phase != FailbackPhase::NotBegun;
    let (cause, text) = match (state, denial) {
        (Fence::Kept, Some(Denial::Own)) if is_left_over(image, mirror, topic) => {
            let unfence = Command::mirror(Subcommand::Unfence, mirror).on_topics([topic.as_str()]);
            let text = format!("{FENCED}; to lift the fence: {unfence}");
            (Cause::Fence, text)
        }
        (Fence::Kept, Some(Denial::Own)) => (Cause::Fence, FENCED.to_owned()),
        (Fence::Kept, Some(Denial::Foreign)) => {
            let text = "the source denies all writes with an ACL that this mirror cannot prove to \
                        be its own, so tarn mirror unfence leaves that ACL in place";
            (Cause::FenceForeign, text.to_owned())
        }
        (Fence::Kept, Some(Denial::Vanished)) if !is_failing_back => {
            let text = "the ACL of its fence was deleted at the source, so old producers can \
                        write there again";
            (Cause::FenceVanished, text.to_owned())
        }
        (Fence::Released, Some(Denial::Own)) => {
            let text = format!("{FENCED}; the brokers are trying to lift the fence");
            (Cause::Fence, text)
        }
        (Fence::Held | Fence::Kept | Fence::Released, _) => return None,
        (Fence::Pending | Fence::Setting, _) => {
            let reason = status
                .fence_delay
                .as_deref()
                .unwrap_or("the source has not responded");
            let text = format!("the fence is pending: {reason}; tarn mirror unfence cancels it");
            (Cause::FencePending, text)
        }
        (Fence::Impossible(reason), _) => {
            let text = format!("no fence is possible at the source: {reason}");
            (Cause::FenceImpossible, text)
        }
    };
    Some(Notice::of_topic(cause, topic, text))
}
