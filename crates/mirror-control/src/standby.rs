//! The state of a standby listener on one broker, and how it is reported.

use std::fmt;

use tarn_metadata::{ConfigResource, Image, ResourceType};
use tarn_mirror_model::config::BrokerSettings;
use tarn_mirror_model::notice::{Cause, Notice, Subject};
use tarn_mirror_model::remedy::{Command, Subcommand};
pub use tarn_mirror_model::standby::{StandbyListener, StandbyMode, StandbyPhase};
use tarn_mirror_model::words::subject;
use tarn_types::NodeId;
use tarn_wire::Str;

use crate::commands::standby::{Stage, mirrored_topics, served_topics};

/// The maximum number of topics that a text names.
const NAMED_TOPICS_MAX: usize = 3;

/// A standby listener at one version of the metadata. It displays as its state and the reason.
pub struct ListenerState<'a> {
    listener: &'a StandbyListener,
    image: &'a Image,
    stage: Stage,
    /// The effective `standby.mode`.
    pub mode: StandbyMode,
}

impl<'a> ListenerState<'a> {
    /// The state of `listener` on the broker `node`.
    pub fn of(listener: &'a StandbyListener, node: NodeId, image: &'a Image) -> Self {
        let key = StandbyMode::config_of(&listener.name);
        let stored = |broker: String| {
            let resource = ConfigResource::new(ResourceType::BROKER, broker);
            StandbyMode::parse(image.config(&resource, &key)?)
        };
        let dynamic_mode = stored(node.to_string()).or_else(|| stored(String::new()));
        ListenerState {
            listener,
            image,
            stage: Stage::of(image, &listener.mirror),
            mode: dynamic_mode.unwrap_or(listener.static_mode),
        }
    }

    /// Whether it serves clients.
    pub fn phase(&self) -> StandbyPhase {
        match (self.mode, &self.stage) {
            (StandbyMode::Open, _) | (StandbyMode::Auto, Stage::Open) => StandbyPhase::Open,
            (StandbyMode::Auto, Stage::Stopping(_) | Stage::Due) => StandbyPhase::Opening,
            _ => StandbyPhase::Closed,
        }
    }

    /// Its mirror; `None` if that is unknown, so that the name may be mistyped.
    pub fn mirror(&self) -> Option<&'a Str> {
        let mirror = &self.listener.mirror;
        (self.stage == Stage::Open || self.image.mirror(mirror).is_some()).then_some(mirror)
    }

    fn has_read_only_topics(&self) -> bool {
        mirrored_topics(self.image, &self.listener.mirror)
            .next()
            .is_some()
    }

    fn notice(&self) -> Notice {
        let is_blocked = self.mode == StandbyMode::Closed || self.stage == Stage::UnknownMirror;
        let cause = match self.phase() {
            StandbyPhase::Open if self.has_read_only_topics() => Cause::ListenerOpenEarly,
            StandbyPhase::Open => Cause::ListenerOpen,
            _ if is_blocked => Cause::ListenerBlocked,
            _ => Cause::ListenerClosed,
        };
        Notice::new(
            cause,
            Subject::Mirror(self.listener.name.clone()),
            self.to_string(),
        )
    }
}

impl fmt::Display for ListenerState<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let StandbyListener { name, mirror, .. } = self.listener;
        if self.mode != StandbyMode::Auto {
            return write!(
                f,
                "{}, because its mode is set. To follow mirror {mirror}: {}",
                self.mode.name(),
                Command::new(Subcommand::SetListener)
                    .operand(name)
                    .operand("auto")
            );
        }
        let reason = match &self.stage {
            Stage::Open => {
                return match served_topics(self.image, mirror).next() {
                    Some(topic) => write!(
                        f,
                        "open until {topic} and all other topics have failed back"
                    ),
                    None => f.write_str("open"),
                };
            }
            Stage::Mirroring | Stage::Returned => {
                return f.write_str("closed until all topics have failed over");
            }
            Stage::UnknownMirror => format!("its mirror {mirror} does not exist"),
            Stage::Partial(topics) => named(topics, ["has", "have"], "not failed over"),
            Stage::Stopping(topics) => named(topics, ["is", "are"], "still failing over"),
            Stage::Held => "its topics were failed back, excluded or deleted at the source".into(),
            Stage::Due => "the failover is being completed".to_owned(),
        };
        write!(
            f,
            "closed, because {reason}. To open it anyway: {}",
            Command::new(Subcommand::SetListener)
                .operand(name)
                .operand("open")
        )
    }
}

fn named(topics: &[Str], verbs: [&str; 2], predicate: &str) -> String {
    let mut names = Vec::from_iter(topics.iter().take(NAMED_TOPICS_MAX).map(Str::as_str));
    names.extend((topics.len() > NAMED_TOPICS_MAX).then_some("..."));
    let subject = subject(topics.len(), "topic", verbs);
    format!("{subject} {predicate} ({})", names.join(", "))
}

/// One notice for each listener of `mirror`. If it has none, one for each that may be meant for it.
pub fn notices(settings: &BrokerSettings, image: &Image, mirror: &Str) -> Vec<Notice> {
    let listeners = &settings.standby_listeners;
    let has_own = listeners.iter().any(|listener| listener.mirror == *mirror);
    listeners
        .iter()
        .map(|listener| ListenerState::of(listener, settings.broker_id, image))
        .filter(|state| state.mirror() == has_own.then_some(mirror))
        .map(|state| state.notice())
        .collect()
}
