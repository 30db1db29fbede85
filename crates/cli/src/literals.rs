//! Recognizes names and passwords that look like the syntax of another tool. Brokers take them
//! literally, so an ACL or a user would not be the one that the operator meant.

use tarn_security::acl::{Acl, PatternType};

/// What a text seems to be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lookalike {
    Wildcard,
    Expression,
    List,
    Quoted,
    Variable,
}

impl Lookalike {
    pub(crate) fn of_name(name: &str) -> Option<Lookalike> {
        if name.contains('*') {
            Some(Lookalike::Wildcard)
        } else if name.contains("${") || name.contains("{{") || name.starts_with('$') {
            Some(Lookalike::Variable)
        } else if name.contains(['?', '|', '^', '[', '{']) || name.contains(".+") {
            Some(Lookalike::Expression)
        } else if is_quoted(name) {
            Some(Lookalike::Quoted)
        } else {
            // A distinguished name has commas, too.
            let is_list = name.contains([',', ';', ' ']) && !name.contains('=');
            (is_list || name.contains("User:")).then_some(Lookalike::List)
        }
    }

    pub(crate) fn explain(self, name: &str) -> String {
        let (what, advice) = match self {
            Lookalike::Wildcard | Lookalike::Expression => (
                "a pattern",
                "An ACL takes only * alone, or a resource's prefix",
            ),
            Lookalike::List => ("a list or a principal", "Give each name separately"),
            Lookalike::Quoted => ("quoted text", "Remove the quotes or white space"),
            Lookalike::Variable => ("a variable", "Let the shell expand it"),
        };
        format!("{name:?} is one literal name, not {what}. {advice}")
    }
}

fn is_quoted(text: &str) -> bool {
    text != text.trim() || (text.starts_with(['"', '\'']) && text.ends_with(['"', '\'']))
}

/// The fields of an ACL that seem to mean something else.
pub(crate) fn in_acl(acl: &Acl) -> Vec<(Lookalike, &str)> {
    let user = acl.principal.split_once(':').map(|(_, name)| name);
    let is_all = acl.resource_name == "*" && acl.pattern_type == PatternType::Literal;
    let resource = (!is_all).then_some(acl.resource_name.as_str());
    let names = user.filter(|name| *name != "*").into_iter().chain(resource);
    names
        .filter_map(|name| Some((Lookalike::of_name(name)?, name)))
        .collect()
}

/// Warns once of each doubtful field of `acls`.
pub(crate) fn warn_of_acls(acls: &[Acl]) {
    let found = acls.iter().flat_map(in_acl);
    let mut texts =
        std::collections::BTreeSet::from_iter(found.map(|(kind, name)| kind.explain(name)));
    for acl in acls
        .iter()
        .filter(|acl| !acl.principal.starts_with("User:"))
    {
        let principal = acl.principal.as_str();
        texts.insert(format!(
            "{principal:?} matches no user, whose form is User:NAME"
        ));
    }
    for text in texts {
        eprintln!("Warning: {text}");
    }
}

fn has_foreign_syntax(password: &str) -> bool {
    let is_comment = |word: &str| word.starts_with(['#', ';']) || word.starts_with("//");
    is_quoted(password)
        || password.split_whitespace().skip(1).any(is_comment)
        || ["${", "{{", "\\", "password="]
            .iter()
            .any(|mark| password.contains(mark))
        || password.ends_with([',', ';'])
}

/// The warning is the same for every reason, because it must not describe the password.
pub(crate) fn warn_of_password(origin: &str, password: &str) {
    if has_foreign_syntax(password) {
        eprintln!(
            "Warning: {origin}: the password is taken literally, including white space around it \
             and what looks like a comment, quotes, an escape, a variable or a separator"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_syntax_is_recognized_and_ordinary_text_is_not() {
        for name in [
            "a-*",
            "a.+",
            "a|b",
            "a,b",
            "a b",
            "User:a",
            "CN=a,User:CN=b",
            "'a'",
            "a ",
            "$A",
        ] {
            assert!(Lookalike::of_name(name).is_some(), "{name}");
        }
        for name in [
            "a.b-c_d",
            "archive:m",
            "CN=a b,O=c",
            "a/host@REALM",
            "host$",
        ] {
            assert_eq!(Lookalike::of_name(name), None, "{name}");
        }
        for password in [
            "a  # b",
            "a ; b",
            "\"a\"",
            "${A}",
            "a\\n",
            "a,",
            "[password=a]",
        ] {
            assert!(has_foreign_syntax(password), "{password}");
        }
        for password in ["a#b", "#a", "a b", "YQ==", "a*$b"] {
            assert!(!has_foreign_syntax(password), "{password}");
        }
    }
}
