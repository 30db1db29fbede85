//! Runs HAProxy with the sample config, and the commands of the guide. Only addresses and paths are
//! replaced.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use tarn_tests::ports::on_loopback;
use tarn_tests::process::{self, Process};
use tarn_tests::tarn::program;
use tarn_tests::{not_run, raw, wait};

use super::LIMIT;
use super::sites::Destination;

fn command(program: &str) -> Command {
    let mut command = Command::new(program);
    command.env("PATH", env::var("PATH").unwrap() + ":/usr/sbin");
    command
}

pub(super) fn has_programs() -> bool {
    let runs = |program, option| command(program).arg(option).output().is_ok();
    let has_both = runs("haproxy", "-v") && runs("socat", "-V");
    if !has_both {
        not_run::note("moving clients needs haproxy and socat");
    }
    has_both
}

/// A file of the repository, with HAProxy's directories replaced by `dir`.
fn read(path: &str, dir: &Path) -> String {
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let text = fs::read_to_string(repository.join(path)).unwrap();
    let dir = dir.to_str().unwrap();
    text.replace("/etc/haproxy", dir)
        .replace("/run/haproxy", dir)
}

pub(super) struct Guide {
    _haproxy: Process,
    dir: PathBuf,
    tarn_bootstrap: String,
}

impl Guide {
    pub(super) fn set_up(
        dir: &Path,
        names: [u16; 3],
        kafka: [u16; 3],
        tarn: &Destination,
    ) -> Guide {
        let mut config = read("config/haproxy/haproxy.cfg", dir);
        let mut replace = |sample: String, own: String| {
            assert!(config.contains(&sample), "the config lacks {sample}");
            config = config.replace(&sample, &own);
        };
        for (index, name) in names.into_iter().enumerate() {
            let number = index + 1;
            let address = |port| on_loopback(port).to_string();
            replace(format!("broker{number}.example.com:9092"), address(name));
            replace(format!("kafka{number}:9192"), address(kafka[index]));
            replace(
                format!("dr{number}:9192"),
                address(tarn.client_ports[index]),
            );
            replace(
                format!("dr{number}:9404"),
                address(tarn.metrics_ports[index]),
            );
        }
        fs::write(dir.join("haproxy.cfg"), config).unwrap();

        let mut haproxy = command("haproxy");
        // Without a limit, it allocates memory for every file descriptor that it may open.
        haproxy
            .args(["-db", "-n", "1000", "-f", "haproxy.cfg"])
            .current_dir(dir);
        let mut haproxy = Process::spawn("haproxy", haproxy, &dir.join("haproxy.log")).unwrap();
        wait::until(LIMIT, "HAProxy relays to Kafka", || {
            haproxy.check_running().unwrap();
            raw::api_versions(names[0]).map_err(|error| format!("{error:#}"))
        });
        Guide {
            _haproxy: haproxy,
            dir: dir.into(),
            tarn_bootstrap: tarn.bootstrap(),
        }
    }

    /// Runs the first block of commands under a heading.
    pub(super) fn run(&self, heading: &str) {
        let page = read("docs/moving-clients.md", &self.dir);
        let (_, section) = page
            .split_once(&format!("\n## {heading}\n"))
            .expect(heading);
        let (_, block) = section.split_once("```sh\n").expect("a block of commands");
        let (script, _) = block.split_once("```").expect("the end of the block");
        self.shell(script);
    }

    /// HAProxy must start with the config as the guide leaves it.
    pub(super) fn assert_config_is_valid(&self) {
        self.shell("haproxy -c -q -f haproxy.cfg");
    }

    fn shell(&self, script: &str) {
        let mut shell = command("bash");
        shell
            .args(["-o", "pipefail", "-ec"])
            .arg(script.replace("tarn mirror", "\"$TARN\" mirror"))
            .env("TARN", program().canonicalize().unwrap())
            .env("TARN_BOOTSTRAP_SERVER", &self.tarn_bootstrap)
            .env_remove("TARN_COMMAND_CONFIG")
            .current_dir(&self.dir);
        let output = process::run(shell, LIMIT).unwrap();
        print!("{}{}", output.stderr, output.stdout);
        assert_eq!(output.code, 0, "{script}");
    }
}

/// The runbook's clients follow a bootstrap name with the configs of its transcript.
#[test]
fn the_configs_for_one_dns_name_are_the_tested_ones() {
    let page = include_str!("../../../docs/moving-clients.md");
    let (_, section) = page.split_once("\n## One DNS name\n").expect("the heading");
    let (_, block) = section.split_once("```properties\n").expect("a block");
    let (configs, _) = block.split_once("```").expect("the end of the block");
    let transcript = include_str!("../recovery/runbook/transcript.txt");
    assert!(transcript.contains(&format!("client.properties <<END\n{configs}END\n")));
}
