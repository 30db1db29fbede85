//! What a user can ask the console to do.

use std::collections::HashSet;

use serde::{Deserialize, Serialize};
use tarn_admin::failback_marks::StoredOption;
use tarn_admin::{DEFAULT_DRILL_PREFIX, DEFAULT_RESTORE_PREFIX, Topics};
use tarn_mirror_model::config::applications::OFFSET_GAP_MAX;
use tarn_mirror_model::config::patterns::Patterns;
use tarn_security::properties_file;

use crate::error::ApiError;

/// The subcommands of `tarn mirror` that the console has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Verb {
    Create,
    Configure,
    Add,
    Pause,
    Resume,
    Verify,
    Drill,
    DeleteDrill,
    Restore,
    Undo,
    Promote,
    Failover,
    Salvage,
    Unfence,
    Failback,
}

/// The body of a request for a plan. It has no `Debug`, because it may contain passwords.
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
    /// In the format of a properties file: mirror configs, a restore's topic configs, or a
    /// failback's client properties.
    pub(crate) config: Option<String>,
    /// Mirror configs to delete.
    #[serde(default)]
    pub(crate) unset: Vec<String>,
    /// The mirror's SASL user and password at the source.
    pub(crate) user: Option<String>,
    pub(crate) password: Option<String>,
    /// The topics in which a failback lets groups skip the records that only Kafka has.
    #[serde(default)]
    pub(crate) skip_lost: Vec<String>,
    /// Without this field or the next four, a failback that depends on it is rejected.
    pub(crate) reconcile_tables: Option<bool>,
    pub(crate) keep_offsets: Option<bool>,
    pub(crate) copy_new_topics: Option<bool>,
    pub(crate) copy_configs: Option<bool>,
    pub(crate) copy_acls: Option<bool>,
    /// Whether a failback waits before its cutover until the user confirms that.
    #[serde(default)]
    pub(crate) confirm_cutover: bool,
    #[serde(default)]
    pub(crate) accept_removal: bool,
    pub(crate) prefix: Option<String>,
    /// The time that a restore goes back to, in epoch ms. With `since_ms`, the default is now.
    pub(crate) time_ms: Option<i64>,
    /// A restore or an undo returns what was deleted after the last restore point before this time.
    pub(crate) since_ms: Option<i64>,
    /// Without this field or the next two, a failover follows the mirror's configs.
    pub(crate) consistent: Option<bool>,
    pub(crate) fence: Option<bool>,
    pub(crate) offset_gap: Option<i32>,
    #[serde(default)]
    pub(crate) abort_transactions: bool,
    #[serde(default)]
    pub(crate) accept_repeats: bool,
    #[serde(default)]
    pub(crate) force: bool,
}

impl ActionRequest {
    /// Rejects fields that the action would ignore.
    pub(crate) fn check(&self) -> Result<(), ApiError> {
        use Verb::*;
        let is = |verbs: &[Verb]| verbs.contains(&self.action);
        let selects = self.all || self.regex || !self.topics.is_empty();
        let chooses = !self.skip_lost.is_empty() || self.choices().next().is_some();
        for (field, is_set, applies) in [
            (
                "a topic selection",
                selects,
                !is(&[Create, Configure, DeleteDrill]),
            ),
            ("source", self.source.is_some(), is(&[Create, Configure])),
            (
                "config",
                self.config.is_some(),
                is(&[Create, Configure, Failback, Restore, Undo]),
            ),
            ("unset", !self.unset.is_empty(), is(&[Configure])),
            ("user", self.user.is_some(), is(&[Configure])),
            ("the choices of a failback", chooses, is(&[Failback])),
            ("confirmCutover", self.confirm_cutover, is(&[Failback])),
            ("acceptRemoval", self.accept_removal, is(&[Failback, Undo])),
            (
                "prefix",
                self.prefix.is_some(),
                is(&[Drill, DeleteDrill, Restore]),
            ),
            ("timeMs", self.time_ms.is_some(), is(&[Restore])),
            ("sinceMs", self.since_ms.is_some(), is(&[Restore, Undo])),
            ("consistent", self.consistent == Some(true), is(&[Failover])),
            ("fence", self.fence.is_some(), is(&[Failover, Promote])),
            ("offsetGap", self.offset_gap.is_some(), is(&[Failover])),
            ("abortTransactions", self.abort_transactions, is(&[Promote])),
            ("acceptRepeats", self.accept_repeats, is(&[Undo])),
            ("force", self.force, is(&[Drill, Promote, Restore, Undo])),
        ] {
            if is_set && !applies {
                return Err(ApiError::usage(format!(
                    "This action does not take {field}"
                )));
            }
        }
        if !(0..=OFFSET_GAP_MAX).contains(&self.offset_gap.unwrap_or(0)) {
            let message = format!("The offset gap must be between 0 and {OFFSET_GAP_MAX}");
            return Err(ApiError::usage(message));
        }
        if self.user.is_some() != self.password.is_some() {
            return Err(ApiError::usage("Specify both a user and a password"));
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
                // As at a broker, all patterns share one limit on their compiled size.
                Patterns::new(&self.topics).map_err(|error| ApiError::usage(error.to_string()))?;
                Ok(Topics::Patterns(self.topics.clone()))
            }
            _ => Err(ApiError::usage("Specify either some topics or all")),
        }
    }

    /// The entries of `config`. A key that occurs twice has its last value.
    pub(crate) fn properties(&self) -> Result<Vec<(String, String)>, ApiError> {
        let text = self.config.as_deref().unwrap_or_default();
        let entries = properties_file::parse(&tarn_security::input::decode(text.as_bytes()))
            .map_err(|error| {
                let (line, message) = (error.line, error.message);
                ApiError::usage(format!("Line {line} of the configs: {message}"))
            })?;
        let mut seen = HashSet::new();
        let mut properties = Vec::new();
        for entry in entries.into_iter().rev() {
            if seen.insert(entry.key.clone()) {
                properties.push((entry.key, entry.value));
            }
        }
        properties.reverse();
        Ok(properties)
    }

    /// The options of a failback that are given as true or as false.
    pub(crate) fn choices(&self) -> impl Iterator<Item = &'static str> + use<> {
        use StoredOption::*;
        let of = |value: Option<bool>, yes: StoredOption, no: StoredOption| {
            value.map(|is_yes| if is_yes { yes.flag() } else { no.flag() })
        };
        let offsets = |keeps| match keeps {
            true => "--keep-offsets",
            false => ChangeOffsets.flag(),
        };
        let flags = [
            of(self.reconcile_tables, ReconcileTables, KeepTables),
            self.keep_offsets.map(offsets),
            of(self.copy_new_topics, CopyNewTopics, LeaveNewTopics),
            of(self.copy_configs, CopyConfigs, KeepConfigs),
            of(self.copy_acls, CopyAcls, KeepAcls),
        ];
        flags.into_iter().flatten()
    }

    pub(crate) fn prefix(&self) -> &str {
        self.prefix.as_deref().unwrap_or(match self.action {
            Verb::Restore => DEFAULT_RESTORE_PREFIX,
            _ => DEFAULT_DRILL_PREFIX,
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// With quadratic time, this would not end.
    #[test]
    fn the_last_value_of_a_key_counts_among_many() {
        let others = String::from_iter((0..300_000).map(|key| format!("{key}\n")));
        let config = format!("a=1\n{others}a=2");
        let request = json!({"action": "configure", "mirror": "m", "config": config});
        let request: ActionRequest = serde_json::from_value(request).unwrap();
        let properties = request.properties().unwrap();
        assert_eq!(properties.len(), 300_001);
        assert_eq!(properties[300_000], ("a".into(), "2".into()));
    }
}
