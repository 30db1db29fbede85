//! `tarn mirror create`, `config`, `list`, `status` and `delete`.

use std::io::{self, IsTerminal, Write};

use serde_json::json;
use tarn_admin::{AdminError, ConfigChange, ErrorKind, Topics, utc};
use tarn_mirror_model::config::MirrorConfig;
use tokio::time::timeout;

use super::arguments::{Config, Configs, Create, Delete, Status};
use super::session::{Session, within};
use crate::console::Console;
use crate::error::CliError;
use crate::render::{self, Layout, or_dash, table};
use crate::{properties, terminal};

/// The configs of the file, overridden by those of the command line.
fn read(configs: &Configs, source: Option<&str>) -> Result<Vec<(String, String)>, CliError> {
    let file = configs
        .config_file
        .as_deref()
        .map(properties::mirror_config);
    let mut all = file.transpose()?.unwrap_or_default();
    let source = source.map(|it| ("bootstrap.servers".to_owned(), it.to_owned()));
    for (key, value) in configs.set.iter().cloned().chain(source) {
        all.retain(|it| it.0 != key);
        all.push((key, value));
    }
    Ok(all)
}

/// Only the names: values may be secrets.
fn names(configs: &[(String, String)]) -> Vec<String> {
    configs.iter().map(|it| it.0.clone()).collect()
}

impl Session<'_> {
    /// Only a warning: a reverse mirror between two Tarn clusters is meant to add such topics.
    async fn warn_of_rejoin(&self, check: impl Future<Output = Result<(), AdminError>>) {
        if let Ok(Err(AdminError::Precondition(text))) = timeout(self.step_limit(), check).await {
            self.admin.events().warn(text);
        }
    }

    pub(super) async fn create(&self, it: &Create) -> Result<(), CliError> {
        let (mirror, configs) = (&it.mirror, read(&it.configs, it.source.as_deref())?);
        let set = names(&configs);
        self.begin_change(mirror, it.dry_run);
        self.warn_of_rejoin(self.admin.check_new_patterns(&configs))
            .await;
        if it.dry_run {
            self.step(self.admin.check_create(mirror, &configs)).await?;
            self.step(self.admin.validate_create(mirror, &configs, None))
                .await?;
            let plan = format!("Create mirror {mirror} with {}\n", set.join(", "));
            self.console.dry_run(json!({"set": set}), &plan);
            return Ok(());
        }
        self.step(
            self.admin
                .create_mirror(mirror, configs, it.allow_unreachable),
        )
        .await?;
        self.console
            .report(json!({"set": set}), &format!("Created mirror {mirror}\n"));
        Ok(())
    }

    pub(super) async fn config(&self, it: &Config) -> Result<(), CliError> {
        let (mirror, configs) = (&it.mirror, read(&it.configs, None)?);
        if it.only_shows() {
            return self.show_config(mirror).await;
        }
        let (console, set) = (self.console, names(&configs));
        self.begin_change(mirror, it.confirm.dry_run);
        let patterns = self
            .admin
            .check_altered_patterns(mirror, &configs, &it.unset);
        self.warn_of_rejoin(patterns).await;
        let excluded = self
            .step(self.admin.excluded_topics(mirror, &configs))
            .await?;
        self.add_config_effects(mirror, &configs, &it.unset).await?;
        let changes = || {
            let set = configs
                .iter()
                .cloned()
                .map(|(key, value)| ConfigChange::Set(key, value));
            set.chain(it.unset.iter().cloned().map(ConfigChange::Unset))
                .collect()
        };
        let fields = json!({"set": set, "unset": it.unset, "failover": excluded});
        let mut text = format!(
            "mirror {mirror}: {}\n",
            [set, it.unset.clone()].concat().join(", ")
        );
        if !excluded.is_empty() {
            text += &console.topics("This ends the copy of", "that are now excluded", &excluded);
        }
        if it.confirm.dry_run || !excluded.is_empty() {
            self.step(self.admin.alter_config(mirror, changes(), true))
                .await?;
            if !console.approve(&it.confirm, &fields, &format!("Alter {text}"))? {
                return Ok(());
            }
        }
        self.step(self.admin.alter_config(mirror, changes(), false))
            .await?;
        if configs.iter().any(|(key, _)| key == "bootstrap.servers") {
            self.admin.warn_of_wrong_address(mirror).await;
        }
        console.report(fields, &format!("Altered {text}"));
        Ok(())
    }

    async fn add_config_effects(
        &self,
        mirror: &str,
        set: &[(String, String)],
        unset: &[String],
    ) -> Result<(), CliError> {
        let set = set
            .iter()
            .map(|(key, value)| (key.clone(), Some(value.clone())));
        let changes = Vec::from_iter(set.chain(unset.iter().map(|key| (key.clone(), None))));
        let effects = async { Ok(self.admin.config_effects(mirror, &changes).await) };
        self.console.add_effects(self.step(effects).await?);
        Ok(())
    }

    async fn show_config(&self, mirror: &str) -> Result<(), CliError> {
        self.step(self.admin.find(Some(mirror))).await?;
        let mut configs = self.step(self.admin.config_rows(mirror)).await?;
        configs.retain(|it| it.is_set || self.console.layout == Layout::Full);
        configs.sort_by_key(|it| !it.is_set);
        let values = configs
            .iter()
            .filter_map(|it| Some((&it.key, it.value.clone()?)));
        for futile in MirrorConfig::new(values).futile_patterns() {
            self.admin.events().warn(futile.to_string());
        }
        let rows = configs.iter().map(|it| {
            let absent = if it.is_secret { "(hidden)" } else { "-" };
            let from = if it.is_set { "mirror" } else { "default" };
            [&it.key, from, it.value.as_deref().unwrap_or(absent)].map(String::from)
        });
        let text = table(["CONFIG", "FROM", "VALUE"], rows);
        self.console.report(json!({"configs": configs}), &text);
        Ok(())
    }

    pub(super) async fn list(&self) -> Result<(), CliError> {
        let mirrors = self.step(self.admin.list(None)).await?;
        let rows = mirrors.iter().map(|it| {
            let (source, id) = (
                or_dash(&it.source_bootstrap),
                or_dash(&it.source_cluster_id),
            );
            [
                it.mirror.clone(),
                it.topics.to_string(),
                source.into(),
                id.into(),
            ]
        });
        let text = match mirrors.is_empty() {
            true => "No mirrors found\n".into(),
            false => table(["MIRROR", "TOPICS", "SOURCE", "SOURCE-CLUSTER-ID"], rows),
        };
        self.console.report(json!({"mirrors": mirrors}), &text);
        Ok(())
    }

    pub(super) async fn status(&self, it: &Status) -> Result<(), CliError> {
        let topics = it.topics.resolve()?;
        if it.watch {
            return self.watch(it, &topics).await;
        }
        let (fields, text, outcome) = self.read_status(it, &topics).await?;
        self.console.report(fields, &text);
        outcome
    }

    /// The status as JSON and as text, and whether it is complete.
    async fn read_status(&self, it: &Status, topics: &Topics) -> Result<Snapshot, CliError> {
        let (mirror, Console { layout, .. }) = (it.mirror.as_deref(), self.console);
        if it.groups {
            let mirrors = self.step(self.admin.groups(mirror, topics)).await?;
            let notes = String::from_iter(mirrors.iter().map(render::group_notes));
            let text = render::groups(&mirrors, *layout) + &notes;
            return Ok((json!({"mirrors": mirrors}), text, Ok(())));
        }
        let status = self.step(self.admin.status(mirror, topics)).await?;
        let texts = Vec::from_iter(status.mirrors.iter().map(|it| render::status(it, *layout)));
        let text = if texts.is_empty() {
            "No mirrors found\n".into()
        } else {
            texts.join("\n")
        };
        let outcome = match status.unreachable_brokers.is_empty() {
            true => Ok(()),
            false => Err(AdminError::Incomplete(status.unreachable_brokers.clone()).into()),
        };
        Ok((json!(status), text, outcome))
    }

    /// Refreshes until a signal ends the process or the output is closed. It outlasts an outage.
    async fn watch(&self, it: &Status, topics: &Topics) -> Result<(), CliError> {
        loop {
            let (mut fields, mut text, outcome) = match self.read_status(it, topics).await {
                Err(error) if error.kind() == ErrorKind::Unavailable => {
                    (json!({}), String::new(), Err(error))
                }
                read => read?,
            };
            if let Err(error) = outcome {
                fields["error"] = json!({"kind": error.kind(), "message": error.to_string()});
                text += &format!("Error: {error}\n");
            }
            let (mut out, now) = (io::stdout(), utc(tarn_types::now_ms()));
            let written = match (self.console.json, out.is_terminal()) {
                (true, _) => writeln!(out, "{fields}"),
                (false, true) => write!(out, "{}{now}\n{text}", terminal::CLEAR),
                (false, false) => writeln!(out, "{now}\n{text}"),
            };
            match written {
                Ok(()) => tokio::time::sleep(it.interval).await,
                Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(()),
                Err(error) => return Err(CliError::failed(error)),
            }
        }
    }

    pub(super) async fn delete(&self, it: &Delete) -> Result<(), CliError> {
        let (mirror, console) = (&it.mirror, self.console);
        self.begin_change(mirror, it.confirm.dry_run);
        let plan = self.step(self.admin.plan_delete(mirror)).await?;
        let mut text = format!("Delete mirror {mirror} and its configs, including credentials.\n");
        if !plan.ended_topics.is_empty() {
            let place = "without changing the source";
            text += &console.topics("End the copy of", place, &plan.ended_topics);
        }
        text += &console.topics("Keep", "and their records", &plan.topics);
        if !plan.incomplete.is_empty() {
            let (lead, place) = ("Tarn may lack records of", "that the source has");
            text += &console.topics(lead, place, &plan.incomplete);
            text += "To move applications with all their records, use tarn mirror promote first.\n";
        }
        if !plan.only_on_tarn.is_empty() {
            let (lead, place) = ("The source may lack records of", "that Tarn has");
            text += &console.topics(lead, place, &plan.only_on_tarn);
        }
        if plan.has_archive {
            text += "The archive gets no more restore points, and keeps the existing ones until \
                     they expire.\n";
        }
        if !plan.fenced.is_empty() {
            text += &console.topics("Leave", "fenced at the source", &plan.fenced);
        }
        if let Some(unfence) = &plan.unfence {
            text += &format!(
                "A fence stops the producers at the source, and a deleted mirror cannot lift it. \
                 If applications use the source, lift the fence first: {unfence}\n"
            );
        }
        if console.approve(&it.confirm, &plan, &text)? {
            // The wait has its own limit and a better message, so this one must not end it.
            let limit = self.step_limit();
            let end_copy = self.admin.end_copy(mirror, limit);
            within(Some(limit.saturating_mul(2)), end_copy).await?;
            self.step(self.admin.delete_mirror(mirror)).await?;
            console.report(&plan, &format!("Deleted mirror {mirror}\n"));
        }
        Ok(())
    }
}

type Snapshot = (serde_json::Value, String, Result<(), CliError>);
