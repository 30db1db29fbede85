//! The client quotas of a source. Not here: which of them are copied.

use std::collections::BTreeMap;

use tarn_metadata::QuotaKey;
use tarn_wire::messages::{DescribeClientQuotasRequest, DescribeClientQuotasResponse};
use tarn_wire::{ErrorCode, Message};

use super::SourceClient;
use crate::seam::SourceError;

/// Most values of a source, each counted once for each part of its entity.
const QUOTAS_MAX: usize = 50_000;

pub(super) async fn all(client: &SourceClient) -> Result<BTreeMap<QuotaKey, f64>, SourceError> {
    let request = DescribeClientQuotasRequest::default();
    let versions = DescribeClientQuotasRequest::VERSIONS;
    read(
        client.note(
            client
                .confirmed_cluster()?
                .ask_any(&request, versions)
                .await,
        )?,
    )
}

fn read(response: DescribeClientQuotasResponse) -> Result<BTreeMap<QuotaKey, f64>, SourceError> {
    let entries = match (ErrorCode(response.error_code), response.entries) {
        (ErrorCode::NONE, Some(entries)) => entries,
        (ErrorCode::CLUSTER_AUTHORIZATION_FAILED, _) => {
            let text =
                "the mirror's principal needs DESCRIBE_CONFIGS on the cluster to read quotas";
            return Err(SourceError::Denied(text.into()));
        }
        (code, _) => {
            let text = format!("DescribeClientQuotas returned no entries: {}", code.name());
            return Err(SourceError::Other(text));
        }
    };
    let sizes = entries
        .iter()
        .map(|it| it.values.len() * it.entity.len().max(1));
    if sizes.sum::<usize>() > QUOTAS_MAX {
        let text = format!("the source has too many quotas; at most {QUOTAS_MAX} can be copied");
        return Err(SourceError::Other(text));
    }
    let mut quotas = BTreeMap::new();
    for entry in entries {
        let parts = entry.entity.into_iter();
        let mut entity: Vec<_> = parts.map(|it| (it.entity_type, it.entity_name)).collect();
        entity.sort();
        quotas.extend(
            entry
                .values
                .into_iter()
                .map(|it| ((entity.clone(), it.key), it.value)),
        );
    }
    Ok(quotas)
}

#[cfg(test)]
mod tests {
    use tarn_wire::messages::describe_client_quotas_response::EntryData;

    use super::*;

    #[test]
    fn no_list_is_no_empty_list_and_a_list_has_a_limit() {
        let answer = |entries| {
            read(DescribeClientQuotasResponse {
                entries,
                ..Default::default()
            })
        };
        let values = vec![Default::default(); QUOTAS_MAX + 1];
        assert!(
            answer(Some(vec![EntryData {
                values,
                ..Default::default()
            }]))
            .is_err()
        );
        assert!(answer(None).is_err() && answer(Some(Vec::new())).is_ok());
    }
}
