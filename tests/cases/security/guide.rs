//! A shell gives a mirror its login on a secured source, within the limits of `docs/install.md`.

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
const TOOLS: [(&str, &str); 2] = [
    (
        "kafka-console-producer.sh",
        "org.apache.kafka.tools.ConsoleProducer",
    ),
    (
        "kafka-console-consumer.sh",
        "org.apache.kafka.tools.consumer.ConsoleConsumer",
    ),
];

const EXPORT: &str =
    "export TARN_BOOTSTRAP_SERVER=localhost:9094 TARN_COMMAND_CONFIG=admin.properties";
const LOGIN: &str = r#"
    SECRETS=$PWD/secrets
    KAFKA='--bootstrap-server localhost:9092 --command-config source-admin.properties'
    tarn user create mirror --password-file $SECRETS/password $KAFKA
    tarn acl create --principal User:mirror --for-mirror $KAFKA
    cat > mirror.properties <<END
security.protocol=SASL_SSL
ssl.truststore.location=$SECRETS/ca.pem
sasl.mechanism=SCRAM-SHA-512
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
  username="mirror" password="\${directory:$SECRETS:password}";
END
"#;
/// Continues `LOGIN`, with its variable and its file.
const MIRROR: &str = "
    echo hello | kafka-console-producer.sh $KAFKA --topic orders
    tarn mirror create main --source kafka:9092 --config-file mirror.properties
    tarn mirror add main orders";
const DRILL_AND_FAILOVER: &str = "
    copy='--bootstrap-server localhost:9094 --command-config admin.properties'
    tarn mirror drill create main orders
    kafka-console-consumer.sh $copy --topic drill.orders --from-beginning --max-messages 1
    tarn mirror drill delete main --yes
    tarn mirror failover main orders --yes
    echo again | kafka-console-producer.sh $copy --topic orders";

/// The lines of the documented node file that restrict a mirror.
fn documented_limits() -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/install.md");
    let page = fs::read_to_string(path).unwrap();
    let line_of = |key| page.lines().find(|it| it.starts_with(key)).expect(key);
    let keys = [
        "config.providers.remote.allowed.paths=",
        "mirror.source.allowed.addresses=",
    ];
    keys.map(line_of).join("\n")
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
    let ports = [":9092", ":9093", ":9094", ":9095"].map(|port| (port, free_port()));
    let run = |script: &str| {
        let mut script = format!("{EXPORT}\n{script}")
            .replace("kafka:", "localhost:")
            .replace("/etc/tarn", dir.to_str().unwrap());
        for (documented, free) in ports {
            script = script.replace(documented, &format!(":{free}"));
        }
        let output = process::run(shell(dir, &script), LIMIT).unwrap();
        assert_eq!(output.code, 0, "{}{}", output.stdout, output.stderr);
        output.stdout
    };
    run(include_str!("guide.sh"));
    run(&format!(
        "echo '{}' >> copy.properties",
        documented_limits()
    ));
    let servers = ["main", "copy"].map(|name| {
        let server = shell(dir, &format!("exec tarn server --config {name}.properties"));
        Process::spawn(name, server, &dir.join(format!("{name}.log"))).unwrap()
    });
    for server in &servers {
        tarn_tests::wait::until(LIMIT, "the broker starts", || {
            let has_started = server.output().contains("started");
            has_started.then_some(()).ok_or_else(|| server.tail(20))
        });
    }
    run(&[LOGIN, MIRROR].concat());
    let copy_has = |value: &str| {
        let log = fs::read(dir.join("copy/orders-0/00000000000000000000.log"));
        log.is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains(value))
    };
    tarn_tests::wait::until(LIMIT, "the record is copied", || {
        let status = run("tarn mirror status main --json");
        let status: Value = serde_json::from_str(&status).unwrap();
        let copied = status["mirrors"][0]["lagRecords"] == 0 && copy_has("hello");
        copied.then_some(()).ok_or_else(|| servers[1].tail(20))
    });
    let printed = run(DRILL_AND_FAILOVER);
    assert!(printed.lines().any(|line| line == "hello"), "{printed}");
    assert!(copy_has("again"), "{printed}");
}
