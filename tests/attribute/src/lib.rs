//! The `#[test]` attribute of the black-box cases, which makes a case wait for its turn in
//! `tarn_tests::schedule`. The standard harness still filters, captures output and reports.

use proc_macro::{Delimiter, Group, TokenStream, TokenTree};

/// Declares a case: `#[test]`, `#[test(Long)]` or `#[test(Sensitive)]`.
#[proc_macro_attribute]
pub fn test(weight: TokenStream, function: TokenStream) -> TokenStream {
    let weight = if weight.is_empty() {
        tokens("Normal")
    } else {
        weight
    };
    let mut signature = Vec::from_iter(function);
    let Some(TokenTree::Group(body)) = signature.pop() else {
        return tokens(r#"compile_error!("a case must be a function");"#);
    };

    let mut scheduled = tokens(&format!(
        "let _turn = ::tarn_tests::schedule::await_turn(::tarn_tests::schedule::Weight::{weight});"
    ));
    scheduled.extend(body.stream());
    let mut block = Group::new(Delimiter::Brace, scheduled);
    block.set_span(body.span());

    let mut case = tokens("#[::core::prelude::v1::test]");
    case.extend(signature);
    case.extend([TokenTree::from(block)]);
    case
}

fn tokens(code: &str) -> TokenStream {
    code.parse().expect("valid Rust")
}
