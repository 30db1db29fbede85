//! Reduces the Unicode syntax of a pattern to ASCII. Topic and config names are ASCII, so the
//! result matches the same names, and a class such as `\p{L}` compiles to two ranges instead of
//! hundreds.

use std::convert::Infallible;
use std::fmt::Write;

use regex_syntax::ast::{self, Ast, ClassSetItem, ClassUnicode, Flag, FlagsItemKind, Span};
use regex_syntax::hir::{Class, HirKind};

use super::look_around::Masked;

/// A byte that no UTF-8 text contains.
const NEVER: &str = r"\xFF";

/// A pattern without Unicode syntax.
pub(super) struct Reduced {
    pub text: String,
    /// A class lost its non-ASCII members.
    pub is_ascii_only: bool,
}

/// Syntax errors are left in place for the compiler to report.
pub(super) fn reduce(pattern: &str) -> Reduced {
    let mut edits = Edits {
        pattern,
        replacements: Vec::new(),
        is_ascii_only: false,
    };
    if let Ok(ast) = ast::parse::Parser::new().parse(&Masked::new(pattern).text) {
        let Ok(()) = ast::visit(&ast, &mut edits);
    }
    let mut text = pattern.to_owned();
    for (span, replacement) in edits.replacements.iter().rev() {
        text.replace_range(span.start.offset..span.end.offset, replacement);
    }
    Reduced {
        text,
        is_ascii_only: edits.is_ascii_only,
    }
}

struct Edits<'a> {
    pattern: &'a str,
    /// In the order of the pattern.
    replacements: Vec<(Span, String)>,
    is_ascii_only: bool,
}

impl Edits<'_> {
    /// `(?)` is invalid, so `u` becomes `U`, which only swaps greediness.
    fn flags(&mut self, flags: &ast::Flags) {
        let mut items = flags.items.iter();
        if flags.flag_state(Flag::Unicode) == Some(true)
            && let Some(item) = items.find(|item| item.kind == FlagsItemKind::Flag(Flag::Unicode))
        {
            let instead = flags.flag_state(Flag::SwapGreed).map_or("U", |_| "");
            self.replacements.push((item.span, instead.to_owned()));
        }
    }

    fn class(&mut self, class: &ClassUnicode) {
        let written = &self.pattern[class.span.start.offset..class.span.end.offset];
        // The negation stays outside, because case folding applies before it.
        let negation = if class.is_negated() { "^" } else { "" };
        let Ok(members) = regex_syntax::parse(&format!("[{negation}{written}]")) else {
            return;
        };
        let mut ranges = String::new();
        let mut add = |start: char, end: char| {
            if start.is_ascii() {
                let (start, end) = (u32::from(start), u32::from(end).min(0x7F));
                // Writing to a string cannot fail.
                let _ = write!(ranges, r"\x{start:02X}-\x{end:02X}");
            }
        };
        match members.kind() {
            HirKind::Class(Class::Unicode(set)) => set.iter().for_each(|r| add(r.start(), r.end())),
            HirKind::Literal(one) => one.0.iter().for_each(|&b| add(b.into(), b.into())),
            _ => {}
        }
        self.is_ascii_only = true;
        self.replacements
            .push((class.span, format!("[{negation}{ranges}{NEVER}]")));
    }

    fn member(&mut self, literal: &ast::Literal) {
        if !literal.c.is_ascii() && literal.byte().is_none() {
            self.is_ascii_only = true;
            self.replacements.push((literal.span, NEVER.to_owned()));
        }
    }
}

impl ast::Visitor for &mut Edits<'_> {
    type Output = ();
    type Err = Infallible;

    fn finish(self) -> Result<(), Infallible> {
        Ok(())
    }

    fn visit_pre(&mut self, ast: &Ast) -> Result<(), Infallible> {
        match ast {
            Ast::Flags(set) => self.flags(&set.flags),
            Ast::Group(group) => group.flags().into_iter().for_each(|f| self.flags(f)),
            Ast::ClassUnicode(class) => self.class(class),
            _ => {}
        }
        Ok(())
    }

    fn visit_class_set_item_pre(&mut self, item: &ClassSetItem) -> Result<(), Infallible> {
        match item {
            ClassSetItem::Unicode(class) => self.class(class),
            ClassSetItem::Literal(literal) => self.member(literal),
            ClassSetItem::Range(range) => {
                self.member(&range.start);
                self.member(&range.end);
            }
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use crate::config::patterns::Patterns;

    /// Every pair of parts is compared with the Unicode engine that the first release used.
    #[test]
    fn ascii_names_match_as_in_unicode_mode() {
        let parts = [
            "",
            "(?u)",
            "(?iu)",
            "(?u-U)",
            "(?u:a)",
            "a-",
            "+",
            "|",
            "é?",
            "[é]",
            "[^é]",
            "[a-é]",
            r"\p{Lu}",
            r"\P{Lu}",
            r"[^\p{Ll}.]",
            r"\p{sc!=Greek}",
            r"\p{Zl}",
            r"[\pN--1]",
            r"\p{Nothing}",
            "[",
        ];
        let names = [
            "", "a", "A", "1", "2", ".", "a-", "A-", "a-B", "aB", "Ba", "AA", "_2",
        ];
        for pattern in parts
            .iter()
            .flat_map(|a| parts.map(|b| format!("{a}{b}")))
            .skip(1)
        {
            let ours = Patterns::new(&[&pattern]);
            let Ok(theirs) = regex::Regex::new(&format!("^(?:{pattern})$")) else {
                assert!(ours.is_err(), "{pattern}");
                continue;
            };
            let ours = ours.unwrap();
            for name in names {
                assert_eq!(
                    ours.matches(name),
                    theirs.is_match(name),
                    "{pattern} {name}"
                );
            }
        }
    }

    #[test]
    fn names_that_may_be_non_ascii_get_no_reduced_class() {
        let check = |pattern| Patterns::new(&[pattern]).unwrap().check_for_any_name();
        assert!(check("gr[üu]n").is_err() && check(r"(?!_)\pL+").is_err());
        assert!(check("grün-.*").is_ok());
    }
}
