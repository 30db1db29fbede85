//! The manual lists every page in its summary, and keeps the pages that releases name, if only as
//! redirects. The pages for contributors are outside of it.

use super::{File, Repository, Violations, pattern};

const SUMMARY: &str = "docs/SUMMARY.md";
const BOOK: &str = "book.toml";
/// The pages for contributors, which neither the book nor the packages have.
const DEVELOPMENT: &str = "docs/development/";

/// The pages that alerts, messages and packaged configs name, each with a subject that their
/// readers look for. Never remove a row: installed copies outlive a release. If a page goes, the
/// target of its redirect must have the subject.
const PUBLISHED_LINKS: &[(&str, &str)] = &[
    ("docs/configuration.md", "## Broker configs"),
    ("docs/install.md", "form a cluster"),
    ("docs/limits.md", "connections"),
    ("docs/metrics.md", "## Alerts"),
    ("docs/metrics.md", "TLS"),
    ("docs/mirror-security.md", "## SASL"),
    ("docs/mirror-security.md", "## ACL sync"),
    ("docs/moving-clients.md", "HAProxy"),
    ("docs/security.md", "ACL sync"),
    ("docs/security.md", "config.providers"),
];

/// The paths of the pages that the summary lists.
fn listed_pages(summary: &str) -> Vec<String> {
    pattern(r"\]\((\S+\.md)\)")
        .captures_iter(summary)
        .map(|link| format!("docs/{}", &link[1]))
        .collect()
}

fn text_of<'a>(repository: &'a Repository, name: &str) -> &'a str {
    repository.file(name).map_or("", |file| &file.text)
}

/// The path of each page that has gone, with the path of the page that replaces it.
fn redirects(repository: &Repository) -> Vec<(String, String)> {
    pattern(r#"(?m)^"/([\w-]+)\.html" = "([\w-]+)\.html"$"#)
        .captures_iter(text_of(repository, BOOK))
        .map(|row| {
            (
                format!("docs/{}.md", &row[1]),
                format!("docs/{}.md", &row[2]),
            )
        })
        .collect()
}

/// Finds pages that the book omits, links and redirects that leave it, and what only the
/// repository's host can show.
pub(super) fn check_book(repository: &Repository, violations: &mut Violations) {
    let listed = listed_pages(text_of(repository, SUMMARY));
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
    for (former, target) in redirects(repository) {
        if listed.contains(&former) || !listed.contains(&target) {
            violations.add(BOOK, format!("cannot redirect {former} to {target}"));
        }
    }
}

/// Finds published links that lead nowhere, and new ones that are not listed yet.
pub(super) fn check_published_links(repository: &Repository, violations: &mut Violations) {
    let redirects = redirects(repository);
    let replacement = |page: &str| {
        let redirect = redirects.iter().find(|(former, _)| former == page);
        redirect.map(|(_, target)| target.as_str())
    };
    for (published, subject) in PUBLISHED_LINKS {
        let page = replacement(published).unwrap_or(published);
        if !text_of(repository, page).contains(subject) {
            violations.add(
                page,
                format!("lacks \"{subject}\", for which a release names it"),
            );
        }
    }
    // Tests read pages through `../docs`.
    let link = pattern(r#"(?:[\s("]|tarn/)(docs/[\w/-]+\.md)"#);
    for file in repository.files.iter().filter(|file| is_shipped(file)) {
        let lines = super::without_unit_tests(&file.text)
            .lines()
            .map(str::trim_start);
        let shown = lines.filter(|line| !line.starts_with("//") && !line.starts_with("#["));
        for found in shown.flat_map(|line| link.captures_iter(line)) {
            let page = &found[1];
            if let Some(target) = replacement(page) {
                violations.add(&file.name, format!("names {page}, which is now {target}"));
            } else if !PUBLISHED_LINKS.iter().any(|(listed, _)| *listed == page) {
                violations.add(
                    &file.name,
                    format!("names {page}: add it to PUBLISHED_LINKS"),
                );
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
            (BOOK, "\"/a.html\" = \"b.html\"\n\"/e.html\" = \"c.html\"\n"),
        ];
        assert_eq!(
            violations_of(check_book, &files),
            [
                "book.toml: cannot redirect docs/a.md to docs/b.md",
                "book.toml: cannot redirect docs/e.md to docs/c.md",
                "docs/a.md: links to a file outside the book",
                "docs/b.md: has a diagram that mdBook cannot draw",
                "docs/c.md: is not in docs/SUMMARY.md",
                "docs/c.md: links to docs/d.md, not to the book",
                "docs/c.md: links to docs/development/d.md, not to the book",
            ]
        );
    }

    #[test]
    fn a_published_link_is_listed_and_keeps_its_subject() {
        let subjects = String::from_iter(PUBLISHED_LINKS.iter().map(|(_, subject)| *subject));
        let mut files = vec![
            ("docs/install.md", "# Installing"),
            (BOOK, "\"/limits.html\" = \"nodes.html\"\n"),
            ("config/alerts.yml", "# See docs/a.md and docs/limits.md."),
            (
                "crates/a/src/b.rs",
                "//! See docs/b.md.\nwarn(\"see docs/c.md\");",
            ),
        ];
        files.extend(PUBLISHED_LINKS.iter().map(|(page, _)| (*page, &*subjects)));
        assert_eq!(
            violations_of(check_published_links, &files),
            [
                "config/alerts.yml: names docs/a.md: add it to PUBLISHED_LINKS",
                "config/alerts.yml: names docs/limits.md, which is now docs/nodes.md",
                "crates/a/src/b.rs: names docs/c.md: add it to PUBLISHED_LINKS",
                "docs/install.md: lacks \"form a cluster\", for which a release names it",
                "docs/nodes.md: lacks \"connections\", for which a release names it",
            ]
        );
    }
}
