//! Reads and changes the cluster's side of a folder transfer. A stored folder is the set of files
//! whose names begin with a prefix.
//!
//! Every change is conditional on the listed version, or on the name being unused. A transfer
//! therefore never overwrites a file that was written, or a lock that was acquired, after the
//! listing.
//!
//! A parameter named `existing` is the entry that the listing showed at a path, if any. A folder's
//! *marker* is the empty file, with a name that ends in `/`, that holds the folder's attributes.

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

/// The metadata key under which s3fs keeps a file's `st_mode`, in decimal. A symbolic link is
/// stored as s3fs stores it: its content is the target, and this key has the value `LINK_MODE`.
const MODE_METADATA: &str = "mode";
/// The `st_mode` of a symbolic link.
const LINK_MODE: u16 = 0o120_777;
/// The content type of a stored symbolic link.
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

    /// Lists the folder. Symbolic links are left out unless `with_links` is set. `excludes` returns
    /// whether a path is excluded; the path of a folder ends in `/`.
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

                // Find the outermost excluded path among the file's folders and the file itself. A
                // folder that already has an entry was checked for an earlier file.
                let is_new = |prefix: &&str| !side.entries.contains_key(*prefix);
                let excluded =
                    downwards(&path).skip(1).filter(is_new).find(|it| excludes(it.as_bytes()));

                // A file is also left out if it has a TTL, or is a link and links are not wanted.
                let left_out = match excluded {
                    Some(excluded_path) => Some((excluded_path, Reason::Excluded)),
                    None if details.ttl_ms.is_some() => Some((&*path, Reason::TimeToLive)),
                    None if kind_of(&details) == Kind::Link && !with_links => {
                        Some((&*path, Reason::Link))
                    }
                    None => None,
                };

                // `recorded` is the path that this file adds to the listing: its own, or that of an
                // excluded folder that contains it. The ancestors of that path may have no markers,
                // so give each an `IMPLIED` entry, which says only that the folder exists. The root
                // folder, with the empty path, is always added.
                let recorded = left_out.as_ref().map_or(&*path, |(left_out_path, _)| left_out_path);
                for folder in downwards(recorded).filter(|it| it.is_empty() || *it != recorded) {
                    if !side.entries.contains_key(folder) {
                        side.entries.insert(folder.to_owned(), Entry::IMPLIED);
                    }
                }

                match left_out {
                    Some((left_out_path, reason)) => {
                        side.left_out.insert(left_out_path.trim_end_matches('/').into(), reason);
                    }
                    None => drop(side.entries.insert(path, entry_of(details))),
                }
            }
        }
        Ok(side)
    }

    /// Returns the full name in the file store for a path in this folder.
    pub(crate) fn name(&self, path: &str) -> String {
        format!("{}{path}", self.prefix)
    }

    /// Stores a file, a link or a folder's marker, which replaces the listed entry `existing`.
    pub(crate) async fn put(
        &self,
        path: &str,
        kind: Kind,
        content: &Content,
        mut options: PutOptions,
        existing: Option<&Entry>,
    ) -> Result<(), Error> {
        let name = self.name(path);
        options.precondition =
            if self.replaces_unseen { Precondition::Always } else { if_unchanged(existing) };
        if kind == Kind::Link {
            options.attributes.content_type = Some(LINK_TYPE.to_owned());
            options.attributes.metadata.insert(MODE_METADATA.to_owned(), LINK_MODE.to_string());
        }
        let options = with_guessed_type(options, &name);
        self.client.put_with(&name, content, &options, |_| {}).await.map(drop).map_err(explain)
    }

    /// Copies a stored file to a path, where it replaces the listed entry `existing`.
    pub(crate) async fn copy(
        &self,
        from: &str,
        path: &str,
        attributes: Option<&Attributes>,
        existing: Option<&Entry>,
    ) -> Result<(), Error> {
        let copied =
            self.client.copy(from, &self.name(path), attributes, if_unchanged(existing)).await;
        copied.map(drop).map_err(explain)
    }

    /// Sets the time and the mode of a listed file.
    pub(crate) async fn set_time_and_mode(
        &self,
        existing: &FileDetails,
        time_and_mode: TimeAndMode,
    ) -> Result<(), Error> {
        let FileDetails { file, attributes, .. } = existing;
        let attributes = time_and_mode.added_to(attributes.clone());
        let version = version_of(existing);
        self.client
            .set_attributes(&file.name, &attributes, version)
            .await
            .map(drop)
            .map_err(explain)
    }

    /// Fetches the current details of a listed file. Returns `None` if the name now belongs to a
    /// file with a TTL, such as a lock.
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

        // Try the listed version first.
        let version = listed.stored().map(|it| (it.file.uuid, it.file.revision));
        match self.client.read(&name, options(version)).await {
            Err(error) if error.code() == "precondition_failed" => {}
            read => return read.map(Some),
        }

        // The file has changed since it was listed.
        let Some(current) = self.current(path).await? else { return Ok(None) };
        if kind_of(&current) != listed.kind {
            return Err(Error::Conflict(
                "it has turned from a file into a link, or the reverse: repeat the command".into(),
            ));
        }

        // Read exactly the version whose kind was checked. A file that is constantly appended to
        // would have a newer version by the time of the read. So read from the store's history: ask
        // for the file as it was at the log index of the checked version.
        let from_history = ReadOptions { at: Some(current.file.index), ..options(None) };
        match self.client.read(&name, from_history).await {
            Err(error) if error.code() == "history_gone" => {}
            read => return read.map(Some),
        }

        // The history no longer has that version, so read it only if it is still current.
        self.client
            .read(&name, options(Some((current.file.uuid, current.file.revision))))
            .await
            .map(Some)
            .map_err(explain)
    }
}

/// Returns the `st_mode` that s3fs keeps in the metadata, which includes the file type bits.
fn s3fs_mode(attributes: &Attributes) -> Option<u16> {
    attributes.metadata.get(MODE_METADATA)?.parse().ok()
}

fn kind_of(details: &FileDetails) -> Kind {
    local_form(&details.file.name, &details.attributes).0
}

/// Returns the kind, and the time and mode, that a stored file gets on a local disk.
pub(crate) fn local_form(name: &str, attributes: &Attributes) -> (Kind, TimeAndMode) {
    let Attributes { modified, mode, .. } = *attributes;
    // A file without a mode attribute may have a mode in its s3fs metadata. That number counts only
    // if it has the expected file type bits. Any other number was written by another program.
    let of_s3fs = |bits| s3fs_mode(attributes).filter(|it| it & TYPE_BITS == bits).map(u32::from);
    // A link is recognized whatever its permission bits are.
    let is_link = s3fs_mode(attributes).is_some_and(|st_mode| (st_mode | 0o777) == LINK_MODE);

    if is_folder(name) {
        (Kind::Folder, TimeAndMode::of_folder(modified, mode.or(of_s3fs(FOLDER_BITS))))
    } else if is_link {
        (Kind::Link, TimeAndMode::new(modified, None))
    } else {
        (Kind::File, TimeAndMode::new(modified, mode.or(of_s3fs(FILE_BITS))))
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

/// Returns the precondition that a name still has its listed version, or is still unused.
fn if_unchanged(existing: Option<&Entry>) -> Precondition {
    existing.and_then(Entry::stored).map_or(Precondition::Absent, version_of)
}

fn version_of(details: &FileDetails) -> Precondition {
    Precondition::Version(details.file.uuid, details.file.revision)
}

/// Turns a failed precondition into an error that says that the destination has changed. The user
/// did not ask for the precondition, so the server's own message would be confusing.
fn explain(error: Error) -> Error {
    match error.code() {
        "name_exists" | "precondition_failed" => changed_meanwhile(),
        _ => error,
    }
}
