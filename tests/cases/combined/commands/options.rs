//! Every option is obeyed, rejected or ignored with a warning, and typos are named.

use std::process::Stdio;

use super::*;

const MIRROR_RESOURCE: i8 = 8;

#[test]
fn empty_ignored_and_misspelt_options_change_nothing() {
    let (source, tarn) = (start(&[]), start(&[]));
    mirror(source.port(), &tarn, &["a", "b"], &[]);
    acls::create_topic(&mut admin(source.port()), "c");
    for (line, phrase) in [
        ("promote m '' --yes", "a value is required"),
        ("drill create m ,", "',' is not a topic name"),
        ("--remove --topic a --topic ''", "--topic must not be empty"),
        (
            "--remove --topic a --topic --dry-run",
            "topic requires an argument",
        ),
        ("truncated delete '' --all --yes", "a value is required"),
        ("--delete --topic a", "--topic is not valid with --delete"),
        ("--add --topic c --topic typo", "'typo'"),
        ("--pause --topic a --topic typo", "'typo'"),
        ("promote m a typo --yes", "not found: typo"),
        ("--remove --topic a --topic typo --dry-run", "'typo'"),
        ("--recover --topic typo", "'typo'"),
        ("truncated export m typo", "not found: typo"),
        ("truncated export bakc", "Mirror 'bakc' not found"),
        ("history m --since 14:30:00", "with its date and zone"),
        ("verify m --from 5000", "--from is past the end"),
    ] {
        run(&tarn, line, 1, &[phrase]);
    }
    assert_all_mirrored(&tarn);
    assert_eq!(tarn.describe("m").len(), 2);
    run(
        &tarn,
        "truncated list m a",
        0,
        &["No truncated records found"],
    );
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
        "--remove --topic a --topic typo --wait",
        1,
        &["Removed 1 topic", "'typo'"],
    );
}

#[test]
fn what_earlier_releases_ignored_harmlessly_draws_only_a_warning() {
    let (source, tarn) = (start(&[]), start(&[]));
    mirror(source.port(), &tarn, &["a", "b"], &[]);
    acls::create_topic(&mut admin(source.port()), "--c");
    let file = tarn.mirror_config(
        "m",
        &source.bootstrap(),
        &[("mirror.throttled.rate", "98765")],
    );
    let warns = |line: &str, stdout: &str, warning: &str| {
        let output = execute(&tarn.bootstrap(), line);
        let is_expected = output.stdout.contains(stdout) && output.stderr.contains(warning);
        assert!(output.code == 0 && is_expected, "{line}: {output:?}");
    };
    for (verb, stdout) in [
        ("--add --topic --c --wait", "Added 1 topic(s)"),
        ("--describe", "MIRRORING"),
        ("--remove --topic b --wait", "Removed 1 topic(s)"),
    ] {
        let line = format!("{verb} --mirror-config {file}");
        warns(&line, stdout, "--mirror-config has no effect");
    }
    assert!(!run(&tarn, "--describe --config", 0, &[]).contains("98765"));
    warns("--describe --topic a --topic typo", "MIRRORING", "'typo'");
    warns("--describe --topic ''", "STOPPED", "An empty --topic");
}

/// With the permissions of docs/security.md and no others, each command does all of its work.
#[test]
fn each_command_works_with_exactly_its_documented_permissions() {
    let (source, node) = (start(&[]), Secured::start(&[]));
    let tarn = &node.tarn;
    let patterns = [("mirror.topics.include", "x-.*,y-.*,z-.*,kept-.*")];
    mirror(source.port(), tarn, &["x-1", "y-1", "z-1"], &patterns);
    acls::create_topic(&mut admin(source.port()), "t");
    let stderr = |line: &str, code| {
        let output = node.execute_as("ops", line);
        assert_eq!(output.code, code, "{line}: {output:?}");
        output.stderr
    };
    let allow = |rules: &str| {
        node.revoke_all("ops");
        // A filter for any resource type skips mirrors.
        let mut on_mirrors = acls::acls_of("ops");
        on_mirrors["ResourceTypeFilter"] = MIRROR_RESOURCE.into();
        let request = json!({"Filters": [on_mirrors]});
        acls::call_until(&mut admin(tarn.port()), 0, "DeleteAcls", 3, request);
        let rules = Vec::from_iter(rules.split(", ").map(|rule| format!("allow {rule}")));
        acls::grant(&mut admin(tarn.port()), "ops", &rules);
    };
    let promote = format!("{PROMOTE} --no-fence --regex y-.*");
    let queries = "--list, --describe, history m, drill list m, --remove --topic z-.* --dry-run";
    let changes = "--add --topic t --wait, --pause --topic t --wait, --resume --topic t --wait, \
                   --remove --topic t --wait";
    for (rules, lines) in [
        ("describe mirror m", queries),
        ("describe_configs mirror m", "--describe --config"),
        ("describe mirror m, read topic z-1", "verify m z-1"),
        (
            "describe mirror m, describe topic z-1",
            "truncated list m z-1",
        ),
        ("alter mirror m, alter_configs topic t", changes),
        (
            "alter mirror m, alter_configs topic z-*",
            "--remove --topic z-.* --wait",
        ),
        (
            "alter mirror m, alter_configs topic y-*, read topic y-1",
            &promote,
        ),
    ] {
        allow(rules);
        for line in lines.split(", ") {
            let text = stderr(line, 0);
            let is_denied = text.contains("Could not") || text.contains("authorized");
            assert!(!is_denied, "{line}: {text}");
        }
    }
    allow("alter mirror m, alter_configs topic x-1");
    let text = stderr("--remove --topic x-.* --wait", 0);
    assert!(text.contains("ALTER_CONFIGS on every topic"), "{text}");
    stderr("--describe --config", 1);
    let configs = run(tarn, "--describe --config --json", 0, &[]);
    assert!(configs.contains(r#""x-.*,y-.*,kept-.*""#), "{configs}");
}

/// kafka-python 3.0.0 to 3.0.11 send ReplicaId 0.
#[test]
fn a_search_by_time_is_evaluated_for_any_replica_id() {
    let node = Secured::start(&[]);
    let cluster = node.tarn.cluster();
    cluster.create_topic("t", 1, json!({"retention.ms": "-1"}));
    let records = [1000, 2000, 3000].map(|time| json!({"value": "v", "timestamp": time}));
    cluster.produce("t", json!(records), json!({}));
    let mut client = admin(node.tarn.port());
    for (timestamp, expected) in [(2000, 1), (-3, 2), (3001, -1), (-1, 3), (-2, 0), (-4, 0)] {
        for replica in [-1, 0] {
            let topic = json!({"Name": "t", "Partitions": [{"Timestamp": timestamp}]});
            let request = json!({"ReplicaId": replica, "Topics": [topic]});
            let response = acls::call_until(&mut client, 0, "ListOffsets", 8, request);
            let offset = &response["Topics"][0]["Partitions"][0]["Offset"];
            assert_eq!(*offset, expected, "{timestamp} for replica {replica}");
        }
    }
}

#[test]
fn a_topic_name_that_matches_other_topics_draws_a_warning() {
    let (source, tarn) = (start(&[]), start(&[]));
    mirror(source.port(), &tarn, &["orders.eu", "orders-eu"], &[]);
    let promote = format!("{PROMOTE} --regex");
    for verb in ["--add --topic", "--remove --dry-run --topic", &promote] {
        let output = execute(&tarn.bootstrap(), &format!("{verb} orders.eu"));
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
        command(&tarn.bootstrap(), line)
            .stdout(stdout)
            .stderr(closed())
            .status()
            .unwrap()
            .code()
    };
    assert_eq!(exit_code(&format!("{PROMOTE} --all"), closed()), Some(0));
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
