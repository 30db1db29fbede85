//! Serves the requests with which an undo begins and ends, so that the brokers can report an undo
//! that is unfinished. Each request is one commit to the metadata, and can be repeated.

use tarn_controller::Ctx;
use tarn_metadata::Image;
use tarn_mirror_control::commands::undo;
use tarn_mirror_control::error::MirrorError;
use tarn_mirror_control::history::{Event, EventKind};
use tarn_mirror_control::revision::Caller;
use tarn_mirror_model::archive::ArchiveAction;
use tarn_mirror_model::effect::{Act, Effect};
use tarn_wire::messages::{MirrorArchiveRequest as Request, MirrorArchiveResponse as Response};

use super::Archive;

impl Archive {
    /// Serves [`ArchiveAction::BeginUndo`] and [`ArchiveAction::EndUndo`].
    pub(super) async fn mark_undo(
        &self,
        caller: &Caller,
        action: ArchiveAction,
        request: &Request,
    ) -> Result<Response, MirrorError> {
        let owned = request.clone();
        let now_ms = self.broker.now_ms();
        let decide = move |image: &Image, _: &mut Ctx| {
            let mirror = &owned.mirror_name;
            let records = match action {
                ArchiveAction::BeginUndo => undo::begin(image, mirror, &owned.topics, now_ms)?,
                _ => undo::end(image, mirror, &owned.topics, owned.restore_id),
            };
            Ok::<_, MirrorError>((records, ()))
        };
        self.broker.controller.submit("mark undos", decide).await?;
        let (what, act) = match action {
            ArchiveAction::BeginUndo => ("begun", Act::BeginUndo),
            _ if request.is_abandoned => ("abandoned", Act::AbandonUndo),
            _ => return Ok(Response::default()),
        };
        let author = caller.author();
        for topic in &request.topics {
            let text = format!("undo {what} by {author}");
            let event = Event::of_topic(&request.mirror_name, topic, EventKind::Archive, text);
            let effect = Effect::new(act, &author);
            self.history.record(event.with_effect(effect));
        }
        Ok(Response::default())
    }
}
