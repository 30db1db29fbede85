//! DescribeShareGroupOffsets, AlterShareGroupOffsets and DeleteShareGroupOffsets.

use std::collections::BTreeSet;

use tarn_metadata::Image;
use tarn_types::TopicPartition;
use tarn_wire::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition as AlteredPartition,
    AlterShareGroupOffsetsResponseTopic as AlteredTopic,
};
use tarn_wire::messages::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic;
use tarn_wire::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use tarn_wire::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup as DescribedGroup,
    DescribeShareGroupOffsetsResponsePartition as DescribedPartition,
    DescribeShareGroupOffsetsResponseTopic as DescribedTopic,
};
use tarn_wire::messages::read_share_group_state_summary_response::PartitionResult as Summary;
use tarn_wire::{ErrorCode, Str, Uuid, messages as m};

use crate::coordinator::GroupCoordinator;
use crate::managed::{GroupError, Turn};
use crate::shard::{GroupShard, IfMissing};
use crate::share::{Assignment, ByPartition, Failures, NO_OFFSET, ShareGroup, by_topic};

const UNKNOWN_TOPIC: ErrorCode = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;

fn message(code: ErrorCode) -> Option<Str> {
    (!code.is_none()).then(|| Str::from_static(code.message()))
}

/// Zero for an unknown topic.
fn topic_id(image: &Image, name: &str) -> Uuid {
    image.topic(name).map(|it| it.id).unwrap_or_default()
}

impl GroupCoordinator {
    /// DescribeShareGroupOffsets v0 and v1.
    pub async fn describe_share_group_offsets(
        &self,
        request: m::DescribeShareGroupOffsetsRequest,
    ) -> m::DescribeShareGroupOffsetsResponse {
        let mut response = m::DescribeShareGroupOffsetsResponse::default();
        for asked in request.groups {
            let mut group = DescribedGroup {
                group_id: asked.group_id.clone(),
                ..Default::default()
            };
            match self.describe_start_offsets(asked).await {
                Ok(topics) => group.topics = topics,
                Err(error) => {
                    (group.error_code, group.error_message) = (error.code.0, error.message)
                }
            }
            response.groups.push(group);
        }
        response
    }

    /// The names and partitions that have state.
    async fn share_partitions(&self, id: &Str) -> Result<Vec<(Str, Vec<i32>)>, GroupError> {
        let read = |group: &ShareGroup, turn: &Turn<'_>| {
            let name = |id| Some(turn.image.topic_by_id(&id)?.name.clone());
            let topics = by_topic(&group.topics.initialized);
            Vec::from_iter(topics.filter_map(|(id, partitions)| Some((name(id)?, partitions))))
        };
        match self.read_group(id, read).await {
            Err(error) if error.code == ErrorCode::GROUP_ID_NOT_FOUND => Ok(Vec::new()),
            result => result,
        }
    }

    /// Omits deleted topics. An unavailable coordinator must not look like a missing offset.
    async fn checked_summaries(
        &self,
        id: &Str,
        partitions: &Assignment,
    ) -> Result<ByPartition<Summary>, ErrorCode> {
        let mut summaries = self.share_summaries(id, partitions).await;
        summaries.retain(|_, it| it.error_code != UNKNOWN_TOPIC.0);
        match summaries.values().find(|it| it.error_code != 0) {
            Some(failed) => Err(ErrorCode(failed.error_code)),
            None => Ok(summaries),
        }
    }

    async fn describe_start_offsets(
        &self,
        asked: DescribeShareGroupOffsetsRequestGroup,
    ) -> Result<Vec<DescribedTopic>, GroupError> {
        self.check_share_group(&asked.group_id)?;
        let topics = match asked.topics {
            Some(topics) => topics
                .into_iter()
                .map(|it| (it.topic_name, it.partitions))
                .collect(),
            None => self.share_partitions(&asked.group_id).await?,
        };
        let image = self.replicas.image();
        let mut existing = Assignment::new();
        for (name, partitions) in &topics {
            let (id, indexes) = (topic_id(&image, name), partitions.iter().copied());
            let indexes = indexes.filter(|index| image.partition(name, *index).is_some());
            existing.extend(indexes.map(|index| (id, index)));
        }
        let summaries = self.checked_summaries(&asked.group_id, &existing).await?;
        let started = summaries.iter();
        let started =
            started.filter(|(_, it)| it.start_offset >= 0 && it.delivery_complete_count >= 0);
        let started = Vec::from_iter(started.filter_map(|((id, index), _)| {
            Some(TopicPartition::new(&image.topic_by_id(id)?.name, *index))
        }));
        let ends = self.share_state.end_offsets(started).await;
        let topic = |(topic_name, partitions): (Str, Vec<i32>)| {
            let topic_id = topic_id(&image, &topic_name);
            let partition = |partition_index| {
                let summary = summaries.get(&(topic_id, partition_index));
                let end = ends.get(&TopicPartition::new(&topic_name, partition_index));
                let lag = summary.zip(end.and_then(|it| it.ok())).map(|(it, end)| {
                    let remaining = end - it.start_offset;
                    remaining
                        .saturating_sub(it.delivery_complete_count.into())
                        .max(0)
                });
                DescribedPartition {
                    partition_index,
                    start_offset: summary.map_or(NO_OFFSET, |it| it.start_offset),
                    leader_epoch: summary.map_or(0, |it| it.leader_epoch.max(0)),
                    lag: lag.unwrap_or(-1),
                    ..Default::default()
                }
            };
            DescribedTopic {
                partitions: partitions.into_iter().map(partition).collect(),
                topic_name,
                topic_id,
                ..Default::default()
            }
        };
        Ok(topics.into_iter().map(topic).collect())
    }

    /// AlterShareGroupOffsets v0. Creates the group if it does not exist.
    pub async fn alter_share_group_offsets(
        &self,
        request: m::AlterShareGroupOffsetsRequest,
    ) -> m::AlterShareGroupOffsetsResponse {
        let image = self.replicas.image();
        let (mut responses, mut offsets) = (Vec::new(), ByPartition::new());
        for topic in &request.topics {
            let topic_id = topic_id(&image, &topic.topic_name);
            let partitions = topic.partitions.iter().map(|it| {
                let code = if image
                    .partition(&topic.topic_name, it.partition_index)
                    .is_none()
                {
                    UNKNOWN_TOPIC
                } else if it.start_offset < NO_OFFSET {
                    ErrorCode::INVALID_REQUEST
                } else {
                    offsets.insert((topic_id, it.partition_index), it.start_offset);
                    ErrorCode::NONE
                };
                AlteredPartition {
                    partition_index: it.partition_index,
                    error_code: code.0,
                    error_message: message(code),
                    ..Default::default()
                }
            });
            responses.push(AlteredTopic {
                topic_name: topic.topic_name.clone(),
                topic_id,
                partitions: partitions.collect(),
                ..Default::default()
            });
        }
        let mut response = m::AlterShareGroupOffsetsResponse::default();
        match self.set_start_offsets(&request.group_id, offsets).await {
            Ok(failures) => {
                for topic in &mut responses {
                    for it in &mut topic.partitions {
                        let key = (topic.topic_id, it.partition_index);
                        if let Some(code) = failures.initialize.get(&key) {
                            (it.error_code, it.error_message) = (code.0, message(*code));
                        }
                    }
                }
                response.responses = responses;
            }
            Err(it) => (response.error_code, response.error_message) = (it.code.0, it.message),
        }
        response
    }

    async fn set_start_offsets(
        &self,
        id: &Str,
        offsets: ByPartition<i64>,
    ) -> Result<Failures, GroupError> {
        self.check_share_group(id)?;
        if offsets.is_empty() {
            let check = |shard: &mut GroupShard, id: &Str, _| {
                let group = shard
                    .groups
                    .get(id)
                    .map(|_| shard.managed::<ShareGroup>(id));
                let result = group.map_or(Ok(()), |it| it?.check_empty());
                (result.map(|()| Failures::default()), Default::default())
            };
            return self.decide(id, check).await;
        }
        let plan = |group: &mut ShareGroup, turn: &mut Turn<'_>| (group.alter(offsets, turn), ());
        Ok(self.administer(id, IfMissing::Create, plan).await?.0)
    }

    /// The topic id, partition and start offset of each share partition that has one.
    ///
    /// # Errors
    /// A coordinator is unavailable.
    pub async fn share_start_offsets(&self, id: &Str) -> Result<Vec<(Uuid, i32, i64)>, ErrorCode> {
        let read = |group: &ShareGroup, _: &Turn<'_>| group.topics.initialized.clone();
        let partitions = match self.read_group(id, read).await {
            Err(error) if error.code == ErrorCode::GROUP_ID_NOT_FOUND => Assignment::new(),
            result => result.map_err(|error| error.code)?,
        };
        let summaries = self.checked_summaries(id, &partitions).await?.into_iter();
        let offsets = summaries.map(|((id, index), it)| (id, index, it.start_offset));
        Ok(offsets.filter(|it| it.2 != NO_OFFSET).collect())
    }

    /// Sets start offsets as AlterShareGroupOffsets does, which discards the delivery state.
    ///
    /// # Errors
    /// The error of the group, or that of the first partition that failed.
    pub async fn set_share_start_offsets(
        &self,
        id: &Str,
        offsets: Vec<(Uuid, i32, i64)>,
    ) -> Result<(), ErrorCode> {
        let offsets = offsets.into_iter().map(|(id, index, at)| ((id, index), at));
        let failures = self.set_start_offsets(id, offsets.collect()).await;
        let failures = failures.map_err(|error| error.code)?.initialize;
        failures.into_values().next().map_or(Ok(()), Err)
    }

    /// DeleteShareGroupOffsets v0.
    pub async fn delete_share_group_offsets(
        &self,
        request: m::DeleteShareGroupOffsetsRequest,
    ) -> m::DeleteShareGroupOffsetsResponse {
        let image = self.replicas.image();
        let asked = request.topics.iter();
        let asked = BTreeSet::from_iter(asked.map(|it| topic_id(&image, &it.topic_name)));
        let plan = move |group: &mut ShareGroup, turn: &mut Turn<'_>| {
            let ids = &group.topics.ids() & &asked;
            (group.topics.delete(&ids, turn), ids)
        };
        let outcome = async {
            self.check_share_group(&request.group_id)?;
            self.administer(&request.group_id, IfMissing::Fail, plan)
                .await
        };
        let mut response = m::DeleteShareGroupOffsetsResponse::default();
        match outcome.await {
            Ok((failures, ids)) => response.responses.extend(request.topics.iter().map(|it| {
                let id = ids.get(&topic_id(&image, &it.topic_name));
                let failure = id.map_or(Some(&UNKNOWN_TOPIC), |id| failures.delete.get(id));
                let code = failure.copied().unwrap_or(ErrorCode::NONE);
                DeleteShareGroupOffsetsResponseTopic {
                    topic_name: it.topic_name.clone(),
                    topic_id: id.copied().unwrap_or_default(),
                    error_code: code.0,
                    error_message: match id {
                        Some(_) => message(code),
                        None => Some(Str::from_static("The group has no offsets for this topic.")),
                    },
                    ..Default::default()
                }
            })),
            Err(it) => (response.error_code, response.error_message) = (it.code.0, it.message),
        }
        response
    }
}
