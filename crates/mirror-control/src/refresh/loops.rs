//! Loops of mirrors of any length (docs/failback.md).
//!
//! A cluster asks its source where it has a topic from, the source asks its own, and so on. Nothing
//! is remembered: right after a failover a remembered path would refuse the way back. A cluster
//! that does not answer ends the path, which proves no loop. Not here: the direct check that
//! sources of the prototype answer (`lookup`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tarn_client::text_cut;
use tarn_metadata::DesiredState;
use tarn_mirror_model::config::MirrorConfig;
use tarn_mirror_model::partition::FailureKind;
use tarn_mirror_source::seam::{Source, TRACE_MS_MAX};
use tarn_security::acl::{Operation, Resource};
use tarn_wire::Str;
use tarn_wire::messages::trace_mirror_topics_response::MirrorPath;
use tarn_wire::messages::{TraceMirrorTopicsRequest, TraceMirrorTopicsResponse};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::Refresher;
use crate::error::MirrorError;
use crate::revision::Caller;

/// Most clusters on the path of a topic.
const PATH_CLUSTERS_MAX: usize = 64;
/// Most topics in one question about paths.
const TRACED_TOPICS_MAX: usize = 10_000;
/// Most questions about paths that a broker passes on at a time; each takes a connection.
const RELAYS_MAX: usize = 16;

static RELAYS: Semaphore = Semaphore::const_new(RELAYS_MAX);

/// Those of `topics` that the source has from this cluster, each with the text that says how.
pub(super) async fn find(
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
        let told = super::ask::within(TRACE_MS_MAX as u64, source.trace(request)).await;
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
                    "Detected mirror loop: no cluster would accept writes to topic '{topic}'; \
                     fail it over (--remove) on the cluster that should, then add it to this \
                     mirror again. The loop: {} -> {own_id}",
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

impl Refresher {
    /// Serves TraceMirrorTopics.
    pub async fn trace(
        &self,
        caller: &Caller,
        request: TraceMirrorTopicsRequest,
    ) -> Result<TraceMirrorTopicsResponse, MirrorError> {
        let mut visited = request.visited_cluster_ids;
        if request.topic_names.len() > TRACED_TOPICS_MAX || visited.len() > PATH_CLUSTERS_MAX {
            return Err(MirrorError::InvalidRequest(format!(
                "a request can contain at most {TRACED_TOPICS_MAX} topics and {PATH_CLUSTERS_MAX} \
                 clusters"
            )));
        }
        visited.push(self.broker.settings.cluster_id.clone());
        let image = self.broker.image();
        let mut by_mirror: BTreeMap<Str, Vec<Str>> = BTreeMap::new();
        for topic in request.topic_names {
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
        let timeout_ms = request.timeout_ms.clamp(0, TRACE_MS_MAX) * 15 / 16;
        let mut asking = JoinSet::new();
        for (mirror, topics) in by_mirror {
            let config = MirrorConfig::of(&image, &mirror, &self.broker.settings);
            let Some(source_id) = config.source_cluster_id() else {
                continue;
            };
            let source = self.source(&mirror);
            // A source that the last refresh could not ask is not waited for.
            let is_away = self.status(&mirror).error.is_some();
            let source = source.filter(|_| !is_away && !visited.contains(&source_id));
            let request = TraceMirrorTopicsRequest {
                topic_names: topics.clone(),
                visited_cluster_ids: visited.clone(),
                timeout_ms,
                ..Default::default()
            };
            asking.spawn(async move {
                let told = super::ask::within(timeout_ms as u64, async {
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

    /// `suspects` are the topics that the last refresh found in a loop. Only a second time counts:
    /// a broker on the path may not have heard of a failover yet.
    pub(super) async fn fail_loops(
        &self,
        source: &Arc<dyn Source>,
        config: &MirrorConfig,
        members: &[Str],
        suspects: &mut BTreeSet<Str>,
    ) {
        let before = self.broker.image();
        let own_id = &self.broker.settings.cluster_id;
        let found = find(source, own_id, config.source_cluster_id(), members).await;
        let image = self.broker.image();
        for (topic, text) in found.iter().filter(|(it, _)| suspects.contains(*it)) {
            let member = image.membership(topic);
            if let Some(member) = member.filter(|_| member == before.membership(topic)) {
                self.life
                    .fail_topic(member.topic_id, FailureKind::Permanent, text);
            }
        }
        *suspects = found.into_keys().collect();
    }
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
