//! Who leads after brokers came and went, and operators asked.

use tarn_wire::messages::{
    BrokerHeartbeatRequest, ConfigRecord, PartitionChangeRecord, PartitionRecord,
    RegisterBrokerRecord, TopicRecord,
};

mod recovery;

use super::*;
use crate::plan::epochs::unchanged;
use crate::plan::{InDirectory, plan_directories, plan_fencing, plan_heartbeat};

const TOPIC: Uuid = Uuid([7; 16]);
const NOBODY: i32 = -1;

/// Replicas, ISR and leader of a partition.
type Of<'a> = (&'a [i32], &'a [i32], i32);

/// Live brokers, and one topic.
fn image(brokers: &[i32], partitions: &[Of<'_>]) -> Image {
    let broker = |id: &i32| {
        Record::from(RegisterBrokerRecord {
            broker_id: *id,
            fenced: false,
            cordoned_log_dirs: None,
            ..Default::default()
        })
    };
    let mut records: Vec<Record> = brokers.iter().map(broker).collect();
    let topic = TopicRecord {
        name: "t".into(),
        topic_id: TOPIC,
        ..Default::default()
    };
    records.push(topic.into());
    for (index, (replicas, isr, leader)) in partitions.iter().enumerate() {
        let partition = PartitionRecord {
            topic_id: TOPIC,
            partition_id: index as i32,
            replicas: replicas.to_vec(),
            isr: isr.to_vec(),
            leader: *leader,
            ..Default::default()
        };
        records.push(partition.into());
    }
    after(&Image::default(), &records)
}

fn after(image: &Image, records: &[Record]) -> Image {
    image.apply(records, image.offset() + 100, 1).unwrap().0
}

fn unclean(image: &Image) -> Image {
    let allowed = ConfigRecord {
        resource_type: ResourceType::TOPIC.0,
        resource_name: "t".into(),
        name: "unclean.leader.election.enable".into(),
        value: Some("true".into()),
        ..Default::default()
    };
    after(image, &[allowed.into()])
}

/// ISR and leader of each partition.
fn led(image: &Image) -> Vec<(Vec<i32>, i32)> {
    let topic = image.topic("t").unwrap();
    let of = |p: &std::sync::Arc<PartitionImage>| (NodeId::numbers(&p.isr), p.leader.0);
    topic.partitions.iter().map(of).collect()
}

fn fenced(image: &Image, broker: i32) -> Image {
    let records = plan_fencing(image, &Rules::default(), NodeId(broker));
    after(image, &records)
}

fn beat(image: &Image, broker: i32, want_shut_down: bool) -> (Image, bool) {
    let request = BrokerHeartbeatRequest {
        broker_id: broker,
        broker_epoch: image.broker(NodeId(broker)).unwrap().epoch,
        current_metadata_offset: i64::MAX,
        want_shut_down,
        ..Default::default()
    };
    let planned = plan_heartbeat(image, &Rules::default(), &request).unwrap();
    (after(image, &planned.records), planned.should_shut_down)
}

#[test]
fn a_dead_leader_is_followed_by_an_in_sync_replica_or_by_nobody() {
    let partitions: [Of<'_>; 4] = [
        (&[1, 2, 3], &[1, 2, 3], 1),
        (&[1, 2, 3], &[1, 3], 1),
        (&[1, 2, 3], &[1], 1),
        (&[2, 1], &[1, 2], 2),
    ];
    let before = image(&[1, 2, 3], &partitions);
    let now = fenced(&before, 1);
    let expected = [
        (vec![2, 3], 2),
        (vec![3], 3),
        // The only one known to have everything stays in sync.
        (vec![1], NOBODY),
        (vec![2], 2),
    ];
    assert_eq!(led(&now), expected);
    assert!(now.broker(NodeId(1)).unwrap().fenced);
    assert!(plan_fencing(&now, &Rules::default(), NodeId(1)).is_empty());
    // Back again it leads what waited for it, and nothing else.
    let (back, _) = beat(&now, 1, false);
    assert_eq!(led(&back)[2], (vec![1], 1));
    assert_eq!(led(&back)[..2], expected[..2]);
}

#[test]
fn a_replica_that_is_not_in_sync_leads_only_where_the_topic_allows_it() {
    let partitions: [Of<'_>; 1] = [(&[1, 2, 3], &[1], 1)];
    let allowed = unclean(&image(&[1, 2, 3], &partitions));
    assert_eq!(led(&fenced(&allowed, 1)), [(vec![2], 2)]);
    // Nobody is left, and then the first that comes back leads.
    let none = fenced(&fenced(&fenced(&allowed, 3), 2), 1);
    assert_eq!(led(&none), [(vec![1], NOBODY)]);
    assert_eq!(led(&beat(&none, 3, false).0), [(vec![3], 3)]);
    let forbidden = fenced(&fenced(&image(&[1, 2, 3], &partitions), 3), 1);
    assert_eq!(led(&beat(&forbidden, 3, false).0), [(vec![1], NOBODY)]);
}

#[test]
fn who_wants_to_stop_hands_over_and_waits_for_replicas_that_catch_up() {
    let partitions: [Of<'_>; 3] = [(&[1, 2], &[1, 2], 1), (&[1, 2], &[1], 1), (&[1], &[1], 1)];
    let before = image(&[1, 2], &partitions);
    let (handed, may_stop) = beat(&before, 1, true);
    assert!(
        !may_stop,
        "broker 2 can lead partition 1 once it is in sync"
    );
    assert_eq!(led(&handed), [(vec![2], 2), (vec![1], 1), (vec![1], 1)]);
    assert!(!handed.broker(NodeId(1)).unwrap().is_active());
    let joined = PartitionChangeRecord {
        topic_id: TOPIC,
        partition_id: 1,
        isr: Some(vec![1, 2]),
        ..unchanged()
    };
    let (handed, may_stop) = beat(&after(&handed, &[joined.into()]), 1, true);
    assert!(may_stop, "nobody else can lead partition 2");
    assert_eq!(led(&handed), [(vec![2], 2), (vec![2], 2), (vec![1], 1)]);
}

#[test]
fn preferred_leaders_get_back_what_is_out_of_balance() {
    let mut partitions: Vec<Of<'_>> = vec![(&[2, 1], &[1, 2], 2); 9];
    partitions.push((&[2, 1], &[1, 2], 1));
    partitions.push((&[1, 2], &[1, 2], 2));
    partitions.push((&[1, 2], &[2], 2));
    let image = image(&[1, 2], &partitions);
    // One of ten is within the limit of broker 2, two of two are not within that of broker 1; of
    // those it leads one in sync again.
    let now = after(&image, &plan_rebalance(&image, 10));
    let leaders: Vec<i32> = led(&now).into_iter().map(|(_, leader)| leader).collect();
    assert_eq!(leaders[9..], [1, 1, 2]);
    let now = after(&now, &plan_rebalance(&now, 9));
    assert_eq!(led(&now)[9].1, 2);
    assert!(plan_rebalance(&fenced(&image, 1), 0).len() <= 1);
}

#[test]
fn what_stands_in_a_failed_directory_is_led_by_others() {
    let partitions: [Of<'_>; 3] = [
        (&[1, 2], &[1, 2], 1),
        (&[1, 2], &[1, 2], 1),
        (&[1], &[1], 1),
    ];
    let mut image = image(&[1, 2], &partitions);
    let [failed, works] = [8, 9].map(|id| Uuid([id; 16]));
    for (partition_id, directories) in [
        (0, vec![failed, works]),
        (1, vec![works, failed]),
        (2, vec![failed]),
    ] {
        let found = PartitionChangeRecord {
            topic_id: TOPIC,
            partition_id,
            directories: Some(directories),
            ..unchanged()
        };
        image = after(&image, &[found.into()]);
    }
    let request = BrokerHeartbeatRequest {
        broker_id: 1,
        broker_epoch: image.broker(NodeId(1)).unwrap().epoch,
        offline_log_dirs: vec![failed],
        ..Default::default()
    };
    let planned = plan_heartbeat(&image, &Rules::default(), &request).unwrap();
    let now = after(&image, &planned.records);
    assert_eq!(led(&now), [(vec![2], 2), (vec![1, 2], 1), (vec![1], 1)]);
    let again = plan_heartbeat(&now, &Rules::default(), &request).unwrap();
    assert!(again.records.is_empty());
}

/// `min.insync.replicas` = 2.
fn two_in_sync(image: &Image) -> Image {
    let needed = ConfigRecord {
        resource_type: ResourceType::TOPIC.0,
        resource_name: "t".into(),
        name: "min.insync.replicas".into(),
        value: Some("2".into()),
        ..Default::default()
    };
    let mut records = vec![needed.into()];
    end_eligibility(image, &mut records);
    after(image, &records)
}

fn eligible_now(image: &Image) -> Vec<i32> {
    NodeId::numbers(&image.partition("t", 0).unwrap().eligible_leader_replicas)
}

#[test]
fn who_left_when_nothing_could_be_committed_any_more_may_lead() {
    let partitions: [Of<'_>; 1] = [(&[1, 2, 3], &[1, 2, 3], 1)];
    let image = two_in_sync(&image(&[1, 2, 3], &partitions));
    // All are killed; 2 and 3 come back, one after the other, and 1 does not.
    let one = fenced(&image, 2);
    assert_eq!(
        (led(&one), eligible_now(&one)),
        (vec![(vec![1, 3], 1)], vec![])
    );
    let two = fenced(&one, 3);
    assert_eq!(
        (led(&two), eligible_now(&two)),
        (vec![(vec![1], 1)], vec![3])
    );
    let none = fenced(&two, 1);
    assert_eq!(led(&none), [(vec![1], NOBODY)]);
    assert_eq!(led(&beat(&none, 2, false).0), [(vec![1], NOBODY)]);
    let (back, _) = beat(&none, 3, false);
    assert_eq!(
        (led(&back), eligible_now(&back)),
        (vec![(vec![3], 3)], vec![1])
    );
    // One that is there already takes over when the last in sync is found dead.
    let waiting = beat(&two, 3, false).0;
    assert_eq!(led(&fenced(&waiting, 1)), [(vec![3], 3)]);
    // What it acknowledged may have been in memory only.
    let page_cache = ("log.ack.durability".to_owned(), "page-cache".to_owned());
    let forgetful = Rules {
        broker_values: std::sync::Arc::new([page_cache].into()),
        ..Rules::default()
    };
    let again = after(
        &two,
        &replace_broker(&two, &forgetful, NodeId(3), &[], Kept::Unsure),
    );
    assert_eq!(eligible_now(&again), [] as [i32; 0]);
    // Another number needed: what was committed since is not known to them.
    assert_eq!(eligible_now(&two_in_sync(&back)), [] as [i32; 0]);
}

#[test]
fn a_broker_that_lost_its_disk_does_not_lead_as_the_last_in_sync() {
    let partitions: [Of<'_>; 1] = [(&[1, 2], &[1], 1)];
    let mut image = image(&[1, 2], &partitions);
    let [old, new] = [200, 201].map(|id| Uuid([id; 16]));
    let found = PartitionChangeRecord {
        topic_id: TOPIC,
        partition_id: 0,
        directories: Some(vec![old, old]),
        ..unchanged()
    };
    image = after(&image, &[found.into()]);
    let rules = Rules::default();
    let same = after(
        &image,
        &replace_broker(&image, &rules, NodeId(1), &[old], Kept::All),
    );
    assert_eq!(led(&same), [(vec![1], NOBODY)]);
    let wiped = after(
        &image,
        &replace_broker(&image, &rules, NodeId(1), &[new], Kept::All),
    );
    assert_eq!(led(&wiped), [(vec![], NOBODY)]);
    let registered = |image: &Image, dir: Uuid| {
        let broker = RegisterBrokerRecord {
            broker_id: 1,
            fenced: false,
            log_dirs: vec![dir],
            cordoned_log_dirs: None,
            ..Default::default()
        };
        after(image, &[broker.into()])
    };
    let without = registered(&wiped, new);
    assert!(unfence_broker(&without, &rules, NodeId(1)).is_empty());
    // The directory is mounted again, or a new log was begun elsewhere.
    let mounted = registered(&wiped, old);
    let back = after(&mounted, &unfence_broker(&mounted, &rules, NodeId(1)));
    assert_eq!(led(&back), [(vec![1], 1)]);
    let begun = InDirectory {
        topic_id: TOPIC,
        partition: 0,
        directory: new,
    };
    let anew = after(&without, &plan_directories(&without, NodeId(1), &[begun]));
    assert!(unfence_broker(&anew, &rules, NodeId(1)).is_empty());
}
