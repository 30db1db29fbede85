//! The step of a refresh that fails the members of a loop which no add could see: two adds at once,
//! or a cluster that was away. Not here: how a loop is found ([`crate::loops`]).

use std::collections::BTreeSet;
use std::sync::Arc;

use tarn_wire::Str;

use super::Refresher;
use crate::config::MirrorConfig;
use crate::loops;
use crate::seam::{FailureKind, Source};

impl Refresher {
    /// `suspects` are the topics that the last refresh found in a loop. Only a second time counts:
    /// a broker on the path may not have heard of a failover yet.
    pub(super) async fn fail_loops(
        &self,
        source: &Arc<dyn Source>,
        config: &MirrorConfig,
        members: &[Str],
        suspects: &mut BTreeSet<Str>,
    ) {
        let before = self.tools.metadata.image();
        let own_id = &self.tools.settings.cluster_id;
        let found = loops::find(source, own_id, config.source_cluster_id(), members).await;
        let image = self.tools.metadata.image();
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
