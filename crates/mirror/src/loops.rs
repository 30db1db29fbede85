//! Loops of mirrors of any length (docs/recovery.md §9).
//!
//! A cluster asks its source where it has a topic from, the source asks its own, and so on. Nothing
//! is remembered: right after a failover a remembered path would refuse the way back. A cluster
//! that does not answer ends the path, which proves no loop. Not here: the direct check that
//! sources of the prototype answer (`lookup`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tarn_client::text_cut;
use tarn_metadata::DesiredState;
use tarn_security::acl::{Operation, Resource};
use tarn_wire::messages::trace_mirror_topics_response::MirrorPath;
use tarn_wire::messages::{TraceMirrorTopicsRequest, TraceMirrorTopicsResponse};
use tarn_wire::{Request, Str};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use crate::config::MirrorConfig;
use crate::error::MirrorError;
use crate::refresh::ask;
use crate::revision::Caller;
use crate::seam::{Source, SourceError};
use crate::service::MirrorService;
use crate::service::own::OwnRequest;
use crate::source::SourceClient;

/// Most clusters on the path of a topic.
const PATH_CLUSTERS_MAX: usize = 64;
/// How long the path of a topic is waited for.
const TRACE_MS_MAX: i32 = 4_000;
/// Most topics in one question about paths.
const TRACED_TOPICS_MAX: usize = 10_000;
/// Most questions about paths that a broker passes on at a time; each takes a connection.
const RELAYS_MAX: usize = 16;

static RELAYS: Semaphore = Semaphore::const_new(RELAYS_MAX);

/// Those of `topics` that the source has from this cluster, each with the text that says how.
pub(crate) async fn find(
    source: &Arc<dyn Source>,
    own_id: &Str,
    source_id: Option<Str>,
    topics: &[Str],
) -> BTreeMap<Str, String> {
    let source_id = source_id.unwrap_or_else(|| "the source".into());
    let mut found = BTreeMap::new();
    for topics in topics.chunks(TRACED_TOPICS_MAX) {
        let request = TraceMirrorTopicsRequest {
            topic_names: topics.to_vec(),
            visited_cluster_ids: vec![own_id.clone()],
            timeout_ms: TRACE_MS_MAX,
            ..Default::default()
        };
        let told = ask::within(TRACE_MS_MAX as u64, source.trace(request)).await;
        for path in through(&source_id, topics, told.unwrap_or_default()) {
            let Some(at) = path.cluster_ids.iter().position(|id| id == own_id) else {
                continue;
            };
            let flow: Vec<&str> = path.cluster_ids[..=at]
                .iter()
                .rev()
                .map(Str::as_str)
                .collect();
            let flow = flow.join(" -> ");
            for topic in path.topic_names {
                let text = format!(
                    "Detected mirror loop: no cluster would take writes to topic '{topic}'; \
                     remove it from the mirror of the one that shall, then add it here again. The \
                     clusters: {} -> {own_id}",
                    text_cut(&flow)
                );
                found.insert(topic, text);
            }
        }
    }
    found
}

/// Pure: one path for each of the `asked` topics, which is the source and then what it `told`.
fn through(source_id: &Str, asked: &[Str], told: Vec<MirrorPath>) -> Vec<MirrorPath> {
    let mut left: BTreeSet<Str> = asked.iter().cloned().collect();
    let path = |beyond: &[Str], topic_names: Vec<Str>| {
        let ids = std::iter::once(source_id)
            .chain(beyond)
            .take(PATH_CLUSTERS_MAX);
        (!topic_names.is_empty()).then(|| MirrorPath {
            cluster_ids: ids.map(|id| text_cut(id).into()).collect(),
            topic_names,
            ..Default::default()
        })
    };
    let mut paths = Vec::new();
    for told in told {
        let topics = told.topic_names.iter().filter_map(|it| left.take(it));
        paths.extend(path(&told.cluster_ids, topics.collect()));
    }
    paths.extend(path(&[], left.into_iter().collect()));
    paths
}

impl OwnRequest for TraceMirrorTopicsRequest {
    async fn serve(
        self,
        service: &MirrorService,
        caller: &Caller,
    ) -> Result<TraceMirrorTopicsResponse, MirrorError> {
        let (tools, mut visited) = (&service.tools, self.visited_cluster_ids);
        if self.topic_names.len() > TRACED_TOPICS_MAX || visited.len() > PATH_CLUSTERS_MAX {
            return Err(MirrorError::InvalidRequest(format!(
                "name at most {TRACED_TOPICS_MAX} topics and {PATH_CLUSTERS_MAX} clusters"
            )));
        }
        visited.push(tools.settings.cluster_id.clone());
        let image = tools.metadata.image();
        let mut by_mirror: BTreeMap<Str, Vec<Str>> = BTreeMap::new();
        for topic in self.topic_names {
            let member = image.membership(&topic);
            if let Some(member) = member.filter(|it| it.desired != DesiredState::Stopped) {
                by_mirror
                    .entry(member.mirror.clone())
                    .or_default()
                    .push(topic);
            }
        }
        by_mirror.retain(|name, _| {
            caller
                .rights
                .may(Operation::Describe, Resource::mirror(name))
        });
        // Each cluster gives up before the one that asked it does.
        let timeout_ms = self.timeout_ms.clamp(0, TRACE_MS_MAX) * 15 / 16;
        let mut asking = JoinSet::new();
        for (mirror, topics) in by_mirror {
            let config = MirrorConfig::of(&image, &mirror, &tools.settings);
            let Some(source_id) = config.source_cluster_id() else {
                continue;
            };
            let source = service.refresher.source(&mirror);
            // A source that the last refresh could not ask is not waited for.
            let is_away = service.refresher.status(&mirror).error.is_some();
            let source = source.filter(|_| !is_away && !visited.contains(&source_id));
            let request = TraceMirrorTopicsRequest {
                topic_names: topics.clone(),
                visited_cluster_ids: visited.clone(),
                timeout_ms,
                ..Default::default()
            };
            asking.spawn(async move {
                let told = ask::within(timeout_ms as u64, async {
                    let Some(source) = source else {
                        return Ok(Vec::new());
                    };
                    let _permit = RELAYS.acquire().await;
                    source.trace(request).await
                });
                through(&source_id, &topics, told.await.unwrap_or_default())
            });
        }
        Ok(TraceMirrorTopicsResponse {
            paths: asking.join_all().await.concat(),
            ..Default::default()
        })
    }
}

/// Asks a source, on a connection of its own: the answer may wait for a third cluster, and the
/// requests of one connection are answered in order.
pub(crate) async fn ask_source(
    client: &SourceClient,
    request: TraceMirrorTopicsRequest,
) -> Result<Vec<MirrorPath>, SourceError> {
    let cluster = client.cluster()?;
    let any = cluster
        .any()
        .await
        .map_err(|e| crate::source::source_error(&e))?;
    if !any.versions().has_tarn_api(TraceMirrorTopicsRequest::KEY) {
        return Ok(Vec::new());
    }
    let mut options = cluster.options().clone();
    options.bootstrap = vec![any.peer().address.clone()];
    options.connection.request_timeout = Duration::from_millis(TRACE_MS_MAX as u64);
    let answer = tarn_client::Cluster::new(options).call_any(&request).await;
    Ok(answer.map_err(|e| crate::source::source_error(&e))?.paths)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_cannot_add_topics_or_make_a_path_endless() {
        let names = |list: &[&str]| list.iter().map(|it| Str::from(*it)).collect::<Vec<_>>();
        let told = MirrorPath {
            cluster_ids: names(&["a"; 2 * PATH_CLUSTERS_MAX]),
            topic_names: names(&["far", "far", "not-asked"]),
            ..Default::default()
        };
        let paths = through(
            &"b".into(),
            &names(&["far", "near"]),
            vec![told.clone(), told],
        );
        let shapes = paths
            .into_iter()
            .map(|it| (it.cluster_ids.len(), it.topic_names));
        let expected = [(PATH_CLUSTERS_MAX, names(&["far"])), (1, names(&["near"]))];
        assert_eq!(shapes.collect::<Vec<_>>(), expected);
    }
}
