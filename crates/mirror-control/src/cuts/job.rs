//! One cut, in its order: make sure of room, store the intent, keep, cut, record the event. Not
//! here: the limits and the sum of all cuts ([`super::KeptCuts`]).
//!
//! Guards M-10: what is cut is on disk beside the log first, unless a failback has verified it.

use std::path::PathBuf;
use std::sync::Arc;

use tarn_controller::Ctx;
use tarn_metadata::{DesiredState, Image, Record};
use tarn_mirror_model::effect::{Act, Effect};
use tarn_mirror_model::partition::MirrorPartition;
use tarn_mirror_source::seam::{CutError, PersistIntent, PlannedCut};
use tarn_replica::{Partition, ReadError, read_log};
use tarn_types::TopicIdPartition;
use tarn_wire::messages::list_mirror_cuts_response::ListedCut;
use tokio_util::sync::CancellationToken;

use super::tail::{Tail, omission};
use super::unexported::is_last_copy;
use super::{CutBytesMax, Saving, Truncations, Turn, file, works};
use crate::error::MirrorError;
use crate::history::{Event, EventKind};

impl Truncations {
    /// See `FetchEvents::cut`. Room comes before the intent: a stored intent is carried
    /// out without a question, and after a long wait the source or the consent may be gone. It
    /// is made only while the topic has the `desired` state.
    pub async fn cut(
        self: Arc<Self>,
        name: MirrorPartition,
        (planned, desired): (PlannedCut, DesiredState),
        intent: Option<PersistIntent>,
    ) -> Result<i64, CutError> {
        let local = self
            .broker
            .replicas
            .partition_by_id(&name.topic_id, name.partition);
        let local = local.map_err(|e| CutError::NotNow(e.to_string()))?;
        let config = self.broker.config(&name.mirror);
        let job = Arc::new(CutJob {
            owner: self,
            name,
            end: local.log().log_end_offset(),
            local,
            planned,
            desired,
            bytes_max: CutBytesMax(config.cut_bytes_max()),
            given_up: CancellationToken::new(),
        });
        // Nobody waits for the copy: it ends by itself when this future is dropped.
        let _give_up = job.given_up.clone().drop_guard();
        let kept = job.describe().await?;
        if let Some(intent) = intent {
            let unstored =
                |e| CutError::NotNow(format!("cannot store the pending truncation: {e}"));
            intent(job.planned.offset).await.map_err(unstored)?;
        }
        let mut offset = job.planned.offset;
        let offset = job.on_disk(move |job| job.truncation_offset(&mut offset));
        let offset = offset.await?;
        job.run(kept, offset).await
    }

    /// Tells the metadata that the bucket has records beyond the log's end; otherwise the next
    /// upload does. Call it after the other replicas have truncated: one that has not would take
    /// a shorter tier for a deletion.
    pub(crate) async fn shorten_archive(&self, key: TopicIdPartition) {
        let replicas = &self.broker.replicas;
        let Ok(local) = replicas.partition_by_id(&key.topic_id, key.partition) else {
            return;
        };
        if self.broker.image().archive(key).is_none() {
            return;
        }
        let (epoch, end) = (local.leader_epoch(), local.log().log_end_offset());
        let decide = move |image: &Image, _: &mut Ctx| {
            let partition = image.partition_by_id(&key.topic_id, key.partition);
            let record = partition
                .filter(|it| it.leader_epoch == epoch && local.is_leader())
                .and_then(|_| Some(image.archive(key)?.truncate(end)));
            Ok::<_, MirrorError>((Vec::from_iter(record.map(Record::from)), ()))
        };
        let controller = &self.broker.controller;
        if let Err(error) = controller.submit("truncate an archived log", decide).await {
            tracing::warn!(?key, %error, "cannot record a truncation");
        }
    }
}

struct CutJob {
    owner: Arc<Truncations>,
    name: MirrorPartition,
    local: Arc<Partition>,
    /// The log end before the cut.
    end: i64,
    planned: PlannedCut,
    desired: DesiredState,
    bytes_max: CutBytesMax,
    given_up: CancellationToken,
}

impl CutJob {
    async fn on_disk<T: Send + 'static>(
        self: &Arc<Self>,
        mut work: impl FnMut(&CutJob) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, CutError> {
        let job = self.clone();
        let result = read_log(move || work(&job)).await;
        result.map_err(|why| self.not_now(&why))
    }

    fn not_now(&self, why: &str) -> CutError {
        let first = self.planned.offset.max(self.local.log().log_start_offset());
        let last = self.end - 1;
        CutError::NotNow(format!(
            "offsets {first} to {last} must be saved before they are truncated: {why}"
        ))
    }

    /// Lowers `offset` while the log would lose track of a transaction there, because that began
    /// in the remote part. Its records are then copied again.
    fn truncation_offset(&self, offset: &mut i64) -> Result<i64, ReadError> {
        let log = self.local.log();
        while self.desired != DesiredState::Stopped && log.has_remote_part() {
            let spanning = log.aborted_across(*offset)?;
            let firsts = spanning
                .iter()
                .map(|it| it.first_offset.max(log.log_start_offset()));
            match firsts
                .min()
                .filter(|it| *it < log.local_start_offset().min(*offset))
            {
                Some(first) => *offset = first,
                None => break,
            }
        }
        Ok(*offset)
    }

    fn tail(&self) -> Tail {
        let whole = Tail::of(self.local.log(), self.planned.offset, &self.given_up);
        whole.without(self.planned.verified.clone())
    }

    fn saves_nothing(&self) -> bool {
        self.bytes_max.0 == 0 && self.planned.verified.is_none()
    }

    fn path_of(&self, cut: &ListedCut) -> PathBuf {
        file::path(self.local.log().dir_state().path(), &cut.cut_id)
    }

    /// The file that is still to be written. The id follows from the content, so after a crash it
    /// may be there already.
    fn missing_file(&self, cut: &ListedCut) -> Option<PathBuf> {
        let path = self.path_of(cut);
        file::CutFile::open(&path).is_err().then_some(path)
    }

    fn check_room(&self, bytes: u64) -> Result<(), ReadError> {
        let cuts = &self.owner.kept;
        let room = cuts.check_room(self.local.log().dir_state().path(), bytes, self.bytes_max);
        if room.is_err() {
            cuts.note_waiting(self.name.key(), self.tail().offsets(), bytes);
        }
        Ok(room?)
    }

    /// What is to be kept, if anything. An error when there is no room for it.
    async fn describe(self: &Arc<Self>) -> Result<Option<ListedCut>, CutError> {
        if self.saves_nothing() {
            return Ok(None);
        }
        let tail = self.tail();
        let key = self.name.key();
        let waiting = self.owner.kept.state.lock().waiting.remove(&key);
        // An earlier attempt may have measured the tail with its verified offsets.
        let waiting = waiting.filter(|_| tail.omitted().is_empty());
        if let Some((_, bytes)) = waiting.filter(|(offsets, _)| *offsets == tail.offsets()) {
            self.on_disk(move |job| job.check_room(bytes)).await?;
        }
        let summary = tail.summary(&self.name).await;
        let summary = summary.map_err(|why| self.not_now(&why))?;
        if !summary.is_worth_keeping {
            return Ok(None);
        }
        let cut = ListedCut {
            cut_at_ms: self.owner.broker.now_ms(),
            reason: tarn_client::text_cut(&self.planned.reason).into(),
            ..summary.cut
        };
        let check = move |job: &CutJob| {
            if job.missing_file(&cut).is_some() {
                job.check_room(file::head(&cut)?.len() as u64 + cut.size_bytes as u64)?;
            }
            Ok(Some(cut.clone()))
        };
        self.on_disk(check).await
    }

    /// Makes the cut durable, and returns its file unless that existed. `saving` keeps the progress
    /// during downloads.
    fn keep(
        &self,
        cut: &ListedCut,
        turn: &Arc<Turn>,
        saving: &mut Option<Saving>,
    ) -> Result<Option<PathBuf>, ReadError> {
        let cuts = &self.owner.kept;
        let dir = self.local.log().dir_state().path();
        if saving.is_none() && self.missing_file(cut).is_some() {
            let begun = cuts.begin_saving(dir, cut, self.tail(), self.bytes_max, turn.clone())?;
            *saving = Some(begun);
        }
        let new_file = saving.as_mut().map(Saving::resume).transpose()?;
        *saving = None;
        file::sync_dir(dir).map_err(|e| e.to_string())?;
        Ok(new_file)
    }

    async fn run(self: &Arc<Self>, kept: Option<ListedCut>, offset: i64) -> Result<i64, CutError> {
        let turn = self.owner.kept.turn(self.name.key()).map(Arc::new);
        let turn = turn.ok_or_else(|| self.not_now("an earlier attempt is still running"))?;
        let mut saving = None;
        let work = move |job: &CutJob| {
            let new_file = match &kept {
                Some(cut) => job.keep(cut, &turn, &mut saving)?,
                None => None,
            };
            let made = job.truncate(&turn, kept.as_ref(), new_file, offset);
            if let Some(cut) = kept.as_ref().filter(|cut| is_last_copy(cut)) {
                job.owner.kept.unexported.update(&job.path_of(cut));
            }
            Ok(made)
        };
        self.on_disk(work).await?
    }

    /// What becomes of the records, for the history. Call it before the truncation.
    fn outcome(&self, kept: Option<&ListedCut>) -> String {
        let mut parts = Vec::new();
        if let Some(cut) = kept {
            parts.push(format!(
                "{} records saved as {} on broker {}",
                cut.record_count,
                cut.cut_id,
                self.owner.broker.id()
            ));
        }
        let omitted = self.tail().omitted();
        if !omitted.is_empty() {
            parts.push(omission(&omitted));
        }
        if !parts.is_empty() {
            parts.join("; ")
        } else if self.saves_nothing() {
            "not saved (mirror.cut.max.bytes=0)".to_owned()
        } else {
            "markers only".to_owned()
        }
    }

    fn truncate(
        &self,
        turn: &Turn,
        kept: Option<&ListedCut>,
        new_file: Option<PathBuf>,
        offset: i64,
    ) -> Result<i64, CutError> {
        let cuts = &self.owner.kept;
        let log = self.local.log();
        // In this order: a failover either is seen here, or sees the truncation and lets it end.
        turn.begin_truncation();
        let is_wanted = self
            .local
            .membership()
            .is_some_and(|it| it.desired == self.desired);
        let start = log.log_start_offset();
        let outcome = self.outcome(kept);
        let made = if is_wanted && !self.given_up.is_cancelled() && log.log_end_offset() == self.end
        {
            let made = match self.desired {
                DesiredState::Stopped => self.local.mirror_truncate_to_point(offset),
                _ => self.local.mirror_truncate_to(offset),
            };
            made.map_err(|e| CutError::Failed(e.to_string()))
        } else {
            Err(self.not_now("the partition changed in the meantime"))
        };
        // Records that stay in the log are no cut. A broker that leads no more keeps its copy: the
        // next leader makes the cut, and may have less.
        let is_whole = log.log_end_offset() >= self.end && works(log.dir_state());
        if let Some(path) = new_file.filter(|_| made.is_err() && is_whole && self.local.is_leader())
        {
            let _ = cuts.remove(&path);
        }
        let new_end = made?;
        let (first, last, reason) = (new_end.max(start), self.end - 1, &self.planned.reason);
        let text = if first > last {
            format!("restarted the empty log at offset {new_end}: {reason}")
        } else {
            format!("truncated offsets {first} to {last} ({outcome}): {reason}")
        };
        let mut event = Event::of_partition(&self.name, EventKind::Cut, text);
        if first <= last {
            let effect = Effect::new(Act::Truncate, "");
            event = event.with_effect(effect.count(&self.name.topic, self.end - first));
        }
        self.owner.history.record(event);
        Ok(new_end)
    }
}
