//! The tickets that clients get with their keytabs.
//!
//! Each principal, keytab and broker has its own cache, which outlives the client: a mirror that is
//! reconfigured while the KDC is down keeps its tickets. A cache is replaced only by one that has a
//! new ticket, and a connection waits for the KDC only if there is no valid one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use arc_swap::ArcSwapOption;
use parking_lot::Mutex;
use tarn_gssapi::{Credential, Error, Initiator, MemoryCache, Name};

use super::on_thread;

/// Who asks for a ticket, and for whom.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TicketKey {
    pub(super) principal: String,
    pub(super) keytab: String,
    /// `SERVICE@HOST`.
    pub(super) service: String,
}

struct Ticket {
    cache: MemoryCache,
    renew_at: Instant,
    expires_at: Instant,
    was_rejected: AtomicBool,
}

impl Ticket {
    fn is_due(&self) -> bool {
        Instant::now() >= self.renew_at || self.was_rejected.load(Ordering::Relaxed)
    }
}

/// The current ticket of one [`TicketKey`].
pub(in crate::sasl) struct TicketSlot {
    key: TicketKey,
    current: ArcSwapOption<Ticket>,
    /// Held by the thread that asks the KDC, so a KDC that hangs costs one thread for each slot.
    requesting: Arc<tokio::sync::Mutex<()>>,
}

impl TicketSlot {
    /// Also forgets the slots that nobody uses and that have no valid ticket.
    pub(super) fn of(key: TicketKey) -> Arc<TicketSlot> {
        static SLOTS: Mutex<BTreeMap<TicketKey, Arc<TicketSlot>>> = Mutex::new(BTreeMap::new());
        let mut slots = SLOTS.lock();
        slots.retain(|_, slot| Arc::strong_count(slot) > 1 || slot.valid().is_some());
        let slot = slots.entry(key.clone()).or_insert_with(|| {
            Arc::new(TicketSlot {
                key,
                current: ArcSwapOption::empty(),
                requesting: Arc::default(),
            })
        });
        slot.clone()
    }

    fn valid(&self) -> Option<Arc<Ticket>> {
        let current = self.current.load_full();
        current.filter(|ticket| Instant::now() < ticket.expires_at)
    }

    /// The broker may have a new key, so the next connection renews the ticket.
    pub(in crate::sasl) fn rejected(&self) {
        if let Some(ticket) = self.valid() {
            ticket.was_rejected.store(true, Ordering::Relaxed);
        }
    }

    /// Begins to authenticate. If this is cancelled, a request to the KDC continues, and a later
    /// call finds its ticket.
    pub(super) async fn initiate(self: Arc<Self>) -> Result<(Initiator, Vec<u8>), String> {
        let ticket = match self.valid() {
            Some(ticket) => ticket,
            None => {
                let turn = self.requesting.clone().lock_owned().await;
                let slot = self.clone();
                let request = move || {
                    let _turn = turn;
                    slot.valid().map_or_else(|| slot.request(), Ok)
                };
                on_thread(request).await?
            }
        };
        if ticket.is_due() {
            self.renew_in_background();
        }
        on_thread(move || {
            let principal = Name::principal(&self.key.principal)?;
            let credential = Credential::of_cache(&principal, &ticket.cache)?;
            credential.initiate(Name::service(&self.key.service)?)
        })
        .await
    }

    fn renew_in_background(self: &Arc<Self>) {
        let Ok(turn) = self.requesting.clone().try_lock_owned() else {
            return;
        };
        let slot = self.clone();
        tokio::spawn(on_thread(move || {
            let _turn = turn;
            let TicketKey {
                principal, service, ..
            } = &slot.key;
            slot.request().map(drop).inspect_err(|error| {
                tracing::warn!(principal, service, %error, "cannot renew a Kerberos ticket");
            })
        }));
    }

    /// Blocks until the KDC has responded, or the library gives up.
    fn request(&self) -> Result<Arc<Ticket>, Error> {
        static CACHES: AtomicU64 = AtomicU64::new(0);
        let cache = MemoryCache::new(&format!("tarn-{}", CACHES.fetch_add(1, Ordering::Relaxed)));
        let principal = Name::principal(&self.key.principal)?;
        let credential = Credential::of_client(&principal, &self.key.keytab, &cache)?;
        let (initiator, _) = credential.initiate(Name::service(&self.key.service)?)?;
        let (now, lifetime) = (Instant::now(), initiator.lifetime());
        let ticket = Arc::new(Ticket {
            cache,
            renew_at: now + lifetime / 2,
            // The rest is for the time until the broker has read it, and for its clock.
            expires_at: now + lifetime - lifetime / 10,
            was_rejected: AtomicBool::new(false),
        });
        self.current.store(Some(ticket.clone()));
        Ok(ticket)
    }
}
