//! What the crates share with each other, but do not promise to programs, is in the one module
//! `internal` of each crate. Only a member of a public type cannot be there, and is hidden where it is.

use crate::{Source, sources};

/// Returns the first line of each item that is marked as hidden, with its indentation.
fn hidden_items(source: &Source) -> impl Iterator<Item = &str> {
    let is_item = |line: &&str| line.trim_start().starts_with(char::is_alphabetic);
    source.text.split("#[doc(hidden)]").skip(1).filter_map(move |rest| rest.lines().find(is_item))
}

#[test]
fn hidden_types_and_functions_are_in_the_module_internal() {
    let sources = sources();
    let items = sources.iter().flat_map(|it| hidden_items(it).map(|item| (&it.path, item)));
    let (modules, strays): (Vec<_>, Vec<_>) = items
        .filter(|(_, item)| item.starts_with("pub "))
        .partition(|(_, item)| *item == "pub mod internal;");
    assert!(!modules.is_empty());
    assert!(strays.is_empty(), "export these from `internal.rs` instead: {strays:#?}");
}
