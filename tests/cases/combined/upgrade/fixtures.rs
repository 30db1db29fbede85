//! Data directories and command output that earlier releases wrote, in `tests/releases`.
//!
//! Each release has a source, a destination that mirrors it, and `recorded.json` with what that
//! release returned. [`record`] writes all three. From the third release on, the modules
//! `standby` and `failback` add their own, and from the fourth on, `bucket` does. From the fifth
//! on, `copies` takes the place of `failback`, and the seventh adds `unfinished` and
//! `late_records`. The module `nodes` has three nodes of the second and of the sixth release.

use std::fs;
use std::path::{Path, PathBuf};

use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::{DescribeConfigsRequest, DescribeUserScramCredentialsRequest};
use serde_json::{Value, json};
use tarn_model::recorded::ANY;
use tarn_tests::cluster::{SETTLE_LIMIT, partitions};
use tarn_tests::driver::Cluster;
use tarn_tests::ports::placements;
use tarn_tests::process::{Output, Scratch};
use tarn_tests::raw::{self, Topic};
use tarn_tests::tarn::{Tarn, program, write_config};
use tarn_tests::wait;

use super::{
    OLDEST_FORMAT, add_scram_user, alter_brokers, call, format_level, former_has_format_3,
    former_program, install, run, succeeds, text,
};

pub(super) const FIRST: &str = "59f14b2";
pub(crate) const SECOND: &str = "4652932";
pub(super) const THIRD: &str = "c2014736";
pub(crate) const FOURTH: &str = "2c6efc13";
pub(super) const FIFTH: &str = "fa04d19e";
pub(super) const SIXTH: &str = "7c0e33cb";
pub(super) const SEVENTH: &str = "89414a92";

const MIRRORED: [&str; 3] = ["a-live", "b-paused", "stopped"];
/// Commands that change nothing.
const QUERIES: [&str; 12] = [
    "mirrors --list",
    "mirrors --list --json",
    "mirrors --describe",
    "mirrors --describe --mirror dr --json",
    "cluster-mirrors --list",
    "cluster-mirrors --describe --mirror dr",
    "mirrors --describe --mirror missing",
    "mirrors --pause --mirror missing --topic a-live",
    "mirrors --delete --mirror dr",
    "mirrors --remove --mirror dr",
    VERIFY,
    LIST_ACLS,
];
const VERIFY: &str = "mirror verify dr a-live --json";
const LIST_ACLS: &str = "acl list --mirror dr";
/// Commands that run in this order once the directories are archived.
const CHANGES: [&str; 5] = [
    "mirrors --resume --mirror dr --topic b-paused --wait",
    "mirrors --pause --mirror dr --topic b-paused --wait",
    "mirrors --resume --mirror dr --topic b-paused --wait",
    "mirrors --add --mirror dr --topic extra --wait",
    "mirrors --remove --mirror dr --topic extra --wait",
];

fn folder(release: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("releases")
        .join(release)
}

pub(super) fn read_json(release: &str, name: &str) -> Value {
    let file = folder(release).join(format!("{name}.json"));
    let mut recorded = serde_json::from_slice(&fs::read(file).unwrap()).unwrap();
    drop_what_has_changed(&mut recorded);
    recorded
}

/// Up to 0.5.0, a verdict had the field `command`, which `action` replaces. The recordings also
/// have the sentences of `unchecked`, although texts for people are not stable.
fn drop_what_has_changed(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(drop_what_has_changed),
        Value::Object(fields) => {
            if fields.contains_key("situation") {
                fields.remove("command");
            }
            if let Some(Value::Array(sentences)) = fields.get_mut("unchecked") {
                sentences.fill(ANY.into());
            }
            fields.values_mut().for_each(drop_what_has_changed);
        }
        _ => {}
    }
}

pub(super) fn write_json(release: &str, name: &str, value: &Value) {
    let file = folder(release).join(format!("{name}.json"));
    fs::write(file, format!("{value:#}\n")).unwrap();
}

pub(super) fn recorded(release: &str) -> Value {
    read_json(release, "recorded")
}

pub(super) fn release_to_record() -> String {
    std::env::var("TARN_TEST_RELEASE").expect("TARN_TEST_RELEASE")
}

/// Stores the directory `data` of the stopped node in `dir`, without the path of `dir`.
pub(super) fn archive(release: &str, side: &str, dir: &Path) {
    let paths = dir.join("data/log-directories");
    if let Ok(text) = fs::read_to_string(&paths) {
        fs::write(paths, text.replace(dir.to_str().unwrap(), "/var/lib/tarn")).unwrap();
    }
    let archive = format!("{side}.tar.gz");
    let pack = format!("--sparse --numeric-owner --owner=0 --group=0 -czf {archive} data");
    succeeds(run("tar", dir, &pack));
    fs::create_dir_all(folder(release)).unwrap();
    fs::copy(dir.join(&archive), folder(release).join(&archive)).unwrap();
}

/// They keep an archive small, and its group offsets from expiring.
pub(super) const ARCHIVED_SETTINGS: [(&str, &str); 3] = [
    ("offsets.topic.num.partitions", "2"),
    ("mirror.state.topic.num.partitions", "2"),
    ("offsets.retention.minutes", "2147483647"),
];

fn start(scratch: Scratch, settings: &[(&str, &str)]) -> Tarn {
    let settings = [&ARCHIVED_SETTINGS, settings].concat();
    let placement = placements(1).remove(0);
    write_config(scratch.path(), &placement, &settings);
    let mut node = Tarn::launch_in(scratch, &placement);
    node.await_ready();
    node
}

pub(super) fn start_former(scratch: Scratch, settings: &[(&str, &str)]) -> Tarn {
    install(scratch.path(), &former_program());
    start(scratch, settings)
}

/// Starts this release on an archive of an earlier one, such as its `source` or `destination`.
pub(crate) fn open(release: &str, side: &str, settings: &[(&str, &str)]) -> Tarn {
    start(unpack(release, side), settings)
}

pub(super) fn unpack(release: &str, side: &str) -> Scratch {
    let scratch = Scratch::new(side);
    let archive = format!("{side}.tar.gz");
    fs::copy(
        folder(release).join(&archive),
        scratch.path().join(&archive),
    )
    .unwrap();
    succeeds(run("tar", scratch.path(), &format!("-xzf {archive}")));
    scratch
}

/// Events expire after 90 days by default, and the archives are kept for longer.
pub(super) fn keep_history(node: &Tarn) {
    let forever = json!({"topic": "__mirror_history", "set": {"retention.ms": "-1"}});
    node.cluster().call("alter_topic", forever);
}

const AUTHORIZER: [(&str, &str); 2] = [
    (
        "authorizer.class.name",
        "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    ),
    ("super.users", "User:ANONYMOUS"),
];

struct Pair {
    source: Tarn,
    destination: Tarn,
    /// The release whose tools are run.
    program: PathBuf,
}

impl Pair {
    fn tool(&self, command: &str) -> Output {
        let command = format!(
            "{command} --bootstrap-server {}",
            self.destination.bootstrap()
        );
        run(&self.program, self.destination.dir(), &command)
    }

    /// The exit code and the standard output, as JSON or as lines without padding.
    fn output(&self, command: &str) -> Value {
        // The recordings up to 0.5.0 have two commands that no longer exist.
        let output = self.tool(match command {
            "mirrors --verify --mirror dr --topic a-live --json" => VERIFY,
            "mirror-acls --list" => LIST_ACLS,
            current => current,
        });
        let stdout = output.stdout.replace(&self.source.bootstrap(), "SOURCE");
        let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
        let parsed = serde_json::from_str::<Value>(&stdout);
        let stdout = parsed.unwrap_or_else(|_| stdout.lines().map(words).collect());
        json!({"command": command, "code": output.code, "stdout": stdout})
    }

    /// What clients read from the destination.
    fn content(&self) -> Value {
        let (node, cluster) = (&self.destination, self.destination.cluster());
        let topic = |name: &str| {
            let records = raw::consume(node.port(), &Topic::Name(name.into()), 0, true).unwrap();
            let config = cluster.call("topic_config", json!({"topic": name}));
            let retention = &config["configs"]["retention.ms"];
            json!({"name": name, "id": cluster.topic_id(name), "records": records,
                "retention": retention})
        };
        let topics: Value = MIRRORED.into_iter().chain(["local"]).map(topic).collect();
        let group = json!({"group": "readers", "topic": "local", "partition": 0});
        json!({"topics": topics, "committed": cluster.call("group_offset", group)["offset"]})
    }

    fn await_copy(&self, topic: &str) {
        self.destination
            .await_caught_up(&self.source.cluster(), topic, 1, SETTLE_LIMIT);
    }

    fn await_recorded(&self, recorded: &Value) {
        for query in recorded["queries"].as_array().unwrap() {
            let command = query["command"].as_str().unwrap();
            // A node that has just started still loads mirror state and connects to the source.
            wait::until(SETTLE_LIMIT, command, || {
                covers(&self.output(command), query)
            });
        }
        assert_eq!(self.content(), recorded["content"]);
    }
}

/// Everything recorded is still there. JSON objects may gain fields, and times may differ.
/// The source offset and lag of a paused partition are unknown until the source is next polled.
fn covers(now: &Value, recorded: &Value) -> Result<(), String> {
    match (now, recorded) {
        (Value::Object(now), Value::Object(recorded)) => {
            recorded.iter().try_for_each(|(key, old)| {
                let new = now.get(key).ok_or(format!("{key} is missing"))?;
                let is_polled = recorded.get("state").is_some_and(|state| state == "PAUSED")
                    && (key == "sourceOffset" || key.starts_with("lag"));
                if is_polled || (key.ends_with("Ms") && new.is_number() && old.is_number()) {
                    return Ok(());
                }
                covers(new, old).map_err(|why| format!("{key}: {why}"))
            })
        }
        (Value::Array(now), Value::Array(recorded)) if now.len() == recorded.len() => now
            .iter()
            .zip(recorded)
            .try_for_each(|(new, old)| covers(new, old)),
        (Value::String(now), Value::String(recorded)) if recorded.ends_with(" PAUSED") => {
            let words = now.split(' ').zip(recorded.split(' '));
            let masked: Vec<&str> = words
                .map(|(new, old)| if old == "-" { old } else { new })
                .collect();
            (masked.join(" ") == *recorded)
                .then_some(())
                .ok_or(format!("{now} instead of {recorded}"))
        }
        _ if now == recorded => Ok(()),
        _ => Err(format!("{now} instead of {recorded}")),
    }
}

pub(super) fn fill(cluster: &Cluster, topic: &str) {
    cluster.create_topic(topic, 1, json!({"retention.ms": "-1"}));
    for codec in ["none", "gzip"] {
        cluster.produce_many(topic, 1, 2, 8, json!({"compression.type": codec}));
    }
}

fn upgrade(release: &str) -> Tarn {
    let recorded = recorded(release);
    let source = open(release, "source", &[]);
    let address = source.bootstrap();
    // The stored address may belong to another process by now.
    let allowed = [("mirror.source.allowed.addresses", address.as_str())];
    let destination = open(
        release,
        "destination",
        &[&AUTHORIZER[..], &allowed].concat(),
    );
    let mut pair = Pair {
        source,
        destination,
        program: program(),
    };
    let moved = format!("mirrors --alter --mirror dr --add-config bootstrap.servers={address}");
    succeeds(pair.tool(&moved));
    pair.await_recorded(&recorded);

    pair.destination.kill();
    pair.destination.restart();
    assert_eq!(format_level(&pair.destination), OLDEST_FORMAT);
    pair.await_recorded(&recorded);
    for change in recorded["changes"].as_array().unwrap() {
        covers(&pair.output(change["command"].as_str().unwrap()), change).unwrap();
    }

    // The stored patterns still select, copying resumes, and a failed-over topic stays writable.
    for topic in ["a-new-tmp", "b-1", "a-new", "b-new"] {
        fill(&pair.source.cluster(), topic);
    }
    for topic in ["a-live", "b-paused", "a-new", "b-new"] {
        pair.source
            .cluster()
            .produce_many(topic, 1, 3, 8, json!({}));
        pair.await_copy(topic);
    }
    for topic in ["a-new-tmp", "b-1"] {
        assert!(
            partitions(pair.destination.address(), topic).is_err(),
            "{topic} was copied"
        );
    }
    let cluster = pair.destination.cluster();
    cluster.produce_many("stopped", 1, 1, 8, json!({}));
    assert_eq!(cluster.consume("stopped", 0, true).len(), 7);
    pair.source.check_healthy();
    pair.destination.check_healthy();
    pair.destination
}

#[test]
fn data_patterns_and_commands_of_the_first_release_keep_working() {
    let mut node = upgrade(FIRST);
    let stored = "sasl.enabled.mechanisms";
    super::await_log(
        &mut node,
        &format!("{stored} was stored by another release"),
    );
    assert_eq!(alter_brokers(&node, stored, None), 0);
}

#[test]
fn data_users_and_commands_of_the_second_release_keep_working() {
    let node = upgrade(SECOND);
    let all = DescribeUserScramCredentialsRequest::default().with_users(None);
    assert_eq!(call(&node, 0, &all).results[0].user.as_str(), "alice");
}

#[test]
fn data_and_commands_of_the_third_release_keep_working() {
    upgrade(THIRD);
}

#[test]
fn data_and_commands_of_the_fourth_release_keep_working() {
    upgrade(FOURTH);
}

#[test]
fn data_and_commands_of_the_fifth_release_keep_working() {
    upgrade(FIFTH);
}

#[test]
fn data_and_commands_of_the_sixth_release_keep_working() {
    upgrade(SIXTH);
}

#[test]
fn data_and_commands_of_the_seventh_release_keep_working() {
    upgrade(SEVENTH);
}

/// The broker configs that can be set at run time, each with a value that was accepted.
fn settable_configs(node: &Tarn) -> Value {
    let broker = DescribeConfigsResource::default()
        .with_resource_type(4)
        .with_resource_name(text("1"))
        .with_configuration_keys(None);
    let request = DescribeConfigsRequest::default().with_resources(vec![broker]);
    let mut settable = json!({});
    for config in &call(node, 4, &request).results[0].configs {
        let value = config.value.as_deref().unwrap_or("1000000");
        if alter_brokers(node, &config.name, Some(value)) == 0 {
            settable[config.name.as_str()] = value.into();
        }
    }
    settable
}

fn populate(pair: &Pair, is_first: bool) {
    let (node, cluster) = (&pair.destination, pair.destination.cluster());
    for topic in MIRRORED.into_iter().chain(["extra"]) {
        fill(&pair.source.cluster(), topic);
    }
    let (include, exclude) = match is_first {
        true => (r"(?u)a-.*,b-\\p{L}+", "(?iu).*-TMP"),
        false => ("a-.*,b-[a-z]+", "(?i).*-TMP"),
    };
    let patterns = [
        ("mirror.topics.include", include),
        ("mirror.topics.exclude", exclude),
    ];
    let file = node.mirror_config("dr", &pair.source.bootstrap(), &patterns);
    succeeds(pair.tool(&format!(
        "mirrors --create --mirror dr --mirror-config {file}"
    )));
    succeeds(pair.tool("mirrors --add --mirror dr --topic stopped --wait"));
    MIRRORED
        .into_iter()
        .for_each(|topic| pair.await_copy(topic));
    succeeds(pair.tool("mirrors --pause --mirror dr --topic b-paused --wait"));
    succeeds(pair.tool("mirrors --remove --mirror dr --topic stopped --wait"));
    cluster.produce_many("stopped", 1, 2, 8, json!({}));
    fill(&cluster, "local");
    let offset = json!({"group": "readers", "topic": "local", "partition": 0, "offset": 3});
    cluster.call("commit_offset", offset);
    if is_first {
        assert_eq!(
            alter_brokers(node, "sasl.enabled.mechanisms", Some("PLAIN")),
            0
        );
    } else {
        assert_eq!(add_scram_user(node, "alice"), 0);
        let acl = "--mirror dr --principal User:alice --operation describe";
        succeeds(pair.tool(&format!("acl create {acl}")));
    }
}

#[test]
#[ignore = "rewrites tests/releases/$TARN_TEST_RELEASE with TARN_TEST_FORMER_BIN"]
fn record() {
    let release = release_to_record();
    let (is_first, has_format_3) = (release == FIRST, former_has_format_3());
    let former = |settings: &[(&str, &str)]| start_former(Scratch::new("former"), settings);
    let mut pair = Pair {
        source: former(&[]),
        destination: former(if is_first { &[] } else { &AUTHORIZER }),
        program: former_program(),
    };
    populate(&pair, is_first);
    if has_format_3 {
        keep_history(&pair.destination);
        let offset = json!({"group": "synced", "topic": "a-live", "offset": 2});
        pair.source.cluster().call("commit_offset", offset.clone());
        wait::until(SETTLE_LIMIT, "the offset is synced", || {
            let found = pair
                .destination
                .cluster()
                .call("group_offset", offset.clone());
            (found["offset"] == 2)
                .then_some(())
                .ok_or(found.to_string())
        });
    }
    // One directory of each kind: after a crash, and after a clean shutdown.
    pair.destination.kill();
    pair.source.stop();
    for (side, node) in [
        ("source", &mut pair.source),
        ("destination", &mut pair.destination),
    ] {
        archive(&release, side, node.dir());
        node.restart();
    }
    wait::until(SETTLE_LIMIT, "the mirror has reached the source", || {
        let rows = pair.output("mirrors --describe --mirror dr --json");
        let is_known = rows["stdout"][0]["sourceOffset"] == 4;
        is_known.then_some(()).ok_or(rows.to_string())
    });
    // The first release has neither verification nor ACLs.
    let queries = &QUERIES[..QUERIES.len() - if is_first { 2 } else { 0 }];
    let outputs = |commands: &[&str]| commands.iter().map(|c| pair.output(c)).collect::<Value>();
    let mut recorded = json!({"content": pair.content(), "queries": outputs(queries)});
    recorded["changes"] = outputs(&CHANGES);
    recorded["settable"] = settable_configs(&pair.source);
    write_json(&release, "recorded", &recorded);
}
