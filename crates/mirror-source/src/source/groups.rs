//! The groups of a source and their committed offsets. Every broker lists the groups that it
//! coordinates and is asked for just those, so one that fails costs only its own groups.
//!
//! Nothing here says whether the source can be reached: a slow coordinator is no dead source.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tarn_client::{ClientError, Cluster, Handle, LeaderView, MetadataTopics, text_cut};
use tarn_metadata::GroupType;
use tarn_metadata::acl::{Acl, Operation};
use tarn_mirror_model::task::join_all;
use tarn_types::{NodeId, TopicIdPartition};
use tarn_wire::messages::list_groups_response::ListedGroup;
use tarn_wire::messages::offset_fetch_response::OffsetFetchResponseGroup;
use tarn_wire::messages::{DescribeAclsRequest, ListGroupsRequest};
use tarn_wire::{ApiKey, ErrorCode, Message, Str};
use tokio::time::{Instant, timeout, timeout_at};

use super::inventory::{WITH_OPERATIONS, operations_request};
use super::{MINORITY, SourceClient, is_denial, source_error};
use crate::seam::groups::{GroupOffset, GroupQuery, SourceGroup, SourceGroups};

/// Groups of one broker whose offsets are on their way at a time.
const GROUPS_IN_FLIGHT_MAX: usize = 250;
/// Groups in one OffsetFetch.
const GROUPS_PER_REQUEST_MAX: usize = 50;
/// Memory for the answers of one round.
const ANSWER_BYTES_MAX: usize = 128 << 20;
/// What a group or an offset takes of that beside its text.
const ENTRY_BYTES: usize = 128;
/// With less time, as in the final sync of a failover, a round relies on the last poll.
const POLL_TIME_MIN: Duration = Duration::from_secs(3);
/// Keeps the response to DescribeAcls empty.
const NO_PRINCIPAL: &str = "User:";

/// The answers so far.
struct Answers {
    found: SourceGroups,
    bytes_left: usize,
    has_listed_any: bool,
}

impl Answers {
    fn keep(&mut self, id: &Str, group: SourceGroup) {
        let offsets = match &group {
            SourceGroup::Offsets(all) => {
                all.values().map(|it| ENTRY_BYTES + it.metadata.len()).sum()
            }
            // While its coordinator moves, two brokers list a group and one of them refuses it.
            _ if self.found.groups.contains_key(id) => return,
            _ => 0,
        };
        match self
            .bytes_left
            .checked_sub(ENTRY_BYTES + id.len() + offsets)
        {
            Some(left) => {
                self.bytes_left = left;
                self.found.groups.insert(id.detach(), group);
            }
            None => self.problem(format!(
                "the source's groups take more than {} MiB, so some are omitted; narrow \
                 mirror.groups.include, or spread the topics over several mirrors",
                ANSWER_BYTES_MAX >> 20
            )),
        }
    }

    fn problem(&mut self, text: String) {
        self.found.problems.insert(text);
    }

    /// Whether every broker has responded, and none has listed a group.
    fn has_empty_list(&self) -> bool {
        !self.has_listed_any && self.found.problems.is_empty()
    }

    /// Notes the groups that are not asked for. Returns the share groups, and the others.
    fn listed(&mut self, groups: Vec<ListedGroup>, query: &GroupQuery) -> (Vec<Str>, Vec<Str>) {
        let (mut shared, mut others) = (Vec::new(), Vec::new());
        self.has_listed_any |= !groups.is_empty();
        for group in groups {
            let (kind, id) = (GroupType::of(&group), group.group_id);
            if !(query.selects)(&id) {
                self.keep(&id, SourceGroup::NotSelected);
                continue;
            }
            if kind != GroupType::Classic {
                // Without room for its type, there is none for its offsets either.
                self.bytes_left = self.bytes_left.saturating_sub(id.len() + 1);
                let entry = (self.bytes_left > 0).then(|| (id.detach(), kind));
                self.found.types.extend(entry);
            }
            match kind {
                GroupType::Share => shared.push(id),
                _ => others.push(id),
            }
        }
        (shared, others)
    }

    fn fetched(&mut self, group: OffsetFetchResponseGroup, api: &str, query: &GroupQuery) {
        let (mut offsets, mut error) = (BTreeMap::new(), ErrorCode(group.error_code));
        for topic in group.topics {
            let Some(&topic_id) = query.topics.get(&topic.name) else {
                continue;
            };
            for it in topic.partitions {
                if it.error_code != 0 {
                    error = ErrorCode(it.error_code);
                } else if it.committed_offset >= 0 {
                    let offset = GroupOffset {
                        offset: it.committed_offset,
                        leader_epoch: it.committed_leader_epoch.max(-1),
                        metadata: it.metadata.as_ref().map(Str::detach).unwrap_or_default(),
                    };
                    offsets.insert(TopicIdPartition::new(topic_id, it.partition_index), offset);
                }
            }
        }
        if !offsets.is_empty() {
            self.keep(&group.group_id, SourceGroup::Offsets(offsets));
        }
        let why = match error {
            // The second: it was deleted since it was listed.
            ErrorCode::NONE | ErrorCode::GROUP_ID_NOT_FOUND => return,
            code if is_denial(code) => return self.keep(&group.group_id, SourceGroup::Denied),
            code => {
                let why = format!("the source returned {} for {api}", code.name());
                self.problem(why.clone());
                why
            }
        };
        self.keep(&group.group_id, SourceGroup::Skipped(why));
    }
}

/// Asks all brokers side by side, until the deadline.
pub(super) async fn all(source: &SourceClient, query: GroupQuery) -> SourceGroups {
    let answers = Mutex::new(Answers {
        found: SourceGroups::default(),
        bytes_left: ANSWER_BYTES_MAX,
        has_listed_any: false,
    });
    match source.cluster() {
        Ok(cluster) => ask_brokers(cluster, source.leaders(), &query, &answers).await,
        Err(error) => answers.lock().problem(error.to_string()),
    }
    answers.into_inner().found
}

async fn ask_brokers(
    cluster: &Cluster,
    leaders: &LeaderView,
    query: &GroupQuery,
    answers: &Mutex<Answers>,
) {
    let note = |what: &str, outcome: Option<Result<(), ClientError>>| {
        let why = match outcome {
            Some(Ok(())) => return,
            Some(Err(error)) => source_error(&error).to_string(),
            None => "the request timed out".to_owned(),
        };
        let text = format!("{what}: {}", text_cut(&why));
        answers.lock().problem(text);
    };
    // One silent broker must leave time for those that are known already.
    let share = query.deadline.saturating_duration_since(Instant::now()) / 2;
    let topics = &MetadataTopics::None;
    let named = match share >= POLL_TIME_MIN {
        true => timeout(share, cluster.confirmed_metadata(topics)).await,
        false => timeout(share, cluster.metadata(topics)).await,
    };
    let named = named.ok().map(|answer| answer.map(drop));
    note("the source did not list its brokers", named);
    if leaders.is_unconfirmed() {
        return answers.lock().problem(MINORITY.to_owned());
    }
    let note = &note;
    let ask = |node: NodeId| async move {
        // A deposed coordinator still serves the offsets that it last had.
        if leaders.is_outdated(node) {
            let text = format!("source broker {node} is outdated, so its groups were not read");
            return answers.lock().problem(text);
        }
        let asked = timeout_at(query.deadline, ask_broker(cluster, node, query, answers)).await;
        let what = format!("source broker {node} did not list its groups");
        note(&what, asked.ok());
    };
    let asked: Vec<_> = cluster.view().brokers.into_keys().map(ask).collect();
    if join_all(asked).await.is_empty() {
        let text = "no source broker is known";
        answers.lock().problem(text.to_owned());
    }
    let probed = timeout_at(query.deadline, find_hidden(cluster, query, answers)).await;
    note(
        "the source did not respond for unlisted groups",
        probed.ok(),
    );
    if share >= POLL_TIME_MIN && answers.lock().has_empty_list() {
        let asked = timeout_at(query.deadline, lacks_describe(cluster)).await;
        let asked = asked.map(|lacks| lacks.map(|it| answers.lock().found.are_hidden = it));
        note(
            "the source did not report the mirror's permissions",
            asked.ok(),
        );
    }
}

/// Whether the source denies DESCRIBE on the cluster. ListGroups then silently omits each group
/// that the mirror may not describe.
async fn lacks_describe(cluster: &Cluster) -> Result<bool, ClientError> {
    let operations = match cluster
        .ask_any(&operations_request(), WITH_OPERATIONS)
        .await
    {
        Err(ClientError::Unsupported { .. }) => 0,
        response => response?.cluster_authorized_operations.max(0),
    };
    if operations & (1 << Operation::Describe.code()) != 0 {
        return Ok(false);
    }
    // Not every source reports the operations, so only a denial counts.
    let request = DescribeAclsRequest {
        principal_filter: Some(Str::from_static(NO_PRINCIPAL)),
        ..Acl::describe_all()
    };
    match cluster
        .ask_any(&request, DescribeAclsRequest::VERSIONS)
        .await
    {
        Err(ClientError::Unsupported { .. }) => Ok(false),
        response => Ok(is_denial(ErrorCode(response?.error_code))),
    }
}

/// Any broker can be asked, because it checks permissions before it checks the coordinator.
async fn find_hidden(
    cluster: &Cluster,
    query: &GroupQuery,
    answers: &Mutex<Answers>,
) -> Result<(), ClientError> {
    let mut unlisted = query.expected.clone();
    unlisted.retain(|id| !answers.lock().found.groups.contains_key(id));
    for ids in unlisted.chunks(GROUPS_IN_FLIGHT_MAX) {
        let handle = cluster.any().await?;
        let asked: Vec<_> = ids.iter().map(|id| fetch_one(&handle, id)).collect();
        for response in join_all(asked).await {
            for group in response?
                .iter()
                .filter(|it| is_denial(ErrorCode(it.error_code)))
            {
                answers.lock().keep(&group.group_id, SourceGroup::Denied);
            }
        }
    }
    Ok(())
}

async fn ask_broker(
    cluster: &Cluster,
    node: NodeId,
    query: &GroupQuery,
    answers: &Mutex<Answers>,
) -> Result<(), ClientError> {
    let handle = cluster.broker(node).await?;
    let listed = handle.call(&ListGroupsRequest::default()).await?;
    if listed.error_code != 0 {
        let code = ErrorCode(listed.error_code).name();
        let text = format!("source broker {node} returned {code} for ListGroups");
        answers.lock().problem(text);
    }
    let (shared, wanted) = answers.lock().listed(listed.groups, query);
    let versions = handle.versions();
    let is_batched = handle.has_batched_offsets();
    for groups in wanted.chunks(GROUPS_IN_FLIGHT_MAX) {
        let fetched = if is_batched {
            let batches = groups.chunks(GROUPS_PER_REQUEST_MAX);
            let asked: Vec<_> = batches
                .map(|ids| handle.committed_offsets_of_all(ids))
                .collect();
            join_all(asked).await
        } else {
            let asked: Vec<_> = groups.iter().map(|id| fetch_one(&handle, id)).collect();
            join_all(asked).await
        };
        for answer in fetched {
            for group in answer? {
                answers.lock().fetched(group, "OffsetFetch", query);
            }
            tokio::task::yield_now().await;
        }
    }
    if !handle.has_share_offsets() {
        let why = "it is a share group, and the source cannot report start offsets";
        for id in &shared {
            answers
                .lock()
                .keep(id, SourceGroup::Skipped(why.to_owned()));
        }
        return Ok(());
    }
    for ids in shared.chunks(GROUPS_PER_REQUEST_MAX) {
        for mut group in handle.share_offsets(ids).await? {
            // Tarn stores a start offset before it delivers a record.
            if !versions.has_tarn_api(ApiKey::DESCRIBE_MIRROR_GROUPS) {
                assume_log_start(&mut group);
            }
            answers
                .lock()
                .fetched(group, "DescribeShareGroupOffsets", query);
        }
    }
    Ok(())
}

/// Kafka reports no start offset until a share group first acknowledges or releases a record of the
/// partition. Its members may hold any records until then.
fn assume_log_start(group: &mut OffsetFetchResponseGroup) {
    for partition in group.topics.iter_mut().flat_map(|it| &mut it.partitions) {
        partition.committed_offset = partition.committed_offset.max(0);
    }
}

type Fetched = Result<Vec<OffsetFetchResponseGroup>, ClientError>;

/// For sources before 3.0.
async fn fetch_one(handle: &Handle, id: &Str) -> Fetched {
    Ok(vec![handle.committed_offsets(id).await?])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_does_not_fit_is_left_out_and_told() {
        let mut answers = Answers {
            found: SourceGroups::default(),
            bytes_left: 2 * (ENTRY_BYTES + 1),
            has_listed_any: true,
        };
        for id in ["a", "a", "b", "c", "d"] {
            answers.keep(&Str::from(id), SourceGroup::NotSelected);
        }
        let SourceGroups {
            groups, problems, ..
        } = answers.found;
        assert_eq!((groups.len(), problems.len()), (2, 1));
    }
}
