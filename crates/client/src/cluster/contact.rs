//! Keeps commands away from a Tarn broker that has no contact with the active controller. Such a
//! broker still responds, but it cannot commit a change, and its metadata may be stale (C-7).

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tarn_types::{BoxFuture, NodeId};
use tarn_wire::messages::ApiVersionsRequest;
use tarn_wire::{ApiKey, ErrorCode, ErrorForm, Request, Str};
use tokio::time::{Instant, sleep, timeout};

use super::{Cluster, MetadataTopics, QUESTION_TRIES_MAX, TRIES_MAX, metadata_request};
use crate::race::first_success;
use crate::{ClientError, Handle, HostPort, Peer, Result};

/// How long a broker that has reported contact is used without another check.
const CONFIRMED_FOR: Duration = Duration::from_millis(500);
/// How long the other brokers have to respond, once one has reported no contact.
const SEARCH_LIMIT: Duration = Duration::from_secs(3);
/// The pause after a search that found no broker with contact.
const SEARCH_AGAIN_AFTER: Duration = Duration::from_secs(5);
/// How long a change waits for a controller. A broker waits equally long.
const CONTROLLER_WAIT_MAX: Duration = Duration::from_secs(20);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Whether a broker follows an active controller. The numbers are used on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i8)]
pub enum ControllerContact {
    /// It does.
    Current = 1,
    /// It does not, but not for longer than an election takes.
    Electing = 2,
    /// The broker is cut off, or the quorum is down.
    Lost = 3,
}

/// Enables the check for a cluster.
#[derive(Clone)]
pub struct ContactCheck(Arc<dyn Fn(&Peer) + Send + Sync>);

impl ContactCheck {
    /// `on_stale` is called with the broker that is used if no reachable one has contact.
    pub fn new(on_stale: impl Fn(&Peer) + Send + Sync + 'static) -> ContactCheck {
        ContactCheck(Arc::new(on_stale))
    }
}

impl fmt::Debug for ContactCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ContactCheck")
    }
}

/// The results of recent checks.
#[derive(Debug, Default)]
pub(super) struct Contacts {
    confirmed_at: HashMap<Peer, Instant>,
    /// The broker that is used while none has contact, and when it was chosen.
    fallback: Option<(Handle, Instant)>,
}

/// The report of a broker without contact.
struct Stale {
    handle: Handle,
    is_electing: bool,
    metadata_offset: i64,
}

/// Whether a second request has the effect and the response of the first.
fn is_repeatable(key: ApiKey) -> bool {
    matches!(
        key,
        ApiKey::REMOVE_TOPICS_FROM_MIRROR
            | ApiKey::PAUSE_MIRROR_TOPICS
            | ApiKey::INCREMENTAL_ALTER_CONFIGS
            | ApiKey::CREATE_ACLS
    )
}

fn has_error(response: &impl ErrorForm, wanted: ErrorCode) -> bool {
    let mut found = false;
    response.each_error(&mut |code| found |= code == wanted);
    found
}

impl Cluster {
    /// The broker whose metadata is in use, if no reachable broker has a controller.
    pub fn stale_broker(&self) -> Option<Peer> {
        let contacts = self.inner.contacts.lock();
        let (handle, _) = contacts.fallback.as_ref()?;
        Some(handle.peer().clone())
    }

    /// Waits until a reachable broker has a controller.
    ///
    /// # Errors
    /// [`ClientError::NoController`] if none has one in time, and those of [`Cluster::any`].
    pub async fn await_controller(&self) -> Result<()> {
        let began = Instant::now();
        loop {
            self.any().await?;
            let Some(peer) = self.stale_broker() else {
                return Ok(());
            };
            if began.elapsed() >= CONTROLLER_WAIT_MAX {
                return Err(ClientError::NoController(peer));
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Sends a request to the broker that `choose` returns. If it fails for lack of a controller,
    /// it is sent again, provided that it has changed nothing or is safe to repeat.
    ///
    /// # Errors
    /// Those of `choose`, and any [`ClientError`].
    pub async fn call_through<R, E, F>(
        &self,
        choose: impl Fn() -> F,
        request: &R,
    ) -> std::result::Result<R::Response, E>
    where
        R: Request,
        E: From<ClientError>,
        F: Future<Output = std::result::Result<Handle, E>>,
    {
        let began = Instant::now();
        let mut may_repeat = is_repeatable(R::KEY);
        loop {
            let handle = choose().await?;
            let response = handle.call(request).await?;
            if self.inner.options.contact_check.is_none() || !handle.versions().reports_contact {
                return Ok(response);
            }
            let is_rejected = has_error(&response, ErrorCode::NOT_CONTROLLER);
            if is_rejected && began.elapsed() < CONTROLLER_WAIT_MAX {
                sleep(RETRY_PAUSE).await;
                continue;
            }
            let is_undecided = has_error(&response, ErrorCode::REQUEST_TIMED_OUT);
            if !(is_undecided && may_repeat) || self.unless_cut_off(handle).await.is_ok() {
                return Ok(response);
            }
            may_repeat = false;
        }
    }

    /// A broker with a controller, after an election if necessary. If there is none, the broker
    /// with the newest metadata, so that a cluster without a quorum can still be examined.
    pub(super) fn any_current<'a>(
        &'a self,
        check: &'a ContactCheck,
    ) -> BoxFuture<'a, Result<Handle>> {
        Box::pin(async move {
            let began = Instant::now();
            loop {
                let (handle, stale) = self.any_checked().await?;
                let Some(stale) = stale else {
                    return Ok(handle);
                };
                if let Some(fallback) = self.recent_fallback() {
                    return Ok(fallback);
                }
                let reports = match self.search(stale).await {
                    Ok(current) => {
                        // An open connection would be preferred again.
                        self.inner.peers.lock().remove(handle.peer());
                        return Ok(current);
                    }
                    Err(reports) => reports,
                };
                let is_electing = reports.iter().any(|report| report.is_electing);
                if is_electing && began.elapsed() < CONTROLLER_WAIT_MAX {
                    sleep(RETRY_PAUSE).await;
                    continue;
                }
                let newest = reports
                    .into_iter()
                    .max_by_key(|report| report.metadata_offset);
                let fallback = newest.map_or(handle, |report| report.handle);
                self.inner.contacts.lock().fallback = Some((fallback.clone(), Instant::now()));
                (check.0)(fallback.peer());
                return Ok(fallback);
            }
        })
    }

    /// Rejects a broker that has lost the controller while another one has it.
    pub(super) fn unless_cut_off(&self, handle: Handle) -> BoxFuture<'_, Result<Handle>> {
        Box::pin(async move {
            let began = Instant::now();
            loop {
                let Some(stale) = self.check_contact(&handle).await? else {
                    return Ok(handle);
                };
                if !stale.is_electing || began.elapsed() >= CONTROLLER_WAIT_MAX {
                    break;
                }
                sleep(RETRY_PAUSE).await;
            }
            self.any().await?;
            if self.stale_broker().is_some() || self.check_contact(&handle).await?.is_none() {
                return Ok(handle);
            }
            Err(ClientError::NoController(handle.peer().clone()))
        })
    }

    fn recent_fallback(&self) -> Option<Handle> {
        let (handle, chosen_at) = self.inner.contacts.lock().fallback.clone()?;
        (!handle.is_closed() && chosen_at.elapsed() < SEARCH_AGAIN_AFTER).then_some(handle)
    }

    /// Any broker that responds to the check, with the result.
    async fn any_checked(&self) -> Result<(Handle, Option<Stale>)> {
        let mut errors = Vec::new();
        for _ in 0..QUESTION_TRIES_MAX {
            let handle = self.any_reachable().await?;
            match self.check_contact(&handle).await {
                Ok(stale) => return Ok((handle, stale)),
                Err(error) => errors.push(error),
            }
        }
        Err(ClientError::NoBroker(errors))
    }

    /// `None` if the broker has contact, or does not report it.
    async fn check_contact(&self, handle: &Handle) -> Result<Option<Stale>> {
        if !handle.versions().reports_contact {
            self.inner.contacts.lock().fallback = None;
            return Ok(None);
        }
        let is_recent = |at: &Instant| at.elapsed() < CONFIRMED_FOR;
        let peer = handle.peer();
        if self
            .inner
            .contacts
            .lock()
            .confirmed_at
            .get(peer)
            .is_some_and(is_recent)
        {
            return Ok(None);
        }
        let request = ApiVersionsRequest {
            client_software_name: Str::from("tarn"),
            client_software_version: Str::from(env!("CARGO_PKG_VERSION")),
            ..Default::default()
        };
        let response = handle.call(&request).await?;
        let is_electing = response.controller_contact == ControllerContact::Electing as i8;
        if is_electing || response.controller_contact == ControllerContact::Lost as i8 {
            return Ok(Some(Stale {
                handle: handle.clone(),
                is_electing,
                metadata_offset: response.finalized_features_epoch,
            }));
        }
        let mut contacts = self.inner.contacts.lock();
        contacts.confirmed_at.retain(|_, at| is_recent(at));
        contacts.confirmed_at.insert(peer.clone(), Instant::now());
        contacts.fallback = None;
        Ok(None)
    }

    /// Checks the other brokers concurrently. Returns the first with contact, or all reports.
    async fn search(&self, first: Stale) -> std::result::Result<Handle, Vec<Stale>> {
        let mut peers = self.candidates();
        for peer in brokers_named_by(&first.handle).await {
            if peers.iter().all(|known| known.address != peer.address) {
                peers.push(peer);
            }
        }
        peers.retain(|peer| peer.address != first.handle.peer().address);
        let is_electing = first.is_electing;
        let reports = Mutex::new(vec![first]);
        let attempt = |peer: Peer| {
            let reports = &reports;
            async move {
                let handle = self.connect(&peer).await?;
                loop {
                    let Some(stale) = self.check_contact(&handle).await? else {
                        return Ok(handle);
                    };
                    // A silent broker must not hide the end of an election.
                    let is_final = !(is_electing && stale.is_electing);
                    reports.lock().push(stale);
                    if is_final {
                        return Err(ClientError::NoController(peer));
                    }
                    sleep(RETRY_PAUSE).await;
                }
            }
        };
        let attempts = peers.into_iter().map(attempt).collect();
        let found = timeout(SEARCH_LIMIT, first_success(attempts, Duration::ZERO)).await;
        match found {
            Ok(Ok(handle)) => Ok(handle),
            _ => Err(reports.into_inner()),
        }
    }
}

/// The brokers in stale metadata. They are only tried, and do not enter the view of the cluster.
async fn brokers_named_by(handle: &Handle) -> Vec<Peer> {
    let request = metadata_request(&MetadataTopics::None);
    let Ok(response) = handle.call(&request).await else {
        return Vec::new();
    };
    let peers = response.brokers.iter().filter_map(|broker| {
        let address = HostPort {
            host: broker.host.detach(),
            port: u16::try_from(broker.port).ok()?,
        };
        let node = Some(NodeId(broker.node_id));
        Some(Peer { address, node })
    });
    peers.take(TRIES_MAX).collect()
}
