//! Answers the open choices of a rejected failback, and tells the ledger what was chosen.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::scene::Scene;
use crate::in_use::ledger::Side;
use crate::in_use::shell::{Outcome, has_word, rows_of, text_of};
use crate::in_use::topics::Topic;
use crate::random::Random;
use crate::requests::Result;

/// The exit code of a salvage that cannot save all records.
const INCOMPLETE: i32 = 3;
/// The topics that groups read, and that applications compute. They are never replayed.
const COMPUTED: [Topic; 2] = [Topic::Repartition, Topic::ClicksByKey];

/// What an operator prefers. If an error does not offer that, the operator takes what it offers.
#[expect(clippy::struct_excessive_bools, reason = "independent choices")]
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Answers {
    /// Lost input is replayed. Otherwise it is given up.
    pub replays: bool,
    /// Tarn's tables replace Kafka's.
    pub reconciles: bool,
    /// The copy keeps the offsets.
    pub keeps_offsets: bool,
    /// New topics, configs and ACLs are copied.
    pub copies: bool,
}

impl Answers {
    /// Each answer has the same chance.
    pub fn draw(random: &mut Random) -> Self {
        Self {
            replays: random.percent(50),
            reconciles: random.percent(50),
            keeps_offsets: random.percent(50),
            copies: random.percent(50),
        }
    }
}

/// The choices of one return.
#[derive(Default)]
pub(super) struct Chooser {
    pub(super) answers: Answers,
    /// The operator has changed a config on Kafka, and does not copy Tarn's over it.
    pub(super) has_configured_kafka: bool,
    /// The topics whose lost records were given up.
    pub(super) given_up: BTreeSet<String>,
}

impl Chooser {
    /// Runs the commands of the answers, and returns the options that the failback needs.
    pub(super) fn answer(&mut self, scene: &mut impl Scene, rejected: &Outcome) -> Result<String> {
        let mut options = String::new();
        for choice in rows_of(&rejected.report["choices"]) {
            let names = Vec::from_iter(rows_of(&choice["names"]).map(text_of));
            let kind = text_of(&choice["kind"]);
            if kind == "lostRecords" && self.answers.replays && replay(scene, choice)? {
                continue;
            }
            let option = self.option_of(choice)?;
            let side = match option.ends_with("=false") {
                true => Side::Kafka,
                false => Side::Tarn,
            };
            let mut topics = Vec::from_iter(scene.ledger().topics());
            topics.retain(|topic| names.contains(&topic.name()));
            match (kind, side) {
                ("lostRecords", _) => self.given_up.extend(names.into_iter().map(String::from)),
                ("tables", _) => {
                    for table in topics {
                        let kept = scene.messages(side, table)?;
                        scene.ledger().keep_table(table, side, kept)?;
                    }
                }
                ("newTopics", Side::Kafka) => {
                    for topic in topics {
                        scene.ledger().leave_on_tarn(topic);
                    }
                }
                _ => {}
            }
            options = format!("{options} {option}");
        }
        Ok(options)
    }

    fn option_of<'a>(&self, choice: &'a Value) -> Result<&'a str> {
        let agrees = match text_of(&choice["kind"]) {
            "tables" => self.answers.reconciles,
            "offsets" => self.answers.keeps_offsets,
            "configs" => self.answers.copies && !self.has_configured_kafka,
            _ => self.answers.copies,
        };
        let offered = rows_of(&choice["answers"]).filter_map(|it| it["option"].as_str());
        let preferred = offered.min_by_key(|option| option.ends_with("=false") == agrees);
        preferred.ok_or(format!("no answer is an option: {choice}"))
    }
}

/// Runs the salvage and the replays of the inputs. Returns whether any replay has succeeded.
fn replay(scene: &mut impl Scene, choice: &Value) -> Result<bool> {
    let mut has_replayed = false;
    for answer in rows_of(&choice["answers"]).filter(|answer| answer["option"].is_null()) {
        let line = text_of(&answer["command"]);
        let is_named = |topic: &Topic| has_word(line, topic.name());
        let is_replay = has_word(line, "--to-topic");
        if is_replay && COMPUTED.iter().any(is_named) {
            continue;
        }
        let outcome = scene.run(line)?;
        let topic = scene.ledger().topics().find(is_named);
        match (outcome.code, topic.filter(|_| is_replay)) {
            (0, Some(topic)) => {
                let records = outcome.report["exported"].as_u64().unwrap_or(0);
                scene.note_replay(topic, records as usize);
                has_replayed = true;
            }
            // The logs may no longer show all lost records, and a replay can exceed a size limit.
            (0 | INCOMPLETE, None) | (_, Some(Topic::Metrics)) => {}
            _ if scene.is_recovering() => {}
            _ => return Err(format!("`{line}` has failed: {}", outcome.error())),
        }
    }
    Ok(has_replayed)
}
