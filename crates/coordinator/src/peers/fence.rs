//! Keeps a request that its sender has given up from taking effect after a later one.
//!
//! A request can wait in a socket buffer for as long as a link is broken, while its retry takes the
//! relay. A late transaction marker would then end the producer's next transaction, and a late
//! checkpoint would replace a newer one. So the requests of one API from one broker to another form
//! a stream, whose epoch rises whenever one of them ends without a response. The receiver rejects
//! an epoch below the highest that it has seen.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::{Buf, Bytes};
use parking_lot::Mutex;
use tarn_wire::Uuid;

/// The tagged field of the request header with the stream and its epoch. Earlier releases skip it.
pub(super) const STAMP_TAG: u32 = 10_000;
pub(super) const STAMP_BYTES: usize = 24;
/// A broker starts about 25 streams to each other one whenever it is restarted.
const STREAMS_MAX: usize = 65_536;

/// The sender's side of a stream.
pub(super) struct Stream {
    id: Uuid,
    epoch: AtomicU64,
}

impl Default for Stream {
    fn default() -> Stream {
        Stream {
            id: Uuid::random(),
            epoch: AtomicU64::new(0),
        }
    }
}

/// A request in flight. Dropping it ends its epoch, so a cancelled request is fenced too.
pub(super) struct Attempt {
    stream: Arc<Stream>,
    epoch: u64,
    has_response: bool,
}

impl Attempt {
    pub(super) fn begin(stream: Arc<Stream>) -> Attempt {
        Attempt {
            epoch: stream.epoch.load(Ordering::SeqCst),
            stream,
            has_response: false,
        }
    }

    pub(super) fn stamp(&self) -> Bytes {
        [self.stream.id.0.as_slice(), &self.epoch.to_be_bytes()]
            .concat()
            .into()
    }

    /// The response has arrived.
    pub(super) fn complete(mut self) {
        self.has_response = true;
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        if !self.has_response {
            self.stream
                .epoch
                .fetch_max(self.epoch + 1, Ordering::SeqCst);
        }
    }
}

/// The receiver's side: the highest epoch of each stream.
#[derive(Default)]
pub struct LateRequestFence(Mutex<BTreeMap<u128, u64>>);

impl LateRequestFence {
    /// Whether a broker's request with these tagged header fields may be processed (S-3).
    pub fn admits(&self, header_tags: &[(u32, Bytes)]) -> bool {
        let is_stamp =
            |(tag, value): &&(u32, Bytes)| *tag == STAMP_TAG && value.len() == STAMP_BYTES;
        let Some((_, stamp)) = header_tags.iter().find(is_stamp) else {
            return true;
        };
        let mut stamp = stamp.as_ref();
        let stream = stamp.get_u128();
        let epoch = stamp.get_u64();
        let mut streams = self.0.lock();
        if streams.len() >= STREAMS_MAX {
            streams.clear();
        }
        let highest = streams.entry(stream).or_default();
        *highest = epoch.max(*highest);
        epoch == *highest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_abandoned_request_is_rejected_once_a_later_one_has_arrived() {
        let fence = LateRequestFence::default();
        let admits = |stamp: &Bytes| fence.admits(&[(STAMP_TAG, stamp.clone())]);
        let stream = Arc::new(Stream::default());
        let abandoned = Attempt::begin(stream.clone());
        let late = abandoned.stamp();

        Attempt::begin(stream.clone()).complete();
        let concurrent = Attempt::begin(stream.clone());
        assert!(admits(&concurrent.stamp()));
        assert!(admits(&late), "a response does not end an epoch");

        drop(abandoned);
        let retry = Attempt::begin(stream.clone());
        assert!(admits(&retry.stamp()));
        assert!(!admits(&late));

        drop(concurrent);
        assert_eq!(
            Attempt::begin(stream).stamp(),
            retry.stamp(),
            "an epoch ends once"
        );
        assert!(
            admits(&Attempt::begin(Arc::default()).stamp()),
            "another stream"
        );
        assert!(fence.admits(&[]), "an earlier release");
    }
}
