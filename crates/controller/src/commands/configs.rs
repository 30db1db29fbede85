//! IncrementalAlterConfigs, AlterConfigs, UpdateFeatures.

use std::collections::BTreeSet;

use tarn_metadata::{ConfigResource, FORMAT_VERSION, Image, Record, ResourceType};
use tarn_wire::messages::update_features_request::FeatureUpdateKey;
use tarn_wire::messages::update_features_response::UpdatableFeatureResult;
use tarn_wire::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};
use tarn_wire::{ErrorCode, Str};

use crate::error::code_and_text;
use crate::plan::{plan_alter, plan_feature};
use crate::quorum::active::KRAFT_VERSION_FEATURE;
use crate::{ApiError, ConfigUpdateResult, ConfigUpdates, Controller, Ctx};

/// Upgrade type of UpdateFeatures that only raises.
const UPGRADE_ONLY: i8 = 1;

impl Controller {
    /// AlterConfigs and IncrementalAlterConfigs: one result per update, in request order.
    pub async fn alter_configs(&self, request: ConfigUpdates) -> Vec<ConfigUpdateResult> {
        let resources = Vec::from_iter(request.updates.iter().map(|it| it.resource.clone()));
        let altered = self.submit("alter configs", move |image, ctx| {
            Ok::<_, ApiError>(alter_configs(image, ctx, &request))
        });
        let outcomes = altered
            .await
            .unwrap_or_else(|error| vec![Err(error); resources.len()]);
        std::iter::zip(resources, outcomes)
            .map(|(resource, outcome)| ConfigUpdateResult { resource, outcome })
            .collect()
    }

    /// UpdateFeatures: all or none.
    pub async fn update_features(
        &self,
        mut request: UpdateFeaturesRequest,
    ) -> UpdateFeaturesResponse {
        let names: Vec<Str> = request
            .feature_updates
            .iter()
            .map(|update| update.feature.clone())
            .collect();
        let updated = async {
            let mut quorum = request.feature_updates.iter();
            let quorum = quorum.find(|update| update.feature == KRAFT_VERSION_FEATURE);
            let quorum = quorum.map(|update| update.max_version_level);
            let is_other = |update: &FeatureUpdateKey| update.feature != KRAFT_VERSION_FEATURE;
            request.feature_updates.retain(is_other);
            for update in &request.feature_updates {
                let level = update.max_version_level;
                if update.feature == FORMAT_VERSION && !self.image().allows_format(level) {
                    update_features(&self.image(), &request)?;
                    self.check_voters_support(level).await?;
                    break;
                }
            }
            // It is no record of the image, but one of the quorum's own, and cannot be taken back.
            if let Some(level) = quorum {
                update_features(&self.image(), &request)?;
                self.set_kraft_version(level, request.validate_only).await?;
            }
            self.submit("update features", move |image, _| {
                update_features(image, &request)
            })
            .await
        };
        let updated = updated.await;
        let (error_code, error_message) = code_and_text(updated);
        let results = names.into_iter().map(|feature| UpdatableFeatureResult {
            feature,
            error_code,
            error_message: error_message.clone(),
            ..UpdatableFeatureResult::default()
        });
        UpdateFeaturesResponse {
            error_code,
            results: results.collect(),
            error_message,
            ..UpdateFeaturesResponse::default()
        }
    }
}

fn alter_configs(
    image: &Image,
    ctx: &Ctx,
    request: &ConfigUpdates,
) -> (Vec<Record>, Vec<Result<(), ApiError>>) {
    let mut seen = BTreeSet::new();
    let resources = request.updates.iter().map(|update| &update.resource);
    let duplicates: BTreeSet<&ConfigResource> = resources.filter(|it| !seen.insert(*it)).collect();
    let mut records = Vec::new();
    let outcomes = request.updates.iter().map(|update| {
        let resource = &update.resource;
        if duplicates.contains(resource) {
            let message = format!("duplicate resource {} in the request", resource.name);
            return Err(ApiError::new(ErrorCode::INVALID_REQUEST, message));
        }
        if resource.kind == ResourceType::TOPIC && image.topic(&resource.name).is_none() {
            let message = format!("topic {} does not exist", resource.name);
            return Err(ApiError::new(
                ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                message,
            ));
        }
        update.check_well_formed()?;
        let planned = plan_alter(image, ctx, resource, &update.effective_ops(image))?;
        if !request.validate_only {
            records.extend(planned);
        }
        Ok(())
    });
    let outcomes = outcomes.collect();
    (records, outcomes)
}

fn update_features(
    image: &Image,
    request: &UpdateFeaturesRequest,
) -> Result<(Vec<Record>, ()), ApiError> {
    let mut records = Vec::new();
    for update in &request.feature_updates {
        let may_lower = update.allow_downgrade || update.upgrade_type != UPGRADE_ONLY;
        records.extend(plan_feature(
            image,
            &update.feature,
            update.max_version_level,
            may_lower,
        )?);
    }
    if request.validate_only {
        records.clear();
    }
    Ok((records, ()))
}
