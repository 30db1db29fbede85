//! Configuration files that work with Kafka work with Tarn.

mod aws;
mod limits;
mod mirror_maker;
mod properties;
mod tokens;
mod topic_configs;

use std::fs;
use std::process::Command;

use tarn_tests::process::{self, Output, Scratch};
use tarn_tests::tarn::program;

use crate::fixture::SOON;

/// Runs `tarn ARGUMENTS` in a folder with these files, and with no variables but `environment`.
fn run(arguments: &str, files: &[(&str, &[u8])], environment: &[(&str, &str)]) -> Output {
    let scratch = Scratch::new("files");
    for (name, content) in files {
        fs::write(scratch.path().join(name), content).unwrap();
    }
    let mut command = Command::new(program().canonicalize().unwrap());
    command
        .current_dir(scratch.path())
        .args(arguments.split(' '));
    command.env_clear().env("HOME", scratch.path());
    command.env("AWS_EC2_METADATA_DISABLED", "true");
    command.envs(environment.iter().copied());
    process::run(command, 2 * SOON).unwrap()
}

/// Lists the mirrors at `bootstrap` with this `--command-config`.
fn list(bootstrap: &str, config: &str, environment: &[(&str, &str)]) -> Output {
    let arguments = format!("mirrors --bootstrap-server {bootstrap} --list --command-config c");
    run(&arguments, &[("c", config.as_bytes())], environment)
}

#[track_caller]
fn assert_output(output: &Output, code: i32, parts: &[&str]) {
    assert_eq!(output.code, code, "{output:?}");
    let text = format!("{}{}", output.stdout, output.stderr);
    for part in parts {
        assert!(text.contains(part), "no {part} in {text}");
    }
}
