//! Regular expressions that clients send. Kafka evaluates them with RE2/J, so they are translated
//! from its syntax to that of the `regex` crate. Pure.

use regex::bytes::{Regex, RegexBuilder};

/// The longest string of Kafka's protocol.
const PATTERN_BYTES_MAX: usize = i16::MAX as usize;
/// The limit of a compiled expression.
const COMPILED_BYTES_MAX: usize = 1 << 20;

/// The characters of the names that an expression is matched against.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Alphabet {
    /// As in topic names. The compiled expression is much smaller.
    Ascii,
    /// As in transactional ids.
    Unicode,
}

/// Why an expression is rejected.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct InvalidExpression(String);

/// An RE2 expression that must match a whole name.
#[derive(Clone, Debug)]
pub struct Re2(Regex);

impl Re2 {
    /// Compiles `pattern`. If it is not RE2, it is read in the syntax of the `regex` crate, which
    /// earlier releases accepted.
    pub fn new(pattern: &str, alphabet: Alphabet) -> Result<Re2, InvalidExpression> {
        if pattern.len() > PATTERN_BYTES_MAX {
            let reason = format!("it is longer than {PATTERN_BYTES_MAX} bytes");
            return Err(InvalidExpression(reason));
        }
        let build = |text: &str| {
            let mut builder = RegexBuilder::new(text);
            builder.size_limit(COMPILED_BYTES_MAX);
            match alphabet {
                Alphabet::Unicode => builder.build(),
                Alphabet::Ascii => {
                    let small = builder.unicode(false).build();
                    small.or_else(|_| builder.unicode(true).build())
                }
            }
        };
        let whole = |text: &str| build(&format!("^(?:{text})$"));
        let compiled = match translate(pattern, alphabet) {
            Some(translated) => whole(&translated),
            // On its own first: wrapping would make `a)(b` valid.
            None => build(pattern).and_then(|_| whole(pattern)),
        };
        compiled.map(Re2).map_err(|error| {
            let text = error.to_string();
            let reason = text.lines().last().unwrap_or_default();
            InvalidExpression(reason.trim_start_matches("error: ").to_owned())
        })
    }

    /// Whether the expression matches all of `name`.
    pub fn matches(&self, name: &str) -> bool {
        self.0.is_match(name.as_bytes())
    }
}

/// The flags that decide whether a whole name matches. Greediness does not.
#[derive(Clone, Copy, Default)]
struct Flags {
    ignores_case: bool,
    is_multiline: bool,
    dot_matches_newline: bool,
}

struct OpenGroup {
    /// Its position in the output.
    start: usize,
    outer_flags: Flags,
}

/// What a repetition operator applies to: the output from `start` on.
#[derive(Clone, Copy)]
struct Operand {
    start: usize,
    is_repeated: bool,
}

struct Translator<'a> {
    /// The input that has not been read.
    rest: &'a str,
    output: String,
    alphabet: Alphabet,
    flags: Flags,
    groups: Vec<OpenGroup>,
    operand: Option<Operand>,
}

/// `None` if the pattern is not RE2.
fn translate(pattern: &str, alphabet: Alphabet) -> Option<String> {
    let mut translator = Translator {
        rest: pattern,
        output: String::new(),
        alphabet,
        flags: Flags::default(),
        groups: Vec::new(),
        operand: None,
    };
    while !translator.rest.is_empty() {
        translator.token()?;
    }
    translator.groups.is_empty().then_some(translator.output)
}

/// The contents of a class with these code points. Surrogates occur in no name.
fn range(code_points: std::ops::RangeInclusive<u32>) -> String {
    let first = char::from_u32(*code_points.start()).unwrap_or('\u{E000}');
    let last = char::from_u32(*code_points.end()).unwrap_or('\u{D7FF}');
    match first <= last {
        true => format!(r"\x{{{:X}}}-\x{{{:X}}}", u32::from(first), u32::from(last)),
        false => NOTHING.to_owned(),
    }
}

/// A class without any character.
const NOTHING: &str = "[0&&1]";

fn is_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    !text.is_empty() && text.bytes().all(is_allowed)
}

/// The length of the repetition operator at the start of `text`. A brace that does not begin
/// `{n}`, `{n,}` or `{n,m}` is a literal.
fn repetition_length(text: &str) -> Option<usize> {
    if text.starts_with(['*', '+', '?']) {
        return Some(1);
    }
    let inner = text.strip_prefix('{')?;
    let end = inner.find(|next: char| !next.is_ascii_digit() && next != ',')?;
    let (counts, after) = inner.split_at(end);
    let is_count = |digits: &str| {
        digits == "0" || !(digits.is_empty() || digits.starts_with('0') || digits.contains(','))
    };
    let (least, most) = counts.split_once(',').unwrap_or((counts, ""));
    let is_valid = after.starts_with('}') && is_count(least) && (most.is_empty() || is_count(most));
    is_valid.then_some(counts.len() + 2)
}

impl<'a> Translator<'a> {
    fn skip(&mut self, prefix: &str) -> bool {
        let rest = self.rest.strip_prefix(prefix);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn next(&mut self) -> Option<char> {
        let mut characters = self.rest.chars();
        let next = characters.next()?;
        self.rest = characters.as_str();
        Some(next)
    }

    /// Reads up to and including `end`, and returns the text before it.
    fn until(&mut self, end: &str) -> Option<&'a str> {
        let (text, rest) = self.rest.split_once(end)?;
        self.rest = rest;
        Some(text)
    }

    fn token(&mut self) -> Option<()> {
        if let Some(length) = repetition_length(self.rest) {
            return self.repetition(length);
        }
        if self.rest.starts_with('\\') {
            return self.escape();
        }
        match self.next()? {
            '(' => self.open_group()?,
            ')' => {
                let OpenGroup { start, outer_flags } = self.groups.pop()?;
                self.output.push(')');
                self.flags = outer_flags;
                let is_repeated = false;
                self.operand = Some(Operand { start, is_repeated });
            }
            '|' => {
                self.output.push('|');
                self.operand = None;
            }
            '[' => self.bracketed_class()?,
            '^' if self.flags.is_multiline => self.atom("(?m:^)"),
            '$' if self.flags.is_multiline => self.atom("(?m:$)"),
            '^' => self.atom("^"),
            '$' => self.atom("$"),
            '.' if self.flags.dot_matches_newline => self.class(&format!("^{NOTHING}")),
            '.' => self.class(r"^\n"),
            literal => self.literal(literal.into()),
        }
        Some(())
    }

    fn atom(&mut self, text: &str) {
        self.operand = Some(Operand {
            start: self.output.len(),
            is_repeated: false,
        });
        match self.flags.ignores_case {
            true => self.output.extend(["(?i:", text, ")"]),
            false => self.output.push_str(text),
        }
    }

    fn literal(&mut self, code_point: u32) {
        match char::from_u32(code_point) {
            Some(literal) => self.atom(&regex::escape(&literal.to_string())),
            None => self.atom(NOTHING),
        }
    }

    fn class(&mut self, contents: &str) {
        match self.alphabet {
            Alphabet::Ascii => self.atom(&format!("[[{contents}]&&[:ascii:]]")),
            Alphabet::Unicode => self.atom(&format!("[{contents}]")),
        }
    }

    fn repetition(&mut self, length: usize) -> Option<()> {
        let operand = self.operand.as_mut()?;
        // As in `a+(?i)?`, where the second operator must not become a part of the first.
        if operand.is_repeated {
            self.output.insert_str(operand.start, "(?:");
            self.output.push(')');
        }
        operand.is_repeated = true;
        let (operator, rest) = self.rest.split_at(length);
        self.output.push_str(operator);
        self.rest = rest.strip_prefix('?').unwrap_or(rest);
        repetition_length(self.rest).is_none().then_some(())
    }

    /// Reads what follows `(`: a group, or flags for the rest of the current one.
    fn open_group(&mut self) -> Option<()> {
        let outer_flags = self.flags;
        if self.skip("?P<") || self.skip("?<") {
            self.until(">").filter(|name| is_name(name))?;
        } else if self.skip("?") {
            let mut is_set = true;
            loop {
                match self.next()? {
                    'i' => self.flags.ignores_case = is_set,
                    'm' => self.flags.is_multiline = is_set,
                    's' => self.flags.dot_matches_newline = is_set,
                    'U' => {}
                    '-' if is_set && !self.rest.starts_with([':', ')']) => is_set = false,
                    ':' => break,
                    ')' => return Some(()),
                    _ => return None,
                }
            }
        }
        let start = self.output.len();
        self.groups.push(OpenGroup { start, outer_flags });
        self.output.push_str("(?:");
        self.operand = None;
        Some(())
    }

    /// Reads an escape sequence outside of brackets.
    fn escape(&mut self) -> Option<()> {
        let assertions = [
            (r"\A", "^"),
            (r"\z", "$"),
            (r"\b", r"(?-u:\b)"),
            (r"\B", r"(?-u:\B)"),
        ];
        for (sequence, translated) in assertions {
            if self.skip(sequence) {
                self.atom(translated);
                return Some(());
            }
        }
        if self.skip(r"\Q") {
            let quoted = self.until(r"\E");
            for literal in quoted
                .unwrap_or_else(|| std::mem::take(&mut self.rest))
                .chars()
            {
                self.literal(literal.into());
            }
        } else if let Some(class) = self.escaped_class() {
            self.class(&class);
        } else {
            let code_point = self.character()?;
            self.literal(code_point);
        }
        Some(())
    }

    /// Reads a class such as `\d` or `\p{Greek}`, or nothing. Unlike those of the `regex` crate,
    /// `\d`, `\s` and `\w` have only ASCII characters.
    fn escaped_class(&mut self) -> Option<String> {
        let escaped = self.rest.strip_prefix('\\')?;
        let (letter, mut rest) = escaped.split_at_checked(1)?;
        let mut is_negated = matches!(letter, "D" | "S" | "W" | "P");
        let contents = match letter {
            "d" | "D" => "0-9".to_owned(),
            "s" | "S" => r"\t\n\f\r ".to_owned(),
            "w" | "W" => "0-9A-Za-z_".to_owned(),
            "p" | "P" => {
                let name;
                (name, rest) = match rest.strip_prefix('{') {
                    Some(braced) => braced.split_once('}')?,
                    None => rest.split_at_checked(1)?,
                };
                is_negated ^= name.starts_with('^');
                match name.strip_prefix('^').unwrap_or(name) {
                    "Cs" => NOTHING.to_owned(),
                    name if is_name(name) => format!(r"\p{{{name}}}"),
                    _ => return None,
                }
            }
            _ => return None,
        };
        self.rest = rest;
        let negation = if is_negated { "^" } else { "" };
        Some(format!("[{negation}{contents}]"))
    }

    /// Reads one character, which may be escaped, and returns its code point.
    fn character(&mut self) -> Option<u32> {
        if !self.skip("\\") {
            return self.next().map(u32::from);
        }
        let octal = self.rest.bytes().take(3);
        let digits = octal
            .take_while(|byte| (b'0'..=b'7').contains(byte))
            .count();
        // Another single digit would be a backreference.
        if digits > 1 || self.rest.starts_with('0') {
            let (number, rest) = self.rest.split_at(digits);
            self.rest = rest;
            return u32::from_str_radix(number, 8).ok();
        }
        let character = match self.next()? {
            'x' => return self.hexadecimal(),
            'a' => '\x07',
            'f' => '\x0C',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0B',
            other if other.is_ascii_alphanumeric() => return None,
            other => other,
        };
        Some(character.into())
    }

    /// Reads what follows `\x`.
    fn hexadecimal(&mut self) -> Option<u32> {
        let digits;
        (digits, self.rest) = match self.rest.strip_prefix('{') {
            Some(braced) => braced.split_once('}')?,
            None => self.rest.split_at_checked(2)?,
        };
        let code_point = u32::from_str_radix(digits, 16).ok()?;
        (!digits.starts_with('+') && code_point <= char::MAX.into()).then_some(code_point)
    }

    /// Reads what follows `[`. RE2 has neither nested classes nor set operations, and a hyphen that
    /// cannot form a range is a literal.
    fn bracketed_class(&mut self) -> Option<()> {
        let mut contents = String::from(if self.skip("^") { "^" } else { "" });
        loop {
            if self.rest.starts_with("[:") && self.rest.contains(":]") {
                let name = self.until(":]")?.strip_prefix("[:")?;
                if !is_name(name.strip_prefix('^').unwrap_or(name)) {
                    return None;
                }
                contents.extend(["[:", name, ":]"]);
            } else if let Some(class) = self.escaped_class() {
                contents.push_str(&class);
            } else {
                let first = self.character()?;
                let last = match !self.rest.starts_with("-]") && self.skip("-") {
                    true => self.character().filter(|last| *last >= first)?,
                    false => first,
                };
                contents.push_str(&range(first..=last));
            }
            if self.skip("]") {
                self.class(&contents);
                return Some(());
            }
        }
    }
}

#[cfg(test)]
mod tests;
