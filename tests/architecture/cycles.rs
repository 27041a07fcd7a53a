//! Keeps the top-level modules of each crate free of import cycles, as cargo does for the crates.
//! A top-level module includes all that is below it, except for tests.

use std::collections::{BTreeMap, BTreeSet};

use super::{Source, sources};

/// The top-level modules that each one uses.
type Imports = BTreeMap<String, BTreeSet<String>>;

#[test]
fn no_top_level_modules_import_each_other() {
    let sources = sources();
    let crates =
        BTreeSet::from_iter(sources.iter().filter_map(|it| it.path.iter().next()?.to_str()));
    for name in crates {
        let cycle = in_cycles(imports(name, &sources));
        assert!(cycle.is_empty(), "these modules of src/{name} import each other: {cycle:#?}");
    }
}

#[test]
fn the_folders_of_engine_are_in_the_order_of_its_table() {
    let table =
        include_str!("../../src/engine/lib.rs").lines().filter(|it| it.starts_with("//! |"));
    let cells = table.filter_map(|row| row.split('|').nth(1));
    let order = Vec::from_iter(cells.skip(2).flat_map(words));
    let place = |module: &String| order.iter().position(|it| it == module).expect(module);
    let imports = imports("engine", &sources());
    assert_eq!(imports.len(), order.len());
    for (user, used) in &imports {
        assert_eq!(used.iter().find(|it| place(it) > place(user)), None, "{user} uses it");
    }
}

#[test]
fn each_kind_of_import_is_found() {
    let is_cycle = |path: &str, text: &str| {
        let root = Source::new("c/lib", "pub use low::Floor;\npub use high::{Roof, Tile};");
        let high = Source::new("c/high", "use crate::Floor;");
        !in_cycles(imports("c", &[root, high, Source::new(path, text)])).is_empty()
    };
    assert!(is_cycle("c/low/a", "fn f() { crate::high::g() }"));
    assert!(is_cycle("c/low/a", "use crate::{\n    low::{A, B},\n    Tile,\n};"));
    assert!(is_cycle("c/low/a", "use super::super::high::Roof;"));
    assert!(is_cycle("c/low/mod", "use super::high::Roof;"));
    assert!(!is_cycle("c/low/a", "use super::high::Sibling;"));
    assert!(!is_cycle("c/low/a", "#[cfg(doc)]\nuse crate::Roof;"));
    assert!(!is_cycle("c/low/tests", "use crate::Roof;"));
}

/// Returns the imports between the top-level modules of a folder of `src`.
fn imports(name: &str, sources: &[Source]) -> Imports {
    let mut root = String::new();
    let mut code = BTreeMap::<_, String>::new();
    for source in sources.iter().filter(|it| it.path.starts_with(name)) {
        let path = source.path.iter().skip(1).filter_map(|part| part.to_str());
        let module = Vec::from_iter(path.filter(|part| *part != "mod"));
        let text = source.without_tests().replace("#[cfg(doc)]\nuse crate::", "");
        match module[..] {
            [] | ["lib" | "internal"] => root += &text,
            _ if text.is_empty() => {}
            [top, ..] => {
                let text = text.replace(&"super::".repeat(module.len()), "crate::");
                *code.entry(top).or_default() += &text.replace("crate::cli::", "crate::");
            }
        }
    }
    // A name is that of a module, or the crate's root imports it from one.
    let module_of = |name: &str| {
        let mut imports = root.split("use ").skip(1).filter_map(|rest| rest.split(';').next());
        let import = imports.find(|import| words(import).any(|word| word == name));
        let from = import.and_then(|import| words(import).find(|word| *word != "crate"));
        [Some(name), from].into_iter().flatten().find(|it| code.contains_key(it)).map(str::to_owned)
    };
    let used_by = |user: &str, code: &str| {
        let used = code.split("crate::").skip(1).flat_map(first_segments).filter_map(module_of);
        used.filter(|used| used != user).collect()
    };
    code.iter().map(|(user, code)| ((*user).to_owned(), used_by(user, code))).collect()
}

/// Returns the imports that are in a cycle, or between two.
fn in_cycles(mut imports: Imports) -> Imports {
    let is_outside = |all: &Imports, module: &String| {
        all[module].is_empty() || !all.values().any(|used| used.contains(module))
    };
    while let Some(module) = imports.keys().find(|it| is_outside(&imports, it)).cloned() {
        imports.remove(&module);
        for used in imports.values_mut() {
            _ = used.remove(&module);
        }
    }
    imports
}

/// Returns the first segment of the path with which a text begins, or of each path in its braces.
fn first_segments(text: &str) -> Vec<&str> {
    let paths = text.strip_prefix('{').and_then(|list| list.split(';').next());
    let paths = paths.map_or(vec![text], |list| list.split(',').collect());
    paths.into_iter().filter_map(|path| words(path).next()).collect()
}

pub(super) fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|it: char| !it.is_alphanumeric() && it != '_').filter(|word| !word.is_empty())
}
