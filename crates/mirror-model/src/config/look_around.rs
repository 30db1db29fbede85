//! Look-ahead and look-behind of java.util.regex, for an engine that has none because it matches in
//! linear time. Pure.
//!
//! A look-ahead behind text of one length, or a look-behind before such text, always looks from the
//! same place of a name. So it is a second expression that the name must match, or must not. That
//! covers `(?!_).*`, `orders-(?!tmp).*` and `.*(?<!-dlq)`; others are refused with their position.
//!
//! Not here: compiling and matching (`patterns`).

use regex_syntax::ParserBuilder;
use regex_syntax::ast::parse::Parser;
use regex_syntax::ast::{Ast, ErrorKind};

/// Most look-arounds in one list of patterns; the pattern is read once more for each.
pub(super) const LOOK_AROUNDS_MAX: usize = 64;

/// How a look-around opens, and an ordinary group that opens with as many bytes.
const OPENINGS: [(&str, &str); 4] = [
    ("(?=", "(?:"),
    ("(?!", "(?:"),
    ("(?<=", "(?U:"),
    ("(?<!", "(?U:"),
];

/// An expression that is searched for in a name, and whether it must be found.
pub(super) type Condition = (String, bool);

/// A pattern with ordinary groups in the place of its look-arounds; positions are the same.
pub(super) struct Masked {
    pub text: String,
    /// Where each look-around is, and how it opens.
    pub looks: Vec<(usize, &'static str)>,
}

impl Masked {
    /// Stops at one look-around more than a list may have.
    pub(super) fn new(pattern: &str) -> Masked {
        let (mut text, mut looks) = (pattern.to_owned(), Vec::new());
        while looks.len() <= LOOK_AROUNDS_MAX
            && text.contains("(?")
            && let Err(error) = Parser::new().parse(&text)
            && *error.kind() == ErrorKind::UnsupportedLookAround
            && let at = error.span().start.offset
            && let Some((opening, mask)) = OPENINGS.iter().find(|it| text[at..].starts_with(it.0))
        {
            text.replace_range(at..at + mask.len(), mask);
            looks.push((at, *opening));
        }
        Masked { text, looks }
    }

    /// The part of the pattern that consumes a name.
    pub(super) fn without_looks(&self) -> String {
        match &Parser::new().parse(&self.text) {
            Ok(Ast::Concat(concat)) => self.consumed(&concat.asts),
            _ => self.text.clone(),
        }
    }

    /// What a name has to fulfil to match the pattern, whose `ast` was read from the masked text.
    pub(super) fn conditions(&self, ast: &Ast) -> Result<Vec<Condition>, String> {
        let parts = match ast {
            Ast::Concat(concat) => concat.asts.as_slice(),
            one => std::slice::from_ref(one),
        };
        let mut conditions = vec![(format!("^(?:{})$", self.consumed(parts)), true)];
        for &(at, opening) in &self.looks {
            let refuse = |why: &str| format!("the look-around at position {} {why}", at + 1);
            let is_it = |part: &Ast| matches!(part, Ast::Group(it) if it.span.start.offset == at);
            let index = parts.iter().position(is_it).ok_or_else(|| {
                refuse(
                    "is inside a group, a repetition or an alternative; write a|b as two patterns, \
                     and ((?!x).)* as (?!.*x).*",
                )
            })?;
            let (before, group, after) = (&parts[..index], &parts[index], &parts[index + 1..]);
            let flags = self.consumed(before.iter().filter(|it| matches!(it, Ast::Flags(_))));
            let (group, is_behind) = (self.of(group), opening.contains('<'));
            let (between, expression, side) = if is_behind {
                let after = self.consumed(after);
                (
                    format!("{flags}{after}"),
                    format!("(?:{flags}{group}{after})$"),
                    "after",
                )
            } else {
                let before = self.consumed(before);
                (before.clone(), format!("^{before}{group}"), "before")
            };
            if !has_one_length(&between) {
                return Err(refuse(&format!(
                    "has text of varying length {side} it; move it, or use an exclude pattern"
                )));
            }
            conditions.push((expression, opening.ends_with('=')));
        }
        Ok(conditions)
    }

    fn of(&self, part: &Ast) -> &str {
        &self.text[part.span().start.offset..part.span().end.offset]
    }

    /// The text of the parts that are no look-arounds.
    fn consumed<'a>(&self, parts: impl IntoIterator<Item = &'a Ast>) -> String {
        let looks = |part: &Ast| self.looks.iter().any(|it| it.0 == part.span().start.offset);
        let consuming = parts.into_iter().filter(|part| !looks(part));
        consuming.map(|part| self.of(part)).collect()
    }
}

fn has_one_length(expression: &str) -> bool {
    let mut parser = ParserBuilder::new().unicode(false).utf8(false).build();
    parser.parse(expression).is_ok_and(|read| {
        let lengths = read.properties();
        lengths.minimum_len() == lengths.maximum_len()
    })
}
