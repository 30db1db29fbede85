//! What the readiness check means for a promotion. Pure.

use crate::check::{CheckItem, CheckStatus};
use crate::error::AdminError;

/// The details of one item that a line names.
const DETAILS_MAX: usize = 5;

/// What the readiness check has found against a promotion.
#[derive(Debug, Default)]
pub(super) struct Gate {
    pub(super) objections: Vec<String>,
    /// Whether an objection stops the promotion.
    is_binding: bool,
}

/// Whether an item speaks against a promotion. An unknown one does only if the check is required.
pub(super) fn objects(item: &CheckItem, is_required: bool) -> bool {
    item.status == CheckStatus::Fail || (is_required && item.status == CheckStatus::Unknown)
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
        let objections = match checked {
            Ok(items) => {
                let failing = items.iter().filter(|item| objects(item, is_required));
                failing.map(line).collect()
            }
            Err(AdminError::Unsupported(_)) if !is_required => Vec::new(),
            Err(error) => vec![format!("The readiness check did not run: {error}")],
        };
        Gate {
            objections,
            is_binding: is_required && !force,
        }
    }

    pub(super) fn check(&self, mirror: &str) -> Result<(), AdminError> {
        if !self.is_binding || self.objections.is_empty() {
            return Ok(());
        }
        Err(AdminError::NotReady(format!(
            "Not promoted: mirror {mirror} is not ready, and mirror.promote.require.check is \
             set.\n  {}\nNothing was changed. tarn mirror check {mirror} shows the remedies. To \
             promote anyway, add --force.",
            self.objections.join("\n  ")
        )))
    }
}

#[cfg(test)]
mod tests {
    use tarn_wire::messages::check_mirror_response::MirrorCheckItem;

    use super::*;

    #[test]
    fn only_a_required_check_stops_a_promote_and_force_overrides_it() {
        let checked = |status| {
            let mut item = CheckItem::from(MirrorCheckItem::default());
            item.status = status;
            Ok(vec![item])
        };
        for (checked, warns, stops) in [
            (checked(CheckStatus::Pass), false, false),
            (checked(CheckStatus::Warn), false, false),
            (checked(CheckStatus::Unknown), false, true),
            (checked(CheckStatus::Fail), true, true),
            (Err(AdminError::Unsupported("CheckMirror")), false, true),
            (Err(AdminError::failed("timed out")), true, true),
        ] {
            let optional = Gate::new(&checked, false, false);
            assert_eq!(!optional.objections.is_empty(), warns, "{checked:?}");
            assert!(optional.check("m").is_ok());
            let required = Gate::new(&checked, true, false);
            assert_eq!(required.check("m").is_err(), stops, "{checked:?}");
            assert!(Gate::new(&checked, true, true).check("m").is_ok());
        }
    }
}
