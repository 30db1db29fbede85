//! Owns a network of hosts for a test: each has a network namespace and an address of its own, and
//! the test process reaches them all. What goes from one host to another can be lost, in one
//! direction too, and a host can be unplugged.
//!
//! Packets vanish as they do in a network: nobody is told, and connections stay open.

use std::collections::BTreeSet;
use std::fs::File;
use std::net::Ipv4Addr;
use std::os::fd::AsFd;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;

use anyhow::{Context, Result, ensure};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

/// Start of the names of everything here; the process id and the number of the network follow.
const PREFIX: &str = "tn";
/// No host has this address: what is sent to it is lost.
const NOBODY: &str = "02:00:00:00:00:01";

static MADE: AtomicU16 = AtomicU16::new(0);

/// Hosts on one switch; their numbers count from 1.
#[derive(Debug)]
pub struct Network {
    name: String,
    /// The first three bytes of all addresses.
    subnet: [u8; 3],
    hosts: u8,
    /// The `ip` commands that end the current losses.
    repairs: Mutex<BTreeSet<String>>,
}

impl Network {
    /// Makes a network of so many hosts.
    ///
    /// # Errors
    /// This machine or user may not make network namespaces.
    pub fn make(hosts: u8) -> Result<Self> {
        remove_left_behind()?;
        let (process, number) = (std::process::id(), MADE.fetch_add(1, Ordering::Relaxed));
        let [.., high, low] = process.wrapping_add(u32::from(number) << 8).to_be_bytes();
        // From here on dropping it cleans up.
        let network = Self {
            name: format!("{PREFIX}{process}x{number}"),
            subnet: [10, 128 | high, low],
            hosts,
            repairs: Mutex::default(),
        };
        let switch = &network.name;
        ip(&format!("link add {switch} type bridge"))?;
        ip(&format!(
            "address add {}/24 dev {switch}",
            network.address(0)
        ))?;
        ip(&format!("link set {switch} up"))?;
        for host in 1..=hosts {
            let (space, cable) = (network.namespace(host.into()), format!("{switch}-{host}"));
            ip(&format!("netns add {space}"))?;
            ip(&format!(
                "link add {cable} type veth peer name eth0 netns {space}"
            ))?;
            ip(&format!("link set {cable} master {switch} up"))?;
            ip(&format!("-n {space} link set lo up"))?;
            let address = network.address(host.into());
            ip(&format!("-n {space} address add {address}/24 dev eth0"))?;
            ip(&format!("-n {space} link set eth0 up"))?;
        }
        Ok(network)
    }

    /// The address of a host; 0 is the test process.
    #[must_use]
    pub fn address(&self, host: i32) -> Ipv4Addr {
        let [a, b, c] = self.subnet;
        let last = if host == 0 { 254 } else { host };
        Ipv4Addr::new(a, b, c, u8::try_from(last).expect("the number of a host"))
    }

    /// The addresses of all hosts.
    #[must_use]
    pub fn addresses(&self) -> Vec<Ipv4Addr> {
        (1..=self.hosts)
            .map(|host| self.address(host.into()))
            .collect()
    }

    /// The name of a host's network namespace.
    #[must_use]
    pub fn namespace(&self, host: i32) -> String {
        format!("{}-{host}", self.name)
    }

    /// The words before a command that runs it on a host. `ip netns exec` would keep a copy of
    /// every mounted file system, and with it a disk that another test takes away.
    #[must_use]
    pub fn launcher(&self, host: i32) -> [String; 2] {
        let space = format!("--net=/run/netns/{}", self.namespace(host));
        ["nsenter".into(), space]
    }

    /// Runs `work` on a host: the threads that it starts and the connections that it makes stay
    /// there.
    ///
    /// # Panics
    /// When `work` does.
    pub fn inside<T: Send>(&self, host: i32, work: impl FnOnce() -> T + Send) -> T {
        let space = Path::new("/run/netns").join(self.namespace(host));
        let space = File::open(space).expect("a network namespace");
        let moved = || {
            move_into_link_name_space(space.as_fd(), Some(LinkNameSpaceType::Network))
                .expect("a thread in a network namespace");
            work()
        };
        thread::scope(|scope| scope.spawn(moved).join()).expect("work on a host")
    }

    /// Loses everything that `from` sends to `to` from now on. 0 is the test process.
    ///
    /// # Panics
    /// When that cannot be done.
    pub fn lose(&self, from: i32, to: i32) {
        let change = format!("replace {} lladdr {NOBODY} nud permanent", self.address(to));
        apply(&self.neighbour(from, &change));
        self.repairs().insert(self.delivery(from, to));
    }

    /// Loses everything between two hosts, in both directions.
    pub fn cut(&self, one: i32, other: i32) {
        self.lose(one, other);
        self.lose(other, one);
    }

    /// Loses what the host `from`, which is not 0, sends to one TCP port of `to`.
    pub fn lose_port(&self, from: i32, to: i32, port: u16) {
        let space = self.namespace(from);
        let rule = format!("to {} ipproto tcp dport {port} blackhole", self.address(to));
        let repair = format!("-n {space} rule delete {rule}");
        if self.repairs().insert(repair) {
            apply(&format!("-n {space} rule add {rule}"));
        }
    }

    /// Ends every loss of packets.
    pub fn heal(&self) {
        for repair in std::mem::take(&mut *self.repairs()) {
            apply(&repair);
        }
    }

    fn repairs(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.repairs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Ends what [`Network::lose`] began.
    ///
    /// # Panics
    /// When it had not begun.
    pub fn deliver(&self, from: i32, to: i32) {
        let repair = self.delivery(from, to);
        apply(&repair);
        self.repairs().remove(&repair);
    }

    fn delivery(&self, from: i32, to: i32) -> String {
        self.neighbour(from, &format!("delete {}", self.address(to)))
    }

    fn neighbour(&self, host: i32, change: &str) -> String {
        if host == 0 {
            format!("neighbour {change} dev {}", self.name)
        } else {
            format!("-n {} neighbour {change} dev eth0", self.namespace(host))
        }
    }

    /// Pulls the cable of a host, or plugs it in again.
    ///
    /// # Panics
    /// When that cannot be done.
    pub fn plug(&self, host: i32, plugged: bool) {
        let state = if plugged { "up" } else { "down" };
        let cable = format!("{}-{host}", self.name);
        apply(&format!("link set {cable} {state}"));
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for host in 1..=self.hosts {
            // The cables go with the namespaces.
            ip(&format!("netns delete {}", self.namespace(host.into()))).ok();
        }
        ip(&format!("link delete {}", self.name)).ok();
    }
}

/// Removes the networks of test processes that were killed.
fn remove_left_behind() -> Result<()> {
    let is_dead = |name: &str| {
        let process = name
            .strip_prefix(PREFIX)
            .and_then(|rest| rest.split('x').next());
        let process = process.and_then(|process| process.parse::<u32>().ok());
        process.is_some_and(|process| !Path::new("/proc").join(process.to_string()).exists())
    };
    let names = |text: String, at: usize| -> Vec<String> {
        let lines = text
            .lines()
            .filter_map(|line| line.split_whitespace().nth(at));
        let names = lines.map(|name| name.trim_end_matches(':').to_owned());
        names.filter(|name| is_dead(name)).collect()
    };
    // Another test process may remove the same ones.
    for name in names(ip("netns list")?, 0) {
        ip(&format!("netns delete {name}")).ok();
    }
    for name in names(ip("-o link show type bridge")?, 1) {
        ip(&format!("link delete {name}")).ok();
    }
    Ok(())
}

fn apply(arguments: &str) {
    ip(arguments).unwrap_or_else(|e| panic!("{e:#}"));
}

fn ip(arguments: &str) -> Result<String> {
    let output = Command::new("ip").args(arguments.split(' ')).output();
    let output = output.context("the program `ip` (package iproute2) cannot be started")?;
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success(),
        "`ip {arguments}` failed: {}",
        said.trim()
    );
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
