//! The golden files of a release must never change. This test checks their hashes, because other
//! tests could write them again.

use std::fs;

use ring::digest::{SHA256, digest};

use crate::facts::golden;

/// `sealed.txt` is the output of `sha256sum` in `tests/golden`. No test writes it.
#[test]
fn golden_files_of_the_releases_are_unchanged() {
    for line in include_str!("../golden/sealed.txt").lines() {
        let (sealed, path) = line.split_once("  ").unwrap();
        let bytes = fs::read(golden(path)).unwrap_or_else(|error| panic!("{path}: {error}"));
        let hash: String =
            digest(&SHA256, &bytes).as_ref().iter().map(|it| format!("{it:02x}")).collect();
        assert!(
            hash == sealed,
            "tests/golden/{path} has changed, but users have data like it. Restore it with git, \
             and give a new format a file of its own."
        );
    }
}
