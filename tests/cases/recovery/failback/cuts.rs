//! Kept cuts: transactions in them, no room for them, crashes, damage and rights.

use std::process::Command;

use kafka_protocol::messages::CreateAclsRequest;
use kafka_protocol::messages::create_acls_request::AclCreation;
use tarn_tests::disk::{Ext4, Unsynced};
use tarn_tests::kafka::Kafka;
use tarn_tests::not_run;
use tarn_tests::process::Scratch;

use super::*;
use crate::fixture::{self, mirrored, sample_topic};

/// More than one answer holds.
fn lost() -> Vec<String> {
    named(&"x".repeat(100_000), 0..12)
}

/// Gives a cluster that has taken topic `t` over from `a`, without [`lost`]. `a` has a mirror
/// `back` of it, without topics.
fn parted(a: &Tarn, properties: &[(&str, &str)]) -> Tarn {
    let b = Tarn::start();
    a.cluster().create_topic("t", 1, json!({}));
    write(a.port(), ("t", 0), &named("both", 0..5));
    b.create_mirror("m", &a.bootstrap(), &[]);
    b.add_topics("m", "t");
    b.await_caught_up(&a.cluster(), "t", 1, SETTLE_LIMIT);
    fail_over(&b, "m");
    lost()
        .chunks(2)
        .for_each(|it| write(a.port(), ("t", 0), it));
    a.create_mirror("back", &b.bootstrap(), properties);
    b
}

/// The preview and then describe say why nothing is cut.
fn add_in_vain(a: &Tarn, why: &str) {
    let preview = a.mirrors(&words("--add --mirror back --topic t --dry-run"));
    assert!(
        preview.code == 1 && preview.stderr.contains(why),
        "{preview:?}"
    );
    run(a, "--add --mirror back --topic t");
    a.await_state("back", "PREPARING", SETTLE_LIMIT, |row| {
        row.to_string().contains(why)
    });
    assert_eq!(kept(a), json!([]));
}

#[test]
fn a_cut_waits_for_room_and_is_kept_once_across_a_crash() {
    let mut a = Tarn::start();
    let b = parted(&a, &[("mirror.cut.max.bytes", "1000")]);
    add_in_vain(&a, "raise mirror.cut.max.bytes");
    fail_over(&a, "back");
    assert!(stored(&a.partition_dir("t", 0))[5..] == lost());
    // That failover is later than the other cluster's.
    run(&a, &format!("--alter --mirror back --add-config {CONSENT}"));
    add_in_vain(&a, "raise mirror.cut.max.bytes");
    a.kill();
    let (data, before) = (a.dir().join("data"), a.dir().join("before"));
    let copied = Command::new("cp").arg("-a").args([&data, &before]).status();
    assert!(copied.unwrap().success());
    a.restart();
    run(
        &a,
        "--alter --mirror back --delete-config mirror.cut.max.bytes",
    );
    await_same(&b, &a, ("t", 0));
    let (listed, file) = (kept(&a), cut_files(&data).remove(0));

    // The disk as a crash leaves it between keeping and cutting. The limit is the low one again.
    a.kill();
    let mut bytes = fs::read(&file).unwrap();
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&before, &data).unwrap();
    let unfinished = data.join("0123456789abcdef.cut.tmp");
    fs::write(&file, &bytes).unwrap();
    fs::write(&unfinished, &bytes[..500]).unwrap();
    a.restart();
    await_same(&b, &a, ("t", 0));
    assert_eq!(kept(&a), listed);
    assert!(!unfinished.exists());
    assert!(exported(&a.subcommand_ok("truncated export")) == lost());

    bytes[50_000] ^= 1;
    fs::write(&file, &bytes).unwrap();
    let damaged = a.subcommand("truncated export");
    assert!(
        damaged.code == 1 && damaged.stderr.contains("has a corrupt batch"),
        "{}",
        damaged.stderr
    );
    assert!(
        exported(&damaged.stdout) == lost()[2..],
        "the other batches"
    );

    fail_over(&a, "back");
    write(a.port(), ("t", 0), &named("unwanted", 0..1));
    run(
        &a,
        "--alter --mirror back --add-config mirror.cut.max.bytes=0",
    );
    a.add_topics("back", "t");
    await_same(&b, &a, ("t", 0));
    assert_eq!(kept(&a), listed);
}

#[test]
fn a_full_disk_delays_a_cut_and_a_power_cut_does_not_lose_it() {
    let scratch = Scratch::new("cuts");
    let Some(disk) = Ext4::mount(scratch.path(), 256) else {
        return not_run::note("device: no file system can be mounted here");
    };
    let (data, filler) = (disk.path().join("data"), disk.path().join("filler"));
    let mut a = Tarn::start_with(&[("log.dirs", data.to_str().unwrap())]);
    let b = parted(&a, &[]);
    let free = rustix::fs::statvfs(disk.path()).unwrap();
    let (file, flags) = (
        fs::File::create(&filler),
        rustix::fs::FallocateFlags::empty(),
    );
    let bytes = free.f_bavail * free.f_frsize - (16 << 20);
    rustix::fs::fallocate(file.unwrap(), flags, 0, bytes).unwrap();
    add_in_vain(&a, "the disk is too full");
    fs::remove_file(filler).unwrap();
    await_same_dirs(&b.partition_dir("t", 0), &data.join("t-0"));
    disk.cut_power(Unsynced::Lost);
    a.kill();
    disk.power_on();
    a.restart();
    assert!(exported(&a.subcommand_ok("truncated export")) == lost());
}

/// Two copies of a Kafka fail over, under the same leader epoch; the one that was ahead then
/// follows the other. A third one, which follows it, has not seen the open transaction end.
#[test]
fn an_export_tells_transactions_and_markers_apart() {
    let source = Kafka::shared();
    let (there, topic) = (source.cluster(), sample_topic(source, "cut", 1, 3));
    let behind = mirrored(source, &[(&topic, 1)]);
    fail_over(&behind, "m");
    write(behind.port(), (&topic, 0), &named("new", 0..100));
    fixture::three_transactions(&there, &topic, &topic);
    fixture::headers_and_nulls(&there, &topic);
    fixture::all_codecs(&there, &topic, &["zstd"]);
    let visible = there.consume(&topic, 0, true);
    fixture::leave_open(&there, &topic, &topic, 4);
    let (ahead, third) = (mirrored(source, &[(&topic, 1)]), Tarn::start());
    third.create_mirror("m", &ahead.bootstrap(), &[]);
    third.add_topics("m", &topic);
    await_same(&ahead, &third, (&topic, 0));
    run(&third, "--pause --mirror m --all-topics --wait");
    fail_over(&ahead, "m");
    there.call("producer_close", json!({"name": topic}));
    ahead.create_mirror(
        "peer",
        &behind.bootstrap(),
        &[CONSENT.split_once('=').unwrap()],
    );
    ahead.add_topics("peer", &topic);
    run(&third, "--resume --mirror m --all-topics");
    await_same(&behind, &third, (&topic, 0));

    let counts = "firstOffset records abortedRecords openRecords markers";
    assert_eq!(columns(&kept(&ahead), counts), json!([[3, 37, 6, 0, 4]]));
    assert_eq!(columns(&kept(&third), counts), json!([[3, 37, 2, 4, 3]]));
    let lines: Vec<Value> = third
        .subcommand_ok("truncated export")
        .lines()
        .map(parse)
        .collect();
    let kinds = lines
        .iter()
        .map(|it| it.get("marker").unwrap_or(&it["status"]));
    let mut kinds: Vec<&str> = kinds.filter_map(Value::as_str).collect();
    kinds.dedup();
    assert_eq!(
        kinds,
        words("committed commit aborted abort committed commit plain open")
    );

    third.cluster().create_topic("rescued", 1, json!({}));
    let told = parse(&third.subcommand_ok("truncated export --to-topic rescued --json"));
    assert_eq!([&told["exported"], &told["leftOut"]], [31, 6]);
    // Timestamp, key, value and headers, as Kafka's consumer reads them.
    let content = |record: &String| {
        let record = record.split(":tarn.cut.origin=").next().unwrap();
        record.splitn(3, ':').last().unwrap().to_owned()
    };
    let contents = |records: &[String]| records.iter().map(content).collect::<Vec<_>>();
    assert_eq!(
        contents(&third.cluster().consume("rescued", 0, true)),
        contents(&visible[3..])
    );
}

#[test]
fn each_use_of_a_cut_needs_its_right_on_the_topic() {
    const READ: i8 = 3;
    const WRITE: i8 = 4;
    const DELETE: i8 = 6;
    const IDEMPOTENT_WRITE: i8 = 12;
    let a = Tarn::start_with(&[
        (
            "authorizer.class.name",
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        ),
        ("allow.everyone.if.no.acl.found", "true"),
    ]);
    let _b = parted(&a, &[]);
    a.add_topics("back", "t");
    // Allows one more operation on the topic, and waits until the command prints this.
    let allow = |operation, line: &str, printed: &str| {
        let acl = AclCreation::default()
            .with_resource_type(2)
            .with_resource_name("t".into())
            .with_resource_pattern_type(3)
            .with_principal("User:ANONYMOUS".into())
            .with_host("*".into())
            .with_operation(operation)
            .with_permission_type(3);
        let request = CreateAclsRequest::default().with_creations(vec![acl]);
        RawClient::connect(a.port())
            .unwrap()
            .call(2, &request)
            .unwrap();
        wait::until(SETTLE_LIMIT, printed, || {
            let output = a.subcommand(line);
            let is_there = output.stdout.contains(printed) || output.stderr.contains(printed);
            is_there.then_some(()).ok_or(output.stderr)
        });
    };
    allow(IDEMPOTENT_WRITE, "truncated list", "No truncated records");
    allow(WRITE, "truncated export", "needs READ");
    allow(READ, "truncated export", "xxx-11");
    allow(READ, "truncated delete --all --yes", "needs DELETE");
    allow(
        DELETE,
        "truncated delete --all --yes",
        "records of 1 truncation",
    );
}
