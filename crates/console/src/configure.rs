//! The plans that create a mirror and change its configs.

use serde_json::{Value, json};
use tarn_admin::{Admin, ConfigChange, ErrorKind};
use tarn_mirror_model::config::unknown::is_harmless;
use tarn_mirror_model::config::{BOOTSTRAP_SERVERS, definition};
use tarn_security::sasl::{Mechanism, jaas_with_password};

use crate::action::ActionRequest;
use crate::error::ApiError;
use crate::json::first;

const MECHANISM: &str = "sasl.mechanism";
const LOGIN: &str = "sasl.jaas.config";

type Configs = Vec<(String, String)>;

fn set(configs: &mut Configs, key: &str, value: String) {
    configs.retain(|(known, _)| known != key);
    configs.push((key.to_owned(), value));
}

fn configs_to_set(admin: &Admin, request: &ActionRequest) -> Result<Configs, ApiError> {
    let mut configs = request.properties()?;
    if let Some(source) = &request.source {
        set(&mut configs, BOOTSTRAP_SERVERS, source.clone());
    }
    for (key, _) in configs.extract_if(.., |(key, _)| is_harmless(key)) {
        let warning = format!("{key} is ignored, because a mirror does not use it");
        admin.events().warn(warning);
    }
    Ok(configs)
}

/// Whether the value of this config may be a secret.
pub(crate) fn is_secret(key: &str) -> bool {
    definition(key).is_none_or(|definition| definition.sensitive)
}

fn shown(configs: &Configs) -> Value {
    first(configs.iter().map(|(key, value)| match is_secret(key) {
        true => format!("{key}=(hidden)"),
        false => format!("{key}={value}"),
    }))
}

/// The configs of a new mirror, and the preview.
pub(crate) async fn create(
    admin: &Admin,
    request: &ActionRequest,
) -> Result<(Configs, Value), ApiError> {
    let configs = configs_to_set(admin, request)?;
    admin.check_create(&request.mirror, &configs).await?;
    admin.check_new_patterns(&configs).await?;
    // With a list of topics, the broker contacts the source as the job does.
    admin
        .validate_create(&request.mirror, &configs, Some(&[]))
        .await?;
    let preview = json!({"configs": shown(&configs)});
    Ok((configs, preview))
}

/// The changes to a mirror, and the preview.
pub(crate) async fn alter(
    admin: &Admin,
    request: &ActionRequest,
) -> Result<(Vec<ConfigChange>, Value), ApiError> {
    let mirror = &request.mirror;
    let mut configs = configs_to_set(admin, request)?;
    if let Some((user, password)) = request.user.as_ref().zip(request.password.as_ref()) {
        let mechanism = mechanism(admin, mirror, &configs).await?;
        let jaas = mechanism.and_then(|mechanism| jaas_with_password(mechanism, user, password));
        let jaas = jaas.ok_or_else(|| {
            ApiError::usage("A password needs sasl.mechanism=PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512")
        })?;
        set(&mut configs, LOGIN, jaas);
    }
    if configs.is_empty() && request.unset.is_empty() {
        return Err(ApiError::usage("Specify a config to set or to delete"));
    }
    if let Some(topic) = admin.excluded_topics(mirror, &configs).await?.first() {
        let message = format!(
            "mirror.topics.exclude would end the copy of topic {topic}. Set it with tarn mirror \
             config, which asks first"
        );
        return Err(ApiError::new(ErrorKind::Rejected, message));
    }
    admin
        .check_altered_patterns(mirror, &configs, &request.unset)
        .await?;
    let preview = json!({
        "configs": shown(&configs),
        "unset": first(&request.unset),
    });
    let set = (configs.iter().cloned()).map(|(key, value)| ConfigChange::Set(key, value));
    let unset = request.unset.iter().cloned().map(ConfigChange::Unset);
    let changes = Vec::from_iter(set.chain(unset));
    admin.alter_config(mirror, changes.clone(), true).await?;
    let set = configs.into_iter().map(|(key, value)| (key, Some(value)));
    let unset = request.unset.iter().map(|key| (key.clone(), None));
    let values = Vec::from_iter(set.chain(unset));
    for effect in admin.config_effects(mirror, &values).await {
        admin.events().warn(effect.text);
    }
    Ok((changes, preview))
}

/// Makes the previewed changes.
pub(crate) async fn run(
    admin: &Admin,
    mirror: &str,
    changes: &[ConfigChange],
) -> Result<(), ApiError> {
    admin.alter_config(mirror, changes.to_vec(), false).await?;
    let sets_address = |change: &ConfigChange| match change {
        ConfigChange::Set(key, _) => key == BOOTSTRAP_SERVERS,
        _ => false,
    };
    if changes.iter().any(sets_address) {
        admin.warn_of_wrong_address(mirror).await;
    }
    Ok(())
}

/// The mechanism that the mirror has once `configs` are set.
async fn mechanism(
    admin: &Admin,
    mirror: &str,
    configs: &Configs,
) -> Result<Option<Mechanism>, ApiError> {
    let name = match configs.iter().find(|(key, _)| key == MECHANISM) {
        Some((_, name)) => Some(name.clone()),
        None => {
            let mut rows = admin.config_rows(mirror).await?.into_iter();
            let row = rows.find(|row| row.key == MECHANISM);
            row.and_then(|row| row.value)
        }
    };
    Ok(name.and_then(|name| Mechanism::parse(name.trim()).ok()))
}
