//! The upper bounds that the plans of failbacks and undos have printed. Pure.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::topics::Topic;
use crate::requests::Result;

/// The group of a bound that applies to a whole topic.
pub(super) const NO_GROUP: &str = "";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Measure {
    /// The records that a group reads again.
    Repeats,
    /// The records that a group never reads.
    Skips,
    /// The records of a topic that are work which is on Kafka twice. It has no group.
    Twice,
}

/// By measure, group and topic. What no plan has named has the bound 0.
#[derive(Debug, Default)]
pub struct Bounds(BTreeMap<(Measure, String, String), u64>);

impl Bounds {
    /// Includes the plan in a command's JSON, if it has one. All plans of one outage or undo count
    /// the same records, so their figures do not add up.
    ///
    /// A plan can leave open only what the `running` groups skip.
    pub(super) fn raise_to_plan(&mut self, report: &Value, running: &[&str]) -> Result {
        let mut groups = report["plan"]["groups"].clone();
        for row in groups.as_array_mut().into_iter().flatten() {
            if row["skips"].is_null() && running.iter().any(|group| row["group"] == *group) {
                row["skips"] = u64::MAX.into();
            }
        }
        self.raise(Measure::Repeats, &groups, "repeats")?;
        self.raise(Measure::Skips, &groups, "skips")?;
        self.raise(Measure::Twice, &report["plan"]["twice"], "records")
    }

    fn raise(&mut self, measure: Measure, rows: &Value, field: &str) -> Result {
        for row in rows.as_array().into_iter().flatten() {
            let count = row[field].as_u64();
            let count = count.ok_or_else(|| format!("no {field} in {row}"))?;
            let name = |key: &str| row[key].as_str().unwrap_or_default().to_owned();
            let key = (measure, name("group"), name("topic"));
            let bound = self.0.entry(key).or_default();
            *bound = count.max(*bound);
        }
        Ok(())
    }

    /// What a plan has announced excuses a skipped record only if the operator has given it up.
    pub(super) fn allow_skips_only_in(&mut self, topics: &BTreeSet<String>) {
        self.0
            .retain(|(measure, _, topic), _| *measure != Measure::Skips || topics.contains(topic));
    }

    /// Adds the bounds of another outage or undo, which has effects of its own.
    pub fn include(&mut self, other: Self) {
        for (key, count) in other.0 {
            let bound = self.0.entry(key).or_default();
            *bound = bound.saturating_add(count);
        }
    }

    /// Lets a group repeat so many more records.
    pub(super) fn allow_repeats(&mut self, group: &str, topic: Topic, records: u64) {
        let key = (Measure::Repeats, group.to_owned(), topic.name().to_owned());
        self.include(Self(BTreeMap::from([(key, records)])));
    }

    pub(super) fn get(&self, measure: Measure, group: &str, topic: Topic) -> u64 {
        let key = (measure, group.to_owned(), topic.name().to_owned());
        let own = self.0.get(&key).copied().unwrap_or(0);
        match topic {
            // Only its output shows what Streams has read, so its two stages cannot be told apart.
            Topic::Clicks => own + self.get(measure, group, Topic::ClicksByKey),
            _ => own,
        }
    }
}
