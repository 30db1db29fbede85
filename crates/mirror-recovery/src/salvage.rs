//! Serves SalvageMirrorTopics, which saves the committed records that a failover has left at the
//! source (docs/failback.md).
//!
//! A run makes one attempt at the partitions that this broker leads, and ends if nobody polls it.
//! The saved files are its only state: the tool lists them on all brokers, and begins another run
//! after a failure.

mod failback;
mod local;
mod output;
mod partition;
mod problem;
mod ranges;
mod reader;
mod resent;
mod run;
mod select;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tarn_mirror_control::access::need;
use tarn_mirror_control::describe::Describer;
use tarn_mirror_control::error::{MirrorError, unavailable};
use tarn_mirror_control::history::{Event, EventKind, History};
use tarn_mirror_control::revision::Caller;
use tarn_mirror_model::effect::{Act, Effect};
use tarn_mirror_model::words::count;
use tarn_security::acl::Operation::{Alter, Describe, Read};
use tarn_security::acl::Resource;
use tarn_wire::messages::{SalvageMirrorTopicsRequest, SalvageMirrorTopicsResponse};
use tarn_wire::{Str, Uuid};
use tokio::sync::Notify;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::loss::Losses;

/// Runs on one broker at a time.
const RUNS_MAX: usize = 4;
/// A run ends when nobody has polled it for this long.
const IDLE_MAX: Duration = Duration::from_secs(15);
/// How long a request waits for the end of its run.
const POLL_WAIT: Duration = Duration::from_secs(1);

#[derive(Default)]
struct Running {
    /// What no response has had yet.
    news: Mutex<SalvageMirrorTopicsResponse>,
    error: Mutex<Option<MirrorError>>,
    polled: Notify,
    ended: CancellationToken,
}

/// The salvages on this broker.
pub struct Salvages {
    describer: Arc<Describer>,
    losses: Arc<Losses>,
    history: History,
    /// By mirror and id.
    runs: Mutex<HashMap<(Str, Uuid), Arc<Running>>>,
}

impl Salvages {
    pub(crate) fn new(
        describer: &Arc<Describer>,
        losses: &Arc<Losses>,
        history: &History,
    ) -> Arc<Salvages> {
        Arc::new(Salvages {
            describer: describer.clone(),
            losses: losses.clone(),
            history: history.clone(),
            runs: Mutex::default(),
        })
    }

    /// Serves SalvageMirrorTopics.
    pub async fn serve(
        self: &Arc<Self>,
        caller: &Caller,
        request: SalvageMirrorTopicsRequest,
    ) -> Result<SalvageMirrorTopicsResponse, MirrorError> {
        let mirror = request.mirror_name.clone();
        need(&caller.rights, Describe, Resource::mirror(&mirror))?;
        let mut id = request.run_id;
        if id.is_zero() {
            self.check(caller, &request)?;
            id = self.begin(caller, request)?;
        }
        let key = (mirror, id);
        let running = self.runs.lock().get(&key).cloned();
        let running = running.ok_or_else(|| unavailable("the broker has ended the salvage"))?;
        running.polled.notify_one();
        if timeout(POLL_WAIT, running.ended.cancelled()).await.is_ok() {
            self.runs.lock().remove(&key);
            id = Uuid::ZERO;
        }
        if let Some(error) = running.error.lock().take() {
            return Err(error);
        }
        let mut response = std::mem::take(&mut *running.news.lock());
        response.run_id = id;
        Ok(response)
    }

    fn check(
        &self,
        caller: &Caller,
        request: &SalvageMirrorTopicsRequest,
    ) -> Result<(), MirrorError> {
        let mirror = &request.mirror_name;
        if !request.dry_run {
            need(&caller.rights, Alter, Resource::mirror(mirror))?;
        }
        for topic in &request.topics {
            need(&caller.rights, Read, Resource::topic(topic))?;
        }
        let image = self.describer.broker.image();
        if image.mirror(mirror).is_none() {
            return Err(MirrorError::UnknownMirror(mirror.to_string()));
        }
        Ok(())
    }

    fn begin(
        self: &Arc<Self>,
        caller: &Caller,
        request: SalvageMirrorTopicsRequest,
    ) -> Result<Uuid, MirrorError> {
        let id = Uuid::random();
        let key = (request.mirror_name.detach(), id);
        let running = Arc::new(Running::default());
        let mut runs = self.runs.lock();
        if runs.len() >= RUNS_MAX {
            return Err(unavailable(format!("{RUNS_MAX} salvages are running")));
        }
        runs.insert(key.clone(), running.clone());
        let author = caller.author();
        let own = self.clone();
        let job = async move {
            let work = async {
                *running.error.lock() = own.run(request, &running, &author).await.err();
                running.ended.cancel();
                std::future::pending::<()>().await;
            };
            let idle =
                async { while timeout(IDLE_MAX, running.polled.notified()).await.is_ok() {} };
            tokio::select! {
                () = work => {}
                () = idle => {}
            }
            own.runs.lock().remove(&key);
        };
        let threads = self.describer.data.threads();
        self.describer.broker.tasks.spawn_on(&threads, job);
        Ok(id)
    }

    async fn run(
        &self,
        request: SalvageMirrorTopicsRequest,
        running: &Running,
        author: &str,
    ) -> Result<(), MirrorError> {
        let saved = run::run(&self.describer, &self.losses, &request, &running.news).await?;
        let mut effect = Effect::new(Act::Salvage, author);
        for (topic, records) in saved.iter().filter(|(_, records)| *records > 0) {
            effect = effect.count(topic, *records);
        }
        let records: i64 = effect.counts.values().sum();
        if records > 0 && !request.dry_run {
            let text = format!("salvage of {} by {author}", count(records, "record"));
            let event = Event::of_mirror(&request.mirror_name, EventKind::Failover, text);
            self.history.record(event.with_effect(effect));
        }
        Ok(())
    }
}
