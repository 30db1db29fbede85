//! What a user can ask the console to do.

use serde::{Deserialize, Serialize};
use tarn_admin::{DEFAULT_DRILL_PREFIX, Topics, check_pattern};

use crate::error::ApiError;

/// The subcommands of `tarn mirror` that the console has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Verb {
    Create,
    Add,
    Pause,
    Resume,
    Verify,
    Drill,
    DeleteDrill,
    Promote,
    Failover,
}

/// The body of a request for a plan. It has no `Debug`, because `config` may contain passwords.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct ActionRequest {
    pub(crate) action: Verb,
    pub(crate) mirror: String,
    #[serde(default)]
    pub(crate) topics: Vec<String>,
    #[serde(default)]
    pub(crate) regex: bool,
    #[serde(default)]
    pub(crate) all: bool,
    pub(crate) source: Option<String>,
    /// Mirror configs in the format of a properties file.
    pub(crate) config: Option<String>,
    pub(crate) prefix: Option<String>,
    #[serde(default)]
    pub(crate) consistent: bool,
    #[serde(default)]
    pub(crate) force: bool,
}

impl ActionRequest {
    /// Rejects fields that the action would ignore.
    pub(crate) fn check(&self) -> Result<(), ApiError> {
        use Verb::*;
        let is = |verbs: &[Verb]| verbs.contains(&self.action);
        let selects = self.all || self.regex || !self.topics.is_empty();
        for (field, is_set, applies) in [
            ("a topic selection", selects, !is(&[Create, DeleteDrill])),
            ("source", self.source.is_some(), is(&[Create])),
            ("config", self.config.is_some(), is(&[Create])),
            ("prefix", self.prefix.is_some(), is(&[Drill, DeleteDrill])),
            ("consistent", self.consistent, is(&[Failover])),
            ("force", self.force, is(&[Drill, Promote])),
        ] {
            if is_set && !applies {
                return Err(ApiError::usage(format!(
                    "This action does not take {field}"
                )));
            }
        }
        if self.mirror.is_empty() || self.prefix().is_empty() {
            return Err(ApiError::usage(
                "A mirror name or a prefix must not be empty",
            ));
        }
        Ok(())
    }

    /// An empty list never means all topics.
    pub(crate) fn topics(&self) -> Result<Topics, ApiError> {
        match (self.all, self.topics.is_empty(), self.regex) {
            (true, true, false) => Ok(Topics::All),
            (false, false, false) => Ok(Topics::Names(self.topics.clone())),
            (false, false, true) => {
                self.topics.iter().try_for_each(|it| check_pattern(it))?;
                Ok(Topics::Patterns(self.topics.clone()))
            }
            _ => Err(ApiError::usage("Specify either some topics or all")),
        }
    }

    pub(crate) fn prefix(&self) -> &str {
        self.prefix.as_deref().unwrap_or(DEFAULT_DRILL_PREFIX)
    }
}
