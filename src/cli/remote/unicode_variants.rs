//! Warns the user about *Unicode variants*: file names that look the same, but differ in Unicode
//! normalization. For example, `é` can be one code point, or `e` followed by a combining accent.
//! The file store treats these as different names. `jangada_text` calls such variants *twins*.
//!
//! The check is only a hint after a command has finished, so it uses stale reads and ignores
//! errors.

use std::collections::BTreeMap;

use jangada::actors::Consistency;
use jangada::client::Client;
use jangada_text::twins;

use super::failure::{Failure, NOT_FOUND};
use super::print_error;

/// The stored file names that a command uses, which are checked for Unicode variants.
#[derive(Default)]
pub(crate) struct Names<'a> {
    /// The files or folders that must exist.
    pub(super) wanted: &'a [String],
    /// The name under which the command writes a single file.
    pub(super) given: Option<&'a str>,
    /// For a command that writes many files: their common prefix, and their full names.
    pub(super) tree: Option<(&'a str, &'a [String])>,
}

impl<'a> Names<'a> {
    pub(super) fn wanted(wanted: &'a [String]) -> Self {
        Self { wanted, ..Self::default() }
    }

    /// Passes on the command's outcome `done`, with hints. After a success, warns of variants of
    /// the written names. After a "not found" error, prints the error, and then variants of the
    /// wanted names.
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

    /// Warns of stored files whose names are variants of the names that the command has written.
    async fn warn(&self, client: &Client) {
        let warn =
            |variant: &str| print_error(&format!("jangada: warning: {}", twins::describe(variant)));
        if let Some(name) = self.given
            && let Some(variant) = find(client, name, false).await
        {
            warn(&variant);
        }

        // Check the files of a written folder. `spellings` returns the likely variants of a name,
        // without the name itself, so it is empty for a plain ASCII name. Keep only the names that
        // have variants, and index them by their composed form (NFC), which all variants share.
        let Some((prefix, names)) = self.tree else { return };
        let names = names.iter().filter(|name| !twins::spellings(name).is_empty());
        let written: BTreeMap<_, _> = names.map(|name| (twins::composed(name), name)).collect();
        if written.is_empty() {
            return;
        }

        // List the folder under each form of its name. That takes one request for a whole page of
        // names, instead of one for each file.
        for prefix in twins::spellings(prefix).into_iter().chain([prefix.to_owned()]) {
            let mut list = client.list(&prefix, Consistency::Stale);
            while let Some(files) = list.next().await.ok().filter(|files| !files.is_empty()) {
                let is_variant = |name: &&String| {
                    written
                        .get(&*twins::composed(name))
                        .is_some_and(|written_name| written_name != name)
                };
                for variant in files.iter().map(|file| &file.name).filter(is_variant) {
                    warn(variant);
                }
            }
        }
    }
}

/// Returns the name of a stored file that is a Unicode variant of `name`, if there is one.
///
/// If `may_be_folder` is set or `name` ends in `/`, this also looks for a folder whose name is a
/// variant, and returns the name of a file in that folder.
async fn find(client: &Client, name: &str, may_be_folder: bool) -> Option<String> {
    let accepts_folder = may_be_folder || name.ends_with('/');
    for variant in twins::spellings(name) {
        // The listing has all names that begin with the variant, so for `café` it also has `cafés`.
        // Accept only `café` itself, or a file below `café/`.
        let files = client.list(&variant, Consistency::Stale).next().await.ok()?;
        let is_match = |found: &String| match found.strip_prefix(variant.trim_end_matches('/')) {
            Some(rest) => rest.is_empty() || (accepts_folder && rest.starts_with('/')),
            None => false,
        };
        if let Some(found) = files.into_iter().map(|file| file.name).find(is_match) {
            return Some(found);
        }
    }
    None
}
