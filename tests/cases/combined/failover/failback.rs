//! Adding a writable topic to a mirror never costs its records or its producers without consent.

use super::*;
use crate::combined::upgrade::fixtures;

fn assert_rejected(tarn: &Tarn, mirror: &str, pattern: &str, lost: &str) {
    let output = tarn.mirrors(&["--add", "--mirror", mirror, "--topic", pattern]);
    assert_eq!(output.code, 1, "{output:?}");
    for expected in ["Topic 't' was not added", lost, CONSENT.0] {
        assert!(output.stderr.contains(expected), "{output:?}");
    }
}

#[test]
fn repeating_the_add_of_a_finished_failback_truncates_nothing() {
    // Without writes at the standby, the logs alone do not show which failover came last.
    for end in [10, 15] {
        let (mut home, standby) = (source(), Tarn::start_with(&SMALL));
        follow(&standby, "out", &home, &[]);
        fail_over(&standby, "out");
        if end > 10 {
            write(&[standby.port()], "t", "outage", 10..end);
        }
        follow(&home, "back", &standby, &[]);
        fail_over(&home, "back");
        write(&[home.port()], "t", "new", end..500);
        let lost = format!("{end} to 499");
        assert_rejected(&home, "back", "t", &lost);

        run(&home, "--delete --mirror back");
        home.kill();
        home.restart();
        home.create_mirror("again", &standby.bootstrap(), &[]);
        assert_rejected(&home, "again", "t", &lost);
        write(&[home.port()], "t", "still writable", 500..501);
    }
}

#[test]
fn a_later_failover_of_an_idle_partition_allows_the_failback() {
    let [origin, home, standby] = [source(), Tarn::start_with(&SMALL), Tarn::start_with(&SMALL)];
    follow(&home, "in", &origin, &[]);
    fail_over(&home, "in");
    follow(&standby, "out", &home, &[]);
    fail_over(&standby, "out");
    write(&[home.port()], "t", "never mirrored", 10..12);
    write(&[standby.port()], "t", "outage", 10..15);
    follow(&home, "back", &standby, &[]);
    assert_eq!(home.subcommand_ok("truncated export").lines().count(), 2);
}

#[test]
fn a_pattern_does_not_make_a_topic_with_local_writes_read_only() {
    let (source, mut cluster) = (source(), TarnCluster::start(&SMALL));
    follow(cluster.node(1), "m", &source, &[]);
    fail_over(cluster.node(1), "m");
    write(&ports(&cluster), "t", "new", 10..20);
    create_topic(source.port(), "t2");
    for id in cluster.ids() {
        assert_rejected(cluster.node(id), "m", "t.*", "10 to 19");
    }
    cluster
        .node(1)
        .await_state("m", "MIRRORING", SETTLE_LIMIT, |row| row["topic"] == "t2");
    write(&ports(&cluster), "t", "still writable", 20..21);

    // The same holds for topics that a stored pattern discovers.
    let node = cluster.node(1);
    fail_over(node, "m");
    run(node, "--delete --mirror m");
    node.create_mirror(
        "all",
        &source.bootstrap(),
        &[("mirror.topics.include", "t")],
    );
    await_notice(node, "Topic 't' was not added");
    write(&ports(&cluster), "t", "still writable", 21..22);
}

#[test]
fn a_failover_of_the_second_release_is_protected_too() {
    let source = fixtures::open(fixtures::SECOND, "source", &[]);
    let address = source.bootstrap();
    // The stored address may belong to another process by now.
    let allowed = [("mirror.source.allowed.addresses", address.as_str())];
    let standby = fixtures::open(fixtures::SECOND, "destination", &allowed);
    run(
        &standby,
        &format!("--alter --mirror dr --add-config bootstrap.servers={address}"),
    );
    let before = standby.cluster().consume("stopped", 0, true);
    let output = standby.mirrors(&["--add", "--mirror", "dr", "--topic", "stopped"]);
    assert_eq!(output.code, 1, "{output:?}");
    assert!(output.stderr.contains(CONSENT.0), "{output:?}");
    assert_eq!(standby.cluster().consume("stopped", 0, true), before);
}
