//! Every option is obeyed or rejected, and typos are named.

use std::process::{Command, Stdio};

use super::*;

#[test]
fn empty_ignored_and_misspelt_options_change_nothing() {
    let (source, tarn) = (start(&[]), start(&[]));
    mirror(source.port(), &tarn, &["a", "b"], &[]);
    acls::create_topic(&mut admin(source.port()), "c");
    for (line, phrase) in [
        ("--promote --topics ''", "--topics must not be empty"),
        ("--drill --topics ,", "--topics must not be empty"),
        ("--remove --topic a --topic ''", "--topic must not be empty"),
        (
            "--remove --topic a --topic --dry-run",
            "topic requires an argument",
        ),
        (
            "--cut delete --all-topics --mirror ''",
            "--mirror must not be empty",
        ),
        ("--delete --topic a", "--topic is not valid with --delete"),
        (
            "--pause --topic a --add-config k=v",
            "not valid with --pause",
        ),
        ("--promote --timeout-ms 5", "not valid with --promote"),
        (
            "--describe --groups --lag",
            "--lag is not valid with --groups",
        ),
        ("--add --topics c,typo", "'typo'"),
        ("--pause --topics a,typo", "'typo'"),
        ("--promote --topics a,typo", "'typo'"),
        ("--remove --topics a,typo --dry-run", "'typo'"),
        ("--recover --topic typo", "'typo'"),
        ("--describe --topic typo", "'typo'"),
        ("--cut export --topic typo", "'typo'"),
        ("--cut export --mirror bakc", "Mirror 'bakc' not found"),
        ("--verify --from 5000", "--from is past the end"),
    ] {
        run(&tarn, line, 1, &[phrase]);
    }
    assert_all_mirrored(&tarn);
    assert_eq!(tarn.describe("m").len(), 2);
    run(&tarn, "--cut list --topic a", 0, &["No cuts found"]);
    let described = run(&tarn, "--describe --topic a --json", 0, &[r#""topic":"a""#]);
    assert!(!described.contains(r#""topic":"b""#), "{described}");

    let file = tarn.mirror_config("n", &source.bootstrap(), &[("mirror.throttled.rate", "5")]);
    let create = format!("--create --mirror n --mirror-config {file}");
    run(
        &tarn,
        &format!("{create} --add-config mirror.throttled.rate=98765"),
        0,
        &[],
    );
    run(&tarn, "--describe --config --mirror n", 0, &["98765"]);
    // A typo does not hold up a disaster failover.
    run(
        &tarn,
        "--remove --topics a,typo --wait",
        1,
        &["Removed 1 topic", "'typo'"],
    );
}

#[test]
fn a_topic_name_that_matches_other_topics_draws_a_warning() {
    let (source, tarn) = (start(&[]), start(&[]));
    mirror(source.port(), &tarn, &["orders.eu", "orders-eu"], &[]);
    for verb in ["--add", "--remove --dry-run", PROMOTE] {
        let output = tarn.mirrors(&arguments(&format!("{verb} --topic orders.eu")));
        assert!(
            output.code == 0 && output.stderr.contains("also matches orders-eu"),
            "{output:?}"
        );
    }
}

#[test]
fn a_closed_pipe_does_not_stop_a_command_and_a_full_disk_fails_it() {
    let (source, tarn) = (start(&[]), start(&[]));
    mirror(source.port(), &tarn, &["t"], &[]);
    let closed = || Stdio::from(std::io::pipe().unwrap().1);
    let exit_code = |line: &str, stdout: Stdio| {
        let mut command = Command::new(tarn_tests::tarn::program());
        command.args(["mirrors", "--bootstrap-server", &tarn.bootstrap()]);
        command
            .args(arguments(line))
            .stdout(stdout)
            .stderr(closed())
            .status()
            .unwrap()
            .code()
    };
    assert_eq!(exit_code(PROMOTE, closed()), Some(0));
    assert_eq!(tarn.describe("m")[0]["state"], "STOPPED");
    let full = std::fs::File::options()
        .write(true)
        .open("/dev/full")
        .unwrap();
    assert_eq!(exit_code("--describe", full.into()), Some(1));
}

#[test]
fn recover_retries_only_failed_topics() {
    let (source, other, tarn) = (start(&[]), start(&[]), start(&[]));
    mirror(source.port(), &tarn, &["failed", "paused"], &[]);
    run(&tarn, "--recover", 0, &["No failed partitions found"]);
    run(&tarn, "--pause --topic paused --wait", 0, &[]);
    let point_at = |cluster: &Tarn| {
        let line = format!(
            "--alter --add-config bootstrap.servers={}",
            cluster.bootstrap()
        );
        run(&tarn, &line, 0, &[]);
    };
    point_at(&other);
    tarn.await_state("m", "FAILED", LIMIT, |it| it["topic"] == "failed");
    point_at(&source);
    await_output(&tarn, "--describe", |text| {
        !text.contains("different cluster")
    });
    assert_eq!(run(&tarn, "--recover --dry-run", 0, &[]), "failed\n");
    run(
        &tarn,
        "--recover --wait",
        0,
        &["Recovering 1 topic(s) in mirror m: [failed]"],
    );
    let rows = tarn.describe("m");
    assert_eq!(
        [&rows[0]["state"], &rows[1]["state"]],
        ["MIRRORING", "PAUSED"]
    );
}

#[test]
fn a_wait_ends_when_a_partition_has_failed_for_good() {
    let (source, tarn) = (start(&[]), start(&[]));
    mirror(source.port(), &tarn, &["t"], &[]);
    source.cluster().call("delete_topic", json!({"topic": "t"}));
    acls::create_topic(&mut admin(source.port()), "t");
    tarn.await_state("m", "FAILED", LIMIT, |_| true);
    // Longer than the harness waits for a command.
    run(
        &tarn,
        "--recover --wait --timeout-ms 600000",
        2,
        &["t-0 is FAILED"],
    );
}
