//! `host` and `engine` run any state machine. These tests keep the file store out of them, except
//! for its adapter in `engine/files` and `engine/seam`, and the files that are listed here.

use std::collections::BTreeSet;
use std::path::Path;

use super::cycles::words;
use super::{Source, sources};

/// The other files that use the file store, and what for. Remove entries, but add none: new code
/// for files belongs into `daemon`, or into the adapter.
const KNOW_THE_STORE: &[(&str, &str)] = &[
    ("engine/client/upload_window", "the sizes of chunks"),
    ("engine/observe/metrics", "the store's capacity"),
    ("engine/observe/record", "shows the store to the simulation's model"),
    ("engine/replica/free_space", "the size of a chunk"),
    ("engine/replica/mod", "the default state machine, and the seam"),
    ("engine/sandbox/mod", "the seam, and the sandbox's clients"),
    ("engine/sandbox/options", "the default state machine"),
    ("host/bootstrap/level", "feature levels"),
    ("host/http/access/tokens", "tokens are stored, and are the authors of changes"),
    ("host/http/message/body", "the size of a chunk"),
    ("host/http/message/etags", "the most versions in a condition"),
    ("host/http/problem", "the HTTP status of each refusal"),
    ("host/http/routes/file_router", "a node explains why it has no file routes"),
    ("host/monitoring/metrics", "the store's capacity"),
    ("host/serve/native_clients", "attributes changes, verifies appends, and hides the tokens"),
    ("host/serve/non_members", "hides the tokens"),
];

/// The items of `jangada-files` and of the adapter that serve every state machine.
const GENERAL: &[&str] =
    &["ByteSize", "Timestamp", "checksum", "claim_disk", "internal", "is_control"];

#[test]
fn only_the_listed_files_know_the_file_store() {
    let sources = sources();
    // These two modules re-export names of the adapter, which would hide where they are from.
    let source = |path| sources.iter().find(|it| it.path == Path::new(path)).unwrap();
    let public = names_after(source("engine/lib"), "use files::");
    let internal = names_after(source("engine/internal"), "use crate::files::");
    let is_item =
        |name: &&str| !GENERAL.contains(name) && name.contains(|it: char| !it.is_lowercase());
    let re_exported = BTreeSet::from_iter(public.chain(internal).filter(is_item));
    assert!(re_exported.contains("Staged") && re_exported.contains("Tenure"));
    let knows = |source: &&Source| {
        let is_in = |folder| source.path.starts_with(folder);
        let is_exempt = ["engine/files", "engine/seam", "engine/internal"].into_iter().any(is_in);
        let roots: &[_] =
            if is_in("host") { &["jangada_engine::"] } else { &["crate::", "super::"] };
        let mut of_engine = roots.iter().flat_map(|root| names_after(source, root));
        (is_in("host") || is_in("engine") && !is_exempt)
            && (names_after(source, "jangada_files::").any(|it| !GENERAL.contains(&it))
                || of_engine.any(|it| it == "files" || re_exported.contains(it)))
    };
    let found = BTreeSet::from_iter(sources.iter().filter(knows).map(|it| &*it.path));
    let listed = BTreeSet::from_iter(KNOW_THE_STORE.iter().map(|(path, _)| Path::new(path)));
    assert_eq!(&found - &listed, BTreeSet::new(), "these must not use the file store");
    assert_eq!(&listed - &found, BTreeSet::new(), "remove these from the list");
}

/// Returns the names in the paths and imports that begin like this.
fn names_after<'a>(source: &'a Source, start: &'a str) -> impl Iterator<Item = &'a str> {
    let paths = source.without_tests().split(start).skip(1);
    paths.filter_map(|rest| rest.split([';', '(']).next()).flat_map(words)
}
