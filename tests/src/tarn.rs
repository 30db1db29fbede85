//! Owns the product as a black box: the `tarn` server as a process, and the mirror tools as a
//! person calls them.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::driver::Cluster;
use crate::ports::{Placement, placements};
use crate::process::{self, Output, Process, Scratch};
use crate::settings::{has_short_timeout, with_settings};
use crate::{raw, wait};

const START_LIMIT: Duration = Duration::from_secs(30);
const STOP_LIMIT: Duration = Duration::from_secs(20);
const COMMAND_LIMIT: Duration = Duration::from_secs(120);

/// The `tarn` program: `TARN_BIN`, or else the one that cargo built for the profile of this test or
/// program.
///
/// # Panics
/// When there is none; the text says how to build it.
#[must_use]
pub fn program() -> PathBuf {
    if let Some(path) = std::env::var_os("TARN_BIN") {
        return path.into();
    }
    let exe = std::env::current_exe().expect("path of the test");
    // A test is target/PROFILE/build/PACKAGE/HASH/out/TEST, a program target/PROFILE/PROGRAM.
    let folder = exe.parent().expect("a folder with the test");
    let profile = if folder.ends_with("out") {
        folder.ancestors().nth(4).expect("target/PROFILE")
    } else {
        folder
    };
    let path = profile.join("tarn");
    assert!(
        path.exists(),
        "{} is missing: cargo build -p tarn-cli",
        path.display()
    );
    path
}

/// `tarn mirror LINE` for the cluster at `bootstrap`. Whitespace separates the arguments.
#[must_use]
pub fn mirror_command(bootstrap: &str, line: &str) -> Command {
    let mut command = Command::new(program());
    command
        .args(["mirror", "--bootstrap-server", bootstrap])
        .args(line.split_whitespace())
        .env_remove("TARN_COMMAND_CONFIG");
    command
}

/// Runs a [`mirror_command`] to its end.
///
/// # Panics
/// If it cannot be started, reports a defect or hangs.
#[must_use]
pub fn run_mirror(bootstrap: &str, line: &str) -> Output {
    let output = process::run(mirror_command(bootstrap, line), COMMAND_LIMIT);
    output.unwrap_or_else(|e| panic!("{e:#}"))
}

/// A running (or stopped) Tarn node on loopback.
#[derive(Debug)]
pub struct Tarn {
    host: Ipv4Addr,
    port: u16,
    controller_port: u16,
    process: Process,
    scratch: Scratch,
}

impl Tarn {
    /// Starts a node with the settings of the tests.
    ///
    /// # Panics
    /// When it does not come up.
    #[must_use]
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts a node with `settings` on top.
    ///
    /// # Panics
    /// When it does not come up.
    #[must_use]
    pub fn start_with(settings: &[(&str, &str)]) -> Self {
        let scratch = match has_short_timeout(settings) {
            true => Scratch::in_memory("tarn"),
            false => Scratch::new("tarn"),
        };
        Self::start_in(scratch, settings)
    }

    /// Starts a node that may have so many files and sockets open, with `settings` on top.
    ///
    /// # Panics
    /// When it does not come up.
    #[must_use]
    pub fn start_with_nofile(limit: u64, settings: &[(&str, &str)]) -> Self {
        let scratch = Scratch::new("tarn");
        run_under(scratch.path(), &limited_to(limit));
        Self::start_in(scratch, settings)
    }

    fn start_in(scratch: Scratch, settings: &[(&str, &str)]) -> Self {
        let alone = placements(1).remove(0);
        write_config(scratch.path(), &alone, settings);
        let mut tarn = Self::launch_in(scratch, &alone);
        tarn.await_ready();
        tarn
    }

    /// Starts one of several nodes in a folder that has its `server.properties`
    /// ([`write_config`]), and does not wait for it.
    ///
    /// # Panics
    /// When the program cannot be started.
    #[must_use]
    pub fn launch_in(scratch: Scratch, placement: &Placement) -> Self {
        Self {
            host: placement.host,
            port: placement.port,
            controller_port: placement.controller_port,
            process: launch(scratch.path()),
            scratch,
        }
    }

    /// Waits until it answers clients.
    ///
    /// # Panics
    /// When it does not in time, or ends.
    pub fn await_ready(&mut self) {
        let (address, process) = (self.address(), &mut self.process);
        wait::until(START_LIMIT, "tarn answers ApiVersions", || {
            process.check_running().unwrap_or_else(|e| panic!("{e:#}"));
            raw::api_versions_of(address)
                .map(|_| ())
                .map_err(|e| format!("{e:#}"))
        });
    }

    /// Its address.
    #[must_use]
    pub fn bootstrap(&self) -> String {
        self.address().to_string()
    }

    /// Where clients reach it.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        (self.host, self.port).into()
    }

    /// Where the other controllers reach it.
    #[must_use]
    pub fn controller_address(&self) -> SocketAddr {
        (self.host, self.controller_port).into()
    }

    /// Its client port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Every port it listens on.
    #[must_use]
    pub fn ports(&self) -> [u16; 2] {
        [self.port, self.controller_port]
    }

    /// The Java clients' view of it.
    #[must_use]
    pub fn cluster(&self) -> Cluster {
        Cluster {
            bootstrap: self.bootstrap(),
        }
    }

    /// Its scratch folder: `server.properties`, `tarn.log`, `data`.
    #[must_use]
    pub fn dir(&self) -> &Path {
        self.scratch.path()
    }

    /// The folder of one partition.
    #[must_use]
    pub fn partition_dir(&self, topic: &str, partition: i32) -> PathBuf {
        self.dir().join("data").join(format!("{topic}-{partition}"))
    }

    /// Its process.
    pub fn process(&mut self) -> &mut Process {
        &mut self.process
    }

    /// Ends it the hard way.
    pub fn kill(&mut self) {
        self.process.kill();
    }

    /// Ends it in order (SIGTERM) and gives the time that took.
    ///
    /// # Panics
    /// When it does not end in time or not with exit code 0.
    pub fn stop(&mut self) -> Duration {
        let started = Instant::now();
        self.process.terminate();
        let status = self
            .process
            .wait(STOP_LIMIT)
            .unwrap_or_else(|e| panic!("{e:#}"));
        assert!(
            status.success(),
            "clean shutdown ends with {status}:\n{}",
            self.process.tail(20)
        );
        started.elapsed()
    }

    /// Starts it again on the same folder and port.
    ///
    /// # Panics
    /// When it does not come up.
    pub fn restart(&mut self) {
        self.process = launch(self.dir());
        self.await_ready();
    }

    /// As [`Tarn::restart`], without waiting for anything: for measuring how long that takes.
    ///
    /// # Panics
    /// When the program cannot be started.
    pub fn launch_again(&mut self) {
        self.process = launch(self.dir());
    }

    /// Fails unless the process still runs and never panicked.
    ///
    /// # Panics
    /// When it does not run, or its log shows a panic.
    pub fn check_healthy(&mut self) {
        self.process
            .check_running()
            .unwrap_or_else(|e| panic!("{e:#}"));
        if let Some(defect) = process::defect_in(&self.process.output()) {
            panic!("tarn reported a defect:\n{defect}");
        }
    }

    /// Runs `kafka-mirrors.sh` against this node; `arguments` without the bootstrap server.
    ///
    /// # Panics
    /// When it cannot be run or hangs.
    #[must_use]
    pub fn mirrors(&self, arguments: &[&str]) -> Output {
        self.tool("mirrors", arguments)
    }

    /// Runs `kafka-cluster-mirrors.sh` against this node.
    ///
    /// # Panics
    /// When it cannot be run or hangs.
    #[must_use]
    pub fn cluster_mirrors(&self, arguments: &[&str]) -> Output {
        self.tool("cluster-mirrors", arguments)
    }

    /// As [`Tarn::mirrors`], from a thread that does not own the node.
    ///
    /// # Panics
    /// When it cannot be run or hangs.
    pub fn mirrors_at(bootstrap: &str, dir: &Path, arguments: &[&str]) -> Output {
        let mut command = Command::new(program());
        command
            .args(["mirrors", "--bootstrap-server", bootstrap])
            .args(arguments)
            .current_dir(dir);
        process::run(command, COMMAND_LIMIT).unwrap_or_else(|e| panic!("{e:#}"))
    }

    fn tool(&self, tool: &str, arguments: &[&str]) -> Output {
        let mut command = Command::new(program());
        command
            .args([tool, "--bootstrap-server", &self.bootstrap()])
            .args(arguments);
        process::run(command, COMMAND_LIMIT).unwrap_or_else(|e| panic!("{e:#}"))
    }

    /// As [`Tarn::mirrors`], for commands that must succeed; gives standard output.
    ///
    /// # Panics
    /// When the exit code is not 0.
    pub fn mirrors_ok(&self, arguments: &[&str]) -> String {
        let output = self.mirrors(arguments);
        assert_eq!(output.code, 0, "kafka-mirrors.sh {arguments:?}: {output:?}");
        output.stdout
    }

    /// Runs `tarn mirror LINE` against this node.
    #[must_use]
    pub fn subcommand(&self, line: &str) -> Output {
        run_mirror(&self.bootstrap(), line)
    }

    /// The standard output of a [`Tarn::subcommand`] that must succeed.
    ///
    /// # Panics
    /// If the exit code is not 0.
    #[track_caller]
    pub fn subcommand_ok(&self, line: &str) -> String {
        let output = self.subcommand(line);
        assert_eq!(output.code, 0, "tarn mirror {line}: {output:?}");
        output.stdout
    }

    /// The problems and the notices in the status of all mirrors, each as `SUBJECT: TEXT`.
    #[must_use]
    pub fn notices(&self) -> Vec<String> {
        let status = self.subcommand_ok("status --full");
        let sections = status.split("\n\n").filter_map(|section| {
            let problems = section.strip_prefix("Problems:\n");
            problems.or(section.strip_prefix("Notices:\n"))
        });
        let lines = sections.flat_map(str::lines);
        lines.map(|line| line.trim().to_owned()).collect()
    }

    /// Creates mirror `mirror` of the cluster at `source`, with further properties.
    ///
    /// # Panics
    /// When that fails.
    pub fn create_mirror(&self, mirror: &str, source: &str, properties: &[(&str, &str)]) {
        let file = self.mirror_config(mirror, source, properties);
        let said = self.mirrors_ok(&["--create", "--mirror", mirror, "--mirror-config", &file]);
        assert_eq!(said, format!("Created mirror {mirror}\n"));
    }

    /// Writes a mirror's properties file and gives its path.
    ///
    /// # Panics
    /// When it cannot be written.
    #[must_use]
    pub fn mirror_config(&self, mirror: &str, source: &str, properties: &[(&str, &str)]) -> String {
        let text = with_settings(format!("bootstrap.servers={source}\n"), properties);
        let path = self.dir().join(format!("{mirror}.properties"));
        fs::write(&path, text).expect("mirror properties");
        path.display().to_string()
    }

    /// Adds the topics matching `pattern` and waits until they are MIRRORING.
    ///
    /// # Panics
    /// When that fails.
    pub fn add_topics(&self, mirror: &str, pattern: &str) {
        self.mirrors_ok(&[
            "--add",
            "--mirror",
            mirror,
            "--topic",
            pattern,
            "--wait",
            "--timeout-ms",
            "60000",
        ]);
    }

    /// The partitions of a mirror as `--describe --json` gives them.
    ///
    /// # Panics
    /// When the answer is no JSON array.
    #[must_use]
    pub fn describe(&self, mirror: &str) -> Vec<Value> {
        let text = self.mirrors_ok(&["--describe", "--mirror", mirror, "--json"]);
        serde_json::from_str(&text).unwrap_or_else(|e| panic!("describe --json gave {text:?}: {e}"))
    }

    /// Waits until every partition of the mirror that `only` selects is in `state`.
    ///
    /// # Panics
    /// When they are not within `limit`.
    pub fn await_state(
        &self,
        mirror: &str,
        state: &str,
        limit: Duration,
        only: impl Fn(&Value) -> bool,
    ) {
        wait::until(limit, &format!("mirror {mirror} gets {state}"), || {
            let rows: Vec<Value> = self.describe(mirror).into_iter().filter(&only).collect();
            if !rows.is_empty() && rows.iter().all(|r| r["state"] == state) {
                Ok(())
            } else {
                Err(format!("{rows:?}"))
            }
        });
    }

    /// Waits until the log end here equals the log end at `source`.
    ///
    /// # Panics
    /// When it does not within `limit`.
    pub fn await_caught_up(&self, source: &Cluster, topic: &str, partitions: i32, limit: Duration) {
        for partition in 0..partitions {
            let want = source.end_offset(topic, partition);
            let deadline = Instant::now() + limit;
            wait::until(
                limit,
                &format!("{topic}-{partition} reaches offset {want}"),
                || {
                    let have = self.cluster().try_call(
                        "offset",
                        serde_json::json!({"topic": topic, "partition": partition, "at": "latest"}),
                    );
                    match have {
                        Ok(answer) if answer["offset"] == want => Ok(()),
                        // A description starts a process, and only the last one is printed.
                        other if Instant::now() < deadline => Err(format!("{other:?}")),
                        other => Err(format!(
                            "{other:?}, describe: {:?}",
                            self.mirrors(&["--describe"])
                        )),
                    }
                },
            );
        }
    }
}

/// File in a node's folder with the command that its program is started by, one word a line.
const LAUNCHER: &str = "launcher";

/// From now on the node in this folder is started by a command that takes the program and its
/// arguments behind its own words, and becomes that program.
///
/// # Panics
/// When the folder cannot be written to.
pub fn run_under(dir: &Path, launcher: &[String]) {
    fs::write(dir.join(LAUNCHER), launcher.join("\n")).expect("the launcher of a node");
}

/// Starts a program with this limit of open files, soft and hard: a node raises the soft one.
fn limited_to(nofile: u64) -> [String; 2] {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/limit-files.sh");
    [script.into(), nofile.to_string()]
}

/// The limit of open files that the nodes of this run get (`TARN_TEST_NOFILE`); `None` leaves that
/// of the tests.
fn nofile_of_run() -> Option<u64> {
    let text = std::env::var("TARN_TEST_NOFILE").ok()?;
    let limit = text.parse();
    Some(limit.unwrap_or_else(|e| panic!("TARN_TEST_NOFILE={text}: {e}")))
}

fn launch(dir: &Path) -> Process {
    let own = fs::read_to_string(dir.join(LAUNCHER)).ok();
    let own = own.map(|text| text.lines().map(str::to_owned).collect());
    let of_run = || nofile_of_run().map(|limit| limited_to(limit).to_vec());
    let launcher: Vec<String> = own.or_else(of_run).unwrap_or_default();
    let mut command = match launcher.split_first() {
        Some((first, rest)) => {
            let mut command = Command::new(first);
            command.args(rest).arg(program());
            command
        }
        None => Command::new(program()),
    };
    command
        .args(["server", "--config"])
        .arg(dir.join("server.properties"))
        .current_dir(dir);
    Process::spawn("tarn", command, &dir.join("tarn.log")).unwrap_or_else(|e| panic!("{e:#}"))
}

/// Writes the `server.properties` of a node that is broker and controller, with `settings` on top
/// of those of the tests.
///
/// # Panics
/// When it cannot be written.
pub fn write_config(dir: &Path, placement: &Placement, settings: &[(&str, &str)]) {
    let Placement {
        id,
        host,
        port,
        controller_port,
        voters,
    } = placement;
    let mut text = format!(
        "process.roles=broker,controller\n\
         node.id={id}\n\
         listeners=PLAINTEXT://{host}:{port},CONTROLLER://{host}:{controller_port}\n\
         advertised.listeners=PLAINTEXT://{host}:{port}\n\
         controller.listener.names=CONTROLLER\n\
         log.dirs={}\n\
         auto.create.topics.enable=false\n\
         mirror.metadata.refresh.interval.ms=1000\n\
         mirror.source.topic.deletion.after.ms=2000\n\
         group.initial.rebalance.delay.ms=0\n",
        dir.join("data").display()
    );
    // Elsewhere the metadata log names them.
    if !voters.is_empty() {
        text.push_str(&format!("controller.quorum.voters={voters}\n"));
    }
    let text = with_settings(text, settings);
    fs::write(dir.join("server.properties"), text).expect("server.properties");
}
