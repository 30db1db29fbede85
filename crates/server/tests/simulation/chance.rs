//! What would make two runs of a seed differ: random bytes, and who is quicker.
//!
//! Hash maps take their order from the random bytes of the process, and the product its jitter and
//! its ids. Work on blocking threads and tasks never run at the same time here.
#![allow(unsafe_code)]

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tokio::runtime::Builder;

use crate::random::Random;

thread_local! {
    static BYTES: RefCell<Random> = RefCell::new(Random::new(0));
}

/// Begins anew for the calling thread, which must not have asked for any yet.
pub(crate) fn begin(seed: u64) {
    BYTES.with_borrow_mut(|bytes| *bytes = Random::new(!seed));
}

/// Stands in for the function of the C library in this test only.
///
/// # Safety
/// `buffer` has room for `len` bytes, as the original asks for it.
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut u8, len: usize, _flags: u32) -> isize {
    // SAFETY: see above.
    let buffer = unsafe { std::slice::from_raw_parts_mut(buffer, len) };
    let fill = |bytes: &RefCell<Random>| {
        let mut bytes = bytes.borrow_mut();
        buffer.fill_with(|| bytes.next() as u8);
    };
    // A thread that ends asks for none any more.
    let _ = BYTES.try_with(fill);
    len as isize
}

/// Whose turn it is: that of the tasks, or of the blocking thread.
#[derive(Default)]
struct Turn {
    now: Mutex<Now>,
    changed: Condvar,
}

#[derive(Default)]
struct Now {
    /// No task has anything to do.
    is_idle: bool,
    /// There is a blocking thread.
    is_blocking: bool,
}

impl Turn {
    fn change(&self, change: impl FnOnce(&mut Now)) {
        change(&mut self.now.lock());
        self.changed.notify_all();
    }

    fn wait_while(&self, holds: impl FnMut(&mut Now) -> bool) {
        self.changed.wait_while(&mut self.now.lock(), holds);
    }
}

/// Lets blocking work end that nobody waits for any more.
struct LastTurn(Arc<Turn>);

impl Drop for LastTurn {
    fn drop(&mut self) {
        self.0.change(|now| now.is_idle = true);
    }
}

/// Runs it in one thread, with paused time. Blocking work begins when no task has anything to do,
/// one after the other, and the tasks go on when all of it is done.
pub(crate) fn run<T>(work: impl Future<Output = T>) -> T {
    let turn = Arc::new(Turn::default());
    let with = |act: fn(&Turn)| {
        let turn = turn.clone();
        move || act(&turn)
    };
    let runtime = Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .max_blocking_threads(1)
        // The thread ends as soon as there is nothing left to do.
        .thread_keep_alive(Duration::ZERO)
        // This callback runs on the spawning thread, so the tasks cannot miss a thread that is slow
        // to start.
        .thread_name_fn({
            let note = with(|turn| turn.change(|now| now.is_blocking = true));
            move || {
                note();
                "blocking".into()
            }
        })
        .on_thread_start(with(|turn| turn.wait_while(|now| !now.is_idle)))
        .on_thread_stop(with(|turn| turn.change(|now| now.is_blocking = false)))
        .on_thread_park(with(|turn| turn.change(|now| now.is_idle = true)))
        .on_thread_unpark(with(|turn| {
            turn.wait_while(|now| now.is_blocking);
            turn.change(|now| now.is_idle = false);
        }))
        .build();
    let runtime = runtime.expect("a runtime");
    let _last = LastTurn(turn);
    runtime.block_on(work)
}

#[test]
fn hash_maps_and_ids_follow_from_the_seed() {
    use std::hash::{BuildHasher, RandomState};
    let drawn = |seed: u64| {
        let thread = std::thread::spawn(move || {
            begin(seed);
            let hash = RandomState::new().hash_one(0_u8);
            (hash, tarn_wire::Uuid::random())
        });
        thread.join().expect("ends")
    };
    assert_eq!(drawn(1), drawn(1));
    assert_ne!(drawn(1).0, drawn(2).0);
    assert_ne!(drawn(1).1, drawn(2).1);
}
