//! Which changes of SCRAM credentials are taken. Not here: the exchange that uses them.

use tarn_metadata::{Image, Record};
use tarn_security::sasl::{SCRAM_ITERATIONS, ScramHash};
use tarn_wire::messages::RemoveUserScramCredentialRecord;
use tarn_wire::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use tarn_wire::{ErrorCode, Str};

use crate::ApiError;

/// Longest user name, salt and salted password.
const FIELD_BYTES_MAX: usize = 1024;

/// What one request wants for one user.
#[derive(Default)]
pub(crate) struct ScramChanges {
    /// Numbers of mechanisms.
    pub(crate) deletions: Vec<i8>,
    pub(crate) upsertions: Vec<ScramCredentialUpsertion>,
}

/// The records for all changes of a user; if one change is refused, none is made (KIP-554).
pub(crate) fn plan_scram_user(
    image: &Image,
    user: &Str,
    changes: &ScramChanges,
) -> Result<Vec<Record>, ApiError> {
    let ScramChanges {
        deletions,
        upsertions,
    } = changes;
    check_length("the user name", user.as_bytes())?;
    let is_mixed = !deletions.is_empty() && !upsertions.is_empty();
    let mut seen = Vec::new();
    let mut hash_of = |mechanism: i8| {
        let hash = ScramHash::from_code(mechanism).ok_or_else(|| {
            let text = "unknown SCRAM mechanism; use SCRAM-SHA-256 or SCRAM-SHA-512";
            ApiError::new(ErrorCode::UNSUPPORTED_SASL_MECHANISM, text)
        })?;
        if is_mixed || seen.contains(&hash) {
            let text = "a request cannot both set and delete a user's credentials, or alter the \
                same credential twice";
            return Err(ApiError::new(ErrorCode::DUPLICATE_RESOURCE, text));
        }
        seen.push(hash);
        Ok(hash)
    };
    let mut records = Vec::new();
    for &mechanism in deletions {
        hash_of(mechanism)?;
        if image.scram_users().get(user, mechanism).is_none() {
            let text = "the user has no credential for this mechanism";
            return Err(ApiError::new(ErrorCode::RESOURCE_NOT_FOUND, text));
        }
        records.push(Record::from(RemoveUserScramCredentialRecord {
            name: user.clone(),
            mechanism,
            ..RemoveUserScramCredentialRecord::default()
        }));
    }
    for new in upsertions {
        let hash = hash_of(new.mechanism)?;
        if !SCRAM_ITERATIONS.contains(&new.iterations) {
            let (min, max) = SCRAM_ITERATIONS.into_inner();
            let text = format!("the iteration count must be between {min} and {max}");
            return Err(ApiError::new(ErrorCode::UNACCEPTABLE_CREDENTIAL, text));
        }
        check_length("the salt", &new.salt)?;
        check_length("the salted password", &new.salted_password)?;
        let credential = hash.credential(&new.salted_password, new.salt.to_vec(), new.iterations);
        records.push(credential.to_record(user, new.mechanism));
    }
    Ok(records)
}

fn check_length(what: &str, bytes: &[u8]) -> Result<(), ApiError> {
    if (1..=FIELD_BYTES_MAX).contains(&bytes.len()) {
        return Ok(());
    }
    let text = format!("{what} must be 1 to {FIELD_BYTES_MAX} bytes long");
    Err(ApiError::new(ErrorCode::UNACCEPTABLE_CREDENTIAL, text))
}
