//! PreviewMirrorCuts: what adding a topic would cut from the partitions that this broker leads.
//! Asks what a preparation asks, and changes nothing. Not here: the decision (`prepare`).

use std::sync::Arc;
use std::time::Duration;

use tarn_metadata::DesiredState;
use tarn_mirror_model::config::MirrorConfig;
use tarn_mirror_model::partition::{FailureKind, MirrorPartition, PrepareReason};
use tarn_mirror_model::state::MirrorState;
use tarn_mirror_source::seam::{
    COMPARISONS_MAX, LogOrigin, PartitionAssignment, PlannedCut, PrepareRequest, StartLimit,
};
use tarn_replica::{MirrorGuard, Partition};
use tarn_security::acl::{Operation, Resource};
use tarn_wire::Str;
use tarn_wire::messages::preview_mirror_cuts_request::CutQuestion;
use tarn_wire::messages::preview_mirror_cuts_response::CutPreview;
use tarn_wire::messages::{PreviewMirrorCutsRequest, PreviewMirrorCutsResponse};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use super::measure::measure;
use super::tail::{Tail, omission};
use super::{CutBytesMax, Truncations};
use crate::access::{need, need_topic};
use crate::commands::retention::has_local_retention;
use crate::error::MirrorError;
use crate::revision::Caller;
use crate::store::table::StateKey;

/// Most partitions in one preview of cuts. They are compared side by side, so that the source is
/// asked once for their last mirror epochs.
pub(super) const PREVIEWS_MAX: usize = COMPARISONS_MAX;
/// The limit of earlier releases. No more partitions read their tails at a time.
pub(super) const PREVIEWS_SMALL: usize = 64;
/// A larger check returns what it has by then, while the add still waits for it.
const LARGE_CHECK_TIME_MAX: Duration = Duration::from_secs(15);
/// How long one preview of cuts may take.
const PREVIEW_TIME_MAX: Duration = Duration::from_secs(45);
/// How long a preview waits for the store of states: on the way back the old side has got its first
/// mirror a moment ago, and the coordinators are still loading.
const STORE_WAIT_MAX: Duration = Duration::from_secs(10);
const STORE_RETRY: Duration = Duration::from_millis(100);
/// The add repeats a check that has waited this long for the followers.
const FOLLOWERS_WAIT_MAX: Duration = Duration::from_secs(1);

/// Limits what the partitions of one request do at a time.
struct Turns {
    comparisons: Semaphore,
    tails: Semaphore,
}

impl Truncations {
    /// Serves PreviewMirrorCuts.
    pub async fn preview(
        self: &Arc<Self>,
        caller: &Caller,
        request: PreviewMirrorCutsRequest,
    ) -> Result<PreviewMirrorCutsResponse, MirrorError> {
        let only_measures = request.partitions.iter().all(|it| it.measure_from >= 0);
        if request.check_only {
            crate::access::need_broker::<PreviewMirrorCutsRequest>(caller)?;
        } else if only_measures && !request.partitions.is_empty() {
            let mirror = Resource::mirror(&request.mirror_name);
            need(&caller.rights, Operation::Describe, mirror)?;
            for asked in &request.partitions {
                let topic = Resource::topic(&asked.topic_name);
                need(&caller.rights, Operation::Read, topic)?;
            }
        } else {
            need(
                &caller.rights,
                Operation::Alter,
                Resource::mirror(&request.mirror_name),
            )?;
            for asked in &request.partitions {
                need_topic(&caller.rights, &asked.topic_name)?;
            }
        }
        preview_all(self, request).await
    }
}

pub(super) async fn preview_all(
    truncations: &Arc<Truncations>,
    request: PreviewMirrorCutsRequest,
) -> Result<PreviewMirrorCutsResponse, MirrorError> {
    let (mirror, check_only) = (request.mirror_name, request.check_only);
    if request.partitions.len() > PREVIEWS_MAX {
        let text = format!("a request can contain at most {PREVIEWS_MAX} partitions");
        return Err(MirrorError::InvalidRequest(text));
    }
    let image = truncations.broker.image();
    if image.offset() < request.metadata_offset {
        return Err(MirrorError::InvalidStates(
            "the leader's metadata is not up to date".into(),
        ));
    }
    if image.mirror(&mirror).is_none() {
        return Err(MirrorError::UnknownMirror(mirror.to_string()));
    }
    let limit = match check_only && request.partitions.len() > PREVIEWS_SMALL {
        true => LARGE_CHECK_TIME_MAX,
        false => PREVIEW_TIME_MAX,
    };
    let deadline = Instant::now() + limit;
    let turns = Arc::new(Turns {
        comparisons: Semaphore::new(
            truncations
                .data
                .comparisons_max(&mirror)
                .max(PREVIEWS_SMALL),
        ),
        tails: Semaphore::new(PREVIEWS_SMALL),
    });
    let mut previews = JoinSet::new();
    for asked in request.partitions {
        let (truncations, mirror) = (truncations.clone(), mirror.clone());
        let turns = turns.clone();
        previews.spawn(async move {
            let found = preview(&truncations, mirror, &asked, check_only, &turns);
            let found = timeout_at(deadline, found).await;
            let late = |_| Err(format!("no result within {limit:?}"));
            let unknown = |why: String| CutPreview {
                error_message: Some(why.into()),
                ..Default::default()
            };
            CutPreview {
                topic_name: asked.topic_name,
                partition_index: asked.partition_index,
                ..found.unwrap_or_else(late).unwrap_or_else(unknown)
            }
        });
    }
    Ok(PreviewMirrorCutsResponse {
        partitions: previews.join_all().await,
        ..Default::default()
    })
}

/// Only the reason why a writable partition would become FAILED, if there is one.
async fn check(
    truncations: &Arc<Truncations>,
    name: &MirrorPartition,
    local: &Arc<Partition>,
    config: &MirrorConfig,
) -> Result<CutPreview, String> {
    let log = local.log();
    if log.log_start_offset() >= log.log_end_offset() || local.guard() != MirrorGuard::Writable {
        return Ok(CutPreview::default());
    }
    let request = request(truncations, name, local, config).await?;
    let obstacle = match truncations.data.preview(request).await {
        Ok(planned) => planned.and_then(|it| it.refusal),
        Err(failure) if failure.kind == FailureKind::Connectivity => return Err(failure.text),
        Err(failure) => Some(failure.text),
    };
    // In a mirror topic, a follower can replace the leader before that has saved its tail.
    let end = log.log_end_offset();
    if obstacle.is_none() && log.high_watermark() < end {
        let _ = timeout(FOLLOWERS_WAIT_MAX, local.wait_committed(end, -1)).await;
        if log.high_watermark() < end {
            return Err("only its leader has its last records".into());
        }
    }
    Ok(CutPreview {
        obstacle: obstacle.map(Str::from),
        ..Default::default()
    })
}

async fn preview(
    truncations: &Arc<Truncations>,
    mirror: Str,
    asked: &CutQuestion,
    check_only: bool,
    turns: &Turns,
) -> Result<CutPreview, String> {
    let _comparing = turns.comparisons.acquire().await;
    let local = truncations
        .broker
        .replicas
        .partition(&asked.topic_name, asked.partition_index)
        .and_then(|local| local.check_leader().map(|()| local))
        .map_err(|e| e.to_string())?;
    let config = truncations.broker.config(&mirror);
    let name = MirrorPartition {
        mirror,
        topic: local.topic().clone(),
        topic_id: local.topic_id(),
        partition: local.index(),
    };
    if check_only {
        return check(truncations, &name, &local, &config).await;
    }
    if asked.measure_from >= 0 {
        let _reading = turns.tails.acquire().await;
        let cuts = truncations.kept.clone();
        let bytes_max = CutBytesMax(config.cut_bytes_max());
        return measure(cuts, local, asked.measure_from, bytes_max).await;
    }
    let request = request(truncations, &name, &local, &config).await?;
    let Some(planned) = truncations
        .data
        .preview(request)
        .await
        .map_err(|e| e.text)?
    else {
        let end_offset = local.log().log_end_offset();
        return Ok(CutPreview {
            first_offset: end_offset,
            end_offset,
            record_count: 0,
            marker_count: 0,
            size_bytes: 0,
            ..Default::default()
        });
    };
    let _reading = turns.tails.acquire().await;
    summarize(truncations, name, local, &config, planned).await
}

/// Counts what a truncation would remove, and checks that it could be saved.
async fn summarize(
    truncations: &Arc<Truncations>,
    name: MirrorPartition,
    local: Arc<Partition>,
    config: &MirrorConfig,
    planned: PlannedCut,
) -> Result<CutPreview, String> {
    let PlannedCut {
        offset,
        mut reason,
        refusal,
        verified,
        ..
    } = planned;
    let (cuts, bytes_max) = (truncations.clone(), CutBytesMax(config.cut_bytes_max()));
    let given_up = CancellationToken::new();
    let _give_up = given_up.clone().drop_guard();
    let must_save = bytes_max.0 > 0 || verified.is_some();
    let tail = Tail::of(local.log(), offset, &given_up).without(verified);
    let omitted = tail.omitted();
    let mut summary = tail.summary(&name).await?;
    // Verified offsets are not read, so each of them counts as a record.
    if !omitted.is_empty() {
        summary.cut.first_offset = summary.cut.first_offset.min(omitted.start);
        summary.cut.record_count += omitted.end - omitted.start;
        reason = format!("{reason}; {}", omission(&omitted));
    }
    let counted = tokio::task::spawn_blocking(move || {
        let (cut, dir) = (summary.cut, local.log().dir_state().path());
        let no_room = cuts
            .kept
            .check_room(dir, cut.size_bytes as u64, bytes_max)
            .err();
        let no_room = no_room.filter(|_| summary.is_worth_keeping && must_save);
        Ok(CutPreview {
            first_offset: cut.first_offset,
            end_offset: cut.end_offset,
            record_count: cut.record_count,
            marker_count: cut.marker_count,
            size_bytes: cut.size_bytes,
            obstacle: refusal.or(no_room).map(Str::from),
            reason: reason.into(),
            ..Default::default()
        })
    });
    counted.await.map_err(|e| e.to_string())?
}

/// What the life cycle would hand to the preparation.
async fn request(
    truncations: &Arc<Truncations>,
    name: &MirrorPartition,
    local: &Arc<Partition>,
    config: &MirrorConfig,
) -> Result<PrepareRequest, String> {
    let key = StateKey {
        mirror: name.mirror.clone(),
        topic_id: name.topic_id,
        partition: name.partition,
    };
    let began = Instant::now();
    let record = loop {
        let stored = truncations.store.read(vec![key.clone()]).await.pop();
        match stored.ok_or("the mirror state store did not respond")? {
            Ok(entry) => break entry.unwrap_or_default().record,
            Err(error) if began.elapsed() > STORE_WAIT_MAX => return Err(error.to_string()),
            Err(_) => tokio::time::sleep(STORE_RETRY).await,
        }
    };
    let is_member = local
        .membership()
        .is_some_and(|it| it.mirror == name.mirror && it.desired != DesiredState::Stopped);
    let is_copy = is_member && !record.needs_preparation() && record.state != MirrorState::Stopped;
    let mut request = PrepareRequest {
        assignment: PartitionAssignment {
            partition: name.clone(),
            source_topic_id: None,
            leader_epoch: local.leader_epoch(),
        },
        reason: match is_copy {
            true => PrepareReason::Divergence,
            false => PrepareReason::Start,
        },
        own_cluster_id: truncations.broker.settings.cluster_id.clone(),
        pending_truncation: record.truncate_to,
        origin: LogOrigin {
            last_mirror_offset: record.last_mirror_offset,
            last_mirror_epoch: record.last_mirror_epoch,
            written_by_this_mirror: is_copy || record.last_mirror_offset.is_some(),
        },
        allow_full_truncation: config.may_truncate_fully(),
        verified: None,
        start_time_ms: None,
        start_limit: StartLimit::Unlimited,
        has_local_retention: has_local_retention(&truncations.broker.image(), config, &name.topic),
    };
    truncations.apply_consent(&mut request);
    Ok(request)
}
