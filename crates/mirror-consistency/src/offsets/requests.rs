//! The requests about group offsets: their rights, and the description. Any broker serves those of
//! tools, by a round of its own. Not here: what a round does (`round`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tarn_metadata::{DesiredState, Image};
use tarn_mirror_control::access::{need, need_broker};
use tarn_mirror_control::error::MirrorError;
use tarn_mirror_control::revision::Caller;
use tarn_mirror_model::task::blocking;
use tarn_security::acl::Operation::{Alter, Describe};
use tarn_security::acl::Resource;
use tarn_types::TopicIdPartition;
use tarn_wire::messages::consistent_mirror_failover_response::HeldMirrorGroup;
use tarn_wire::messages::describe_mirror_groups_response::{
    DescribedGroupOffset, DescribedMirrorGroup,
};
use tarn_wire::{ErrorCode, Str, messages as m};

use super::bounds::{self, Bounds};
use super::round::{BothSides, Pair, Round, SOURCE_LIMIT};
use super::{GroupSync, LocalGroups, plan};

/// How long a description waits for the source.
const DESCRIBE_SOURCE_LIMIT: Duration = Duration::from_secs(5);
/// How long a round that a caller asked for may take, with the wait for its turn.
const REQUEST_LIMIT: Duration = Duration::from_secs(25);

fn local(sync: &GroupSync) -> Result<&Arc<dyn LocalGroups>, MirrorError> {
    let local = sync.local.as_ref();
    local.ok_or(MirrorError::FeatureOff)
}

pub(super) fn round<'a>(sync: &'a GroupSync, mirror: &'a Str) -> Result<Round<'a>, MirrorError> {
    match sync.broker.image().mirror(mirror) {
        Some(_) => Ok(Round::new(sync, local(sync)?, mirror)),
        None => Err(MirrorError::UnknownMirror(mirror.to_string())),
    }
}

pub(super) async fn in_turn<T>(
    sync: &GroupSync,
    work: impl Future<Output = T>,
) -> Result<T, MirrorError> {
    let work = async {
        let _turn = sync.requested.acquire().await;
        work.await
    };
    let done = tokio::time::timeout(REQUEST_LIMIT, work).await;
    done.map_err(|_| MirrorError::Other {
        code: ErrorCode::REQUEST_TIMED_OUT,
        text: format!("the group offset request timed out after {REQUEST_LIMIT:?}; retry"),
    })
}

impl GroupSync {
    /// Serves SyncMirrorGroups.
    pub async fn sync(
        &self,
        caller: &Caller,
        request: m::SyncMirrorGroupsRequest,
    ) -> Result<m::SyncMirrorGroupsResponse, MirrorError> {
        need(
            &caller.rights,
            Alter,
            Resource::mirror(&request.mirror_name),
        )?;
        let round = round(self, &request.mirror_name)?;
        let topics = request.topics.into_iter().collect();
        let summary = in_turn(self, round.sync(&topics, SOURCE_LIMIT)).await?;
        Ok(m::SyncMirrorGroupsResponse {
            problems: summary.problems.into_iter().map(Str::from).collect(),
            groups: summary.groups as i32,
            skipped_groups: summary.skipped.len() as i32,
            offsets_written: summary.offsets_written as i32,
            offsets_held_back: summary.offsets_held_back as i32,
            ..Default::default()
        })
    }

    /// Describes the groups of a mirror. `held` finds those that wait for their output.
    pub async fn describe(
        &self,
        caller: &Caller,
        request: &m::DescribeMirrorGroupsRequest,
        held: impl Future<Output = Vec<HeldMirrorGroup>>,
    ) -> Result<m::DescribeMirrorGroupsResponse, MirrorError> {
        let rights = &caller.rights;
        need(rights, Describe, Resource::mirror(&request.mirror_name))?;
        let round = round(self, &request.mirror_name)?;
        let image = self.broker.image();
        let topics = round.topics(&image, |it| {
            rights.may(Describe, Resource::topic(&it.topic))
        });
        let mut problems = BTreeSet::new();
        let gathered = round.gather(topics, DESCRIBE_SOURCE_LIMIT, &mut problems);
        let described = async {
            let (sides, bounds) = gathered.await?;
            Some(blocking(move || describe(&image, &sides, &bounds)).await)
        };
        let (groups, held) = tokio::join!(in_turn(self, described), held);
        let mut groups = groups?.unwrap_or_default();
        let held = BTreeMap::from_iter(held.into_iter().map(|it| (it.group_id, it.reason)));
        for group in &mut groups {
            let Some(reason) = held.get(&group.group_id) else {
                continue;
            };
            let behind = group
                .offsets
                .iter_mut()
                .filter(|it| it.offset < it.source_offset);
            for it in behind.filter(|it| it.skipped_because.is_none()) {
                it.skipped_because = Some(format!("its output may not be copied: {reason}").into());
            }
        }
        groups.retain(|group| rights.may(Describe, Resource::group(&group.group_id)));
        Ok(m::DescribeMirrorGroupsResponse {
            problems: problems.into_iter().map(Str::from).collect(),
            groups,
            ..Default::default()
        })
    }
}

fn describe(image: &Image, sides: &BothSides, bounds: &Bounds) -> Vec<DescribedMirrorGroup> {
    let group = |id: &Str| {
        let is_share = sides.is_share(id);
        let offset = |(key, pair)| describe_offset(image, bounds, key, pair, is_share);
        DescribedMirrorGroup {
            group_id: id.clone(),
            skipped_because: sides.skipped_because(id).map(Str::from),
            offsets: sides.pairs(id).into_iter().filter_map(offset).collect(),
            is_share,
            ..Default::default()
        }
    };
    let mut ids = sides.ids();
    ids.extend(sides.share_groups_here());
    ids.into_iter().map(group).collect()
}

fn describe_offset(
    image: &Image,
    bounds: &Bounds,
    key: TopicIdPartition,
    Pair { source, here }: Pair<'_>,
    is_share: bool,
) -> Option<DescribedGroupOffset> {
    let topic = &image.topic_by_id(&key.topic_id)?.name;
    let desired = image.membership(topic)?.desired;
    let last_known = here.map(|it| it.source_offset).filter(|it| *it >= 0);
    let source_offset = source.map(|it| it.offset).or(last_known);
    let source_offset = source_offset.or(is_share.then_some(-1))?;
    // A log that is failed over grows by other records than the source's.
    let log = bounds
        .get(&key)
        .filter(|_| desired != DesiredState::Stopped);
    let skipped_because = match (desired, log) {
        (DesiredState::Stopped, _) => Some("the topic is failed over"),
        (DesiredState::Paused, _) => Some("the topic is paused"),
        (_, None) => Some("the destination has not reported the partition's offsets"),
        (_, Some(log)) if !log.mirroring => Some("the partition is not MIRRORING"),
        (_, Some(log)) if bounds::precedes_copy(log, source_offset) => {
            Some("it is before the first copied record")
        }
        (_, Some(log)) => source
            .zip(here.filter(|_| !is_share))
            .filter(|(source, here)| !here.mirrored && plan::stays_ahead(source, here, log))
            .map(|_| "a client has committed a higher offset here"),
    };
    Some(DescribedGroupOffset {
        topic: topic.clone(),
        partition: key.partition,
        source_offset,
        last_known: source.is_none() && !is_share,
        offset: here.map_or(-1, |it| it.offset),
        held_back_by: log.filter(|_| source_offset >= 0).map_or(-1, |log| {
            source_offset.saturating_sub(log.high_watermark).max(0)
        }),
        skipped_because: skipped_because.map(Str::from_static),
        ..Default::default()
    })
}

impl GroupSync {
    /// Serves ReadGroupOffsets.
    pub async fn read_offsets(
        &self,
        caller: &Caller,
        request: m::ReadGroupOffsetsRequest,
    ) -> Result<m::ReadGroupOffsetsResponse, MirrorError> {
        need_broker::<m::ReadGroupOffsetsRequest>(caller)?;
        Ok(local(self)?.read(request).await)
    }

    /// Serves WriteGroupOffsets.
    pub async fn write_offsets(
        &self,
        caller: &Caller,
        request: m::WriteGroupOffsetsRequest,
    ) -> Result<m::WriteGroupOffsetsResponse, MirrorError> {
        need_broker::<m::WriteGroupOffsetsRequest>(caller)?;
        Ok(local(self)?.write(request).await)
    }
}

impl GroupSync {
    /// Serves ReadMirrorBounds.
    pub async fn read_bounds(
        &self,
        caller: &Caller,
        request: m::ReadMirrorBoundsRequest,
    ) -> Result<m::ReadMirrorBoundsResponse, MirrorError> {
        need_broker::<m::ReadMirrorBoundsRequest>(caller)?;
        Ok(bounds::respond(self, request).await)
    }
}
