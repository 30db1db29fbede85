//! The connection options and the output of one administration command.

use serde_json::{Value, json};
use tarn_admin::administration::ClusterAdmin;
use tarn_admin::{AdminError, ErrorKind};
use tarn_security::ClientSecurity;

use crate::console::Console;
use crate::error::CliError;
use crate::options::{Common, Confirm, TIMEOUT_DEFAULT};
use crate::properties;

pub(super) struct Session<'a> {
    pub(super) common: &'a Common,
    pub(super) console: Console,
}

impl Session<'_> {
    pub(super) async fn connect(&self) -> Result<ClusterAdmin, CliError> {
        let security = properties::command_config(self.common.client_config().as_deref())?;
        self.connect_with(&security).await
    }

    pub(super) async fn connect_with(
        &self,
        security: &ClientSecurity,
    ) -> Result<ClusterAdmin, CliError> {
        let missing = "No cluster: pass --bootstrap-server or set TARN_BOOTSTRAP_SERVER";
        let bootstrap = self.common.bootstrap().ok_or_else(|| usage(missing))?;
        let limit = self.common.timeout.unwrap_or(TIMEOUT_DEFAULT);
        Ok(ClusterAdmin::connect(&bootstrap, security, limit, self.console.events()).await?)
    }

    /// Runs `work` unless this is a dry run or the operator declines.
    pub(super) async fn run(
        &self,
        confirm: &Confirm,
        change: Change,
        work: impl Future<Output = Result<(), AdminError>>,
    ) -> Result<(), CliError> {
        self.console.record(json!({"dryRun": confirm.dry_run}));
        let Change { plan, fields, .. } = &change;
        if self.console.ask("Continue?", confirm, fields, plan)? {
            work.await?;
            self.console.report(change.fields, &change.result);
        }
        Ok(())
    }
}

/// How a change is described before and after it is made.
pub(super) struct Change {
    plan: String,
    result: String,
    fields: Value,
}

impl Change {
    pub(super) fn new([verb, past]: [&str; 2], subject: &str, fields: Value) -> Change {
        Change {
            plan: format!("Will {verb} {subject}"),
            result: format!("{past} {subject}"),
            fields,
        }
    }
}

/// For a change that does not ask.
pub(super) fn unasked(dry_run: bool) -> Confirm {
    Confirm { dry_run, yes: true }
}

pub(super) const DELETE: [&str; 2] = ["delete", "Deleted"];

pub(super) fn usage(message: impl Into<String>) -> CliError {
    CliError::new(ErrorKind::Usage, message)
}
