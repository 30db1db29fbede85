//! Only one cluster accepts writes at a time: Tarn until the cutover, and Kafka after it.

use tarn_tests::jars::KAFKA_CURRENT;
use tarn_tests::kafka::Kafka;
use tarn_tests::link::{Condition, Link};
use tarn_tests::ports::free_port;
use tarn_tests::settings::Settings;

use super::bank::Bank;
use super::guards::{failed_over, member};
use super::stages::assert_rejects_writes;
use super::*;
use crate::fixture::leave_open;
use crate::subcommands::on_terminal;

/// Waits until the status advises a command of this `kind`. Returns it without `tarn mirror`.
fn await_advice(tarn: &Tarn, kind: &str) -> String {
    wait::until(SOON * 3, &format!("the status advises a {kind}"), || {
        let verdict = run(tarn, "status m")["mirrors"][0]["verdict"].take();
        let action = &verdict["action"];
        let line = action["command"]
            .as_str()
            .filter(|_| action["kind"] == kind);
        let line = line.map(|line| line.replace("tarn mirror ", ""));
        line.ok_or(verdict.to_string())
    })
}

#[test]
fn tarn_accepts_writes_until_the_operator_confirms_the_cutover() {
    let kafka = Kafka::shared();
    let target = kafka.cluster();
    let (tarn, topic) = failed_over(kafka);
    let dr = tarn.cluster();
    let first = (topic.as_str(), 0);
    commit(&dr, &topic, first, 15);
    let report = copy(&tarn, "--all");
    assert_eq!([&report["cutOver"], &report["resumed"]], [false; 2]);
    assert_eq!(target.end_offset(&topic, 0), 20);
    assert_eq!(committed(&target, &topic, first), -1);
    dr.produce(&topic, json!([{"value": "late"}]), json!({}));

    // An idle producer also writes while the second question is open.
    let written = read(&dr, &topic, 0, true);
    let line = await_advice(&tarn, "failback") + " --quiet-period 0s";
    let screen = std::thread::scope(|scope| {
        scope.spawn(|| {
            wait::until(SOON * 2, "the question before the cutover", || {
                let screen = std::fs::read_to_string(tarn.dir().join("screen")).unwrap();
                let is_open = screen.contains("Are all applications") && !screen.contains("Error");
                is_open.then_some(()).ok_or(screen)
            });
            dr.produce(&topic, json!([{"value": "last"}]), json!({}));
            std::fs::write(tarn.dir().join("stopped"), "").unwrap();
        });
        let stopped = "for _ in {1..600}; do test -e stopped && break; sleep 0.1; done";
        on_terminal(&tarn, &line, &format!("echo y; {stopped}; echo y"))
    });
    assert_eq!(screen.code, 0, "{screen:?}");
    let (_, result) = screen.stdout.split_once("Start the applications").unwrap();
    assert!(result.contains("Mirroring again"), "{screen:?}");
    let returned = read(&target, &topic, 0, true);
    assert_eq!((&returned[..21], returned.len()), (&written[..], 22));
    assert_eq!(committed(&target, &topic, first), 15);
}

#[test]
fn forgotten_clients_on_tarn_do_not_stop_production_on_kafka() {
    for arguments in ["--all", "--all --keep-offsets"] {
        finish_beside_forgotten_clients(arguments);
    }
}

fn finish_beside_forgotten_clients(arguments: &str) {
    let kafka = Kafka::shared();
    let target = kafka.cluster();
    let (tarn, topic) = failed_over(kafka);
    let dr = tarn.cluster();
    let first = (topic.as_str(), 0);
    dr.produce_many(&topic, 1, 20, 1_000, json!({}));
    commit(&dr, &topic, first, 15);
    let copied = read(&dr, &topic, 0, true);
    cut_over(&tarn, arguments);
    assert_rejects_writes(&dr, &topic);

    let application = unique("application");
    leave_open(&target, &topic, &application, 1);
    let on_kafka = member(&kafka.bootstrap(), &topic, &topic);
    commit(&dr, &topic, first, 40);
    let on_tarn = member(&tarn.bootstrap(), &topic, &topic);
    assert_eq!(await_advice(&tarn, "failback"), "failback m --all");
    run(&tarn, "config m --set mirror.cut.max.bytes=5000");
    let plan = failback(&tarn, "--all --dry-run");
    let figures = ["records", "unsavedPartitions"];
    assert_eq!(figures.map(|it| &plan["resumption"][it]), [30, 1]);
    assert_eq!(failback(&tarn, "--all")["resumed"], true);
    assert_eq!(committed(&target, &topic, first), 15);
    drop((on_kafka, on_tarn));

    end_transaction(&target, &topic, &application, "txn_commit");
    tarn.await_caught_up(&target, &topic, 1, SOON);
    let returned = read(&target, &topic, 0, true);
    assert_eq!((&returned[..40], returned.len()), (&copied[..], 41));
    assert_eq!(read(&dr, &topic, 0, true), returned);
    assert_eq!(run(&tarn, "truncated list")["truncations"], json!([]));
}

#[test]
fn every_record_returns_if_kafka_fails_again_between_the_cutover_and_the_truncation() {
    let [port, front] = [free_port(), free_port()];
    let settings = Settings::default().listener_at("FAR", "PLAINTEXT", port, front);
    let link = Link::start(front, port);
    let kafka = Kafka::start_with(KAFKA_CURRENT, &settings.pairs());
    let tarn = Tarn::start();
    let (production, dr) = (kafka.cluster(), tarn.cluster());
    let bank = Bank::open(&production);
    bank.deposit(&production, "alice=1");
    bank.book(&production);
    bank.mirror(&production, &tarn, &link.bootstrap());
    run(&tarn, "failover m --all --yes");
    bank.deposit(&dr, "alice=2 bob=2");
    bank.book(&dr);
    cut_over(&tarn, "--all");

    bank.deposit(&production, "alice=4 carol=4");
    bank.book(&production);
    bank.deposit(&production, "bob=8");
    link.set(Condition::Closed);
    run(&tarn, &(await_advice(&tarn, "failover") + " --yes"));
    bank.deposit(&dr, "alice=16 dave=16");
    bank.book(&dr);

    link.set(Condition::Up(std::time::Duration::ZERO));
    run(&tarn, &await_advice(&tarn, "salvage"));
    let line = await_advice(&tarn, "failback") + " --quiet-period 0s --yes";
    let report = run_at(&tarn.bootstrap(), &line, 1);
    let (deposits, balances) = (&bank.deposits, &bank.balances);
    let open = [
        format!("lostRecords {deposits}"),
        format!("tables {balances}"),
    ];
    assert_eq!(choices(&report), open);
    let replay = answer(&tarn, &report, &format!("--to-topic {deposits}"));
    assert_eq!(replay["exported"], 3);
    bank.book(&dr);
    let tables = &report["choices"][1]["answers"][0];
    assert_eq!(tables["option"], "--reconcile-tables", "{report}");
    run(&tarn, &format!("{line} --reconcile-tables"));

    bank.book(&production);
    let expected = "alice=23 bob=10 carol=4 dave=16";
    assert_eq!(bank.table(&production), expected);
    tarn.await_caught_up(&production, balances, 1, SOON);
    assert_eq!(bank.table(&dr), expected);
}
