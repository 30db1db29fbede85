//! Aborts the source's open transactions, so that a switchover need not wait for their timeouts.
//!
//! The broker renews the promotion, lists the open transactions, and aborts those that are not
//! protected. An abort is final. A kill leaves some transactions aborted and the others open, also
//! if the promotion never commits.

use tarn_client::text_cut;
use tarn_mirror_control::commands::promotion::PromoteTopics;
use tarn_mirror_control::durable::STORE_PROMOTION;
use tarn_mirror_control::error::{MirrorError, unavailable};
use tarn_mirror_control::refresh::ask::{PREFLIGHT_MS_MAX, within};
use tarn_mirror_control::revision::Caller;
use tarn_mirror_model::config::applications::flink_subtask;
use tarn_mirror_model::config::patterns::Patterns;
use tarn_mirror_model::findings::{Finding, FindingKind};
use tarn_mirror_model::task::join_all;
use tarn_mirror_model::words;
use tarn_mirror_source::seam::{Source, SourceError};
use tarn_security::acl::Operation::Write;
use tarn_security::acl::{Resource, Rights};
use tarn_wire::messages::PromoteMirrorTopicsResponse;

use super::{Promotions, unanswered};

const CONCURRENT_ABORTS_MAX: usize = 32;
const WARNINGS_MAX: usize = 100;

/// Why a transaction must stay open.
fn protection(id: &str, two_phase: &Patterns, rights: &Rights) -> Option<String> {
    // The caller borrows the mirror's permission at the source, and so needs it here.
    if !rights.may(Write, Resource::transactional_id(id)) {
        return Some("A transaction stays open: you need WRITE on its transactional id".into());
    }
    (two_phase.matches(id) || flink_subtask(id).is_some()).then(|| {
        format!(
            "The transaction of {} stays open, because a checkpoint may depend on it. Stop its \
             job with a savepoint",
            text_cut(id)
        )
    })
}

fn warn(response: &mut PromoteMirrorTopicsResponse, text: &str) {
    if response.findings.len() < WARNINGS_MAX {
        let warning = Finding::warning(FindingKind::Application, text);
        response.findings.push(warning.into());
    }
}

/// `response` has what was done, also after an error.
async fn abort_unprotected(
    source: &dyn Source,
    run: &PromoteTopics,
    two_phase: &Patterns,
    rights: &Rights,
    response: &mut PromoteMirrorTopicsResponse,
) -> Result<(), SourceError> {
    let open = source.open_transactions(run.topics.clone()).await?;
    for transactions in open.chunks(CONCURRENT_ABORTS_MAX) {
        let mut aborts = Vec::new();
        for transaction in transactions {
            let id = &transaction.id;
            match protection(id, two_phase, rights) {
                Some(reason) => warn(response, &reason),
                None => aborts
                    .push(async move { (id, source.abort_transaction(transaction.clone()).await) }),
            }
        }
        for (id, result) in join_all(aborts).await {
            match result {
                Ok(()) => response.aborted_ids.push(id.clone()),
                Err(error) => {
                    let id = text_cut(id);
                    warn(
                        response,
                        &format!("Cannot abort the transaction of {id}: {error}"),
                    );
                }
            }
        }
    }
    Ok(())
}

impl Promotions {
    pub(super) async fn abort_open(
        &self,
        caller: &Caller,
        run: &PromoteTopics,
    ) -> Result<PromoteMirrorTopicsResponse, MirrorError> {
        // Only the running promotion may abort, and only in topics that it could commit.
        self.promotion_step(STORE_PROMOTION, run, PromoteTopics::renew)
            .await?;
        let two_phase = self.broker.config(&run.mirror).two_phase_ids();
        let two_phase = Patterns::prepared(two_phase).await.map_err(unavailable)?;
        let source = self.running_source(&run.mirror).map_err(unanswered)?;
        let mut response = PromoteMirrorTopicsResponse::default();
        let abort = abort_unprotected(&*source, run, &two_phase, &caller.rights, &mut response);
        let result = within(PREFLIGHT_MS_MAX, abort).await;
        if !response.aborted_ids.is_empty() {
            let transactions = words::count(response.aborted_ids.len(), "transaction");
            let text = format!(
                "{transactions} aborted at the source by {}",
                caller.principal
            );
            self.note_promotion(&run.mirror, text);
        }
        match result {
            Ok(()) => {}
            Err(error @ (SourceError::Denied(_) | SourceError::Unsupported(_))) => {
                warn(
                    &mut response,
                    &format!("Cannot abort transactions: {error}"),
                );
            }
            Err(error) => return Err(unanswered(error)),
        }
        Ok(response)
    }
}
