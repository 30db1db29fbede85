//! The checks of a promotion that `force` overrides.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use tarn_mirror_model::check::{CheckStatus, Item};
use tarn_mirror_model::findings::{Finding, FindingKind};
use tarn_mirror_model::promotion::PromoteAction;

use super::gate::Gate;
use super::quiet::Ends;
use super::{CHECK_LIMIT, Promotion, without_source};
use crate::error::AdminError;
use crate::findings::{self, finding_lines};
use crate::loss::Loss;
use crate::retry::retry_for;
use crate::verify;

/// How long `--force` retries a check or sync that fails.
const FORCED_RETRY: Duration = Duration::from_secs(5);
/// How long a dry run retries a check that the brokers cannot run yet.
const VALIDATION_RETRY: Duration = Duration::from_secs(5);
/// How long a dry run without the source waits for a rejection.
const BEGIN_WAIT: Duration = Duration::from_secs(2);
/// How long a dry run waits for a refresh, which by default runs every 30 s.
const REFRESH_WAIT: Duration = Duration::from_secs(35);
const REFRESH_POLL: Duration = Duration::from_secs(1);
/// The pause before a readiness check is repeated. Each one lists the source's groups and ACLs.
const CHECK_PAUSE: Duration = Duration::from_secs(1);

type Findings = BTreeSet<Finding>;

/// What a promote does about a set of findings.
#[derive(Debug, PartialEq, Eq)]
enum Verdict<'a> {
    Proceed,
    /// The brokers resolve this by themselves.
    Wait(&'a Finding),
    Reject(Vec<&'a Finding>),
}

fn judge(findings: &Findings, force: bool) -> Verdict<'_> {
    let blockers: Vec<_> = findings.iter().filter(|it| it.blocking && !force).collect();
    match blockers.first() {
        None => Verdict::Proceed,
        Some(first) if blockers.iter().all(|it| it.kind == FindingKind::Repair) => {
            Verdict::Wait(first)
        }
        Some(_) => Verdict::Reject(blockers),
    }
}

/// Whether only config differences reject the promote. A refresh can remove those.
fn depends_on_refresh(findings: &Findings, force: bool) -> bool {
    let can_end = |it: &&Finding| matches!(it.kind, FindingKind::Configs | FindingKind::Repair);
    matches!(judge(findings, force), Verdict::Reject(blockers) if blockers.iter().all(can_end))
}

impl Promotion<'_> {
    fn lines<'f>(&self, found: impl IntoIterator<Item = &'f Finding>) -> Vec<String> {
        finding_lines(found, self.plan.layout)
    }

    fn rejection(&self, blockers: Vec<&Finding>) -> AdminError {
        AdminError::Precondition(format!(
            "the destination would differ from the source.\n  {}\nResolve this, or promote anyway \
             with --force.",
            self.lines(blockers).join("\n  ")
        ))
    }

    /// The checks that a run makes before its fence, except for the comparison of the tails, whose
    /// result the brokers store. A retriable error means that a check could not be completed.
    pub(super) async fn validate(&self, preview: &Loss) -> Result<(), AdminError> {
        // A caller who may only describe the mirror gets the preview, which has a warning.
        if preview.is_denied() {
            let reason = format!("the check needs ALTER on mirror {}", self.plan.mirror);
            return Err(AdminError::Retriable(reason));
        }
        if without_source(self.plan.verdict.as_ref()).is_some() {
            self.validate_begin().await?;
            return Err(AdminError::Retriable("the check needs the source".into()));
        }
        match self.validate_findings().await {
            Err(error) if !error.is_retriable() => Err(error),
            outcome => self.check_unjoined(preview).and(outcome),
        }?;
        // A run waits for ends that are not available now.
        match tokio::time::timeout(VALIDATION_RETRY, self.source_ends()).await {
            Ok(Ok(ends)) => self.reject_blockers(&Findings::from_iter(ends.unknown_log_end())),
            _ => Ok(()),
        }
    }

    /// The ends of the source. Fails if they cannot show that its logs are drained.
    pub(super) async fn complete_ends(&self) -> Result<Ends, AdminError> {
        let ends = self.source_ends().await?;
        let found = Findings::from_iter(ends.unknown_log_end());
        self.reject_blockers(&found)?;
        self.warn(found);
        Ok(ends)
    }

    /// The groups that the promote would divide, for its preview. If the brokers do not find them
    /// in time, a dry run and a run still do.
    pub(super) async fn divided_groups(&self, preview: &Loss) -> Findings {
        let plan = self.plan;
        let lacks_source = without_source(plan.verdict.as_ref()).is_some();
        if plan.is_committed || lacks_source || preview.is_denied() {
            return Findings::new();
        }
        let found = tokio::time::timeout(VALIDATION_RETRY, self.validation_findings()).await;
        let mut found = found.ok().and_then(Result::ok).unwrap_or_default();
        found.retain(|finding| finding.kind == FindingKind::DividedGroup);
        found
    }

    /// The brokers reject a lease, a permission or a second promote before they ask the source.
    async fn validate_begin(&self) -> Result<(), AdminError> {
        match tokio::time::timeout(BEGIN_WAIT, self.validation_findings()).await {
            Ok(Err(error)) if !error.is_retriable() => Err(error),
            _ => Ok(()),
        }
    }

    /// A run starts a refresh before it compares the configs, so a dry run waits for the periodic
    /// one.
    async fn validate_findings(&self) -> Result<(), AdminError> {
        let options = &self.plan.options;
        let mut found = self.validation_findings().await?;
        let limit = REFRESH_WAIT.min(options.deadline / 2);
        if depends_on_refresh(&found, options.force) {
            self.admin.events.warn(format!(
                "A config difference would stop the promote. Waiting up to {limit:?} for a refresh \
                 of the topic configs, which can remove it"
            ));
        }
        let began = Instant::now();
        while depends_on_refresh(&found, options.force) && began.elapsed() < limit {
            tokio::time::sleep(REFRESH_POLL).await;
            found = self.validation_findings().await?;
        }
        self.reject_blockers(&found)
    }

    /// As in a run, an error that is retriable does not end the check at once.
    async fn validation_findings(&self) -> Result<Findings, AdminError> {
        let request = self.request(PromoteAction::Validate);
        let response = retry_for(VALIDATION_RETRY, || async {
            let response = self
                .admin
                .call_coordinator(&request, |response| response.coordinator_id);
            match response.await {
                Err(error) if error.is_retriable() => Err(error),
                response => Ok(response),
            }
        });
        let limit = CHECK_LIMIT.min(self.plan.options.deadline / 2);
        let late = |_| AdminError::Retriable(format!("the check took longer than {limit:?}"));
        let response = tokio::time::timeout(limit, response).await.map_err(late)?;
        Ok(findings::selected(
            response??.findings,
            &self.plan.requested,
        ))
    }

    /// Fails for a selected topic that cannot be mirrored, which no sync changes. The preview also
    /// lists topics that only await their discovery, so the readiness check must fail too.
    fn check_unjoined(&self, preview: &Loss) -> Result<(), AdminError> {
        let mut failing = self.plan.failing.iter();
        if !failing.any(|it| it.id == Item::Topics.id() && it.status == CheckStatus::Fail) {
            return Ok(());
        }
        let mut found = findings::selected(preview.findings.clone(), &self.plan.requested);
        found.retain(|it| it.kind == FindingKind::Join);
        self.reject_blockers(&found)
    }

    fn reject_blockers(&self, found: &Findings) -> Result<(), AdminError> {
        match judge(found, self.plan.options.force) {
            Verdict::Proceed | Verdict::Wait(_) => Ok(()),
            Verdict::Reject(blockers) => Err(self.rejection(blockers)),
        }
    }

    /// Repeats a required readiness check that had a temporary problem when the plan was made.
    pub(super) async fn await_readiness(&self) -> Result<(), AdminError> {
        let (mirror, options) = (&self.plan.mirror, &self.plan.options);
        if self.plan.gate.awaited().is_none() {
            return Ok(());
        }
        loop {
            let checked = self.admin.check_before_promote(mirror, options).await;
            let gate = Gate::new(&checked, true, options.force);
            let Some(reason) = gate.awaited() else {
                return gate.check(mirror);
            };
            self.progress.detail(reason.clone());
            *self.waits_for.lock() = reason;
            tokio::time::sleep(CHECK_PAUSE).await;
        }
    }

    /// Repeats `check` until the promote may proceed, and reports its warnings.
    pub(super) async fn require<F: Future<Output = Result<Findings, AdminError>>>(
        &self,
        check: impl Fn() -> F,
    ) -> Result<(), AdminError> {
        let step = || async {
            let found = check().await?;
            match judge(&found, self.plan.options.force) {
                Verdict::Proceed => Ok(found),
                Verdict::Wait(finding) => Err(AdminError::Retriable(finding.text.clone())),
                Verdict::Reject(blockers) => Err(self.rejection(blockers)),
            }
        };
        self.warn(self.unless_forced(step).await?);
        Ok(())
    }

    /// Retries `step`. With `--force`, a step that keeps failing is skipped with a warning.
    pub(super) async fn unless_forced<T: Default, F: Future<Output = Result<T, AdminError>>>(
        &self,
        step: impl Fn() -> F,
    ) -> Result<T, AdminError> {
        let (began, force) = (Instant::now(), self.plan.options.force);
        self.until(|| async {
            match step().await {
                Err(error) if error.is_retriable() && force && began.elapsed() >= FORCED_RETRY => {
                    self.warn([Finding::warning(FindingKind::Other, error.to_string())].into());
                    Ok(T::default())
                }
                result => result,
            }
        })
        .await
    }

    pub(super) fn warn_unless_shown(&self, line: String) {
        if !self.plan.shown_warnings.contains(&line) {
            self.admin.events.warn(line);
        }
    }

    pub(super) fn warn(&self, found: Findings) {
        let mut reported = self.reported.lock();
        for line in self.lines(found.difference(&reported)) {
            self.warn_unless_shown(line);
        }
        reported.extend(found);
    }

    /// Has the mirror's coordinator run the check or the final sync.
    pub(super) async fn findings(&self, step: PromoteAction) -> Result<Findings, AdminError> {
        let request = self.request(step);
        let response = self
            .admin
            .call_coordinator(&request, |response| response.coordinator_id);
        Ok(findings::selected(
            response.await?.findings,
            &self.plan.requested,
        ))
    }

    pub(super) async fn tail_findings(&self) -> Result<Findings, AdminError> {
        let topics = Vec::from_iter(self.plan.topics.iter().cloned());
        let verified = verify::tails(self.admin, &self.plan.mirror, &topics).await;
        match verified.and_then(|it| it.outcome()) {
            Ok(()) => Ok(Findings::new()),
            Err(AdminError::Differs(text)) => {
                Ok([Finding::blocker(FindingKind::Verify, text)].into())
            }
            Err(error) => Err(error.into_retriable()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repair_is_awaited_other_blockers_reject_and_force_overrides_both() {
        let [repair, group] =
            [FindingKind::Repair, FindingKind::Group].map(|it| Finding::blocker(it, ""));
        let mut found = Findings::from([Finding::warning(FindingKind::Access, "")]);
        assert_eq!(judge(&found, false), Verdict::Proceed);
        found.insert(repair.clone());
        assert_eq!(judge(&found, false), Verdict::Wait(&repair));
        found.insert(group.clone());
        assert_eq!(judge(&found, false), Verdict::Reject(vec![&repair, &group]));
        assert_eq!(judge(&found, true), Verdict::Proceed);
    }

    #[test]
    fn a_dry_run_waits_for_a_refresh_only_if_that_can_end_the_rejection() {
        use FindingKind::{Configs, Group, Repair};
        for (blockers, waits) in [
            (vec![], false),
            (vec![Repair], false),
            (vec![Configs], true),
            (vec![Configs, Repair], true),
            (vec![Configs, Group], false),
        ] {
            let mut found = Findings::from([Finding::warning(Configs, "harmless")]);
            found.extend(blockers.iter().map(|kind| Finding::blocker(*kind, "")));
            assert_eq!(depends_on_refresh(&found, false), waits, "{blockers:?}");
            assert!(!depends_on_refresh(&found, true), "{blockers:?}");
        }
    }
}
