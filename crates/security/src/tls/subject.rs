//! A distinguished name as text, letter for letter as Java's `X500Principal.getName()` writes it
//! (RFC 2253): ACLs that were made on Kafka name their users so. Not here: `mapping`.

use x509_parser::asn1_rs::{Any, Class, Tag, ToDer};
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

/// The attributes that have a keyword. Any other, also an e-mail address, is written in numbers.
const KEYWORDS: &[(&str, &str)] = &[
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// The last part of `name` comes first.
pub(super) fn rfc2253(name: &X509Name<'_>) -> String {
    let parts = name
        .iter()
        .map(|part| part.iter().map(attribute).collect::<Vec<_>>().join("+"));
    let mut parts: Vec<String> = parts.collect();
    parts.reverse();
    parts.join(",")
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> String {
    let oid = attribute.attr_type().to_id_string();
    let keyword = KEYWORDS.iter().find(|row| row.0 == oid).map(|row| row.1);
    if let Some((keyword, text)) = keyword.zip(text(attribute.attr_value())) {
        return format!("{keyword}={}", escaped(&text));
    }
    let der = attribute.attr_value().to_der_vec().unwrap_or_default();
    let hex: String = der.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("{}=#{hex}", keyword.unwrap_or(&oid))
}

/// `None` also for a broken encoding: with letters replaced, two names could become one.
fn text(value: &Any<'_>) -> Option<String> {
    match value.tag() {
        _ if value.class() != Class::Universal => None,
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String | Tag::GeneralString => {
            String::from_utf8(value.data.to_vec()).ok()
        }
        Tag::T61String => Some(value.data.iter().copied().map(char::from).collect()),
        Tag::BmpString => {
            let (units, []) = value.data.as_chunks() else {
                return None;
            };
            let letters = char::decode_utf16(units.iter().copied().map(u16::from_be_bytes));
            letters.map(Result::ok).collect()
        }
        _ => None,
    }
}

fn escaped(text: &str) -> String {
    const BLANKS: [char; 2] = [' ', '\r'];
    let inner =
        text.len() - text.trim_start_matches(BLANKS).len()..text.trim_end_matches(BLANKS).len();
    let mut out = String::new();
    for (at, letter) in text.char_indices() {
        match letter {
            '\0' => out.push_str("\\00"),
            _ if ",=+<>#;\"\\".contains(letter) || !inner.contains(&at) => {
                out.extend(['\\', letter])
            }
            _ => out.push(letter),
        }
    }
    out
}
