//! Sequences of single records that the model of a source does not produce.

use tarn_wire::messages::read_mirror_bounds_response::OldestOpenTransaction;

use super::*;
use crate::consistent::checkpoint::{self, CHECKPOINT_BYTES_MAX};
use crate::consistent::follower::Follower;
use crate::consistent::tracker::ids::{IdRecord, Status};

const PRODUCER: Producer = Producer { id: 7, epoch: 0 };
const WAIT_MAX: Duration = Duration::from_secs(10);
const NAMES: [&str; 3] = ["in", "debit", "credit"];

/// One producer of group `g`, and a mirror of `in`, `debit` and `credit`.
#[derive(Default)]
struct Script {
    tracker: Tracker,
    /// The source's end offset of each topic, and of each partition of `__consumer_offsets`.
    ends: BTreeMap<&'static str, i64>,
    offsets_ends: [i64; 2],
    /// The partition of `__consumer_offsets` that has the group.
    home: usize,
    uncopied: BTreeMap<&'static str, Vec<ScannedTransaction>>,
    log_starts: BTreeMap<&'static str, i64>,
    source_starts: BTreeMap<&'static str, i64>,
    /// The timestamp of the producer's records.
    written_ms: i64,
}

fn topic_id(name: &str) -> [u8; 16] {
    [name.as_bytes()[0]; 16]
}

impl Script {
    fn new() -> Script {
        let mut script = Script::default();
        script.start();
        script
    }

    fn start(&mut self) {
        self.ends.insert("in", 100);
        self.mirror(&NAMES);
        self.tracker.offsets_read(0, self.offsets_ends[0]);
        self.tracker.start();
        self.settle(&NAMES);
    }

    fn mirror(&mut self, names: &[&str]) {
        let topics = names.iter().map(|name| MirroredTopic {
            name,
            id: topic_id(name),
            partitions: 1,
            is_stopped: false,
        });
        self.tracker.set_topics(&Vec::from_iter(topics));
    }

    /// Appends a record, or a marker that commits or aborts.
    fn append(&mut self, topic: &'static str, marker: Option<bool>) {
        let end = self.ends.entry(topic).or_default();
        let record = if marker.is_none() { *end } else { -1 };
        let entry = ScannedTransaction {
            producer_id: PRODUCER.id,
            first_offset: record,
            last_offset: record,
            marker_offset: if marker.is_some() { *end } else { -1 },
            committed: marker == Some(true),
            ..Default::default()
        };
        self.uncopied.entry(topic).or_default().push(entry);
        *end += 1;
    }

    fn add_offset(&mut self, offset: i64) {
        let (partition, input) = (self.home as i32, self.tracker.log_id("in", 0));
        let committed = Committed {
            offset,
            leader_epoch: 0,
            metadata: offset.to_string(),
            position: self.offsets_ends[self.home],
            is_replaced: false,
        };
        self.tracker
            .offset_added((partition, PRODUCER.id), ("g", input), committed);
        self.offsets_ends[self.home] += 1;
        self.tracker
            .offsets_read(partition, self.offsets_ends[self.home]);
    }

    fn prepare(&mut self, outputs: &[&str], has_offset: bool) {
        let mut partitions = Vec::from_iter(outputs.iter().map(|it| self.tracker.log_id(it, 0)));
        partitions.extend(has_offset.then(|| LogId::offsets(self.home as i32)));
        self.state(StateChange::PrepareCommit(Prepared {
            producer: PRODUCER,
            has_own_epoch: false,
            partitions,
            time_ms: 0,
        }));
    }

    fn state(&mut self, change: StateChange) {
        self.tracker.state_changed("id", change, 0);
    }

    fn commit_offset(&mut self) {
        let marker = Marker {
            producer: PRODUCER,
            offset: self.offsets_ends[self.home],
            committed: true,
            time_ms: 0,
        };
        self.tracker.offsets_ended(self.home as i32, marker);
        self.offsets_ends[self.home] += 1;
        self.tracker
            .offsets_read(self.home as i32, marker.offset + 1);
    }

    fn transact(&mut self, outputs: &[&'static str], offset: i64) {
        self.add_offset(offset);
        self.prepare(outputs, true);
        for output in outputs {
            self.append(output, None);
            self.append(output, Some(true));
        }
        self.commit_offset();
        self.state(StateChange::CompleteCommit);
    }

    /// Copies and scans these topics, without a look at the source's internal topics.
    fn copy(&mut self, topics: &[&str]) {
        let scans = topics.iter().map(|topic| {
            let end = self.ends.get(topic).copied().unwrap_or(0);
            let uncopied = self.uncopied.get_mut(*topic).map(std::mem::take);
            ScannedLog {
                topic_id: Uuid(topic_id(topic)),
                next_offset: end,
                end_offset: end,
                log_start_offset: self.log_starts.get(topic).copied().unwrap_or(0),
                source_log_start_offset: self.source_starts.get(topic).copied().unwrap_or(-1),
                transactions: uncopied.unwrap_or_default(),
                oldest_open: vec![OldestOpenTransaction {
                    producer_id: PRODUCER.id,
                    last_timestamp_ms: self.written_ms,
                    ..Default::default()
                }],
                ..Default::default()
            }
        });
        self.tracker.scanned(&Vec::from_iter(scans));
        self.tracker.await_topics(|topic| topic == "new");
        assert_eq!(self.tracker.advance(0), None);
    }

    /// Runs steps in which only these topics are copied.
    fn settle(&mut self, copied: &[&str]) {
        for _ in 0..3 {
            self.tracker.offsets_caught_up();
            self.tracker.commits_caught_up();
            self.tracker.start_at(|_, _| Some(0));
            self.tracker.observe(|topic, partition| match topic {
                CONSUMER_OFFSETS => Some(self.offsets_ends[partition as usize]),
                _ => Some(self.ends.get(topic).copied().unwrap_or(0)),
            });
            self.tracker.state_caught_up();
            self.copy(copied);
        }
    }

    fn check(&self) -> Result<(), Unproven> {
        self.tracker.check(&|_| true)
    }

    fn cut(&self, topic: &str) -> i64 {
        self.tracker.point(&|it| it == topic)[0].offset
    }

    fn offset(&self) -> Option<i64> {
        let kept = self.tracker.kept_offset("g", self.tracker.find("in", 0)?)?;
        Some(kept.committed.offset)
    }

    fn retained_from(&self, topic: &str) -> Option<i64> {
        let mut holds = self.tracker.holds().into_iter();
        let hold = holds.find(|it| it.topic_id == topic_id(topic))?;
        Some(hold.delete_below)
    }

    fn pass_wait_max(&mut self) -> Vec<Wait> {
        assert_eq!(self.tracker.limit_open(WAIT_MAX, None, 0), []);
        assert_eq!(self.tracker.limit_open(WAIT_MAX, None, 10_000), []);
        self.tracker.limit_open(WAIT_MAX, None, 10_001)
    }
}

#[test]
fn an_input_is_tied_to_an_output_that_is_not_copied() {
    let mut script = Script::new();
    script.transact(&["credit"], 5);
    script.settle(&["in"]);
    let alone = script.tracker.check(&|topic| topic == "credit");
    assert_eq!(alone, Err(Unproven::Tied("credit".into(), "in".into())));
    assert_eq!(script.tracker.check(&|topic| topic == "debit"), Ok(()));
}

#[test]
fn the_history_ties_an_input_to_its_output() {
    let mut script = Script::default();
    script.transact(&["credit"], 5);
    script.start();
    let alone = script.tracker.check(&|topic| topic == "in");
    assert_eq!(alone, Err(Unproven::Tied("in".into(), "credit".into())));
}

#[test]
fn a_topic_that_is_joining_is_waited_for_and_one_that_is_not_is_named() {
    let mut script = Script::new();
    script.transact(&["debit", "other"], 1);
    script.transact(&["debit", "new"], 2);
    script.settle(&NAMES);
    assert_eq!(
        (script.check(), script.cut("debit"), script.offset()),
        (Ok(()), 3, Some(1))
    );
    let tracker = &script.tracker;
    assert_eq!(Vec::from_iter(tracker.awaited_topics()), ["new"]);
    let partners = tracker.partners(&|topic| topic == "debit");
    assert_eq!(partners, [("new", "debit"), ("other", "debit")].into());
    assert!(tracker.partners(&|topic| topic == "credit").is_empty());
    assert_eq!(
        tracker.name_of(tracker.torn(&|_| true).0[0].missing_in[0]),
        "new-0"
    );

    let all = ["in", "debit", "credit", "new"];
    script.mirror(&all);
    script.settle(&NAMES);
    assert_eq!(script.offset(), Some(1));
    script.settle(&all);
    assert_eq!(
        (script.check(), script.cut("debit"), script.offset()),
        (Ok(()), 4, Some(2))
    );
}

#[test]
fn a_topic_that_never_joins_is_waited_for_until_it_is_deleted_or_the_wait_is_over() {
    let waiting = || {
        let mut script = Script::new();
        script.transact(&["debit", "new"], 1);
        script.settle(&NAMES);
        script
    };
    let mut script = waiting();
    assert!(script.tracker.needs_source());
    script.tracker.set_deleted(|topic| topic == "new");
    script.copy(&NAMES);
    assert_eq!(script.offset(), Some(1));

    let mut tracker = waiting().tracker;
    assert_eq!(tracker.expire(WAIT_MAX, 10_001), Some(Restart::TooOld));
    let cause = tracker.restart_cause().unwrap().to_string();
    assert_eq!(cause, "a transaction of producer 7 waits for new-0");
}

#[test]
fn topics_stay_tied_until_the_source_has_shown_a_week_without_a_common_transaction() {
    const MONTH_MS: i64 = 30 * 24 * 3_600_000;
    let mut script = Script::new();
    script.transact(&["debit", "credit"], 1);
    script.settle(&NAMES);
    let tracker = &mut script.tracker;
    let is_tied = |it: &Tracker| {
        let partners = it.unselected_partners(&|topic| topic == "debit");
        partners.contains("credit")
    };
    // These are the steps without a source.
    tracker.advance(MONTH_MS);
    assert!(tracker.tidy() && is_tied(tracker));
    tracker.expire(WAIT_MAX, MONTH_MS);
    assert!(!is_tied(tracker));
}

#[test]
fn the_tracker_reports_that_it_remembers_too_much() {
    let mut tracker = Tracker::default();
    while tracker.names.len() < REMEMBERED_MAX {
        tracker.log_id(&tracker.names.len().to_string(), 0);
    }
    assert!(tracker.tidy());
    tracker.log_id("another", 0);
    assert!(!tracker.tidy());
}

#[test]
fn a_checkpoint_beyond_the_limit_loses_the_ids_first() {
    let mut follower = Follower::new(true);
    follower.tracker.applications.ids.writing.insert(7, 0);
    // The cluster id is the padding. Its length takes three more bytes than an empty one's.
    let room = CHECKPOINT_BYTES_MAX - checkpoint::encode("", &follower).len() - 3;
    let mut encode = |padding: usize| {
        let encoded = checkpoint::encode_within_limit(&"a".repeat(padding), &mut follower);
        let has_ids = !follower.tracker.applications.ids.writing.is_empty();
        (encoded.is_some(), has_ids)
    };
    assert_eq!(encode(room), (true, true));
    assert_eq!(encode(room + 1), (true, false));
    assert_eq!(encode(CHECKPOINT_BYTES_MAX), (false, false));
}

#[test]
fn a_deleted_topic_does_not_hold_the_point() {
    let mut script = Script::new();
    script.append("debit", None);
    script.append("credit", None);
    script.prepare(&["debit", "credit"], false);
    script.append("debit", Some(true));
    script.state(StateChange::CompleteCommit);
    script.transact(&["debit"], 1);
    script.copy(&NAMES);
    assert_eq!(script.cut("debit"), 1);
    script.tracker.set_deleted(|topic| topic == "credit");
    script.copy(&NAMES);
    assert_eq!(
        (script.check(), script.cut("debit"), script.offset()),
        (Ok(()), 4, Some(1))
    );
    assert_eq!(script.tracker.check(&|topic| topic != "credit"), Ok(()));
    assert!(script.tracker.partners(&|_| true).contains_key("credit"));

    // It can never catch up after a restart of tracking, and keeps what it has.
    let credit = script.tracker.log_id("credit", 0);
    script.tracker.rejoin(&[credit].into());
    assert_eq!((script.check(), script.cut("credit")), (Ok(()), i64::MAX));
}

/// The coordinator fails to write PrepareCommit in time, and aborts.
fn with_failed_commit() -> Script {
    let mut script = Script::new();
    script.append("debit", None);
    script.prepare(&["debit"], false);
    script.settle(&NAMES);
    script.append("debit", Some(false));
    script
}

#[test]
fn a_commit_that_is_aborted_after_all_is_withdrawn() {
    let mut script = with_failed_commit();
    script.state(StateChange::Other);
    script.settle(&NAMES);
    assert_eq!((script.check(), script.tracker.window_len()), (Ok(()), 0));
}

#[test]
fn a_failed_commit_does_not_get_the_marker_of_the_next_one() {
    let mut script = with_failed_commit();
    for topic in ["debit", "credit"] {
        script.append(topic, None);
        script.append(topic, Some(true));
    }
    // The copy is ahead of the transaction log.
    script.copy(&["debit"]);
    assert_eq!(script.cut("debit"), 3);
    script.state(StateChange::Other);
    script.prepare(&["debit", "credit"], false);
    script.state(StateChange::CompleteCommit);
    script.settle(&["debit"]);
    assert_eq!((script.check(), script.cut("debit")), (Ok(()), 3));
    script.settle(&NAMES);
    assert_eq!(script.cut("debit"), 4);
}

/// The group is at 5 with an offset that never gets a marker, and the copy begins at 50.
fn with_hanging_offset() -> Script {
    let mut script = Script::default();
    script.transact(&["debit"], 5);
    script.add_offset(6);
    script.log_starts.insert("in", 50);
    script.start();
    assert_eq!(script.check(), Err(Unproven::Deleted("in-0".into(), 7)));
    script
}

#[test]
fn an_offset_without_a_marker_does_not_need_input_that_the_source_has_deleted() {
    let mut script = with_hanging_offset();
    script.source_starts.insert("in", 50);
    script.settle(&NAMES);
    assert_eq!(
        (script.check(), script.retained_from("in")),
        (Ok(()), Some(50))
    );

    // Streams deletes as soon as a commit is prepared, which can still be lost.
    script.prepare(&["debit"], true);
    script.source_starts.insert("in", 60);
    script.settle(&NAMES);
    assert_eq!(script.pass_wait_max(), []);
    assert_eq!(script.retained_from("in"), Some(50));
}

#[test]
fn an_offset_without_a_marker_counts_neither_for_ever_nor_for_an_excluded_group() {
    let mut script = with_hanging_offset();
    let hanging = script.tracker.wait(7, LogId::offsets(0));
    assert_eq!(
        (script.pass_wait_max(), script.check()),
        (vec![hanging], Ok(()))
    );

    let mut script = with_hanging_offset();
    script.tracker.exclude_groups(|group| group == "g");
    assert_eq!((script.check(), script.retained_from("in")), (Ok(()), None));
    assert_eq!(script.pass_wait_max(), []);
}

#[test]
fn a_hanging_transaction_holds_its_partition_only_for_the_longest_wait() {
    let mut script = Script::new();
    script.append("debit", None);
    script.ends.insert("debit", 100);
    script.source_starts.insert("debit", 90);
    script.settle(&NAMES);
    let state = |script: &mut Script| {
        let copied = script.tracker.copied_to("debit", 0, 0);
        (script.retained_from("debit"), copied)
    };
    assert_eq!(state(&mut script), (Some(0), 0));
    let hanging = script.pass_wait_max();
    assert_eq!((hanging[0].producer_id, &*hanging[0].topic), (7, "debit"));
    assert_eq!(state(&mut script), (Some(90), 100));
    assert_eq!(script.tracker.limit_open(WAIT_MAX, None, 20_000), []);
    assert_eq!(script.tracker.hanging().len(), 1);
}

#[test]
fn only_a_transaction_without_a_coordinator_is_judged_by_the_age_of_its_records() {
    let long_id = "x".repeat(300);
    let limit = Some(Duration::from_secs(1));
    // The timestamp, the source's limit, the producer's ongoing transaction, and the verdict.
    let table = [
        (18_000, limit, None, true),
        (19_000, limit, None, false),
        (-1, limit, None, false),
        (i64::MAX, limit, None, false),
        (18_000, None, None, false),
        (9_000, None, None, true),
        (0, limit, Some(("id", "debit")), false),
        (0, limit, Some(("id", "credit")), true),
        (0, limit, Some((long_id.as_str(), "debit")), false),
    ];
    for (row, (written_ms, limit, ongoing, is_hanging)) in table.into_iter().enumerate() {
        let mut script = Script::new();
        script.written_ms = written_ms;
        script.append("debit", None);
        script.copy(&NAMES);
        // The transaction log has not been read since the record was written.
        assert_eq!(script.tracker.limit_open(WAIT_MAX, limit, 20_000), []);
        if let Some((id, topic)) = ongoing {
            let record = IdRecord {
                status: Status::Ongoing,
                producer: PRODUCER,
                has_own_epoch: false,
                partitions: vec![script.tracker.log_id(topic, 0)],
                timeout_ms: 1_000,
                started_ms: 20_000,
                updated_ms: 20_000,
            };
            script.tracker.id_changed(id, record, 20_000);
        }
        script.ends.insert("debit", 100);
        script.settle(&[]);
        // The marker may be among the records that are not copied.
        assert_eq!(script.tracker.limit_open(WAIT_MAX, limit, 20_000), []);
        script.settle(&NAMES);
        let hanging = script.tracker.limit_open(WAIT_MAX, limit, 20_000);
        assert_eq!(hanging.len(), usize::from(is_hanging), "row {row}");
    }
}

#[test]
fn a_kept_offset_loses_its_metadata_when_a_plain_commit_lowers_it() {
    for (plain, offset, metadata) in [(9, 5, "5"), (5, 5, "5"), (3, 3, "")] {
        let mut script = Script::new();
        script.transact(&["debit"], 5);
        script.settle(&NAMES);
        let input = script.tracker.log_id("in", 0);
        script
            .tracker
            .offset_replaced(("g", Some(input)), Some(plain));
        let kept = &script.tracker.kept_offset("g", input).unwrap().committed;
        assert_eq!((kept.offset, kept.metadata.as_str()), (offset, metadata));
    }
}

#[test]
fn offsets_follow_a_group_to_another_partition() {
    for (is_paused, is_restored) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut script = Script::new();
        (1..=10).for_each(|offset| script.transact(&["debit"], offset));
        script.settle(if is_paused { &[] } else { &NAMES });
        if is_restored {
            let stored = postcard::to_vec(&script.tracker).unwrap();
            script.tracker = postcard::from_bytes(&stored).unwrap();
        }
        script.home = 1;
        script.transact(&["debit"], 50);
        script.settle(&NAMES);
        assert_eq!(script.offset(), Some(50));
    }
}

#[test]
fn offsets_that_a_preview_has_kept_remain_to_be_synced() {
    let mut script = Script::new();
    script.transact(&["debit"], 1);
    script.settle(&NAMES);
    assert!(!script.tracker.needs_scan() && script.tracker.has_changed_offsets());
}

#[test]
fn a_snapshot_waits_for_unreplicated_records_until_they_are_copied_or_lost() {
    let reached_ms = |script: &mut Script, now_ms, log_end| {
        let tracker = &mut script.tracker;
        tracker.state_was_read(tracker.state_read_begins(now_ms));
        tracker.list_snapshot(|topic, partition| {
            (partition == 0).then_some(if topic == "in" { log_end } else { 0 })
        });
        script.settle(&NAMES);
        let reached = script.tracker.applications.coverage.reached;
        reached.map(|known| known.time_ms)
    };
    let mut script = Script::new();
    let patterns = ["sink-.*".to_owned()];
    let tracker = &mut script.tracker;
    tracker.select_applications((&patterns, |_: &str| false), &BTreeSet::<&str>::new());
    assert_eq!(reached_ms(&mut script, 1, 110), None);
    script.ends.insert("in", 110);
    assert_eq!(reached_ms(&mut script, 2, 120), Some(1));
    assert_eq!(reached_ms(&mut script, 3, 110), Some(3));
}

#[test]
fn only_the_topics_of_transactions_are_in_use() {
    let mut script = Script::new();
    assert_eq!(script.tracker.topics_in_use(), Some(BTreeSet::new()));
    script.transact(&["debit"], 10);
    assert_eq!(script.tracker.topics_in_use(), Some(["debit", "in"].into()));
    script.settle(&NAMES);
    assert!(script.tracker.has_changed_offsets());
    assert_eq!(script.tracker.topics_in_use(), Some(["debit", "in"].into()));
    script.tracker.take_changed_offsets();
    assert_eq!(script.tracker.topics_in_use(), Some(["debit"].into()));
    script.mirror(&["in", "debit", "credit", "new"]);
    assert_eq!(script.tracker.topics_in_use(), None, "a topic is joining");
}
