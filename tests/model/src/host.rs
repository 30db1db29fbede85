//! Where the nodes run: as real processes, or in the simulator.

use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use tempfile::TempDir;

/// Number of addresses that a sequence needs: two listeners for each of up to 16 nodes.
pub const ADDRESSES: usize = 32;

/// Runs Tarn and provides time and addresses.
pub trait Host {
    /// Time since the sequence began.
    fn now(&self) -> Duration;
    /// Lets time pass.
    fn sleep(&self, time: Duration);
    /// A listener address that is reserved for this sequence. `index` is below [`ADDRESSES`].
    fn address(&self, index: usize) -> SocketAddr;
    /// Lets time pass until a read from `stream` will not block, or fails after `timeout`.
    fn await_readable(&self, stream: &TcpStream, timeout: Duration) -> Result<()>;
    /// Starts the node that `dir/server.properties` describes, without waiting for it.
    fn start(&self, dir: &Path) -> Result<Box<dyn Server>>;
    /// Runs `tarn` with these arguments until it exits.
    fn tarn(&self, arguments: &[&str]) -> Result<Output>;
}

/// The result of a command.
#[derive(Debug)]
pub struct Output {
    /// Its exit code.
    pub code: i32,
    /// Its standard output.
    pub stdout: String,
    /// Its standard error.
    pub stderr: String,
}

impl Output {
    /// The standard output of a command that succeeded, otherwise its error on one line.
    pub(crate) fn success(self) -> Result<String> {
        let error = self.stderr.trim().replace('\n', " ");
        ensure!(self.code == 0, "exit {}: {error}", self.code);
        Ok(self.stdout)
    }
}

/// A command that runs while the model does something else. Dropping it kills the command.
pub trait Background {
    /// Lets time pass until it exits, but at most `time`.
    fn wait(&mut self, time: Duration) -> Option<Output>;
}

/// A running node. Dropping it kills the node.
pub trait Server {
    /// Fails if it has exited.
    fn check_running(&mut self) -> Result<()>;
    /// Requests a controlled shutdown and waits for the exit.
    fn stop(&mut self) -> Result<()>;
}

/// A temporary directory, in memory if there is room: no fault here depends on a real fsync.
///
/// # Panics
/// If it cannot be created.
pub fn scratch(name: &str) -> TempDir {
    let memory =
        rustix::fs::statvfs("/dev/shm").is_ok_and(|it| it.f_bavail * it.f_frsize > 2 << 30);
    let parent = if memory {
        "/dev/shm".into()
    } else {
        std::env::temp_dir()
    };
    TempDir::with_prefix_in(format!("tarn-test-{name}-"), parent).expect("a temporary directory")
}
