//! The recorded samples of a mirror, and its report.

use axum::http::header;
use axum::response::{Html, IntoResponse, Response};
use serde::Deserialize;
use serde_json::json;
use tarn_admin::Admin;
use tarn_admin::audit::{CONTENT_SECURITY_POLICY, HOUR_MS, RETENTION_MS, ReportPeriod};

use crate::error::{ApiError, ApiResult, Json};
use crate::visibility;

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct SamplesQuery {
    range_ms: Option<i64>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct ReportQuery {
    range_ms: Option<i64>,
    #[serde(default)]
    format: Format,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Format {
    #[default]
    Html,
    Json,
}

fn period(range_ms: i64) -> Result<ReportPeriod, ApiError> {
    if !(1..=RETENTION_MS).contains(&range_ms) {
        return Err(ApiError::usage(format!(
            "rangeMs must be between 1 and {RETENTION_MS}"
        )));
    }
    Ok(ReportPeriod::last(range_ms))
}

pub(crate) async fn samples(admin: &Admin, mirror: &str, query: SamplesQuery) -> ApiResult {
    let period = period(query.range_ms.unwrap_or(HOUR_MS))?;
    let series = admin.series(mirror, period).await?;
    Ok(Json(json!(series)))
}

pub(crate) async fn report(
    admin: &Admin,
    mirror: &str,
    query: ReportQuery,
) -> Result<Response, ApiError> {
    let period = period(query.range_ms.unwrap_or(RETENTION_MS))?;
    visibility::require_all(admin, mirror).await?;
    let report = admin.audit(mirror, period).await?;
    Ok(match query.format {
        Format::Json => Json(json!(report)).into_response(),
        Format::Html => {
            // The console's own policy would block the inline style sheet.
            let policy = format!("{CONTENT_SECURITY_POLICY}; frame-ancestors 'none'");
            let name = mirror.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
            let file = format!("inline; filename=\"tarn-report-{name}.html\"");
            let headers = [
                (header::CONTENT_SECURITY_POLICY, policy),
                (header::CONTENT_DISPOSITION, file),
            ];
            (headers, Html(report.html())).into_response()
        }
    })
}
