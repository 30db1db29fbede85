//! Faults in the files of a running Kafka and a running Tarn; what a pass covers and how fast it
//! is; rights and limits.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;

use kafka_protocol::messages::CreateAclsRequest;
use kafka_protocol::messages::create_acls_request::AclCreation;
use serde_json::{Value, json};
use tarn_tests::jars::KAFKA_CURRENT;
use tarn_tests::kafka::Kafka;
use tarn_tests::raw::RawClient;
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;
use tarn_wire::messages::verify_mirror_request::VerifyTopic;
use tarn_wire::messages::{VerifyMirrorRequest, VerifyMirrorResponse};
use tarn_wire::{ErrorCode, Request, decode_exact, encode_body};

use super::{LIMIT, RECORDS, filled, offline, online, verify_continuously};
use crate::far_listener::FarListener;
use crate::fixture::{SOON, mirrored, sample_topic};

const KINDS: [&str; 3] = ["checksum", "missing", "epoch"];
/// One for each kind and side, and one that stays whole.
const PARTITIONS: usize = 7;
/// The goal is for logs in the page cache, which holds this much of both sides.
const CACHED_BYTES: usize = 4_000_000_000;

/// Changed bytes of a segment. They are put back when this is dropped.
struct Fault {
    file: File,
    position: u64,
    before: Vec<u8>,
    offset: i64,
}

impl Fault {
    /// In the fifth batch from the end of the last segment that has as many, each of `size` bytes.
    fn new(folder: &Path, size: usize, kind: &str) -> Fault {
        let mut before = vec![0; 5 * size];
        let files = fs::read_dir(folder).unwrap().map(|it| it.unwrap().path());
        let segments = files.filter(|it| it.extension().is_some_and(|it| it == "log"));
        let places = segments.filter_map(|path| {
            let position = path
                .metadata()
                .ok()?
                .len()
                .checked_sub(before.len() as u64)?;
            Some((path, position))
        });
        let (path, position) = places.max().unwrap();
        let file = File::options().read(true).write(true).open(path).unwrap();
        file.read_exact_at(&mut before, position).unwrap();
        let mut after = before.clone();
        match kind {
            "checksum" => after[size / 2] ^= 1,
            // The broker knows the length of its file, so the last batch is there twice.
            "missing" => after.copy_within(size.., 0),
            _ => after[15] ^= 1,
        }
        file.write_all_at(&after, position).unwrap();
        let offset = i64::from_be_bytes(*before.first_chunk().unwrap());
        Fault {
            file,
            position,
            before,
            offset,
        }
    }
}

impl Drop for Fault {
    fn drop(&mut self) {
        self.file.write_all_at(&self.before, self.position).unwrap();
    }
}

/// Prints and gives the GB/s of a result.
fn speed(what: &str, result: &Value) -> f64 {
    let gb = result["bytes"].as_f64().unwrap() / 1e9;
    let speed = gb * 1e3 / result["elapsedMs"].as_f64().unwrap();
    println!("verify, {what}: {gb:.2} GB at {speed:.2} GB/s");
    speed
}

/// Each kind of fault on each side, in partitions 0 to 5.
fn each_fault(roots: [&Path; 2], topic: &str, size: usize) -> [Fault; 6] {
    std::array::from_fn(|index| {
        let folder = roots[index / 3].join(format!("{topic}-{index}"));
        Fault::new(&folder, size, KINDS[index % 3])
    })
}

fn assert_found(all: &Value, sides: [&str; 2], faults: &[Fault]) {
    for (index, fault) in faults.iter().enumerate() {
        let (found, kind) = (&all["partitions"][index]["difference"], KINDS[index % 3]);
        let side = (kind != "epoch").then_some(sides[index / 3]);
        let told = json!([found["offset"], found["kind"], found["side"]]);
        assert_eq!(told, json!([fault.offset, kind, side]), "{all}");
        assert!(sides.iter().all(|it| found[it]["crc"].is_u64()), "{found}");
    }
    assert_eq!(all["partitions"][6]["result"], "NO_DIFFERENCE");
}

#[test]
fn parallel_ranges_compare_every_batch_once_and_find_each_fault() {
    const BATCHES: usize = 30;
    let far = FarListener::new();
    let source = Kafka::start_with(KAFKA_CURRENT, &far.settings.pairs());
    let (topic, size) = filled(&source, PARTITIONS as i32, BATCHES);
    let tarn = Tarn::start();
    tarn.create_mirror("m", &far.bootstrap(), &[]);
    tarn.add_topics("m", &topic);
    tarn.await_caught_up(&source.cluster(), &topic, PARTITIONS as i32, LIMIT);
    far.take_ranges();
    let all = online(&tarn.bootstrap(), &[], 0);
    assert_eq!(all["batches"], PARTITIONS * BATCHES, "{all}");
    assert_eq!(all["bytes"], PARTITIONS * BATCHES * size, "{all}");
    assert!(far.take_ranges() >= PARTITIONS);

    let roots = [&*source.data_dir(), &*tarn.dir().join("data")];
    let faults = each_fault(roots, &topic, size);
    let all = online(&tarn.bootstrap(), &["--timeout", "2s"], 3);
    assert_found(&all, ["source", "destination"], &faults);
}

#[test]
fn each_fault_on_either_side_is_found_at_its_place() {
    let gb = std::env::var("TARN_TEST_VERIFY_GB").ok();
    let gb = gb.map(|it| it.parse::<f64>().expect("TARN_TEST_VERIFY_GB"));
    let own = gb.map(|_| Kafka::start_measured(&[]));
    let source = own.as_ref().unwrap_or_else(|| Kafka::shared());
    let batches = (gb.unwrap_or(0.05) * 1e4) as usize / PARTITIONS;
    let (topic, size) = filled(source, PARTITIONS as i32, batches);
    let tarn = mirrored(source, &[]);
    tarn.add_topics("m", &topic);
    tarn.await_caught_up(&source.cluster(), &topic, PARTITIONS as i32, LIMIT);
    let (at, fast) = (tarn.bootstrap(), ["--rate", "unlimited"]);
    let roots = [&*source.data_dir(), &*tarn.dir().join("data")];
    for (what, all) in [
        ("online", online(&at, &fast, 0)),
        ("offline", offline(roots, &topic, 0)),
    ] {
        assert_eq!(all["batches"], PARTITIONS * batches, "{all}");
        assert_eq!(all["bytes"], PARTITIONS * batches * size, "{all}");
        speed(what, &all);
    }
    let last = format!("-{}", CACHED_BYTES / size / PARTITIONS * RECORDS);
    let cached = [&fast[..], &["--from", &last, "--timeout", "2s"]].concat();
    online(&at, &cached, 0);
    let from_cache = speed("online from the page cache", &online(&at, &cached, 0));

    let faults = each_fault(roots, &topic, size);
    for (all, sides) in [
        (online(&at, &cached, 3), ["source", "destination"]),
        (offline(roots, &topic, 3), ["first", "second"]),
    ] {
        assert_found(&all, sides, &faults);
    }
    tarn_tests::timing::report("verify-cached-gb-per-s", from_cache);
}

#[test]
fn a_pass_covers_what_it_is_asked_to_at_its_rate() {
    let source = Kafka::shared();
    let (topic, size) = filled(source, 1, 100);
    // More partitions than one Fetch asks for, some of them empty.
    let wide = sample_topic(source, "verify-wide", 70, 66);
    let tarn = mirrored(source, &[(&topic, 1), (&wide, 70)]);
    let at = tarn.bootstrap();
    assert_eq!(online(&at, &[], 0)["batches"], 166);
    let with = |options: &[&str]| online(&at, &[&[topic.as_str()], options].concat(), 0);
    for (from, batches) in [("7550", 25), ("-200", 2), ("1d", 100)] {
        assert_eq!(with(&["--from", from])["batches"], batches, "{from}");
    }
    assert_eq!(
        online(&at, &["--from", "2999-01-01T00:00Z"], 1)["result"],
        "INCOMPLETE"
    );
    let sample = with(&["--sample", "10%"]);
    assert!(
        (9..=11).contains(&sample["batches"].as_i64().unwrap()),
        "{sample}"
    );
    assert!(
        sample["unsampledOffsets"].as_i64() >= Some(8900),
        "{sample}"
    );
    let slow = with(&["--rate", "8MB"]);
    assert_eq!(slow["bytes"], 100 * size);
    assert!(slow["elapsedMs"].as_i64() > Some(1000), "{slow}");
    assert_eq!(tarn.subcommand("verify m typo").code, 1);
}

#[test]
fn continuous_rounds_show_a_fault_while_it_is_there() {
    let source = Kafka::shared();
    let (topic, size) = filled(source, 1, 10);
    let mut tarn = mirrored(source, &[(&topic, 1)]);
    let shows = |line: &str, text: &str| {
        wait::until(SOON, text, || {
            let said = tarn.subcommand_ok(line);
            said.contains(text).then_some(()).ok_or(said)
        });
    };
    verify_continuously(&tarn, 1.0);
    shows(
        "status m --json",
        "no difference in 1 partition; 10 batches",
    );
    let fault = Fault::new(&tarn.partition_dir(&topic, 0), size, "checksum");
    let text = "differs at offset 500: the batch does not match its checksum (destination)";
    shows("status m --json", text);
    shows("status m --json", "1 of 1 partition differs");
    shows("history m --json", text);
    let said = tarn.subcommand("verify m --full");
    println!("{}{}", said.stdout, said.stderr);
    assert!(said.code == 3 && said.stderr.contains(text), "{said:?}");
    assert_eq!(said.stderr.matches("baseOffset: 500 ").count(), 2);
    drop(fault);
    shows("status m --json", "no difference");
    tarn.subcommand_ok("config m --set mirror.verify.continuous=false");
    wait::until(SOON, "no result is on show", || {
        let said = tarn.mirrors(&["--describe"]).stderr;
        (!said.contains("verify of")).then_some(()).ok_or(said)
    });
    assert_eq!(
        tarn.process().output().matches(text).count(),
        1,
        "one event"
    );
}

#[test]
fn passes_need_rights_are_limited_and_hold_up_no_failover() {
    let source = Kafka::shared();
    let (topic, _) = filled(source, 1, 10);
    let tarn = Tarn::start_with(&[
        (
            "authorizer.class.name",
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        ),
        ("allow.everyone.if.no.acl.found", "true"),
    ]);
    tarn.create_mirror("m", &source.bootstrap(), &[]);
    tarn.add_topics("m", &topic);
    tarn.await_caught_up(&source.cluster(), &topic, 1, SOON);
    let connect = || RawClient::connect(tarn.port()).unwrap();
    let begin = |partitions: i32| {
        let request = VerifyMirrorRequest {
            mirror_name: "m".into(),
            topics: vec![VerifyTopic {
                name: topic.as_str().into(),
                partitions: (0..partitions).collect(),
                ..Default::default()
            }],
            bytes_per_second: 1,
            ..Default::default()
        };
        let body = encode_body(&request, 0).unwrap().to_bytes().unwrap();
        let mut client = connect();
        client
            .send_body(VerifyMirrorRequest::KEY.0, 0, &body, 2)
            .unwrap();
        let answer = decode_exact::<VerifyMirrorResponse>(client.read_answer(1).unwrap(), 0);
        ErrorCode(answer.unwrap().error_code)
    };
    assert_eq!(begin(50_001), ErrorCode::INVALID_REQUEST);
    let codes = std::thread::scope(|threads| {
        [(); 9]
            .map(|()| threads.spawn(|| begin(1)))
            .map(|it| it.join().unwrap())
    });
    let refused = Vec::from_iter(codes.into_iter().filter(|it| *it != ErrorCode::NONE));
    assert_eq!(refused, [ErrorCode::THROTTLING_QUOTA_EXCEEDED]);
    tarn.mirrors_ok(&["--remove", "--mirror", "m", "--topic", &topic, "--wait"]);
    // The tool gets its turn when the passes without a caller have ended.
    assert_eq!(
        online(&tarn.bootstrap(), &["--timeout", "2m"], 0)["batches"],
        10
    );

    // An ACL for somebody else closes a topic (2) or a mirror (8).
    for (resource_type, name, right) in [(2, topic.as_str(), "needs READ"), (8, "m", "")] {
        let acl = AclCreation::default()
            .with_resource_type(resource_type)
            .with_resource_name(name.to_owned().into())
            .with_principal("User:alice".into())
            .with_host("*".into())
            .with_operation(2)
            .with_permission_type(3);
        connect()
            .call(2, &CreateAclsRequest::default().with_creations(vec![acl]))
            .unwrap();
        wait::until(SOON, "the caller is refused", || {
            let said = tarn.subcommand("verify m --full");
            let is_whole = begin(0) != ErrorCode::NONE;
            let is_refused =
                said.code == 1 && said.stderr.contains(right) && is_whole == (name == "m");
            is_refused.then_some(()).ok_or(format!("{said:?}"))
        });
    }
}
