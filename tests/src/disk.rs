//! Owns file systems that a test may ill-treat: ext4 in a file, on a loop device. They stop
//! answering, or lose power and with it what was not synced.
//!
//! What a process on such a disk must do is said by the cases.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use rustix::fs::Advice;

use crate::wait;

/// Asks ext4 to stop at once (`EXT4_IOC_SHUTDOWN`), in Perl: a system call that no safe Rust makes.
/// The journal in memory is written first when the first argument is 1, and lost when it is 2. The
/// second one is the mount point.
const SHUTDOWN: &str = r#"
sysopen(my $at, $ARGV[1], 0) or die "open: $!";
ioctl($at, 0x8004587d, pack("L", $ARGV[0])) or die "ioctl: $!";
"#;
/// For the writes that were asked for to reach the device.
const WRITTEN_AFTER: Duration = Duration::from_millis(5);
const BUSY_LIMIT: Duration = Duration::from_secs(10);
const PAGE: u64 = 4096;

/// What becomes of writes that nobody synced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unsynced {
    /// All of them are gone.
    Lost,
    /// Some pages of each file are there and others are not, so that files end in the middle of a
    /// write, or have zeros where a page is missing. The number chooses which.
    Torn(u64),
}

/// Hold this while a new mount namespace has copies of all mounts. With such a copy, a file system
/// would survive [`Ext4::power_on`] in its failed state.
pub fn lock_mounts() -> MutexGuard<'static, ()> {
    static MOUNTS: Mutex<()> = Mutex::new(());
    MOUNTS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A mounted file system; unmounted when dropped.
#[derive(Debug)]
pub struct Ext4 {
    image: PathBuf,
    point: PathBuf,
}

impl Ext4 {
    /// Makes one of this size below a folder. `None` when this machine does not let us mount it.
    ///
    /// # Panics
    /// When the folder cannot be written to.
    #[must_use]
    pub fn mount(scratch: &Path, megabytes: u64) -> Option<Self> {
        let (image, point) = (scratch.join("image"), scratch.join("disk"));
        fs::create_dir_all(&point).expect("a mount point");
        let file = File::create(&image).expect("the file of a file system");
        file.set_len(megabytes << 20).expect("its size");
        let made = ran(
            "mkfs.ext4",
            &[OsStr::new("-q"), "-F".as_ref(), image.as_ref()],
        );
        let disk = Self { image, point };
        (made && disk.attach()).then_some(disk)
    }

    fn attach(&self) -> bool {
        let options = [OsStr::new("-o"), "loop".as_ref()];
        ran(
            "mount",
            &[&options[..], &[self.image.as_ref(), self.point.as_ref()]].concat(),
        )
    }

    /// Where it is mounted.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.point
    }

    /// Has every write wait until the value that this gives is dropped.
    ///
    /// # Panics
    /// When the file system cannot be frozen.
    #[must_use]
    pub fn freeze(&self) -> Frozen {
        assert!(
            ran("fsfreeze", &["-f".as_ref(), self.point.as_ref()]),
            "fsfreeze"
        );
        Frozen(self.point.clone())
    }

    /// Ends it as a power cut does: from now on every call fails, and what was not synced is lost.
    ///
    /// # Panics
    /// When the kernel refuses.
    pub fn cut_power(&self, unsynced: Unsynced) {
        let journal = match unsynced {
            Unsynced::Lost => "2",
            Unsynced::Torn(seed) => {
                write_some_pages(&self.point, seed);
                thread::sleep(WRITTEN_AFTER);
                "1"
            }
        };
        let program = [OsStr::new("-e"), SHUTDOWN.as_ref(), journal.as_ref()];
        let stopped = ran("perl", &[&program[..], &[self.point.as_ref()]].concat());
        assert!(stopped, "{} cannot be shut down", self.point.display());
    }

    /// Mounts it again, with what is on the device. Nobody may have a file of it open.
    ///
    /// # Panics
    /// When somebody has, or the file system is beyond repair.
    pub fn power_on(&self) {
        let _mounts = lock_mounts();
        // Whoever looks at all mounted file systems holds this one for a moment.
        wait::until(
            BUSY_LIMIT,
            "a file system without power is unmounted",
            || {
                let unmounted = ran("umount", &[self.point.as_ref()]);
                unmounted
                    .then_some(())
                    .ok_or_else(|| self.point.display().to_string())
            },
        );
        assert!(
            self.attach(),
            "{} cannot be mounted again",
            self.point.display()
        );
    }

    /// Every file on it with its size.
    #[must_use]
    pub fn files(&self) -> Vec<(PathBuf, u64)> {
        files(&self.point)
    }

    /// By how much files are shorter than they were.
    #[must_use]
    pub fn lost_since(&self, before: &[(PathBuf, u64)]) -> u64 {
        let now: HashMap<PathBuf, u64> = self.files().into_iter().collect();
        let lost = |(path, size): &(PathBuf, u64)| {
            size.saturating_sub(now.get(path).copied().unwrap_or_default())
        };
        before.iter().map(lost).sum()
    }
}

impl Drop for Ext4 {
    fn drop(&mut self) {
        Command::new("umount")
            .arg("-l")
            .arg(&self.point)
            .status()
            .ok();
    }
}

/// A file system that does not answer; a process with a write in it cannot even be killed before
/// this is dropped.
#[derive(Debug)]
pub struct Frozen(PathBuf);

impl Drop for Frozen {
    fn drop(&mut self) {
        ran("fsfreeze", &["-u".as_ref(), self.0.as_ref()]);
    }
}

fn ran(program: &str, arguments: &[&OsStr]) -> bool {
    let output = Command::new(program).args(arguments).output();
    output.is_ok_and(|output| output.status.success())
}

/// Every file below a folder with its size.
fn files(dir: &Path) -> Vec<(PathBuf, u64)> {
    let mut found = Vec::new();
    // A running process deletes files and folders meanwhile.
    let entries = fs::read_dir(dir).into_iter().flatten();
    for path in entries.filter_map(|entry| Some(entry.ok()?.path())) {
        match fs::symlink_metadata(&path) {
            Ok(metadata) if metadata.is_dir() => found.extend(files(&path)),
            Ok(metadata) if metadata.is_file() => found.push((path, metadata.len())),
            _ => {}
        }
    }
    found
}

/// Has some of the last pages of each file written to the device, as a kernel does at any time.
fn write_some_pages(dir: &Path, seed: u64) {
    let mut random = tarn_model::Random(seed);
    for (path, size) in files(dir) {
        let Ok(file) = File::open(path) else { continue };
        let last = size / PAGE;
        for page in last.saturating_sub(16)..=last {
            if random.below(4) != 0 {
                continue;
            }
            // Advice to forget a page has it written first.
            let length = std::num::NonZeroU64::new(PAGE);
            rustix::fs::fadvise(&file, page * PAGE, length, Advice::DontNeed).ok();
        }
    }
}
