//! Reader of Java properties text, with the line of every entry (the format `server.properties`
//! has: continuations, `\u` escapes, `=`, `:` or blanks as separators). It knows nothing of keys.

use crate::input;

/// One entry, in the order of the text.
#[derive(Clone, PartialEq, Eq)]
pub struct Entry {
    /// Unescaped key.
    pub key: String,
    /// Unescaped value, trailing blanks kept.
    pub value: String,
    /// Line on which the entry begins, from 1.
    pub line: usize,
}

impl std::fmt::Debug for Entry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the entry on line {}", self.line)
    }
}

/// An unknown key as a message may name it. Where the `\` at the end of a line was forgotten, the
/// next line of a private key is read as a key.
pub fn shown_key(key: &str) -> &str {
    let is_name = key.contains('.') || key.bytes().all(|b| b.is_ascii_lowercase() || b == b'_');
    match is_name {
        true => key,
        false => "[hidden: it may be part of a value whose previous line has no trailing \\]",
    }
}

/// A line that is not properties text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SyntaxError {
    /// Line, from 1.
    pub line: usize,
    /// What is wrong.
    pub message: String,
}

/// What Java reads from this text in a UTF-8 properties file. It differs unless the text is ASCII.
pub(crate) fn latin_1(text: &str) -> String {
    text.bytes().map(char::from).collect()
}

/// Parses a whole file.
pub fn parse(text: &str) -> Result<Vec<Entry>, SyntaxError> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let mut entries = Vec::new();
    let mut lines = text.split('\n').enumerate();
    while let Some((index, natural)) = lines.next() {
        let line = index + 1;
        let mut logical = natural.trim_start_matches(is_blank).to_owned();
        if logical.is_empty() || logical.starts_with(['#', '!']) {
            continue;
        }
        // Only the last line is examined, which keeps the time linear.
        let mut last = natural;
        while ends_with_continuation(last) {
            logical.pop();
            last = lines.next().map_or("", |(_, next)| next);
            logical.push_str(last.trim_start_matches(is_blank));
        }
        let (key, value) = split(&logical);
        let fail = |message| SyntaxError { line, message };
        input::check(&logical).map_err(|error| fail(error.to_string()))?;
        entries.push(Entry {
            key: unescape(key).map_err(fail)?,
            value: unescape(value).map_err(fail)?,
            line,
        });
    }
    Ok(entries)
}

fn is_blank(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\u{c}')
}

/// An odd number of backslashes at the end continues the line; an even number is escaped
/// backslashes.
fn ends_with_continuation(line: &str) -> bool {
    line.chars().rev().take_while(|&c| c == '\\').count() % 2 == 1
}

/// Cuts at the first unescaped separator.
fn split(line: &str) -> (&str, &str) {
    let mut escaped = false;
    for (at, c) in line.char_indices() {
        if escaped {
            escaped = false;
        } else if c == '\\' {
            escaped = true;
        } else if c == '=' || c == ':' || is_blank(c) {
            let rest = line[at..].trim_start_matches(is_blank);
            let rest = rest.strip_prefix(['=', ':']).unwrap_or(rest);
            return (&line[..at], rest.trim_start_matches(is_blank));
        }
    }
    (line, "")
}

fn unescape(text: &str) -> Result<String, String> {
    let mut out = String::with_capacity(text.len());
    let mut chars = text.chars();
    // A pair of surrogates is written as two \u escapes.
    let mut high: Option<u16> = None;
    while let Some(c) = chars.next() {
        let c = if c != '\\' {
            c
        } else {
            match chars.next() {
                None => break,
                Some('t') => '\t',
                Some('n') => '\n',
                Some('r') => '\r',
                Some('f') => '\u{c}',
                Some('u') => {
                    let digits: String = chars.by_ref().take(4).collect();
                    let unit = u16::from_str_radix(&digits, 16)
                        .ok()
                        .filter(|_| {
                            digits.len() == 4 && digits.bytes().all(|b| b.is_ascii_hexdigit())
                        })
                        // The digits are not quoted: they may be part of a password.
                        .ok_or("four hexadecimal digits must follow `\\u`")?;
                    match (high.take(), unit) {
                        (None, 0xD800..=0xDBFF) => {
                            high = Some(unit);
                            continue;
                        }
                        (first, unit) => {
                            let units = first.into_iter().chain([unit]);
                            out.extend(
                                char::decode_utf16(units)
                                    .map(|c| c.unwrap_or(char::REPLACEMENT_CHARACTER)),
                            );
                            continue;
                        }
                    }
                }
                Some(other) => other,
            }
        };
        out.push(c);
    }
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(text: &str) -> Vec<(String, String, usize)> {
        parse(text)
            .unwrap()
            .into_iter()
            .map(|e| (e.key, e.value, e.line))
            .collect()
    }

    /// With quadratic time, this would not end.
    #[test]
    fn a_value_may_continue_over_a_million_lines_of_backslashes() {
        let text = format!("a={}", "\\\\\\\n".repeat(1_000_000));
        assert!(pairs(&text) == [("a".into(), "\\".repeat(1_000_000), 1)]);
    }

    #[test]
    fn separators_continuations_and_escapes_follow_java() {
        let text = "# comment\n\n! other\na=1\n b : 2\nc 3\nd\ne = x\\\n    y\\\\\n\
            f\\=g=h\\u0041\\tz\r\ni=\\ \\ j\n";
        let got = pairs(text);
        let want = [
            ("a", "1", 4),
            ("b", "2", 5),
            ("c", "3", 6),
            ("d", "", 7),
            ("e", "xy\\", 8),
            ("f=g", "hA\tz", 10),
            ("i", "  j", 11),
        ];
        assert_eq!(got.len(), want.len());
        for (got, want) in got.iter().zip(want) {
            assert_eq!((got.0.as_str(), got.1.as_str(), got.2), want);
        }
    }

    #[test]
    fn a_comment_is_never_continued() {
        assert_eq!(pairs("# a\\\nb=1"), vec![("b".into(), "1".into(), 2)]);
    }

    #[test]
    fn a_bad_unicode_escape_names_its_line() {
        let error = parse("a=1\nb=\\u12g4").unwrap_err();
        assert_eq!(error.line, 2);
        assert!(error.message.contains("four hexadecimal digits"));
    }

    #[test]
    fn surrogate_pairs_become_one_character() {
        assert_eq!(pairs("a=\\ud83d\\ude00")[0].1, "\u{1F600}");
    }

    #[test]
    fn latin_1_is_harmless_in_a_comment_and_rejected_in_an_entry() {
        assert_eq!(pairs(&input::decode(b"# \xe4\na=\xc3\xa4"))[0].1, "ä");
        for bytes in [b"a=1\nb=\xe4", b"a=1\n\xe4=2"] {
            let error = parse(&input::decode(bytes)).unwrap_err();
            assert_eq!(error.line, 2);
            assert!(error.message.ends_with("save the file as UTF-8"));
        }
    }
}
