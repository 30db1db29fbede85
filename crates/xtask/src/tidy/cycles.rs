//! The top-level modules of the mirror crates, `admin`, `copy-back` and `log` import each other
//! without cycles.

use std::collections::{BTreeMap, BTreeSet};

use super::{Repository, Violations, pattern};

/// The beginnings of the names of the crates that are checked.
const CRATES: &[&str] = &["mirror", "admin", "copy-back", "log"];

/// The modules that each top-level module of a crate imports.
type Imports = BTreeMap<String, BTreeSet<String>>;

/// Reports each module that imports itself through other modules.
pub(super) fn check(repository: &Repository, violations: &mut Violations) {
    for (name, imports) in imports_by_crate(repository) {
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
        let product = file.text.split("#[cfg(test)]\nmod tests {").next();
        let lines = product.unwrap_or_default().lines();
        let code = Vec::from_iter(lines.filter(|it| !it.trim_start().starts_with("//"))).join(" ");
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
}
