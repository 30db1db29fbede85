//! Makes a user's text safe to print.

use std::sync::LazyLock;

use regex::Regex;

/// Escapes quotes, backslashes and what is not printable. Unlike [`str::escape_debug`], it keeps
/// the combining marks after the first character, which scripts such as Thai need.
pub fn escape_text(text: &str) -> String {
    static MARK: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\p{M}").expect("a valid pattern"));
    let mut escaped = String::with_capacity(text.len());
    for (at, character) in text.char_indices() {
        let bytes = at..at + character.len_utf8();
        if at > 0 && !character.is_ascii() && MARK.is_match(&text[bytes]) {
            escaped.push(character);
        } else {
            escaped.extend(character.escape_debug());
        }
    }
    escaped
}

/// Replaces each control character with a space. Only a function that writes lines calls this.
pub fn one_line(text: &str) -> String {
    text.replace(char::is_control, " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn combining_marks_stay_and_controls_are_escaped() {
        for (text, expected) in [
            ("हिंदी ที่นี่ e\u{301}", "हिंदी ที่นี่ e\u{301}"),
            ("\u{301}a", r"\u{301}a"),
            ("a\n\"\\\u{1b}\u{202e}", r#"a\n\"\\\u{1b}\u{202e}"#),
        ] {
            assert_eq!(escape_text(text), expected);
        }
    }
}
