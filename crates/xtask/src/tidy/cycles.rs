//! The top-level modules of the mirror crates, `admin`, `copy-back` and `log` import each other
//! without cycles. In `copy-back`, all files do.

use std::collections::{BTreeMap, BTreeSet};

use super::{Repository, Violations, pattern};

/// The sources of the crate in which each file is checked.
const CHECKED_BY_FILE: &str = "crates/copy-back/src/";

/// The beginnings of the names of the crates that are checked.
const CRATES: &[&str] = &["mirror", "admin", "copy-back", "log"];

/// The modules that each top-level module of a crate imports.
type Imports = BTreeMap<String, BTreeSet<String>>;

/// Reports each module that imports itself through other modules.
pub(super) fn check(repository: &Repository, violations: &mut Violations) {
    let by_file = ("copy-back".to_owned(), imports_by_file(repository));
    for (name, imports) in imports_by_crate(repository).into_iter().chain([by_file]) {
        for (module, direct) in &imports {
            if let Some(next) = direct.iter().find(|it| reaches(&imports, it, module)) {
                let text = format!("module {module} imports {next}, which depends on it");
                violations.add(&format!("crates/{name}"), text);
            }
        }
    }
}

fn imports_by_crate(repository: &Repository) -> BTreeMap<String, Imports> {
    let source = pattern(r"^crates/([\w-]+)/src/(\w+)(/.*)?\.rs$");
    let path = pattern(r"\b(crate::|(?:super::)+)(\w+|\{[^;]*)");
    let listed = pattern(r"[{,]\s*(\w+)");
    let mut crates: BTreeMap<String, Imports> = BTreeMap::new();
    for file in &repository.files {
        let found = source.captures(&file.name);
        let Some(found) = found.filter(|it| CRATES.iter().any(|name| it[1].starts_with(name)))
        else {
            continue;
        };
        let depth = 1 + found
            .get(3)
            .map_or(0, |it| it.as_str().matches('/').count());
        let code = product_code(&file.text);
        let imports = crates.entry(found[1].to_owned()).or_default();
        let imports = imports.entry(found[2].to_owned()).or_default();
        for used in path.captures_iter(&code) {
            if &used[1] == "crate::" || used[1].matches("super").count() == depth {
                let list = format!(",{}", &used[2]);
                imports.extend(listed.captures_iter(&list).map(|it| it[1].to_owned()));
            }
        }
        imports.remove(&found[2]);
    }
    crates
}

/// The text on one line, without its comments and tests.
fn product_code(text: &str) -> String {
    let product = text.split("#[cfg(test)]\nmod tests {").next();
    let lines = product.unwrap_or_default().lines();
    Vec::from_iter(lines.filter(|it| !it.trim_start().starts_with("//"))).join(" ")
}

fn imports_by_file(repository: &Repository) -> Imports {
    let path = pattern(r"\b((?:crate|self|super)(?:::\w+)*)::(\w+|\{[^;]*\})");
    let mut sources = BTreeMap::new();
    for file in &repository.files {
        let name = file.name.strip_prefix(CHECKED_BY_FILE);
        if let Some(module) = name.and_then(|it| it.strip_suffix(".rs")) {
            sources.insert(module.replace('/', "::"), product_code(&file.text));
        }
    }
    let mut imports = Imports::new();
    for (module, code) in &sources {
        let direct = imports.entry(module.clone()).or_default();
        for used in path.captures_iter(code) {
            for item in used[2].split(',') {
                let item = item.split([' ', '{', '}']).find(|it| !it.is_empty());
                let written = format!("{}::{}", &used[1], item.unwrap_or_default());
                direct.extend(resolve(module, &written, &sources));
            }
        }
        direct.remove(module);
    }
    imports
}

/// The module with a file of its own that contains what `module` has `written` as a path.
fn resolve(module: &str, written: &str, sources: &BTreeMap<String, String>) -> Option<String> {
    let mut parts = Vec::from_iter(module.split("::"));
    for part in written.split("::") {
        match part {
            "crate" => parts.clear(),
            "super" => drop(parts.pop()),
            "self" => {}
            _ => parts.push(part),
        }
    }
    let mut prefixes = (1..=parts.len()).rev().map(|end| parts[..end].join("::"));
    prefixes.find(|it| sources.contains_key(it))
}

fn reaches(imports: &Imports, from: &str, to: &str) -> bool {
    let (mut seen, mut pending) = (BTreeSet::new(), vec![from]);
    while let Some(module) = pending.pop() {
        if seen.insert(module) {
            pending.extend(
                imports
                    .get(module)
                    .into_iter()
                    .flatten()
                    .map(String::as_str),
            );
        }
    }
    seen.contains(to)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::violations_of;

    #[test]
    fn a_cycle_through_submodules_is_found() {
        let found = |last: &str| {
            let files = [
                ("crates/mirror/src/a.rs", "use crate::{b::B, d};"),
                (
                    "crates/mirror/src/b/part.rs",
                    "fn f() { super::super::c::g() }",
                ),
                ("crates/mirror/src/c/part.rs", last),
            ];
            violations_of(check, &files)
        };
        assert_eq!(found("// crate::a\nuse super::a;"), [""; 0]);
        assert_eq!(
            found("use crate::a::A;"),
            [
                "crates/mirror: module a imports b, which depends on it",
                "crates/mirror: module b imports c, which depends on it",
                "crates/mirror: module c imports a, which depends on it"
            ]
        );
    }

    #[test]
    fn a_cycle_between_the_files_of_one_module_is_found_in_copy_back() {
        let found = |last: &str| {
            let files = [
                ("crates/copy-back/src/a.rs", "use self::run::b::B;"),
                ("crates/copy-back/src/a/run.rs", "mod b; mod c;"),
                (
                    "crates/copy-back/src/a/run/b.rs",
                    "use crate::a::run::{c, D};",
                ),
                ("crates/copy-back/src/a/run/c.rs", last),
            ];
            violations_of(check, &files).len()
        };
        assert_eq!(found("pub(super) use super::D;"), 0);
        assert_eq!(found("use super::b::{self, B};"), 2);
        assert_eq!(found("fn f(_: crate::a::A) {}"), 3);
    }
}
