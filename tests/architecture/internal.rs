//! What the crates share with each other, but do not promise to programs, is in the one module
//! `internal` of each crate. For the methods of a public type, that module has an extension trait.

use crate::{Source, sources};

/// All fields of `Answer` are public, so hiding them any further would break a program that builds
/// one with `..Default::default()`.
pub(super) const RELEASED_FIELDS: &str = "why/answer";

/// Returns the first line of each item that is marked as hidden.
fn hidden_items(source: &Source) -> impl Iterator<Item = &str> {
    let rests = source.text.split("#[doc(hidden)]").skip(1);
    rests.filter_map(|it| it.lines().map(str::trim).find(|it| it.starts_with(char::is_alphabetic)))
}

#[test]
fn hidden_items_are_in_the_module_internal() {
    let sources = sources();
    let items = sources.iter().flat_map(|it| hidden_items(it).map(|item| (&it.path, item)));
    let (modules, strays): (Vec<_>, Vec<_>) = items
        .filter(|(path, item)| item.starts_with("pub ") && !path.ends_with(RELEASED_FIELDS))
        .partition(|(_, item)| item.starts_with("pub mod internal"));
    assert!(!modules.is_empty());
    assert!(strays.is_empty(), "export these from `internal.rs` instead: {strays:#?}");
}
