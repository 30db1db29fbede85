//! The readiness check: whether a failover of a mirror would work now. The mirror's coordinator
//! runs it; docs/verdicts.md describes the items.

use std::time::{Duration, Instant};

use serde::{Serialize, Serializer};
pub use tarn_mirror_model::check::{CheckStatus, Item};
use tarn_mirror_model::remedy::{Advice, Remedy};
use tarn_wire::messages::check_mirror_response::MirrorCheckItem;
use tarn_wire::messages::{CheckMirrorRequest, CheckMirrorResponse};

use crate::client::Admin;
use crate::error::{AdminError, ErrorKind};
use crate::format::known;
use crate::retry::POLL;
use crate::verdict::{FailingItem, MirrorVerdict, Situation};

/// How long a check is retried while the mirror's coordinator moves.
const RETRY_LIMIT: Duration = Duration::from_secs(20);
/// A broker that hangs must not hide the report, which names it.
const VERDICT_LIMIT: Duration = Duration::from_secs(5);

/// Limits that replace those in the mirror's configs for one check.
#[derive(Debug, Clone, Copy, Default)]
pub struct CheckOptions {
    /// Replaces `mirror.check.max.rpo.ms`.
    pub max_rpo: Option<Duration>,
    /// Replaces `mirror.check.max.verify.age.ms`.
    pub max_verify_age: Option<Duration>,
    /// Whether warnings decide the verdict too.
    pub strict: bool,
}

fn status_name<S: Serializer>(status: &CheckStatus, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(status.name())
}

/// One subject of a check.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct CheckItem {
    /// A stable name, such as `rpo`. Later releases may add items.
    pub id: String,
    /// Its result.
    #[serde(serialize_with = "status_name")]
    pub status: CheckStatus,
    /// What was found, in one line.
    pub summary: String,
    /// What to do about it.
    pub remedy: Option<String>,
    /// The same as steps and commands, for the worst problem first.
    pub remedies: Vec<Advice>,
    /// The RPO, or the age of the consistent point or of the oldest verification.
    pub value_ms: Option<i64>,
    /// The topics, groups, principals or brokers concerned, worst first.
    pub details: Vec<String>,
    /// Details that were left out because of the size limit or the caller's permissions.
    pub omitted_details: usize,
}

/// The result of a check.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct CheckReport {
    /// The name of the mirror.
    pub mirror: String,
    /// The worst status of any item.
    #[serde(serialize_with = "status_name")]
    pub status: CheckStatus,
    /// When the check ran, in epoch ms.
    pub checked_at_ms: i64,
    /// The verdict on the mirror; `None` if it could not be described in time.
    pub verdict: Option<MirrorVerdict>,
    /// Every item.
    pub items: Vec<CheckItem>,
}

impl From<MirrorCheckItem> for CheckItem {
    fn from(item: MirrorCheckItem) -> CheckItem {
        CheckItem {
            id: item.id.to_string(),
            status: CheckStatus::of(&item),
            summary: item.summary.to_string(),
            remedy: item.remedy.map(|it| it.to_string()),
            remedies: item.remedies.iter().map(Advice::from).collect(),
            value_ms: known(item.value),
            details: item.details.iter().map(|it| it.to_string()).collect(),
            omitted_details: usize::try_from(item.omitted_details).unwrap_or(0),
        }
    }
}

impl CheckItem {
    /// What to do about its worst problem, with the command if there is one.
    fn first_remedy(&self) -> Option<String> {
        let first = self.remedies.first().map(ToString::to_string);
        first.or_else(|| self.remedy.clone())
    }

    /// The first remedy that is not to wait.
    fn operator_step(&self) -> Option<String> {
        if self.remedies.is_empty() {
            return self.remedy.clone();
        }
        let mut remedies = self.remedies.iter();
        let step = remedies.find(|advice| advice.kind != Remedy::Wait.kind());
        step.map(ToString::to_string)
    }
}

impl CheckReport {
    /// The ids of the items that have `status`.
    pub fn ids(&self, status: CheckStatus) -> Vec<&str> {
        let items = self.items.iter().filter(|it| it.status == status);
        items.map(|it| it.id.as_str()).collect()
    }

    /// A line for each item that keeps the check from passing, unless its remedy is to wait.
    pub fn operator_steps(&self, strict: bool) -> Vec<String> {
        let passing = match strict {
            true => CheckStatus::Pass,
            false => CheckStatus::Warn,
        };
        let blocking = self.items.iter().filter(|item| item.status > passing);
        let line = |item: &CheckItem| Some(format!("{}: {}", item.id, item.operator_step()?));
        blocking.filter_map(line).collect()
    }

    /// The situation of the mirror, if it is known.
    pub fn situation(&self) -> Option<Situation> {
        Some(self.verdict.as_ref()?.situation)
    }

    /// Why the mirror does not count as ready, if it does not. With `strict`, warnings fail.
    pub fn objection(&self, strict: bool) -> Option<(ErrorKind, String)> {
        let (mirror, mut failed) = (&self.mirror, self.ids(CheckStatus::Fail));
        if strict {
            failed.extend(self.ids(CheckStatus::Warn));
        }
        let (kind, text) = if !failed.is_empty() {
            let text = format!("Mirror {mirror} is not ready: {}", failed.join(", "));
            (ErrorKind::NotReady, text)
        } else if self.status == CheckStatus::Unknown {
            let unknown = self.ids(CheckStatus::Unknown).join(", ");
            let text = format!("The readiness of mirror {mirror} is unknown: {unknown}");
            (ErrorKind::Undetermined, text)
        } else {
            return None;
        };
        if self.situation() == Some(Situation::SourceDown) {
            let text = "The check cannot pass without the source. A failover does not need it";
            return Some((kind, text.into()));
        }
        Some((kind, text))
    }
}

impl Admin {
    async fn run_check(
        &self,
        mirror: &str,
        options: CheckOptions,
    ) -> Result<CheckMirrorResponse, AdminError> {
        let ms = |limit: Option<Duration>| {
            limit.map_or(-1, |it| it.as_millis().try_into().unwrap_or(i64::MAX))
        };
        let request = CheckMirrorRequest {
            mirror_name: mirror.into(),
            max_rpo_ms: ms(options.max_rpo),
            max_verify_age_ms: ms(options.max_verify_age),
            ..Default::default()
        };
        let began = Instant::now();
        loop {
            match self.check_at_coordinator(&request).await {
                Err(error) if error.is_retriable() && began.elapsed() < RETRY_LIMIT => {
                    tokio::time::sleep(POLL).await;
                }
                response => return response,
            }
        }
    }

    /// The items of a check, without a verdict.
    pub(crate) async fn check_items(
        &self,
        mirror: &str,
        options: CheckOptions,
    ) -> Result<Vec<CheckItem>, AdminError> {
        let items = self.run_check(mirror, options).await?.items;
        Ok(items.into_iter().map(CheckItem::from).collect())
    }

    /// Checks whether a failover of `mirror` would work now. Changes nothing.
    pub async fn check_readiness(
        &self,
        mirror: &str,
        options: CheckOptions,
    ) -> Result<CheckReport, AdminError> {
        let response = self.run_check(mirror, options).await?;
        let items = Vec::from_iter(response.items.into_iter().map(CheckItem::from));
        let worst = items.iter().map(|it| it.status).max();
        // After the check, which has just contacted the source.
        let verdict = self.checked_verdict(mirror, &items, options.strict);
        let verdict = tokio::time::timeout(VERDICT_LIMIT, verdict).await;
        Ok(CheckReport {
            verdict: verdict.ok().and_then(Result::ok),
            mirror: mirror.to_owned(),
            status: worst.ok_or_else(|| AdminError::failed("The broker returned no items"))?,
            checked_at_ms: response.checked_at_ms,
            items,
        })
    }

    /// The verdict that follows from the `items` of a check that has just run.
    pub(crate) async fn checked_verdict(
        &self,
        mirror: &str,
        items: &[CheckItem],
        strict: bool,
    ) -> Result<MirrorVerdict, AdminError> {
        let failing = items.iter().filter(|item| item.status == CheckStatus::Fail);
        let warning = items
            .iter()
            .filter(|item| strict && item.status == CheckStatus::Warn);
        let failing = Vec::from_iter(failing.chain(warning).map(|item| FailingItem {
            id: item.id.clone(),
            detail: item.details.first().unwrap_or(&item.summary).clone(),
            remedy: item.first_remedy(),
            is_warning: item.status == CheckStatus::Warn,
        }));
        let description = self.describe(Some(mirror)).await?;
        Ok(self.verdict_of(mirror, &description, Some(&failing)).await)
    }

    async fn check_at_coordinator(
        &self,
        request: &CheckMirrorRequest,
    ) -> Result<CheckMirrorResponse, AdminError> {
        self.call_coordinator(request, |response| response.coordinator_id)
            .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_names_the_remedies_that_need_the_operator() {
        let item = |id: &str, status: CheckStatus, remedy: Remedy<'_>| {
            let scope = tarn_mirror_model::remedy::Scope {
                mirror: "m",
                source: "kafka:9092",
                topic: None,
            };
            CheckItem {
                id: id.into(),
                status,
                remedies: vec![remedy.advice(scope)],
                ..CheckItem::from(MirrorCheckItem::default())
            }
        };
        let report = CheckReport {
            mirror: "m".into(),
            status: CheckStatus::Fail,
            checked_at_ms: 0,
            verdict: None,
            items: vec![
                item("rpo", CheckStatus::Fail, Remedy::Wait),
                item("credentials", CheckStatus::Fail, Remedy::CreateUser("shop")),
                item("disk", CheckStatus::Warn, Remedy::FreeDiskSpace),
                item("acls", CheckStatus::Pass, Remedy::Decide),
            ],
        };
        let (lenient, strict) = (report.operator_steps(false), report.operator_steps(true));
        assert_eq!(lenient.len(), 1, "{lenient:?}");
        assert!(lenient[0].contains("tarn user create"), "{lenient:?}");
        assert_eq!(strict[1..], ["disk: Free disk space"]);
    }

    #[test]
    fn a_failure_outranks_an_unknown_item_and_strict_makes_a_warning_one() {
        let kind = |codes: &[i8], strict| {
            let item = |status: &i8| {
                CheckItem::from(MirrorCheckItem {
                    status: *status,
                    ..Default::default()
                })
            };
            let items = Vec::from_iter(codes.iter().map(item));
            let report = CheckReport {
                mirror: "m".into(),
                status: items.iter().map(|it| it.status).max().unwrap(),
                checked_at_ms: 0,
                verdict: None,
                items,
            };
            report.objection(strict).map(|it| it.0)
        };
        assert_eq!((kind(&[0, 1], false), kind(&[0], true)), (None, None));
        assert_eq!(kind(&[1, 99], false), Some(ErrorKind::Undetermined));
        assert_eq!(kind(&[1, 3], true), Some(ErrorKind::NotReady));
        assert_eq!(kind(&[2, 3], false), Some(ErrorKind::NotReady));
    }
}
