//! Installation and deployment: starting without a file, the packages, the Compose example and the
//! Helm chart.

mod api_server;
mod chart;
mod clients;
mod environment;
mod helm;
mod machine;
mod objects;
mod packages;
mod pod;
mod procedures;
mod release;
mod scripts;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use tarn_tests::network::Network;
use tarn_tests::not_run;
use tarn_tests::process::{self, Process};
use tarn_tests::wait;

/// Enough for any step on a heavily loaded machine.
const LIMIT: Duration = Duration::from_secs(180);
const VERSION: &str = env!("CARGO_PKG_VERSION");

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Runs a command that must succeed, and returns its standard output.
fn succeed(command: Command) -> String {
    let shown = format!("{command:?}");
    let output = process::run(command, LIMIT).unwrap();
    assert_eq!(output.code, 0, "{shown}: {output:?}");
    output.stdout
}

fn await_started(node: &mut Process) {
    wait::until(LIMIT, "the node has started", || {
        node.check_running().unwrap();
        let log = node.output();
        let run = log.rsplit("--- tarn: ").next().unwrap();
        run.contains(" started node=").then_some(()).ok_or(log)
    });
}

fn stop(mut node: Process) {
    node.terminate();
    assert!(node.wait(LIMIT).unwrap().success(), "{}", node.tail(20));
}

/// Hosts on which fixed ports are free; `None`, with a note, if this machine cannot make them.
fn network(hosts: u8) -> Option<Network> {
    let note = |e: &_| not_run::note(&format!("device: no network namespaces here: {e:#}"));
    Network::make(hosts).inspect_err(note).ok()
}

fn yaml_documents(text: &str) -> Vec<Value> {
    serde_saphyr::from_str_multiple(text).unwrap()
}

/// The elements of a JSON array of strings.
fn strings(array: &Value) -> Vec<&str> {
    let items = array.as_array().unwrap().iter();
    items.map(|item| item.as_str().unwrap()).collect()
}
