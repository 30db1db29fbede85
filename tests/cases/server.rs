//! The server as a process: start, bad surroundings, clean end, recovery from damage.

use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, io};

use kafka_protocol::messages::{ApiVersionsRequest, MetadataRequest};
use serde_json::json;
use tarn_tests::ports::free_port;
use tarn_tests::process::{self, Output, Process, Scratch};
use tarn_tests::tarn::{Tarn, program};
use tarn_tests::{raw, segments, wait};

fn server(config: &str, extra: &[&str]) -> Output {
    let scratch = Scratch::new("server");
    let file = scratch.path().join("server.properties");
    fs::write(&file, config).unwrap();
    let mut command = Command::new(program());
    command
        .args(["server", "--config"])
        .arg(&file)
        .args(extra)
        .current_dir(scratch.path());
    process::run(command, Duration::from_secs(20)).unwrap()
}

fn config(port: u16, dir: &str) -> String {
    let controller = free_port();
    format!(
        "process.roles=broker,controller\n\
         node.id=1\n\
         listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}\n\
         controller.listener.names=CONTROLLER\n\
         controller.quorum.voters=1@127.0.0.1:{controller}\n\
         log.dirs={dir}\n"
    )
}

#[test]
fn an_empty_directory_named_by_an_override_is_formatted_and_served() {
    let scratch = Scratch::new("start");
    let port = free_port();
    let [file, unused, data] =
        ["server.properties", "unused", "data"].map(|name| scratch.path().join(name));
    fs::write(&file, config(port, &unused.display().to_string())).unwrap();
    let mut command = Command::new(program());
    command.args(["server", "--config"]).arg(&file);
    command.args(["--override", &format!("log.dirs={}", data.display())]);
    let started = Instant::now();
    let mut process = Process::spawn("tarn", command, &scratch.path().join("log")).unwrap();
    while std::net::TcpStream::connect(("127.0.0.1", port)).is_err() {
        process.check_running().unwrap();
        assert!(
            started.elapsed() < Duration::from_secs(5),
            "the port is still closed"
        );
        std::thread::sleep(Duration::from_millis(1));
    }
    tarn_tests::timing::report("port-open-s", started.elapsed().as_secs_f64());
    wait::until(Duration::from_secs(5), "ApiVersions", || {
        raw::api_versions(port).map_err(|e| e.to_string())
    });
    process.terminate();
    assert!(process.wait(Duration::from_secs(10)).unwrap().success());
    assert!(data.join("meta.properties").exists() && !unused.exists());
}

#[test]
fn bad_configuration_is_refused_with_file_line_and_range() {
    let dir = Scratch::new("bad-config");
    let data = dir.path().join("data").display().to_string();
    let output = server(
        &format!("{}num.partitions=none\n", config(free_port(), &data)),
        &[],
    );
    assert_eq!(output.code, 1, "{output:?}");
    assert!(
        output.stderr.contains("server.properties:7") && output.stderr.contains("num.partitions"),
        "{output:?}"
    );
    let output = server(
        &config(free_port(), &data),
        &["--override", "num.partitions=0"],
    );
    assert!(
        output.code == 1
            && output.stderr.contains("num.partitions")
            && output.stderr.contains("--override"),
        "{output:?}"
    );
    let mut command = Command::new(program());
    command.args(["server", "--config", "no-such-file.properties"]);
    let output = process::run(command, Duration::from_secs(10)).unwrap();
    assert!(
        output.code == 1 && output.stderr.contains("no-such-file.properties"),
        "{output:?}"
    );
    assert!(
        !std::path::Path::new(&data).exists(),
        "nothing was made for a configuration that is refused"
    );
}

#[test]
fn an_unknown_key_is_a_warning_with_its_line() {
    let tarn = Tarn::start_with(&[("no.such.key", "1")]);
    let log = fs::read_to_string(tarn.dir().join("tarn.log")).unwrap();
    let warning = log
        .lines()
        .find(|l| l.contains("no.such.key"))
        .unwrap_or_else(|| panic!("{log}"));
    assert!(
        warning.contains("WARN") && warning.contains("server.properties:"),
        "{warning}"
    );
}

#[test]
fn a_taken_port_and_a_locked_directory_are_told() {
    let tarn = Tarn::start();
    let other = Scratch::new("other");
    let output = server(
        &config(
            tarn.port(),
            &other.path().join("data").display().to_string(),
        ),
        &[],
    );
    assert!(
        output.code == 1
            && output
                .stderr
                .contains(&format!("127.0.0.1:{}", tarn.port())),
        "{output:?}"
    );
    let output = server(
        &config(free_port(), &tarn.dir().join("data").display().to_string()),
        &[],
    );
    assert!(
        output.code == 1 && output.stderr.contains("locked"),
        "{output:?}"
    );
    tarn.cluster().create_topic("still-fine", 1, json!({}));
}

#[test]
fn a_directory_that_cannot_be_written_is_told() {
    let scratch = Scratch::new("unwritable");
    let file = scratch.path().join("a-file");
    fs::write(&file, "x").unwrap();
    let output = server(
        &config(free_port(), &file.join("data").display().to_string()),
        &[],
    );
    assert!(
        output.code == 1 && output.stderr.contains("a-file"),
        "{output:?}"
    );
}

#[test]
fn a_clean_end_leaves_the_marker_and_a_kill_is_recovered() {
    let mut tarn = Tarn::start();
    let here = tarn.cluster();
    here.create_topic("t", 1, json!({}));
    here.produce_many("t", 1, 100, 100, json!({}));
    tarn.stop();
    assert!(tarn.dir().join("data/.kafka_cleanshutdown").exists());
    tarn.restart();
    assert!(
        !tarn.dir().join("data/.kafka_cleanshutdown").exists(),
        "the marker holds for one start"
    );
    let want = here.consume("t", 0, false);
    assert_eq!(want.len(), 100);
    here.produce_many("t", 1, 50, 100, json!({}));
    tarn.kill();
    tarn.restart();
    assert_eq!(here.consume("t", 0, false).len(), 150);
    here.produce_many("t", 1, 1, 100, json!({}));
}

/// A torn tail is cut to the last whole batch, and what stands before it is kept.
#[test]
fn a_torn_tail_is_cut_at_the_last_whole_batch() {
    let mut tarn = Tarn::start();
    let here = tarn.cluster();
    here.create_topic("t", 1, json!({}));
    for _ in 0..5 {
        here.produce("t", json!([{"value": "whole"}]), json!({}));
    }
    tarn.kill();
    let file = tarn.partition_dir("t", 0).join("00000000000000000000.log");
    let bytes = fs::read(&file).unwrap();
    let last = segments::batches(&tarn.partition_dir("t", 0))
        .unwrap()
        .last()
        .unwrap()
        .bytes
        .len();
    fs::write(&file, &bytes[..bytes.len() - 1]).unwrap();
    tarn.restart();
    assert_eq!(here.consume("t", 0, false).len(), 5, "from the journal");
    tarn.kill();
    for cut in [1, last / 2, last - 1] {
        fs::write(&file, &bytes[..bytes.len() - cut]).unwrap();
        tarn.restart();
        assert_eq!(here.consume("t", 0, false).len(), 4, "cut by {cut}");
        tarn.kill();
    }
    let mut garbage = bytes.clone();
    garbage.extend_from_slice(&[0xff; 100]);
    fs::write(&file, &garbage).unwrap();
    tarn.restart();
    assert_eq!(
        here.consume("t", 0, false).len(),
        5,
        "garbage behind the last batch"
    );
    here.produce("t", json!([{"value": "next"}]), json!({}));
    tarn.check_healthy();
}

/// franz-go fails its records if a connection ends in order before its first response.
#[test]
fn a_shutdown_resets_only_the_connections_that_were_not_used_yet() {
    let mut tarn = Tarn::start();
    let mut unused = raw::RawClient::connect(tarn.port()).unwrap();
    unused.call(0, &ApiVersionsRequest::default()).unwrap();
    let mut used = raw::RawClient::connect(tarn.port()).unwrap();
    used.call(1, &MetadataRequest::default()).unwrap();
    tarn.stop();
    let end_of = |mut client: raw::RawClient| {
        let error = client.read_frame().unwrap_err();
        error.downcast_ref::<io::Error>().unwrap().kind()
    };
    assert_eq!(end_of(unused), io::ErrorKind::ConnectionReset);
    assert_eq!(end_of(used), io::ErrorKind::UnexpectedEof);
}

#[test]
fn half_written_checkpoints_do_not_stop_the_start() {
    let mut tarn = Tarn::start();
    let here = tarn.cluster();
    here.create_topic("t", 2, json!({}));
    here.produce_many("t", 2, 20, 100, json!({}));
    tarn.stop();
    for name in [
        "recovery-point-offset-checkpoint",
        "replication-offset-checkpoint",
        "log-start-offset-checkpoint",
    ] {
        fs::write(tarn.dir().join("data").join(name), "0\n2\nt 0").unwrap();
    }
    tarn.kill();
    tarn.restart();
    assert_eq!(
        here.consume("t", 0, false).len() + here.consume("t", 1, false).len(),
        20
    );
    tarn.check_healthy();
}

#[test]
fn log_lines_are_json_on_request() {
    let scratch = Scratch::new("json-log");
    let port = free_port();
    let file = scratch.path().join("server.properties");
    fs::write(
        &file,
        config(port, &scratch.path().join("data").display().to_string()),
    )
    .unwrap();
    let mut command = Command::new(program());
    command
        .args(["server", "--log-format", "json", "--config"])
        .arg(&file);
    let mut process = Process::spawn("tarn", command, &scratch.path().join("log")).unwrap();
    wait::until(Duration::from_secs(10), "ApiVersions", || {
        raw::api_versions(port)
            .map(|_| ())
            .map_err(|e| e.to_string())
    });
    process.terminate();
    assert!(process.wait(Duration::from_secs(10)).unwrap().success());
    let lines: Vec<String> = process
        .output()
        .lines()
        .filter(|l| !l.starts_with("---"))
        .map(str::to_owned)
        .collect();
    assert!(!lines.is_empty());
    for line in lines {
        let event: serde_json::Value =
            serde_json::from_str(&line).unwrap_or_else(|e| panic!("{line}: {e}"));
        assert!(
            event["level"].is_string() && event["timestamp"].is_string(),
            "{line}"
        );
    }
}

#[test]
fn storage_formats_once_and_describes() {
    let scratch = Scratch::new("storage");
    let file = scratch.path().join("server.properties");
    let data = scratch.path().join("data");
    fs::write(&file, config(free_port(), &data.display().to_string())).unwrap();
    let file = file.display().to_string();
    let storage = |arguments: &[&str]| {
        let mut command = Command::new(program());
        command.arg("storage").args(arguments);
        process::run(command, Duration::from_secs(10)).unwrap()
    };
    let id = storage(&["random-uuid"]).stdout.trim().to_owned();
    assert_eq!(id.len(), 22);
    assert_eq!(storage(&["info", "-c", &file]).code, 1, "not formatted yet");
    let formatted = storage(&["format", "-t", &id, "-c", &file, "--standalone"]);
    assert!(
        formatted.code == 0 && formatted.stdout.contains(&data.display().to_string()),
        "{formatted:?}"
    );
    let info = storage(&["info", "-c", &file]);
    assert!(
        info.code == 0 && info.stdout.contains(&format!("cluster.id={id}")),
        "{info:?}"
    );
    let again = storage(&["format", "-t", &id, "-c", &file]);
    assert!(
        again.code == 1 && again.stderr.contains("formatted"),
        "{again:?}"
    );
    assert_eq!(
        storage(&["format", "-t", &id, "-c", &file, "--ignore-formatted"]).code,
        0
    );
}
