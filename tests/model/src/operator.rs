//! The rules that the operators of the simulator and of a real Kafka share. Pure.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::random::Random;

/// About how many APIs a failback or an undo uses besides those of its plan.
const NEW_APIS_MAX: usize = 4;
/// About the longest time in which a broker serves a request that needs a distant Kafka.
const DELAY_MAX_MS: usize = 1_500;
/// How often an advice may leave the state unchanged before that is a failure.
const UNCHANGED_MAX: usize = 2;

/// The operator adds this to an advised check, which cannot pass before the mirror has caught up.
pub const CHECK_WAIT: &str = "--wait 20s";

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

fn text_of(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Whether a verdict says that the copy has caught up, and only waits for the applications.
pub fn says_stop_on_tarn(verdict: &Value) -> bool {
    text_of(&verdict["advice"]).contains("Stop the applications on Tarn")
}

/// Whether the next step of a verdict is to start the applications on Kafka. Where tables differ,
/// that keeps Kafka's values.
pub fn says_start_on_kafka(verdict: &Value) -> bool {
    match text_of(&verdict["diagnosis"]) {
        "tablesDiffer" | "rebuilt" => true,
        "failedBack" => text_of(&verdict["action"]["command"]).contains("--resume-mirroring"),
        _ => false,
    }
}

/// Whether the next step of a verdict needs Kafka's producers of the failed-over topics to stop.
pub fn says_stop_on_kafka(verdict: &Value) -> bool {
    match text_of(&verdict["diagnosis"]) {
        "splitBrain" | "fenced" | "failedOver" => true,
        "unsalvaged" => shows_writes_on_kafka(verdict),
        _ => false,
    }
}

/// Whether a verdict shows that Kafka has accepted records since the failover.
pub fn shows_writes_on_kafka(verdict: &Value) -> bool {
    let mut usage = verdict["usage"].as_array().into_iter().flatten();
    usage.any(|row| row["writtenOnKafka"].as_u64() > Some(0))
}

/// Whether a verdict leaves it to the operator to release new topics whose copy was rejected.
pub fn offers_release(verdict: &Value) -> bool {
    verdict["diagnosis"] == "newTopics" && verdict["action"].is_null()
}

/// Whether nothing remains but to mirror this topic, which a failback has created on Kafka.
pub fn says_mirror_anew(verdict: &Value, topic: &str) -> bool {
    let is_named = text_of(&verdict["advice"]).contains(topic);
    verdict["diagnosis"] == "rebuilt" && is_named && verdict["usage"].is_null()
}

/// The topics that have failed over according to a verdict.
pub fn failed_over_topics(verdict: &Value) -> Vec<&str> {
    let usage = verdict["usage"].as_array().into_iter().flatten();
    Vec::from_iter(usage.map(|row| text_of(&row["topic"])))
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
