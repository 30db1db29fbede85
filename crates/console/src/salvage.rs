//! Previews and runs a salvage. The brokers read the source, so it needs no client properties.

use std::time::Duration;

use serde_json::{Value, json};
use tarn_admin::layout::Layout;
use tarn_admin::salvage::{SalvageOptions, SalvageReport};
use tarn_admin::{Admin, AdminError, Topics};
use tarn_mirror_model::remedy::Command;

use crate::action::ActionRequest;
use crate::error::ApiError;
use crate::json::first;

const PREVIEW: SalvageOptions = SalvageOptions {
    dry_run: true,
    retry_limit: Duration::from_secs(10),
};
const RUN: SalvageOptions = SalvageOptions {
    dry_run: false,
    retry_limit: Duration::from_secs(60),
};

fn summary(report: &SalvageReport) -> Value {
    json!({
        "topics": first(&report.topics),
        "salvage": {"records": report.records, "newRecords": report.new_records},
    })
}

/// The topics to salvage, and the preview.
pub(crate) async fn preview(
    admin: &Admin,
    request: &ActionRequest,
) -> Result<(Topics, Value), ApiError> {
    let topics = request.topics()?;
    let report = admin.salvage(&request.mirror, &topics, PREVIEW).await?;
    for problem in &report.problems {
        admin.events().warn(&problem.text);
    }
    let preview = summary(&report);
    Ok((Topics::Names(report.topics), preview))
}

/// Sets `report` also if the salvage is incomplete.
pub(crate) async fn run(
    admin: &Admin,
    mirror: &str,
    topics: &Topics,
    report: &mut Value,
) -> Result<(), AdminError> {
    let salvaged = admin.salvage(mirror, topics, RUN).await?;
    *report = summary(&salvaged);
    if salvaged.records > 0 {
        report["nextSteps"] = json!([format!(
            "The saved records are not replicated. Export them: {}",
            Command::export_salvaged(mirror)
        )]);
    }
    salvaged.outcome(Layout::Full)
}
