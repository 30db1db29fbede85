//! Aliases and limits. The tests of the mirrors file cover the other dialect.

use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};

use super::*;

/// The line and message of the error, or the documents in the style of a flow.
fn read(text: &str) -> String {
    fn show(node: &Node) -> String {
        match &node.value {
            Value::Null => "~".to_owned(),
            Value::Text(text) => format!("'{text}'"),
            Value::List(items) => format!("[{}]", Vec::from_iter(items.iter().map(show)).join(",")),
            Value::Map(entries) => {
                let entries = entries
                    .iter()
                    .map(|(key, it)| format!("{key}:{}", show(it)));
                format!("{{{}}}", Vec::from_iter(entries).join(","))
            }
        }
    }
    match parse(text, Dialect::Kubernetes) {
        Ok(documents) => documents.iter().map(show).collect(),
        Err(error) => format!("{}: {}", error.line, error.message),
    }
}

#[test]
fn a_resource_may_have_aliases_tags_and_several_documents() {
    for (text, expected) in [
        (
            "a/b: &x [007, 1.10]\nc: *x",
            "{a/b:['007','1.10'],c:['007','1.10']}",
        ),
        ("a: !!str null\nb: null\nc:", "{a:'null',b:~,c:~}"),
        ("a: 1\n---\n---\nb: 2 # \u{fffd}", "{a:'1'}{b:'2'}"),
        ("a: &x [*x]", "1: an alias is inside its own anchor"),
        ("a: 1\na: 2", "2: a is given twice"),
    ] {
        assert_eq!(read(text), expected);
    }
}

#[test]
fn aliases_cannot_exceed_a_limit() {
    let chain = |first: &str, width: usize, lines: usize| {
        let line = |n: usize| format!("- &a{} [{}]\n", n + 1, format!("*a{n},").repeat(width));
        format!("- &a0 {first}\n{}", String::from_iter((0..lines).map(line)))
    };
    for (text, limit) in [
        (chain("x", 9, 9), "more than 500000 keys and values"),
        (chain(&"x".repeat(1000), 9, 9), "more than 16 MiB of text"),
        (chain("x", 1, 40), "the limit is 32 levels"),
    ] {
        assert!(read(&text).ends_with(limit), "{limit}");
    }
}

proptest! {
    #![proptest_config(Config {
        rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default()
    })]

    #[test]
    fn no_text_causes_a_panic_or_an_error_with_a_value(
        text in r#"(&a |\*a|!t |- |\? |k: |<<: |[\[\]{},|>#'" ]|---|\n|\n  |s3cret\?){0,24}"#
    ) {
        let error = parse(&text, Dialect::Mirrors).err();
        prop_assert!(!error.is_some_and(|it| it.message.contains("s3cret")));
        read(&text);
    }
}
