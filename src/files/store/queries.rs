//! Answers queries from this server's copy of the store. Whether that copy is recent enough for the
//! consistency that a client wants is decided by the caller.
//!
//! A client downloads a large file with a sequence of queries, each of which returns one *page* of
//! its content. Between two pages, the table `active_reads` remembers the offset at which the
//! reader will continue, so that the file stays readable even if it is deleted or replaced
//! meanwhile. A reader's record there is added by `expect` when the reader gets a page, and removed
//! by `arrive` when the reader comes back for the next one.
//!
//! A *scope* restricts a client to the names that have certain prefixes. `scope/mod.rs` refuses
//! queries about other names, and the listings here leave those names out.

use std::ops::{Bound, Range};
use std::rc::Rc;

use bytes::Bytes;
use uuid::Uuid;

use super::corruption::corrupted;
use super::execute::file_name;
use super::{FileStore, FileStoreExt};
use crate::content::Content;
use crate::protocol::access_keys::{Access, AccessKey};
use crate::protocol::capacity::Usage;
use crate::protocol::limits::{MAX_PAGE, MAX_READ, bounded};
use crate::protocol::listing::{Excerpt, Span};
use crate::protocol::name::FileName;
use crate::protocol::page::PageQuery;
use crate::protocol::query::Query;
use crate::protocol::refusal::Refusal;
use crate::protocol::reply::{Answer, PendingUploads, Reply, encode};
use crate::protocol::scope::Scope;
use crate::tables::file::File;
use crate::tables::session::Session;
use crate::tables::versions::{Version, Versions};

impl FileStore {
    /// Answers an encoded [`Query`]. Decode the response with [`Answer::decode`].
    ///
    /// A query changes no replicated state. The store only records locally
    /// [which files are being read](Self::chunks_in_use).
    pub fn query(&self, query: &Bytes) -> Bytes {
        let (scope, query) = Scope::of_query(query);

        // A download within this process sends a `PageQuery` instead of a `Query`. The response to
        // a `PageQuery` is the raw content, or empty on failure.
        if let Some(page) = PageQuery::decode(query) {
            let is_allowed = scope.is_none_or(|scope| self.is_or_was_in(scope, page.uuid));
            if !is_allowed {
                return Bytes::new();
            }
            return self.read_raw_page(&page).unwrap_or_default();
        }

        let reply = Query::decode(query).and_then(|query| self.answer(scope, query));
        encode(&reply)
    }

    /// Reads one page of a download, as raw bytes without an `Answer` around them. Returns `None`
    /// if the page cannot be read, or if the query only cancels the download.
    fn read_raw_page(&self, page: &PageQuery) -> Option<Bytes> {
        let &PageQuery { uuid, offset, end, limit, is_first } = page;

        // A limit of 0 says that the reader has given up the download.
        if limit == 0 {
            self.active_reads.borrow_mut().arrive(uuid, offset);
            return None;
        }

        // Content is stored in contiguous pieces. End the page where a large piece ends, so that
        // two pieces need not be copied into one buffer.
        //
        // For a removed file, `readable` checks that the given range is still stored. The length of
        // the page is not known yet, so check one byte first, and then the whole page.
        let best_length = self.readable(uuid, offset, 1)?.content().page_length(offset);
        let limit = limit.min(best_length).min(end.checked_sub(offset)?);
        let file = self.readable(uuid, offset, limit)?;
        let bytes = self.read(&file.name, file.content(), offset, limit).ok()?;

        // Move the reader's record in `active_reads` from this page to the next page. Before its
        // first page, a reader has no record.
        if !is_first {
            self.active_reads.borrow_mut().arrive(uuid, offset);
        }
        self.expect_reader(uuid, offset..end, &bytes);
        Some(bytes)
    }

    /// If `page` is only the beginning of the `wanted` range, records that the reader will come
    /// back, so that the file stays readable even if it is deleted.
    fn expect_reader(&self, uuid: Uuid, wanted: Range<u64>, page: &[u8]) {
        let next = wanted.start + page.len() as u64;
        if !page.is_empty() && next < wanted.end {
            // `active_reads` holds the file itself only once the catalogue no longer does.
            let is_removed = self.files.catalogue.get(uuid).is_none();
            let removed = if is_removed { self.removed(uuid) } else { None };
            self.active_reads.borrow_mut().expect(uuid, next, removed);
        }
    }

    /// Answers a decoded query. `scope` is `None` for a client that may use the whole store.
    fn answer(&self, scope: Option<Scope<'_>>, mut query: Query) -> Reply {
        if let Some(scope) = scope {
            self.confine(scope, &mut query)?;
        }

        let catalogue = &self.files.catalogue;
        let visible = scope.unwrap_or(Scope::ALL);
        match query {
            Query::Stat { file } => {
                let (uuid, file) = catalogue.resolve(&file)?;
                Ok(Answer::Stat(file.info(uuid)))
            }
            Query::List { after, limit } => Ok(self.list_page(visible, after.as_deref(), limit)),
            Query::Read { uuid, offset, limit } => self.read_page(uuid, offset, limit),
            Query::Checksum => Ok(Answer::Checksum {
                checksum: catalogue.checksum(),
                files: catalogue.len() as u64,
                bytes: catalogue.bytes(),
            }),
            Query::Changes { after, limit } => {
                let limit = bounded(limit, MAX_PAGE);
                let (changes, next) = self.history.changes(visible, after, limit, self.applied)?;
                Ok(Answer::Changes { changes, next })
            }
            Query::StatAt { file, index } => {
                let (uuid, version) = self.versions().at(&file, index, self.applied)?;
                Ok(Answer::Version(version.info(uuid)))
            }
            Query::ReadAt { file, index, offset, limit } => {
                let (uuid, version) = self.versions().at(&file, index, self.applied)?;
                self.read_version(uuid, &version, offset, limit)
            }
            Query::ReadRevision { uuid, revision, offset, limit } => {
                let version = self.versions().at_revision(uuid, revision)?;
                self.read_version(uuid, &version, offset, limit)
            }
            Query::Fetch { file, offset, limit } => self.fetch_page(&file, offset, limit),
            Query::Uploads => Ok(Answer::Uploads(self.pending_uploads())),
            Query::Level => Ok(Answer::Level(self.level)),
            Query::WithLocks { query } => Ok(self.with_locks(self.answer(scope, *query)?)),
            Query::Turn { name, place, .. } => {
                // The client asks whether it is its turn to acquire the lock `name`. The server
                // keeps the queue of waiting clients, and the store only reports whether the name
                // is free. A client's `place` in the queue is the last applied log index at the
                // time of its first query.
                let free = self.is_free(file_name(&name)?.as_str());
                Ok(Answer::Turn { free, place: place.unwrap_or(self.applied) })
            }
            Query::Get { file, span, limit } => self.get(&file, span, limit),
            Query::AttributesAt { file, index } => {
                let (uuid, version) = self.versions().at(&file, index, self.applied)?;
                let attributes = Box::new(version.attributes.unpack());
                Ok(Answer::VersionAttributes { version: version.info(uuid), attributes })
            }
            Query::Browse(selection) => Ok(Answer::Listing(self.files.browse(visible, &selection))),
            Query::InBucket { bucket, query } => {
                self.files.check_bucket(&bucket)?;
                self.answer(scope, *query)
            }
            Query::Multiparts { selection, after_id } => {
                Ok(Answer::Multiparts(self.files.multiparts.list(visible, &selection, after_id)))
            }
            Query::Parts { upload, after, limit } => Ok(Answer::Parts(Box::new(
                self.files.multiparts.list_parts(&upload, after, limit)?,
            ))),
            Query::Layout { uuid } => {
                let file = catalogue.get(uuid).ok_or(Refusal::Gone { uuid })?;
                Ok(Answer::Layout(file.attributes.layout()))
            }
            Query::LayoutAt { file, index } => {
                let (_, version) = self.versions().at(&file, index, self.applied)?;
                Ok(Answer::Layout(version.attributes.layout()))
            }
            Query::Granted { key, bucket, access, query } => {
                self.check_grant(&key, &bucket, access, &query)?;
                self.answer(scope, *query)
            }
            Query::Usage if scope.is_some() => {
                // Count only the files in the client's scope.
                let size = self.files.folder_size(visible, "", None);
                Ok(Answer::Usage(Usage { files: size.files, bytes: size.bytes, ..self.usage() }))
            }
            Query::Usage => Ok(Answer::Usage(self.usage())),
            Query::Bucket { name } => {
                self.files.check_bucket(&name)?;
                Ok(Answer::Bucket(Box::new(self.files.bucket(&name))))
            }
            Query::Buckets { after } => Ok(self.files.list_buckets(visible, after.as_deref())),
            Query::FolderSize { prefix, after } => {
                Ok(Answer::FolderSize(self.files.folder_size(visible, &prefix, after.as_deref())))
            }
            Query::Locks { after } => self.held_locks(visible, after),
            Query::AttributedChanges { after, limit } => {
                self.attributed_changes(scope, after, bounded(limit, MAX_PAGE))
            }
            Query::Author { uuid, index } => {
                Ok(Answer::Author(self.author_of(uuid, index).map(Box::new)))
            }
            Query::Tokens { known } => Ok(self.tokens_unless_known(known)),
            Query::Procedures => {
                Ok(Answer::Procedures(self.files.procedures.iter().cloned().collect()))
            }
            Query::Revocations => {
                let all = self.files.revocations.iter();
                Ok(Answer::Revocations(all.map(|(revocation, _)| revocation.clone()).collect()))
            }
            Query::AccessKeys { id } => {
                Ok(Answer::AccessKeys(self.files.access_keys.select(id.as_deref())))
            }
            Query::Corrupted { from } => Ok(self.corrupted_files(visible, &from)),
            Query::UnreadableTails { blocks, from } => Ok(self.unreadable_tails(&blocks, &from)),
            Query::Verify { file, range, limit } => self.verify(&file, range, limit),
            Query::VerifyParts { upload, numbers, now, from } => {
                self.verify_parts(&upload, &numbers, now, from)
            }
            // The two `Recall` queries return the stored response to an earlier command.
            Query::RecallKey(key) => match self.keys.lookup(key) {
                Some(reply) => Answer::decode(&reply),
                None => Ok(Answer::Unanswered),
            },
            Query::RecallSerial { session, serial } => self.recall_serial(session, serial),
        }
    }

    /// Returns a page of the files in `visible` whose names come after `after`.
    fn list_page(&self, visible: Scope<'_>, after: Option<&str>, limit: u64) -> Answer {
        let limit = bounded(limit, MAX_PAGE);
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        let mut following = self.files.catalogue.within(visible, start);
        let page = following.by_ref().take(limit);
        let files = page.map(|(uuid, file)| file.info(uuid)).collect();
        Answer::List { files, more: following.next().is_some() }
    }

    /// Returns one page of a download, and records where the reader will continue.
    fn read_page(&self, uuid: Uuid, offset: u64, limit: u64) -> Reply {
        let file = self.readable(uuid, offset, limit).ok_or(Refusal::Gone { uuid })?;
        let bytes = self.read(&file.name, file.content(), offset, limit)?;
        let size = file.size();
        self.active_reads.borrow_mut().arrive(uuid, offset);
        self.expect_reader(uuid, offset..size, &bytes);
        Ok(Answer::Content { offset, size, bytes })
    }

    /// Looks up a file, and returns its metadata with one page of its content.
    fn fetch_page(&self, reference: &str, offset: u64, limit: u64) -> Reply {
        let (uuid, file) = self.files.catalogue.resolve(reference)?;
        let bytes = self.read(&file.name, file.content(), offset, limit)?;
        self.expect_reader(uuid, offset..file.size(), &bytes);
        Ok(Answer::Fetched { file: file.info(uuid), offset, bytes })
    }

    /// Checks that the S3 access key `key` grants the `access` to `bucket` that `query` needs. An
    /// anonymous read has no key, and is allowed only if what it reads is public.
    fn check_grant(
        &self,
        key: &str,
        bucket: &str,
        access: Access,
        query: &Query,
    ) -> Result<(), Refusal> {
        match (key, access) {
            (AccessKey::ANONYMOUS, Access::Read) => self.files.check_public(bucket, query),
            _ => self.files.access_keys.check(key, bucket, access),
        }
    }

    /// Returns the bearer tokens and their checksum. `known` is the checksum that the caller has.
    fn tokens_unless_known(&self, known: Option<u64>) -> Answer {
        let checksum = self.files.tokens.checksum();
        // A caller that knows the current checksum already has the tokens.
        let tokens = if known == Some(checksum) {
            Vec::new()
        } else {
            self.files.tokens.iter().cloned().collect()
        };
        Answer::Tokens { tokens, checksum }
    }

    /// Returns the stored response to the command `serial` of a session, or `Unanswered`.
    fn recall_serial(&self, session: u64, serial: u64) -> Reply {
        let mut replies = self.sessions.get(session).into_iter().flat_map(Session::replies);
        match replies.find(|stored| stored.serial == serial) {
            Some(stored) => Answer::decode(&stored.reply),
            None => Ok(Answer::Unanswered),
        }
    }

    /// Returns the details of a file, and the first bytes of `span`, at most `limit` of them.
    fn get(&self, reference: &str, span: Span, limit: u64) -> Reply {
        let (uuid, file) = self.files.catalogue.resolve(reference)?;
        let span = span.of(file)?;
        let length = span.end - span.start;
        let bytes = self.read(&file.name, file.content(), span.start, limit.min(length))?;
        self.expect_reader(uuid, span.clone(), &bytes);
        Ok(Answer::Excerpt(Box::new(Excerpt { file: self.files.details(uuid, file), span, bytes })))
    }

    /// Returns a page of the held locks that were acquired after the log index `after`.
    fn held_locks(&self, scope: Scope<'_>, after: u64) -> Reply {
        /// The maximum number of locks in one response.
        const PAGE: usize = 100;
        /// How many bytes of each lock's value, which is the content of its file, are returned.
        const VALUE_BYTES: u64 = 4096;

        let visible =
            self.files.locks.after(after).filter(|lock| self.files.is_in(scope, lock.info.uuid));
        let tokens = visible.map(|lock| lock.info.token);
        // The table also has locks whose fencing tokens are no longer valid, because their files
        // were renamed. `held_lock` fails for those.
        let mut held = tokens.filter_map(|token| self.files.held_lock(token, token.cluster()).ok());

        let mut locks = Vec::new();
        for uuid in held.by_ref().take(PAGE).map(|lock| lock.uuid) {
            let file = self.files.catalogue.get(uuid).ok_or(Refusal::Gone { uuid })?;
            // Return a corrupted value as empty. Failing the query would hide the other locks too.
            let bytes = self.read(&file.name, file.content(), 0, VALUE_BYTES).unwrap_or_default();
            locks.push(Excerpt {
                file: self.files.details(uuid, file),
                span: 0..file.size(),
                bytes,
            });
        }
        Ok(Answer::Locks { locks, more: held.next().is_some() })
    }

    /// Returns the number and the total size of the staged uploads of each session. A staged upload
    /// is content that a client has sent in chunks, and that has not become a file yet.
    fn pending_uploads(&self) -> Vec<PendingUploads> {
        let mut all: Vec<PendingUploads> = Vec::new();
        for (session, bytes) in self.files.uploads.owners() {
            // The uploads of one session are consecutive.
            if let Some(last) = all.last_mut().filter(|last| last.session == session) {
                last.uploads += 1;
                last.bytes += bytes;
                continue;
            }
            let last_used = self.sessions.last_used(session);
            all.push(PendingUploads { session, last_used, uploads: 1, bytes });
        }
        all
    }

    /// Returns the file with this uuid. A removed file is returned only if the requested range of
    /// it is still stored.
    fn readable(&self, uuid: Uuid, offset: u64, limit: u64) -> Option<Rc<File>> {
        if let Some(file) = self.files.catalogue.files().get(uuid) {
            return Some(Rc::clone(file));
        }
        let limit = bounded(limit, MAX_READ);
        self.removed(uuid)
            .filter(|file| file.content().is_available(offset, limit, &self.files.cache))
    }

    /// Returns a deleted or replaced file that an active read or the history still holds.
    pub(super) fn removed(&self, uuid: Uuid) -> Option<Rc<File>> {
        self.active_reads.borrow().get(uuid).or_else(|| self.history.last_removed(uuid)).cloned()
    }

    /// Reads at most `limit` bytes of `content`, and never more than `MAX_READ`. `name` is only
    /// used in the refusal, if the content is corrupted.
    fn read(
        &self,
        name: &FileName,
        content: &Content,
        offset: u64,
        limit: u64,
    ) -> Result<Bytes, Refusal> {
        let limit = bounded(limit, MAX_READ);
        content.read(offset, limit, &self.files.cache).map_err(|_| corrupted(name))
    }

    /// Reads part of a version. If its file was removed, the content may no longer be stored.
    fn read_version(&self, uuid: Uuid, version: &Version<'_>, offset: u64, limit: u64) -> Reply {
        let Version { name, content, size, .. } = *version;
        let start = offset.min(size);
        let limit = limit.min(size.saturating_sub(offset));

        let file_exists = self.files.catalogue.get(uuid).is_some();
        let is_stored =
            file_exists || content.is_available(start, bounded(limit, MAX_READ), &self.files.cache);
        if !is_stored {
            return Err(Refusal::HistoryGone { first: self.applied });
        }

        let bytes = self.read(name, content, start, limit)?;
        self.expect_reader(uuid, start..size, &bytes);
        Ok(Answer::Content { offset, size, bytes })
    }

    /// Returns a view that looks up earlier versions of files.
    pub(super) fn versions(&self) -> Versions<'_> {
        Versions { catalogue: &self.files.catalogue, history: &self.history }
    }
}
