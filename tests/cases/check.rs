//! The readiness check: a healthy mirror has no warning, and each item finds its planted fault.

mod configs;
mod kafka;
mod local_changes;
mod nodes;
mod permissions;
pub(crate) mod remedies;
mod standby;

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tarn_tests::cluster::SETTLE_LIMIT;
use tarn_tests::process::Output;
use tarn_tests::tarn::run_mirror;
use tarn_tests::wait;

/// The free space of the machine that runs the tests is not a fault.
const ANY_DISK: (&str, &str) = ("mirror.check.min.disk.free.percent", "0");
/// The check warns until the operator has decided the offset gap.
const NO_GAP: (&str, &str) = ("mirror.failover.offset.gap", "0");

/// Runs `tarn mirror` against one cluster.
struct Tool(String);

impl Tool {
    fn run(&self, line: &str) -> Output {
        run_mirror(&self.0, line)
    }

    #[track_caller]
    fn ok(&self, line: &str) -> String {
        let output = self.run(line);
        assert_eq!(output.code, 0, "{line}: {output:?}");
        output.stdout
    }

    /// Sets a config of mirror `m`.
    #[track_caller]
    fn set(&self, config: &str) {
        self.ok(&format!("config m --set {config}"));
    }

    /// Checks mirror `m`. The exit code must agree with the report.
    fn check(&self, options: &str) -> Report {
        let output = self.run(format!("check m --json {options}").trim_end());
        let report = Report(serde_json::from_str(&output.stdout).expect(&output.stderr));
        let expected = match report.0["status"].as_str() {
            Some("pass" | "warn") => (0, Value::Null),
            Some("fail") => (4, json!("notReady")),
            Some("unknown") => (5, json!("undetermined")),
            _ => panic!("{output:?}"),
        };
        assert_eq!((output.code, report.0["error"]["kind"].clone()), expected);
        report
    }

    /// Waits until exactly these items, written as `id=status`, do not pass.
    #[track_caller]
    fn expect(&self, faults: &str) -> Report {
        self.expect_details(faults, &[])
    }

    /// As [`Tool::expect`], until each of the items has a detail that contains its text.
    #[track_caller]
    fn expect_details(&self, faults: &str, details: &[(&str, &str)]) -> Report {
        let expected = BTreeMap::from_iter(faults.split(' ').filter_map(|it| it.split_once('=')));
        wait::until(SETTLE_LIMIT, &format!("{faults} {details:?}"), || {
            let report = self.check("");
            let has_details = details.iter().all(|(id, text)| report.has(id, text));
            match report.faults() == expected && has_details {
                true => Ok(report),
                false => Err(self.run("check m --full").stdout),
            }
        })
    }
}

struct Report(Value);

impl Report {
    fn items(&self) -> impl Iterator<Item = &Value> {
        self.0["items"].as_array().unwrap().iter()
    }

    fn item(&self, id: &str) -> &Value {
        self.items().find(|it| it["id"] == id).expect(id)
    }

    /// The items that do not pass. Each must have a remedy.
    fn faults(&self) -> BTreeMap<&str, &str> {
        let faults = self.items().filter(|it| it["status"] != "pass");
        let faults = faults.inspect(|item| {
            assert!(item["remedy"].as_str() > Some(""), "{item}");
            assert!(item["remedies"][0]["kind"].is_string(), "{item}");
        });
        faults
            .map(|it| (it["id"].as_str().unwrap(), it["status"].as_str().unwrap()))
            .collect()
    }

    fn has(&self, id: &str, text: &str) -> bool {
        self.item(id)["details"].to_string().contains(text)
    }
}
