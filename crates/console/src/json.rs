//! Bounded lists in responses, which all have the form `{"total": N, "rows": [...]}`.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tarn_admin::cluster_plan::ClusterPlan;

const PAGE_DEFAULT: usize = 50;
const PAGE_MAX: usize = 1_000;
/// Rows of one list in a report.
pub(crate) const ROWS_MAX: usize = 100;
/// Lines for each kind of change in a plan.
const PLAN_ROWS_MAX: usize = 10;
const PLAN_NOTES_MAX: usize = 30;

/// The query string of a list.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Page {
    #[serde(default)]
    search: String,
    #[serde(default)]
    offset: usize,
    limit: Option<usize>,
}

impl Page {
    /// The requested `rows` among those whose `text` contains the search string, and their total.
    pub(crate) fn cut<T, R: Serialize>(
        &self,
        mut rows: Vec<T>,
        text: impl Fn(&T) -> String,
        render: impl Fn(&T) -> R,
    ) -> Value {
        let search = self.search.to_lowercase();
        rows.retain(|it| search.is_empty() || text(it).to_lowercase().contains(&search));
        let limit = self.limit.unwrap_or(PAGE_DEFAULT).min(PAGE_MAX);
        let page = Vec::from_iter(rows.iter().skip(self.offset).take(limit).map(render));
        json!({"total": rows.len(), "rows": page})
    }
}

/// The first rows and the number of all.
pub(crate) fn first<T: Serialize>(rows: impl IntoIterator<Item = T>) -> Value {
    let mut rows = Vec::from_iter(rows);
    let total = rows.len();
    rows.truncate(ROWS_MAX);
    json!({"total": total, "rows": rows})
}

/// The bounded lines of a plan, for the warnings of a preview.
pub(crate) fn plan_lines(mut plan: ClusterPlan) -> Vec<String> {
    // It describes the keys and the options of the command line.
    plan.give_up = None;
    if plan.notes.len() > PLAN_NOTES_MAX {
        let more = plan.notes.split_off(PLAN_NOTES_MAX).len();
        plan.notes.push(format!("... and {more} more"));
    }
    match plan.is_one_line {
        true => vec![plan.text(PLAN_ROWS_MAX).trim_end().to_owned()],
        false => plan.lines(PLAN_ROWS_MAX),
    }
}

/// The fields of two objects.
pub(crate) fn merged(mut first: Value, second: impl Serialize) -> Value {
    if let (Value::Object(first), Value::Object(second)) = (&mut first, json!(second)) {
        first.extend(second);
    }
    first
}
