//! A compact notation for the long lists of headers and parameters that the S3 API accepts.

/// Names separated by spaces. A name that ends in `*` matches every name with that prefix.
pub(super) type Names = &'static str;

/// Returns whether `name` matches one of `names`. The comparison is case-sensitive.
pub(super) fn contains(names: Names, name: &str) -> bool {
    names.split_ascii_whitespace().any(|listed| match listed.strip_suffix('*') {
        Some(start) => name.starts_with(start),
        None => listed == name,
    })
}
