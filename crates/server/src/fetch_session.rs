//! Incremental fetch sessions (KIP-227): which partitions a client follows, and what it was sent
//! last. Pure; the clock comes in as `now_ms`.
//!
//! Not here: reading partitions (`tarn_replica`), the wire form (`handlers::fetch`). Public for the
//! regression gates (`tarn-gates`).

use std::collections::HashMap;
use std::hash::{Hash, Hasher};

use tarn_types::LeaderEpoch;
use tarn_wire::{ErrorCode, Str, Uuid};

/// How a session names topics; it never changes within a session.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum TopicKey {
    /// Fetch versions below 13.
    Name(Str),
    /// Fetch 13 and above.
    Id(Uuid),
}

/// Hashes an ID with one write instead of three, because a Fetch looks up each of its partitions.
impl Hash for TopicKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        match self {
            TopicKey::Name(name) => name.hash(state),
            TopicKey::Id(id) => state.write(&id.0),
        }
    }
}

impl TopicKey {
    fn is_id(&self) -> bool {
        matches!(self, TopicKey::Id(_))
    }
}

/// A partition within a session.
pub type PartitionKey = (TopicKey, i32);

/// What the client wants of one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Wanted {
    /// First offset wanted.
    pub fetch_offset: i64,
    /// Most bytes of this partition in one answer.
    pub max_bytes: i32,
    /// Leader epoch the client knows, if any.
    pub current_leader_epoch: LeaderEpoch,
    /// Epoch of the last record the client has, if any.
    pub last_fetched_epoch: LeaderEpoch,
    /// Log start of a follower, −1 = a consumer.
    pub log_start_offset: i64,
}

/// What the client was sent of one partition last; `None` fields force the next answer to name it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LastSent {
    /// High watermark.
    pub high_watermark: i64,
    /// Log start offset.
    pub log_start_offset: i64,
}

#[derive(Debug)]
struct Entry {
    key: PartitionKey,
    wanted: Wanted,
    last_sent: Option<LastSent>,
    /// Partitions are read by ascending position. Those that gave data move to the end, so that
    /// none starves.
    position: u64,
}

/// One session. The slot of a partition changes only when the session forgets a partition.
#[derive(Debug)]
pub(crate) struct Session {
    epoch: i32,
    by_id: bool,
    used_ms: i64,
    /// By slot.
    entries: Vec<Entry>,
    slots: HashMap<PartitionKey, usize>,
    /// The slots as [`Session::in_order`] last sorted them. Empty after a slot has changed.
    order: Vec<usize>,
    /// The slots with a position below this one have not moved since they were sorted.
    sorted_below: u64,
    next_position: u64,
}

impl Session {
    /// Returns the partition's slot. A new partition gets the slot after all others.
    fn put(&mut self, key: PartitionKey, wanted: Wanted) -> usize {
        if let Some(&slot) = self.slots.get(&key) {
            let entry = &mut self.entries[slot];
            if entry.wanted.current_leader_epoch != wanted.current_leader_epoch {
                // A client drops the response to a request of an earlier leader epoch.
                entry.last_sent = None;
            }
            entry.wanted = wanted;
            return slot;
        }
        let slot = self.entries.len();
        self.slots.insert(key.clone(), slot);
        self.entries.push(Entry {
            key,
            wanted,
            last_sent: None,
            position: self.next_position,
        });
        self.next_position += 1;
        slot
    }

    fn forget(&mut self, key: &PartitionKey) {
        let Some(slot) = self.slots.remove(key) else {
            return;
        };
        self.entries.swap_remove(slot);
        self.order.clear();
        self.sorted_below = 0;
        if let Some(moved) = self.entries.get(slot) {
            self.slots.insert(moved.key.clone(), slot);
        }
    }

    /// The partitions in reading order. Most requests of a follower never ask for it.
    fn in_order(&mut self) -> impl Iterator<Item = &Entry> {
        let entries = &self.entries;
        self.order.extend(self.order.len()..entries.len());
        let mut unmoved = 0;
        for at in 0..self.order.len() {
            if entries[self.order[at]].position < self.sorted_below {
                self.order.swap(unmoved, at);
                unmoved += 1;
            }
        }
        self.order[unmoved..].sort_unstable_by_key(|&slot| entries[slot].position);
        self.sorted_below = self.next_position;
        self.order.iter().map(move |&slot| &entries[slot])
    }

    /// The slots of `keys`. `None` unless they are as many as the session has, and it has each.
    pub(crate) fn slots_of(&self, keys: &[PartitionKey]) -> Option<Vec<usize>> {
        if keys.len() != self.entries.len() {
            return None;
        }
        let slot = |key: &PartitionKey| self.slots.get(key).copied();
        keys.iter().map(slot).collect()
    }

    /// As [`SessionCache::note_sent`]. A `slot` saves the lookup, if the partition is still there.
    pub(crate) fn note_sent(
        &mut self,
        key: &PartitionKey,
        slot: Option<usize>,
        sent: LastSent,
        urgent: bool,
        has_data: bool,
    ) -> bool {
        let slot = slot.filter(|&slot| self.entries.get(slot).is_some_and(|it| it.key == *key));
        let Some(slot) = slot.or_else(|| self.slots.get(key).copied()) else {
            return true;
        };
        let entry = &mut self.entries[slot];
        let changed = urgent || has_data || entry.last_sent != Some(sent);
        // After an error the next good answer is news, whatever the offsets are.
        entry.last_sent = if urgent { None } else { Some(sent) };
        if has_data {
            entry.position = self.next_position;
            self.next_position += 1;
        }
        changed
    }
}

/// A session idle for this long gives way to a new one when the cache is full (Kafka's figure).
const EVICTABLE_AFTER_MS: i64 = 120_000;

/// What to read for a request.
#[derive(Debug, PartialEq, Eq)]
pub struct Plan {
    /// The session to answer with; 0 = none.
    pub session_id: i32,
    /// Whether unchanged partitions are left out of the answer.
    pub incremental: bool,
    /// Partitions in reading order.
    pub partitions: Vec<(PartitionKey, Wanted)>,
}

/// The session part of a request.
#[derive(Debug)]
pub struct Asked {
    /// Session of the request; 0 = none yet.
    pub session_id: i32,
    /// Its epoch: 0 makes a session, −1 ends it.
    pub session_epoch: i32,
    /// Whether topics are named by id.
    pub by_id: bool,
    /// Partitions that are new or changed.
    pub partitions: Vec<(PartitionKey, Wanted)>,
    /// Partitions that leave the session.
    pub forgotten: Vec<PartitionKey>,
}

impl Asked {
    /// Whether it continues a session. It may then name a partition more than once.
    pub(crate) fn is_incremental(&self) -> bool {
        self.session_epoch != INITIAL_EPOCH && self.session_epoch != FINAL_EPOCH
    }
}

/// Limits of the cache.
#[derive(Debug, Clone, Copy)]
pub struct SessionLimits {
    /// `max.incremental.fetch.session.cache.slots`; with 0 there are no sessions.
    pub sessions: usize,
    /// `fetch.session.max.partitions`.
    pub partitions_per_session: usize,
    /// `fetch.sessions.max.partitions`: all sessions together.
    pub partitions: usize,
}

/// All sessions of a broker.
#[derive(Debug)]
pub struct SessionCache {
    sessions: HashMap<i32, Session>,
    /// Partitions of all sessions.
    partitions: usize,
    limits: SessionLimits,
}

const INITIAL_EPOCH: i32 = 0;
const FINAL_EPOCH: i32 = -1;

impl SessionCache {
    /// An empty cache.
    pub fn new(limits: SessionLimits) -> SessionCache {
        SessionCache {
            sessions: HashMap::new(),
            partitions: 0,
            limits,
        }
    }

    fn remove(&mut self, id: i32) {
        if let Some(session) = self.sessions.remove(&id) {
            self.partitions -= session.entries.len();
        }
    }

    /// Decides what a request reads. `random` gives ids for new sessions. The error is the code of
    /// the whole answer.
    pub fn begin(
        &mut self,
        asked: Asked,
        now_ms: i64,
        mut random: impl FnMut() -> i32,
    ) -> Result<Plan, ErrorCode> {
        if !asked.is_incremental() {
            if asked.session_id != 0 {
                self.remove(asked.session_id);
            }
            let session_id = if asked.session_epoch == FINAL_EPOCH {
                0
            } else {
                self.create(&asked, now_ms, &mut random)
            };
            return Ok(Plan {
                session_id,
                incremental: false,
                partitions: asked.partitions,
            });
        }
        let session_id = asked.session_id;
        self.advance(asked, now_ms, |_, _| ())?;
        self.plan(session_id)
    }

    pub(crate) fn session(&mut self, session_id: i32) -> Option<&mut Session> {
        self.sessions.get_mut(&session_id)
    }

    /// All partitions of a session, for an incremental request that was applied to it.
    pub(crate) fn plan(&mut self, session_id: i32) -> Result<Plan, ErrorCode> {
        let Some(session) = self.sessions.get_mut(&session_id) else {
            return Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
        };
        let entries = session.in_order();
        let partitions = entries.map(|it| (it.key.clone(), it.wanted)).collect();
        Ok(Plan {
            session_id,
            incremental: true,
            partitions,
        })
    }

    /// Applies an incremental request to its session. `changed` gets the slot of each partition
    /// that the request names.
    pub(crate) fn advance(
        &mut self,
        asked: Asked,
        now_ms: i64,
        mut changed: impl FnMut(usize, Wanted),
    ) -> Result<(), ErrorCode> {
        let session = self
            .sessions
            .get_mut(&asked.session_id)
            .ok_or(ErrorCode::FETCH_SESSION_ID_NOT_FOUND)?;
        if session.epoch != asked.session_epoch {
            return Err(ErrorCode::INVALID_FETCH_SESSION_EPOCH);
        }
        if session.by_id != asked.by_id {
            return Err(ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR);
        }
        let before = session.entries.len();
        for key in &asked.forgotten {
            session.forget(key);
        }
        for (key, wanted) in asked.partitions {
            changed(session.put(key, wanted), wanted);
        }
        session.epoch = next_epoch(session.epoch);
        session.used_ms = now_ms;
        let now = session.entries.len();
        self.partitions = self.partitions - before + now;
        let grew_too_large =
            now > self.limits.partitions_per_session || self.partitions > self.limits.partitions;
        if now > before && grew_too_large {
            // The client begins anew with all it follows, and is then served without a session.
            self.remove(asked.session_id);
            return Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
        }
        Ok(())
    }

    fn create(&mut self, asked: &Asked, now_ms: i64, random: &mut impl FnMut() -> i32) -> i32 {
        let wanted = asked.partitions.len();
        let too_large = wanted > self.limits.partitions_per_session;
        if wanted == 0 || too_large || !self.make_space(wanted, now_ms) {
            return 0;
        }
        let id = loop {
            let id = random() & i32::MAX;
            if id != 0 && !self.sessions.contains_key(&id) {
                break id;
            }
        };
        debug_assert!(
            asked
                .partitions
                .iter()
                .all(|((topic, _), _)| topic.is_id() == asked.by_id)
        );
        let mut session = Session {
            epoch: 1,
            by_id: asked.by_id,
            used_ms: now_ms,
            order: Vec::new(),
            sorted_below: 0,
            entries: Vec::new(),
            slots: HashMap::new(),
            next_position: 0,
        };
        for ((topic, partition), wanted) in &asked.partitions {
            let topic = match topic {
                TopicKey::Name(name) => TopicKey::Name(name.detach()),
                TopicKey::Id(id) => TopicKey::Id(*id),
            };
            session.put((topic, *partition), *wanted);
        }
        self.partitions += session.entries.len();
        self.sessions.insert(id, session);
        id
    }

    /// Lets idle sessions give way until one more of `wanted` partitions fits; false when those
    /// that are left are all in use.
    fn make_space(&mut self, wanted: usize, now_ms: i64) -> bool {
        while self.sessions.len() >= self.limits.sessions
            || self.partitions.saturating_add(wanted) > self.limits.partitions
        {
            let oldest = self
                .sessions
                .iter()
                .min_by_key(|(_, session)| session.used_ms)
                .map(|(id, session)| (*id, session.used_ms));
            match oldest {
                Some((id, used_ms)) if now_ms - used_ms >= EVICTABLE_AFTER_MS => self.remove(id),
                _ => return false,
            }
        }
        true
    }

    /// Whether an incremental answer names the partition; notes what it tells. `urgent` = error,
    /// divergence; `has_data` = records.
    pub fn note_sent(
        &mut self,
        session_id: i32,
        key: &PartitionKey,
        sent: LastSent,
        urgent: bool,
        has_data: bool,
    ) -> bool {
        self.session(session_id)
            .is_none_or(|session| session.note_sent(key, None, sent, urgent, has_data))
    }

    /// Number of sessions.
    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.sessions.len()
    }
}

fn next_epoch(epoch: i32) -> i32 {
    if epoch == i32::MAX { 1 } else { epoch + 1 }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: &'static str) -> PartitionKey {
        (TopicKey::Name(Str::from_static(name)), 0)
    }

    fn wanted(fetch_offset: i64) -> Wanted {
        Wanted {
            fetch_offset,
            max_bytes: 1,
            current_leader_epoch: LeaderEpoch::NONE,
            last_fetched_epoch: LeaderEpoch::NONE,
            log_start_offset: -1,
        }
    }

    fn ask(session_id: i32, session_epoch: i32, names: &[&'static str]) -> Asked {
        let partitions = names.iter().map(|name| (key(name), wanted(0))).collect();
        Asked {
            session_id,
            session_epoch,
            by_id: false,
            partitions,
            forgotten: Vec::new(),
        }
    }

    fn limits(sessions: usize) -> SessionLimits {
        SessionLimits {
            sessions,
            partitions_per_session: 3,
            partitions: 5,
        }
    }

    fn ids() -> impl FnMut() -> i32 {
        let mut next = 0;
        move || {
            next += 1;
            next
        }
    }

    #[test]
    fn a_session_reads_all_its_partitions_and_names_only_the_changed_ones() {
        let mut cache = SessionCache::new(limits(10));
        let full = cache.begin(ask(0, 0, &["a", "b"]), 0, ids()).unwrap();
        assert_eq!((full.session_id, full.incremental), (1, false));
        for name in ["a", "b"] {
            assert!(cache.note_sent(1, &key(name), LastSent::default(), false, false));
        }
        let next = cache.begin(ask(1, 1, &[]), 0, ids()).unwrap();
        assert_eq!((next.partitions.len(), next.incremental), (2, true));
        assert!(!cache.note_sent(1, &key("a"), LastSent::default(), false, false));
        assert!(cache.note_sent(
            1,
            &key("b"),
            LastSent {
                high_watermark: 1,
                log_start_offset: 0
            },
            false,
            false
        ));
        assert!(cache.note_sent(1, &key("a"), LastSent::default(), true, false));
        assert!(
            cache.note_sent(1, &key("a"), LastSent::default(), false, false),
            "after an error the next answer names it"
        );
    }

    #[test]
    fn partitions_with_data_go_to_the_end() {
        let mut cache = SessionCache::new(limits(10));
        cache.begin(ask(0, 0, &["a", "b"]), 0, ids()).unwrap();
        cache.note_sent(1, &key("a"), LastSent::default(), false, true);
        let next = cache.begin(ask(1, 1, &[]), 0, ids()).unwrap();
        assert_eq!(next.partitions[0].0, key("b"));
    }

    #[test]
    fn wrong_ids_epochs_and_naming_have_their_own_errors() {
        let mut cache = SessionCache::new(limits(10));
        cache.begin(ask(0, 0, &["a"]), 0, ids()).unwrap();
        assert_eq!(
            cache.begin(ask(9, 1, &[]), 0, ids()).unwrap_err(),
            ErrorCode::FETCH_SESSION_ID_NOT_FOUND
        );
        assert_eq!(
            cache.begin(ask(1, 2, &[]), 0, ids()).unwrap_err(),
            ErrorCode::INVALID_FETCH_SESSION_EPOCH
        );
        let mut by_id = ask(1, 1, &[]);
        by_id.by_id = true;
        assert_eq!(
            cache.begin(by_id, 0, ids()).unwrap_err(),
            ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR
        );
    }

    #[test]
    fn forgotten_partitions_leave_and_a_final_epoch_closes() {
        let mut cache = SessionCache::new(limits(10));
        cache.begin(ask(0, 0, &["a", "b"]), 0, ids()).unwrap();
        let mut forget = ask(1, 1, &[]);
        forget.forgotten = vec![key("a")];
        assert_eq!(cache.begin(forget, 0, ids()).unwrap().partitions.len(), 1);
        let last = cache.begin(ask(1, -1, &["a"]), 0, ids()).unwrap();
        assert_eq!((last.session_id, cache.len()), (0, 0));
    }

    #[test]
    fn partitions_with_data_move_to_the_end_between_two_plans() {
        let mut cache = SessionCache::new(SessionLimits {
            partitions_per_session: 4,
            ..limits(10)
        });
        let names = ["a", "b", "c", "d"];
        cache.begin(ask(0, 0, &names), 0, ids()).unwrap();
        for (served, expected) in [
            (["c", "a"], ["b", "d", "c", "a"]),
            (["c", "b"], ["d", "a", "c", "b"]),
            (["d", "d"], ["a", "c", "b", "d"]),
        ] {
            for name in served {
                cache.note_sent(1, &key(name), LastSent::default(), false, true);
            }
            let expected = expected.map(|name| (key(name), wanted(0)));
            assert_eq!(cache.plan(1).unwrap().partitions, expected);
        }
    }

    #[test]
    fn offsets_are_sent_again_only_for_another_leader_epoch() {
        let mut cache = SessionCache::new(limits(10));
        cache.begin(ask(0, 0, &["a", "b"]), 0, ids()).unwrap();
        let is_news = |cache: &mut SessionCache| {
            ["a", "b"].map(|name| cache.note_sent(1, &key(name), LastSent::default(), false, false))
        };
        assert_eq!(is_news(&mut cache), [true, true]);
        let mut request = ask(1, 1, &["a", "b"]);
        request.partitions[0].1.current_leader_epoch = LeaderEpoch(77);
        cache.begin(request, 0, ids()).unwrap();
        assert_eq!(is_news(&mut cache), [true, false]);
        assert_eq!(is_news(&mut cache), [false, false]);
    }

    #[test]
    fn slots_follow_their_partitions_when_another_is_forgotten() {
        let mut cache = SessionCache::new(limits(10));
        cache.begin(ask(0, 0, &["a", "b", "c"]), 0, ids()).unwrap();
        let mut request = ask(1, 1, &["c", "d", "c"]);
        request.partitions[2].1 = wanted(7);
        request.forgotten = vec![key("a")];
        let mut named = Vec::new();
        let changed = |slot, _| named.push(slot);
        cache.advance(request, 0, changed).unwrap();
        assert_eq!(named, [0, 2, 0]);
        let session = cache.session(1).unwrap();
        let slots = session.slots_of(&["b", "c", "d"].map(key));
        assert_eq!(slots, Some(vec![1, 0, 2]));
        assert_eq!(session.slots_of(&["b", "c"].map(key)), None);
        assert_eq!(session.slots_of(&["a", "b", "c"].map(key)), None);
        // That was the slot of "c" before the request.
        session.note_sent(&key("c"), Some(2), LastSent::default(), false, true);
        let expected = [("b", 0), ("d", 0), ("c", 7)].map(|(name, at)| (key(name), wanted(at)));
        assert_eq!(cache.plan(1).unwrap().partitions, expected);
    }

    #[test]
    fn a_full_cache_refuses_until_a_session_is_old() {
        let mut cache = SessionCache::new(limits(1));
        let mut random = ids();
        assert_eq!(
            cache
                .begin(ask(0, 0, &["a"]), 0, &mut random)
                .unwrap()
                .session_id,
            1
        );
        assert_eq!(
            cache
                .begin(ask(0, 0, &["a"]), 1_000, &mut random)
                .unwrap()
                .session_id,
            0
        );
        assert_eq!(
            cache
                .begin(ask(0, 0, &["a"]), EVICTABLE_AFTER_MS, &mut random)
                .unwrap()
                .session_id,
            2
        );
    }

    /// Sessions are bounded each and together; who finds no space is served without one, and
    /// idle sessions give theirs back.
    #[test]
    fn partitions_of_sessions_are_bounded() {
        let (mut cache, mut random) = (SessionCache::new(limits(10)), ids());
        let mut begin = |cache: &mut SessionCache, asked: Asked, now_ms: i64| {
            cache
                .begin(asked, now_ms, &mut random)
                .map(|plan| plan.session_id)
        };
        let full = ask(0, 0, &["a", "b", "c", "d"]);
        assert_eq!(begin(&mut cache, full, 0), Ok(0), "larger than one session");
        assert_eq!(begin(&mut cache, ask(0, 0, &["a", "b", "c"]), 0), Ok(1));
        assert_eq!(
            begin(&mut cache, ask(0, 0, &["a", "b", "c"]), 0),
            Ok(0),
            "all together"
        );
        assert_eq!(begin(&mut cache, ask(0, 0, &["a", "b"]), 0), Ok(2));
        // A session that grows past the limit ends; what it held is free.
        let grown = begin(&mut cache, ask(1, 1, &["d"]), 0);
        assert_eq!(grown, Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND));
        assert_eq!(cache.partitions, 2);
        assert_eq!(begin(&mut cache, ask(0, 0, &["x", "y", "z"]), 1), Ok(3));
        let later = EVICTABLE_AFTER_MS + 1;
        assert_eq!(begin(&mut cache, ask(0, 0, &["k"]), later), Ok(4));
        assert_eq!(cache.partitions, 4, "the oldest gave way");
    }
}
