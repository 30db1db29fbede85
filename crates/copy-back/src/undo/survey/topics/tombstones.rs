//! Rejects the undo of a table that may have forgotten a deletion. Changes nothing.
//!
//! A key returns unless the target has a newer record of it. The cleaner removes a tombstone
//! `delete.retention.ms` after it has removed the key's older records. A lost record was still
//! there at the loss, so its tombstone stays at least that long after the loss.

use tarn_admin::brokers::Result;
use tarn_admin::{AdminError, PartitionRow, span, utc};
use tarn_mirror_model::compaction_pause::{MIN_LAG, resumed};
use tarn_types::TimeMs;
use tarn_types::defaults::DELETE_RETENTION_MS;

use super::{Found, Survey};
use crate::copy::configs::TopicConfigs;
use crate::undo::checkpoint::Mistake;
use crate::undo::context::{Step, TopicUndo};

/// For how long the target keeps a tombstone; `None` while an undo has paused its compaction.
fn tombstone_retention_ms(configs: &TopicConfigs) -> Option<i64> {
    let is_paused = configs
        .get(MIN_LAG)
        .is_some_and(|value| resumed(MIN_LAG, value).is_some());
    let value = configs.get("delete.retention.ms");
    let retention_ms = value.and_then(|value| value.trim().parse().ok());
    (!is_paused).then_some(retention_ms.unwrap_or(DELETE_RETENTION_MS))
}

/// The earliest sign that a partition has stopped following its source.
fn stopped_ms(row: &PartitionRow, now_ms: i64) -> Option<i64> {
    let fetched_ms = (row.last_fetch_age_ms >= 0).then(|| now_ms - row.last_fetch_age_ms);
    let times = [
        fetched_ms,
        row.tarn.lag_unknown_since_ms,
        row.tarn.error_since_ms,
    ];
    times.into_iter().flatten().min()
}

/// A loss of unknown age can be of any age.
fn may_have_expired(lost_ms: Option<i64>, retention_ms: i64, now: TimeMs) -> bool {
    now.0.saturating_sub(lost_ms.unwrap_or(0)) > retention_ms
}

impl Survey<'_> {
    /// The last time at which the target is known to have had the records.
    fn lost_ms(&self, topic: &TopicUndo, now_ms: i64) -> Option<i64> {
        let task = &topic.task;
        match task.mistake {
            Mistake::Deletion { since_ms: Some(ms) } => Some(ms),
            _ if self.is_deleted_on_tarn() => task.restored_since_ms.or(task.last_point_ms),
            _ => {
                let rows = self.description.rows.iter();
                let own = rows.filter(|row| row.topic == *topic.name);
                own.filter_map(|row| stopped_ms(row, now_ms)).min()
            }
        }
    }

    /// Fails without `--force` if a table may lack tombstones that were written since its loss.
    pub(super) async fn check_tombstones(&self, found: &Found) -> Result<()> {
        if self.context.options.force {
            return Ok(());
        }
        let now_ms = tarn_types::now_ms();
        for topic in &found.topics {
            let name = &topic.name;
            if !topic.task.is_table || topic.step == Step::Verified {
                continue;
            }
            let Some(retention_ms) = self
                .target_configs
                .get(name)
                .and_then(tombstone_retention_ms)
            else {
                continue;
            };
            let lost_ms = self.lost_ms(topic, now_ms);
            if !may_have_expired(lost_ms, retention_ms, TimeMs(now_ms)) {
                continue;
            }
            let logs = self.context.target_logs(&[name]).await?;
            if logs.values().any(|log| log.end > 0) {
                let time = lost_ms.map_or("at an unknown time".to_owned(), |time_ms| {
                    format!("as early as {}", utc(time_ms))
                });
                return Err(AdminError::Precondition(format!(
                    "Topic {name} is a table that can have lost its records {time}, and its \
                     delete.retention.ms keeps a tombstone for only {}. So a key that an \
                     application has deleted since then could return. --force returns such keys \
                     too\n{}",
                    span(retention_ms),
                    self.context.restore_advice(&[topic])
                )));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tombstone_is_certain_only_within_its_retention() {
        for (lost_ms, retention_ms, expected) in [
            (Some(900), 100, false),
            (Some(899), 100, true),
            (Some(2_000), 0, false),
            (None, 100, true),
            (None, i64::MAX, false),
        ] {
            let found = may_have_expired(lost_ms, retention_ms, TimeMs(1_000));
            assert_eq!(found, expected, "{lost_ms:?} {retention_ms}");
        }
    }

    #[test]
    fn no_tombstone_expires_while_an_undo_has_paused_the_compaction() {
        for (lag, expected) in [("0", Some(7)), ("1200000000000000000", None)] {
            let mut configs = TopicConfigs::default();
            configs.insert(&MIN_LAG.into(), &lag.into(), true);
            configs.insert(&"delete.retention.ms".into(), &"7".into(), true);
            assert_eq!(tombstone_retention_ms(&configs), expected, "{lag}");
        }
    }
}
