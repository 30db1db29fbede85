//! The request versions and message formats that Kafka 4.0 removed.

mod differential;
mod failover;
pub(crate) mod fetching;
mod requests;

use serde_json::Value;
use tarn_tests::tarn::{Tarn, run_mirror};

/// Runs `tarn mirror`, and returns its output as JSON.
fn mirror_command(tarn: &Tarn, line: &str) -> Value {
    let output = run_mirror(&tarn.bootstrap(), &format!("{line} --json"));
    serde_json::from_str(&output.stdout).unwrap_or_else(|_| panic!("{line}: {output:?}"))
}

/// The details of the item `features` in a check of mirror `m`. The item must pass.
fn checked_features(tarn: &Tarn) -> String {
    let report = mirror_command(tarn, "check m");
    let mut items = report["items"].as_array().into_iter().flatten();
    let features = items.find(|item| item["id"] == "features");
    let features = features.unwrap_or_else(|| panic!("{report}"));
    assert_eq!(features["status"], "pass", "{features}");
    features["details"].to_string()
}
