//! `--failback`.

use std::path::Path;

use serde_json::json;
use tarn_admin::Admin;
use tarn_copy_back::failback::{self, FailbackOptions};

use super::options::Options;
use crate::render::{self, Layout};
use crate::terminal::Interrupts;
use crate::{CliError, properties};

pub(super) async fn run(options: &Options, admin: &Admin, mirror: &str) -> Result<(), CliError> {
    let (own, default) = (&options.own, FailbackOptions::default());
    let resume_mirroring = own.has("resume-mirroring");
    let settings = FailbackOptions {
        bootstrap: own.value("to-bootstrap-server").map(String::from),
        security: properties::client_config(
            "--to-command-config",
            own.value("to-command-config").map(Path::new),
        )?,
        quiet_period: (own.duration("quiet-period")?).unwrap_or(default.quiet_period),
        deadline: own.duration("deadline")?,
        retry_limit: options.timeout.unwrap_or(default.retry_limit),
        resume_mirroring,
        ..default
    };
    let topics = options.selected();
    let mut failback = failback::plan(admin, mirror, &topics, settings).await?;
    if options.dry_run {
        failback.check_rights_on_tarn().await?;
    }
    let planned = failback.report().await;
    if !planned.topics.is_empty() {
        eprint!("{}", Layout::Script.plan(&planned.plan));
    }
    let outcome = match options.dry_run {
        true => Ok(()),
        false => {
            failback
                .run(&Interrupts::listen_with_hangup()?.cancellation)
                .await
        }
    };
    let (report, layout) = (failback.report().await, Layout::Script);
    if options.json {
        println!("{}", json!(report));
    } else if options.dry_run {
        let plan = render::failback::plan(&report, None, resume_mirroring, layout);
        println!("{plan}Dry run: nothing was changed.");
    } else {
        let text = render::failback::result(&report, mirror, outcome.is_ok(), layout);
        print!("{text}");
    }
    Ok(outcome?)
}
