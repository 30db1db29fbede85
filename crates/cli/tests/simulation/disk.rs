//! Remembers what each sync made durable, and rebuilds a directory from that after a power loss.
//!
//! A sync of a file covers its content, and a sync of a directory covers its entries. Neither
//! covers the other, which is all that POSIX promises.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use parking_lot::Mutex;
use tarn_model::Random;

const SECTOR: usize = 512;

/// `None` in a run without a power loss.
pub(crate) static DISKS: Mutex<Option<Disks>> = Mutex::new(None);

enum Synced {
    File(Vec<u8>),
    Directory(Vec<(OsString, u64)>),
}

struct Inode {
    /// Also keeps the file system from reusing the number.
    file: File,
    synced: Synced,
}

/// The content of a disk.
pub(crate) enum Image {
    File(Vec<u8>),
    Directory(Vec<(OsString, Image)>),
}

#[derive(Default)]
pub(crate) struct Disks(BTreeMap<u64, Inode>);

impl Disks {
    /// The number of an inode. One that was never synced is empty.
    fn track(&mut self, path: &Path) -> io::Result<u64> {
        let metadata = fs::metadata(path)?;
        if let Entry::Vacant(entry) = self.0.entry(metadata.ino()) {
            let synced = match metadata.is_dir() {
                true => Synced::Directory(Vec::new()),
                false => Synced::File(Vec::new()),
            };
            let file = File::open(path)?;
            entry.insert(Inode { file, synced });
        }
        Ok(metadata.ino())
    }

    fn entries(&mut self, directory: &Path) -> io::Result<Vec<(OsString, u64)>> {
        let mut entries = Vec::new();
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            entries.push((entry.file_name(), self.track(&entry.path())?));
        }
        entries.sort();
        Ok(entries)
    }

    pub(crate) fn sync(&mut self, path: &Path) -> io::Result<()> {
        let number = self.track(path)?;
        let inode = self.0.get_mut(&number).expect("it is tracked");
        if let Synced::File(bytes) = &mut inode.synced {
            let len = inode.file.metadata()?.len() as usize;
            if len != bytes.len() {
                *bytes = vec![0; len];
            }
            return inode.file.read_exact_at(bytes, 0);
        }
        let entries = self.entries(path)?;
        self.0.get_mut(&number).expect("it is tracked").synced = Synced::Directory(entries);
        Ok(())
    }

    /// Only what was synced.
    pub(crate) fn synced(&mut self, path: &Path) -> io::Result<Image> {
        let number = self.track(path)?;
        Ok(self.image_of(number))
    }

    fn image_of(&self, number: u64) -> Image {
        match &self.0[&number].synced {
            Synced::File(bytes) => Image::File(bytes.clone()),
            Synced::Directory(entries) => {
                let image =
                    |(name, number): &(OsString, u64)| (name.clone(), self.image_of(*number));
                Image::Directory(entries.iter().map(image).collect())
            }
        }
    }

    /// The current directory entries, and some of the unsynced sectors of each file.
    pub(crate) fn torn(&mut self, path: &Path, random: &mut Random) -> io::Result<Image> {
        let number = self.track(path)?;
        if let Synced::File(synced) = &self.0[&number].synced {
            return Ok(Image::File(tear(synced, fs::read(path)?, random)));
        }
        let mut entries = Vec::new();
        for (name, _) in self.entries(path)? {
            let image = self.torn(&path.join(&name), random)?;
            entries.push((name, image));
        }
        Ok(Image::Directory(entries))
    }

    /// Creates `path` with this content, all of it synced.
    pub(crate) fn restore(&mut self, path: &Path, image: &Image) -> io::Result<()> {
        match image {
            Image::File(bytes) => fs::write(path, bytes)?,
            Image::Directory(entries) => {
                fs::create_dir(path)?;
                for (name, image) in entries {
                    self.restore(&path.join(name), image)?;
                }
            }
        }
        self.sync(path)
    }
}

fn tear(synced: &[u8], current: Vec<u8>, random: &mut Random) -> Vec<u8> {
    if synced == current {
        return current;
    }
    let growth = current.len().saturating_sub(synced.len());
    let partial = synced.len() + random.below(growth);
    let mut torn = synced.to_vec();
    torn.resize(random.pick([partial, current.len()]), 0);
    for (old, new) in torn.chunks_mut(SECTOR).zip(current.chunks(SECTOR)) {
        if random.pick([true, false]) {
            let len = old.len().min(new.len());
            old[..len].copy_from_slice(&new[..len]);
        }
    }
    torn
}

#[test]
fn content_and_entries_survive_only_their_own_sync() -> io::Result<()> {
    let dir = tarn_model::scratch("disk");
    let path = |name: &str| dir.path().join(name);
    let mut disks = Disks::default();
    fs::write(path("renamed"), "old")?;
    fs::write(path("unsynced"), "lost")?;
    disks.sync(&path("renamed"))?;
    disks.sync(dir.path())?;
    fs::write(path("renamed"), "newer")?;
    fs::rename(path("renamed"), path("target"))?;
    fs::write(path("unlisted"), "lost")?;
    disks.sync(&path("unlisted"))?;

    let image = disks.synced(dir.path())?;
    disks.restore(&path("after"), &image)?;
    assert_eq!(fs::read_dir(path("after"))?.count(), 2);
    assert_eq!(fs::read_to_string(path("after/renamed"))?, "old");
    assert_eq!(fs::read_to_string(path("after/unsynced"))?, "");
    Ok(())
}
