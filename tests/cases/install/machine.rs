//! A disposable machine: a private root file system, made by `root.sh`, in which packages can be
//! installed and users created without changing the real one.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use tarn_tests::process::{self, Process, Scratch};
use tarn_tests::{disk, not_run, wait};

use super::{LIMIT, await_started, repository, succeed};

/// Who runs a command, where, and with which variables.
#[derive(Clone)]
pub(super) struct Login {
    pub(super) user: String,
    pub(super) directory: String,
    pub(super) variables: Vec<(String, String)>,
}

impl Login {
    pub(super) fn new(user: &str, directory: &str) -> Self {
        Self {
            user: user.to_owned(),
            directory: directory.to_owned(),
            variables: Vec::new(),
        }
    }

    pub(super) fn with(mut self, name: &str, value: &str) -> Self {
        self.variables.push((name.to_owned(), value.to_owned()));
        self
    }
}

pub(super) struct Machine {
    /// The words that enter its network; see `Network::launcher`.
    pub(super) network: Option<[String; 2]>,
    holder: Process,
    scratch: Scratch,
}

impl Machine {
    /// `None`, with a note, if this user or kernel cannot make one.
    pub(super) fn new() -> Option<Self> {
        let _mounts = disk::lock_mounts();
        let mut probe = Command::new("unshare");
        probe.args(["--mount", "grep", "-q", "overlay", "/proc/filesystems"]);
        if !process::run(probe, LIMIT).is_ok_and(|output| output.code == 0) {
            not_run::note("device: no mount namespaces with overlayfs here");
            return None;
        }
        let scratch = Scratch::new("machine");
        let root = scratch.path().join("root");
        fs::create_dir(&root).unwrap();
        let mut command = Command::new(repository().join("tests/cases/install/root.sh"));
        command.arg(root);
        let mut holder = Process::spawn("root", command, &scratch.path().join("root.log")).unwrap();
        wait::until(LIMIT, "the private root is ready", || {
            holder.check_running().unwrap();
            let log = holder.output();
            log.ends_with("\nready\n").then_some(()).ok_or(log)
        });
        Some(Self {
            network: None,
            holder,
            scratch,
        })
    }

    /// Where the test sees a path of the machine.
    pub(super) fn path(&self, path: &str) -> PathBuf {
        format!("/proc/{}/root{path}", self.holder.id()).into()
    }

    /// Writes a file that every user can read.
    pub(super) fn write(&self, path: &str, content: impl AsRef<[u8]>) {
        let directory = Path::new(path).parent().unwrap().to_str().unwrap();
        self.as_root(&format!("install -d {directory}"));
        fs::write(self.path(path), content).unwrap();
        fs::set_permissions(self.path(path), fs::Permissions::from_mode(0o644)).unwrap();
    }

    /// Copies a file of the real machine into it, and returns its path there.
    pub(super) fn upload(&self, file: &Path) -> String {
        let path = format!("/mnt/{}", file.file_name().unwrap().display());
        // A program cannot start while a child of another test has inherited the open copy.
        let mut copy = Command::new("cp");
        copy.arg("--preserve=mode").arg(file).arg(self.path(&path));
        assert!(copy.status().unwrap().success(), "{copy:?}");
        path
    }

    /// The process of this command becomes the program, so signals reach it.
    pub(super) fn command(&self, login: &Login, words: &[&str]) -> Command {
        let Login { user, .. } = login;
        let mut command = Command::new("nsenter");
        command
            .args(self.network.iter().map(|[_, option]| option))
            .args(["--mount", "--target", &self.holder.id().to_string()])
            .args(["setpriv", "--no-new-privs", "--clear-groups"])
            .args(["--reuid", user, "--regid", user])
            .args(["env", "-i", "-C", &login.directory])
            .arg("PATH=/usr/sbin:/usr/bin:/sbin:/bin")
            .arg("AWS_EC2_METADATA_DISABLED=true")
            .args(login.variables.iter().map(|(k, v)| format!("{k}={v}")))
            .args(words);
        command
    }

    /// Runs a shell line that must succeed, and returns its standard output.
    pub(super) fn shell(&self, login: &Login, line: &str) -> String {
        succeed(self.command(login, &["bash", "-euo", "pipefail", "-c", line]))
    }

    pub(super) fn as_root(&self, line: &str) -> String {
        self.shell(&Login::new("0", "/"), line)
    }

    pub(super) fn spawn(&self, login: &Login, words: &[&str]) -> Process {
        let log = self.scratch.path().join("tarn.log");
        Process::spawn("tarn", self.command(login, words), &log).unwrap()
    }

    /// Starts a node and waits for it.
    pub(super) fn start(&self, login: &Login, words: &[&str]) -> Process {
        let mut node = self.spawn(login, words);
        await_started(&mut node);
        node
    }
}
