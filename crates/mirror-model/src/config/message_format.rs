//! The topic config with which Kafka before 4.0 can store records that cannot be mirrored.

/// Its name. A topic also reports the default of its brokers under this name.
pub const MESSAGE_FORMAT: &str = "message.format.version";

/// Whether this value selects format v0 or v1. Kafka 0.11 introduced v2.
pub fn is_old_format(version: &str) -> bool {
    let mut numbers = version.trim().split(['.', '-']);
    numbers.next() == Some("0") && matches!(numbers.next(), Some("8" | "9" | "10"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_formats_before_0_11_are_old() {
        for version in ["0.8.2", "0.9.0", "0.10.0-IV1", "0.10.2"] {
            assert!(is_old_format(version), "{version}");
        }
        for version in ["0.11.0-IV2", "1.0", "2.8-IV1", "3.0-IV1", "3.10", ""] {
            assert!(!is_old_format(version), "{version}");
        }
    }
}
