//! Tables of documents that repeat tables of the code are equal to them: the protocol, the limits,
//! the wire forms of mirroring.

use std::collections::BTreeSet;

use super::{Repository, Violations, pattern};
use crate::{mirror_protocol_doc, protocol_doc};

/// The table of routes.
const ROUTES: &str = "crates/server/src/dispatch/routes.rs";
/// The golden bytes of the mirror protocol.
const GOLDEN: &str = "crates/wire/src/tests/golden.rs";

/// Compares docs/development/protocol.md with the table of routes.
pub(super) fn check_protocol(repository: &Repository, violations: &mut Violations) {
    let (Some(page), Some(routes)) = (repository.file(protocol_doc::PAGE), repository.file(ROUTES))
    else {
        return;
    };
    match protocol_doc::page(&routes.text) {
        Ok(made) if made == page.text => {}
        Ok(_) => violations.add(&page.name, "is old: cargo run -p xtask -- protocol-doc"),
        Err(error) => violations.add(ROUTES, error),
    }
}

/// Compares the blocks of mirror-protocol.md with the schemas, and its bytes with those of the
/// test.
pub(super) fn check_mirror_protocol(repository: &Repository, violations: &mut Violations) {
    let Some(page) = repository.file(mirror_protocol_doc::PAGE) else {
        return;
    };
    let schema = |name: &str| {
        let file = repository.file(&format!("{}{name}.msg", mirror_protocol_doc::SCHEMAS));
        file.map(|file| file.text.clone())
    };
    match mirror_protocol_doc::render(&page.text, &schema) {
        Ok(made) if made == page.text => {}
        Ok(_) => violations.add(&page.name, "is old: cargo run -p xtask -- protocol-doc"),
        Err(error) => violations.add(&page.name, error),
    }
    let Some(golden) = repository.file(GOLDEN) else {
        return;
    };
    let documented: BTreeSet<String> = words(r"\| `((?:[0-9a-f]{2})+)` \|", &page.text);
    let tests = golden.text.split("fn revisions_are_told_apart").next();
    let joined = pattern(r"\\\n\s*")
        .replace_all(tests.unwrap_or_default(), "")
        .into_owned();
    let tested: BTreeSet<String> = words(r#""((?:[0-9a-f]{2})+)""#, &joined);
    for bytes in tested.symmetric_difference(&documented) {
        let text = format!("the bytes {bytes} stand in only one of the page and {GOLDEN}");
        violations.add(&page.name, text);
    }
}

/// Compares each row of docs/limits.md that ends in `<!-- FILE CONSTANT -->` with that constant.
pub(super) fn check_limits(repository: &Repository, violations: &mut Violations) {
    let Some(page) = repository.file("docs/limits.md") else {
        return;
    };
    let row = pattern(r"^\|[^|]*\| ([\d,]+) ?(\w*) \|.*<!-- (\S+) (\w+) --> \|$");
    for found in page.text.lines().filter_map(|line| row.captures(line)) {
        let (path, name) = (format!("/{}", &found[3]), &found[4]);
        let unit = match &found[2] {
            "KiB" => " << 10",
            "MiB" => " << 20",
            "GiB" => " << 30",
            _ => "",
        };
        let documented = evaluate(&(found[1].replace(',', "") + unit));
        let constant = pattern(&format!(
            r"const {name}: \w+ = (?:Duration::from_secs\()?([^;)]+)"
        ));
        let files = repository.files.iter().filter(|f| f.name.ends_with(&path));
        let mut values = files.filter_map(|file| evaluate(&constant.captures(&file.text)?[1]));
        if !values.any(|value| Some(value) == documented) {
            let text = format!(
                "no constant {name} in {} has the documented value",
                &found[3]
            );
            violations.add(&page.name, text);
        }
    }
}

/// The value of an integer, a product of integers, or a left shift.
fn evaluate(expression: &str) -> Option<u64> {
    if let Some((value, bits)) = expression.split_once("<<") {
        return Some(evaluate(value)? << evaluate(bits)?);
    }
    let number = |text: &str| text.trim().replace('_', "").parse::<u64>().ok();
    expression.split('*').map(number).product()
}

fn words(of: &str, text: &str) -> BTreeSet<String> {
    pattern(of)
        .captures_iter(text)
        .map(|found| found[1].to_owned())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::violations_of;

    #[test]
    fn a_protocol_page_that_is_not_made_from_the_routes_is_found() {
        let files = [
            (protocol_doc::PAGE, "old\n"),
            (ROUTES, "route!(FetchRequest, h::fetch::handle),\n"),
        ];
        assert_eq!(
            violations_of(check_protocol, &files),
            ["docs/development/protocol.md: is old: cargo run -p xtask -- protocol-doc"]
        );
    }

    #[test]
    fn a_limit_that_differs_from_its_constant_is_found() {
        let page = "| a | 2 KiB | x <!-- l.rs A --> |\n| b | 1,000 | x <!-- l.rs B --> |\n\
            | c | 5 s | x <!-- l.rs C --> |\n| d | 1 | x <!-- l.rs D --> |\n";
        let code = "const A: usize = 2 * 1024;\nconst B: u32 = 1_001;\n\
            const C: Duration = Duration::from_secs(5);\n";
        let files = [("docs/limits.md", page), ("crates/a/src/l.rs", code)];
        assert_eq!(
            violations_of(check_limits, &files),
            [
                "docs/limits.md: no constant B in l.rs has the documented value",
                "docs/limits.md: no constant D in l.rs has the documented value",
            ]
        );
    }

    #[test]
    fn wire_forms_and_bytes_that_the_code_does_not_have_are_found() {
        let page = "<!-- message M -->\n```\nM\n  Old int8\n```\n| x | `00ff` |\n";
        let schema = "message M\nversions 0\nfields\n  New int8 0+\n";
        let files = [
            (mirror_protocol_doc::PAGE, page),
            ("crates/wire/schema/tarn/M.msg", schema),
            (GOLDEN, "golden(&m, \"00\\\n  fe\");\n"),
        ];
        assert_eq!(violations_of(check_mirror_protocol, &files).len(), 3);
    }
}
