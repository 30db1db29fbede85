//! Mirrors of mirrors: a failover in the middle, the end pointed elsewhere, and loops.

use super::*;

const T: (&str, i32) = ("t", 0);

/// Each mirrors topic `t` of the one before it, with a mirror `m`.
fn chain<const N: usize>() -> [Tarn; N] {
    let settings = [("mirror.metadata.refresh.interval.ms", "500")];
    let all: [Tarn; N] = std::array::from_fn(|_| Tarn::start_with(&settings));
    all[0].cluster().create_topic("t", 1, json!({}));
    write(all[0].port(), T, &named("first", 0..10));
    all.windows(2).for_each(|it| follow(&it[1], "m", &it[0]));
    all
}

#[test]
fn the_end_of_a_chain_follows_a_failover_and_a_cut_in_the_middle_and_then_another_source() {
    let [a, mut b, c] = chain();
    fail_over(&b, "m");
    write(b.port(), T, &named("middle", 0..4));
    await_same(&b, &c, T);
    // C does not see B's log shrink: it finds it longer, with a lower leader epoch.
    run(&c, "--pause --mirror m --topic t --wait");
    write(a.port(), T, &named("second", 0..10));
    run(&b, &format!("--alter --mirror m --add-config {CONSENT}"));
    b.add_topics("m", "t");
    await_same(&a, &b, T);
    run(&c, "--resume --mirror m --topic t");
    await_same(&a, &c, T);
    for side in [&b, &c] {
        assert_eq!(
            exported(&side.subcommand_ok("truncated export")),
            named("middle", 0..4)
        );
    }

    b.kill();
    write(a.port(), T, &named("third", 0..10));
    fail_over(&c, "m");
    follow(&c, "direct", &a);
    assert_eq!(c.describe("direct")[0]["truncatedOffsets"], 0);
    assert_eq!(columns(&kept(&c), "mirror"), json!([["m"]]));
}

#[test]
fn a_loop_of_four_is_refused_and_one_that_nobody_could_see_fails_later() {
    let [a, mut b, c, d] = chain();
    let id = |it: &Tarn| it.cluster().call("cluster_id", json!({}))["clusterId"].clone();
    let path = [&a, &b, &c, &d, &a].map(|it| id(it).as_str().unwrap().to_owned());
    for (mirror, source, text) in [("short", &b, "loop".into()), ("m", &d, path.join(" -> "))] {
        a.create_mirror(mirror, &source.bootstrap(), &[]);
        let refused = a.mirrors(&["--add", "--mirror", mirror, "--topic", "t"]);
        assert!(
            refused.code == 1 && refused.stderr.contains(&text),
            "{refused:?}"
        );
    }
    write(a.port(), T, &named("second", 0..3));
    await_same(&a, &d, T);

    b.kill();
    a.add_topics("m", "t");
    b.restart();
    for side in [&a, &b, &c, &d] {
        let names_it = |row: &Value| row.to_string().contains("Detected mirror loop");
        side.await_state("m", "FAILED", SETTLE_LIMIT, names_it);
    }
    // C takes the writes, and the ring is a chain again.
    fail_over(&c, "m");
    write(c.port(), T, &named("third", 0..3));
    for side in [&d, &a, &b] {
        side.add_topics("m", "t");
        await_same(&c, side, T);
        assert_eq!(kept(side), json!([]));
    }
}
