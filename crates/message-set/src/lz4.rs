//! The header checksum of an LZ4 frame. In format v0 it also covers the frame's magic number,
//! unlike in the standard (KIP-57).

use twox_hash::XxHash32;

const MAGIC_BYTES: usize = 4;
/// The flags and the block size.
const DESCRIPTOR_BYTES: usize = 2;
const CONTENT_SIZE_FLAG: u8 = 0x08;

/// Sets the checksum that consumers of format v0 expect.
pub(crate) fn set_v0_checksum(frame: &mut [u8]) {
    set_checksum(frame, 0);
}

/// Sets the checksum that a standard decoder expects.
pub(crate) fn set_standard_checksum(frame: &mut [u8]) {
    set_checksum(frame, MAGIC_BYTES);
}

/// Leaves a truncated frame for the decoder to reject.
fn set_checksum(frame: &mut [u8], covered_from: usize) {
    let Some(flags) = frame.get(MAGIC_BYTES) else {
        return;
    };
    let mut position = MAGIC_BYTES + DESCRIPTOR_BYTES;
    if flags & CONTENT_SIZE_FLAG != 0 {
        position += size_of::<u64>();
    }
    if position < frame.len() {
        let hash = XxHash32::oneshot(0, &frame[covered_from..position]);
        frame[position] = (hash >> 8) as u8;
    }
}
