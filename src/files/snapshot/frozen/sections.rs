//! Fills the blocks of a snapshot with records. Each *section*, such as the files or the sessions,
//! has a method that moves as many of its items into a block as belong there.

use std::borrow::Cow;
use std::iter;
use std::rc::Rc;

use uuid::Uuid;

use super::reuse::OpenSubtree;
use super::{FrozenStore, PieceSource};
use crate::content::Content;
use crate::content::pieces::RUN_PIECES;
use crate::snapshot::parts::Item;
use crate::snapshot::record::{
    ContentSummary, MAX_CHUNK, PieceSummary, Record, TREE_VERSION, encode, ends_block,
    is_block_boundary,
};
use crate::snapshot::seal::{SEAL_VERSION, Seal};
use crate::tables::file::File;
use crate::tables::layout::Key;
use crate::tables::multiparts::OpenMultipart;
use crate::tables::upload::Base;

/// A block that is being filled with encoded records.
#[derive(Default)]
pub(super) struct BlockBuilder {
    pub(super) bytes: Vec<u8>,
    /// The files that it describes.
    pub(super) files: Vec<Key>,
    /// How many bytes must stay free at its end, for its seal.
    reserved: usize,
}

impl BlockBuilder {
    /// Adds all the records, or none if they do not fit, and returns whether they were added. An
    /// empty block always accepts them, because records that belong together fit into one block.
    pub(super) fn push<'a>(&mut self, records: impl IntoIterator<Item = &'a Record<'a>>) -> bool {
        let before = self.bytes.len();
        for record in records {
            encode(record, &mut self.bytes);
        }
        let fits = before == 0 || self.bytes.len() + self.reserved <= MAX_CHUNK;
        if !fits {
            self.bytes.truncate(before);
        }
        fits
    }

    /// Adds the records of a multipart upload or of one of its parts. Returns whether they fit.
    fn push_item(&mut self, item: &Item) -> bool {
        match *item {
            Item::Upload(id, ref upload) => {
                let name = upload.name.clone();
                let attributes = (*upload.attributes).clone().into();
                let OpenMultipart { began, touched, .. } = **upload;
                self.push(&[Record::Multipart { id, name, attributes, began, touched }])
            }
            Item::Part(upload, ref part) => {
                let info = part.info.clone();
                let content = ContentSummary::of(&part.content, &[]);
                let hash = part.content.hash_of_pieces();
                let list = last_list(&part.content);
                // The hash of a part is valid only for one offset in the final file, so the record
                // has that offset too.
                let at = hash.offset();
                let hash = hash.to_bytes();
                let records = [
                    Record::Part { upload, info, at, hash: &hash, content },
                    Record::Pieces { list: &list, hash: &[] },
                ];
                // An empty part has no pieces, and so no `Pieces` record.
                let count = if part.info.size > 0 { 2 } else { 1 };
                self.push(&records[..count])
            }
        }
    }

    /// Returns whether there is a boundary after the item with this ID, so that this block should
    /// end. The ID is two numbers that are only hashed: the halves of a uuid, or a number paired
    /// with a constant.
    fn ends_at(&self, id: (u64, u64)) -> bool {
        is_block_boundary(self.bytes.len(), id)
    }
}

impl FrozenStore {
    /// Returns whether a block must end after this file, regardless of the files before it.
    pub(super) fn ends_block(&self, uuid: Uuid, file: &File) -> bool {
        self.version >= TREE_VERSION && ends_block(uuid, file, self.list_length)
    }

    /// Fills a block with the records of the next files.
    pub(super) fn write_files(&mut self, block: &mut BlockBuilder) {
        let mut seal = (self.version >= SEAL_VERSION).then(Seal::default);
        let mut is_at_boundary = false;
        while !is_at_boundary && let Some((uuid, file)) = self.files.peek(0) {
            // If the tail cannot be read, the snapshot describes it as lost.
            let (tail, lost_tail) = match file.content().tail(&self.cache) {
                Ok(tail) => (tail, None),
                Err(_) => (Cow::default(), file.content().lost_tail()),
            };
            let content = ContentSummary::of(file.content(), &tail);
            let name = file.name.clone();
            let revision = file.revision();
            let index = file.index();
            let list = last_list(file.content());
            let hash = file.content().tree_hash_bytes();
            let modified = file.attributes.modified;
            // `others` is the attributes other than `modified`. `layout` lists the parts, if the
            // file came from a multipart upload.
            let (others, layout) = file.attributes.encoded();
            let has_pieces = file.content().has_pieces();

            // All records of one file go into the same block. If they do not fit, the file waits
            // for the next block.
            let records = [
                Some(Record::File { uuid, name, revision, index, content }),
                lost_tail.map(Record::LostTail),
                has_pieces.then_some(Record::Pieces { list: &list, hash: &hash }),
                (!file.attributes.is_empty()).then_some(Record::Attributes {
                    modified,
                    others,
                    layout,
                }),
                file.stamp.as_ref().map(|stamp| Record::Stamp {
                    time: stamp.time,
                    author: stamp.encoded_author(),
                }),
            ];
            block.reserved = seal.as_ref().map_or(0, Seal::room);
            if !block.push(records.iter().flatten()) {
                break;
            }
            drop(records);
            if let Some(seal) = &mut seal
                && !tail.is_empty()
            {
                seal.add(file.content());
            }

            self.files.skip(1);
            block.files.push((index, uuid));
            is_at_boundary = if self.version < TREE_VERSION {
                block.ends_at(uuid.as_u64_pair())
            } else {
                self.ends_block(uuid, &file)
            };

            // The file's pieces follow the block.
            if has_pieces {
                self.pending.push_back(PieceSource::File(file));
            }
        }

        if let Some(seal) = seal {
            seal.append_to(&mut block.bytes);
        }
        self.add_to_group(&block.files, is_at_boundary);
    }

    /// Fills a block with the records of the next sessions and their stored answers.
    pub(super) fn write_sessions(&mut self, block: &mut BlockBuilder) {
        while let Some((id, session)) = self.sessions.first() {
            let session_record = Record::Session {
                id,
                last_used: session.last_used,
                acknowledged: session.acknowledged,
            };
            let replies = session.replies().iter();
            let replies = replies.map(|it| Record::Reply { serial: it.serial, reply: &it.reply });

            // Skip the records of this session that an earlier block already has.
            for record in iter::once(session_record).chain(replies).skip(self.records_written) {
                if !block.push(&[record]) {
                    return;
                }
                self.records_written += 1;
            }

            self.records_written = 0;
            self.sessions.pop_first();
            if block.ends_at((0, id)) {
                return;
            }
        }
    }

    /// Fills a block with the records of the next staged uploads.
    pub(super) fn write_uploads(&mut self, block: &mut BlockBuilder) {
        while let Some((key, upload)) = self.uploads.first() {
            // `onto` is the file that the upload will be appended to, if any, and `base` is the
            // hash that this file had when the upload began.
            let Base { file: onto, hash: base } = upload.base;
            let tail = upload.content.tail(&self.cache).unwrap_or_default();
            let content = ContentSummary::of(&upload.content, &tail);
            let ahead = upload.ahead.keys().copied().collect();
            let (session, uuid) = key;
            let list = last_list(&upload.content);

            // These values say how far the upload has been hashed, so that a server that restores
            // it can continue the hash without reading the pieces again.
            let hashed = upload.content.hash_of_pieces();
            let after = upload.hashed_after;
            let at = hashed.offset();
            let size = hashed.size();
            let hash = hashed.to_bytes();
            let pieces = upload.content.hashed_pieces() as u64;

            // Only an upload with pieces has the second record, and the third needs `TREE_VERSION`.
            let records = [
                Record::Upload { session, upload: uuid, onto, base, content, ahead },
                Record::Pieces { list: &list, hash: &[] },
                Record::UploadHash { after, pieces, at, size, hash: &hash },
            ];
            let count = if !upload.content.has_pieces() {
                1
            } else if self.version < TREE_VERSION {
                2
            } else {
                3
            };
            if !block.push(&records[..count]) {
                return;
            }

            self.pending.push_back(PieceSource::Upload(Rc::clone(upload)));
            self.uploads.pop_first();

            // Restoring an upload with `onto` has to hash the end of that file. End the block after
            // such an upload, so that no block takes more than one of these slow steps to restore.
            if onto.is_some() || block.ends_at(uuid.as_u64_pair()) {
                return;
            }
        }
    }

    /// Fills a block with the records of the next clients that use idempotency keys, and their
    /// stored answers.
    pub(super) fn write_clients(&mut self, block: &mut BlockBuilder) {
        while let Some((client, state)) = self.keys.first() {
            let client_record =
                Record::Client { client, last_used: state.last_used, first: state.first };
            let replies = state.replies.iter().map(|stored| Record::KeyedReply {
                serial: stored.serial,
                fingerprint: stored.fingerprint,
                reply: &stored.reply,
            });

            // Skip the records of this client that an earlier block already has.
            for record in iter::once(client_record).chain(replies).skip(self.records_written) {
                if !block.push(&[record]) {
                    return;
                }
                self.records_written += 1;
            }

            self.records_written = 0;
            self.keys.pop_first();
            if block.ends_at((1, client)) {
                return;
            }
        }
    }

    /// Fills a block with the records of the next locks.
    pub(super) fn write_locks(&mut self, block: &mut BlockBuilder) {
        while let Some(&lock) = self.locks.front()
            && block.push(&[Record::Lock(lock)])
        {
            self.locks.pop_front();
            if block.ends_at(lock.info.uuid.as_u64_pair()) {
                return;
            }
        }
    }

    /// Fills a block with the records of the next multipart uploads and parts, and begins a subtree
    /// for it.
    pub(super) fn write_multiparts(&mut self, block: &mut BlockBuilder) {
        let Some(first) = self.multiparts.front().map(Item::key) else { return };
        let mut items = Vec::new();
        let mut is_at_boundary = false;
        while !is_at_boundary && let Some(next) = self.multiparts.front() {
            if !block.push_item(next) {
                break;
            }
            let Some(item) = self.multiparts.pop_front() else { break };
            let (id, number) = item.key();
            is_at_boundary = block.ends_at((id.as_u64_pair().0, number.into()));
            items.push(item.identity());
            if let Item::Part(_, part) = item {
                self.pending.push_back(PieceSource::Part(part));
            }
        }

        // The next snapshot can reuse the block only if it has ended at a boundary, and not merely
        // because it was full or the items ran out.
        if let Some(lists) = &mut self.lists {
            lists.tree.begin(self.piece_hashes);
            lists.open = Some(OpenSubtree::Parts(is_at_boundary.then_some((first, items))));
        }
    }

    /// Adds the records of the next access keys to a block, as long as they fit.
    pub(super) fn write_access_keys(&mut self, block: &mut BlockBuilder) {
        while let Some((place, key)) = self.access_keys.front()
            && block.push(&[Record::AccessKey { place: *place, key: Box::new((**key).clone()) }])
        {
            self.access_keys.pop_front();
        }
    }

    /// Adds the settings of the next buckets to a block, as long as they fit.
    pub(super) fn write_buckets(&mut self, block: &mut BlockBuilder) {
        while let Some((place, name, settings)) = self.buckets.front()
            && block.push(&[Record::Bucket { place: *place, name, settings: Rc::clone(settings) }])
        {
            self.buckets.pop_front();
        }
    }

    /// Adds the records of the next tokens, procedures and revocations to a block, as long as they
    /// fit.
    pub(super) fn write_administrative(&mut self, block: &mut BlockBuilder) {
        while self.administrative.front().is_some_and(|record| block.push([record])) {
            self.administrative.pop_front();
        }
    }
}

/// Returns the encoded length and checksum of each piece after the content's last full run, for a
/// `Pieces` record.
fn last_list(content: &Content) -> Vec<u8> {
    let (piece_count, ..) = content.frozen();
    let pieces_in_runs = piece_count as usize / RUN_PIECES * RUN_PIECES;
    PieceSummary::list(content.pieces_from(pieces_in_runs))
}
