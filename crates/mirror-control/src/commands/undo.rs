//! Which topics of a mirror have an unfinished undo (docs/restore.md). Pure.
//!
//! The evidence is in the metadata, so it survives restarts, pauses and failovers. A hidden key of
//! the mirror marks the undo from before its first change to the target. If an earlier release has
//! begun the undo without that key, the staging topic or a paused compaction shows it.
//!
//! Guards A-13.

use std::collections::BTreeSet;

use tarn_metadata::{Image, Record, ResourceType};
use tarn_mirror_model::archive::{PAUSED_COMPACTION_LAGS_MS, UNDO_TOPIC_PREFIX};
use tarn_mirror_model::compaction_pause::{self, MIN_LAG, SIZE_LIMIT};
use tarn_mirror_model::notice::{Cause, Notice};
use tarn_mirror_model::remedy::Command;
use tarn_wire::messages::ConfigRecord;
use tarn_wire::{Str, Uuid};

use super::accept::policy;
use super::definition::{config_record, hidden_keys, remove_definition};
use super::members;
use crate::error::MirrorError;

/// The value is the time at which the undo began, or [`kept_value`].
const PREFIX: &str = ".undo.";
const KEPT: &str = "kept;";

/// The mark of an abandoned undo whose staging topic stays.
fn kept_value(staging_id: Uuid) -> String {
    format!("{KEPT}{staging_id}")
}

fn key(topic: &str) -> String {
    format!("{PREFIX}{topic}")
}

fn mark<'a>(image: &'a Image, mirror: &str, topic: &str) -> Option<&'a str> {
    let value = image.mirror(mirror)?.get(key(topic).as_str());
    value.map(Str::as_str)
}

fn staging_id(image: &Image, topic: &str) -> Option<Uuid> {
    let name = format!("{UNDO_TOPIC_PREFIX}{topic}");
    image.topic(&name).map(|staging| staging.id)
}

fn is_paused(image: &Image, topic: &str) -> bool {
    let lag = image.topic_configs(topic).and_then(|all| all.get(MIN_LAG));
    let lag_ms = lag.and_then(|text| text.parse::<i64>().ok());
    lag_ms.is_some_and(|lag_ms| PAUSED_COMPACTION_LAGS_MS.contains(&lag_ms))
}

/// The suspension can outlast the pause of compaction.
fn has_suspended_limit(image: &Image, topic: &str) -> bool {
    let configs = image.topic_configs(topic);
    let limit = configs.and_then(|all| all.get(SIZE_LIMIT));
    limit.is_some_and(|value| compaction_pause::resumed(SIZE_LIMIT, value).is_some())
}

fn notices_of(image: &Image, mirror: &str, topic: &str) -> Vec<Notice> {
    let mark = mark(image, mirror, topic);
    let staging_id = staging_id(image, topic);
    let is_kept = staging_id.is_some_and(|id| mark == Some(kept_value(id).as_str()));
    let began_ms = mark.and_then(|text| text.parse::<i64>().ok());
    let is_paused = is_paused(image, topic);
    let mut notices = Vec::new();
    let notice = |cause, text: String| Notice::of_topic(cause, &Str::from(topic), text);
    let has_changed_configs = is_paused || has_suspended_limit(image, topic);
    if began_ms.is_some() || has_changed_configs || (staging_id.is_some() && !is_kept) {
        let text = format!(
            "its undo has not finished. If the command is no longer running, repeat it, or give \
             the undo up: {}",
            Command::abandon_undo(mirror, [topic])
        );
        notices.push(notice(Cause::UndoUnfinished, text).since(began_ms.unwrap_or(-1)));
    }
    if is_paused {
        let text = "an undo has paused compaction until it is finished or abandoned";
        notices.push(notice(Cause::PausedCompaction, text.to_owned()));
    }
    if is_kept {
        let text = format!(
            "its undo was abandoned, and {UNDO_TOPIC_PREFIX}{topic} on this cluster may be the \
             last copy of its records"
        );
        notices.push(notice(Cause::UndoCopy, text));
    }
    notices
}

/// What undos have left of the topics of a mirror, including topics that have left the mirror.
pub fn notices(image: &Image, mirror: &str) -> Vec<Notice> {
    let members = image.members_of(mirror).map(|(topic, _)| topic.as_str());
    let marked = hidden_keys(image, mirror, PREFIX).map(|(topic, _)| topic);
    let mut notices = Vec::new();
    for topic in BTreeSet::from_iter(members.chain(marked)) {
        notices.extend(notices_of(image, mirror, topic));
    }
    notices
}

/// Whether an undo of the topic has begun, and is neither finished nor abandoned.
pub(super) fn is_unfinished(image: &Image, mirror: &str, topic: &str) -> bool {
    let all = notices_of(image, mirror, topic);
    all.iter()
        .any(|notice| notice.cause == Cause::UndoUnfinished)
}

/// The topics whose undo is neither finished nor abandoned.
pub fn unfinished(image: &Image, mirror: &str) -> Vec<Str> {
    let all = notices(image, mirror).into_iter();
    let unfinished = all.filter(|notice| notice.cause == Cause::UndoUnfinished);
    unfinished.map(|notice| notice.item).collect()
}

/// Deletes a mirror whose topics have all failed over. It must have no unfinished undo, because
/// nothing else could resume the compaction that the undo has paused.
pub fn delete_mirror(
    image: &Image,
    mirror: &str,
    state_validation_offset: Option<i64>,
) -> Result<Vec<Record>, MirrorError> {
    let records = remove_definition(image, mirror, state_validation_offset)?;
    match unfinished(image, mirror).first() {
        None => Ok(records),
        Some(topic) => Err(MirrorError::InvalidStates(format!(
            "The undo of topic '{topic}' has not finished. Finish it, or give it up: {}",
            Command::abandon_undo(mirror, [topic.as_str()])
        ))),
    }
}

/// Marks the undo of each topic that has a staging topic. The policy must not accept the loss of
/// such a topic, even if the undo is abandoned before the policy has seen it.
pub fn begin(
    image: &Image,
    mirror: &str,
    topics: &[Str],
    now_ms: i64,
) -> Result<Vec<Record>, MirrorError> {
    if !members::mirror_exists(image, mirror) {
        return Err(MirrorError::UnknownMirror(mirror.to_owned()));
    }
    let mut records = Vec::new();
    let value = now_ms.to_string();
    for topic in topics {
        let has_begun = mark(image, mirror, topic).is_some_and(|text| !text.starts_with(KEPT));
        if !has_begun && staging_id(image, topic).is_some() {
            records.push(config_record(mirror, &key(topic), Some(&value)));
            records.extend(policy::hold(image, mirror, topic));
        }
    }
    Ok(records)
}

/// Ends the undo of each topic that has no staging topic, or the one with the ID `kept_id`. Any
/// other staging topic belongs to a later undo.
pub fn end(image: &Image, mirror: &str, topics: &[Str], kept_id: Uuid) -> Vec<Record> {
    let mut records = Vec::new();
    if !members::mirror_exists(image, mirror) {
        return records;
    }
    for topic in topics {
        let staging_id = staging_id(image, topic);
        if staging_id.is_some_and(|id| id != kept_id) {
            continue;
        }
        let value = staging_id.map(kept_value);
        if mark(image, mirror, topic) != value.as_deref() {
            records.push(config_record(mirror, &key(topic), value.as_deref()));
        }
        let member = image.membership(topic);
        if member.is_some_and(|member| member.mirror == *mirror) {
            records.extend(resume_copy(image, topic));
        }
    }
    // An undo replaces the copy of a lost topic, and the policy may be off.
    records.extend(policy::forget_deleted(image, mirror));
    records
}

/// The config sync has copied the pause to the mirror topic. It would not copy the end of the pause
/// while the topic is paused, or after a failover.
fn resume_copy(image: &Image, topic: &Str) -> Vec<Record> {
    let mut records = Vec::new();
    let configs = image.topic_configs(topic);
    for (name, value) in configs.into_iter().flat_map(|all| all.iter()) {
        if let Some(earlier) = compaction_pause::resumed(name, value) {
            records.push(Record::Config(ConfigRecord {
                resource_type: ResourceType::TOPIC.0,
                resource_name: topic.clone(),
                name: name.clone(),
                value: earlier.map(|number| Str::from(number.to_string())),
                ..Default::default()
            }));
        }
    }
    records
}

#[cfg(test)]
mod tests {
    use tarn_metadata::DesiredState;
    use tarn_wire::messages::{RemoveTopicRecord, TopicRecord};

    use super::*;

    const TOPIC_ID: Uuid = Uuid([9; 16]);
    const STAGING_ID: Uuid = Uuid([8; 16]);
    const UNFINISHED: [Cause; 1] = [Cause::UndoUnfinished];

    struct Cluster(Image);

    impl Cluster {
        /// The topic `t` is in the mirror, and has a staging topic.
        fn staged(desired: DesiredState) -> Cluster {
            let topic = |name: &str, topic_id| TopicRecord {
                name: name.into(),
                topic_id,
                ..Default::default()
            };
            let mut cluster = Cluster(Image::default());
            cluster.apply(&[
                config_record("m", "bootstrap.servers", Some("a:1")),
                topic("t", TOPIC_ID).into(),
                topic("tarn-undo.t", STAGING_ID).into(),
            ]);
            let member = members::desire(&"t".into(), TOPIC_ID, &"m".into(), desired, TOPIC_ID);
            cluster.apply(&[member]);
            cluster
        }

        fn apply(&mut self, records: &[Record]) {
            if !records.is_empty() {
                let offset = self.0.offset() + records.len() as i64;
                self.0 = self.0.apply(records, offset, 1).unwrap().0;
            }
        }

        fn begin(&mut self) {
            self.apply(&begin(&self.0, "m", &["t".into()], 5).unwrap());
        }

        fn end(&mut self, kept_id: Uuid) {
            self.apply(&end(&self.0, "m", &["t".into()], kept_id));
        }

        fn delete(&mut self, topic_id: Uuid) {
            let record = RemoveTopicRecord {
                topic_id,
                ..Default::default()
            };
            self.apply(&[record.into()]);
        }

        fn pause(&mut self, lag_ms: i64) {
            let paused_ms = PAUSED_COMPACTION_LAGS_MS.start() + lag_ms;
            self.apply(&[Record::Config(ConfigRecord {
                resource_type: ResourceType::TOPIC.0,
                resource_name: "t".into(),
                name: MIN_LAG.into(),
                value: Some(paused_ms.to_string().into()),
                ..Default::default()
            })]);
        }

        fn causes(&self) -> Vec<Cause> {
            let all = notices(&self.0, "m");
            all.iter().map(|notice| notice.cause).collect()
        }
    }

    #[test]
    fn an_undo_is_unfinished_until_it_ends_whatever_happens_to_its_topics() {
        for desired in [
            DesiredState::Mirroring,
            DesiredState::Paused,
            DesiredState::Stopped,
        ] {
            let mut cluster = Cluster::staged(desired);
            assert_eq!(cluster.causes(), UNFINISHED);
            cluster.begin();
            cluster.end(Uuid::ZERO);
            for topic_id in [STAGING_ID, TOPIC_ID] {
                cluster.delete(topic_id);
                assert_eq!(cluster.causes(), UNFINISHED);
            }
            assert!(delete_mirror(&cluster.0, "m", None).is_err());
            cluster.end(Uuid::ZERO);
            assert!(cluster.causes().is_empty());
            if desired == DesiredState::Stopped {
                assert!(delete_mirror(&cluster.0, "m", None).is_ok());
            }
        }
    }

    #[test]
    fn an_undo_holds_its_topic_from_its_beginning_until_the_copy_is_gone() {
        let mut cluster = Cluster::staged(DesiredState::Mirroring);
        let waiting = policy::mark(&cluster.0, "m", TOPIC_ID, Some(policy::Mark::Waiting(1)));
        cluster.apply(waiting.as_slice());
        cluster.begin();
        cluster.delete(STAGING_ID);
        cluster.end(Uuid::ZERO);
        let marks = policy::marks(&cluster.0, "m");
        assert_eq!(marks[&TOPIC_ID], policy::Mark::Held);
        cluster.delete(TOPIC_ID);
        cluster.end(Uuid::ZERO);
        assert!(policy::marks(&cluster.0, "m").is_empty());
    }

    #[test]
    fn a_copied_pause_shows_an_unmarked_undo_and_ends_with_it() {
        let mut cluster = Cluster::staged(DesiredState::Stopped);
        assert_eq!(mark(&cluster.0, "m", "t"), None);
        assert!(policy::marks(&cluster.0, "m").is_empty());
        cluster.pause(60_000);
        cluster.delete(STAGING_ID);
        let expected = [Cause::UndoUnfinished, Cause::PausedCompaction];
        assert_eq!(cluster.causes(), expected);
        cluster.end(Uuid::ZERO);
        assert!(cluster.causes().is_empty());
        let configs = cluster.0.topic_configs("t").unwrap();
        assert_eq!(configs[MIN_LAG].as_str(), "60000");
    }

    #[test]
    fn a_staging_topic_that_is_kept_is_no_problem_until_its_undo_continues() {
        let mut cluster = Cluster::staged(DesiredState::Mirroring);
        cluster.begin();
        cluster.end(STAGING_ID);
        assert_eq!(cluster.causes(), [Cause::UndoCopy]);
        cluster.begin();
        assert_eq!(cluster.causes(), UNFINISHED);
        cluster.end(STAGING_ID);
        cluster.delete(STAGING_ID);
        assert!(cluster.causes().is_empty());
    }
}
