//! AlterUserScramCredentials. Not here: describing them, which needs no decision.

use std::collections::BTreeMap;

use tarn_wire::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use tarn_wire::messages::{AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse};
use tarn_wire::{ErrorCode, Str};

use crate::plan::{ScramChanges, plan_scram_user};
use crate::{ApiError, Controller};

/// Users that one request may change; Kafka has this bound for the records of any request.
const USERS_MAX: usize = 10_000;

impl Controller {
    /// AlterUserScramCredentials (51). Each user stands for itself.
    pub async fn alter_user_scram_credentials(
        &self,
        request: AlterUserScramCredentialsRequest,
    ) -> AlterUserScramCredentialsResponse {
        let mut by_user: BTreeMap<Str, ScramChanges> = BTreeMap::new();
        for deletion in request.deletions {
            let changes = by_user.entry(deletion.name).or_default();
            changes.deletions.push(deletion.mechanism);
        }
        for upsertion in request.upsertions {
            let changes = by_user.entry(upsertion.name.clone()).or_default();
            changes.upsertions.push(upsertion);
        }
        let users: Vec<Str> = by_user.keys().cloned().collect();
        let altered = self.submit("alter SCRAM credentials", move |image, _| {
            if by_user.len() > USERS_MAX {
                let text = format!(
                    "a request can change at most {USERS_MAX} users; split it into several requests"
                );
                return Err(ApiError::new(ErrorCode::POLICY_VIOLATION, text));
            }
            let (mut records, mut results) = (Vec::new(), Vec::new());
            for (user, changes) in &by_user {
                let planned = plan_scram_user(image, user, changes);
                results.push(result(user, planned.as_ref().err()));
                records.extend(planned.unwrap_or_default());
            }
            Ok((records, results))
        });
        let all_failed = |error| {
            users
                .iter()
                .map(|user| result(user, Some(&error)))
                .collect()
        };
        AlterUserScramCredentialsResponse {
            results: altered.await.unwrap_or_else(all_failed),
            ..AlterUserScramCredentialsResponse::default()
        }
    }
}

fn result(user: &Str, error: Option<&ApiError>) -> AlterUserScramCredentialsResult {
    AlterUserScramCredentialsResult {
        user: user.clone(),
        error_code: error.map_or(ErrorCode::NONE, |error| error.code).0,
        error_message: error.and_then(ApiError::text),
        ..AlterUserScramCredentialsResult::default()
    }
}
