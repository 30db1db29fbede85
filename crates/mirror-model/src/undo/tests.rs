//! Tables of [`decide`].

use super::Selected::{ByForce, ByName, WithOthers};
use super::*;

const DAY_MS: i64 = 86_400_000;
const NOW_MS: i64 = 1_000 * DAY_MS;
const WEEK: &str = "retention.ms=604800000";
const DAY: &str = "retention.ms=86400000";
const EMPTIED: Cause = Cause::Deletion { bytes_left: 0 };

fn keeping(line: &str) -> Keeping {
    let pairs = Vec::from_iter(line.split(' ').filter_map(|pair| pair.split_once('=')));
    Keeping::of(|name| {
        let pair = pairs.iter().find(|pair| pair.0 == name);
        pair.map(|pair| pair.1)
    })
}

/// 4,000 bytes, with the ages of the first and the last batch in days.
fn loss(cause: Cause, offsets: Range<i64>, ages: Option<(i64, i64)>) -> Loss {
    Loss {
        cause,
        offsets: vec![offsets],
        first_ms: ages.map(|(days, _)| NOW_MS - days * DAY_MS),
        last_ms: ages.map(|(_, days)| NOW_MS - days * DAY_MS),
        bytes: 4_000,
    }
}

fn facts(former: &str, target: &str, losses: Vec<Loss>) -> Facts {
    let partition = Partition {
        losses,
        ..Partition::default()
    };
    Facts {
        former: keeping(former),
        is_former_certain: true,
        target: Some(keeping(target)),
        segment_ms: 0,
        segment_bytes: 0,
        selected: ByForce,
        expects_deletions: false,
        now_ms: NOW_MS,
        partitions: vec![partition],
    }
}

fn returned_offsets(facts: &Facts) -> Vec<(i64, i64)> {
    let ranges = decide(facts).returned.concat();
    ranges.iter().map(|it| (it.start, it.end)).collect()
}

#[test]
fn only_a_deletion_that_the_former_configs_do_not_explain_is_unusual() {
    let table = "cleanup.policy=compact retention.ms=604800000";
    for (former, ages, bytes_left, is_unusual) in [
        (WEEK, Some((8, 0)), 0, true),
        (WEEK, Some((9, 8)), 0, false),
        (WEEK, Some((0, 8)), 0, true),
        (WEEK, Some((-5, -5)), 0, true),
        (WEEK, None, 0, false),
        ("retention.ms=-1", None, 0, true),
        ("retention.bytes=100", None, 10, true),
        ("retention.bytes=100", Some((0, 0)), 100, false),
        (table, Some((30, 30)), 0, true),
    ] {
        let lost = loss(Cause::Deletion { bytes_left }, 0..100, ages);
        let mut facts = facts(former, former, vec![lost]);
        assert!(decide(&facts).returns_records());
        facts.selected = WithOthers;
        let found = decide(&facts).returns_records();
        assert_eq!(found, is_unusual, "{former} {ages:?} {bytes_left}");
    }
}

#[test]
fn an_expected_deletion_returns_only_by_name_and_an_accepted_one_only_by_force() {
    for (selected, expects_deletions, accepted_below, start) in [
        (WithOthers, false, 0, 0),
        (WithOthers, true, 0, 100),
        (ByName, true, 0, 0),
        (WithOthers, false, 60, 60),
        (ByName, false, 100, 100),
        (ByForce, true, 100, 0),
    ] {
        let deleted = loss(EMPTIED, 0..100, Some((0, 0)));
        let with_topic = loss(Cause::LostTopic, 100..150, Some((0, 0)));
        let mut facts = facts(WEEK, WEEK, vec![deleted, with_topic]);
        facts.selected = selected;
        facts.expects_deletions = expects_deletions;
        facts.partitions[0].accepted_below = accepted_below;
        assert_eq!(returned_offsets(&facts), [(start, 150)], "{facts:?}");
        assert_eq!(facts.partitions[0].accepted_offsets(), accepted_below);
    }
}

#[test]
fn a_changed_config_that_would_remove_the_records_again_is_named() {
    let too_old = Removal::Age {
        retention_ms: DAY_MS,
        age_ms: 6 * DAY_MS,
    };
    let too_large = Removal::Size {
        retention_bytes: 3_999,
        bytes: 4_000,
    };
    let table = "cleanup.policy=compact";
    let append_time = "retention.ms=86400000 message.timestamp.type=LogAppendTime";
    for (former, target, expected) in [
        (WEEK, WEEK, None),
        ("", WEEK, None),
        (WEEK, DAY, Some(too_old)),
        (WEEK, append_time, None),
        (append_time, DAY, Some(Removal::TimestampType)),
        ("", "retention.bytes=4000", None),
        ("", "retention.bytes=3999", Some(too_large)),
        ("retention.bytes=3999", "retention.bytes=3999", None),
        (table, "cleanup.policy=compact retention.ms=1", None),
        (table, DAY, Some(Removal::Policy)),
        (table, "retention.ms=-1", Some(Removal::Policy)),
        (
            table,
            "cleanup.policy=compact,delete",
            Some(Removal::Policy),
        ),
        ("", table, Some(Removal::Policy)),
    ] {
        let facts = facts(former, target, vec![loss(EMPTIED, 0..100, Some((6, 0)))]);
        assert_eq!(decide(&facts).removal, expected, "{former} to {target}");
    }
}

#[test]
fn records_that_the_former_retention_no_longer_covers_are_left_out() {
    for (target, ages, expired_days) in [
        (WEEK, Some((8, 0)), Some(7)),
        (WEEK, Some((6, 0)), None),
        (WEEK, None, None),
        ("retention.ms=-1", Some((8, 0)), None),
        ("retention.ms=864000000", Some((11, 0)), Some(10)),
    ] {
        let decision = decide(&facts(WEEK, target, vec![loss(EMPTIED, 0..100, ages)]));
        let expected = expired_days.map(|days: i64| NOW_MS - days * DAY_MS);
        assert_eq!(decision.expired_before_ms, expected, "{target} {ages:?}");
        assert_eq!(decision.removal, None);
    }
}

#[test]
fn the_last_retention_of_a_deleted_topic_may_be_the_mistake() {
    for (configs, ages, is_rejected, is_in_doubt) in [
        (WEEK, Some((8, 0)), false, false),
        (WEEK, Some((8, 8)), true, false),
        (DAY, Some((6, 0)), false, true),
        (DAY, None, false, false),
        ("retention.bytes=3000", None, false, false),
        ("retention.bytes=1000", None, false, true),
    ] {
        let mut facts = facts(configs, configs, vec![loss(Cause::LostTopic, 0..100, ages)]);
        facts.is_former_certain = false;
        let decision = decide(&facts);
        let found = (decision.removal.is_some(), decision.is_in_doubt);
        assert_eq!(found, (is_rejected, is_in_doubt), "{configs} {ages:?}");
        assert_eq!(decision.expired_before_ms, None);
    }
}

#[test]
fn a_known_retention_that_is_exceeded_by_less_than_a_segment_is_not_in_doubt() {
    for (configs, segment_ms, segment_bytes, is_in_doubt) in [
        (DAY, 2 * DAY_MS, 0, false),
        (DAY, 2 * DAY_MS - 1, 0, true),
        ("retention.bytes=1000", 0, 3_000, false),
        ("retention.bytes=1000", 0, 2_999, true),
    ] {
        let lost = loss(Cause::LostTopic, 0..100, Some((3, 0)));
        let facts = Facts {
            is_former_certain: false,
            segment_ms,
            segment_bytes,
            ..facts(configs, configs, vec![lost])
        };
        assert_eq!(decide(&facts).is_in_doubt, is_in_doubt, "{facts:?}");
    }
}

#[test]
fn records_that_the_target_enlarges_must_fit_an_unchanged_size_limit() {
    for (configs, grows, is_rejected) in [
        ("retention.bytes=3999", false, false),
        ("retention.bytes=3999", true, true),
        ("retention.bytes=4000", true, false),
        ("", true, false),
    ] {
        let mut facts = facts(configs, configs, vec![loss(EMPTIED, 0..100, None)]);
        facts.partitions[0].grows = grows;
        let found = decide(&facts).removal.is_some();
        assert_eq!(found, is_rejected, "{configs} {grows}");
    }
}

/// The second partition has `records`, whose oldest has this age. With the returned ones, they need
/// 4,000 bytes. The first one is empty, and gets more than any limit allows.
fn reconfigured(configs: [&str; 3], records: i64, age_days: Option<i64>) -> Reconfigured {
    let [present, wanted, without_limits] = configs.map(keeping);
    let change = Reconfiguration {
        present,
        wanted,
        without_limits,
        compacts_earlier: configs[1].contains("min.compaction.lag.ms"),
    };
    let empty = HeldLog {
        bytes: 9_000,
        ..HeldLog::default()
    };
    let held = HeldLog {
        records,
        bytes: 4_000,
        oldest_ms: age_days.map(|days| NOW_MS - days * DAY_MS),
    };
    change.decide(&[empty, held], NOW_MS)
}

#[test]
fn a_recreated_topic_gets_a_lower_limit_only_if_its_records_stay_within_it() {
    let both = "retention.ms=86400000 retention.bytes=3999";
    for (present, wanted, records, age_days, expected) in [
        (WEEK, DAY, 5, Some(0), ""),
        (WEEK, DAY, 5, Some(1), "retention.ms"),
        (WEEK, DAY, 5, None, "retention.ms"),
        (WEEK, DAY, 0, None, ""),
        (DAY, WEEK, 5, Some(9), ""),
        ("", "retention.bytes=4000", 5, None, ""),
        ("", "retention.bytes=3999", 5, None, "retention.bytes"),
        ("", "retention.bytes=3999", 0, None, ""),
        ("retention.bytes=1", "retention.bytes=3999", 5, None, ""),
        (WEEK, both, 5, Some(0), "retention.bytes"),
        (WEEK, both, 5, Some(3), "retention.ms retention.bytes"),
    ] {
        let found = reconfigured([present, wanted, present], records, age_days);
        let case = format!("{present} to {wanted}: {records} {age_days:?}");
        assert_eq!(found.withheld.join(" "), expected, "{case}");
        assert_eq!(found.deleted_records + found.compacted_records, 0, "{case}");
    }
}

#[test]
fn a_policy_that_can_remove_the_records_of_a_recreated_topic_has_a_bound() {
    let table = "cleanup.policy=compact";
    let earlier = "cleanup.policy=compact min.compaction.lag.ms=0";
    let ignored_limit = "cleanup.policy=compact retention.ms=1";
    for (configs, records, expected) in [
        ([WEEK, table, table], 5, (0, 0, 5)),
        ([WEEK, table, table], 0, (0, 0, 0)),
        ([WEEK, ignored_limit, table], 5, (0, 0, 5)),
        ([table, table, table], 5, (0, 0, 0)),
        ([table, earlier, earlier], 5, (0, 0, 5)),
        ([table, WEEK, WEEK], 5, (0, 0, 0)),
        ([table, DAY, WEEK], 5, (1, 0, 0)),
        ([table, DAY, DAY], 5, (0, 5, 0)),
    ] {
        let it = reconfigured(configs, records, Some(3));
        let found = (it.withheld.len(), it.deleted_records, it.compacted_records);
        assert_eq!(found, expected, "{configs:?} {records}");
    }
}
