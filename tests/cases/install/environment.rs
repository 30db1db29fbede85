//! `tarn server` without a file, its environment variables, memory limits and `--version`.

use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use tarn_tests::ports::free_port;
use tarn_tests::process::{self, Process, Scratch};
use tarn_tests::raw;
use tarn_tests::tarn::program;

use super::machine::{Login, Machine};
use super::{LIMIT, VERSION, await_started, network, stop, succeed};

const CLUSTER_ID: &str = "4L6g3nShT-eMCtK--X86sw";

fn tarn(dir: &Path, variables: &[(&str, &str)], arguments: &str) -> Command {
    let mut command = Command::new(program());
    command.current_dir(dir).env_clear();
    command.env("AWS_EC2_METADATA_DISABLED", "true");
    command.envs(variables.iter().copied());
    command.args(arguments.split(' '));
    command
}

fn start(dir: &Path, command: Command) -> Process {
    let mut node = Process::spawn("tarn", command, &dir.join("tarn.log")).unwrap();
    await_started(&mut node);
    node
}

fn loopback_listener() -> String {
    format!("PLAINTEXT://127.0.0.1:{}", free_port())
}

#[test]
fn without_a_file_a_node_serves_only_loopback_and_keeps_its_data() {
    let Some(network) = network(1) else { return };
    let scratch = Scratch::new("no-file");
    let dir = scratch.path();
    let identities = [(); 2].map(|()| {
        let node = network.inside(1, || start(dir, tarn(dir, &[], "server")));
        let list = tarn(dir, &[], "mirror list -b localhost:9094");
        network.inside(1, || succeed(list));
        for port in [9094, 9095] {
            assert!(TcpStream::connect((network.address(1), port)).is_err());
        }
        stop(node);
        fs::read_to_string(dir.join("tarn-data/meta.properties")).unwrap()
    });
    assert_eq!(identities[0], identities[1]);
}

#[test]
fn with_a_file_variables_apply_only_on_request() {
    let scratch = Scratch::new("variables");
    let (dir, port) = (scratch.path(), free_port());
    let file = format!(
        "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=CONTROLLER\n\
         listeners=PLAINTEXT://127.0.0.1:{port}\nlog.dirs=file\n"
    );
    fs::write(dir.join("f"), file).unwrap();
    let variables = [("KAFKA_LOG_DIRS", "variable"), ("CLUSTER_ID", CLUSTER_ID)];
    for (options, used, has_id) in [
        ("", "file", false),
        (" --from-env", "variable", true),
        (" --from-env --override log.dirs=option", "option", true),
    ] {
        assert!(!dir.join(used).exists());
        let arguments = format!("server --config f{options}");
        let node = start(dir, tarn(dir, &variables, &arguments));
        raw::api_versions(port).unwrap();
        stop(node);
        let identity = fs::read_to_string(dir.join(used).join("meta.properties")).unwrap();
        assert_eq!(identity.contains(CLUSTER_ID), has_id, "{arguments}");
    }
    let info = |options: &str| succeed(tarn(dir, &variables, &format!("storage info {options}")));
    assert!(!info("--config f").contains(CLUSTER_ID));
    assert!(info("--config f --from-env").contains(CLUSTER_ID));
    assert!(info("--from-env").contains(CLUSTER_ID));
    let neither = process::run(tarn(dir, &variables, "storage info"), LIMIT);
    assert_eq!(neither.unwrap().code, 2);
}

#[test]
fn an_invalid_variable_fails_startup_and_changes_nothing() {
    let scratch = Scratch::new("invalid-variables");
    let (dir, listener) = (scratch.path(), loopback_listener());
    let listeners = ("KAFKA_LISTENERS", listener.as_str());
    let rejects = |variable, text: &str| {
        let output = process::run(tarn(dir, &[listeners, variable], "server"), LIMIT).unwrap();
        assert_eq!(output.code, 1, "{output:?}");
        assert!(output.stderr.contains(text), "{output:?}");
    };
    rejects(("KAFKA_NUM_PARTITIONS", "many"), "KAFKA_NUM_PARTITIONS: ");
    rejects(
        ("KAFKA_CFG_SASL_ENABLED_MECHANISMS", "PLAIN"),
        "rename it to KAFKA_SASL_ENABLED_MECHANISMS",
    );
    rejects(("CLUSTER_ID", "prod"), "`prod` is not a cluster id");
    assert!(!dir.join("tarn-data").exists());

    stop(start(dir, tarn(dir, &[listeners], "server")));
    let identity = || fs::read(dir.join("tarn-data/meta.properties")).unwrap();
    let before = identity();
    rejects(("CLUSTER_ID", CLUSTER_ID), "belongs to cluster");
    assert_eq!(identity(), before);
}

#[test]
fn memory_budgets_follow_the_cgroup_limit_unless_they_are_set() {
    const MIB: u64 = 1 << 20;
    let Some(machine) = Machine::new() else {
        return;
    };
    // Plain files in place of both cgroup versions; the kernel decides which one is read.
    for file in ["memory.max", "memory/memory.limit_in_bytes"] {
        machine.write(&format!("/sys/fs/cgroup/{file}"), (256 * MIB).to_string());
    }
    let tarn = machine.upload(&program());
    let login = Login::new("65534", "/tmp").with("KAFKA_LISTENERS", &loopback_listener());
    let configured = login
        .clone()
        .with("KAFKA_QUEUED_MAX_REQUEST_BYTES", "10485760")
        .with("KAFKA_DECOMPRESSION_MEMORY_BYTES", "134217728");
    for (login, requests, decompression) in [(login, 64, 32), (configured, 10, 128)] {
        let node = machine.start(&login, &[&tarn, "server"]);
        let [limit, requests, eighth, decompression] =
            [256, requests, 32, decompression].map(|it| it * MIB);
        let expected = format!(
            "limit={limit} requests={requests} responses={eighth} \
             decompression={decompression} cleaner={eighth}"
        );
        assert!(node.output().contains(&expected), "{}", node.output());
        stop(node);
    }
}

#[test]
fn the_version_keeps_its_prefix_and_names_the_commit() {
    let printed = succeed(tarn(Path::new("."), &[], "--version"));
    let prefix = format!("tarn {VERSION} (speaks Kafka 4.3) commit ");
    let commit = printed.strip_prefix(&prefix).expect(&printed).trim_end();
    let git = |arguments: &[&str]| {
        let output = Command::new("git").args(arguments).output();
        output.is_ok_and(|output| output.status.success())
    };
    if super::repository().join(".git").exists() && git(&["rev-parse", "HEAD"]) {
        // Not necessarily HEAD: TARN_BIN may be older, or a package.
        let object = format!("{}^{{commit}}", commit.trim_end_matches("-dirty"));
        assert!(git(&["cat-file", "-e", &object]), "{printed}");
    } else {
        assert_eq!(commit, option_env!("TARN_COMMIT").unwrap_or("unknown"));
    }
}
