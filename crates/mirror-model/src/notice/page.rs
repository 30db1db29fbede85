//! Keeps the table in docs/verdicts.md equal to the rules.

use super::{Attention, Cause, Promote};
use crate::check::CheckStatus;
use crate::remedy::Remedy;

const HEAD: &str = "| Cause (kind) | Meaning | Effect |\n|---|---|---|\n";

fn row(cause: Cause) -> String {
    let rule = cause.rule();
    let status = match rule.attention {
        Attention::Problem => Some("unhealthy".to_owned()),
        Attention::Action => Some("asks for an action".to_owned()),
        Attention::Fact => None,
        Attention::Routine => Some("shown with `--full`".to_owned()),
    };
    let check = match rule.check {
        Some((item, CheckStatus::Fail)) => Some(format!("`{}` fails", item.id())),
        Some((item, CheckStatus::Warn)) => Some(format!("`{}` warns", item.id())),
        _ => None,
    };
    let promote = (rule.promote == Promote::Stops).then(|| "stops a promote".to_owned());
    let effects = Vec::from_iter([status, check, promote].into_iter().flatten()).join(", ");
    let name = match rule.name == rule.kind {
        true => format!("`{}`", rule.name),
        false => format!("`{}` (`{}`)", rule.name, rule.kind),
    };
    let meaning = rule.summary.trim_end_matches(':');
    format!("| {name} | {meaning} | {effects} |\n")
}

#[test]
fn the_verdicts_page_lists_the_remedies() {
    let page = include_str!("../../../../docs/verdicts.md");
    let remedies = page.split_once("## Remedies").unwrap().1;
    let remedies = remedies.split("\n## ").next().unwrap();
    let steps = Remedy::STEPS
        .iter()
        .filter(|step| **step != Remedy::Nothing);
    for kind in steps
        .map(|step| step.kind())
        .chain(Remedy::COMMAND_KINDS.iter().copied())
    {
        assert!(remedies.contains(&format!("`{kind}`")), "{kind}");
    }
}

#[test]
fn the_verdicts_page_lists_the_rules() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/verdicts.md");
    let page = std::fs::read_to_string(path).unwrap();
    let (before, rest) = page.split_once(HEAD).expect("the head of the table");
    let after = rest.split_once("\n\n").expect("the end of the table").1;
    let rows = String::from_iter(Cause::ALL.iter().copied().map(row));
    let current = format!("{before}{HEAD}{rows}\n{after}");
    if std::env::var("TARN_TEST_DOCS").is_ok_and(|value| value == "write") {
        std::fs::write(path, current).unwrap();
    } else {
        let hint = "TARN_TEST_DOCS=write bin/test.sh crates verdicts_page";
        assert!(page == current, "the page is out of date: {hint}");
    }
}
