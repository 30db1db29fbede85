//! The example in `docs/mirror-security.md`, run by a shell as it is written.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use tarn_tests::jars::{self, KAFKA_CURRENT, Logging};
use tarn_tests::ports::free_port;
use tarn_tests::process::{self, Process, Scratch};
use tarn_tests::tarn::program;

const LIMIT: Duration = Duration::from_secs(300);
const TOOLS: [(&str, &str); 4] = [
    ("kafka-configs.sh", "kafka.admin.ConfigCommand"),
    ("kafka-acls.sh", "org.apache.kafka.tools.AclCommand"),
    (
        "kafka-console-producer.sh",
        "org.apache.kafka.tools.ConsoleProducer",
    ),
    (
        "kafka-console-consumer.sh",
        "org.apache.kafka.tools.consumer.ConsoleConsumer",
    ),
];

/// The shell blocks under each heading, with free ports in the place of the page's.
fn scripts<const N: usize>(headings: [&str; N]) -> [String; N] {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/mirror-security.md");
    let free = |page: String, port| page.replace(port, &format!(":{}", free_port()));
    let page = [":9092", ":9093", ":9094", ":9095"]
        .into_iter()
        .fold(fs::read_to_string(page).unwrap(), free);
    headings.map(|heading| {
        let (_, section) = page.split_once(&format!("# {heading}\n")).unwrap();
        let (section, _) = section.split_once("\n#").unwrap();
        let blocks = section.split("```sh\n").skip(1);
        blocks.map(|it| it.split_once("```").unwrap().0).collect()
    })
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
        .arg(format!("PATH=$PWD/bin:$PATH\n{}{script}", tools.concat()));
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
    let [setup, failover] = scripts(["A complete example", "Drill and failover"]);
    for line in setup.split_inclusive('\n') {
        // What runs in the background belongs to the case, so that it ends with it.
        let background = line.strip_suffix(" &\n");
        let Some((server, _log)) = background.and_then(|it| it.split_once(" > ")) else {
            pending += line;
            continue;
        };
        run(&std::mem::take(&mut pending));
        let log = dir.join(format!("{}.log", servers.len()));
        servers.push(Process::spawn(server, shell(dir, &format!("exec {server}")), &log).unwrap());
    }
    run(&pending);
    let copy_has = |value: &str| {
        let log = fs::read(dir.join("copy/orders-0/00000000000000000000.log"));
        log.is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains(value))
    };
    let export = failover.lines().next().unwrap();
    tarn_tests::wait::until(LIMIT, "the record is copied", || {
        let status = run(&format!("{export}\ntarn mirror status main --json"));
        let status: Value = serde_json::from_str(&status).unwrap();
        let copied = status["mirrors"][0]["lagRecords"] == 0 && copy_has("hello");
        copied.then_some(()).ok_or_else(|| servers[1].tail(20))
    });
    let printed = run(&failover);
    assert!(printed.lines().any(|line| line == "hello"), "{printed}");
    assert!(copy_has("again"), "{printed}");
}
