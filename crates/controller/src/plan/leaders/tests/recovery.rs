//! Elections from format 3 on, against a model of the replicas' logs.

use tarn_metadata::{FORMAT_VERSION, LogEnd, ReplicaCondition, ReplicaReport};
use tarn_types::{LeaderEpoch, TimeMs};
use tarn_wire::messages::{BrokerRegistrationRequest, FeatureLevelRecord, MirrorMembershipRecord};

use super::*;
use crate::plan::{
    Ctx, IsrChange, plan_isr_changes, plan_partitions, plan_registration, plan_reports,
};

/// One partition on brokers 1 to `count`, all in sync.
fn cluster(count: i32) -> Image {
    let ids: Vec<i32> = (1..=count).collect();
    let format = FeatureLevelRecord {
        name: FORMAT_VERSION.into(),
        feature_level: 3,
        ..Default::default()
    };
    after(&image(&ids, &[(&ids, &ids, 1)]), &[format.into()])
}

fn partition(image: &Image) -> &PartitionImage {
    image.partition("t", 0).unwrap()
}

fn epoch(image: &Image, id: i32) -> i64 {
    image.broker(NodeId(id)).unwrap().epoch
}

/// A new process registers with this clean-shutdown marker, and is unfenced.
fn restarted(image: &Image, id: i32, marker: i64) -> Image {
    let request = BrokerRegistrationRequest {
        broker_id: id,
        incarnation_id: Uuid::from_halves(1, image.offset() as u64),
        previous_broker_epoch: marker,
        ..Default::default()
    };
    let ctx = Ctx::new(TimeMs(0), image.offset(), Default::default(), || Uuid::ZERO);
    let planned = plan_registration(image, &ctx, "", &request).unwrap();
    beat(&after(image, &planned.records), id, false).0
}

fn reported(image: &Image, id: i32, condition: ReplicaCondition) -> Image {
    let report = ReplicaReport {
        topic_id: TOPIC,
        partition: 0,
        leader_epoch: partition(image).leader_epoch,
        condition,
    };
    let records = plan_reports(
        image,
        &Rules::default(),
        NodeId(id),
        epoch(image, id),
        &[report],
    );
    after(image, &records.unwrap())
}

fn ends_at(offset: i64, timed_out: bool) -> ReplicaCondition {
    leaderless(offset, timed_out, false)
}

fn dropped_to(offset: i64, timed_out: bool) -> ReplicaCondition {
    leaderless(offset, timed_out, true)
}

fn leaderless(offset: i64, timed_out: bool, has_dropped_data: bool) -> ReplicaCondition {
    let end = LogEnd {
        epoch: LeaderEpoch(0),
        offset,
    };
    ReplicaCondition::Leaderless {
        end,
        timed_out,
        has_dropped_data,
    }
}

/// The leader proposes all live replicas as the ISR.
fn proposed(image: &Image, min_in_sync: usize) -> Image {
    let live = Vec::from_iter(image.active_brokers().map(|id| id.0));
    with_isr(image, &live, min_in_sync)
}

/// The leader proposes this ISR.
fn with_isr(image: &Image, isr: &[i32], min_in_sync: usize) -> Image {
    let now = partition(image);
    let change = IsrChange {
        topic_id: TOPIC,
        partition: 0,
        leader_epoch: now.leader_epoch,
        partition_epoch: now.partition_epoch,
        isr: isr.iter().map(|id| (NodeId(*id), -1)).collect(),
        min_in_sync,
    };
    after(
        image,
        &plan_isr_changes(image, &Rules::default(), now.leader, &[change]).0,
    )
}

#[test]
fn any_replica_leads_after_all_were_killed_once_it_has_waited_for_the_others() {
    let dead = (1..=3).fold(cluster(3), |image, id| fenced(&image, id));
    for id in 1..=3 {
        let waiting = reported(&restarted(&dead, id, -1), id, ends_at(9, false));
        assert_eq!(led(&waiting)[0].1, NOBODY);
        let snapshot = after(&Image::default(), &waiting.to_records());
        assert_eq!(partition(&snapshot), partition(&waiting));
        assert_eq!(
            led(&reported(&waiting, id, ends_at(9, true))),
            [(vec![id], id)]
        );
        assert_eq!(
            led(&restarted(&dead, id, epoch(&dead, id))),
            [(vec![id], id)]
        );
    }
}

#[test]
fn a_majority_elects_at_once_only_with_an_intact_candidate() {
    let dead = (1..=3).fold(cluster(3), |image, id| fenced(&image, id));
    let back = restarted(&restarted(&dead, 1, -1), 2, -1);
    let first = reported(&back, 1, dropped_to(8, false));
    for (second, leader) in [
        (dropped_to(7, false), NOBODY),
        (dropped_to(9, false), NOBODY),
        (dropped_to(7, true), 1),
        (ends_at(7, false), 1),
        (ends_at(9, false), 2),
    ] {
        assert_eq!(led(&reported(&first, 2, second))[0].1, leader, "{second:?}");
    }
    let all_back = restarted(&reported(&first, 2, dropped_to(8, false)), 3, -1);
    assert_eq!(led(&all_back)[0].1, NOBODY);
    assert_eq!(led(&reported(&all_back, 3, dropped_to(9, false)))[0].1, 3);

    // A replica with the disk of an earlier run is no candidate, and proves nothing.
    let dead = (1..=5).fold(cluster(5), |image, id| fenced(&image, id));
    let restored = restarted(&restarted(&dead, 4, -1), 4, 0);
    let majority = (1..=3).fold(restored, |image, id| {
        reported(&restarted(&image, id, -1), id, dropped_to(8, false))
    });
    assert!(!partition(&majority).is_candidate(NodeId(4)));
    assert_eq!(led(&reported(&majority, 4, ends_at(0, true)))[0].1, NOBODY);
}

#[test]
fn an_automatic_unclean_election_compares_the_live_logs() {
    let alone = proposed(&fenced(&fenced(&unclean(&cluster(3)), 2), 3), 1);
    let lagging = restarted(&restarted(&alone, 2, -1), 3, -1);
    let first = reported(&fenced(&lagging, 1), 2, ends_at(0, false));
    assert_eq!(led(&first)[0].1, NOBODY);
    let elected = reported(&first, 3, ends_at(7, false));
    assert_eq!(led(&elected), [(vec![3], 3)]);
    assert!(!partition(&elected).has_eligible());
}

#[test]
fn an_only_candidate_that_was_killed_gives_way_to_a_log_that_continues_its_own() {
    let alone = proposed(&fenced(&fenced(&cluster(3), 2), 3), 1);
    let back = restarted(&restarted(&fenced(&alone, 1), 2, -1), 1, -1);
    let waiting = reported(&back, 1, ends_at(5, false));
    assert_eq!(led(&waiting)[0].1, NOBODY);
    for (other_end, leader) in [(4, 1), (5, 1), (15, 2)] {
        let elected = reported(&waiting, 2, ends_at(other_end, false));
        assert_eq!(led(&elected), [(vec![leader], leader)]);
    }
}

#[test]
fn an_unclean_election_passes_over_a_stale_log_only_if_it_has_truncated_records() {
    let alone = proposed(&fenced(&fenced(&unclean(&cluster(3)), 2), 3), 1);
    let mut mirror = partition(&alone).mirror.clone();
    mirror.add_stale(&[NodeId(3)], 100);
    let alone = after(&alone, &[mirror.to_record(TOPIC, 0).into()]);
    let lost = fenced(&restarted(&restarted(&alone, 2, -1), 3, -1), 1);
    let waiting = reported(&lost, 2, ends_at(10, false));
    for (stale_end, leader) in [(100, 3), (101, 2)] {
        let elected = reported(&waiting, 3, ends_at(stale_end, false));
        assert_eq!(led(&elected), [(vec![leader], leader)]);
    }
}

#[test]
fn a_partition_created_on_a_dead_broker_is_led_by_a_replica_that_returns() {
    let one_left = fenced(&fenced(&cluster(3), 1), 2);
    let grown = after(
        &one_left,
        &plan_partitions(&one_left, "t", 2, None).unwrap(),
    );
    assert_eq!(led(&grown)[1], (vec![3], 3));
    let dead = fenced(&grown, 3);
    assert_eq!(led(&restarted(&dead, 1, epoch(&dead, 1)))[1], (vec![1], 1));
}

#[test]
fn the_last_in_sync_replica_keeps_leading_with_a_full_disk_or_a_corrupt_batch() {
    for fault in [ReplicaCondition::DiskFull, ReplicaCondition::Corrupt] {
        let image = (1..=3).fold(cluster(3), |image, id| reported(&image, id, fault));
        assert_eq!(led(&image), [(vec![3], 3)]);
        assert_eq!(
            partition(&image).has_eligible(),
            fault == ReplicaCondition::DiskFull
        );
    }
}

#[test]
fn an_only_candidate_whose_log_is_unreadable_leads_when_it_is_readable_again() {
    let alone = proposed(&fenced(&cluster(2), 2), 1);
    let offline = reported(&restarted(&alone, 2, -1), 1, ReplicaCondition::Unreadable);
    let waiting = reported(&offline, 2, ends_at(3, true));
    assert_eq!(led(&waiting), [(vec![], NOBODY)]);
    assert_eq!(
        led(&reported(&waiting, 1, ends_at(9, false))),
        [(vec![1], 1)]
    );
}

fn cannot_reach_leader(image: &Image, id: i32) -> Image {
    reported(image, id, ReplicaCondition::LeaderUnreachable)
}

fn in_mirror(image: &Image, stopped: bool) -> Image {
    let membership = MirrorMembershipRecord {
        topic_id: TOPIC,
        topic_name: "t".into(),
        mirror_name: Some("m".into()),
        desired_state: 1,
        change_offset: -1,
        stopped,
        ..Default::default()
    };
    after(image, &[membership.into()])
}

#[test]
fn a_follower_takes_over_only_with_every_committed_record_of_a_leader_that_is_alone() {
    let ordinary = with_isr(&cluster(3), &[1], 2);
    let failed_over = in_mirror(&ordinary, true);
    let healthy = in_mirror(&cluster(3), false);
    let one_lost = with_isr(&healthy, &[1, 3], 2);
    let lost_together = with_isr(&healthy, &[1], 2);
    let lost_in_turn = with_isr(&one_lost, &[1], 2);
    let commits_alone = with_isr(&healthy, &[1], 1);
    let needs_all = with_isr(&healthy, &[1, 3], 3);
    let crashed = restarted(&fenced(&lost_together, 2), 2, -1);
    let not_live = fenced(&lost_together, 2);
    let not_finalized = with_isr(&image(&[1, 2], &[(&[1, 2], &[1, 2], 1)]), &[1], 2);
    let not_finalized = in_mirror(&not_finalized, false);
    // The state, the follower that reports, and the leader afterwards.
    let table = [
        (&lost_together, 2, 2),
        (&lost_together, 3, 3),
        (&lost_in_turn, 3, 3),
        (&lost_in_turn, 2, 1),
        (&healthy, 2, 1),
        (&one_lost, 2, 1),
        (&commits_alone, 2, 1),
        (&needs_all, 2, 1),
        (&crashed, 2, 1),
        (&not_live, 2, 1),
        (&not_finalized, 2, 1),
        (&ordinary, 2, 1),
        (&failed_over, 2, 1),
    ];
    for (row, (before, follower, leader)) in table.into_iter().enumerate() {
        let now = cannot_reach_leader(before, follower);
        assert_eq!(partition(&now).leader, NodeId(leader), "row {row}");
    }
}

#[test]
fn leadership_does_not_return_to_a_broker_that_its_followers_cannot_reach() {
    let healthy = in_mirror(&cluster(3), false);
    let taken_over = cannot_reach_leader(&with_isr(&healthy, &[1], 2), 2);
    let rejoined = proposed(&taken_over, 2);
    assert_eq!(led(&rejoined), [(vec![1, 2, 3], 2)]);
    assert!(plan_rebalance(&rejoined, 0).is_empty());
    assert_eq!(led(&fenced(&rejoined, 2)), [(vec![1, 3], 3)]);

    // No broker can reach any other one.
    let last = cannot_reach_leader(&taken_over, 3);
    assert_eq!(led(&last), [(vec![3], 3)]);
    for former in [1, 2] {
        assert_eq!(led(&cannot_reach_leader(&last, former)), [(vec![3], 3)]);
        assert!(partition(&last).is_candidate(NodeId(former)));
    }
}

#[test]
fn whoever_is_elected_has_every_committed_record() {
    for seed in 0..300_u64 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut below = |limit: i32| random.i32(0..limit);
        let count = 2 + below(4);
        let (mut image, mut ends, mut committed) = (cluster(count), [0; 6], 0);
        for _ in 0..80 {
            let id = 1 + below(count);
            let is_redundant = partition(&image).candidates().any(|other| other.0 != id);
            image = match below(10) {
                0..=2 => fenced(&image, id),
                3 => restarted(&image, id, -1),
                4 => restarted(&image, id, epoch(&image, id)),
                5 if is_redundant && epoch(&image, id) > 0 => {
                    ends[id as usize] = 0;
                    restarted(&image, id, 0)
                }
                6 => reported(&image, id, ReplicaCondition::DiskFull),
                _ if partition(&image).leader.is_known() => {
                    let image = proposed(&image, 1 + below(count) as usize);
                    committed += i64::from(!partition(&image).has_eligible());
                    partition(&image)
                        .isr
                        .iter()
                        .for_each(|id| ends[id.0 as usize] = committed);
                    image
                }
                _ => reported(&image, id, ends_at(ends[id as usize], below(2) == 0)),
            };
            let now = partition(&image);
            let mut electable = now
                .candidates()
                .chain(Some(now.leader).filter(|id| id.is_known()));
            assert!(
                electable.all(|id| ends[id.0 as usize] == committed),
                "seed {seed}: {now:?}"
            );
        }
        for id in 1..=count {
            image = reported(
                &restarted(&image, id, -1),
                id,
                ends_at(ends[id as usize], false),
            );
        }
        for id in 1..=count {
            image = reported(&image, id, ends_at(ends[id as usize], false));
        }
        assert!(partition(&image).leader.is_known(), "seed {seed}");
    }
}
