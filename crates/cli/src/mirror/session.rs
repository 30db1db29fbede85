//! The connection of one `tarn mirror` command, and its time limit.

use std::time::Duration;

use serde_json::json;
use tarn_admin::{Admin, AdminError, Cancellation, ErrorKind};
use tarn_wire::ProtocolRevision;

use crate::console::Console;
use crate::error::CliError;
use crate::options::{Common, TIMEOUT_DEFAULT};
use crate::{logging, properties};

pub(super) struct Session<'a> {
    pub(super) admin: Admin,
    pub(super) console: &'a Console,
    pub(super) bootstrap: String,
    /// `--timeout`, whose default depends on the command.
    pub(super) timeout: Option<Duration>,
}

/// Runs `step`, for at most `limit` if there is one.
pub(super) async fn within<T>(
    limit: Option<Duration>,
    step: impl Future<Output = Result<T, AdminError>>,
) -> Result<T, CliError> {
    let limit = limit.unwrap_or(Duration::MAX);
    let outcome = tokio::time::timeout(limit, step).await.map_err(|_| {
        let message = format!(
            "The cluster did not complete a request within {limit:?}. A change may still take \
             effect. Check the status, or raise --timeout."
        );
        CliError::new(ErrorKind::Unavailable, message)
    })?;
    Ok(outcome?)
}

impl<'a> Session<'a> {
    pub(super) async fn connect(common: &Common, console: &'a Console) -> Result<Self, CliError> {
        let bootstrap = common.bootstrap().ok_or_else(|| {
            let message =
                "No destination cluster: pass --bootstrap-server or set TARN_BOOTSTRAP_SERVER";
            CliError::new(ErrorKind::Usage, message)
        })?;
        let security = properties::command_config(common.client_config().as_deref())?;
        let revision = ProtocolRevision::April2026;
        let connect = Admin::connect(&bootstrap, &security, revision, console.events());
        let connect = logging::connecting(&bootstrap, &security, connect);
        Ok(Session {
            admin: within(common.timeout.or(Some(TIMEOUT_DEFAULT)), connect).await?,
            console,
            bootstrap,
            timeout: common.timeout,
        })
    }

    pub(super) fn step_limit(&self) -> Duration {
        self.timeout.unwrap_or(TIMEOUT_DEFAULT)
    }

    /// Runs one step within `--timeout`. The time that an operator takes to confirm never counts.
    pub(super) async fn step<T>(
        &self,
        step: impl Future<Output = Result<T, AdminError>>,
    ) -> Result<T, CliError> {
        within(Some(self.step_limit()), step).await
    }

    /// Cancels `work` after `--timeout` instead of dropping it, so that it is rolled back.
    pub(super) async fn cancelled_in_time(
        &self,
        name: &str,
        cancellation: &Cancellation,
        work: impl Future<Output = Result<(), AdminError>>,
    ) -> Result<(), AdminError> {
        let timer = async {
            if let Some(limit) = self.timeout {
                tokio::time::sleep(limit).await;
                eprintln!("The {name} did not end within {limit:?} and is being removed");
                cancellation.cancel();
            }
            std::future::pending().await
        };
        tokio::select! {
            done = work => done,
            never = timer => never,
        }
    }

    /// Records the JSON fields that every change has.
    pub(super) fn begin_change(&self, mirror: &str, dry_run: bool) {
        self.console
            .record(json!({"mirror": mirror, "dryRun": dry_run}));
    }
}
