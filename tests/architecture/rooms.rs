//! Keeps the modules of the large crates free of circles, as cargo does for the crates themselves.
//! A *room* is a module at the top of a crate, with all that is below it.

use super::{Source, sources};

/// The rooms of each crate. Outside its tests, a room may use only those that come before it.
const ROOMS: &[(&str, &[&str])] = &[
    ("files", &["protocol", "content", "tables", "store", "snapshot"]),
    (
        "host",
        &[
            "environment",
            "config",
            "error",
            "members",
            "monitoring",
            "http",
            "founding",
            "admin",
            "hosted",
            "serve",
            "run",
        ],
    ),
    (
        "daemon",
        &[
            "config",
            "clients",
            "idle_uploads",
            "s3",
            "api",
            "hosting",
            "server",
            "salvage",
            "durable",
            "renewal",
        ],
    ),
];

#[test]
fn a_room_uses_only_those_before_it() {
    let sources = sources();
    let faults: Vec<_> =
        ROOMS.iter().flat_map(|(name, rooms)| faults(name, rooms, &sources)).collect();
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn each_way_into_a_later_room_is_found() {
    let count = |path: &str, text: &str| {
        let root = Source::new("c/lib", "pub use low::Floor;\npub use high::{Roof, Tile};");
        faults("c", &["low", "high"], &[root, Source::new(path, text)]).len()
    };
    assert_eq!(count("c/high/a", "use crate::low::Floor;"), 0);
    assert_eq!(count("c/low/a", "fn f() { crate::high::g() }"), 1);
    assert_eq!(count("c/low/a", "use crate::{\n    low::{A, B},\n    Tile,\n};"), 1);
    assert_eq!(count("c/low/a", "use super::super::high::Roof;"), 1);
    assert_eq!(count("c/low/mod", "use super::high::Roof;"), 1);
    assert_eq!(count("c/low/a", "use super::high::Sibling;"), 0);
    assert_eq!(count("c/low/a", "#[cfg(doc)]\nuse crate::Roof;"), 0);
    assert_eq!(count("c/low/tests", "use crate::Roof;"), 0);
    assert_eq!(count("c/loose", "fn f() {}"), 1);
}

/// Describes each source of a crate that is in no room, or that uses a later one.
fn faults(name: &str, rooms: &[&str], sources: &[Source]) -> Vec<String> {
    let (roots, modules): (Vec<_>, Vec<_>) = sources
        .iter()
        .filter(|source| source.path.starts_with(name) && !source.without_tests().is_empty())
        .partition(|source| source.path.ends_with("lib") || source.path.ends_with("internal"));
    let root = roots.iter().map(|source| &*source.text).collect::<String>();
    assert!(!root.is_empty(), "there is no crate in src/{name}");
    let mut faults = Vec::new();
    for source in modules {
        let path = source.path.display();
        let module: Vec<_> = source.path.iter().skip(1).filter(|part| *part != "mod").collect();
        let Some(own) = rooms.iter().position(|room| module[0] == *room) else {
            faults.push(format!("src/{path} is in none of the rooms {rooms:?}"));
            continue;
        };
        let code = source.without_tests().replace("#[cfg(doc)]\nuse crate::", "");
        let code = code.replace(&"super::".repeat(module.len()), "crate::");
        for used in code.split("crate::").skip(1).flat_map(first_segments) {
            if room_of(used, rooms, &root) > Some(own) {
                faults.push(format!("src/{path} uses `{used}`, which comes later in {rooms:?}"));
            }
        }
    }
    faults
}

/// Returns the first segment of the path with which a text begins, or of each path in its braces.
fn first_segments(text: &str) -> Vec<&str> {
    let paths = text.strip_prefix('{').and_then(|list| list.split(';').next());
    let paths = paths.map_or(vec![text], |list| list.split(',').collect());
    paths.into_iter().filter_map(|path| words(path).next()).collect()
}

/// Returns the position of the room that has this name, or from which the crate's root imports it.
fn room_of(name: &str, rooms: &[&str], root: &str) -> Option<usize> {
    let position = |word: &str| rooms.iter().position(|room| *room == word);
    let mut imports = root.split("use ").skip(1).filter_map(|rest| rest.split(';').next());
    position(name).or_else(|| {
        let import = imports.find(|import| words(import).any(|word| word == name))?;
        words(import).find_map(position)
    })
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|it: char| !it.is_alphanumeric() && it != '_').filter(|word| !word.is_empty())
}
