//! A compact notation for the long lists of headers and parameters that the gate accepts.

/// Names, separated by blanks. One that ends in `*` stands for all that begin so.
pub(super) type Names = &'static str;

pub(super) fn contains(names: Names, name: &str) -> bool {
    names.split_ascii_whitespace().any(|listed| match listed.strip_suffix('*') {
        Some(start) => name.starts_with(start),
        None => listed == name,
    })
}
