//! Replaces the functions of the C library through which a run could differ from the next.
//!
//! The linker prefers these definitions to the library's. Clocks show simulated time, random bytes
//! follow from the seed, and a runtime that would block returns to the simulator. TCP sockets
//! become Unix sockets private to this process, which deliver at once and have no kernel timers.
//!
//! Safety: every function has the contract of its original, and uses pointers only as that does.
#![allow(unsafe_code)]

use std::cell::{Cell, RefCell};
use std::os::fd::RawFd;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Waker;

use libc::{c_int, c_void, sockaddr, sockaddr_in, sockaddr_un, socklen_t, syscall};
use tarn_model::Random;
use tarn_types::driven;

/// The time of day at which every run begins, in seconds. No file looks old from there.
const EPOCH: i64 = 1_699_920_000;
/// Real seconds after which a run is taken to hang.
const TIMEOUT: u32 = 600;
/// CPU seconds after which it is taken to be in a busy loop.
const CPU_LIMIT: libc::rlimit = libc::rlimit {
    rlim_cur: 60,
    rlim_max: 60,
};

static NOW_MS: AtomicU64 = AtomicU64::new(0);

thread_local! {
    static RANDOM: RefCell<Random> = const { RefCell::new(Random(0)) };
    /// Woken when the running runtime has nothing to do.
    pub(crate) static ON_IDLE: Cell<Option<Waker>> = const { Cell::new(None) };
    /// The epoll descriptor on which it would have blocked, and for how many milliseconds.
    pub(crate) static IDLE: Cell<Option<(RawFd, Option<u64>)>> = const { Cell::new(None) };
}

pub(crate) fn begin(seed: u64) {
    driven::enable();
    seed_thread(seed);
    unsafe { libc::alarm(TIMEOUT) };
    unsafe { libc::setrlimit(libc::RLIMIT_CPU, &CPU_LIMIT) };
}

pub(crate) fn seed_thread(seed: u64) {
    RANDOM.set(Random(seed));
}

pub(crate) fn now_ms() -> u64 {
    NOW_MS.load(Ordering::Relaxed)
}

pub(crate) fn advance_to(ms: u64) {
    NOW_MS.fetch_max(ms, Ordering::Relaxed);
}

/// Whether each descriptor is readable. A negative one never is.
pub(crate) fn readable(descriptors: impl IntoIterator<Item = RawFd>) -> Vec<bool> {
    let entry = |fd| libc::pollfd {
        fd,
        events: libc::POLLIN,
        revents: 0,
    };
    let mut entries = Vec::from_iter(descriptors.into_iter().map(entry));
    assert!(unsafe { libc::poll(entries.as_mut_ptr(), entries.len() as _, 0) } >= 0);
    entries.iter().map(|entry| entry.revents != 0).collect()
}

#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, time: *mut libc::timespec) -> c_int {
    if !driven::is_enabled() {
        return unsafe { syscall(libc::SYS_clock_gettime, clock, time) as c_int };
    }
    let (ms, base) = (
        now_ms() as i64,
        if clock == libc::CLOCK_REALTIME {
            EPOCH
        } else {
            0
        },
    );
    unsafe {
        time.write(libc::timespec {
            tv_sec: base + ms / 1000,
            tv_nsec: ms % 1000 * 1_000_000,
        })
    };
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut u8, len: usize, flags: u32) -> isize {
    if !driven::is_enabled() {
        return unsafe { syscall(libc::SYS_getrandom, buffer, len, flags) as isize };
    }
    for at in 0..len {
        unsafe {
            buffer
                .add(at)
                .write(RANDOM.with_borrow_mut(|it| it.below(256) as u8))
        };
    }
    len as isize
}

#[unsafe(no_mangle)]
unsafe extern "C" fn epoll_wait(
    fd: c_int,
    events: *mut libc::epoll_event,
    max: c_int,
    timeout: c_int,
) -> c_int {
    let poll = || unsafe { libc::epoll_pwait(fd, events, max, 0, std::ptr::null()) };
    let ready = poll();
    if ready != 0 || timeout == 0 {
        return ready;
    }
    IDLE.set(Some((fd, timeout.try_into().ok())));
    ON_IDLE
        .take()
        .expect("only the simulator runs runtimes")
        .wake();
    // Consumes the event by which the runtime may have woken itself.
    poll()
}

#[unsafe(no_mangle)]
unsafe extern "C" fn socket(_domain: c_int, kind: c_int, _protocol: c_int) -> c_int {
    unsafe { syscall(libc::SYS_socket, libc::AF_UNIX, kind, 0) as c_int }
}

/// Calls `bind` or `connect` with the abstract socket name that stands for a TCP port.
unsafe fn with_name(call: libc::c_long, fd: c_int, address: *const sockaddr) -> c_int {
    let port = unsafe { (*address.cast::<sockaddr_in>()).sin_port };
    let mut unix = sockaddr_un {
        sun_family: libc::AF_UNIX as _,
        sun_path: [0; 108],
    };
    let name = format!("\0tarn-simulation-{}-{port}", std::process::id());
    unix.sun_path
        .iter_mut()
        .zip(name.bytes())
        .for_each(|(to, byte)| *to = byte as _);
    unsafe { syscall(call, fd, &raw const unix, size_of::<sockaddr_un>()) as c_int }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn bind(fd: c_int, address: *const sockaddr, _len: socklen_t) -> c_int {
    unsafe { with_name(libc::SYS_bind, fd, address) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn connect(fd: c_int, address: *const sockaddr, _len: socklen_t) -> c_int {
    unsafe { with_name(libc::SYS_connect, fd, address) }
}

/// Reports the port that a socket is bound to, or port 0.
#[unsafe(no_mangle)]
unsafe extern "C" fn getsockname(fd: c_int, address: *mut sockaddr, len: *mut socklen_t) -> c_int {
    let (mut name, mut size) = (
        [0_u8; size_of::<sockaddr_un>()],
        size_of::<sockaddr_un>() as socklen_t,
    );
    unsafe { syscall(libc::SYS_getsockname, fd, &raw mut name, &raw mut size) };
    let name = String::from_utf8_lossy(&name);
    let port = name
        .trim_end_matches('\0')
        .rsplit('-')
        .next()
        .and_then(|it| it.parse().ok());
    let loopback = sockaddr_in {
        sin_family: libc::AF_INET as _,
        sin_port: port.unwrap_or(0),
        sin_addr: libc::in_addr {
            s_addr: libc::INADDR_LOOPBACK.to_be(),
        },
        sin_zero: [0; 8],
    };
    unsafe {
        address.cast::<sockaddr_in>().write(loopback);
        len.write(size_of::<sockaddr_in>() as socklen_t);
    }
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn accept4(
    fd: c_int,
    peer: *mut sockaddr,
    len: *mut socklen_t,
    flags: c_int,
) -> c_int {
    let accepted = unsafe { syscall(libc::SYS_accept4, fd, 0_usize, 0_usize, flags) as c_int };
    if accepted >= 0 {
        unsafe { getsockname(accepted, peer, len) };
    }
    accepted
}

/// The options only tune TCP.
#[unsafe(no_mangle)]
extern "C" fn setsockopt(_: c_int, _: c_int, _: c_int, _: *const c_void, _: socklen_t) -> c_int {
    0
}
