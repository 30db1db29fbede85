//! Errors and JSON bodies of the API.

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use serde_json::{Value, json};
use tarn_admin::failback_choices::{self, OpenChoice};
use tarn_admin::{AdminError, ErrorKind};

/// A JSON response.
pub(crate) struct Json(pub(crate) Value);

pub(crate) type ApiResult = Result<Json, ApiError>;

impl IntoResponse for Json {
    fn into_response(self) -> Response {
        (
            [(header::CONTENT_TYPE, "application/json")],
            self.0.to_string(),
        )
            .into_response()
    }
}

/// The kinds of errors that `tarn mirror --json` has, and those of HTTP.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Kind {
    Unauthenticated,
    Forbidden,
    TooLarge,
    TooMany,
    #[serde(untagged)]
    Admin(ErrorKind),
}

impl From<ErrorKind> for Kind {
    fn from(kind: ErrorKind) -> Kind {
        Kind::Admin(kind)
    }
}

/// Why a request or a job failed.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct ApiError {
    pub(crate) kind: Kind,
    message: String,
    /// What the user must decide before a failback.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    choices: Vec<OpenChoice>,
}

impl ApiError {
    pub(crate) fn new(kind: impl Into<Kind>, message: impl Into<String>) -> ApiError {
        ApiError {
            kind: kind.into(),
            message: message.into(),
            choices: Vec::new(),
        }
    }

    pub(crate) fn usage(message: impl Into<String>) -> ApiError {
        ApiError::new(ErrorKind::Usage, message)
    }

    /// The user has confirmed another plan than the one that would run now.
    pub(crate) fn outdated_preview() -> ApiError {
        let message = "The plan changed after the preview, so nothing was changed";
        ApiError::new(ErrorKind::NotConfirmed, message)
    }

    pub(crate) fn not_found(message: impl Into<String>) -> ApiError {
        ApiError::new(ErrorKind::NotFound, message)
    }
}

impl From<AdminError> for ApiError {
    fn from(error: AdminError) -> ApiError {
        let is_hidden = matches!(error, AdminError::HiddenMirror(_));
        let kind = match is_hidden || error.is_denial() {
            true => Kind::Forbidden,
            false => error.kind().into(),
        };
        match error {
            AdminError::OpenChoices(choices) => ApiError {
                kind,
                message: failback_choices::heading(&choices),
                choices,
            },
            error => ApiError::new(kind, error.to_string()),
        }
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let status = match self.kind {
            Kind::Unauthenticated => StatusCode::UNAUTHORIZED,
            Kind::Forbidden => StatusCode::FORBIDDEN,
            Kind::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Kind::TooMany => StatusCode::TOO_MANY_REQUESTS,
            Kind::Admin(ErrorKind::Usage) => StatusCode::BAD_REQUEST,
            Kind::Admin(ErrorKind::NotFound) => StatusCode::NOT_FOUND,
            Kind::Admin(ErrorKind::Unavailable) => StatusCode::SERVICE_UNAVAILABLE,
            Kind::Admin(ErrorKind::Failed) => StatusCode::INTERNAL_SERVER_ERROR,
            Kind::Admin(_) => StatusCode::CONFLICT,
        };
        (status, Json(json!({"error": self}))).into_response()
    }
}

/// Runs `work` for at most `limit`.
pub(crate) async fn within<T, E: Into<ApiError>>(
    limit: std::time::Duration,
    work: impl Future<Output = Result<T, E>>,
) -> Result<T, ApiError> {
    let late = |_| {
        let message = format!("The cluster did not respond within {} s", limit.as_secs());
        ApiError::new(ErrorKind::Unavailable, message)
    };
    let outcome = tokio::time::timeout(limit, work).await.map_err(late)?;
    outcome.map_err(Into::into)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn work_that_takes_too_long_is_unavailable_and_names_the_limit() {
        let endless = std::future::pending::<Result<(), ApiError>>();
        let error = within(std::time::Duration::ZERO, endless)
            .await
            .unwrap_err();
        assert_eq!(error.message, "The cluster did not respond within 0 s");
        assert_eq!(
            error.into_response().status(),
            StatusCode::SERVICE_UNAVAILABLE
        );
    }
}
