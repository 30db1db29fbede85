//! Systems that are started and warmed up once and then serve all rounds. One side idles while the
//! other is measured.

use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};

use crate::disk;
use crate::process::Meter;
use crate::scenario::{Ctx, Sample, Side};

/// Below this share of a core, a side has finished what its last round left behind.
const IDLE_SHARE: f64 = 0.1;
const IDLE_WATCH: Duration = Duration::from_millis(250);
const IDLE_WATCHES_MAX: u32 = 20;

/// The system of each side, with its processes.
pub(super) struct Running<T>(Vec<(Side, Vec<u32>, T)>);

impl<T> Running<T> {
    pub(super) fn new() -> Self {
        Self(Vec::new())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds the system of a side, or replaces it.
    pub(super) fn insert(&mut self, side: Side, pids: Vec<u32>, system: T) {
        self.0.retain(|(known, ..)| *known != side);
        self.0.push((side, pids, system));
    }

    /// Runs a round on the system of `side` once the other side is idle and its writes are on disk.
    /// What the other side still uses is stored with the round.
    pub(super) fn round(
        &mut self,
        ctx: &Ctx,
        side: Side,
        round: impl FnOnce(&mut T) -> Result<Vec<Sample>>,
    ) -> Result<Vec<Sample>> {
        let others = self.0.iter().filter(|(known, ..)| *known != side);
        let idle: Vec<u32> = others.flat_map(|(_, pids, _)| pids).copied().collect();
        disk::sync()?;
        for _ in 0..IDLE_WATCHES_MAX {
            let meter = Meter::start(&idle);
            thread::sleep(IDLE_WATCH);
            if share(&meter) < IDLE_SHARE {
                break;
            }
        }
        let found = self.0.iter_mut().find(|(known, ..)| *known == side);
        let (_, _, system) = found.context("the side was not started")?;
        let meter = Meter::start(&idle);
        let samples = round(system)?;
        if !idle.is_empty() {
            let percent = 100.0 * share(&meter);
            ctx.remark(format!("the idle side used {percent:.1}% of a core"));
        }
        Ok(samples)
    }
}

fn share(meter: &Meter) -> f64 {
    let (cpu_s, wall_s) = meter.read();
    cpu_s / wall_s
}
