//! Each claim of the oracle holds in some rows of a table, and fails in others.

use serde_json::{Value, json};

use super::Measure::{Repeats, Skips, Twice};
use super::Side::{Kafka, Tarn};
use super::*;
use crate::in_use::topics::DAY_MS;

const NOW_MS: i64 = 100 * DAY_MS;
const TIME_LIMIT_MS: i64 = 6 * DAY_MS;
const SIZE_LIMIT_BYTES: usize = 20_000;
const LOG: Topic = Topic::Orders;
const TABLE: Topic = Topic::Profiles;

fn messages(numbers: &[u64]) -> Vec<Message> {
    Vec::from_iter(numbers.iter().map(|number| Message::new(*number, NOW_MS)))
}

/// The number 0 stands for a tombstone.
fn entries(entries: &[(&str, u64)]) -> Vec<Message> {
    let message = |&(key, number): &(&str, u64)| {
        Message::keyed(key.to_owned(), (number > 0).then_some(number), NOW_MS)
    };
    Vec::from_iter(entries.iter().map(message))
}

fn ledger_of(topic: Topic, written: Vec<Message>) -> Ledger {
    let mut ledger = Ledger::default();
    ledger.wrote(Kafka, topic, written);
    ledger
}

fn bounds_of(report: &Value) -> Bounds {
    let mut bounds = Bounds::default();
    bounds.raise_to_plan(report, &["running"]).unwrap();
    bounds
}

/// The ledger has one topic, and the `report` is the JSON of a command.
fn judge(ledger: &Ledger, on_kafka: Vec<Message>, report: &Value) -> Vec<Harm> {
    let oracle = Oracle {
        ledger,
        bounds: &bounds_of(report),
        retention: |topic| match topic {
            Topic::Metrics => Retention::Size(SIZE_LIMIT_BYTES),
            Topic::Repartition => Retention::Purge,
            TABLE => Retention::Compaction,
            _ => Retention::Age(TIME_LIMIT_MS),
        },
        kafka: &BTreeMap::from([(ledger.topics().next().unwrap(), on_kafka)]),
        now_ms: NOW_MS,
    };
    oracle.harms()
}

/// No harm if there are no `numbers`.
fn gone(topic: Topic, numbers: Vec<u64>) -> Vec<Harm> {
    Vec::from_iter((!numbers.is_empty()).then_some(Harm::RecordsGone { topic, numbers }))
}

fn back(topic: Topic, records: &str) -> Vec<Harm> {
    let records = records.to_owned();
    vec![Harm::ErasedRecordsBack { topic, records }]
}

fn replaced(key: &str, expected: Option<u64>, found: Option<u64>) -> Vec<Harm> {
    vec![Harm::ValueGone {
        topic: TABLE,
        key: key.to_owned(),
        expected,
        found,
    }]
}

/// The measure and the numbers of each harm.
fn excesses(harms: Vec<Harm>) -> Vec<(Measure, Vec<u64>)> {
    let excess = |harm: Harm| match harm {
        Harm::BeyondBound {
            measure, numbers, ..
        } => (measure, numbers),
        other => panic!("{other:?}"),
    };
    Vec::from_iter(harms.into_iter().map(excess))
}

fn twice(topic: &str, records: u64) -> Value {
    json!({"plan": {"twice": [{"topic": topic, "records": records}]}})
}

#[test]
fn kafka_has_a_record_as_often_as_it_was_acknowledged() {
    for (written, on_kafka, missing) in [
        (vec![1, 2, 3], vec![1, 3, 2], vec![]),
        (vec![1, 2, 3], vec![1, 3], vec![2]),
        (vec![1, 2, 3], vec![], vec![1, 2, 3]),
        (vec![1, 2, 2], vec![1, 2], vec![2]),
    ] {
        let ledger = ledger_of(LOG, messages(&written));
        let harms = judge(&ledger, messages(&on_kafka), &Value::Null);
        assert_eq!(harms, gone(LOG, missing), "{on_kafka:?}");
    }
}

#[test]
fn only_the_limit_of_its_topic_may_remove_a_record() {
    // The first record has the timestamp, and Kafka has only the second one, of so many bytes.
    for (topic, timestamp_ms, later_bytes, missing) in [
        (LOG, NOW_MS - TIME_LIMIT_MS - 1, 0, vec![]),
        (LOG, NOW_MS - TIME_LIMIT_MS, 1 << 20, vec![1]),
        (LOG, NO_TIMESTAMP, 0, vec![1]),
        (Topic::Metrics, NOW_MS, SIZE_LIMIT_BYTES - 100, vec![]),
        (Topic::Metrics, 0, SIZE_LIMIT_BYTES - 101, vec![1]),
        (Topic::Repartition, NOW_MS, 0, vec![]),
    ] {
        let mut written = vec![Message::new(1, timestamp_ms), Message::new(2, NOW_MS)];
        written[0].bytes = SIZE_LIMIT_BYTES;
        written[1].bytes = later_bytes;
        let harms = judge(&ledger_of(topic, written), messages(&[2]), &Value::Null);
        assert_eq!(harms, gone(topic, missing), "{timestamp_ms} {later_bytes}");
    }
}

#[test]
fn a_key_has_the_value_that_was_acknowledged_last() {
    for (last, on_kafka, expected) in [
        (2, vec![2], Vec::new()),
        (2, vec![2, 1], replaced("a", Some(2), Some(1))),
        (2, vec![2, 0], replaced("a", Some(2), None)),
        (2, vec![], replaced("a", Some(2), None)),
        (0, vec![], Vec::new()),
        (0, vec![0, 1], replaced("a", None, Some(1))),
    ] {
        let ledger = ledger_of(TABLE, entries(&[("a", 1), ("a", last)]));
        let on_kafka = Vec::from_iter(on_kafka.into_iter().map(|number| ("a", number)));
        let harms = judge(&ledger, entries(&on_kafka), &Value::Null);
        assert_eq!(harms, expected, "{on_kafka:?}");
    }
}

#[test]
fn a_table_with_two_histories_has_the_one_that_was_chosen() {
    let [mirrored, kafkas] = [1, 2].map(|number| entries(&[("a", number)]));
    let [tarns, mixed] = [1, 2].map(|number| entries(&[("a", number), ("b", 3)]));
    for (chosen, on_kafka, expected) in [
        (None, &mixed, vec![Harm::TableMixed(TABLE)]),
        (Some((Tarn, &tarns)), &tarns, Vec::new()),
        (
            Some((Tarn, &tarns)),
            &mixed,
            replaced("a", Some(1), Some(2)),
        ),
        (Some((Kafka, &kafkas)), &kafkas, Vec::new()),
        (Some((Kafka, &kafkas)), &mixed, replaced("b", None, Some(3))),
    ] {
        let mut ledger = ledger_of(TABLE, entries(&[("a", 1), ("a", 2)]));
        ledger.fork(TABLE, &mirrored);
        ledger.wrote(Tarn, TABLE, entries(&[("b", 3)]));
        if let Some((side, kept)) = chosen {
            ledger.keep_table(TABLE, side, kept.clone()).unwrap();
        }
        ledger.join_forks();
        let harms = judge(&ledger, on_kafka.clone(), &Value::Null);
        assert_eq!(harms, expected, "{chosen:?}");
    }
}

#[test]
fn after_an_outage_a_group_may_skip_only_what_was_given_up() {
    let row = json!({"group": "g", "topic": "orders", "repeats": 1, "skips": 2});
    for (given_up, skips) in [("orders", 2), ("views", 0)] {
        let mut bounds = bounds_of(&json!({"plan": {"groups": [row]}}));
        bounds.allow_skips_only_in(&BTreeSet::from([given_up.to_owned()]));
        assert_eq!(
            [Repeats, Skips].map(|it| bounds.get(it, "g", LOG)),
            [1, skips]
        );
    }
}

#[test]
fn work_is_on_kafka_twice_only_as_far_as_the_plan_has_said() {
    let same_numbers = (messages(&[2, 1, 3]), messages(&[2, 1]));
    let same_keys = (
        entries(&[("a", 1), ("b", 2), ("c", 3)]),
        entries(&[("a", 4), ("b", 5)]),
    );
    for (on_kafka, on_tarn) in [same_numbers, same_keys] {
        let mut ledger = ledger_of(LOG, on_kafka);
        ledger.wrote(Tarn, LOG, on_tarn);
        for (report, is_harm) in [
            (twice("orders", 2), false),
            (twice("orders", 1), true),
            (twice("views", 2), true),
            (Value::Null, true),
        ] {
            let all = Vec::from_iter(ledger.messages(LOG).cloned());
            let expected = Vec::from_iter(is_harm.then_some((Twice, vec![2, 1])));
            assert_eq!(excesses(judge(&ledger, all, &report)), expected, "{report}");
        }
    }
}

#[test]
fn a_reader_repeats_and_skips_only_as_much_as_the_plan_has_said() {
    let own = ("g", "clicks");
    let second_stage = ("g", Topic::ClicksByKey.name());
    let other_group = ("h", "clicks");
    let other_topic = ("g", "orders");
    // The reads on Tarn and then on Kafka, the row with one repeat and one skip, and the harm.
    for (on_tarn, on_kafka, (group, topic), expected) in [
        (vec![1, 1], vec![2, 3], other_group, None),
        (
            vec![1, 2],
            vec![2, 3],
            other_group,
            Some((Repeats, vec![2])),
        ),
        (
            vec![1, 2],
            vec![2, 3],
            other_topic,
            Some((Repeats, vec![2])),
        ),
        (vec![1, 2], vec![2, 3], own, None),
        (vec![1, 2], vec![2, 3], second_stage, None),
        (
            vec![],
            vec![1, 2, 1, 2, 3],
            own,
            Some((Repeats, vec![1, 2])),
        ),
        (vec![1], vec![3], other_group, Some((Skips, vec![2]))),
        (vec![1], vec![3], own, None),
        (vec![], vec![3], own, Some((Skips, vec![1, 2]))),
    ] {
        let mut ledger = ledger_of(Topic::Clicks, messages(&[1, 2, 3]));
        ledger.read("g", Tarn, Topic::Clicks, &on_tarn);
        ledger.read("g", Kafka, Topic::Clicks, &on_kafka);
        let row = json!({"group": group, "topic": topic, "repeats": 1, "skips": 1});
        let report = json!({"plan": {"groups": [row]}});
        let harms = judge(&ledger, messages(&[1, 2, 3]), &report);
        assert_eq!(excesses(harms), Vec::from_iter(expected), "{report}");
    }
}

#[test]
fn a_plan_can_leave_open_only_what_a_running_group_skips() {
    let report = |group: &str| {
        let row = json!({"group": group, "topic": "orders", "repeats": 0, "skips": null});
        json!({"plan": {"groups": [row]}})
    };
    let mut bounds = bounds_of(&report("running"));
    assert_eq!(bounds.get(Skips, "running", LOG), u64::MAX);
    let failure = bounds.raise_to_plan(&report("stopped"), &["running"]);
    assert!(failure.unwrap_err().starts_with("no skips in"));
}

#[test]
fn the_bounds_of_two_outages_add_up_and_those_of_two_plans_do_not() {
    let mut bounds = bounds_of(&twice("orders", 3));
    for (records, expected) in [(2, 3), (4, 4)] {
        bounds
            .raise_to_plan(&twice("orders", records), &[])
            .unwrap();
        assert_eq!(bounds.get(Twice, NO_GROUP, LOG), expected);
    }
    bounds.include(bounds_of(&twice("orders", 2)));
    assert_eq!(bounds.get(Twice, NO_GROUP, LOG), 6);
}

#[test]
fn what_was_deleted_on_purpose_stays_deleted_and_excuses_no_earlier_loss() {
    // The first record is too old to count as lost.
    for (before, on_kafka, expected) in [
        (vec![1, 2, 3], vec![3], Vec::new()),
        (vec![1, 2, 3], vec![], gone(LOG, vec![3])),
        (vec![1, 2, 3], vec![3, 2], back(LOG, "[2]")),
        (vec![2, 3], vec![3, 1], back(LOG, "[1]")),
        (vec![3], vec![3], gone(LOG, vec![2])),
    ] {
        let mut ledger = ledger_of(LOG, vec![Message::new(1, 0)]);
        ledger.wrote(Kafka, LOG, messages(&[2, 3]));
        ledger.deleted_on_purpose(LOG, &messages(&before), &messages(&[3]));
        let harms = judge(&ledger, messages(&on_kafka), &Value::Null);
        assert_eq!(harms, expected, "{before:?} {on_kafka:?}");
    }
    let erased = entries(&[("a", 0), ("b", 0)]);
    let mut ledger = ledger_of(TABLE, erased.clone());
    ledger.deleted_on_purpose(TABLE, &erased, &[]);
    ledger.wrote(Kafka, TABLE, entries(&[("b", 0)]));
    let harms = judge(&ledger, erased, &Value::Null);
    assert_eq!(harms, back(TABLE, "[a=null]"));
}

#[test]
fn only_a_record_that_was_deleted_before_it_was_mirrored_need_not_return() {
    for (has_lag, on_kafka, missing) in [
        (true, vec![3, 1], vec![]),
        (true, vec![3, 1, 2], vec![]),
        (true, vec![], vec![1, 3]),
        (false, vec![3, 1], vec![2]),
    ] {
        let mut ledger = ledger_of(LOG, messages(&[1]));
        ledger.begin_lag();
        ledger.wrote(Kafka, LOG, messages(&[2, 3]));
        if !has_lag {
            ledger.end_lag();
        }
        ledger.deleted_by_mistake(LOG, &messages(&[3]));
        let harms = judge(&ledger, messages(&on_kafka), &Value::Null);
        assert_eq!(harms, gone(LOG, missing), "{on_kafka:?}");
    }
}

#[test]
fn a_topic_has_the_definition_that_its_owner_has_chosen() {
    let definition = |count: &str| Definition::from([("replicas".to_owned(), count.to_owned())]);
    let changed = Harm::DefinitionChanged {
        topic: LOG,
        name: "replicas".to_owned(),
        expected: Some("2".to_owned()),
        found: Some("1".to_owned()),
    };
    for (chosen, on_kafka, expected) in [
        (Some("2"), Some("2"), None),
        (None, None, None),
        (Some("2"), Some("1"), Some(changed)),
        (Some("2"), None, Some(Harm::TopicGone(LOG))),
        (None, Some("2"), Some(Harm::RetiredTopicBack(LOG))),
    ] {
        let chosen = chosen.map(definition);
        let on_kafka = on_kafka.map(definition);
        let harms = definition_harms(LOG, chosen.as_ref(), on_kafka.as_ref());
        assert_eq!(harms, Vec::from_iter(expected));
    }
}
