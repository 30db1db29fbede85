//! Topic patterns: a name, or a regular expression that must match the whole name. Pure.
//!
//! Not here: resolving patterns at a Tarn, where the broker does it.

use tarn_mirror_model::config::patterns::Patterns;

use crate::error::AdminError;

/// Parts of a comma list, trimmed, empty ones dropped.
pub fn comma_list(text: &str) -> Vec<String> {
    text.split(',')
        .map(str::trim)
        .filter(|part| !part.is_empty())
        .map(str::to_owned)
        .collect()
}

/// Checks that a broker would accept the pattern.
pub fn check_pattern(pattern: &str) -> Result<(), AdminError> {
    compile(pattern).map(drop)
}

fn compile(pattern: &str) -> Result<Patterns, AdminError> {
    Patterns::new(&[pattern]).map_err(|error| AdminError::InvalidArgument(error.to_string()))
}

/// Names that one of `patterns` equals or matches, sorted, without those that `exclude` matches.
pub(crate) fn select<'a>(
    names: impl Iterator<Item = &'a str>,
    patterns: &[String],
    exclude: &[String],
) -> Vec<String> {
    let compile_all = |list: &[String]| {
        list.iter()
            .filter_map(|p| compile(p).ok())
            .collect::<Vec<_>>()
    };
    let (wanted, unwanted) = (compile_all(patterns), compile_all(exclude));
    let matches = |list: &[Patterns], name: &str| list.iter().any(|it| it.matches(name));
    let mut out: Vec<String> = names
        .filter(|name| matches(&wanted, name) && !matches(&unwanted, name))
        .map(str::to_owned)
        .collect();
    out.sort();
    out.dedup();
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_whole_names_only() {
        let names = ["foo", "foo2", "bar", "xfoo"];
        let chosen = select(names.into_iter(), &["foo|bar".into()], &[]);
        assert_eq!(chosen, ["bar", "foo"]);
    }

    #[test]
    fn exclude_wins() {
        let names = ["orders-a", "orders-tmp", "x"];
        assert_eq!(
            select(names.into_iter(), &["orders-.*".into()], &[".*-tmp".into()]),
            ["orders-a"]
        );
    }

    #[test]
    fn an_invalid_pattern_is_named_with_its_reason() {
        assert_eq!(
            compile("a(").unwrap_err().to_string(),
            "Invalid topic pattern 'a(': unclosed group"
        );
        assert!(
            compile("*")
                .unwrap_err()
                .to_string()
                .starts_with("Invalid topic pattern '*': repetition operator")
        );
        assert!(compile("a)|(b").is_err());
    }

    #[test]
    fn comma_lists_are_trimmed() {
        assert_eq!(comma_list(" a, ,b,"), ["a", "b"]);
    }
}
