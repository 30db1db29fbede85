//! A failback that would end wrong is rejected until the operator has chosen, and each answer has
//! its effect. `tests/diagnoses/scripts.txt` describes the lines. Each write has the next ID.

use serde_json::{Value, json};
use tarn_model::incident::Printed;

use crate::{document, judge_script};

/// The kind and the names of each open choice of a rejected failback.
#[track_caller]
pub(crate) fn choices(printed: &Printed) -> Value {
    assert!(printed.text.starts_with("exit code 1"), "{}", printed.text);
    let document = document(printed);
    let open = document["choices"].as_array().expect(&printed.text).iter();
    Value::from_iter(open.map(|choice| json!([choice["kind"], choice["names"]])))
}

/// The option of each answer to the last choice, or else its command.
pub(crate) fn answers(printed: &Printed) -> Value {
    let document = document(printed);
    let last = document["choices"].as_array().unwrap().last().unwrap();
    let answers = last["answers"].as_array().unwrap().iter();
    Value::from_iter(answers.map(|answer| match answer["option"].is_null() {
        true => answer["command"].clone(),
        false => answer["option"].clone(),
    }))
}

/// The failover loses the orders 2 and 3. The group `g` reads the order 4 on Tarn.
const LOST_ORDERS: &str = "
run create m --config-file mirror.properties
A write t 0
A commit 1
run add m t
settle
run pause m t
settle
A write t 0
A write t 0
run failover m --all --consistent=false --yes
B write t 0
B commit 100
settle
";
const REPLAY: &str = "truncated export m t --salvaged --to-topic t";

#[test]
fn a_return_cannot_end_before_the_lost_records_are_replayed() {
    let script = format!(
        "{LOST_ORDERS}
        print failback m --all --yes
        run salvage m t
        print failback m --all --yes
        A expect-ids t 1 2 3
        B consumer commit g t 2
        run {REPLAY}
        run failback m --all --yes
        A expect-ids t 1 2 3 4 2 3
        A consumer expect g t 4"
    );
    judge_script(&script, |printed| {
        let (salvage, replay) = ("tarn mirror salvage m t", format!("tarn mirror {REPLAY}"));
        assert_eq!(choices(&printed[0]), json!([["lostRecords", ["t"]]]));
        let all = json!([salvage, replay, "--skip-lost=t"]);
        assert_eq!(answers(&printed[0]), all);
        assert_eq!(answers(&printed[1]), json!([replay, "--skip-lost=t"]));
    });
}

#[test]
fn lost_records_that_are_given_up_stay_on_kafka_behind_the_group() {
    let script = format!(
        "{LOST_ORDERS}
        exit 1 failback m --all --skip-lost other --yes
        run failback m --all --skip-lost t --yes
        A expect-ids t 1 2 3 4
        A consumer expect g t 4"
    );
    judge_script(&script, |_| {});
}

/// The second outage loses the order 5.
#[test]
fn a_replay_delivers_each_record_once_and_none_of_an_earlier_outage() {
    let script = format!(
        "{LOST_ORDERS}
        run salvage m t
        run {REPLAY}
        run {REPLAY}
        B expect-ids t 1 4 2 3
        run failback m --all --yes
        B expect-ids t 1 2 3 4 2 3
        run pause m t
        settle
        A write t 0
        run failover m --all --consistent=false --yes
        settle
        run salvage m t
        run {REPLAY}
        B expect-ids t 1 2 3 4 2 3 5"
    );
    judge_script(&script, |_| {});
}

/// The two salvages leave two files, and each file has its own Produce request.
#[test]
fn a_killed_replay_is_no_answer_until_it_is_finished() {
    let script = format!(
        "{LOST_ORDERS}
        run salvage m t
        A write t 0
        A write t 0
        settle
        run salvage m t
        kill-at-produce 0 {REPLAY}
        settle
        print failback m --all --yes
        run {REPLAY}
        B expect-ids t 1 4 2 3 5 6
        run failback m --all --yes"
    );
    judge_script(&script, |printed| {
        assert_eq!(choices(&printed[0]), json!([["lostRecords", ["t"]]]));
    });
}

/// The keys 0 and 1 get the values 3 and 4 only on Kafka. The key 1 then gets 5 on Tarn.
const TWO_HISTORIES: &str = "
run create m --config-file mirror.properties
A set-policy t compact
A write t 0
A write t 1
run add m t
settle
run pause m t
settle
A write t 0
A write t 1
run failover m --all --consistent=false --yes
B write t 1
settle
print failback m --all --yes
A expect-ids t 1 2 3 4
";

#[test]
fn a_table_keeps_the_whole_history_that_the_operator_has_chosen() {
    for (option, values) in [("", "0=1 1=5"), ("=false", "0=3 1=4")] {
        let script = format!(
            "{TWO_HISTORIES}
            run failback m --all --reconcile-tables{option} --yes
            A expect-values {values}
            B expect-values {values}
            B expect-saved 5"
        );
        judge_script(&script, |printed| {
            assert_eq!(choices(&printed[0]), json!([["tables", ["t"]]]));
            let both = json!(["--reconcile-tables", "--reconcile-tables=false"]);
            assert_eq!(answers(&printed[0]), both);
        });
    }
}

#[test]
fn the_records_of_a_table_that_kafka_keeps_are_not_truncated_until_there_is_room_for_them() {
    let script = format!(
        "{TWO_HISTORIES}
        run config m --set mirror.cut.max.bytes=0 --yes
        settle
        print-json failback m --all --reconcile-tables=false --yes
        B expect-ids t 1 2 5
        exit 1 add m t --yes
        run config m --set mirror.cut.max.bytes=10000 --yes
        settle
        run failback m --all --reconcile-tables=false --yes
        B expect-values 0=3 1=4
        B expect-saved 5"
    );
    judge_script(&script, |printed| {
        let text = &printed[1].text;
        assert!(text.starts_with("exit code 2"), "{text}");
        let error = document(&printed[1])["error"].to_string();
        assert!(error.contains("Raise mirror.cut.max.bytes"), "{error}");
        assert!(!error.contains("delete"), "{error}");
    });
}

/// The mirror has not found `refunds` before the failover, and its producer creates it on Tarn.
#[test]
fn a_new_topic_is_appended_to_kafkas_topic_of_that_name() {
    let script = "
        run create m --config-file mirror.properties
        run add m t
        settle
        A create refunds
        A write refunds 0
        run failover m --all --consistent=false --yes
        B create refunds
        B write refunds 0
        B write refunds 0
        await failedOver
        print failback m --all --yes
        run failback m --all --copy-new-topics --yes
        A expect-ids refunds 1 2 3
        expect-read-only refunds";
    judge_script(script, |printed| {
        assert_eq!(choices(&printed[0]), json!([["newTopics", ["refunds"]]]));
    });
}

/// `local` was on Tarn before the failover. `empty` was created since, and has no record.
#[test]
fn all_new_topics_are_only_those_that_were_created_during_the_outage() {
    let script = "
        run create m --config-file mirror.properties
        run add m t
        B create local
        B write local 0
        settle
        run failover m --all --consistent=false --yes
        B create empty
        print-json failback m --all --copy-new-topics --yes
        expect-read-only empty
        B write local 0";
    judge_script(script, |printed| {
        assert_eq!(document(&printed[0])["newTopics"], json!(["empty"]));
    });
}

/// Each record fits into the topic's limit, but two do not.
#[test]
fn a_replay_merges_no_batch_beyond_the_limit_of_its_topic() {
    let script = format!(
        "run create m --config-file mirror.properties
        A limit-batch t 1000
        run add m t
        settle
        run failover m --all --consistent=false --yes
        A write-padded t 600
        A write-padded t 600
        settle
        run salvage m t
        run {REPLAY}
        B expect-ids t 1 2"
    );
    judge_script(&script, |_| {});
}

/// The group `g` reads the record 4 on Tarn, and has no offset in the partition that has lost 2.
#[test]
fn a_group_without_an_offset_in_a_partition_would_miss_its_lost_records() {
    for (early, late) in [("A grow 2", ""), ("", "A grow 2")] {
        let script = format!(
            "run create m --config-file mirror.properties
            {early}
            A write t 0
            A commit 1
            run add m t
            settle
            run pause m t
            settle
            {late}
            settle
            A write-to-partition 1
            run failover m --all --consistent=false --yes
            B write t 0
            B consumer commit g t 100
            settle
            print failback m --all --yes
            run salvage m t
            run {REPLAY}
            run failback m --all --yes"
        );
        judge_script(&script, |printed| {
            assert_eq!(choices(&printed[0]), json!([["lostRecords", ["t"]]]));
        });
    }
}

#[test]
fn a_table_has_two_histories_if_only_kafka_has_one_of_its_partitions() {
    let script = "
        run create m --config-file mirror.properties
        A set-policy t compact
        A write t 0
        run add m t
        settle
        run pause m t
        settle
        A grow 2
        settle
        A write-to-partition 1
        run failover m --all --consistent=false --yes
        B write t 0
        settle
        print failback m --all --yes
        print failback m --all --reconcile-tables --yes
        B grow 2
        settle
        run failback m --all --reconcile-tables --yes";
    judge_script(script, |printed| {
        for rejected in printed {
            assert_eq!(choices(rejected), json!([["tables", ["t"]]]));
            let grow = "tarn topic partitions --count 2 -- t";
            assert_eq!(answers(rejected), json!([grow, "--reconcile-tables=false"]));
        }
    });
}

#[test]
fn salvaged_records_that_kafka_has_deleted_still_need_a_choice() {
    let script = format!(
        "{LOST_ORDERS}
        run salvage m t
        A delete-records 3
        print failback m --all --yes
        B consumer commit g t 2
        run {REPLAY}
        run failback m --all --yes
        A consumer expect g t 4"
    );
    judge_script(&script, |printed| {
        assert_eq!(choices(&printed[0]), json!([["lostRecords", ["t"]]]));
    });
}

#[test]
fn a_choice_says_that_a_deletion_can_hide_an_earlier_replay() {
    let script = format!(
        "{LOST_ORDERS}
        run salvage m t
        run {REPLAY}
        B write t 0
        B delete-records 5
        print failback m --all --yes"
    );
    judge_script(&script, |printed| {
        let text = &printed[0].text;
        assert!(text.contains("cannot see an earlier replay"), "{text}");
    });
}

/// On Kafka, the group `g` has read the lost deposit 3, and has written the balance 4.
#[test]
fn tarns_table_needs_a_choice_about_the_lost_input_that_kafkas_table_includes() {
    let script = "
        run create m --config-file mirror.properties
        A create-table table
        A write t 0
        A write table 0
        A commit 1
        run add m t table
        settle
        run pause m --all
        settle
        A write t 0
        A write table 0
        A commit 2
        run failover m --all --consistent=false --yes
        B write t 0
        B write table 0
        B commit 100
        settle
        print failback m --all --yes
        print failback m --all --reconcile-tables --yes
        run failback m --all --reconcile-tables=false --yes";
    judge_script(script, |printed| {
        let both = json!([["lostRecords", ["t"]], ["tables", ["table"]]]);
        assert_eq!(choices(&printed[0]), both);
        assert_eq!(choices(&printed[1]), json!([["lostRecords", ["t"]]]));
    });
}

#[test]
fn a_switchover_that_has_lost_nothing_returns_without_any_choice() {
    let script = "
        run create m --config-file mirror.properties
        A create-table table
        A write t 0
        A write table 0
        A commit 1
        run add m t table
        await healthy
        run promote m --all --quiet-period 1s --yes
        run unfence m --all
        B write t 0
        B write table 0
        B commit 100
        run failback m --all --yes
        A expect-ids t 1 3
        A expect-ids table 2 4
        A consumer expect g t 2
        await healthy";
    judge_script(script, |_| {});
}

#[test]
fn one_error_lists_all_open_choices_and_one_command_answers_them() {
    let script = "
        run create m --config-file mirror.properties
        A create-table table
        A write t 0
        A commit 1
        run add m t table
        settle
        run pause m --all
        settle
        A write t 0
        A write table 0
        run failover m --all --consistent=false --offset-gap 10 --yes
        B write t 0
        B write table 0
        B commit 100
        B create new
        B write new 0
        B limit-batch t 5000
        B grant
        settle
        print failback m --all --yes
        A expect-ids t 1 2
        run failback m --all --yes ANSWERS
        A expect-ids t 1 2 4
        A expect-ids table 3
        B write new 0
        await healthy";
    let answers = "--skip-lost=t --reconcile-tables=false --keep-offsets=false \
                   --copy-new-topics=false --copy-configs=false --copy-acls=false";
    judge_script(&script.replace("ANSWERS", answers), |printed| {
        let expected = json!([
            ["lostRecords", ["t"]],
            ["tables", ["table"]],
            ["offsets", ["t", "table"]],
            ["newTopics", ["new"]],
            ["configs", ["t"]],
            ["acls", ["t"]],
        ]);
        assert_eq!(choices(&printed[0]), expected);
        let text = &printed[0].text;
        for option in answers.split(' ') {
            let is_answer = |line: &str| line.contains("failback m") && line.ends_with(option);
            assert!(text.lines().any(is_answer), "{option}: {text}");
        }
    });
}
