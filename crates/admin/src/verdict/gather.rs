//! Collects the facts of a verdict. A healthy mirror needs no request besides its description.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tarn_mirror_model::notice::Cause;
use tarn_wire::Str;
use tarn_wire::messages::DescribeMirrorGroupsRequest;
use tokio::time::{Instant, sleep, timeout};

use super::diagnosis::Diagnosis;
use super::facts::{Facts, FailingItem, FailoverCost, GroupsAhead, LateCommit, TopicSet};
use super::report::MirrorVerdict;
use crate::brokers::Brokers;
use crate::client::Admin;
use crate::consistent::some_of;
use crate::describe::Description;
use crate::error::AdminError;
use crate::failback_state::checkpoint_group;
use crate::groups::GroupOffsets;
use crate::policy::FailoverOverrides;
use crate::retry::POLL;
use crate::topics::Topics;

/// How long a verdict waits for one fact.
const FACT_WAIT_MAX: Duration = Duration::from_secs(2);
/// The first read of checkpoints can create the offsets topic, and the advice depends on the read.
const CHECKPOINTS_WAIT_MAX: Duration = Duration::from_secs(5);
/// The same for the cost of a failover, which the lag can replace.
const COST_WAIT_MAX: Duration = Duration::from_millis(500);
/// How long the source gets to respond at a new address.
const ADDRESS_WAIT_MAX: Duration = Duration::from_secs(3);

fn names(topics: TopicSet<'_>) -> Vec<String> {
    topics.into_iter().map(String::from).collect()
}

impl Admin {
    /// The current verdict on a mirror.
    pub async fn verdict(&self, mirror: &str) -> Result<MirrorVerdict, AdminError> {
        let description = self.describe(Some(mirror)).await?;
        Ok(self.verdict_of(mirror, &description, None).await)
    }

    /// The verdict for a `description` of all topics. Without the result of a `check` that has just
    /// run, the coordinator's last one counts.
    pub(crate) async fn verdict_of(
        &self,
        mirror: &str,
        description: &Description,
        check: Option<&[FailingItem]>,
    ) -> MirrorVerdict {
        let covered = description.without_excluded(mirror);
        let mut facts = self.facts(mirror, &covered);
        facts.check = check;

        Box::pin(self.complete(facts)).await
    }

    /// The verdict with which the preview of a failover leads. Its loss is that failover's.
    pub(crate) async fn preview_verdict(
        &self,
        mirror: &str,
        description: &Description,
        cost: FailoverCost,
    ) -> MirrorVerdict {
        let description = description.without_excluded(mirror);
        let mut facts = self.facts(mirror, &description);
        facts.cost = Some(cost).filter(|cost| !cost.topics.is_empty());
        Box::pin(self.complete(facts)).await
    }

    /// Sends no request, so that a failover is not delayed. Its advice is incomplete.
    pub(crate) fn quick_verdict(&self, mirror: &str, description: &Description) -> MirrorVerdict {
        MirrorVerdict::of(&self.facts(mirror, &description.without_excluded(mirror)))
    }

    fn facts<'a>(&self, mirror: &'a str, description: &'a Description) -> Facts<'a> {
        let mut facts = Facts::new(mirror, &description.rows, &description.notices);
        facts.memory = description.memory_of(mirror);
        facts.has_quorum = self.cluster.stale_broker().is_none();
        facts.own_address = self.client_address();
        facts.clients.address = self.client_address();
        facts
    }

    async fn complete(&self, mut facts: Facts<'_>) -> MirrorVerdict {
        let mirror = facts.mirror;
        let failed_over = names(facts.failed_over_topics());
        if !failed_over.is_empty() {
            (facts.clients, facts.recorded_loss, facts.is_source_secured) = tokio::join!(
                self.client_access(mirror, false),
                self.loss_with_usage(mirror, &failed_over, FACT_WAIT_MAX),
                self.is_source_secured(mirror),
            );
        } else if facts.undo().is_some()
            || facts.has_notice(Cause::NewTopic)
            || !facts.returning_new_topics().is_empty()
            || facts.leads_with_unfinished_undo()
            || facts.memory.former_bootstrap.is_some()
        {
            facts.is_source_secured = self.is_source_secured(mirror).await;
        }
        let grown = names(facts.topics_grown_since_failover());
        if !grown.is_empty() {
            self.count_added_partitions(mirror, &grown, &mut facts.recorded_loss)
                .await;
        }
        if facts.is_mirrored_back() {
            // The preview of an add is rejected while the source mirrors the topics from here.
            let preview = timeout(FACT_WAIT_MAX, self.preview_truncation(mirror, &failed_over));
            facts.has_source_taken_over =
                matches!(preview.await, Ok(Ok(preview)) if preview.outcome().is_ok());
        }
        self.read_checkpoints(&mut facts).await;
        if !facts.topics_ahead_on_kafka().is_empty() {
            facts.groups_ahead = self.groups_ahead(mirror).await;
        }
        let late = names(facts.topics_with_notice(Cause::LateCommit));
        if !late.is_empty() {
            facts.late_commit = self.late_commit(mirror, &late).await;
        }

        if Diagnosis::of(&facts).advises_failover() {
            self.plan_advised_failover(&mut facts).await;
        }
        MirrorVerdict::of(&facts)
    }

    /// If the read fails, the progress of the copy stays unknown.
    async fn read_checkpoints(&self, facts: &mut Facts<'_>) {
        let topics = facts.topics_with_possible_checkpoints();
        if topics.is_empty() {
            return;
        }
        let topics = Vec::from_iter(topics.into_iter().map(Str::from));
        let tarn = Brokers::new("Tarn", self.cluster.clone(), topics, CHECKPOINTS_WAIT_MAX);
        let group = checkpoint_group(facts.mirror);
        let read = async {
            // This fails for a topic that the caller may not describe. OffsetFetch would omit it.
            tarn.topics().await?;
            tarn.committed(&group).await
        };
        if let Ok(Ok(checkpoints)) = timeout(CHECKPOINTS_WAIT_MAX, read).await {
            facts.add_checkpoints(&checkpoints);
        }
    }

    /// `None` if no such group was found, but some groups could not be read.
    async fn groups_ahead(&self, mirror: &str) -> Option<GroupsAhead> {
        let request = DescribeMirrorGroupsRequest {
            mirror_name: mirror.into(),
            ..Default::default()
        };
        let tarn = Brokers::new("Tarn", self.cluster.clone(), vec![], FACT_WAIT_MAX);
        let (listed, response) = tokio::join!(
            timeout(FACT_WAIT_MAX, tarn.groups()),
            timeout(FACT_WAIT_MAX, self.call_own(&request)),
        );
        let response = response.ok()?.ok()?;
        let listed = listed.ok().and_then(Result::ok);
        let running = listed.iter().flatten().filter(|group| group.has_members);
        let running = BTreeSet::from_iter(running.map(|group| group.id.as_str()));
        let mut ahead = GroupsAhead::new();
        for described in response.groups {
            let group = GroupOffsets::from(described);
            let is_running = running.contains(group.group.as_str());
            for row in group.offsets {
                // A group that the source does not have reads only the standby.
                if row.source_offset.is_some() && (is_running || row.offset > row.source_offset) {
                    let groups = ahead.entry(row.topic).or_default();
                    groups.insert(group.group.clone());
                }
            }
        }
        let is_complete = response.problems.is_empty() && listed.is_some();
        (is_complete || !ahead.is_empty()).then_some(ahead)
    }

    async fn late_commit(&self, mirror: &str, topics: &[String]) -> Option<LateCommit> {
        let read = timeout(FACT_WAIT_MAX, self.groups(Some(mirror), &Topics::All));
        let groups = read.await.ok()?.ok()?.pop()?.groups;
        groups.into_iter().find_map(|group| {
            let row = group.offsets.into_iter().find(|row| {
                let is_compared = row.source_offset.is_some() && !row.last_known;
                is_compared && row.offset > row.source_offset && topics.contains(&row.topic)
            })?;
            Some(LateCommit {
                group: group.group,
                topic: row.topic,
                partition: row.partition,
            })
        })
    }

    /// The groups that have read topics on this cluster which a failback of the sorted `selected`
    /// topics leaves out, such as `billing (orders)`. `None` if that is unknown.
    pub async fn groups_left_out(&self, mirror: &str, selected: &[String]) -> Option<Vec<String>> {
        let description = self.describe(Some(mirror)).await.ok()?;
        let facts = self.facts(mirror, &description);
        let returned = facts.topics_with_notice(Cause::FailbackVerified);
        let mut left_out = names(&facts.topics() - &returned);
        left_out.retain(|topic| selected.binary_search(topic).is_err());
        if left_out.is_empty() {
            return Some(Vec::new());
        }
        let ahead = self.groups_ahead(mirror).await?;
        let mut topics_of = BTreeMap::<&str, Vec<String>>::new();
        for topic in left_out {
            for group in ahead.get(&topic).into_iter().flatten() {
                topics_of.entry(group).or_default().push(topic.clone());
            }
        }
        let label = |(group, topics): (_, Vec<_>)| format!("{group} ({})", some_of(&topics));
        Some(topics_of.into_iter().map(label).collect())
    }

    async fn is_source_secured(&self, mirror: &str) -> bool {
        let read = self.mirror_config_value(mirror, "security.protocol");
        let Ok(Ok(Some(protocol))) = timeout(FACT_WAIT_MAX, read).await else {
            return false;
        };
        !protocol.trim().eq_ignore_ascii_case("PLAINTEXT")
    }

    async fn is_consistent_by_default(&self, mirror: &str) -> Option<bool> {
        let change = self.failover_change(mirror, Topics::All, FailoverOverrides::default());
        Some(timeout(FACT_WAIT_MAX, change).await.ok()?.ok()?.consistent)
    }

    async fn plan_advised_failover(&self, facts: &mut Facts<'_>) {
        let mirror = facts.mirror;
        let topics = names(facts.active_topics());
        let (is_consistent_by_default, mut loss) = tokio::join!(
            self.is_consistent_by_default(mirror),
            self.recorded_loss(mirror, &topics, COST_WAIT_MAX),
        );
        facts.is_consistent_by_default = is_consistent_by_default;
        // It waits for the source, and would hold up the other responses on its connection.
        match self.read_point(mirror, &topics, FACT_WAIT_MAX).await {
            Ok(point) => facts.point = Some(point),
            Err(error) => facts.is_point_unread = error.is_retriable(),
        }
        let is_consistent = facts.advises_consistent();
        let mut truncated = None;
        if is_consistent && let Some(point) = &facts.point {
            loss.truncate_to(point);
            truncated = Some(point.truncated_offsets).filter(|offsets| *offsets > 0);
        }
        facts.cost.get_or_insert(FailoverCost {
            topics,
            is_consistent,
            lost_offsets: loss.lost().max(truncated),
        });
    }

    /// Warns if a change of `bootstrap.servers` has cut the mirror off from its source.
    pub async fn warn_of_wrong_address(&self, mirror: &str) {
        let deadline = Instant::now() + ADDRESS_WAIT_MAX;
        loop {
            sleep(POLL).await;
            let Ok(Ok(description)) = timeout(FACT_WAIT_MAX, self.describe(Some(mirror))).await
            else {
                return;
            };
            let Some(former) = description.memory_of(mirror).former_bootstrap else {
                return;
            };
            if Instant::now() >= deadline {
                return self.events.warn(format!(
                    "The source has not responded at the new bootstrap.servers, so nothing is \
                     copied. It responded at {former}"
                ));
            }
        }
    }
}
