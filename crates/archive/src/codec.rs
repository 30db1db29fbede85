//! The encoding of manifests and points: four bytes that name the kind, a version byte, the CRC-32C
//! of the rest, and the value in the postcard format, compressed with zstd.

use std::io::Read;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tarn_records::crc32c;

use crate::error::ArchiveError;

const VERSION: u8 = 0;
const DECODED_BYTES_MAX: u64 = 256 << 20;
const ZSTD_LEVEL: i32 = 1;

pub(crate) fn encode(kind: [u8; 4], value: &impl Serialize) -> Result<Bytes, ArchiveError> {
    let failed = |reason: String| ArchiveError::Request(format!("cannot encode: {reason}").into());
    let plain = postcard::to_vec(value).map_err(|e| failed(e.to_string()))?;
    if plain.len() as u64 > DECODED_BYTES_MAX {
        return Err(failed(format!(
            "it has {} bytes before compression, but may have at most {DECODED_BYTES_MAX}",
            plain.len()
        )));
    }
    let body = zstd::bulk::compress(&plain, ZSTD_LEVEL).map_err(|e| failed(e.to_string()))?;
    let parts = [&kind[..], &[VERSION], &crc32c(&body).to_be_bytes(), &body];
    Ok(parts.concat().into())
}

/// `name` is for the error.
pub(crate) fn decode<T: DeserializeOwned>(
    kind: [u8; 4],
    name: &str,
    bytes: &[u8],
) -> Result<T, ArchiveError> {
    let plain = unpack(kind, name, bytes)?;
    postcard::from_bytes(&plain).map_err(|error| ArchiveError::corrupt(name, error))
}

/// The value in the postcard format.
pub(crate) fn unpack(kind: [u8; 4], name: &str, bytes: &[u8]) -> Result<Vec<u8>, ArchiveError> {
    let corrupt = |reason: &dyn std::fmt::Display| ArchiveError::corrupt(name, reason);
    let Some(([version, crc @ ..], body)) = bytes
        .strip_prefix(&kind)
        .and_then(<[u8]>::split_first_chunk::<5>)
    else {
        return Err(corrupt(&"it does not begin with the expected header"));
    };
    if *version != VERSION {
        return Err(corrupt(&format!(
            "version {version} is unknown to this release"
        )));
    }
    if *crc != crc32c(body).to_be_bytes() {
        return Err(corrupt(&"its checksum does not match"));
    }
    let mut plain = Vec::new();
    zstd::Decoder::with_buffer(body)
        .and_then(|it| it.take(DECODED_BYTES_MAX).read_to_end(&mut plain))
        .map_err(|e| corrupt(&e))?;
    Ok(plain)
}
