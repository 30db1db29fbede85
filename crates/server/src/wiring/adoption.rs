//! The transaction coordinator as mirroring sees it; the two crates do not know each other.

use std::sync::Arc;

use tarn_mirror::LocalTransactions;
use tarn_transaction::TransactionCoordinator;
use tarn_types::BoxFuture;
use tarn_wire::messages::AdoptTransactionsRequest;
use tarn_wire::{ErrorCode, Str};

pub(super) struct Adoption(pub(super) Arc<TransactionCoordinator>);

impl LocalTransactions for Adoption {
    fn ensure_topic(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async { self.0.ensure_topic().await.map_err(|e| e.to_string()) })
    }

    fn adopt(
        &self,
        request: AdoptTransactionsRequest,
    ) -> BoxFuture<'_, Result<Vec<Str>, ErrorCode>> {
        Box::pin(self.0.adopt(request))
    }
}
