//! Warns the user about *Unicode variants*: file names that look the same, but differ in Unicode
//! normalization.
//!
//! The check is only a hint after a command has finished, so it uses stale reads and ignores
//! errors.

use std::collections::BTreeMap;

use jangada::actors::Consistency;
use jangada::client::Client;
use jangada_text::twins;

use super::failure::{Failure, NOT_FOUND};
use super::print_error;

/// The names that a command is about.
#[derive(Default)]
pub(crate) struct Names<'a> {
    /// The files or folders that must exist.
    pub(super) wanted: &'a [String],
    /// The name that it gives to a file.
    pub(super) given: Option<&'a str>,
    /// The prefix of the names that it gives to many files, and these names.
    pub(super) tree: Option<(&'a str, &'a [String])>,
}

impl<'a> Names<'a> {
    pub(super) fn wanted(wanted: &'a [String]) -> Self {
        Self { wanted, ..Self::default() }
    }

    /// Prints the variants of the names that were not found, or of those that were given.
    pub(super) async fn report(
        &self,
        client: &Client,
        done: Result<(), Failure>,
    ) -> Result<(), Failure> {
        match done {
            Ok(()) => {
                self.warn(client).await;
                Ok(())
            }
            Err(failure) if failure.exit_code() == NOT_FOUND => {
                if !failure.is_quiet() {
                    print_error(&format!("jangada: {failure}"));
                }
                for name in self.wanted {
                    if let Some(variant) = find(client, name, true).await {
                        print_error(&format!("jangada: {}", twins::describe(&variant)));
                    }
                }
                Err(Failure::AlreadyReported(NOT_FOUND))
            }
            failed => failed,
        }
    }

    async fn warn(&self, client: &Client) {
        let warn =
            |variant: &str| print_error(&format!("jangada: warning: {}", twins::describe(variant)));
        if let Some(name) = self.given
            && let Some(variant) = find(client, name, false).await
        {
            warn(&variant);
        }
        let Some((prefix, names)) = self.tree else { return };
        let names = names.iter().filter(|name| !twins::spellings(name).is_empty());
        let given: BTreeMap<_, _> = names.map(|name| (twins::composed(name), name)).collect();
        if given.is_empty() {
            return;
        }
        // A list takes one request for a page of names.
        for prefix in twins::spellings(prefix).into_iter().chain([prefix.to_owned()]) {
            let mut list = client.list(&prefix, Consistency::Stale);
            while let Some(files) = list.next().await.ok().filter(|files| !files.is_empty()) {
                let is_variant = |name: &&String| {
                    given.get(&*twins::composed(name)).is_some_and(|own| own != name)
                };
                for variant in files.iter().map(|file| &file.name).filter(is_variant) {
                    warn(variant);
                }
            }
        }
    }
}

/// Finds a file that has the variant of this name or, with `or_below`, that is in such a folder.
async fn find(client: &Client, name: &str, or_below: bool) -> Option<String> {
    for variant in twins::spellings(name) {
        let files = client.list(&variant, Consistency::Stale).next().await.ok()?;
        let is_it = |found: &String| match found.strip_prefix(variant.trim_end_matches('/')) {
            Some(rest) => {
                rest.is_empty() || rest.starts_with('/') && (or_below || name.ends_with('/'))
            }
            None => false,
        };
        if let Some(found) = files.into_iter().map(|file| file.name).find(is_it) {
            return Some(found);
        }
    }
    None
}
