//! The scheduler of simulated processes, and the servers and tools that run on it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::future::poll_fn;
use std::io::{self, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::process::ExitCode;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use parking_lot::{MappedMutexGuard, MutexGuard};
use tarn_model::incident::{Faults, Interruption, KILLED, Link, TOOL, Unsynced};
use tarn_model::operator::{CtrlC, Milestone};
use tarn_model::{Background, Host, Output, Random};
use tarn_server::{Config, Server};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;
use tracing_subscriber::fmt::format::Writer;

use crate::disk::DISKS;
use crate::network::{NETWORK, Network, Requests};
use crate::process::{CURRENT, Process};
use crate::system::{self, now_ms};

/// The files that receive the output of this process, and so of the tools.
pub(crate) const STDOUT: &str = "stdout";
pub(crate) const STDERR: &str = "stderr";
const EXIT_TIMEOUT: Duration = Duration::from_secs(300);
/// The process name of a command that runs beside another one.
const SECOND_TOOL: &str = "second-tool";

/// What commands have printed.
#[derive(Default)]
struct Printed {
    stdout: String,
    stderr: String,
}

impl Printed {
    fn with_code(self, code: ExitCode) -> Output {
        let code = (0..=u8::MAX).find(|it| ExitCode::from(*it) == code);
        Output {
            code: code.expect("an exit code").into(),
            stdout: self.stdout,
            stderr: self.stderr,
        }
    }
}

fn is_tool_killed() -> bool {
    let network = NETWORK.lock();
    network.as_ref().is_some_and(|it| it.tool.is_killed)
}

struct Scheduler {
    processes: BTreeMap<String, Process>,
    /// The clock offset of each machine, which outlasts its process.
    clocks_ms: BTreeMap<String, i64>,
    random: Random,
    /// A process with work waits up to this long for its turn, which reorders messages.
    latency_ms: usize,
    /// Now and then it stalls for up to this long.
    stall_ms: usize,
}

impl Scheduler {
    /// Gives a turn to each process that is due, or else advances time, at most to `limit_ms`.
    fn step(&mut self, limit_ms: u64) {
        let delivery_ms = NETWORK.lock().as_mut().map_or(u64::MAX, Network::step);
        // A process that already waits for its turn need not be polled.
        let epoll = |process: &Process| process.turn_ms.map_or(process.epoll, |_| -1);
        let has_input = system::readable(self.processes.values().map(epoll));
        let now = now_ms();
        let mut next = limit_ms.min(delivery_ms);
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
    /// What was read from those files, and is not of the command in the background.
    printed: Rc<RefCell<Printed>>,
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
            clocks_ms: BTreeMap::new(),
            latency_ms: random.pick([1, 2, 5]),
            stall_ms: random.pick([0, 50, 400]),
            random,
        };
        Self {
            scheduler: Rc::new(RefCell::new(scheduler)),
            output: Rc::new([STDOUT, STDERR].map(|name| File::open(name).expect("its output"))),
            printed: Rc::default(),
        }
    }

    fn run_until<T>(&self, timeout: Duration, done: impl Fn() -> Option<T>) -> Option<T> {
        let limit_ms = now_ms() + timeout.as_millis() as u64;
        loop {
            if is_tool_killed() {
                self.kill(TOOL);
            }
            let result = done();
            if result.is_some() || now_ms() >= limit_ms {
                return result;
            }
            self.scheduler.borrow_mut().step(limit_ms);
        }
    }

    pub(crate) fn spawn<T: 'static>(
        &self,
        name: String,
        main: impl Future<Output = T> + 'static,
    ) -> Child<T> {
        let exit = Rc::new(RefCell::new(None));
        let slot = exit.clone();
        let mut process =
            Process::new(
                name.clone(),
                async move { drop(slot.replace(Some(main.await))) },
            );
        let mut scheduler = self.scheduler.borrow_mut();
        process.clock_offset_ms = scheduler.clocks_ms.get(&name).copied().unwrap_or(0);
        scheduler.processes.insert(name.clone(), process);
        Child {
            simulator: self.clone(),
            name,
            exit,
        }
    }

    /// Does nothing if the process has been removed, as by a power loss.
    fn kill(&self, name: &str) {
        let process = self.scheduler.borrow_mut().processes.remove(name);
        if let Some(process) = process {
            process.kill();
        }
    }

    /// Runs a command until it exits, or the network has it killed.
    fn run_tool(&self, main: impl Future<Output = ExitCode> + 'static) -> Result<ExitCode> {
        let is_second = self.scheduler.borrow().processes.contains_key(TOOL);
        let name = if is_second { SECOND_TOOL } else { TOOL };
        let child = self.spawn(name.into(), main);
        self.run_until(EXIT_TIMEOUT, || child.exit_code())
            .context("the command does not exit")
    }

    /// Appends what was printed since the last call.
    fn read_output(&self, printed: &RefCell<Printed>) {
        io::stdout().flush().expect("a writable output");
        let read = |file| io::read_to_string(file).expect("a readable output");
        let mut printed = printed.borrow_mut();
        printed.stdout += &read(&self.output[0]);
        printed.stderr += &read(&self.output[1]);
    }

    fn take_output(&self) -> Printed {
        self.read_output(&self.printed);
        self.printed.take()
    }
}

/// A process that is killed when this is dropped.
pub(crate) struct Child<T> {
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

impl Child<ExitCode> {
    fn exit_code(&self) -> Option<ExitCode> {
        match self.name == TOOL && is_tool_killed() {
            true => Some(ExitCode::from(KILLED)),
            false => self.exit.take(),
        }
    }
}

impl<T> Drop for Child<T> {
    fn drop(&mut self) {
        self.simulator.kill(&self.name);
    }
}

struct BackgroundTool {
    child: Child<ExitCode>,
    printed: Rc<RefCell<Printed>>,
}

impl Background for BackgroundTool {
    fn wait(&mut self, time: Duration) -> Option<Output> {
        let child = &self.child;
        let code = child.simulator.run_until(time, || child.exit_code())?;
        Some(self.printed.take().with_code(code))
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
        if let Some(network) = &mut *NETWORK.lock() {
            network.power_on(&name);
        }
        let child = self.spawn(name, serve(dir.join("server.properties"), stop.clone()));
        Ok(Box::new(Node { child, stop }))
    }

    fn tarn(&self, arguments: &[&str]) -> Result<Output> {
        self.take_output();
        let code = match arguments {
            ["mirrors", options @ ..] => {
                let options = options.iter().map(ToString::to_string).collect();
                self.run_tool(tarn_cli::run_mirrors(options))?
            }
            ["mirror", words @ ..] => {
                let words = words.iter().map(ToString::to_string).collect();
                self.run_tool(tarn_cli::run_mirror(words))?
            }
            ["cluster", words @ ..] => {
                let words = words.iter().map(ToString::to_string).collect();
                self.run_tool(tarn_cli::run_cluster(words))?
            }
            _ => tarn_cli::main(["tarn"].iter().chain(arguments).map(Into::into).collect()),
        };
        Ok(self.take_output().with_code(code))
    }
}

fn network() -> MappedMutexGuard<'static, Network> {
    MutexGuard::map(NETWORK.lock(), |network| {
        network.as_mut().expect("an incident")
    })
}

impl Faults for Simulator {
    fn set_link(&self, from: &str, to: &str, link: Link) {
        network().set_link(from, to, link);
    }

    fn restore_links(&self, after: Duration) {
        let mut network = network();
        network.restore_ms = Some(now_ms() + after.as_millis() as u64);
        network.step();
    }

    fn stop_stalls(&self) {
        let mut scheduler = self.scheduler.borrow_mut();
        scheduler.latency_ms = 1;
        scheduler.stall_ms = 0;
    }

    fn stall_disk(&self, node: &str) {
        let mut scheduler = self.scheduler.borrow_mut();
        let process = scheduler.processes.get_mut(node).expect("a running node");
        process.is_disk_stalled = true;
    }

    fn cut_power(&self, node: &str, data: &Path, unsynced: Unsynced) -> Result<()> {
        let mut scheduler = self.scheduler.borrow_mut();
        let process = scheduler.processes.remove(node).context("not running")?;
        // Nothing that the destructors of the process write or sync may count.
        let mut disks = DISKS.lock().take().context("syncs are not recorded")?;
        let image = match unsynced {
            Unsynced::Lost => disks.synced(data)?,
            Unsynced::Torn => disks.torn(data, &mut scheduler.random)?,
        };
        network().power_off(node);
        process.kill();
        fs::remove_dir_all(data)?;
        disks.restore(data, &image)?;
        *DISKS.lock() = Some(disks);
        Ok(())
    }

    fn set_clock(&self, node: &str, offset_ms: i64) {
        let mut scheduler = self.scheduler.borrow_mut();
        scheduler.clocks_ms.insert(node.into(), offset_ms);
        if let Some(process) = scheduler.processes.get_mut(node) {
            process.clock_offset_ms = offset_ms;
        }
    }

    fn take_fetched_bytes(&self, node: &str) -> u64 {
        network().fetched_bytes.remove(node).unwrap_or(0)
    }

    fn take_fetching_connections(&self, node: &str) -> usize {
        network().fetching_connections.remove(node).unwrap_or(0)
    }

    fn skip(&self, time: Duration) {
        system::skip_time_of_day(time.as_millis() as i64);
    }

    fn start_mirror_command(&self, arguments: &[&str]) -> Box<dyn Background> {
        let words = arguments.iter().map(ToString::to_string).collect();
        let printed = Rc::new(RefCell::new(Printed::default()));
        let own = printed.clone();
        let simulator = self.clone();
        let child = self.spawn(TOOL.into(), async move {
            // Without a handler, an early SIGINT would end the whole simulation.
            let _handler = signal(SignalKind::interrupt()).expect("a signal handler");
            let mut main = pin!(tarn_cli::run_mirror(words));
            let poll_apart = poll_fn(|context| {
                simulator.read_output(&simulator.printed);
                let poll = main.as_mut().poll(context);
                simulator.read_output(&own);
                poll
            });
            poll_apart.await
        });
        Box::new(BackgroundTool { child, printed })
    }

    fn press(&self, ctrl_c: CtrlC) {
        network().tool.ctrl_c = Some(ctrl_c);
    }

    fn count_only(&self, api_key: i16) {
        network().counted_api = Some(api_key);
    }

    fn count_from(&self, milestone: Option<Milestone>) {
        let mut network = network();
        network.counted_api = None;
        network.awaited = milestone;
    }

    fn interrupt(&self, interruption: Option<(Interruption, usize)>) -> usize {
        let next = Requests {
            interruption,
            ..Requests::default()
        };
        std::mem::replace(&mut network().tool, next).count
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
