//! Asks a source which clusters it mirrors topics from, to detect loops.

use std::time::Duration;

use tarn_wire::Request;
use tarn_wire::messages::TraceMirrorTopicsRequest;
use tarn_wire::messages::trace_mirror_topics_response::MirrorPath;

use super::{SourceClient, source_error};
use crate::seam::{SourceError, TRACE_MS_MAX};

/// Asks a source, on a connection of its own: the answer may wait for a third cluster, and the
/// requests of one connection are answered in order.
pub(super) async fn ask_source(
    client: &SourceClient,
    request: TraceMirrorTopicsRequest,
) -> Result<Vec<MirrorPath>, SourceError> {
    let cluster = client.cluster()?;
    let any = cluster.any().await.map_err(|e| source_error(&e))?;
    if !any.versions().has_tarn_api(TraceMirrorTopicsRequest::KEY) {
        return Ok(Vec::new());
    }
    let mut options = cluster.options().clone();
    options.bootstrap = vec![any.peer().address.clone()];
    options.connection.request_timeout = Duration::from_millis(TRACE_MS_MAX as u64);
    let answer = tarn_client::Cluster::new(options).call_any(&request).await;
    Ok(answer.map_err(|e| source_error(&e))?.paths)
}
