//! The differences that `apply` finds, as text.

use tarn_admin::apply::{ApplyPlan, ConfigDiff, Edit, MirrorDiff, SkipReason, Skipped};

use tarn_admin::layout::Layout;

const COPY_ENDS: &str = "its copy ends and becomes writable; the source does not change";

/// Every change is shown, also in a summary.
pub(crate) fn diff(plan: &ApplyPlan, layout: Layout) -> String {
    let mut text = String::from_iter(plan.mirrors.iter().map(|it| mirror(it, layout)));
    if !plan.unlisted_mirrors.is_empty() {
        let names = plan.unlisted_mirrors.join(", ");
        text += &format!("Not in the file, and not changed: {names}\n");
    }
    text
}

fn mirror(it: &MirrorDiff, layout: Layout) -> String {
    let verdict = match (it.create, it.has_changes()) {
        (true, _) => "create",
        (false, true) => "alter",
        (false, false) => "unchanged",
    };
    let topics = it.topics.iter().map(|it| format!("+ topic {it}"));
    let ended = it.ended_topics.iter();
    let topics = topics.chain(ended.map(|it| format!("- topic {it}: {COPY_ENDS}")));
    format!("Mirror {}: {verdict}\n", it.mirror)
        + &Layout::Full.lines("  ", it.configs.iter().map(config).chain(topics))
        + &layout.lines("  ! ", it.skipped.iter().map(skipped))
}

fn config(it: &ConfigDiff) -> String {
    let key = &it.key;
    let [from, to] = [&it.from, &it.to].map(|it| match it.as_deref() {
        None => "(hidden)",
        Some("") => "''",
        Some(value) => value,
    });
    match it.change {
        Edit::Add => format!("+ {key}: {to}"),
        Edit::Alter => format!("~ {key}: {from} -> {to}"),
        Edit::Remove => format!("- {key}: {from}"),
        Edit::Rewrite => format!("? {key}: (hidden; written again because it cannot be compared)"),
    }
}

fn skipped(Skipped { reason, name }: &Skipped) -> String {
    match reason {
        SkipReason::Consent => {
            format!("{name} is set. Unless a failback is running, unset it with tarn mirror config")
        }
        SkipReason::LocalTopic => format!(
            "topic {name} is not mirrored: it exists on the destination. See tarn mirror add"
        ),
        SkipReason::FailedOver => format!("topic {name} is writable and is not added again"),
        SkipReason::Paused => format!("topic {name} stays paused"),
        SkipReason::UnlistedTopic => format!("topic {name} is not in the file and stays mirrored"),
        SkipReason::UnlistedConfig => format!("{name} is not in the file and stays set"),
        SkipReason::Excluded => {
            format!("topic {name} stays excluded unless it is listed in topics")
        }
    }
}
