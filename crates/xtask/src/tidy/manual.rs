//! The manual lists every page in its summary, and has the pages that the product names. The pages
//! for contributors are outside of it.

use super::{File, Repository, Violations, pattern};

const SUMMARY: &str = "docs/SUMMARY.md";
/// The pages for contributors, which neither the book nor the packages have.
const DEVELOPMENT: &str = "docs/development/";

/// The paths of the pages that the summary lists.
fn listed_pages(summary: &str) -> Vec<String> {
    pattern(r"\]\((\S+\.md)\)")
        .captures_iter(summary)
        .map(|link| format!("docs/{}", &link[1]))
        .collect()
}

/// Finds pages that the book omits, links that leave it, and what only the repository's host can
/// show.
pub(super) fn check_book(repository: &Repository, violations: &mut Violations) {
    let listed = listed_pages(repository.file(SUMMARY).map_or("", |file| &file.text));
    let is_page =
        |file: &&File| file.name.starts_with("docs/") && !file.name.starts_with(DEVELOPMENT);
    let link = pattern(r"\]\(([\w/-]+\.md)[#)]");
    for page in repository.files.iter().filter(is_page) {
        if page.name != SUMMARY && !listed.contains(&page.name) {
            violations.add(&page.name, format!("is not in {SUMMARY}"));
        }
        if page.text.contains("](../") {
            violations.add(&page.name, "links to a file outside the book");
        }
        for found in link.captures_iter(&page.text) {
            let target = format!("docs/{}", &found[1]);
            if !repository.file(&target).as_ref().is_some_and(is_page) {
                violations.add(&page.name, format!("links to {target}, not to the book"));
            }
        }
        if page.text.contains("```mermaid") {
            violations.add(&page.name, "has a diagram that mdBook cannot draw");
        }
    }
}

/// Finds alerts, messages and packaged configs that name a page which does not exist.
pub(super) fn check_published_links(repository: &Repository, violations: &mut Violations) {
    // Tests read pages through `../docs`.
    let link = pattern(r#"(?:[\s("]|tarn/)(docs/[\w/-]+\.md)"#);
    for file in repository.files.iter().filter(|file| is_shipped(file)) {
        let lines = super::without_unit_tests(&file.text)
            .lines()
            .map(str::trim_start);
        let shown = lines.filter(|line| !line.starts_with("//") && !line.starts_with("#["));
        for found in shown.flat_map(|line| link.captures_iter(line)) {
            let page = &found[1];
            if repository.file(page).is_none() {
                violations.add(&file.name, format!("names {page}, which does not exist"));
            }
        }
    }
}

fn is_shipped(file: &File) -> bool {
    let is_product = file.name.starts_with("crates/") && !file.name.starts_with("crates/xtask/");
    let is_source = file.is_rust() && file.name.contains("/src/");
    (is_product && is_source) || file.name.starts_with("config/")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::violations_of;

    const CONTENTS: (&str, &str) = (
        SUMMARY,
        "# Guides\n- [E](emergency.md)\n# Concepts\n- [A](a.md)\n# Reference\n- [B](b.md)\n",
    );

    #[test]
    fn every_page_is_in_the_book_and_works_there() {
        let files = [
            CONTENTS,
            ("docs/a.md", "[config](../config)"),
            ("docs/b.md", "```mermaid"),
            ("docs/c.md", "[a](a.md) [d](d.md#e) [d](development/d.md)"),
            ("docs/development/d.md", "[a](../a.md)"),
            ("docs/emergency.md", ""),
        ];
        assert_eq!(
            violations_of(check_book, &files),
            [
                "docs/a.md: links to a file outside the book",
                "docs/b.md: has a diagram that mdBook cannot draw",
                "docs/c.md: is not in docs/SUMMARY.md",
                "docs/c.md: links to docs/d.md, not to the book",
                "docs/c.md: links to docs/development/d.md, not to the book",
            ]
        );
    }

    #[test]
    fn a_page_that_the_product_names_exists() {
        let files = [
            ("docs/limits.md", ""),
            ("config/alerts.yml", "# See docs/a.md and docs/limits.md."),
            (
                "crates/a/src/b.rs",
                "//! See docs/b.md.\nwarn(\"see docs/c.md\");",
            ),
        ];
        assert_eq!(
            violations_of(check_published_links, &files),
            [
                "config/alerts.yml: names docs/a.md, which does not exist",
                "crates/a/src/b.rs: names docs/c.md, which does not exist",
            ]
        );
    }
}
