//! The memory of uploads. It is mapped and not taken from the allocator, which would keep several
//! freed objects for each thread.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use memmap2::MmapMut;
use parking_lot::Mutex;
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};

/// The memory of all uploads of a broker, in objects.
const OBJECTS_MAX: usize = 4;
/// An object of up to this share of a full one gets only the memory that it needs.
const SMALL_SHARE: usize = 16;

/// What the uploads of a broker share.
#[derive(Debug)]
pub struct UploadBuffers {
    object_bytes: usize,
    /// In bytes.
    memory: Arc<Semaphore>,
    /// Each holds a full object. New memory costs as much CPU as reading the batches into it.
    unused: Mutex<Vec<MmapMut>>,
}

impl UploadBuffers {
    /// `object_bytes` is [`OBJECT_BYTES`](crate::OBJECT_BYTES), except in tests.
    pub fn new(object_bytes: usize) -> Arc<UploadBuffers> {
        Arc::new(UploadBuffers {
            object_bytes,
            memory: Arc::new(Semaphore::new(OBJECTS_MAX * object_bytes)),
            unused: Mutex::default(),
        })
    }

    /// Frees the buffers while there is nothing to upload.
    pub fn release(&self) {
        self.unused.lock().clear();
    }

    pub(crate) fn object_bytes(&self) -> usize {
        self.object_bytes
    }

    /// Large objects get buffers of one size, so that they can be reused.
    fn capacity_for(&self, bytes: usize) -> usize {
        match bytes > self.object_bytes / SMALL_SHARE {
            true => bytes.max(self.object_bytes),
            false => bytes,
        }
    }

    /// Waits for the memory of the next object of a range with `bytes`.
    pub(crate) async fn reserve(&self, bytes: u64) -> Result<OwnedSemaphorePermit, AcquireError> {
        let capacity = self.capacity_for(bytes.min(self.object_bytes as u64) as usize);
        self.memory
            .clone()
            .acquire_many_owned(capacity as u32)
            .await
    }

    /// A buffer for memory that is reserved.
    pub(crate) fn take(self: &Arc<Self>, len: usize) -> io::Result<Buffer> {
        let (capacity, mut unused) = (self.capacity_for(len), self.unused.lock());
        let reused = unused.pop_if(|it| it.len() == capacity);
        if reused.is_none() {
            // The unused ones count against the limit too.
            unused.truncate(self.memory.available_permits() / self.object_bytes);
        }
        Ok(Buffer {
            map: Some(reused.map_or_else(|| map(capacity), Ok)?),
            len,
            owner: Arc::clone(self),
        })
    }
}

fn map(bytes: usize) -> io::Result<MmapMut> {
    let map = MmapMut::map_anon(bytes)?;
    // Huge pages make the copies cheaper. The kernel may not have them.
    #[cfg(target_os = "linux")]
    let _ = map.advise(memmap2::Advice::HugePage);
    Ok(map)
}

/// The memory of one object.
pub(crate) struct Buffer {
    /// `None` only while it is dropped.
    map: Option<MmapMut>,
    len: usize,
    owner: Arc<UploadBuffers>,
}

impl Buffer {
    /// Its first `len` bytes.
    pub(crate) fn into_bytes(mut self, len: usize) -> Bytes {
        self.len = len;
        Bytes::from_owner(self)
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        self.map.as_ref().map_or(&[], |it| &it[..self.len])
    }
}

impl AsMut<[u8]> for Buffer {
    fn as_mut(&mut self) -> &mut [u8] {
        self.map.as_mut().map_or(&mut [], |it| &mut it[..self.len])
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        let full = self.map.take_if(|it| it.len() == self.owner.object_bytes);
        let mut unused = self.owner.unused.lock();
        if unused.len() < OBJECTS_MAX {
            unused.extend(full);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn large_buffers_are_reused_and_make_room_for_small_ones() {
        let buffers = UploadBuffers::new(8_192);
        let mut first = buffers.take(5_000).unwrap();
        first.as_mut().fill(7);
        assert_eq!(first.into_bytes(3), [7; 3][..]);
        let taken = [8_192; OBJECTS_MAX].map(|len| buffers.take(len).unwrap());
        assert_eq!(taken[0].as_ref()[4_999], 7);
        drop(taken);
        assert_eq!(buffers.unused.lock().len(), OBJECTS_MAX);

        let _memory = buffers.reserve(100).await.unwrap();
        assert_eq!(buffers.take(100).unwrap().as_ref().len(), 100);
        assert_eq!(buffers.unused.lock().len(), OBJECTS_MAX - 1);
    }
}
