//! The calls for each step of a multipart upload: begin it, send parts, and complete or abort it.
//! [`Client::put`] takes these steps by itself for a large content.

use std::sync::atomic::Ordering;

use http::Method;
use jangada_files::Attributes;

use super::FileInfo;
use super::api::{BEGIN, Mark, Part, Parts, UPLOAD, UPLOADS, Upload, UploadPage, encode_path};
use super::call::Client;
use super::content::Content;
use super::error::Error;
use super::files::{Precondition, check_name, valid_name, with_attributes};
use crate::call::request::{Request, with_query};
use crate::transport::body::Meter;

impl Client {
    /// Begins a multipart upload. If the file's `size` is given and exceeds a limit, the upload is
    /// refused immediately. An upload expires a week after its last part.
    ///
    /// # Errors
    /// See [`Error`]. It needs feature level 3.
    pub async fn begin_upload(
        &self,
        name: &str,
        size: Option<u64>,
        attributes: &Attributes,
    ) -> Result<Upload, Error> {
        self.send_begin(name, size, attributes, None).await
    }

    /// Begins an upload whose ID has the number `mark` embedded in it. After an interruption, the
    /// client recognizes its own upload by that number. If the server is too old for marks, begins
    /// an ordinary upload instead.
    pub(super) async fn begin_marked(
        &self,
        name: &str,
        size: u64,
        attributes: &Attributes,
        mark: Mark,
    ) -> Result<Upload, Error> {
        match self.send_begin(name, Some(size), attributes, Some(mark)).await {
            Err(error) if error.code() == "needs_upgrade" => {
                self.begin_upload(name, Some(size), attributes).await
            }
            result => result,
        }
    }

    async fn send_begin(
        &self,
        name: &str,
        size: Option<u64>,
        attributes: &Attributes,
        mark: Option<Mark>,
    ) -> Result<Upload, Error> {
        let target = format!("{BEGIN}{}", encode_path(valid_name(name)?));
        let size = size.map(|it| it.to_string());
        let mark = mark.map(|it| it.0.to_string());
        let target = with_query(&target, &[("size", size), ("mark", mark)]);
        let request = self.change_request(Method::POST, with_attributes(&target, attributes)?);
        let answer = self.call_recent_route(request).await?;
        let upload: Upload = answer.json()?;
        check_name(&answer, &upload.name, name)?;
        Ok(upload)
    }

    /// Sends a part, and replaces any earlier part with that number. `at` is the part's offset in
    /// the final file, which the server needs to compute the file's hash from its parts. If the
    /// offsets are wrong for more than 64 MiB of data, the file gets no hash.
    pub async fn put_part(
        &self,
        upload: &Upload,
        number: u32,
        at: u64,
        content: &Content,
        progress: impl Fn(u64) + 'static,
    ) -> Result<Part, Error> {
        let meter = Meter::default();
        meter.report(progress, self.send_part(upload, number, at, None, content, &meter)).await
    }

    /// Sends a part as `put_part` does, with an optional S3 `checksum`, and counts the sent bytes
    /// in `meter`.
    pub(super) async fn send_part(
        &self,
        upload: &Upload,
        number: u32,
        at: u64,
        checksum: Option<String>,
        content: &Content,
        meter: &Meter,
    ) -> Result<Part, Error> {
        let parameters = [
            ("part", Some(number.to_string())),
            ("at", Some(at.to_string())),
            ("s3_checksum", checksum),
        ];
        let request =
            self.change_request(Method::PUT, with_query(&upload_path(upload)?, &parameters));
        // `pinned` hashes a local file in advance, so that the request fails if the file changes
        // while it is sent. `Content::explain` turns that failure into `Error::Conflict`.
        let request = request.content(&content.pinned().await?, meter);
        let answer = self.call_recent_route(request).await.map_err(Content::explain)?;

        // Check that the server has stored exactly the bytes that were sent. `answer.sent` is the
        // hash of the request body.
        let part: Part = answer.json()?;
        if part.number != number || part.hash != answer.sent.to_string() {
            return Err(content.differs_from(&upload.name));
        }
        Ok(part)
    }

    /// Returns the parts that an upload has received, sorted by number.
    pub async fn parts(&self, upload: &Upload) -> Result<Vec<Part>, Error> {
        Ok(self.call_recent_route(Request::get(upload_path(upload)?)).await?.json::<Parts>()?.parts)
    }

    /// Assembles the file from `parts`, which must be sorted by number, and discards all other
    /// parts.
    ///
    /// # Errors
    /// Fails for the same reasons as [`put`](Self::put), and with `no_such_part` if a part is
    /// missing or was replaced.
    pub async fn complete_upload(
        &self,
        upload: &Upload,
        parts: Vec<Part>,
        precondition: Precondition,
    ) -> Result<FileInfo, Error> {
        let request = self.create_request(Method::POST, &upload_path(upload)?, precondition)?;

        // The server verifies the stored parts before it responds. Record their total size as
        // `reused_bytes`, which makes the client wait longer for the response.
        let size = parts.iter().fold(0, |sum, part| part.size.saturating_add(sum));
        request.reused_bytes.store(size, Ordering::Relaxed);

        let answer = self.call_recent_route(request.json(&Parts { parts })).await?;
        let stored: FileInfo = answer.json()?;
        check_name(&answer, &stored.name, &upload.name)?;
        Ok(stored)
    }

    /// Ends an upload, and frees the space of its parts.
    pub async fn abort_upload(&self, upload: &Upload) -> Result<(), Error> {
        self.call_recent_route(self.change_request(Method::DELETE, upload_path(upload)?))
            .await?
            .without_content()
    }

    /// Returns the unfinished uploads whose names begin with `prefix`, including those begun
    /// through S3.
    pub async fn uploads(&self, prefix: &str) -> Result<Vec<Upload>, Error> {
        let mut all = Vec::<Upload>::new();
        loop {
            // Continue after the last upload received. Several uploads can have the same name, so
            // the cursor includes the ID.
            let cursor = all.last().map(|last| (last.name.clone(), last.id));
            let parameters = [
                ("prefix", Some(prefix.to_owned())),
                ("after", cursor.as_ref().map(|(name, _)| name.clone())),
                ("after_id", cursor.as_ref().map(|(_, id)| id.to_string())),
            ];
            let answer =
                self.call_recent_route(Request::get(with_query(UPLOADS, &parameters))).await?;
            let UploadPage { uploads, more } = answer.json()?;

            // A page that does not advance the cursor would make this loop endless.
            if more && uploads.last().map(|it| (it.name.clone(), it.id)) <= cursor {
                return Err(answer
                    .invalid("its list of uploads does not advance from one page to the next"));
            }
            all.extend(uploads);
            if !more {
                return Ok(all);
            }
        }
    }
}

/// Returns the URL path of an upload, which contains its ID and the file's name.
fn upload_path(upload: &Upload) -> Result<String, Error> {
    Ok(format!("{UPLOAD}{}/{}", upload.id, encode_path(valid_name(&upload.name)?)))
}
