//! The faults that only a simulator can inject.

use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::host::{Background, Host};
use crate::operator::{CtrlC, Milestone};

/// The process name of a command, unless it runs beside another one.
pub const TOOL: &str = "tool";
/// The exit code of a command that was killed.
pub const KILLED: u8 = 137;

/// A fault of one direction between two nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Link {
    /// Everything arrives this much later.
    Slow(Duration),
    /// The same for good, and each connection carries only so many bytes in a round trip.
    Distant(Duration, usize),
    /// Nothing arrives until the link is restored.
    Blocked,
    /// The same, only for connections to this listener.
    BlockedPort(u16),
    /// The same, only once such a connection has sent a Fetch request.
    BlockedFetches(u16),
}

/// What a power loss does to writes that were not synced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Unsynced {
    /// All are lost, including changes of directories.
    Lost,
    /// Some sectors of each file are lost.
    Torn,
}

/// What happens to a command once it has sent a request. The broker still serves the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Interruption {
    /// The command is killed.
    Kill,
    /// The connection closes instead of delivering the response.
    LoseResponse,
    /// The connection closes, and the request is held until a command uses its API again.
    Delay(Arrival),
    /// The same, and the command is killed.
    KillAndDelay(Arrival),
    /// The broker is cut off from all other nodes, until they have had time to replace it.
    IsolateBroker,
}

/// When a delayed request reaches its broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Arrival {
    /// After the next request of its API was sent, and before that one arrives.
    BeforeRetry,
    /// Just after that one.
    AfterRetry,
}

/// A host that controls networks, disks and clocks. A node is named after its directory.
pub trait Faults: Host {
    /// Affects what `from` sends to `to`.
    fn set_link(&self, from: &str, to: &str, link: Link);
    /// Restores all links after this time, and returns at once. It replaces an earlier call.
    fn restore_links(&self, after: Duration);
    /// Gives every process its turn promptly from now on, so that times can be compared.
    fn stop_stalls(&self);
    /// Suspends the threads that sync, until the node ends.
    fn stall_disk(&self, node: &str);
    /// Ends a node without closing its connections, and rolls back its `data` directory.
    fn cut_power(&self, node: &str, data: &Path, unsynced: Unsynced) -> anyhow::Result<()>;
    /// Sets how far a node's time of day is ahead. Its timers are not affected.
    fn set_clock(&self, node: &str, offset_ms: i64);
    /// Advances the time of day of all nodes and clients.
    fn skip(&self, time: Duration);
    /// What a node has sent since the last call, on the connections that fetch from it.
    fn take_fetched_bytes(&self, node: &str) -> u64;
    /// The connections that have sent their first Fetch to a node since the last call.
    fn take_fetching_connections(&self, node: &str) -> usize;
    /// Starts `tarn mirror` with these arguments. Other commands can run beside it, and are neither
    /// counted nor interrupted.
    fn start_mirror_command(&self, arguments: &[&str]) -> Box<dyn Background>;
    /// Sends SIGINT to the next such command, which has no effect unless it listens for that. A
    /// call of [`Faults::interrupt`] cancels this.
    fn press(&self, ctrl_c: CtrlC);
    /// Counts and interrupts only the requests of this API from now on.
    fn count_only(&self, api_key: i16);
    /// Counts no request until this one, and all from it on. `None` counts all requests at once.
    fn count_from(&self, milestone: Option<Milestone>);
    /// Interrupts the next command at the request with this index. Returns how many requests
    /// commands have sent since the last call.
    fn interrupt(&self, interruption: Option<(Interruption, usize)>) -> usize;
}
