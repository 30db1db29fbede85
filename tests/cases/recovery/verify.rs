//! `verify` finds each fault at its place, and nothing where there is none
//! (docs/mirroring.md). Here is what its cases share.

mod faults;
mod moving;

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use tarn_tests::kafka::Kafka;
use tarn_tests::process::{self, Output};
use tarn_tests::raw::{self, RawClient};
use tarn_tests::tarn::{self, Tarn};
use tarn_tests::wait;

use crate::fixture::{SOON, unique};

/// For copying or comparing the topic of the long form.
const LIMIT: Duration = Duration::from_secs(1200);
/// Records in each batch of [`filled`].
const RECORDS: usize = 100;

fn run(arguments: &[&[&str]]) -> Output {
    let mut command = Command::new(tarn::program());
    command.args(["mirror", "--full"]).args(arguments.concat());
    process::run(command, LIMIT).unwrap()
}

#[track_caller]
fn result(output: &Output, code: i32) -> Value {
    assert_eq!(output.code, code, "{output:?}");
    serde_json::from_str(&output.stdout).unwrap_or_else(|e| panic!("{e}: {output:?}"))
}

/// The JSON of a command that must exit with `code`.
#[track_caller]
fn online(bootstrap: &str, options: &[&str], code: i32) -> Value {
    let mirror = ["verify", "m", "--json", "--bootstrap-server", bootstrap];
    result(&run(&[&mirror, options]), code)
}

#[track_caller]
fn offline(roots: [&Path; 2], topic: &str, code: i32) -> Value {
    let roots = roots.map(|it| it.to_str().unwrap());
    result(&run(&[&["verify-dirs"], &roots, &[topic, "--json"]]), code)
}

/// Starts a continuous verification of this share of mirror `m`, with short pauses.
fn verify_continuously(tarn: &Tarn, ratio: f64) {
    tarn.subcommand_ok(&format!(
        "config m --set mirror.verify.continuous=true --set mirror.verify.interval.ms=200 \
         --set mirror.verify.sample.ratio={ratio}"
    ));
}

/// A topic with so many batches in each partition, and the bytes of one batch: about 100 kB.
fn filled(source: &Kafka, partitions: i32, batches: usize) -> (String, usize) {
    let name = unique("verify");
    source.cluster().create_topic(&name, partitions, json!({}));
    let (topic, port) = (name.as_str(), source.port());
    let batch = &raw::batch(raw::PLAIN, &["v".repeat(1000).as_str(); RECORDS]);
    std::thread::scope(|threads| {
        for partition in 0..partitions {
            threads.spawn(move || {
                let mut client = RawClient::connect(port).unwrap();
                client.set_read_limit(LIMIT).unwrap();
                for _ in 0..batches {
                    wait::until(SOON, "the source takes a batch", || {
                        let appended = client.append(topic, partition, batch.clone(), 1, 9);
                        appended.map_err(|rejected| format!("{rejected:?}"))
                    });
                }
            });
        }
    });
    (name, batch.len())
}
