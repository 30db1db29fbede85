//! Configuration files that work with Kafka work with Tarn.

mod aws;
mod limits;
mod mirror_maker;
mod properties;
mod tokens;
mod topic_configs;

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use tarn_tests::process::{self, Output, Scratch};
use tarn_tests::tarn::program;

use crate::fixture::SOON;

/// 1 GiB of memory and 20 s of CPU. Quadratic time would take minutes for the largest files.
const CAPS: &str = "ulimit -d 1048576 && ulimit -t 20";

/// `tarn ARGUMENTS` as a line of a shell in `dir`, under the caps and without inherited variables.
fn capped(dir: &Path, arguments: &str) -> Command {
    let mut command = Command::new("/bin/sh");
    command.args(["-c", &format!("{CAPS} && exec \"$0\" {arguments}")]);
    command.arg(program().canonicalize().unwrap());
    command.current_dir(dir).env_clear().env("HOME", dir);
    command.env("AWS_EC2_METADATA_DISABLED", "true");
    command
}

/// Creates a sparse file that is larger than the cap on memory.
fn create_huge(path: &Path) {
    File::create(path).unwrap().set_len(2 << 30).unwrap();
}

/// `line` for each number below `count`, which replaces `#`.
fn numbered(line: &str, count: usize) -> String {
    String::from_iter((0..count).map(|n| line.replace('#', &n.to_string())))
}

/// Runs `tarn ARGUMENTS` in a folder with these files, and with no variables but `environment`.
fn run(arguments: &str, files: &[(&str, &[u8])], environment: &[(&str, &str)]) -> Output {
    let scratch = Scratch::new("files");
    for (name, content) in files {
        fs::write(scratch.path().join(name), content).unwrap();
    }
    let mut command = capped(scratch.path(), r#""$@""#);
    command.args(arguments.split(' '));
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
