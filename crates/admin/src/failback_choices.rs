//! The decisions that a failback leaves to the operator. Only the operator knows which answer is
//! right, so no text recommends one.

use serde::Serialize;
use tarn_mirror_model::words::subject;
use tarn_types::one_line;

/// What a choice is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum ChoiceKind {
    /// Groups would skip records that only Kafka has.
    LostRecords,
    /// Compacted topics have another history on Kafka.
    Tables,
    /// Applications may store offsets outside Kafka.
    Offsets,
    /// Topics were created on Tarn.
    NewTopics,
    /// Topic configs differ.
    Configs,
    /// ACLs differ.
    Acls,
}

/// A decision without which a failback is rejected.
#[derive(Debug, Clone, Serialize)]
pub struct OpenChoice {
    /// What it is about.
    pub kind: ChoiceKind,
    /// The topics, or the resource names of the ACLs.
    pub names: Vec<String>,
    /// What would go wrong, in whole sentences.
    pub problem: String,
    /// What the operator can do.
    pub answers: Vec<Answer>,
}

/// One way to decide an [`OpenChoice`].
#[derive(Debug, Clone, Serialize)]
pub struct Answer {
    /// What it does, such as `To keep Tarn's tables`.
    pub effect: String,
    /// The option to add to the failback. `None` for another command, which precedes the failback.
    pub option: Option<String>,
    /// For an option, only the front end knows the whole command.
    pub command: Option<String>,
}

impl Answer {
    /// An answer that is an option of the failback.
    pub fn option(effect: impl Into<String>, option: impl Into<String>) -> Answer {
        Answer {
            effect: effect.into(),
            option: Some(option.into()),
            command: None,
        }
    }

    /// An answer that is another command.
    pub fn command(effect: impl Into<String>, command: String) -> Answer {
        Answer {
            effect: effect.into(),
            option: None,
            command: Some(command),
        }
    }
}

/// The sentence that rejects a failback with these choices.
pub fn heading(choices: &[OpenChoice]) -> String {
    let are = subject(choices.len(), "choice", ["is", "are"]);
    format!("The failback is rejected, because {are} open")
}

/// A numbered paragraph for each choice, with a line for each answer.
pub fn text(choices: &[OpenChoice]) -> String {
    let mut text = String::new();
    for (number, choice) in (1..).zip(choices) {
        // The names of groups and of ACLs are text of other users.
        text += &format!("Choice {number}: {}\n", one_line(&choice.problem));
        for answer in &choice.answers {
            let step = answer.command.as_ref().or(answer.option.as_ref());
            text += &format!("  {}: {}\n", answer.effect, step.map_or("", String::as_str));
        }
    }
    text
}
