//! `--check`.

use serde_json::json;
use tarn_admin::Admin;
use tarn_admin::check::CheckOptions;

use super::options::Options;
use crate::CliError;
use crate::render::{self, Layout};

pub(super) async fn run(options: &Options, admin: &Admin, mirror: &str) -> Result<(), CliError> {
    let limits = CheckOptions {
        max_rpo: options.own.duration("max-rpo")?,
        max_verify_age: options.own.duration("max-verify-age")?,
        strict: options.own.has("strict"),
    };
    let report = admin.check_readiness(mirror, limits).await?;
    match options.json {
        true => println!("{}", json!(report)),
        false => {
            eprint!("{}", render::failover::verdict(report.verdict.as_ref()));
            print!(
                "{}",
                render::check::check(&report, Layout::Script, limits.strict)
            );
        }
    }
    let objection = report.objection(limits.strict);
    objection.map_or(Ok(()), |(kind, text)| Err(CliError::new(kind, text)))
}
