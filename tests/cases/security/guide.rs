//! Section 1 of `docs/security.md`, run by a shell as it is written.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use tarn_tests::jars::{self, KAFKA_CURRENT, Logging};
use tarn_tests::ports::free_port;
use tarn_tests::process::{self, Process, Scratch};
use tarn_tests::tarn::program;

const LIMIT: Duration = Duration::from_secs(300);
const TOOLS: [(&str, &str); 3] = [
    ("kafka-configs.sh", "kafka.admin.ConfigCommand"),
    ("kafka-acls.sh", "org.apache.kafka.tools.AclCommand"),
    (
        "kafka-console-producer.sh",
        "org.apache.kafka.tools.ConsoleProducer",
    ),
];

/// The indented lines of the section, with free ports in the place of its own.
fn script() -> String {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/security.md");
    let page = fs::read_to_string(page).unwrap();
    let lines = page.split("\n## ").nth(1).unwrap().split_inclusive('\n');
    let script: String = lines.filter_map(|line| line.strip_prefix("    ")).collect();
    let free = |script: String, port| script.replace(port, &format!(":{}", free_port()));
    [":9092", ":9093", ":9094", ":9095"]
        .into_iter()
        .fold(script, free)
}

/// A shell in `dir` that has the programs of the document.
fn shell(dir: &Path, script: &str) -> Command {
    let java = jars::java(KAFKA_CURRENT, 256, &Logging::write(dir, "WARN"));
    let words = [java.get_program()].into_iter().chain(java.get_args());
    let java: String = words.map(|word| format!("'{}' ", word.display())).collect();
    let tools = TOOLS.map(|(name, class)| format!("{name}() {{ {java} {class} \"$@\"; }}\n"));
    let mut shell = Command::new("bash");
    shell
        .current_dir(dir)
        .arg("-exc")
        .arg(tools.concat() + script);
    shell
}

#[test]
fn the_commands_of_the_document_secure_a_broker_and_a_mirror() {
    let scratch = Scratch::new("guide");
    let dir = scratch.path();
    fs::create_dir(dir.join("bin")).unwrap();
    let tarn = program().canonicalize().unwrap();
    std::os::unix::fs::symlink(tarn, dir.join("bin/tarn")).unwrap();
    let (mut servers, mut pending) = (Vec::new(), String::new());
    let run = |script: &str| {
        let output = process::run(shell(dir, script), LIMIT).unwrap();
        assert_eq!(output.code, 0, "{}{}", output.stdout, output.stderr);
        output.stdout
    };
    for line in script().split_inclusive('\n') {
        // What runs in the background belongs to the case, so that it ends with it.
        let Some(server) = line.strip_suffix(" &\n") else {
            pending += line;
            continue;
        };
        run(&std::mem::take(&mut pending));
        let log = dir.join(format!("{}.log", servers.len()));
        servers.push(Process::spawn(server, shell(dir, &format!("exec {server}")), &log).unwrap());
    }
    run(&pending);
    tarn_tests::wait::until(LIMIT, "the record is copied", || {
        let copy = fs::read(dir.join("copy/orders-0/00000000000000000000.log"));
        let has_it = copy.is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains("hello"));
        has_it.then_some(()).ok_or_else(|| servers[1].tail(20))
    });
}
