//! Which offsets the barrier releases, and when.

use tarn_wire::messages::read_group_offsets_response::StoredGroup;

use super::*;

const IN: TopicIdPartition = TopicIdPartition {
    topic_id: Uuid([1; 16]),
    partition: 0,
};
const OUT: TopicIdPartition = TopicIdPartition {
    topic_id: Uuid([2; 16]),
    partition: 0,
};

fn barrier() -> Barrier {
    let mut barrier = Barrier::default();
    barrier.set_topics(&[("in".into(), IN.topic_id), ("out".into(), OUT.topic_id)].into());
    barrier
}

/// Group `g` commits `offset`, and then `out` ends at `out_end`. The copy of `in` is complete.
fn commit(barrier: &mut Barrier, offset: i64, out_end: i64) {
    commit_before(barrier, offset, [&[Some(1_000)], &[Some(out_end)]]);
    barrier.copied(IN, 1_000);
}

/// Group `g` commits `offset`, and then the partitions of `in` and of `out` have these `ends`.
fn commit_before(barrier: &mut Barrier, offset: i64, ends: [&[Option<i64>]; 2]) {
    let offset = GroupOffset {
        offset,
        leader_epoch: 0,
        metadata: Str::EMPTY,
    };
    barrier.offer(&"g".into(), IN, offset);
    assert!(barrier.needs_source());
    barrier.observe(|topic| Some(ends[usize::from(topic == "out")]));
    assert!(!barrier.needs_source());
}

fn release(barrier: &mut Barrier, rules: &[&str], synced: Option<i64>) -> Option<i64> {
    let rules = OutputRules::new(&Vec::from_iter(rules.iter().map(|it| it.to_string())));
    let offsets = synced.map(|offset| StoredOffset {
        topic_id: IN.topic_id,
        offset,
        source_offset: offset,
        mirrored: true,
        ..Default::default()
    });
    let mut here = GroupsHere::default();
    let group = StoredGroup {
        offsets: Vec::from_iter(offsets),
        ..Default::default()
    };
    here.groups.insert("g".into(), group);
    let released = barrier.release(&rules.unwrap(), &here, Duration::ZERO);
    released.get("g").map(|it| it[&IN].offset)
}

#[test]
fn offsets_follow_the_copy_of_their_output() {
    let mut barrier = barrier();
    commit(&mut barrier, 10, 100);
    commit(&mut barrier, 20, 200);
    assert_eq!(release(&mut barrier, &[], None), Some(0));
    barrier.copied(OUT, 99);
    assert_eq!(release(&mut barrier, &[], Some(0)), None);
    assert_eq!(barrier.held()["g"].0, "out");
    barrier.copied(OUT, 199);
    assert_eq!(release(&mut barrier, &[], Some(0)), Some(10));
    barrier.copied(OUT, 200);
    assert_eq!(release(&mut barrier, &[], Some(10)), Some(20));
    assert!(barrier.is_empty() && barrier.held().is_empty());
}

#[test]
fn an_offset_stops_waiting_for_output_that_the_source_has_lost() {
    let mut barrier = barrier();
    commit(&mut barrier, 10, 100);
    barrier.copied(OUT, 60);
    assert_eq!(release(&mut barrier, &[], Some(0)), None);
    barrier.observe(|_| Some(&[Some(60)]));
    barrier.copied(IN, 60);
    barrier.copied(OUT, 60);
    assert_eq!(release(&mut barrier, &[], Some(0)), Some(10));
}

#[test]
fn an_undiscovered_topic_holds_only_later_offsets_of_groups_that_may_write_to_it() {
    for (rules, released) in [(&[][..], 10), (&["g;new"], 10), (&["g;out"], 20)] {
        let mut barrier = barrier();
        commit(&mut barrier, 10, 100);
        commit(&mut barrier, 20, 200);
        // As if the source had listed it between the two commits.
        barrier.round -= 1;
        assert!(barrier.set_undiscovered(vec!["new".into()]));
        barrier.round += 1;
        assert!(!barrier.set_undiscovered(vec!["new".into()]));
        barrier.copied(OUT, 200);
        assert_eq!(release(&mut barrier, rules, Some(0)), Some(released));
        if released < 20 {
            assert!(barrier.held()["g"].0 == "new" && barrier.needs_source());
            barrier.set_undiscovered(Vec::new());
            assert_eq!(release(&mut barrier, rules, Some(10)), Some(20));
        }
    }
}

#[test]
fn rules_name_the_outputs() {
    for (rule, released) in [
        ("g;", Some(10)),
        ("g;x", Some(10)),
        ("g;in", Some(10)),
        ("g;out", None),
        ("h;", None),
    ] {
        let mut barrier = barrier();
        commit(&mut barrier, 10, 100);
        assert_eq!(release(&mut barrier, &[rule], Some(0)), released, "{rule}");
    }
}

#[test]
fn an_offset_waits_for_every_partition_of_its_own_topic_unless_a_rule_says_otherwise() {
    let retries = TopicIdPartition::new(IN.topic_id, 1);
    for (rules, copied, released) in [
        (&[][..], [20, 5], Some(10)),
        (&[], [20, 4], None),
        (&[], [19, 5], None),
        (&["g;in"], [20, 4], None),
        (&["g;"], [19, 4], Some(10)),
        (&["g;out"], [19, 4], Some(10)),
    ] {
        let mut barrier = barrier();
        commit_before(&mut barrier, 10, [&[Some(20), Some(5)], &[Some(0)]]);
        barrier.copied(IN, copied[0]);
        barrier.copied(retries, copied[1]);
        let found = release(&mut barrier, rules, Some(0));
        assert_eq!(found, released, "{rules:?} {copied:?}");
    }
}

#[test]
fn offsets_advance_in_a_topic_whose_copy_never_reaches_its_end() {
    let (mut barrier, mut synced) = (barrier(), 0);
    for end in 1..1_000 {
        commit_before(&mut barrier, end, [&[Some(end)], &[Some(0)]]);
        barrier.copied(IN, end - 3);
        synced = release(&mut barrier, &[], Some(synced)).unwrap_or(synced);
        assert_eq!(synced, (end - 3).max(0));
    }
}

#[test]
fn a_reset_applies_at_once_and_cancels_higher_offsets() {
    let mut barrier = barrier();
    commit(&mut barrier, 50, 100);
    commit(&mut barrier, 5, 200);
    assert_eq!(release(&mut barrier, &[], Some(20)), Some(5));
    assert!(barrier.is_empty());
}

#[test]
fn a_higher_commit_of_a_client_lets_no_offset_pass_its_output() {
    let tried = StoredOffset {
        offset: 150,
        source_offset: 100,
        mirrored: false,
        ..Default::default()
    };
    for (at_source, reached, expected) in [(110, 0, None), (110, 1, Some(110)), (90, 0, Some(90))] {
        let offset = GroupOffset {
            offset: at_source,
            leader_epoch: 0,
            metadata: Str::EMPTY,
        };
        let mut queue = VecDeque::from([Waiting::new(offset, 1, true)]);
        let taken = take(&mut queue, reached, Some(&tried), Duration::ZERO);
        assert_eq!(taken.map(|it| it.offset), expected, "{at_source} {reached}");
    }
}

#[test]
fn a_waiting_offset_never_replaces_a_newer_sync() {
    let mut barrier = barrier();
    commit(&mut barrier, 10, 100);
    assert_eq!(release(&mut barrier, &[], Some(0)), None);
    barrier.copied(OUT, 100);
    assert_eq!(release(&mut barrier, &[], Some(30)), None);
}

#[test]
fn a_failover_of_the_output_drops_what_waited_for_it() {
    let mut barrier = barrier();
    commit(&mut barrier, 10, 100);
    barrier.set_topics(&[("in".into(), IN.topic_id)].into());
    assert_eq!(release(&mut barrier, &[], Some(0)), None);
}

#[test]
fn a_long_lag_takes_bounded_memory_and_still_makes_progress() {
    let (mut barrier, mut synced) = (barrier(), 0);
    for step in 1..5_000 {
        commit(&mut barrier, step, step);
        barrier.copied(OUT, step - 500);
        synced = release(&mut barrier, &[], Some(synced)).unwrap_or(synced);
        assert!(synced <= (step - 500).max(0) && barrier.len() <= QUEUE_MAX);
        assert!(synced > step - 1_500, "{synced} at {step}");
    }
}

#[test]
fn a_repeated_commit_is_settled_until_another_one_or_a_poll() {
    let is_settled = |barrier: &Barrier, metadata: &str| {
        let offset = GroupOffset {
            offset: 10,
            leader_epoch: 0,
            metadata: metadata.into(),
        };
        barrier.is_settled("g", IN, &offset)
    };
    let mut barrier = barrier();
    commit(&mut barrier, 10, 0);
    assert_eq!(release(&mut barrier, &[], Some(5)), Some(10));
    assert!(!is_settled(&barrier, ""), "the write may fail");
    commit(&mut barrier, 10, 0);
    assert_eq!(release(&mut barrier, &[], Some(10)), Some(10));
    assert!(is_settled(&barrier, "") && !is_settled(&barrier, "other"));
    let mut polled = barrier.clone();
    polled.set_topics(&[("in".into(), IN.topic_id), ("out".into(), OUT.topic_id)].into());
    assert!(!is_settled(&polled, ""));
    commit(&mut barrier, 20, 0);
    assert!(!is_settled(&barrier, ""), "it would now be a reset");
}

/// A barrier that remembers a copy of `out` up to offset 100, with this last leader epoch.
fn with_copy(last_epoch: i32) -> Barrier {
    let mut barrier = barrier();
    commit(&mut barrier, 10, 100);
    barrier.copied(OUT, 100);
    barrier.remember_copy(OUT, Some((100, LeaderEpoch(last_epoch))));
    assert_eq!(release(&mut barrier, &[], Some(0)), Some(10));
    barrier
}

#[test]
fn an_unchanged_end_needs_no_scan_only_in_the_leader_epoch_of_the_last_copied_record() {
    for (last_epoch, end, listed_in, released) in [
        (5, 100, Some(5), Some(20)),
        (5, 101, Some(5), None),
        (5, 99, Some(5), None),
        // An election has truncated the log, which has grown to the same end.
        (5, 100, Some(6), None),
        (5, 100, Some(4), None),
        (5, 100, None, None),
        (-1, 100, Some(-1), None),
    ] {
        let mut barrier = with_copy(last_epoch);
        commit(&mut barrier, 20, end);
        barrier.observe_epochs(|_, _| listed_in.map(LeaderEpoch));
        barrier.pass_unchanged();
        let found = release(&mut barrier, &[], Some(10));
        assert_eq!(found, released, "{last_epoch}, {end}, {listed_in:?}");
    }
}

#[test]
fn an_unchanged_end_is_awaited_again_once_the_copies_are_forgotten() {
    let events: [fn(&mut Barrier); 4] = [
        Barrier::forget_copies,
        |it| it.remember_copy(OUT, None),
        |it| it.set_topics(&[("in".into(), IN.topic_id), ("out".into(), OUT.topic_id)].into()),
        // This listing has no epochs.
        |it| it.observe(|_| Some(&[Some(100)])),
    ];
    for event in events {
        let mut barrier = with_copy(5);
        commit(&mut barrier, 20, 100);
        barrier.observe_epochs(|_, _| Some(LeaderEpoch(5)));
        event(&mut barrier);
        barrier.pass_unchanged();
        // The copy has a new leader, which lacks records.
        barrier.copied(OUT, 90);
        assert_eq!(release(&mut barrier, &[], Some(10)), None);
        barrier.copied(IN, 1_000);
        barrier.copied(OUT, 100);
        assert_eq!(release(&mut barrier, &[], Some(10)), Some(20));
    }
}

#[test]
fn a_commit_needs_only_the_partitions_that_have_changed() {
    let out = |partition| TopicIdPartition::new(OUT.topic_id, partition);
    let mut ends = vec![Some(100); 20_000];
    let mut barrier = barrier();
    barrier.observe(|topic| (topic == "out").then_some(&ends[..]));
    assert_eq!(barrier.partitions_in_use().len(), 20_000);
    for partition in 0..20_000 {
        barrier.copied(out(partition), 100);
        barrier.remember_copy(out(partition), Some((100, LeaderEpoch(0))));
    }
    let offset = GroupOffset {
        offset: 10,
        leader_epoch: 0,
        metadata: Str::EMPTY,
    };
    barrier.offer(&"g".into(), IN, offset);
    // One log has grown, and an election has truncated another one.
    ends[7] = Some(101);
    ends[9] = Some(99);
    barrier.observe(|topic| {
        Some(if topic == "out" {
            &ends[..]
        } else {
            &[Some(0)]
        })
    });
    barrier.observe_epochs(|_, partition| Some(LeaderEpoch(i32::from(partition == 9))));
    barrier.pass_unchanged();
    assert_eq!(barrier.partitions_in_use(), [IN, out(7), out(9)].into());
    barrier.copied(out(9), 99);
    assert_eq!(release(&mut barrier, &[], Some(0)), None);
    barrier.copied(out(7), 101);
    assert_eq!(release(&mut barrier, &[], Some(0)), Some(10));
}

#[test]
fn a_poll_postpones_the_listing_only_for_offsets_that_are_still_in_force() {
    let poll = |barrier: &mut Barrier, offset| {
        barrier.set_topics(&[("in".into(), IN.topic_id), ("out".into(), OUT.topic_id)].into());
        let offset = GroupOffset {
            offset,
            leader_epoch: 0,
            metadata: Str::EMPTY,
        };
        barrier.offer(&"g".into(), IN, offset);
    };
    // The polled offset, the offset here, whether it is a repeat, and what is released.
    for (polled, here, is_repeat, released) in [
        (10, 10, true, Some(10)),
        (20, 10, false, None),
        (10, 5, true, None),
    ] {
        let mut barrier = barrier();
        poll(&mut barrier, 10);
        assert!(!barrier.has_only_repeats());
        assert_eq!(release(&mut barrier, &[], Some(10)), Some(10));
        poll(&mut barrier, polled);
        assert_eq!(barrier.has_only_repeats(), is_repeat);
        assert_eq!(release(&mut barrier, &[], Some(here)), released);
        assert_eq!(barrier.needs_source(), released.is_none());
        poll(&mut barrier, polled);
        assert_eq!(barrier.has_only_repeats(), released.is_some());
    }
}
