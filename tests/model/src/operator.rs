//! When an operator presses Ctrl-C, and when advice makes no progress. Pure.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::random::Random;

/// About how many APIs a failback or an undo uses besides those of its plan.
const NEW_APIS_MAX: usize = 4;
/// About the longest time in which a broker serves a request that needs a distant Kafka.
const DELAY_MAX_MS: usize = 1_500;
/// How often an advice may leave the state unchanged before that is a failure.
const UNCHANGED_MAX: usize = 2;
const FAILBACK_MIRROR_TOPICS: i16 = 10_023;

/// Finds advice that makes no progress.
///
/// Running applications change every count in the status, so an advice has left the state unchanged
/// if it is given again, also after other advice.
#[derive(Debug, Default)]
pub struct Progress {
    followed: BTreeMap<String, usize>,
}

impl Progress {
    /// Notes that the operator is about to follow an advice.
    ///
    /// # Errors
    /// The operator has followed it twice already.
    pub fn follow(&mut self, advice: &str) -> Result<(), String> {
        let times = self.followed.entry(advice.to_owned()).or_default();
        if *times == UNCHANGED_MAX {
            return Err(format!("this advice has changed nothing twice: {advice}"));
        }
        *times += 1;
        Ok(())
    }

    /// The same advice can be right again after an interruption, a failure or a remedy, such as
    /// stopping a producer on Kafka.
    pub fn excuse(&mut self) {
        self.followed.clear();
    }
}

/// A request with which a failback enters a stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Milestone {
    /// The first record follows. Tarn still accepts writes.
    Copy,
    /// Tarn rejects writes. The groups are not moved yet.
    Cutover,
    /// The groups are moved. Nothing is truncated yet.
    Move,
}

impl Milestone {
    /// Whether this is its request. The `frame` begins with the API key.
    pub fn is_reached_by(self, frame: &[u8]) -> bool {
        let action = match self {
            Self::Copy => 3,
            Self::Cutover => 11,
            Self::Move => 4,
        };
        failback_action(frame) == Some(action)
    }
}

/// The action follows the header, its empty tagged fields and the name of the mirror.
fn failback_action(frame: &[u8]) -> Option<u8> {
    let header = frame.strip_prefix(&FAILBACK_MIRROR_TOPICS.to_be_bytes())?;
    let (client_id_bytes, rest) = header.get(6..)?.split_first_chunk()?;
    let body = rest.get(i16::from_be_bytes(*client_id_bytes).max(0) as usize + 1..)?;
    body.get(usize::from(*body.first()?)).copied()
}

/// The request of a command at which the operator presses Ctrl-C.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CtrlC {
    /// So many requests pass first.
    pub requests: usize,
    /// The operator then waits for so many APIs that the command has not used before.
    pub new_apis: usize,
    /// The time between that request and the signal, in which the broker can begin to serve it.
    pub delay_ms: u64,
}

impl CtrlC {
    /// Any of so many requests, or else the first request of an API. Most requests only poll, and
    /// the one that takes a step would rarely be chosen among them.
    pub fn draw(random: &mut Random, requests_max: usize) -> Self {
        let (requests, new_apis) = match random.percent(50) {
            true => (random.below(requests_max), 0),
            false => (0, 1 + random.below(NEW_APIS_MAX)),
        };
        let delay_max_ms = random.pick([0, DELAY_MAX_MS / 10, DELAY_MAX_MS, DELAY_MAX_MS]);
        Self {
            requests,
            new_apis,
            delay_ms: random.below(delay_max_ms) as u64,
        }
    }

    /// Without the delay, which a short command with a near Kafka does not outlast.
    #[must_use]
    pub fn at_once(mut self) -> Self {
        self.delay_ms = 0;
        self
    }

    /// The same moment in a command that first sends these requests for its plan.
    #[must_use]
    pub fn after(mut self, planning: usize) -> Self {
        self.requests += planning;
        self
    }

    /// Counts a request, and returns whether it is the chosen one.
    pub fn is_due(&mut self, is_new_api: bool) -> bool {
        if self.requests > 0 {
            self.requests -= 1;
            return false;
        }
        self.new_apis = self.new_apis.saturating_sub(is_new_api.into());
        self.new_apis == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_advice_fails_when_it_returns_a_second_time_without_an_excuse() {
        for (steps, is_progress) in [
            ("add add", true),
            ("add add add", false),
            ("add unfence add unfence add", false),
            ("add add excuse add add", true),
        ] {
            let mut progress = Progress::default();
            let followed = steps.split(' ').try_for_each(|step| {
                if step == "excuse" {
                    progress.excuse();
                }
                progress.follow(step)
            });
            assert_eq!(followed.is_ok(), is_progress, "{steps}");
        }
    }
}
