//! The commands that run between the steps of the tutorial. Most are from other guides.
//!
//! Before the last step, a visit must leave the cluster as the rest of the tutorial expects it.

use super::page::{self, Step};
use super::read_doc;

// The first lines of steps of the tutorial.
const PAUSE: &str = "tarn mirror pause prod orders";
const FAILOVER: &str = "tarn mirror failover prod --all";
const REPLAY: &str = "tarn mirror truncated export prod orders --salvaged --to-topic orders";
const CLEAN_UP: &str = "tarn mirror report prod --output prod.html";

const DRILLS: &str = r#"
tarn acl create --principal User:shop --operation read --group drill.billing
cat > smoke-test.sh <<'END'
#!/bin/sh
kafka-console-consumer.sh --bootstrap-server "$TARN_DRILL_BOOTSTRAP_SERVER" \
  --command-config shop.properties --topic "${TARN_DRILL_PREFIX}orders" \
  --group "${TARN_DRILL_PREFIX}billing" --max-messages 1 --timeout-ms 60000 | grep order
END
chmod +x smoke-test.sh
tarn mirror drill create prod orders
kafka-console-consumer.sh $SHOP_ON_TARN --topic drill.orders --group drill.billing \
  --max-messages 2 2>/dev/null
tarn mirror drill delete prod
tarn mirror drill create prod --run ./smoke-test.sh
tarn acl delete --principal User:shop --operation read --group drill.billing
"#;
const READINESS: &str = "
tarn cluster status
tarn mirror check prod --strict --wait 1h
tarn mirror failover prod --all --dry-run
tarn mirror status prod --groups
tarn mirror config prod --set 'mirror.groups.outputs=reports;'
";
const MORE_TOPICS: &str = "
tarn topic create audit clicks old-orders signups visits --partitions 1 $KAFKA
tarn topic create prices profiles stock --partitions 1 --set cleanup.policy=compact $KAFKA
for topic in audit clicks old-orders prices profiles signups stock visits; do
  tarn acl create --principal User:shop --operation read,write --topic $topic $KAFKA
done
tarn acl create --principal User:shop --operation read --group shop $KAFKA
";

enum Commands {
    /// The commands of this guide that contain one of these selectors.
    Guide(&'static str, &'static [&'static str]),
    Script(&'static str),
}

pub(super) struct Visit {
    /// The first line of the step that follows the visit.
    before: &'static str,
    commands: Commands,
    /// The output must contain this text.
    pub(super) prints: &'static str,
}

pub(super) const VISITS: [Visit; 9] = [
    Visit {
        before: PAUSE,
        commands: Commands::Script(DRILLS),
        prints: "order-4\norder-5\n",
    },
    Visit {
        before: FAILOVER,
        commands: Commands::Guide(
            "emergency.md",
            &["export TARN", "mirror status", "--dry-run"],
        ),
        prints: "has been unreachable",
    },
    Visit {
        before: REPLAY,
        commands: Commands::Guide("return.md", &["--output lost.jsonl"]),
        prints: "Wrote 2 records",
    },
    Visit {
        before: CLEAN_UP,
        commands: Commands::Script(READINESS),
        prints: "Mirror prod is ready for a failover",
    },
    Visit {
        before: CLEAN_UP,
        commands: Commands::Guide(
            "monitoring.md",
            &[
                "mirror status",
                "mirror verify",
                "mirror check",
                "mirror history",
            ],
        ),
        prints: "by User:admin",
    },
    Visit {
        before: CLEAN_UP,
        commands: Commands::Guide("upgrading.md", &["tarn features"]),
        prints: "Feature: tarn.format.version",
    },
    Visit {
        before: CLEAN_UP,
        commands: Commands::Guide("restore.md", &["--list"]),
        prints: "restore point",
    },
    Visit {
        before: CLEAN_UP,
        commands: Commands::Guide("applications.md", &["tarn mirror"]),
        prints: "Altered mirror prod",
    },
    Visit {
        before: CLEAN_UP,
        commands: Commands::Script(MORE_TOPICS),
        prints: "signups",
    },
];

impl Visit {
    pub(super) fn precedes(&self, step: &Step) -> bool {
        step.commands.lines().next() == Some(self.before)
    }

    pub(super) fn commands(&self) -> String {
        match self.commands {
            Commands::Guide(guide, selectors) => selected(guide, selectors),
            Commands::Script(script) => script.to_owned(),
        }
    }
}

/// The selected commands of a guide, in their order.
fn selected(guide: &str, selectors: &[&str]) -> String {
    let mut lines = page::commands(&read_doc(guide));
    for selector in selectors {
        let is_found = lines.iter().any(|line| line.contains(selector));
        assert!(is_found, "{guide} has no command with {selector}");
    }
    lines.retain(|line| selectors.iter().any(|it| line.contains(it)));
    lines.join("\n") + "\n"
}
