//! The files in `web/`, which are compiled into the binary as they are.

use axum::http::{Uri, header};
use axum::response::{IntoResponse, Response};

use crate::error::ApiError;

macro_rules! files {
    ($($name:literal),* $(,)?) => { &[$(($name, include_str!(concat!("../web/", $name)))),*] };
}

const FILES: &[(&str, &str)] = files![
    "index.html",
    "style.css",
    "icon.svg",
    "main.js",
    "api.js",
    "dom.js",
    "format.js",
    "poll.js",
    "widgets.js",
    "chart.js",
    "samples.js",
    "login.js",
    "overview.js",
    "mirror.js",
    "summary.js",
    "topics.js",
    "groups.js",
    "verify.js",
    "restore.js",
    "history.js",
    "actions.js",
    "reports.js",
    "jobs.js",
    "dialog.js",
    "options.js",
    "picker.js",
    "failover.js",
    "trends.js",
    "cluster.js",
    "verbs.js",
    "verdict.js",
    "choices.js",
    "visits.js",
];

pub(crate) async fn get(uri: Uri) -> Result<Response, ApiError> {
    let name = match uri.path() {
        "/" => "index.html",
        path => path.strip_prefix('/').unwrap_or(path),
    };
    let found = FILES.iter().find(|file| file.0 == name);
    let (_, content) = found.ok_or_else(|| ApiError::not_found("There is no such path"))?;
    let media_type = match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    Ok(([(header::CONTENT_TYPE, media_type)], *content).into_response())
}
