//! What the tool needs before a drill: the group offsets to copy, and what a prefix cannot isolate.

use std::collections::BTreeMap;

use tarn_metadata::Image;
use tarn_mirror_consistency::offsets::plan::own_metadata;
use tarn_mirror_control::commands::drill::DrillTarget;
use tarn_mirror_control::error::{MirrorError, unavailable};
use tarn_mirror_model::words;
use tarn_security::acl::Operation::{Describe, Read};
use tarn_security::acl::{Resource, Rights};
use tarn_wire::Str;
use tarn_wire::messages::drill_mirror_topics_response::{DrillGroup, DrillOffset};
use tarn_wire::messages::{DrillMirrorTopicsRequest, DrillMirrorTopicsResponse};

use super::Drills;

/// Maximum number of topics that a warning names.
const NAMED_MAX: usize = 10;

pub(super) async fn run(
    drills: &Drills,
    rights: &Rights,
    request: &DrillMirrorTopicsRequest,
) -> Result<DrillMirrorTopicsResponse, MirrorError> {
    let (image, mut names) = (drills.broker.image(), BTreeMap::new());
    for topic in request.partitions.iter().map(|it| &it.topic_name) {
        names.insert(DrillTarget::new(&image, request, topic)?.original.id, topic);
    }
    let ids: Vec<_> = names.keys().copied().collect();
    let stored = drills.groups.stored(&ids).await.map_err(unavailable)?;
    let (mut response, mut hidden) = (DrillMirrorTopicsResponse::default(), 0);
    for group in stored {
        let copy = format!("{}{}", request.prefix, group.group_id);
        if !rights.may(Read, Resource::group(&copy))
            && !rights.may(Describe, Resource::group(&group.group_id))
        {
            hidden += 1;
            continue;
        }
        let offsets = group.offsets.into_iter().filter_map(|it| {
            Some(DrillOffset {
                topic_name: Str::clone(names.get(&it.topic_id)?),
                partition_index: it.partition,
                offset: it.offset,
                leader_epoch: it.leader_epoch,
                metadata: own_metadata(&it),
                ..Default::default()
            })
        });
        response.groups.push(DrillGroup {
            group_id: group.group_id,
            offsets: offsets.collect(),
            is_share: group.is_share,
            ..Default::default()
        });
    }
    if hidden > 0 {
        let hidden = words::subject(hidden, "group", ["is", "are"]);
        let text = format!("{hidden} omitted: you lack READ on their drill groups");
        response.warnings.push(text.into());
    }
    let stateful = names
        .into_values()
        .map(Str::as_str)
        .filter(|it| may_hold_names(&image, it));
    let stateful = Vec::from_iter(stateful.take(NAMED_MAX)).join(", ");
    if !stateful.is_empty() {
        let text = format!(
            "Topic and group names inside records are not prefixed (check {stateful}). A Kafka \
             Connect worker that starts from drill copies of its internal topics runs the real \
             connectors: they join the real groups and write to the real sinks"
        );
        response.warnings.push(text.into());
    }
    Ok(response)
}

/// Connect's internal topics can have any name, but they are compacted.
fn may_hold_names(image: &Image, topic: &str) -> bool {
    let policy = image
        .topic_configs(topic)
        .and_then(|it| it.get("cleanup.policy"));
    topic.contains("connect") || policy.is_some_and(|it| it.contains("compact"))
}
