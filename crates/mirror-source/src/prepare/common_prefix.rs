//! The common prefix of two logs by their content, where the record says less or nothing: the
//! mirror has another name or was deleted, or the topic came through a third cluster.
//!
//! Logs part where one of them begins a leader epoch, so the ends of our epochs are tried from the
//! last one down. Not here: what follows from it ([`super::decide::by_content`]).

use super::decide::{CommonPrefix, LocalLog};
use super::{Preparation, Stop};
use crate::chain::ChainMatch;
use crate::source::{Finding, LeaderOf};

/// Most leader epochs that both logs have with different records before the search gives up.
const COLLIDING_EPOCHS_MAX: usize = 64;

impl Preparation<'_> {
    /// The end of the common prefix, if it is proven to lie `above` an offset.
    pub(super) async fn common_prefix(
        &self,
        leader: &LeaderOf<'_>,
        local: &LocalLog,
        above: i64,
    ) -> Result<Option<CommonPrefix>, Stop> {
        let mut bound = local.chain.end();
        for _ in 0..COLLIDING_EPOCHS_MAX {
            let end = match leader.compare(local.chain.cut_at(bound)).await? {
                ChainMatch::UpTo(end) if end > above => end,
                _ => break,
            };
            match leader.compare_last_batch(&self.local, end).await? {
                Finding::Same => {
                    return Ok(Some(CommonPrefix {
                        end,
                        only_markers_behind: self.only_markers_from(end).await?,
                    }));
                }
                Finding::NotYet(text) => return Err(Stop::Retry(text)),
                // Another batch, or none any more: this epoch proves nothing.
                _ => bound = local.chain.cut_at(end).last_epoch_start(),
            }
        }
        Ok(None)
    }
}
