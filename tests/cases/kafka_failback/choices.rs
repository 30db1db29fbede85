//! A plan that would end wrong is rejected until the operator has chosen.

use tarn_tests::kafka::Kafka;
use tarn_tests::raw::RawClient;

use super::bank::Bank;
use super::guards::failed_over;
use super::offsets::assert_kept;
use super::stages::assert_rejects_writes;
use super::*;
use crate::archive::undo::{await_config, set};
use crate::fixture::{leave_open, mirrored, sample_topic, three_transactions};
use crate::security::acls::call_until;

/// Fails over after Kafka has accepted what `write` produces, none of which is mirrored.
fn lose(tarn: &Tarn, write: impl FnOnce()) {
    run(tarn, "pause m --all");
    write();
    run(tarn, "failover m --all --yes");
}

#[test]
fn the_lost_input_of_each_outage_is_processed_once_or_given_up() {
    let kafka = Kafka::shared();
    let (production, tarn) = (kafka.cluster(), Tarn::start());
    let dr = tarn.cluster();
    let bank = Bank::open(&production);
    let deposits = &bank.deposits;
    bank.deposit(&production, "alice=1");
    bank.book(&production);
    bank.mirror(&production, &tarn, &kafka.bootstrap());
    let outage = || {
        let lost = ["alice=100"; 50].join(" ");
        lose(&tarn, || bank.deposit(&production, &lost));
        bank.deposit(&dr, "alice=1");
        bank.book(&dr);
        let end = production.end_offset(deposits, 0);
        let report = open_choices(&tarn, "--all", &[&format!("lostRecords {deposits}")]);
        assert_eq!(production.end_offset(deposits, 0), end);
        report
    };
    let await_standby = || {
        for topic in [deposits, &bank.balances] {
            tarn.await_caught_up(&production, topic, 1, SOON);
        }
        bank.await_synced(&production, &dr);
    };

    for expected in ["alice=5002", "alice=10003"] {
        let report = outage();
        answer(&tarn, &report, "salvage");
        // A salvage alone delivers nothing.
        rejected(&tarn, "--all", 1, "1 choice is open");
        for produced in [[50, 0], [0, 50]] {
            let replay = answer(&tarn, &report, "--to-topic");
            assert_eq!([&replay["exported"], &replay["alreadyProduced"]], produced);
        }
        failback(&tarn, "--all");
        bank.book(&production);
        assert_eq!(bank.table(&production), expected);
        await_standby();
    }

    let report = outage();
    rejected(&tarn, "--all --skip-lost typo", 1, "--skip-lost names typo");
    answer(&tarn, &report, "--skip-lost");
    bank.book(&production);
    assert_eq!(bank.table(&production), "alice=10004");
}

#[test]
fn balances_are_right_after_a_replay_and_the_choice_of_tarns_table() {
    let kafka = Kafka::shared();
    let (production, tarn) = (kafka.cluster(), Tarn::start());
    let dr = tarn.cluster();
    let bank = Bank::open(&production);
    let (deposits, balances) = (&bank.deposits, &bank.balances);
    bank.deposit(&production, "alice=10 carol=10");
    bank.book(&production);
    bank.mirror(&production, &tarn, &kafka.bootstrap());
    lose(&tarn, || {
        bank.deposit(&production, "alice=100 carol=100");
        bank.book(&production);
    });
    bank.deposit(&dr, "carol=5");
    bank.book(&dr);

    // The group skips no deposit, but only Kafka's table has the results of the lost ones.
    let open = [
        format!("lostRecords {deposits}"),
        format!("tables {balances}"),
    ];
    let report = open_choices(&tarn, "--all", &[&open[0], &open[1]]);
    open_choices(&tarn, "--all --reconcile-tables", &[&open[0]]);
    assert_eq!(bank.table(&production), "alice=110 carol=110");
    answer(&tarn, &report, "salvage");
    answer(&tarn, &report, "--to-topic");
    bank.book(&dr);
    answer(&tarn, &report, "--reconcile-tables");
    bank.book(&production);
    assert_eq!(bank.table(&production), "alice=110 carol=115");
}

#[test]
fn a_choice_that_opens_during_the_copy_prevents_the_cutover() {
    let kafka = Kafka::shared();
    let production = kafka.cluster();
    let (tarn, topic) = failed_over(kafka);
    let dr = tarn.cluster();
    production.produce_many(&topic, 1, 5, 30, json!({}));
    leave_open(&dr, &topic, &topic, 1);
    let mut running = start_failback(&tarn, "--all");
    await_end(&production, &topic, 25);
    commit(&dr, &topic, (&topic, 0), 15);
    end_transaction(&dr, &topic, &topic, "txn_commit");

    assert_eq!(running.wait(SOON * 2).unwrap().code(), Some(1));
    let output = running.output();
    assert!(
        output.contains("Choice 1: The failover has lost"),
        "{output}"
    );
    assert_eq!(committed(&production, &topic, (&topic, 0)), -1);
    dr.produce_many(&topic, 1, 1, 10, json!({}));
    failback(&tarn, &format!("--all --skip-lost {topic}"));
    assert_eq!(production.end_offset(&topic, 0), 27);
    assert_eq!(committed(&production, &topic, (&topic, 0)), 20);
}

#[test]
fn a_topic_that_the_mirror_had_not_found_is_appended_and_other_changes_can_stay_behind() {
    let kafka = Kafka::shared();
    let production = kafka.cluster();
    let (tarn, topic) = failed_over(kafka);
    let dr = tarn.cluster();
    let young = sample_topic(kafka, "refunds", 1, 1);
    let local = unique("scratch");
    for name in [&young, &local] {
        dr.create_topic(name, 1, json!({}));
        dr.produce_many(name, 1, 87, 10, json!({}));
    }
    commit(&dr, &young, (&young, 0), 80);
    set(&production, &topic, "segment.ms", 888_000);
    set(&dr, &topic, "segment.ms", 777_000);
    let mut expected = read(&production, &young, 0, true);
    expected.extend(read(&dr, &young, 0, true));
    let open = [
        format!("newTopics {young} {local}"),
        format!("configs {topic}"),
    ];
    open_choices(&tarn, "--all", &[&open[0], &open[1]]);

    let appending = format!("{young} --copy-new-topics");
    let report = open_choices(&tarn, &appending, &[&format!("lostRecords {young}")]);
    answer(&tarn, &report, "--skip-lost");
    let returned = read(&production, &young, 0, true);
    assert_eq!(content(&returned, 0), content(&expected, 0));
    assert_eq!(committed(&production, &young, (&young, 0)), 81);
    assert_rejects_writes(&dr, &young);

    run(
        &tarn,
        "config m --set mirror.metadata.refresh.interval.ms=500",
    );
    let report = failback(&tarn, "--all --copy-new-topics=false --copy-configs=false");
    let left = [format!("topic {local}"), format!("config {topic}")];
    assert_eq!(left_behind(&report), left);
    let on_kafka = production.try_call("describe_topic", json!({"topic": local}));
    assert!(on_kafka.is_err(), "{on_kafka:?}");
    dr.produce_many(&local, 1, 1, 10, json!({}));
    for cluster in [&production, &dr] {
        await_config(cluster, &topic, "segment.ms", "888000");
    }
}

/// KafkaJS resets a group by committing -2.
fn reset_as_kafkajs(tarn: &Tarn, group: &str, topic: &str) {
    let topics = json!([{"Name": topic, "Partitions": [{"CommittedOffset": -2}]}]);
    let request = json!({"GroupId": group, "GenerationIdOrMemberEpoch": -1, "Topics": topics});
    let mut client = RawClient::connect(tarn.port()).unwrap();
    call_until(&mut client, 0, "OffsetCommit", 6, request);
}

#[test]
fn after_a_switchover_only_a_mirror_with_an_offset_gap_needs_a_choice() {
    let kafka = Kafka::shared();
    let production = kafka.cluster();
    let topic = sample_topic(kafka, "switched", 1, 10);
    let first = (topic.as_str(), 0);
    let reset = unique("reset");
    commit(&production, &reset, first, 7);
    let tarn = mirrored(kafka, &[(&topic, 1)]);
    let dr = tarn.cluster();
    let switch_over = || {
        run(
            &tarn,
            "promote m --all --no-fence --quiet-period 100ms --yes",
        );
        three_transactions(&dr, &topic, &topic);
        let end = dr.end_offset(&topic, 0);
        commit(&dr, &topic, first, end);
        end
    };
    run(&tarn, "config m --set mirror.promote.require.check=false");
    let end = switch_over();
    reset_as_kafkajs(&tarn, &reset, &topic);
    let note = format!("some offsets only on Kafka, and continue from there: {reset}.");
    assert_planned(&failback(&tarn, "--all"), "notes", &note);
    assert_eq!(committed(&production, &reset, first), 7);
    let lowered = committed(&production, &topic, first);
    assert!(lowered < end, "the copy has no markers: {lowered}");
    assert_eq!(lowered, production.end_offset(&topic, 0));

    tarn.await_caught_up(&production, &topic, 1, SOON);
    run(&tarn, "config m --set mirror.failover.offset.gap=1000");
    let end = switch_over();
    open_choices(&tarn, "--all", &[&format!("offsets {topic}")]);
    cut_over(&tarn, "--all --keep-offsets");
    assert_kept(&dr, &production, first, 0);
    assert_eq!(committed(&production, &topic, first), end);
}
