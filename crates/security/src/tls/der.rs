//! Single values of DER, for the few places where the libraries give or take no raw bytes. Not
//! here: what a value means.

use x509_parser::asn1_rs::{Any, FromDer};

pub(super) const INTEGER: u8 = 0x02;
pub(super) const BIT_STRING: u8 = 0x03;
pub(super) const OCTET_STRING: u8 = 0x04;
pub(super) const OID: u8 = 0x06;
pub(super) const SEQUENCE: u8 = 0x30;
pub(super) const EXPLICIT_0: u8 = 0xa0;
pub(super) const EXPLICIT_1: u8 = 0xa1;

/// Tag, length and `content`.
pub(super) fn encode(tag: u8, content: &[u8]) -> Vec<u8> {
    let len = content.len().to_be_bytes();
    let len = &len[content.len().leading_zeros() as usize / 8..];
    match content.len() {
        short @ ..0x80 => [&[tag, short as u8], content].concat(),
        _ => [&[tag, 0x80 | len.len() as u8], len, content].concat(),
    }
}

/// The contents of the fields of the sequence `value`, when it has exactly `N`.
pub(super) fn fields<const N: usize>(value: &[u8]) -> Option<[&[u8]; N]> {
    let mut rest = Any::from_der(value).ok()?.1.data;
    let mut fields = [rest; N];
    for field in &mut fields {
        let (behind, next) = Any::from_der(rest).ok()?;
        (rest, *field) = (behind, next.data);
    }
    rest.is_empty().then_some(fields)
}
