//! The share partitions that this broker leads.

use std::sync::Arc;

use tarn_records::StreamPace;
use tarn_replica::{Isolation, Partition, ReplicaManager};
use tarn_share::{ShareManager, ShareParts, TimestampSearch};
use tarn_share_state::StateClient;
use tarn_types::LeaderEpoch;
use tarn_wire::ErrorCode;
use tokio_util::sync::CancellationToken;

use crate::config::Config;
use crate::decompression::Decompression;

pub(crate) fn shares(
    config: &Config,
    replicas: &Arc<ReplicaManager>,
    client: StateClient,
    decompression: Decompression,
    stop: CancellationToken,
) -> Arc<ShareManager> {
    let search: TimestampSearch = Box::new(move |partition: Arc<Partition>, timestamp| {
        let decompression = decompression.clone();
        let search = move |pace: &mut dyn StreamPace| {
            let isolation = Isolation::ReadUncommitted;
            partition.list_offset(timestamp, isolation, LeaderEpoch::NONE, pace)
        };
        Box::pin(async move {
            match decompression.run(search).await {
                Ok(found) => found.map(|it| it.offset).map_err(|error| error.code()),
                Err(_) => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
            }
        })
    });
    ShareManager::start(ShareParts {
        defaults: config.group_defaults.clone(),
        replicas: replicas.clone(),
        client,
        search,
        stop,
    })
}
