//! The tools beside the verbs: properties of MirrorMaker 2 become mirrors that work, and a shell
//! completes the options.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use tarn_tests::kafka::Kafka;
use tarn_tests::process::{self, Output, Scratch};
use tarn_tests::tarn::{Tarn, program};

use crate::fixture::{SOON, sample_topic};

const DEDICATED: &str = r#"
clusters = east, west, dr
east.bootstrap.servers = SOURCE
east.consumer.isolation.level = read_committed
west.bootstrap.servers = west:9093
west.security.protocol = SASL_SSL
west.sasl.jaas.config = org.apache.kafka.common.security.plain.PlainLoginModule required \
    username="mm2" password="s3cret";
dr.bootstrap.servers = dr:9092
topics = everything
tasks.max = 8
refresh.topics.interval.seconds = 10
east->dr.enabled = true
east->dr.topics = converted-(?!tmp)\\w+-\\d+
east->dr.topics.blacklist = .*-audit-.*
east->dr.transforms = mask
east->dr.sync.group.offsets.interval.seconds = 5
west->dr.enabled = true
west->dr.replication.policy.class = org.apache.kafka.connect.mirror.IdentityReplicationPolicy
dr->west.enabled = false
"#;

fn shell(dir: &Path, script: &str) -> Output {
    let mut bash = Command::new("bash");
    bash.current_dir(dir)
        .env("TARN", program().canonicalize().unwrap())
        .args(["-c", script]);
    process::run(bash, SOON).unwrap()
}

fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no {part} in {text}");
    }
}

#[test]
fn each_flow_of_mirrormaker_becomes_a_mirror_and_the_rest_is_named() {
    let (source, tarn) = (Kafka::shared(), Tarn::start());
    let stems = ["converted-audit", "converted-tmp", "converted-orders"];
    let [.., orders] = stems.map(|stem| sample_topic(source, stem, 1, 3));
    let dir = tarn.dir();
    fs::write(
        dir.join("mm2"),
        DEDICATED.replace("SOURCE", &source.bootstrap()),
    )
    .unwrap();
    let shown = shell(dir, "$TARN mirror from-mm2 mm2");
    assert_eq!(shown.code, 0, "{}", shown.stderr);
    assert!(!format!("{shown:?}").contains("s3cret") && !shown.stdout.contains("dr-to-west"));
    assert_has(
        &shown.stdout,
        &[
            "isolation.level=read_committed",
            "refresh.interval.ms=10000",
            "include=everything",
        ],
    );
    assert_has(
        &shown.stderr,
        &[
            "east-to-dr: transforms: no counterpart",
            "east-to-dr: topics keep their names",
            "west-to-dr: tasks.max: not needed",
            "west-to-dr: a topic that east->dr matches too",
        ],
    );
    assert!(!shown.stderr.contains("west-to-dr: topics keep"));

    let write = "$TARN mirror from-mm2 mm2 --output out";
    assert_eq!(
        [shell(dir, write).code, shell(dir, write).code],
        [0, 1],
        "nothing is overwritten"
    );
    let west = dir.join("out/west-to-dr.properties");
    assert_has(
        &fs::read_to_string(&west).unwrap(),
        &["s3cret", "=SASL_SSL"],
    );
    assert_eq!(west.metadata().unwrap().permissions().mode() & 0o077, 0);
    let east = dir.join("out/east-to-dr.properties");
    tarn.mirrors_ok(&[
        "--create",
        "--mirror",
        "m",
        "--mirror-config",
        east.to_str().unwrap(),
    ]);
    tarn.await_state("m", "MIRRORING", SOON, |row| row["topic"] == orders);
    assert_eq!(tarn.describe("m").len(), 1);
}

#[test]
fn files_of_connectors_are_one_flow_and_what_a_broker_would_refuse_is_refused() {
    let scratch = Scratch::new("from-mm2");
    let connector = "source.cluster.alias=a\nsource.cluster.bootstrap.servers=a:9092";
    for (file, more) in [
        ("x", "topics=x"),
        ("groups", "topics=x\ngroups=g"),
        ("bad", "topics=((?!x).)*"),
    ] {
        fs::write(scratch.path().join(file), format!("{connector}\n{more}")).unwrap();
    }
    let convert = |files| shell(scratch.path(), &format!("$TARN mirror from-mm2 {files}"));
    assert_has(
        &convert("x groups").stdout,
        &["a-to-target", "groups.include=g\n", "topics.include=x\n"],
    );
    for (files, reason) in [
        ("bad", "position 2"),
        ("x bad", "different topics"),
        ("/dev/null", "clusters"),
    ] {
        let refused = convert(files);
        assert_eq!((refused.code, refused.stdout.as_str()), (1, ""));
        assert_has(&refused.stderr, &[reason]);
    }
}

#[test]
fn bash_completes_the_options_of_the_program_and_of_both_tools() {
    let scratch = Scratch::new("completion");
    for (line, completed) in [
        ("tarn mirrors --paus", "--pause"),
        ("tarn mirror from-mm2 --out", "--output"),
        ("kafka-mirrors.sh --consistent fa", "false"),
        ("kafka-cluster-mirrors.sh --boot", "--bootstrap-server"),
    ] {
        let script = format!(
            r#"set -- {line}; COMP_WORDS=("$@"); COMP_CWORD=$(($# - 1))
            source <($TARN completion bash $1)
            $(complete -p $1 | sed 's/.*-F \([^ ]*\).*/\1/') $1 "${{@: -1}}" "${{@: -2:1}}"
            echo "${{COMPREPLY[@]}}""#
        );
        let output = shell(scratch.path(), &script);
        assert_eq!(output.stdout.trim(), completed, "{line}: {}", output.stderr);
    }
}
