//! `--verify`: reads its options and prints its result.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::json;
use tarn_admin::{Admin, ConfigChange, VerifyOptions};
use tarn_mirror_model::verify::ALL_PPM;

use super::options::Options;
use crate::render::{self, Layout};
use crate::{CliError, values, verify_dirs};

pub(super) async fn run(options: &Options, admin: &Admin, mirror: &str) -> Result<(), CliError> {
    let own = &options.own;
    if own.has("continuous") {
        return continuous(options, admin, mirror).await;
    }
    refuse(options, &["interval"], "without --continuous")?;
    let scope = VerifyOptions {
        sample_ppm: own.value_as("sample", &values::SHARE)?,
        bytes_per_second: own.value_as("rate", &values::RATE)?,
        timeout: own.duration("timeout")?,
        from: own.value_as("from", &values::VERIFY_START)?,
        compacted: own.has("compacted"),
        rejects_failed: false,
    };
    let report = admin.verify(mirror, &options.selected(), &scope).await?;
    match options.json {
        true => println!("{}", json!(report)),
        false => print!("{}", render::verify(&report, Layout::Script)),
    }
    Ok(report.outcome()?)
}

pub(super) fn offline(options: &Options, roots: [&Path; 2]) -> Result<(), CliError> {
    let online = ["sample", "rate", "timeout", "continuous", "interval"];
    refuse(options, &online, "with --offline")?;
    let from = options.own.value_as("from", &values::OFFSET)?.unwrap_or(0);
    let compacted = options.own.has("compacted");
    let comparison = verify_dirs::run(roots, &options.selected(), from, compacted)?;
    match options.json {
        true => println!("{}", comparison.json()),
        false => print!("{}", comparison.text(Layout::Script)),
    }
    Ok(comparison.report.outcome()?)
}

async fn continuous(options: &Options, admin: &Admin, mirror: &str) -> Result<(), CliError> {
    let keys = continuous_keys(options)?;
    let set = keys
        .iter()
        .map(|(key, value)| ConfigChange::Set(key.to_string(), value.clone()));
    admin.alter_config(mirror, set.collect(), false).await?;
    if options.json {
        println!("{}", json!({"mirror": mirror, "set": keys}));
    } else if options.own.value("continuous") == Some("on") {
        println!("Mirror {mirror} is verified continuously; --describe shows the last result");
    } else {
        println!("Mirror {mirror} is no longer verified continuously");
    }
    Ok(())
}

/// The mirror configs that `--continuous` sets.
fn continuous_keys(options: &Options) -> Result<BTreeMap<&'static str, String>, CliError> {
    refuse(
        options,
        &["from", "timeout", "compacted"],
        "with --continuous",
    )?;
    if !options.topics.is_empty() {
        return Err(CliError::failed(
            "--continuous verifies all topics: leave out --topic",
        ));
    }
    let is_on = options.own.value("continuous") == Some("on");
    let interval = options.own.duration("interval")?;
    let ratio = options
        .own
        .value_as("sample", &values::SHARE)?
        .map(|ppm| f64::from(ppm) / f64::from(ALL_PPM));
    let keys = [
        ("mirror.verify.continuous", Some(is_on.to_string())),
        (
            "mirror.verify.interval.ms",
            interval.map(|it| it.as_millis().to_string()),
        ),
        (
            "mirror.verify.rate",
            options
                .own
                .value_as("rate", &values::RATE)?
                .map(|it| it.to_string()),
        ),
        ("mirror.verify.sample.ratio", ratio.map(|it| it.to_string())),
    ];
    Ok(keys
        .into_iter()
        .filter_map(|(key, value)| Some((key, value?)))
        .collect())
}

/// Rejects options that would have no effect.
fn refuse(options: &Options, names: &[&str], when: &str) -> Result<(), CliError> {
    match names.iter().find(|name| options.own.has(name)) {
        Some(name) => Err(CliError::Failed(format!("--{name} is not valid {when}"))),
        None => Ok(()),
    }
}
