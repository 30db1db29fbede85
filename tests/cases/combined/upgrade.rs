//! Data, settings and scripts of earlier releases keep working.

mod bucket;
mod compaction;
mod configs;
mod copies;
mod failback;
mod features;
pub(crate) mod fixtures;
mod journal;
mod late_records;
mod mixed_bucket;
mod nodes;
mod quorum_recovery;
mod quotas;
mod rolling;
mod standby;
mod subcommands;
mod unfinished;

use std::path::{Path, PathBuf};
use std::process::Command;

use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::{AlterUserScramCredentialsRequest, IncrementalAlterConfigsRequest};
use kafka_protocol::protocol::{Request, StrBytes};
use tarn_tests::cluster::SETTLE_LIMIT;
use tarn_tests::process::{self, Output};
use tarn_tests::raw::RawClient;
use tarn_tests::tarn::{Tarn, program, run_under};
use tarn_tests::wait;

const FORMAT: &str = "tarn.format.version";
/// A node raises the level of older data to this one by itself.
const OLDEST_FORMAT: i16 = 7;
const LATEST_FORMAT: i16 = 8;

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

fn call<R: Request>(node: &Tarn, version: i16, request: &R) -> R::Response {
    let mut client = RawClient::connect_to(node.address()).unwrap();
    client.call(version, request).unwrap()
}

/// Runs a program in a directory; the arguments are separated by spaces.
fn run(program: impl AsRef<Path>, dir: &Path, arguments: &str) -> Output {
    let mut command = Command::new(program.as_ref());
    command.args(arguments.split(' ')).current_dir(dir);
    process::run(command, SETTLE_LIMIT * 2).unwrap()
}

#[track_caller]
fn succeeds(output: Output) -> String {
    assert_eq!(output.code, 0, "{output:?}");
    output.stdout
}

#[track_caller]
fn fails(output: &Output, reason: &str) {
    assert!(
        output.code == 1 && output.stderr.contains(reason),
        "{output:?}"
    );
}

pub(crate) fn features(node: &Tarn, arguments: &str) -> Output {
    let arguments = format!(
        "features --bootstrap-server {} {arguments}",
        node.bootstrap()
    );
    run(program(), node.dir(), &arguments)
}

fn format_level(node: &Tarn) -> i16 {
    let described = succeeds(features(node, "describe"));
    let line = described
        .lines()
        .find(|line| line.contains(FORMAT))
        .unwrap();
    line.rsplit(' ').next().unwrap().parse().unwrap()
}

/// Raises the format level, as the last step of an upgrade does.
fn finalize(node: &Tarn) {
    succeeds(features(node, "upgrade"));
    wait::until(SETTLE_LIMIT, "the level has risen", || {
        let level = format_level(node);
        (level == LATEST_FORMAT)
            .then_some(())
            .ok_or(level.to_string())
    });
}

/// Sets or deletes a config for all brokers, and returns the error code.
fn alter_brokers(node: &Tarn, name: &str, value: Option<&str>) -> i16 {
    let config = AlterableConfig::default()
        .with_name(text(name))
        .with_config_operation(i8::from(value.is_none()))
        .with_value(value.map(text));
    let resource = AlterConfigsResource::default()
        .with_resource_type(4)
        .with_configs(vec![config]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    call(node, 1, &request).responses[0].error_code
}

/// Returns the error code.
fn add_scram_user(node: &Tarn, name: &str) -> i16 {
    let user = ScramCredentialUpsertion::default()
        .with_name(text(name))
        .with_mechanism(1)
        .with_iterations(4096)
        .with_salt(vec![1; 16].into())
        .with_salted_password(vec![2; 32].into());
    let request = AlterUserScramCredentialsRequest::default().with_upsertions(vec![user]);
    call(node, 0, &request).results[0].error_code
}

fn await_log(node: &mut Tarn, line: &str) {
    wait::until(SETTLE_LIMIT, line, || {
        let found = node.process().output().contains(line);
        found.then_some(()).ok_or_else(|| node.process().tail(20))
    });
}

fn former_program() -> PathBuf {
    let path = std::env::var_os("TARN_TEST_FORMER_BIN");
    path.expect("TARN_TEST_FORMER_BIN names the binary of an earlier release")
        .into()
}

/// Whether the former release has `tarn.format.version` and everything else that format 3 added.
fn former_has_format_3() -> bool {
    run(former_program(), Path::new("."), "features --help").code == 0
}

/// The node in this directory runs `program` from its next start on.
fn install(dir: &Path, program: &Path) {
    let launcher = [
        "sh",
        "-c",
        r#"shift; exec "$0" "$@""#,
        program.to_str().unwrap(),
    ];
    run_under(dir, &launcher.map(str::to_owned));
}
