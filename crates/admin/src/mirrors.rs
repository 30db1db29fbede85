//! Creates mirrors, checks their configs, and lists the fences that they have left.

use tarn_mirror_model::config::{self, start};
use tarn_mirror_model::notice::Cause;
use tarn_mirror_model::state::MirrorState;
use tarn_types::now_ms;
use tarn_wire::Str;
use tarn_wire::messages::CreateMirrorRequest;

use crate::client::{Admin, create_request};
use crate::describe::{Description, topics_to_unfence};
use crate::effects::listed;
use crate::error::AdminError;
use crate::topics::Topics;
use crate::units::{check_unit, without_unit, without_units};

/// What an unfence does.
#[derive(Debug)]
pub struct UnfencePlan {
    /// The topics whose fence it lifts or cancels.
    pub fenced: Vec<String>,
    /// The topics whose stored fence it ends. They include those whose denial has vanished or may
    /// have another owner.
    pub released: Topics,
}

pub(crate) fn topics_with(description: &Description, cause: Cause) -> Vec<String> {
    let notices = description.notices.iter().map(|row| &row.notice);
    let matching = notices.filter(|notice| notice.cause == cause);
    matching.map(|notice| notice.item.to_string()).collect()
}

impl Admin {
    /// Creates a mirror. Its source must respond, unless `allow_unreachable` is set.
    pub async fn create_mirror(
        &self,
        mirror: &str,
        config: Vec<(String, String)>,
        allow_unreachable: bool,
    ) -> Result<(), AdminError> {
        for warning in self.check_values(mirror, &config).await? {
            self.events.warn(warning);
        }
        self.create(mirror, &without_units(&config), allow_unreachable)
            .await
    }

    /// Rejects the mistakes in `configs` that a broker would accept or could not explain, and
    /// returns warnings. A pattern that cannot match is only a warning if it is already stored.
    pub async fn check_values(
        &self,
        mirror: &str,
        configs: &[(String, String)],
    ) -> Result<Vec<String>, AdminError> {
        let mut warnings = Vec::new();
        let mut errors = Vec::new();
        let mut others = Vec::new();
        for (key, value) in configs {
            if let Err(error) = config::check_length(key, value) {
                errors.push(error.to_string());
                continue;
            }
            match check_unit(key, value) {
                Ok(()) => others.push((key.as_str(), without_unit(key, value))),
                Err(error) => errors.push(error),
            }
        }
        for futile in config::MirrorConfig::new(configs.iter().cloned()).futile_patterns() {
            let stored = self.mirror_config_of(mirror, &[futile.key]).await;
            match stored.is_ok_and(|stored| stored.futile_patterns().contains(&futile)) {
                true => warnings.push(futile.to_string()),
                false => errors.push(futile.to_string()),
            }
        }
        if errors.is_empty() {
            return Ok(warnings);
        }
        // No broker will see the other values, and one error should name all mistakes.
        let others = others.iter().map(|(key, value)| (*key, value.as_str()));
        errors.extend(config::validate_all(others).err().map(|it| it.to_string()));
        Err(AdminError::Precondition(errors.join("; ")))
    }

    /// Has a broker reject what a create would. With `topics`, the broker also contacts the source
    /// and looks for them. A denial is only a warning, because a caller who may only describe
    /// mirrors can preview a create.
    pub async fn validate_create(
        &self,
        mirror: &str,
        config: &[(String, String)],
        topics: Option<&[String]>,
    ) -> Result<(), AdminError> {
        let request = CreateMirrorRequest {
            validate_only: true,
            allow_unreachable: topics.is_none(),
            validate_topics: topics.unwrap_or_default().iter().map(Str::from).collect(),
            ..create_request(mirror, &without_units(config))
        };
        match self.send_create(&request).await {
            Err(error) if error.is_denial() => {
                let text = format!("Mirror {mirror} was not fully checked: {error}");
                self.events.warn(text);
                Ok(())
            }
            outcome => outcome,
        }
    }

    /// Checks that the name is free and each config is valid, without contacting the source.
    pub async fn check_create(
        &self,
        mirror: &str,
        config: &[(String, String)],
    ) -> Result<(), AdminError> {
        let checked = self.check_values(mirror, config).await;
        for warning in checked.map_err(|e| AdminError::InvalidArgument(e.to_string()))? {
            self.events.warn(warning);
        }
        let config = without_units(config);
        let configs = config
            .iter()
            .map(|(key, value)| (key.as_str(), value.as_str()));
        let position = configs.clone().rfind(|it| it.0 == start::START_POSITION);
        config::validate_all(configs)
            .and_then(|()| position.map_or(Ok(()), |it| start::check_not_in_future(it.1, now_ms())))
            .map_err(|e| AdminError::InvalidArgument(e.to_string()))?;
        if self.list(None).await?.iter().any(|it| it.mirror == mirror) {
            return Err(AdminError::Precondition(format!(
                "Mirror '{mirror}' already exists"
            )));
        }
        Ok(())
    }

    /// The topics whose copy these configs end, because `mirror.topics.exclude` matches them. That
    /// of a paused topic ends when it is resumed.
    pub async fn excluded_topics(
        &self,
        mirror: &str,
        configs: &[(String, String)],
    ) -> Result<Vec<String>, AdminError> {
        let is_exclude =
            |it: &&(String, String)| config::canonical(&it.0) == config::TOPICS_EXCLUDE;
        let Some((_, list)) = configs.iter().rfind(is_exclude) else {
            return Ok(Vec::new());
        };
        let patterns =
            config::MirrorConfig::new([(config::TOPICS_EXCLUDE, list)]).failover_patterns();
        let patterns = patterns.map_err(|e| AdminError::InvalidArgument(e.to_string()))?;
        let mut rows = self.describe(Some(mirror)).await?.rows;
        rows.retain(|it| it.state != MirrorState::Stopped && !it.is_removed());
        let mut topics = Vec::from_iter(rows.into_iter().map(|it| it.topic));
        topics.dedup();
        topics.retain(|it| patterns.matches(it));
        Ok(topics)
    }

    /// Those of `topics` that are fenced at the source, or will be when it responds.
    pub async fn fenced_topics(
        &self,
        mirror: &str,
        topics: &Topics,
    ) -> Result<Vec<String>, AdminError> {
        Ok(self.plan_unfence(mirror, topics).await?.fenced)
    }

    /// Finds the fences of `topics`, and warns of the denials that an unfence would leave.
    pub async fn plan_unfence(
        &self,
        mirror: &str,
        topics: &Topics,
    ) -> Result<UnfencePlan, AdminError> {
        let description = self.describe(Some(mirror)).await?;
        let mut foreign = topics_with(&description, Cause::FenceForeign);
        let vanished = topics_with(&description, Cause::FenceVanished);
        let mut own = Vec::from_iter(topics_to_unfence(&description.notices).map(String::from));
        let mut released = [own.clone(), foreign.clone(), vanished].concat();
        let known = description.rows.iter().map(|it| &it.topic).chain(&released);
        let chosen = topics.choose(known.map(String::as_str), &self.events)?;
        for list in [&mut own, &mut foreign, &mut released] {
            list.retain(|topic| chosen.contains(topic));
        }
        if !foreign.is_empty() {
            self.events.warn(format!(
                "The source denies all writes to these topics with ACLs that mirror {mirror} \
                 cannot prove to be its own, so Tarn does not lift them: {}",
                listed(&foreign)
            ));
        }
        Ok(UnfencePlan {
            fenced: own,
            released: Topics::Names(released),
        })
    }
}
