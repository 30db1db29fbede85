//! The time from the cut until each application works again, for the benchmark.

use std::collections::BTreeMap;

use tarn_tests::timing;

use super::checks::progress_ms;
use super::plan::{Application, Library, Move, Plan, Role};
use super::programs::Programs;

/// The seconds of each round, by row and column of the guide's table.
#[derive(Default)]
pub(super) struct Pauses(BTreeMap<(Move, Library), BTreeMap<Role, Vec<f64>>>);

impl Pauses {
    pub(super) fn add(&mut self, plan: &Plan, programs: &Programs, cut_ms: u64) {
        let mut longest: f64 = 0.0;
        for application in &plan.applications {
            let Application { name, cut, .. } = application;
            let resumed_ms =
                programs.await_events(name, |events| progress_ms(application, events, cut_ms));
            let seconds = (resumed_ms - cut_ms) as f64 / 1000.0;
            println!("pause {seconds:5.1} s  {name} {cut:?}");
            let row = self.0.entry((plan.kind, application.library)).or_default();
            row.entry(application.role).or_default().push(seconds);
            longest = longest.max(seconds);
        }
        timing::report(&format!("{:?}-pause-s", plan.kind).to_lowercase(), longest);
    }

    /// Prints the medians and the maximums.
    pub(super) fn print_table(self) {
        println!(
            "| Move | Client | {} |",
            Role::ALL.map(Role::word).join(" | ")
        );
        for ((kind, library), mut row) in self.0 {
            let cells = Role::ALL.map(|role| row.remove(&role).map(summary).unwrap_or_default());
            println!("| {kind:?} | {library:?} | {} |", cells.join(" | "));
        }
    }
}

fn summary(mut seconds: Vec<f64>) -> String {
    seconds.sort_by(f64::total_cmp);
    let last = seconds.len() - 1;
    let median = seconds[last / 2].midpoint(seconds[last.div_ceil(2)]);
    format!("{median:.1} ({:.1})", seconds[last])
}
