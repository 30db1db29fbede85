//! Lets a simulator run the work of dedicated threads on its own thread, in an order it chooses.
//!
//! Only tests call [`enable`]. Components check [`is_enabled`] where they would start a thread.

use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::Instant;

/// The result of calling a [`Worker`] once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// It made progress and may have more to do.
    Worked,
    /// A thread would now block, at most until this time.
    Idle(Option<Instant>),
    /// A thread would now exit.
    Ended,
}

/// One iteration of a thread's loop. It never blocks.
pub type Worker = Box<dyn FnMut() -> Progress + Send>;

static SPAWNED: OnceLock<Mutex<Vec<Worker>>> = OnceLock::new();

/// Switches the whole process to simulation.
pub fn enable() {
    SPAWNED.get_or_init(Mutex::default);
}

/// Whether a simulator drives this process.
pub fn is_enabled() -> bool {
    SPAWNED.get().is_some()
}

fn with_spawned<T>(work: impl FnOnce(&mut Vec<Worker>) -> T) -> Option<T> {
    Some(work(
        &mut SPAWNED
            .get()?
            .lock()
            .unwrap_or_else(PoisonError::into_inner),
    ))
}

/// Hands a worker to the simulator.
pub fn spawn(worker: impl FnMut() -> Progress + Send + 'static) {
    with_spawned(|all| all.push(Box::new(worker)));
}

/// The workers that were spawned since the last call.
pub fn take_spawned() -> Vec<Worker> {
    with_spawned(std::mem::take).unwrap_or_default()
}
