//! Stores files, either in one request or as a multipart upload that can be resumed.
//!
//! A multipart upload splits the content into *pieces*, and sends each in a request of its own. The
//! cluster stores each piece as a *part*, and joins the parts when the upload is completed.
//!
//! Resuming needs no local state. The client lists the unfinished uploads that have the same name
//! and attributes, and recognizes its own in one of two ways:
//!
//! - If the upload has parts, the first part has the same hash as the first piece.
//! - If it has no part yet, its ID contains the expected *mark*. The mark is a fingerprint of the
//!   content, which the client supplies when it begins an upload.
//!
//! Any other upload is left alone, because its client may still be running. Within a resumed
//! upload, a part is reused only if its hash matches that of the corresponding piece.

use http::Method;
use http::header::CONTENT_TYPE;
use jangada_files::{Attributes, MAX_PARTS};

use super::FileInfo;
use super::api::{FilePart, Mark, Part, Upload};
use super::call::Client;
use super::content::Content;
use super::error::Error;
use super::files::{Precondition, check_name, target, with_attributes};
use crate::call::request::{Request, with_query};
use crate::transport::body::Meter;

/// How a file is stored.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PutOptions {
    /// The condition under which the file is stored. It cannot be a [`Precondition::Revision`].
    pub precondition: Precondition,
    /// The attributes of the file, which need feature level 3. If they include no time, the
    /// leader's current time is used. An S3 ETag or checksum is stored unchecked, so omit any that
    /// belongs to different content.
    pub attributes: Attributes,
    /// The content type to use if `attributes` has none. A cluster that stores no types ignores it.
    pub guessed_type: Option<String>,
    /// The size of the parts of a multipart upload, 64 MiB by default. A content that fits into one
    /// part is sent in a single request. The size is rounded up to whole MiB, and is raised if
    /// there would be more than 10,000 parts.
    pub part_bytes: u64,
    /// If not empty, forces a multipart upload with exactly these parts. Their sizes must add up to
    /// the size of the content.
    pub(crate) layout: Vec<FilePart>,
    /// The fingerprint that is embedded in the upload ID, so that a later call can recognize and
    /// resume the upload. By default it is derived from the name, the size and the first
    /// part.
    pub(crate) mark: Option<Mark>,
}

/// The error codes after which an upload cannot usefully be resumed, so that it is aborted.
const ENDS_UPLOAD: [&str; 6] =
    ["name_exists", "precondition_failed", "too_large", "http_413", "store_full", "needs_upgrade"];

impl Default for PutOptions {
    fn default() -> Self {
        Self {
            precondition: Precondition::Always,
            attributes: Attributes::default(),
            guessed_type: None,
            part_bytes: 64 << 20,
            layout: Vec::new(),
            mark: None,
        }
    }
}

impl PutOptions {
    /// Returns the size of a full part, for a content of `size` bytes.
    fn part_bytes_for(&self, size: u64) -> u64 {
        let min_part_size = size.div_ceil(MAX_PARTS as u64);
        self.part_bytes.min(size).max(min_part_size).max(1).next_multiple_of(1 << 20)
    }

    /// Returns the size of each part, in order, for a content of `size` bytes.
    fn part_sizes(&self, size: u64) -> Vec<u64> {
        if !self.layout.is_empty() {
            return self.layout.iter().map(|part| part.size).collect();
        }

        // All parts are full, except perhaps the last.
        let part_size = self.part_bytes_for(size);
        let count = size.div_ceil(part_size);
        (0..count).map(|index| part_size.min(size - index * part_size)).collect()
    }
}

impl Client {
    /// Stores a content under a name, and replaces any file with that name. `progress` is called
    /// with the number of bytes sent, on the task that awaits this future.
    ///
    /// # Errors
    /// See [`Error`]: `name_exists` or `precondition_failed` if the precondition does not hold, and
    /// [`Error::InvalidRequest`] if it is a [`Precondition::Revision`].
    pub async fn put(
        &self,
        name: &str,
        content: &Content,
        precondition: Precondition,
        progress: impl Fn(u64) + 'static,
    ) -> Result<FileInfo, Error> {
        let options = PutOptions { precondition, ..PutOptions::default() };
        self.put_with(name, content, &options, progress).await
    }

    /// Like [`put`](Self::put), but with attributes and other options. Both methods send a large
    /// content in parts, and reuse the parts that an interrupted call has uploaded.
    ///
    /// # Errors
    /// Fails for the same reasons as [`put`](Self::put), and with `needs_upgrade` if the cluster
    /// keeps no attributes.
    pub async fn put_with(
        &self,
        name: &str,
        content: &Content,
        options: &PutOptions,
        progress: impl Fn(u64) + 'static,
    ) -> Result<FileInfo, Error> {
        let meter = Meter::default();
        meter.report(progress, self.store(name, content, options, &meter)).await
    }

    /// Stores a content in a single request or in parts, and counts the bytes sent in `meter`.
    async fn store(
        &self,
        name: &str,
        content: &Content,
        options: &PutOptions,
        meter: &Meter,
    ) -> Result<FileInfo, Error> {
        // Build the single request even if it may not be needed. That validates the name, the
        // attributes and the precondition before anything is sent.
        let path = with_attributes(&target(name, "")?, &options.attributes)?;
        let mut request = self.create_request(Method::PUT, &path, options.precondition)?;

        // Use a multipart upload if the options prescribe the parts, or the content is larger than
        // one part.
        if !options.layout.is_empty() {
            return self.put_in_parts(name, content, options, meter).await;
        }
        if content.size() > options.part_bytes_for(content.size()) {
            match self.put_in_parts(name, content, options, meter).await {
                // The cluster is too old for multipart uploads. Fall back to a single request. If
                // the file is too large for that, the refusal tells the user the size limit.
                Err(error) if error.code() == "needs_upgrade" => {}
                stored => return stored,
            }
        }

        // Send the content in a single request. `pinned` hashes a local file first, so that the
        // upload fails if the file changes. `Content::explain` turns that failure into
        // `Error::Conflict`.
        if let Some(content_type) = &options.guessed_type {
            request = request.header(CONTENT_TYPE, content_type);
        }
        let request = request.content(&content.pinned().await?, meter);
        let answer = if options.attributes == Attributes::default() {
            self.call(request).await
        } else {
            // An older server does not know attributes. Report its refusal as `needs_upgrade`.
            self.call_recent_route(request).await
        };
        let answer = answer.map_err(Content::explain)?;

        // Verify that the server has stored these bytes under this name. `answer.sent` is the hash
        // of the request body.
        let stored: FileInfo = answer.json()?;
        check_name(&answer, &stored.name, name)?;
        if stored.hash != Some(answer.sent.to_string()) {
            return Err(content.differs_from(name));
        }
        Ok(stored)
    }

    /// Stores a content as a multipart upload, and resumes an interrupted upload if there is one.
    /// If the upload or a part disappears, or a reused part is corrupted, it starts over once.
    async fn put_in_parts(
        &self,
        name: &str,
        content: &Content,
        options: &PutOptions,
        meter: &Meter,
    ) -> Result<FileInfo, Error> {
        let mut attributes = options.attributes.clone();
        attributes.content_type = attributes.content_type.or_else(|| options.guessed_type.clone());
        let pieces = content.split(&options.part_sizes(content.size()));

        // The mark identifies the upload to a later attempt, even before it has a part.
        let mark = match options.mark {
            Some(mark) => mark,
            None => {
                let size = content.size().to_string();
                let first = pieces[0].hash().await?;
                Mark::of(&["put", name, &size, &first.to_hex()])
            }
        };

        // Sends the parts that are not among those already `sent`, and completes the upload.
        let send_and_complete = async |upload: &Upload, sent: &[Part], precondition| {
            // Hash all pieces before sending any, so that the parts are of one version of the file.
            // A pinned piece remembers its hash, and cannot be sent if its bytes have changed.
            let mut pinned = Vec::new();
            for piece in &pieces {
                pinned.push(piece.pinned().await?);
            }
            let parts = self.send_parts(upload, &pinned, &options.layout, sent, meter).await?;
            if content.is_touched() {
                // The file's size or ctime has changed, so it may have been overwritten during the
                // upload. Hash the pieces again: `hash` fails if a piece differs from the hash that
                // it was pinned to.
                for piece in &pinned {
                    piece.hash().await?;
                }
            }
            self.complete_upload(upload, parts, precondition).await
        };

        // Calls `send_and_complete`, and aborts the upload after a refusal that rules out resuming
        // it. After any other error, the upload is kept for a later call.
        let complete_or_abort = async |upload: Upload, sent: Vec<Part>, precondition| {
            let completed = send_and_complete(&upload, &sent, precondition).await;
            if completed.as_ref().is_err_and(|error| ENDS_UPLOAD.contains(&error.code())) {
                // Ignore a failure to abort, because an abandoned upload expires anyway.
                let _ = self.abort_upload(&upload).await;
            }
            completed
        };

        // Uploads the whole content again, in a new upload.
        let size = content.size();
        let start_over = async |precondition| {
            let upload = self.begin_marked(name, size, &attributes, mark).await?;
            complete_or_abort(upload, Vec::new(), precondition).await
        };

        // Resume an interrupted upload if there is one.
        let interrupted = self.interrupted_upload(name, &attributes, &pieces[0], mark).await?;
        let (upload, sent) = match interrupted {
            Some(found) => found,
            None => (self.begin_marked(name, size, &attributes, mark).await?, Vec::new()),
        };
        let has_old_parts = !sent.is_empty();
        match complete_or_abort(upload, sent, options.precondition).await {
            // Another put of the same name has taken over the upload, or a part is corrupted.
            Err(error) if matches!(error.code(), "no_such_upload" | "no_such_part") => {
                start_over(options.precondition).await
            }
            // A reused part's hash shows what was sent, not that the stored data is still intact,
            // so have the server verify the file. An error from that check is ignored, because the
            // token may lack read access. If the file is corrupted, upload it again, and replace
            // only the version that was just stored.
            Ok(file) if has_old_parts && self.finds_corruption(&file).await.unwrap_or(false) => {
                start_over(Precondition::Version(file.uuid, file.revision)).await
            }
            stored => stored,
        }
    }

    /// Finds an upload with this name and these attributes whose first part is `first`, or that has
    /// the `mark` and no part yet. Returns the upload with the parts that it has so far.
    async fn interrupted_upload(
        &self,
        name: &str,
        attributes: &Attributes,
        first: &Content,
        mark: Mark,
    ) -> Result<Option<(Upload, Vec<Part>)>, Error> {
        let mut uploads = match self.uploads(name).await {
            // A token that may only write cannot resume an upload, but it can begin one.
            Err(error) if error.code() == "forbidden" => return Ok(None),
            uploads => uploads?,
        };
        uploads.retain(|upload| upload.name == name && upload.attributes == *attributes);

        // Try the upload with the most bytes first.
        uploads.sort_by_key(|upload| upload.bytes);
        while let Some(upload) = uploads.pop() {
            let parts = match self.parts(&upload).await {
                Err(error) if error.code() == "no_such_upload" => continue,
                parts => parts?,
            };
            let is_own = match parts.first() {
                Some(part) => has_same_content(part, first).await?,
                None => mark.is_on(upload.id),
            };
            if is_own {
                return Ok(Some((upload, parts)));
            }
        }
        Ok(None)
    }

    /// Uploads each piece as a part, unless `sent` already has an identical part with that number.
    /// Returns all parts in order. `layout`, if not empty, supplies the S3 checksum of each part.
    async fn send_parts(
        &self,
        upload: &Upload,
        pieces: &[Content],
        layout: &[FilePart],
        sent: &[Part],
        meter: &Meter,
    ) -> Result<Vec<Part>, Error> {
        let mut parts = Vec::new();
        let mut offset = 0;
        for (number, piece) in (1..).zip(pieces) {
            let checksum = layout.get(parts.len()).and_then(|part| part.s3_checksum.clone());
            let part = match sent.iter().find(|part| part.number == number) {
                Some(part) if has_same_content(part, piece).await? => part.clone(),
                _ => {
                    self.send_part(upload, number, offset, checksum, piece, &meter.after(offset))
                        .await?
                }
            };
            parts.push(part);

            // A reused part counts as progress, too.
            offset += piece.size();
            meter.set(offset);
        }
        Ok(parts)
    }

    /// Builds a request that creates a file. The precondition applies to any existing file with
    /// that name.
    pub(super) fn create_request(
        &self,
        method: Method,
        target: &str,
        precondition: Precondition,
    ) -> Result<Request, Error> {
        let replace = (precondition == Precondition::Absent).then(|| "false".to_owned());
        let request = self.change_request(method, with_query(target, &[("replace", replace)]));
        match precondition {
            Precondition::Always | Precondition::Absent => Ok(request),
            Precondition::Version(uuid, revision) => Ok(request.if_match((uuid, revision))),
            // A revision alone could match by accident, if another put has replaced the file since.
            Precondition::Revision(_) => {
                let reason = "a conditional put needs the file's full version (UUID and \
                              revision), not only its revision";
                Err(Error::InvalidRequest(reason.to_owned()))
            }
        }
    }
}

async fn has_same_content(part: &Part, piece: &Content) -> Result<bool, Error> {
    Ok(part.size == piece.size() && part.hash == piece.hash().await?.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_grow_so_that_any_file_has_few_enough() {
        let options = PutOptions::default();
        assert_eq!(options.part_bytes_for(8 << 30), 64 << 20);
        assert_eq!(options.part_bytes_for(1 << 40), 105 << 20);
        assert_eq!(PutOptions { part_bytes: 0, ..options }.part_bytes_for(5 << 20), 1 << 20);
    }
}
