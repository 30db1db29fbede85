//! `tarn topic config` and `tarn cluster config`.

use serde_json::json;
use tarn_admin::administration::{ClusterAdmin, ConfigOwner, ConfigValues};
use tarn_admin::effects::EffectKind;
use tarn_mirror_model::words::count;

use super::session::{Change, Session, usage};
use super::table::table;
use crate::error::CliError;
use crate::options::Confirm;
use crate::render::Layout;
use crate::values::key_value;

#[derive(Debug, clap::Args)]
pub(crate) struct Edits {
    /// Set a config, such as retention.ms=7d. Can be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value)]
    set: Vec<(String, String)>,
    /// Reset a config to its default. Can be repeated.
    #[arg(long, value_name = "KEY")]
    unset: Vec<String>,
    #[command(flatten)]
    confirm: Confirm,
}

impl Edits {
    fn values(&self) -> Result<ConfigValues, CliError> {
        let set = self
            .set
            .iter()
            .map(|(key, value)| (key, Some(value.clone())));
        let mut values = ConfigValues::new();
        for (key, value) in set.chain(self.unset.iter().map(|key| (key, None))) {
            if key.is_empty() || key.contains([',', '=', ' ']) {
                return Err(usage(
                    "Repeat --set KEY=VALUE or --unset KEY for each config",
                ));
            }
            if values.insert(key.clone(), value).is_some() {
                return Err(usage(format!("{key} is given twice")));
            }
        }
        Ok(values)
    }
}

pub(super) async fn run(
    admin: &ClusterAdmin,
    session: &Session<'_>,
    owner: &ConfigOwner,
    edits: &Edits,
) -> Result<(), CliError> {
    let console = &session.console;
    let values = edits.values()?;
    if values.is_empty() {
        let mut rows = Vec::new();
        for (resource, values) in admin.own_configs(owner).await? {
            let row = |(key, value)| json!({"resource": resource, "key": key, "value": value});
            rows.extend(values.into_iter().map(row));
        }
        let text = table(Layout::Full, ["resource", "key", "value"], &rows);
        console.report(json!({"configs": rows}), &text);
        return Ok(());
    }
    let plan = admin.plan_configs(owner, &values).await?;
    let loses_records = plan
        .effects
        .iter()
        .any(|effect| effect.kind == EffectKind::LastCopy);
    let confirm = Confirm {
        dry_run: edits.confirm.dry_run,
        yes: edits.confirm.yes || !loses_records,
    };
    console.add_effects(plan.effects.clone());
    let edits = Vec::from_iter(plan.edits.iter().filter(|edit| !edit.is_redundant));
    let rows = table(console.layout, ["resource", "key", "from", "to"], &edits);
    let subject = match edits.len() {
        0 => "nothing: the configs already have these values.\n".to_owned(),
        altered => format!("{}:\n{rows}", count(altered, "config")),
    };
    let change = Change::new(
        ["alter", "Altered"],
        &subject,
        json!({"configs": plan.edits}),
    );
    session
        .run(admin, &confirm, change, admin.apply_configs(&plan))
        .await
}
