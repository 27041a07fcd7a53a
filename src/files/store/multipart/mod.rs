//! Executes the commands of multipart uploads. Such an upload belongs to no session: its parts may
//! come through any server, in any order, repeatedly, and over days. Completing it joins the pieces
//! of its parts, and moves no bytes.
//!
//! The hash of the file is also combined from the hashes of its parts. A part is hashed as it
//! arrives, for the file offset at which its client expects it. Parts that end up at another offset
//! are hashed again, if together they have at most [`MAX_REHASH`](crate::MAX_REHASH) bytes.
//! Otherwise the hash of the file is [unknown](crate::ContentHash::UNKNOWN).

pub(super) mod joining;
#[cfg(test)]
mod tests;

use std::ops::Range;
use std::rc::Rc;

use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use uuid::Uuid;

use self::joining::Joining;
use super::execute::put::written;
use super::execute::{Entry, Files, extended_name};
use crate::content::Content;
use crate::protocol::attributes::{Attributes, check_text};
use crate::protocol::command::Command;
use crate::protocol::limits::{ByteSize, MAX_PARTS, check_count};
use crate::protocol::multipart::{Completion, JoinedPart, Multipart, PartInfo, PartLabel};
use crate::protocol::refusal::Refusal;
use crate::protocol::reply::{Answer, Reply};
use crate::tables::attributes::PackedAttributes;
use crate::tables::multiparts::{OpenMultipart, Part};

/// The maximum number of open uploads.
const MAX_MULTIPARTS: usize = 10_000;
/// The maximum number of parts in all open uploads together.
const MAX_OPEN_PARTS: usize = 250_000;
/// The maximum length of a part's ETag.
const MAX_ETAG: usize = 128;
/// The maximum length of a part's checksum, chosen so that the checksums of all parts of a file fit
/// into one block of a snapshot.
const MAX_CHECKSUM: usize = 80;
/// The maximum number of bytes that one command copies into a part.
const MAX_COPIED: u64 = 5 << 30;

impl Files {
    /// Opens a multipart upload, which will become a file with these attributes.
    pub(crate) fn begin_multipart(
        &mut self,
        entry: Entry<'_>,
        upload: Multipart,
        attributes: Attributes,
    ) -> Reply {
        let name = extended_name(&upload.name)?;
        let uuid = upload.id;
        attributes.check()?;

        // The upload's ID becomes the uuid of its file, so no file or other upload may have it.
        if let Some(file) = self.catalogue.get(uuid) {
            return Err(Refusal::UuidExists { uuid, name: file.name.clone() });
        }
        if let Some(open) = self.multiparts.with_id(uuid) {
            return Err(Refusal::UuidExists { uuid, name: open.name.clone() });
        }

        let (open_uploads, _) = self.multiparts.counts();
        check_count("open uploads in parts", open_uploads + 1, MAX_MULTIPARTS)?;
        self.multiparts.insert(uuid, OpenMultipart::new(name, attributes, entry.time));
        Ok(Answer::Begun(upload))
    }

    /// Adds a part to a multipart upload. `at` is the offset at which the client expects the part
    /// in the final file.
    ///
    /// A small part is the data of the log entry. A larger one was *staged*, which means sent in
    /// chunks in earlier entries, and `staged` is the ID of that data.
    pub(crate) fn put_part(
        &mut self,
        entry: Entry<'_>,
        upload: &Multipart,
        label: PartLabel,
        at: u64,
        size: u64,
        staged: Option<Uuid>,
    ) -> Reply {
        let freed = self.check_part(upload, &label, size)?;
        let content = self.take_content(entry, Content::at(at), size, staged, freed)?;
        // In a *dry run*, the command is executed only to see what it needs, and is then rolled
        // back. The table of multipart uploads cannot be rolled back, so stop before changing it.
        if self.uploads.is_dry_run {
            return Ok(Answer::Done);
        }
        Ok(self.add_part(entry, upload.id, label, content))
    }

    /// Adds a part to an upload, with a range of an existing file as its content. Without a range,
    /// the whole file is copied.
    pub(crate) fn copy_part(
        &mut self,
        entry: Entry<'_>,
        upload: &Multipart,
        label: PartLabel,
        file: &str,
        range: Option<Range<u64>>,
    ) -> Reply {
        let (_, file) = self.catalogue.resolve(file)?;
        let range = range.unwrap_or(0..file.size());
        if range.start > range.end || range.end > file.size() {
            return Err(Refusal::BadRange { size: file.size() });
        }
        let size = range.end - range.start;
        let freed = self.check_part(upload, &label, size)?;
        if size > MAX_COPIED {
            let reason = format!("at most {} can be copied into a part", ByteSize(MAX_COPIED));
            return Err(Refusal::BadValue { reason });
        }
        self.check_free_bytes(size.saturating_sub(freed))?;

        // The store's size limit counts only bytes, but each piece also takes memory. Copying a
        // file with many tiny pieces could thus use much memory within that limit. So allow only 64
        // pieces, plus one for each 4 KiB of the copy.
        let max_pieces = 64 + (size >> 12) as usize;
        check_count("pieces of so small a copy", file.content().count_pieces(&range), max_pieces)?;
        let content = file.content().slice(range, &self.cache);
        Ok(self.add_part(entry, upload.id, label, content))
    }

    /// Checks that a part can be added to an upload. Returns the size of the part that it would
    /// replace, or 0.
    fn check_part(&self, upload: &Multipart, label: &PartLabel, size: u64) -> Result<u64, Refusal> {
        let open = self.multiparts.get(upload)?;
        let number = label.number;
        if !(1..=MAX_PARTS).contains(&(number as usize)) {
            let reason = format!("parts have numbers from 1 to {MAX_PARTS}, not {number}");
            return Err(Refusal::BadValue { reason });
        }
        check_text("the ETag", &label.etag, MAX_ETAG)?;
        check_text("the checksum", label.checksum.as_deref().unwrap_or_default(), MAX_CHECKSUM)?;

        // A part replaces an earlier part with the same number, and then does not add to the count.
        let replaced_size = open.parts.get(&number).map(|part| part.info.size);
        let (_, open_parts) = self.multiparts.counts();
        let part_count = if replaced_size.is_some() { open_parts } else { open_parts + 1 };
        check_count("parts of all open uploads", part_count, MAX_OPEN_PARTS)?;

        let freed = replaced_size.unwrap_or(0);
        self.check_file_size(&open.name, (open.bytes() - freed).saturating_add(size))?;
        self.check_quota(&open.name, size, freed)?;
        Ok(freed)
    }

    /// Stores a part that `check_part` has accepted, in place of any part with the same number.
    fn add_part(
        &mut self,
        entry: Entry<'_>,
        id: Uuid,
        label: PartLabel,
        mut content: Content,
    ) -> Answer {
        // Turn the content's last bytes into a piece too, because a join takes only the pieces.
        content.freeze();
        let info = PartInfo { label, size: content.size(), modified: entry.time };
        let bytes_before = self.multiparts.bytes();
        self.multiparts.change(id, |upload| {
            upload.touched = entry.time;
            if is_on(Bug::KeepsReplacedPart) && upload.parts.contains_key(&info.label.number) {
                return;
            }
            upload.put(Part { info: info.clone(), content });
        });
        // A part that this one replaced counts as freed space. Its size is the difference between
        // the total that the table would have without a replacement, and the actual total.
        self.multiparts.add_freed(bytes_before + info.size - self.multiparts.bytes());
        Answer::Part(info)
    }

    /// If `command` repeats the completion of an upload, returns the answer for the file that the
    /// first completion created.
    pub(crate) fn earlier_completion(&self, command: &Command) -> Option<Answer> {
        let Command::CompleteMultipart { upload, completion } = command else { return None };
        // A completed upload has become the file whose uuid is the upload's ID.
        let file = self.catalogue.get(upload.id)?;
        // A file with 0 parts did not come from a multipart upload. `max(1)` keeps an empty list of
        // parts from matching such a file.
        let is_same = file.name.as_str() == upload.name
            && file.attributes.parts() as usize == completion.parts.len().max(1)
            && completion.etag.as_ref().is_none_or(|etag| *etag == file.etag(upload.id));
        is_same.then(|| written(upload.id, file))
    }

    /// Joins the chosen parts of an upload into a file, and ends the upload.
    pub(crate) fn complete_multipart(
        &mut self,
        entry: Entry<'_>,
        upload: &Multipart,
        completion: Completion,
    ) -> Reply {
        // `FileStore::prepare` may already have done some or all of the join for this entry.
        let prepared = self.joining.take().filter(|joining| joining.index == entry.index);

        // Make all checks before the first change.
        let open = self.multiparts.get(upload)?;
        let parts = chosen_parts(open, &completion)?;
        let name = open.name.clone();
        let size = parts.iter().map(|part| part.info.size).sum();
        let mut attributes = Attributes::clone(&open.attributes);
        attributes.etag = completion.etag.or(attributes.etag);
        attributes.checksum = completion.checksum.or(attributes.checksum);
        attributes.check()?;
        self.check_new_file(upload.id, &name, size, completion.replace)?;

        // A dry run only sets up the join, which `FileStore::prepare` then performs in steps.
        if self.uploads.is_dry_run {
            self.joining = Some(Joining::new(entry.index, parts, self.max_rehash));
            return Ok(Answer::Done);
        }

        // Finish the join. The file's attributes keep the size and the checksum of each part.
        let joined = |PartInfo { label, size, .. }: &PartInfo| JoinedPart {
            size: *size,
            checksum: label.checksum.clone(),
        };
        let layout: Vec<_> = parts.iter().map(|part| joined(&part.info)).collect();
        let attributes = PackedAttributes::joined(attributes, entry.time, &layout);
        let joining = prepared.unwrap_or_else(|| Joining::new(entry.index, parts, self.max_rehash));
        let content = joining.finish(&self.cache);

        // Replace the upload with the file. The parts that were not chosen count as freed space.
        let unused = self.multiparts.remove(upload.id).map_or(0, |open| open.bytes() - size);
        self.multiparts.add_freed(unused);
        let file = self.new_file(entry, name, content).with(attributes);
        Ok(self.write(upload.id, file))
    }

    /// Discards an upload and its parts. Refuses if the upload does not exist.
    pub(crate) fn abort_multipart(&mut self, upload: &Multipart) -> Reply {
        self.multiparts.get(upload)?;
        self.multiparts.discard(upload.id);
        Ok(Answer::Done)
    }
}

/// Returns the parts that `completion` lists, after checking their order, ETags and sizes.
fn chosen_parts(upload: &OpenMultipart, completion: &Completion) -> Result<Vec<Rc<Part>>, Refusal> {
    let Completion { parts: listed, min_part_bytes, .. } = completion;
    let is_ascending = listed.is_sorted_by(|(number, _), (next_number, _)| number < next_number);
    if listed.is_empty() || !is_ascending {
        return Err(Refusal::PartsOutOfOrder);
    }

    let find = |(number, etag): &(u32, String)| {
        let part = upload.parts.get(number).filter(|part| part.info.label.etag == *etag);
        part.cloned().ok_or(Refusal::NoSuchPart { number: *number })
    };
    let parts: Vec<_> = listed.iter().map(find).collect::<Result<_, _>>()?;

    // Only the last part may be smaller than the minimum.
    let least = *min_part_bytes;
    let mut all_but_last = parts[..parts.len() - 1].iter().map(|part| &part.info);
    if let Some(PartInfo { label, size, .. }) = all_but_last.find(|part| part.size < least) {
        return Err(Refusal::PartTooSmall { number: label.number, size: *size, least });
    }
    Ok(parts)
}
