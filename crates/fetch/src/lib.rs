//! The `fetch` crate: the engine that fetches partitions from the brokers that lead them.
//!
//! A [`FetcherManager`] keeps one [fetcher](FetcherKey) for each broker and index: a task with a
//! connection of its own that asks for its partitions, hands the records on piece by piece while
//! they arrive, and asks again. What to ask for, what to do with a response and what an error means
//! is the [`FetchPolicy`] of its user: a mirror, which copies from another cluster, or a follower,
//! which copies from its leader. The tests bring a small follower of their own.
//!
//! The engine owns fetch sessions ([`FetchSession`], KIP-227), how much one Fetch asks for
//! (`sizing`), the pauses after responses that bring nothing (`held_back`), rates ([`Throttle`]),
//! how readers share them ([`SharedRate`], `pace`), and the order in which partitions catch up
//! ([`CatchUpOrder`]). A [`RangeReader`] reads backlogs from a distant broker over a
//! [`ConnectionPool`].
//!
//! Invariants:
//! * a fetcher never holds more than one piece of records, and its work grows with the partitions
//!   that changed, not with all of them;
//! * what happens to one partition stays with that partition; an error of the connection ends the
//!   fetcher, and its user decides what follows;
//! * every wait ends: a fetcher that waits wakes up when its assignment changes.
//!
//! May use: `wire`, `records`, `types` and `client`. Knows no log, no metadata, no mirror and no
//! replica; opens no connection but through its user.

mod assignment;
mod bounds;
mod catch_up;
mod fetcher;
mod held_back;
mod live;
mod manager;
mod pace;
mod placement;
mod policy;
mod pool;
mod ranges;
mod session;
mod shared_rate;
mod size_limits;
mod sizing;
mod stalls;
mod throttle;
mod topics;

pub use bounds::{LogBounds, NoOffset, bounds_request, read_bounds};
pub use catch_up::{CatchUpOrder, Served};
pub use fetcher::{FetcherEnd, scan_every};
pub use held_back::HeldBackReason;
pub use live::LIVE_LAG_MAX;
pub use manager::{Ended, FetcherManager, Outcome, Pause};
pub use placement::{FetcherKey, Placement};
pub use policy::{
    AfterError, Behind, FetchOptions, FetchPolicy, FetchedPartition, Finished, Moment, NextRequest,
    RequestLimits, Requested,
};
pub use pool::{ConnectionPool, DISTANT_FROM, PoolLimit};
pub use ranges::{Chunk, RangeEnd, RangeKey, RangeOptions, RangeRead, RangeReader};
pub use session::{FetchSession, PartitionRequest, PartitionRequests, Plan};
pub use shared_rate::{RecentRate, SharedRate};
pub use sizing::Answer;
pub use stalls::{Patience, StallCounter};
pub use throttle::Throttle;
pub use topics::{fetch_name, push_partition};
