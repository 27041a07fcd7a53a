//! Reads and changes the cluster's side of a folder transfer. A stored folder is the set of files
//! whose names begin with a prefix.
//!
//! Every change is conditional on the listed version, or on the name being unused. A transfer
//! therefore never overwrites a file that was written, or a lock that was acquired, after the
//! listing.
//!
//! A parameter named `there` is the entry that the listing showed at a path. A folder's *marker* is
//! the empty file, with a name that ends in `/`, that holds the folder's attributes.

use jangada_client::{
    Client, Content, Download, Error, FileDetails, Precondition, PutOptions, ReadOptions,
};
use jangada_engine::Consistency;
use jangada_files::Attributes;

use crate::error::changed_meanwhile;
use crate::file_system::Kind;
use crate::file_system::attributes::{TimeAndMode, with_guessed_type};
use crate::side::{Entry, Origin, Reason, Side, downwards, is_folder};

/// The cluster's side of a transfer.
pub struct StoredFolder<'a> {
    pub(crate) client: &'a Client,
    pub(crate) prefix: &'a str,
    consistency: Consistency,
    /// Whether uploads overwrite unconditionally, because the folder could not be listed.
    pub replaces_unseen: bool,
}

/// A link is stored as s3fs stores it: its content is the target, and this metadata has the
/// `st_mode` of a link, in decimal.
const MODE_METADATA: &str = "mode";
const LINK_MODE: u16 = 0o120_777;
const LINK_TYPE: &str = "inode/symlink";
/// The bits of an `st_mode` that tell its type, and their values for a file and for a folder.
const TYPE_BITS: u16 = 0o170_000;
const FILE_BITS: u16 = 0o100_000;
const FOLDER_BITS: u16 = 0o040_000;

impl<'a> StoredFolder<'a> {
    /// Refers to the files whose names begin with `prefix`, which ends in `/`.
    pub fn new(client: &'a Client, prefix: &'a str, consistency: Consistency) -> Self {
        Self { client, prefix, consistency, replaces_unseen: false }
    }

    /// Lists the folder. `excludes` is asked about each path, which ends in `/` for a folder.
    pub async fn list(
        &self,
        with_links: bool,
        excludes: impl Fn(&[u8]) -> bool,
    ) -> Result<Side, Error> {
        let mut side = Side::default();
        let mut list = self.client.list(self.prefix, self.consistency);
        while let Some(page) = list.next_page().await? {
            for details in page.files {
                let path = details.file.name[self.prefix.len()..].to_owned();

                // A file is left out if it or one of its folders is excluded, if it has a TTL, or
                // if it is a link and links are not wanted.
                let is_new = |step: &&str| !side.entries.contains_key(*step);
                let excluded =
                    downwards(&path).skip(1).filter(is_new).find(|it| excludes(it.as_bytes()));
                let left_out = match excluded {
                    Some(step) => Some((step, Reason::Excluded)),
                    None if details.ttl_ms.is_some() => Some((&*path, Reason::TimeToLive)),
                    None if kind_of(&details) == Kind::Link && !with_links => {
                        Some((&*path, Reason::Link))
                    }
                    None => None,
                };

                // Add the folders above the entry, which need not have markers of their own.
                let own = left_out.as_ref().map_or(&*path, |(step, _)| step);
                for folder in downwards(own).filter(|it| it.is_empty() || *it != own) {
                    if !side.entries.contains_key(folder) {
                        side.entries.insert(folder.to_owned(), Entry::IMPLIED);
                    }
                }

                match left_out {
                    Some((step, reason)) => {
                        side.left_out.insert(step.trim_end_matches('/').into(), reason);
                    }
                    None => drop(side.entries.insert(path, entry_of(details))),
                }
            }
        }
        Ok(side)
    }

    pub(crate) fn name(&self, path: &str) -> String {
        format!("{}{path}", self.prefix)
    }

    /// Stores a file, a link or a folder's marker, which replaces the listed entry `there`.
    pub(crate) async fn put(
        &self,
        path: &str,
        kind: Kind,
        content: &Content,
        mut options: PutOptions,
        there: Option<&Entry>,
    ) -> Result<(), Error> {
        let name = self.name(path);
        options.precondition =
            if self.replaces_unseen { Precondition::Always } else { if_unchanged(there) };
        if kind == Kind::Link {
            options.attributes.content_type = Some(LINK_TYPE.to_owned());
            options.attributes.metadata.insert(MODE_METADATA.to_owned(), LINK_MODE.to_string());
        }
        let options = with_guessed_type(options, &name);
        self.client.put_with(&name, content, &options, |_| {}).await.map(drop).map_err(explain)
    }

    /// Copies a stored file to a path, where it replaces the listed entry `there`.
    pub(crate) async fn copy(
        &self,
        from: &str,
        path: &str,
        attributes: Option<&Attributes>,
        there: Option<&Entry>,
    ) -> Result<(), Error> {
        let copied =
            self.client.copy(from, &self.name(path), attributes, if_unchanged(there)).await;
        copied.map(drop).map_err(explain)
    }

    /// Gives a listed file another time and mode.
    pub(crate) async fn set_time_and_mode(
        &self,
        there: &FileDetails,
        time_and_mode: TimeAndMode,
    ) -> Result<(), Error> {
        let FileDetails { file, attributes, .. } = there;
        let attributes = time_and_mode.added_to(attributes.clone());
        let version = version_of(there);
        self.client
            .set_attributes(&file.name, &attributes, version)
            .await
            .map(drop)
            .map_err(explain)
    }

    /// Returns a listed file as it is now; `None` if a file with a time to live has its name.
    pub(crate) async fn current(&self, path: &str) -> Result<Option<FileDetails>, Error> {
        let details = self.client.details(&self.name(path), None, self.consistency).await?;
        Ok(details.ttl_ms.is_none().then_some(details))
    }

    /// Begins to read a listed file, or a later version of the same kind. Returns `None` if the
    /// name now belongs to a file with a TTL.
    pub(crate) async fn read(
        &self,
        path: &str,
        listed: &Entry,
    ) -> Result<Option<Download<'a>>, Error> {
        let name = self.name(path);
        let consistency = self.consistency;
        let options = |version| ReadOptions { consistency, version, ..ReadOptions::default() };
        let version = listed.stored().map(|it| (it.file.uuid, it.file.revision));
        match self.client.read(&name, options(version)).await {
            Err(error) if error.code() == "precondition_failed" => {}
            read => return read.map(Some),
        }

        // The file has changed since it was listed.
        let Some(now) = self.current(path).await? else { return Ok(None) };
        if kind_of(&now) != listed.kind {
            return Err(Error::Conflict(
                "it has turned from a file into a link, or the reverse: repeat the command".into(),
            ));
        }

        // Read exactly the version whose kind was checked. Take it from the history, because a file
        // that is constantly appended to would have moved on by the time of the read.
        let at = ReadOptions { at: Some(now.file.index), ..options(None) };
        match self.client.read(&name, at).await {
            Err(error) if error.code() == "history_gone" => {}
            read => return read.map(Some),
        }

        // The history no longer has that version, so read it only if it is still current.
        self.client
            .read(&name, options(Some((now.file.uuid, now.file.revision))))
            .await
            .map(Some)
            .map_err(explain)
    }
}

/// The `st_mode` that s3fs keeps in the metadata, with the bits of the file's type.
fn s3fs_mode(attributes: &Attributes) -> Option<u16> {
    attributes.metadata.get(MODE_METADATA)?.parse().ok()
}

fn kind_of(details: &FileDetails) -> Kind {
    local_form(&details.file.name, &details.attributes).0
}

/// Returns what a stored file becomes on a local disk.
pub(crate) fn local_form(name: &str, attributes: &Attributes) -> (Kind, TimeAndMode) {
    let Attributes { modified, mode, .. } = *attributes;
    // The metadata counts as an s3fs mode only if it has the expected file type bits. Any other
    // number was written by another program.
    let of_s3fs = |bits| s3fs_mode(attributes).filter(|it| it & TYPE_BITS == bits).map(u32::from);
    match s3fs_mode(attributes) {
        _ if is_folder(name) => {
            (Kind::Folder, TimeAndMode::of_folder(modified, mode.or(of_s3fs(FOLDER_BITS))))
        }
        Some(mode) if mode | 0o777 == LINK_MODE => (Kind::Link, TimeAndMode::new(modified, None)),
        _ => (Kind::File, TimeAndMode::new(modified, mode.or(of_s3fs(FILE_BITS)))),
    }
}

fn entry_of(details: FileDetails) -> Entry {
    let (kind, time_and_mode) = local_form(&details.file.name, &details.attributes);
    Entry {
        kind,
        size: details.file.size,
        time_and_mode,
        origin: Origin::Stored(Box::new(details)),
    }
}

/// The precondition that a name still has its listed version, or is still unused.
fn if_unchanged(there: Option<&Entry>) -> Precondition {
    there.and_then(Entry::stored).map_or(Precondition::Absent, version_of)
}

fn version_of(details: &FileDetails) -> Precondition {
    Precondition::Version(details.file.uuid, details.file.revision)
}

/// Rewords a failed precondition, because the transfer added it and the user knows nothing about
/// it.
fn explain(error: Error) -> Error {
    match error.code() {
        "name_exists" | "precondition_failed" => changed_meanwhile(),
        _ => error,
    }
}
