//! When a consent applies, and which offsets it lets a leader drop.

use tarn_mirror_model::failback::ConsentChange::{End, Give, Withdraw};
use tarn_wire::messages::{PartitionRecord, TopicRecord};

use super::super::{members, rejoin};
use super::*;

const TOPIC_ID: Uuid = Uuid([9; 16]);
const RUN: Uuid = Uuid([1; 16]);
/// They need two keys.
const PARTITIONS: i32 = PAGE_PARTITIONS + 2;
const LAST: i32 = PARTITIONS - 1;

struct Cluster(Image);

fn verified() -> Verified {
    Verified {
        offsets: 10..20,
        epoch: LeaderEpoch(5),
    }
}

impl Cluster {
    fn failed_back() -> Cluster {
        let topic = TopicRecord {
            name: "t".into(),
            topic_id: TOPIC_ID,
            ..Default::default()
        };
        let mirror = config_record("m", "bootstrap.servers", Some("a:1"));
        let mut records = vec![mirror, topic.into()];
        for partition_id in 0..PARTITIONS {
            let partition = PartitionRecord {
                partition_id,
                topic_id: TOPIC_ID,
                replicas: vec![1],
                isr: vec![1],
                leader: 1,
                ..Default::default()
            };
            records.push(partition.into());
        }
        let mut cluster = Cluster(Image::default());
        cluster.apply(&records);
        cluster.desire(DesiredState::Stopped);
        cluster.enter(FailbackPhase::Finished, RUN);
        cluster
    }

    fn apply(&mut self, records: &[Record]) {
        if !records.is_empty() {
            let offset = self.0.offset() + records.len() as i64;
            self.0 = self.0.apply(records, offset, 1).unwrap().0;
        }
    }

    fn desire(&mut self, desired: DesiredState) {
        let record = members::desire(&"t".into(), TOPIC_ID, &"m".into(), desired, TOPIC_ID);
        self.apply(&[record]);
    }

    fn enter(&mut self, phase: FailbackPhase, run: Uuid) {
        let state = FailbackState {
            phase,
            run,
            ..FailbackState::default()
        };
        let record = state.to_record(&self.0, "m", "t");
        self.apply(&[record]);
    }

    fn add(&mut self) {
        let records = rejoin::records(&self.0, "m", &["t".into()]);
        self.apply(&records);
        self.desire(DesiredState::Mirroring);
    }

    fn step(&self, change: ConsentChange) -> ConsentStep {
        ConsentStep {
            mirror: "m".into(),
            change,
            run: RUN,
            topics: ["t".into()].into(),
            verified: BTreeMap::from([0, LAST].map(|it| ((Str::from("t"), it), verified()))),
            planned_at_offset: self.0.offset(),
            now_ms: 0,
        }
    }

    fn change(&mut self, change: ConsentChange) {
        let records = self.step(change).decide(&self.0).unwrap();
        self.apply(&records);
    }

    fn consent(&self, partition: i32, now_ms: i64) -> Option<Consent> {
        let name = MirrorPartition {
            mirror: "m".into(),
            topic: "t".into(),
            topic_id: TOPIC_ID,
            partition,
        };
        Consent::of(&self.0, &name, now_ms)
    }

    fn stored_keys(&self) -> usize {
        let keys = self.0.mirror("m").unwrap().keys();
        keys.filter(|key| key.starts_with(PREFIX)).count()
    }
}

#[test]
fn a_consent_outlasts_the_add_but_not_the_next_failover() {
    let mut cluster = Cluster::failed_back();
    assert_eq!(cluster.consent(0, 0), None);
    cluster.change(Give);
    assert_eq!(cluster.stored_keys(), 3);
    cluster.add();
    cluster.change(Withdraw);
    cluster.desire(DesiredState::Paused);
    let found = [0, 1, LAST].map(|partition| cluster.consent(partition, VERIFICATION_LIFETIME_MS));
    let expected = [Some(verified()), None, Some(verified())];
    assert_eq!(found, expected.map(|it| Some(Consent::Valid(it))));
    for now_ms in [VERIFICATION_LIFETIME_MS + 1, LIFETIME_MS] {
        assert_eq!(cluster.consent(0, now_ms), Some(Consent::Valid(None)));
    }
    assert_eq!(cluster.consent(0, LIFETIME_MS + 1), Some(Consent::Expired));

    cluster.desire(DesiredState::Stopped);
    assert_eq!(cluster.consent(0, 0), None);
    cluster.add();
    assert_eq!(cluster.consent(0, 0), None);
    assert_eq!(cluster.stored_keys(), 0);
}

#[test]
fn only_the_latest_run_of_a_finished_failback_gives_or_withdraws_a_consent() {
    let mut cluster = Cluster::failed_back();
    let mut invalid = cluster.step(Give);
    invalid
        .verified
        .insert(("t".into(), PARTITIONS), verified());
    assert!(invalid.decide(&cluster.0).is_err());
    cluster.change(Give);
    cluster.enter(FailbackPhase::Finished, Uuid([2; 16]));
    assert!(cluster.step(Give).decide(&cluster.0).is_err());
    cluster.change(Withdraw);
    assert_eq!(cluster.stored_keys(), 3);

    cluster.enter(FailbackPhase::Copying, RUN);
    assert!(cluster.step(Give).decide(&cluster.0).is_err());
    cluster.change(Withdraw);
    assert_eq!(cluster.stored_keys(), 0);
}

#[test]
fn a_run_that_finishes_an_add_verifies_no_offsets() {
    let mut cluster = Cluster::failed_back();
    let delayed = cluster.step(Give);
    cluster.change(Give);
    cluster.add();
    cluster.change(Give);
    let with_offsets = Consent::Valid(Some(verified()));
    assert_eq!(cluster.consent(0, 0), Some(with_offsets));
    cluster.change(End);
    assert_eq!(cluster.stored_keys(), 0);
    assert!(delayed.decide(&cluster.0).is_err());
    cluster.change(Give);
    assert_eq!(cluster.consent(0, 0), Some(Consent::Valid(None)));
}

#[test]
fn a_leader_drops_only_verified_offsets_of_the_log_that_was_verified() {
    // The epochs of the leader's log, each with its first offset.
    for (epochs, expected) in [
        (vec![(0, 0), (5, 10)], 10..20),
        (vec![(0, 0), (4, 10), (5, 15), (6, 20)], 10..20),
        (vec![(0, 0), (5, 10), (6, 25)], 10..20),
        (vec![(0, 0), (5, 10), (6, 17)], 10..17),
        (vec![(5, 0), (6, 8)], 8..8),
        (vec![(0, 0), (4, 10), (6, 15)], 0..0),
        (vec![], 0..0),
    ] {
        let entry = |&(epoch, start_offset): &(i32, i64)| EpochEntry {
            epoch: LeaderEpoch(epoch),
            start_offset,
        };
        let entries = Vec::from_iter(epochs.iter().map(entry));
        assert_eq!(verified().within(&entries), expected, "{epochs:?}");
    }
}
