//! [`Uuid`]: Kafka's 128 bit id and its text form.

use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::alphabet::URL_SAFE;
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};

use crate::WireError;

/// Like Java, it ignores the four bits of the last digit that are not a part of the id.
const BASE64: GeneralPurpose =
    GeneralPurpose::new(&URL_SAFE, NO_PAD.with_decode_allow_trailing_bits(true));

/// A 128 bit id (topic, cluster, directory, producer incarnation, …). Its text is unpadded
/// base64url, 22 characters.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Uuid(pub [u8; 16]);

impl Uuid {
    /// All zero: "no id" everywhere in Kafka.
    pub const ZERO: Uuid = Uuid([0; 16]);
    /// The topic id of the metadata log.
    pub const METADATA_TOPIC: Uuid = Uuid([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]);
    /// How many low numbers are reserved (directory ids use the first ones as markers).
    const RESERVED: u128 = 100;

    /// A new random id (version 4) that is not reserved and whose text does not start with a dash,
    /// so that command line tools never take it for an option.
    pub fn random() -> Uuid {
        loop {
            let id = Uuid(*uuid::Uuid::new_v4().as_bytes());
            if u128::from_be_bytes(id.0) >= Uuid::RESERVED && !id.to_string().starts_with('-') {
                return id;
            }
        }
    }

    /// True for [`Uuid::ZERO`].
    pub fn is_zero(&self) -> bool {
        *self == Uuid::ZERO
    }

    /// From the two big-endian halves that Kafka's tools print.
    pub fn from_halves(most: u64, least: u64) -> Uuid {
        Uuid((u128::from(most) << 64 | u128::from(least)).to_be_bytes())
    }
}

impl fmt::Display for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&BASE64.encode(self.0))
    }
}

impl fmt::Debug for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for Uuid {
    type Err = WireError;

    fn from_str(text: &str) -> Result<Uuid, WireError> {
        let bytes = BASE64.decode(text.strip_suffix("==").unwrap_or(text)).ok();
        let id = bytes.and_then(|bytes| bytes.try_into().ok());
        id.map(Uuid).ok_or(WireError::InvalidUuid)
    }
}
