//! Replaces the functions of the C library through which a run could differ from the next.
//!
//! The linker prefers these definitions to the library's. Clocks show simulated time, random bytes
//! follow from the seed, and a runtime that would block returns to the simulator. TCP sockets
//! become Unix sockets private to this process, which deliver at once and have no kernel timers.
//! Connections go through the simulated network, and syncs to the simulated disks.
//!
//! Safety: every function has the contract of its original, and uses pointers only as that does.
#![allow(unsafe_code)]

use std::cell::{Cell, RefCell};
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, RawFd};
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::task::Waker;

use libc::{c_int, c_void, sockaddr, sockaddr_in, sockaddr_un, socklen_t, syscall};
use tarn_model::Random;
use tarn_types::driven;

use crate::disk::DISKS;
use crate::network::NETWORK;
use crate::process::CURRENT;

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
/// What the clocks show beyond a whole millisecond.
static NANOS: AtomicI64 = AtomicI64::new(1);
static SKIPPED_MS: AtomicI64 = AtomicI64::new(0);
/// How far the time of day of the running process is ahead.
pub(crate) static CLOCK_OFFSET_MS: AtomicI64 = AtomicI64::new(0);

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

/// Sends SIGINT to this process, and so to every simulated process that listens for it.
pub(crate) fn raise_interrupt() {
    unsafe { libc::raise(libc::SIGINT) };
}

pub(crate) fn now_ms() -> u64 {
    NOW_MS.load(Ordering::Relaxed)
}

pub(crate) fn advance_to(ms: u64) {
    NOW_MS.fetch_max(ms, Ordering::Relaxed);
}

/// Builds a runtime whose timer ticks just before each millisecond. A real clock is never exactly
/// on a tick either, where a loop around a timeout of zero would not let time pass.
pub(crate) fn before_tick<T>(build: impl FnOnce() -> T) -> T {
    NANOS.store(0, Ordering::Relaxed);
    let runtime = build();
    NANOS.store(1, Ordering::Relaxed);
    runtime
}

/// The monotonic clock must not jump: the kernel compares the deadlines of waiting threads with the
/// real one.
pub(crate) fn skip_time_of_day(ms: i64) {
    SKIPPED_MS.fetch_add(ms, Ordering::Relaxed);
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

/// A set of sockets, each with a token. It lasts as long as the process.
pub(crate) struct Epoll(RawFd);

impl Default for Epoll {
    fn default() -> Self {
        Self(unsafe { libc::epoll_create1(0) })
    }
}

impl Epoll {
    pub(crate) fn add(&self, socket: &UnixStream, token: usize) {
        self.control(libc::EPOLL_CTL_ADD, socket, token);
    }

    pub(crate) fn remove(&self, socket: &UnixStream) {
        self.control(libc::EPOLL_CTL_DEL, socket, 0);
    }

    fn control(&self, operation: c_int, socket: &UnixStream, token: usize) {
        let mut event = libc::epoll_event {
            events: libc::EPOLLIN as u32,
            u64: token as u64,
        };
        let result = unsafe { libc::epoll_ctl(self.0, operation, socket.as_raw_fd(), &mut event) };
        assert_eq!(result, 0);
    }

    /// The tokens of readable sockets.
    pub(crate) fn readable(&self) -> impl Iterator<Item = usize> + use<> {
        const MAX: c_int = 512;
        let mut events = Vec::with_capacity(MAX as usize);
        unsafe {
            let count = libc::epoll_pwait(self.0, events.as_mut_ptr(), MAX, 0, std::ptr::null());
            events.set_len(count.try_into().expect("a valid descriptor"));
        }
        events.into_iter().map(|event| event.u64 as usize)
    }
}

/// Connects a non-blocking socket to a listener, without the relay.
pub(crate) fn connect_directly(port: u16) -> io::Result<UnixStream> {
    let fd = unsafe { socket(libc::AF_UNIX, libc::SOCK_STREAM | libc::SOCK_NONBLOCK, 0) };
    assert!(fd >= 0, "{}", io::Error::last_os_error());
    let stream = unsafe { UnixStream::from_raw_fd(fd) };
    match unsafe { with_name(libc::SYS_connect, fd, port) } {
        0 => Ok(stream),
        _ => Err(io::Error::last_os_error()),
    }
}

#[unsafe(no_mangle)]
extern "C" fn fsync(fd: c_int) -> c_int {
    if let Some(disks) = &mut *DISKS.lock() {
        let path = format!("/proc/self/fd/{fd}");
        disks.sync(path.as_ref()).expect("a readable file");
    }
    0
}

#[unsafe(no_mangle)]
extern "C" fn fdatasync(fd: c_int) -> c_int {
    fsync(fd)
}

#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, time: *mut libc::timespec) -> c_int {
    if !driven::is_enabled() {
        return unsafe { syscall(libc::SYS_clock_gettime, clock, time) as c_int };
    }
    let mut ms = now_ms() as i64;
    if clock == libc::CLOCK_REALTIME {
        ms += EPOCH * 1000 + SKIPPED_MS.load(Ordering::Relaxed);
        ms += CLOCK_OFFSET_MS.load(Ordering::Relaxed);
    }
    unsafe {
        time.write(libc::timespec {
            tv_sec: ms / 1000,
            tv_nsec: ms % 1000 * 1_000_000 + NANOS.load(Ordering::Relaxed),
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

unsafe fn port_of(address: *const sockaddr) -> u16 {
    u16::from_be(unsafe { (*address.cast::<sockaddr_in>()).sin_port })
}

/// Calls `bind` or `connect` with the abstract socket name that stands for a TCP port.
unsafe fn with_name(call: libc::c_long, fd: c_int, port: u16) -> c_int {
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
    let port = unsafe { port_of(address) };
    if let Some(network) = &mut *NETWORK.lock() {
        network.listeners.insert(port, CURRENT.lock().clone());
    }
    unsafe { with_name(libc::SYS_bind, fd, port) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn connect(fd: c_int, address: *const sockaddr, _len: socklen_t) -> c_int {
    let port = unsafe { port_of(address) };
    let process = CURRENT.lock().clone();
    let relayed = match &mut *NETWORK.lock() {
        Some(network) if !process.is_empty() => network.connect(process, port),
        _ => return unsafe { with_name(libc::SYS_connect, fd, port) },
    };
    match relayed {
        Ok(socket) => unsafe { libc::dup2(socket.as_raw_fd(), fd).min(0) },
        Err(error) => {
            unsafe { *libc::__errno_location() = error.raw_os_error().unwrap_or(libc::EIO) };
            -1
        }
    }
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
        sin_port: port.map_or(0, u16::to_be),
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
