//! What the readiness check means for a promotion. Pure.
//!
//! The check asks whether a failover of the whole mirror would work without the source. A promotion
//! has the source and waits for it, so not everything that harms a failover harms a promotion.

use tarn_mirror_model::remedy::{Command, Remedy, Subcommand};

use crate::check::{CheckItem, CheckStatus, Item};
use crate::error::AdminError;

/// The details of one item that a line names.
const DETAILS_MAX: usize = 5;
/// A promotion establishes these itself for its own topics: it refreshes them, waits until they are
/// drained and copied, and syncs their groups.
const ESTABLISHED: [Item; 5] = [
    Item::Partitions,
    Item::Rpo,
    Item::Topics,
    Item::Groups,
    Item::ConsistentPoint,
];
/// The remedies of problems that can end without a change, as after a restart or an election.
const TEMPORARY: [Remedy<'static>; 3] = [Remedy::Wait, Remedy::StartNodes, Remedy::RestoreSource];
/// What overrides the check and nothing else. `--force` also overrides the other guards.
const OVERRIDES: &str = "To accept a finding, list its name in mirror.check.ignore.names. To \
                         promote without a passing check, set mirror.promote.require.check=false";

/// What a promotion does about the check, from the mildest to the strictest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Reaction {
    #[default]
    Proceed,
    /// It repeats the check before it fences the source.
    Wait,
    Reject,
}

/// What the readiness check has found against a promotion.
#[derive(Debug, Default)]
pub(super) struct Gate {
    /// The items that speak against the promotion.
    pub(super) failing: Vec<CheckItem>,
    /// A line for each of them, or the reason why the check did not run.
    pub(super) warnings: Vec<String>,
    reaction: Reaction,
    /// The lines that cause the reaction.
    reasons: Vec<String>,
}

/// The reaction to an item of a required check.
fn reaction(item: &CheckItem) -> Reaction {
    let is_established = ESTABLISHED.iter().any(|it| it.id() == item.id);
    if item.status <= CheckStatus::Warn || is_established {
        return Reaction::Proceed;
    }
    // The first remedy is that of the worst problem. Any other shows when the check is repeated.
    match item.remedies.first() {
        Some(first) if TEMPORARY.iter().any(|it| it.kind() == first.kind) => Reaction::Wait,
        _ => Reaction::Reject,
    }
}

fn line(item: &CheckItem) -> String {
    let verb = match item.status {
        CheckStatus::Unknown => "is unknown",
        _ => "fails",
    };
    let mut line = format!("Check item {} {verb}. {}", item.id, item.summary);
    let details = &item.details[..item.details.len().min(DETAILS_MAX)];
    if !details.is_empty() {
        line += &format!(" ({})", details.join("; "));
    }
    line
}

impl Gate {
    pub(super) fn new(
        checked: &Result<Vec<CheckItem>, AdminError>,
        is_required: bool,
        force: bool,
    ) -> Gate {
        let mut gate = Gate::default();
        match checked {
            Ok(items) => items.iter().for_each(|it| gate.add_item(it, is_required)),
            Err(error) => gate.add_error(error),
        }
        if force || !is_required {
            gate.reaction = Reaction::Proceed;
        }
        gate
    }

    fn add_item(&mut self, item: &CheckItem, is_required: bool) {
        let reaction = reaction(item);
        if item.status == CheckStatus::Fail || (is_required && reaction == Reaction::Reject) {
            self.failing.push(item.clone());
            self.warnings.push(line(item));
        }
        self.add_reason(reaction, line(item));
    }

    fn add_error(&mut self, error: &AdminError) {
        let line = format!("The readiness check did not run: {error}");
        self.warnings.push(line.clone());
        let reaction = match error.is_retriable() {
            true => Reaction::Wait,
            false => Reaction::Reject,
        };
        self.add_reason(reaction, line);
    }

    fn add_reason(&mut self, reaction: Reaction, line: String) {
        if reaction > self.reaction {
            self.reaction = reaction;
            self.reasons.clear();
        }
        if reaction == self.reaction {
            self.reasons.push(line);
        }
    }

    /// What a promotion must wait for, if anything.
    pub(super) fn awaited(&self) -> Option<String> {
        let reason = self.reasons.first()?;
        (self.reaction == Reaction::Wait).then(|| format!("{reason}. {OVERRIDES}"))
    }

    /// Fails if the check rejects the promotion.
    pub(super) fn check(&self, mirror: &str) -> Result<(), AdminError> {
        if self.reaction != Reaction::Reject {
            return Ok(());
        }
        Err(AdminError::NotReady(format!(
            "Not promoted: mirror {mirror} is not ready.\n  {}\nNothing was changed. {} shows the \
             remedies. {OVERRIDES}.",
            self.reasons.join("\n  "),
            Command::mirror(Subcommand::Check, mirror)
        )))
    }
}

#[cfg(test)]
mod tests {
    use CheckStatus::{Fail, Pass, Unknown, Warn};
    use Reaction::{Proceed, Reject, Wait};
    use tarn_mirror_model::notice::{Cause, Promote};

    use super::*;

    fn item(item: Item, status: CheckStatus, remedy: Remedy<'static>) -> CheckItem {
        let problem = item.problem(status, "Summary", "Advice", remedy);
        CheckItem::from(problem.to_wire(None, "detail".into()))
    }

    #[test]
    fn only_a_required_check_stops_a_promote_and_force_overrides_it() {
        use Item::{Acls, Applications, Brokers, ConsistentPoint, Groups, Rpo, Verify};
        use Remedy::{ConfigureSource, Decide, RestoreSource, StartNodes};
        let checked = |id, status, remedy| Ok(vec![item(id, status, remedy)]);
        for (checked, warns, expected) in [
            (checked(Acls, Pass, Decide), false, Proceed),
            (checked(Applications, Warn, Decide), false, Proceed),
            (checked(Acls, Fail, Decide), true, Reject),
            (checked(Acls, Unknown, ConfigureSource), false, Reject),
            (checked(Acls, Fail, Remedy::Wait), true, Wait),
            (checked(Acls, Unknown, RestoreSource), false, Wait),
            (checked(Brokers, Fail, StartNodes), true, Wait),
            (checked(Verify, Unknown, StartNodes), false, Wait),
            (checked(Rpo, Unknown, Remedy::Wait), false, Proceed),
            (checked(Groups, Fail, Decide), true, Proceed),
            (checked(ConsistentPoint, Fail, Decide), true, Proceed),
            (Err(AdminError::Retriable("timed out".into())), true, Wait),
            (Err(AdminError::failed("no items")), true, Reject),
        ] {
            let optional = Gate::new(&checked, false, false);
            assert_eq!(!optional.warnings.is_empty(), warns, "{checked:?}");
            assert_eq!(optional.reaction, Proceed);
            let required = Gate::new(&checked, true, false);
            assert_eq!(required.check("m").is_err(), expected == Reject);
            assert_eq!(
                required.awaited().is_some(),
                expected == Wait,
                "{checked:?}"
            );
            assert_eq!(Gate::new(&checked, true, true).reaction, Proceed);
        }
    }

    #[test]
    fn a_notice_that_fails_an_established_item_stops_the_promote_of_its_topic() {
        // A promote waits until the first two have ended. The third is about other topics.
        let harmless = [
            Cause::SourceUnreplicated,
            Cause::Incomplete,
            Cause::SplitBrain,
        ];
        for cause in Cause::ALL.iter().filter(|it| !harmless.contains(it)) {
            let rule = cause.rule();
            if matches!(rule.check, Some((item, Fail)) if ESTABLISHED.contains(&item)) {
                assert_eq!(rule.promote, Promote::Stops, "{cause:?}");
            }
        }
    }

    #[test]
    fn a_rejection_names_only_the_items_that_cause_it() {
        let items = vec![
            item(Item::Rpo, Fail, Remedy::Wait),
            item(Item::Credentials, Fail, Remedy::ConfigureBrokers),
            item(Item::Brokers, Fail, Remedy::StartNodes),
        ];
        let gate = Gate::new(&Ok(items), true, false);
        let reason = "Check item credentials fails. Summary (detail)";
        assert_eq!((gate.reaction, gate.warnings.len()), (Reject, 3));
        assert_eq!(gate.reasons, [reason]);
        let error = gate.check("m").unwrap_err().to_string();
        assert!(error.contains("require.check=false") && !error.contains("--force"));
    }
}
