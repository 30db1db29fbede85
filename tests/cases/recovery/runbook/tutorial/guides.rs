//! Selects the commands of other guides that run between the steps of the tutorial.
//!
//! Before the last step, a visit must leave the cluster as the rest of the tutorial expects it.

use super::page::{self, Step};

// The first lines of steps of the tutorial.
const PAUSE: &str = "tarn mirror pause prod orders";
const FAILOVER: &str = "tarn mirror failover prod --all";
const REPLAY: &str = "tarn mirror truncated export prod orders --salvaged --to-topic orders";
const FAILBACK: &str =
    "tarn mirror failback prod --all --to-command-config source-admin.properties";
const CLEAN_UP: &str = "tarn mirror report prod --output prod.html";

const EVERY_LINE: &[&str] = &[""];

pub(super) struct Visit {
    /// The first line of the step that follows the visit.
    before: &'static str,
    pub(super) guide: &'static str,
    /// A line of the guide's commands runs if it contains one of these.
    selectors: &'static [&'static str],
    /// The output must contain this text.
    pub(super) prints: &'static str,
}

pub(super) const VISITS: [Visit; 10] = [
    Visit {
        before: PAUSE,
        guide: "drills.md",
        selectors: EVERY_LINE,
        prints: "order-4\norder-5\n",
    },
    Visit {
        before: FAILOVER,
        guide: "emergency.md",
        selectors: &["export TARN", "mirror status", "--dry-run"],
        prints: "has been unreachable",
    },
    Visit {
        before: REPLAY,
        guide: "runbook.md",
        selectors: &["--to-topic orders --dry-run"],
        prints: "Append to orders: up to 2 records",
    },
    Visit {
        before: FAILBACK,
        guide: "runbook.md",
        selectors: &["--output lost.jsonl", "source-admin.properties --dry-run"],
        prints: "Nothing is deleted or replaced on",
    },
    Visit {
        before: CLEAN_UP,
        guide: "checklist.md",
        selectors: &["cluster status", "mirror check", "--dry-run"],
        prints: "Mirror prod is ready for a failover",
    },
    Visit {
        before: CLEAN_UP,
        guide: "monitoring.md",
        selectors: EVERY_LINE,
        prints: "by User:admin",
    },
    Visit {
        before: CLEAN_UP,
        guide: "upgrading.md",
        selectors: &["tarn features"],
        prints: "Feature: tarn.format.version",
    },
    Visit {
        before: CLEAN_UP,
        guide: "bucket.md",
        selectors: &["--list"],
        prints: "restore point",
    },
    Visit {
        before: CLEAN_UP,
        guide: "applications.md",
        selectors: &["tarn mirror"],
        prints: "Altered mirror prod",
    },
    Visit {
        before: CLEAN_UP,
        guide: "mistakes.md",
        selectors: &[
            "tarn topic create",
            "for topic in",
            "tarn acl create",
            "done",
        ],
        prints: "signups",
    },
];

impl Visit {
    pub(super) fn precedes(&self, step: &Step) -> bool {
        step.commands.lines().next() == Some(self.before)
    }

    /// The selected commands of the guide's `text`, in their order.
    pub(super) fn commands(&self, text: &str) -> String {
        let mut lines = page::commands(text);
        for selector in self.selectors {
            let is_found = lines.iter().any(|line| line.contains(selector));
            assert!(is_found, "{} has no command with {selector}", self.guide);
        }
        lines.retain(|line| self.selectors.iter().any(|it| line.contains(it)));
        lines.join("\n") + "\n"
    }
}
