//! ListMirrorCuts, ReadMirrorCut and DeleteMirrorCuts. Each broker answers for its own files, and
//! the rights go by the names in a file: mirror and topic may be gone. Not here: previews.

use std::io;
use std::sync::Arc;

use tarn_mirror_model::effect::{Act, Effect};
use tarn_security::acl::Operation::{Alter, Delete, Describe, Read};
use tarn_security::acl::{Resource, Rights};
use tarn_wire::{ErrorCode, Str, messages as m};

use super::file::{self, CutFile};
use super::{KeptCuts, Truncations, unexported};
use crate::access::need;
use crate::error::MirrorError;
use crate::history::{Event, EventKind};
use crate::revision::Caller;

/// Most files of cuts that one request lists or deletes.
const CUTS_PER_REQUEST_MAX: usize = 5_000;

fn storage_error(error: impl std::fmt::Display) -> MirrorError {
    MirrorError::Other {
        code: ErrorCode::KAFKA_STORAGE_ERROR,
        text: format!("cannot access the file of a saved truncation: {error}"),
    }
}

async fn on_disk<T: Send + 'static>(
    truncations: &Arc<Truncations>,
    caller: &Caller,
    work: impl FnOnce(&KeptCuts, &Rights) -> Result<T, MirrorError> + Send + 'static,
) -> Result<T, MirrorError> {
    let (own, rights) = (truncations.clone(), caller.rights.clone());
    let done = tokio::task::spawn_blocking(move || work(&own.kept, &rights)).await;
    done.map_err(storage_error)?
}

impl Truncations {
    /// Serves ListMirrorCuts.
    pub async fn list(
        self: &Arc<Self>,
        caller: &Caller,
        request: m::ListMirrorCutsRequest,
    ) -> Result<m::ListMirrorCutsResponse, MirrorError> {
        if !request.mirror_name.is_empty() {
            let mirror = Resource::mirror(&request.mirror_name);
            need(&caller.rights, Describe, mirror)?;
        }
        let work = move |cuts: &KeptCuts, rights: &Rights| Ok(list(cuts, rights, &request));
        let mut response = on_disk(self, caller, work).await?;
        let image = self.broker.image();
        response.broker_ids = image.brokers().keys().map(|id| id.0).collect();
        Ok(response)
    }
}

fn list(
    cuts: &KeptCuts,
    rights: &Rights,
    request: &m::ListMirrorCutsRequest,
) -> m::ListMirrorCutsResponse {
    let (mut files, mut problems) = cuts.scan();
    // A directory that does not respond must not be touched.
    if problems.is_empty() && request.cursor.is_empty() {
        cuts.unexported.forget_missing();
    }
    let mut files = files.split_off(request.cursor.as_str()).into_iter();
    let mut response = m::ListMirrorCutsResponse::default();
    for (_, path) in files.by_ref().take(CUTS_PER_REQUEST_MAX) {
        match CutFile::open(&path) {
            Ok(CutFile { mut cut, .. }) => {
                cut.needs_export = unexported::is_last_copy(&cut) && cuts.unexported.update(&path);
                response.cuts.push(cut);
            }
            Err(e) if e.kind() == io::ErrorKind::NotFound => {}
            Err(e) => problems.push(format!(
                "{}: {e}; move the file out of its directory",
                path.display()
            )),
        }
    }
    response.cuts.retain(|cut| {
        (request.mirror_name.is_empty() || cut.mirror_name == request.mirror_name)
            && rights.may(Describe, Resource::mirror(&cut.mirror_name))
            && rights.may(Describe, Resource::topic(&cut.topic_name))
    });
    // Paths need what DescribeLogDirs needs.
    if !problems.is_empty() && !rights.may(Describe, Resource::CLUSTER) {
        problems = vec![
            "some saved truncations cannot be read; showing which ones requires DESCRIBE on the \
             cluster"
                .into(),
        ];
    }
    response.problems = problems.into_iter().map(Into::into).collect();
    response.next_cursor = files.next().unwrap_or_default().0.into();
    response
}

impl Truncations {
    /// Serves ReadMirrorCut.
    pub async fn read(
        self: &Arc<Self>,
        caller: &Caller,
        request: m::ReadMirrorCutRequest,
    ) -> Result<m::ReadMirrorCutResponse, MirrorError> {
        on_disk(self, caller, move |cuts, rights| {
            let unknown = || {
                MirrorError::InvalidRequest(
                    "this broker has no saved truncation with that id".into(),
                )
            };
            let path = cuts.find(&request.cut_id).ok_or_else(unknown)?;
            let file = CutFile::open(&path).map_err(storage_error)?;
            if !rights.check(Describe, Resource::mirror(&file.cut.mirror_name)) {
                return Err(unknown());
            }
            need(rights, Read, Resource::topic(&file.cut.topic_name))?;
            file.page(request.position).map_err(storage_error)
        })
        .await
    }

    /// Serves DeleteMirrorCuts.
    pub async fn delete(
        self: &Arc<Self>,
        caller: &Caller,
        mut request: m::DeleteMirrorCutsRequest,
    ) -> Result<m::DeleteMirrorCutsResponse, MirrorError> {
        if request.cut_ids.len() + request.exported_ids.len() > CUTS_PER_REQUEST_MAX {
            let text =
                format!("a request can contain at most {CUTS_PER_REQUEST_MAX} truncation ids");
            return Err(MirrorError::InvalidRequest(text));
        }
        if !request.exported_ids.is_empty() {
            self.mark_exported(caller, &request).await?;
            return Ok(m::DeleteMirrorCutsResponse::default());
        }
        request.cut_ids.sort();
        request.cut_ids.dedup();
        let history = self.history.clone();
        let author = caller.author();
        on_disk(self, caller, move |cuts, rights| {
            let mut response = m::DeleteMirrorCutsResponse::default();
            let mut paths = Vec::new();
            for id in request.cut_ids {
                let Some(path) = cuts.find(&id) else { continue };
                let cut = CutFile::open(&path).map_err(storage_error)?.cut;
                if rights.check(Describe, Resource::mirror(&cut.mirror_name)) {
                    need(rights, Alter, Resource::mirror(&cut.mirror_name))?;
                    need(rights, Delete, Resource::topic(&cut.topic_name))?;
                    response.deleted_ids.push(id);
                    paths.push((path, cut));
                }
            }
            for (path, cut) in &paths {
                // The mark goes first, so that a crash leaves no mark without its file.
                unexported::remove_mark(path).map_err(storage_error)?;
                cuts.remove(path).map_err(storage_error)?;
                cuts.unexported.update(path);
                let text = format!("deletion of saved truncation {} by {author}", cut.cut_id);
                let (mirror, topic) = (&cut.mirror_name, &cut.topic_name);
                let effect = Effect::new(Act::DeleteSaved, &author).count(topic, cut.record_count);
                let event = Event::of_topic(mirror, topic, EventKind::Command, text);
                history.record(event.with_effect(effect));
            }
            let mut changed = cuts.working_dirs().filter(|_| !paths.is_empty());
            changed
                .try_for_each(file::sync_dir)
                .map_err(storage_error)?;
            Ok(response)
        })
        .await
    }

    async fn mark_exported(
        self: &Arc<Self>,
        caller: &Caller,
        request: &m::DeleteMirrorCutsRequest,
    ) -> Result<(), MirrorError> {
        if !request.cut_ids.is_empty() {
            let text = "a request cannot both delete truncations and mark exported ones";
            return Err(MirrorError::InvalidRequest(text.into()));
        }
        let ids = request.exported_ids.clone();
        let work = move |cuts: &KeptCuts, rights: &Rights| mark_exported(cuts, rights, &ids);
        on_disk(self, caller, work).await
    }
}

/// Marks none of the files if a permission is missing. The mark ends a notice for all operators, so
/// it needs ALTER on the mirror.
fn mark_exported(cuts: &KeptCuts, rights: &Rights, ids: &[Str]) -> Result<(), MirrorError> {
    let mut paths = Vec::new();
    for path in ids.iter().filter_map(|id| cuts.find(id)) {
        let cut = CutFile::open(&path).map_err(storage_error)?.cut;
        if rights.check(Describe, Resource::mirror(&cut.mirror_name)) {
            need(rights, Alter, Resource::mirror(&cut.mirror_name))?;
            need(rights, Read, Resource::topic(&cut.topic_name))?;
            paths.push(path);
        }
    }
    for path in &paths {
        cuts.unexported.mark_exported(path).map_err(storage_error)?;
    }
    let mut changed = cuts.working_dirs().filter(|_| !paths.is_empty());
    changed.try_for_each(file::sync_dir).map_err(storage_error)
}
