//! Reads what a user names, a file or standard input, up to one limit, and turns it into text.
//! No error quotes the content or the path. Not here: the formats.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::path::Path;

/// Maximum size of an input. A truststore of all public authorities has a twentieth of it.
pub const FILE_BYTES_MAX: u64 = 4 << 20;

/// A key or value of a file in another encoding.
#[derive(Debug, thiserror::Error)]
#[error("the text is not valid UTF-8; save the file as UTF-8")]
pub struct NotText;

fn read_bytes(source: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if source.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > FILE_BYTES_MAX {
        let text = format!("it is larger than {} MiB", FILE_BYTES_MAX >> 20);
        return Err(io::Error::new(ErrorKind::FileTooLarge, text));
    }
    Ok(bytes)
}

/// The bytes of a regular file. A broker must not open a pipe, because that can block for ever.
pub(crate) fn read_regular(path: &str) -> io::Result<Vec<u8>> {
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    read_bytes(File::open(path)?)
}

/// The text of a file that may have comments, with LF for each CRLF and CR. The caller must
/// [`check`] each key and value.
pub fn read_text(path: &Path) -> io::Result<String> {
    let text = decode(&read_bytes(File::open(path)?)?);
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}

/// The text of an input that is one value, such as a password.
pub fn read_value(source: impl Read) -> io::Result<String> {
    let text = decode(&read_bytes(source)?);
    check(&text).map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
    Ok(text)
}

/// Reads UTF-8, or what a byte order mark announces. Invalid bytes become U+FFFD.
pub fn decode(bytes: &[u8]) -> String {
    encoding_rs::UTF_8.decode(bytes).0.into_owned()
}

/// Rejects what [`decode`] makes of another encoding: U+FFFD of a code page, and NUL of UTF-16
/// without a byte order mark.
pub fn check(text: &str) -> Result<(), NotText> {
    match text.contains([char::REPLACEMENT_CHARACTER, '\0']) {
        true => Err(NotText),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_byte_order_mark_selects_another_encoding() {
        for bytes in [
            &b"\xc5\x82"[..],
            b"\xef\xbb\xbf\xc5\x82",
            b"\xff\xfe\x42\x01",
        ] {
            assert_eq!(read_value(bytes).unwrap(), "ł");
        }
        for bytes in [&b"has\xb3o"[..], b"a\0b\0", b"\xff\xfe\0\0a\0\0\0"] {
            let error = read_value(bytes).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::InvalidData);
        }
    }

    #[test]
    fn an_input_may_reach_the_limit_and_an_endless_one_is_rejected() {
        assert!(read_value(io::repeat(b'a').take(FILE_BYTES_MAX)).is_ok());
        let error = read_value(io::repeat(b'a')).unwrap_err();
        assert_eq!(error.to_string(), "it is larger than 4 MiB");
    }
}
