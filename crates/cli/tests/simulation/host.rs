//! The scheduler of simulated processes, and the servers and tools that run on it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use tarn_model::{Host, Output, Random};
use tarn_server::{Config, Server};
use tokio_util::sync::CancellationToken;
use tracing_subscriber::fmt::format::Writer;

use crate::process::{CURRENT, Process};
use crate::system::{self, now_ms};

/// The files that receive the output of this process, and so of the tools.
pub(crate) const STDOUT: &str = "stdout";
pub(crate) const STDERR: &str = "stderr";
const EXIT_TIMEOUT: Duration = Duration::from_secs(150);

struct Scheduler {
    processes: BTreeMap<String, Process>,
    random: Random,
    /// A process with work waits up to this long for its turn, which reorders messages.
    latency_ms: usize,
    /// Now and then it stalls for up to this long.
    stall_ms: usize,
}

impl Scheduler {
    /// Gives a turn to each process that is due, or else advances time, at most to `limit_ms`.
    fn step(&mut self, limit_ms: u64) {
        let has_input = system::readable(self.processes.values().map(|it| it.epoll));
        let (now, mut next) = (now_ms(), limit_ms);
        for (process, has_input) in self.processes.values_mut().zip(has_input) {
            if process.turn_ms.is_none() && (has_input || process.wake_ms <= now) {
                let stalls = self.random.below(1000) == 0;
                let most = if stalls {
                    self.stall_ms
                } else {
                    self.latency_ms
                };
                process.turn_ms = Some(now + self.random.below(most + 1) as u64);
            }
            let at = process.turn_ms.unwrap_or(process.wake_ms);
            next = next.min(at);
            if at <= now {
                process.turn();
            }
        }
        system::advance_to(next);
    }
}

#[derive(Clone)]
pub(crate) struct Simulator {
    scheduler: Rc<RefCell<Scheduler>>,
    output: Rc<[File; 2]>,
}

impl Simulator {
    pub(crate) fn new(seed: u64) -> Self {
        system::begin(!seed);
        let prefix: fn(&mut Writer<'_>) -> std::fmt::Result =
            |line| write!(line, "{:7.3}s {}", now_ms() as f64 / 1000.0, CURRENT.lock());
        let level = std::env::var("RUST_LOG")
            .ok()
            .and_then(|it| it.parse().ok());
        tracing_subscriber::fmt()
            .with_max_level(level.unwrap_or(tracing::Level::INFO))
            .with_writer(File::create("tarn.log").expect("a log"))
            .with_ansi(false)
            .with_timer(prefix)
            .init();
        let mut random = Random(seed.rotate_left(17));
        let scheduler = Scheduler {
            processes: BTreeMap::new(),
            latency_ms: random.pick([1, 2, 5]),
            stall_ms: random.pick([0, 50, 400]),
            random,
        };
        Self {
            scheduler: Rc::new(RefCell::new(scheduler)),
            output: Rc::new([STDOUT, STDERR].map(|name| File::open(name).expect("its output"))),
        }
    }

    fn run_until<T>(&self, timeout: Duration, done: impl Fn() -> Option<T>) -> Option<T> {
        let limit_ms = now_ms() + timeout.as_millis() as u64;
        loop {
            let result = done();
            if result.is_some() || now_ms() >= limit_ms {
                return result;
            }
            self.scheduler.borrow_mut().step(limit_ms);
        }
    }

    fn spawn<T: 'static>(&self, name: String, main: impl Future<Output = T> + 'static) -> Child<T> {
        let exit = Rc::new(RefCell::new(None));
        let slot = exit.clone();
        let process = Process::new(
            name.clone(),
            async move { drop(slot.replace(Some(main.await))) },
        );
        self.scheduler
            .borrow_mut()
            .processes
            .insert(name.clone(), process);
        Child {
            simulator: self.clone(),
            name,
            exit,
        }
    }

    /// Standard output and error since the last call.
    fn take_output(&self) -> io::Result<(String, String)> {
        io::stdout().flush()?;
        Ok((
            io::read_to_string(&self.output[0])?,
            io::read_to_string(&self.output[1])?,
        ))
    }
}

/// A process that is killed when this is dropped.
struct Child<T> {
    simulator: Simulator,
    name: String,
    exit: Rc<RefCell<Option<T>>>,
}

impl<T> Child<T> {
    fn wait(&self) -> T {
        let exit = self.simulator.run_until(EXIT_TIMEOUT, || self.exit.take());
        exit.unwrap_or_else(|| panic!("{} does not exit", self.name))
    }
}

impl<T> Drop for Child<T> {
    fn drop(&mut self) {
        let process = self
            .simulator
            .scheduler
            .borrow_mut()
            .processes
            .remove(&self.name);
        process.expect("names are unique").kill();
    }
}

impl Host for Simulator {
    fn now(&self) -> Duration {
        Duration::from_millis(now_ms())
    }

    fn sleep(&self, time: Duration) {
        self.run_until(time, || None::<()>);
    }

    fn address(&self, index: usize) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, 9000 + index as u16).into()
    }

    fn await_readable(&self, stream: &TcpStream, timeout: Duration) -> Result<()> {
        let readable = || system::readable([stream.as_raw_fd()])[0].then_some(());
        self.run_until(timeout, readable).context("no response")
    }

    fn start(&self, dir: &Path) -> Result<Box<dyn tarn_model::Server>> {
        let stop = CancellationToken::new();
        let name = dir.file_name().context("no name")?.display().to_string();
        let child = self.spawn(name, serve(dir.join("server.properties"), stop.clone()));
        Ok(Box::new(Node { child, stop }))
    }

    fn tarn(&self, arguments: &[&str]) -> Result<Output> {
        self.take_output()?;
        let code = match arguments {
            ["mirrors", options @ ..] => {
                let options = options.iter().map(ToString::to_string).collect();
                self.spawn("tool".into(), tarn_cli::run_mirrors(options))
                    .wait()
            }
            _ => tarn_cli::main(["tarn"].iter().chain(arguments).map(Into::into).collect()),
        };
        let (stdout, stderr) = self.take_output()?;
        let code = (0..=u8::MAX).find(|it| ExitCode::from(*it) == code);
        Ok(Output {
            code: code.context("an exit code")?.into(),
            stdout,
            stderr,
        })
    }
}

/// `tarn server`, with `stop` in place of SIGTERM.
async fn serve(file: PathBuf, stop: CancellationToken) -> Result<()> {
    let (config, _) = Config::load(Some(&file), &[])?;
    // A killed node may have leaked the descriptor that holds its lock.
    fs::remove_file(file.with_file_name("disk/data/.lock")).ok();
    let Some(server) = stop
        .run_until_cancelled(Server::start(config))
        .await
        .transpose()?
    else {
        return Ok(());
    };
    if let Some(reason) = stop.run_until_cancelled(server.failed()).await {
        bail!("{reason}");
    }
    ensure!(server.shutdown().await.clean, "the shutdown was not clean");
    Ok(())
}

struct Node {
    child: Child<Result<()>>,
    stop: CancellationToken,
}

impl tarn_model::Server for Node {
    fn check_running(&mut self) -> Result<()> {
        let exit = self.child.exit.take().unwrap_or(Ok(()));
        exit.with_context(|| format!("{} exited", self.child.name))
    }

    fn stop(&mut self) -> Result<()> {
        self.stop.cancel();
        self.child.wait()
    }
}
