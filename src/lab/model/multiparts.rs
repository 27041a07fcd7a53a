//! The model is a simple reimplementation of the file store, against which simulations compare the
//! real one. This part predicts what the commands on multipart uploads do, and when an abandoned
//! upload expires.

use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use jangada_files::{
    Answer, Command, Completion, MULTIPART_LIFETIME, Multipart, PartLabel, Timestamp,
};
use uuid::Uuid;

use super::changes::{Entry, with_entry_time, written};
use super::seen::{PartSeen, Seen, UploadSeen, Verdict, require};
use super::state::{File, Part, State, Upload};

impl State {
    /// Executes a command on a multipart upload. Returns the predicted answer, or the name of the
    /// refusal.
    pub(super) fn change_upload(&mut self, entry: Entry<'_>, command: &Command) -> Verdict {
        match command {
            Command::BeginMultipart { upload, attributes } => {
                let open = Upload {
                    name: upload.name.clone(),
                    attributes: (**attributes).clone(),
                    began: entry.time,
                    touched: entry.time,
                    parts: BTreeMap::new(),
                };
                self.uploads.insert(upload.id, Rc::new(open));
                Ok(Seen::Plain(Answer::Begun(upload.clone())))
            }
            Command::PutPart { upload, label, size, staged, .. } => {
                // `freed` is the size of the part that this one replaces. The content comes with
                // the entry, unless the client has sent it ahead in chunks, as the upload `staged`.
                let freed = self.check_part(upload, label, *size)?;
                let content = self.content(entry, *staged, *size, freed)?;
                self.add_part(entry, upload, label, content)
            }
            Command::CopyPart { upload, label, file, range } => {
                let file = self.file(file)?;
                let range = range.clone().unwrap_or(0..file.size());
                require(range.start <= range.end && range.end <= file.size(), "BadRange")?;
                let size = range.end - range.start;
                let content = file.bytes(range.start, size);
                let freed = self.check_part(upload, label, size)?;
                self.check_room(entry, size.saturating_sub(freed))?;
                self.add_part(entry, upload, label, content)
            }
            Command::CompleteMultipart { upload, completion } => {
                // Repeating a successful completion succeeds again, and changes nothing.
                if let Some(file) = self.completed(command) {
                    return Ok(written(file, None));
                }
                self.complete(entry, upload, completion)
            }
            Command::AbortMultipart { upload } => {
                self.upload(upload)?;
                self.uploads.remove(&upload.id);
                Ok(Seen::Plain(Answer::Done))
            }
            _ => Err(format!("the simulation's reference model does not support {command:?}")),
        }
    }

    /// Finds an open multipart upload. Both its ID and its file name must match.
    pub(super) fn upload(&self, upload: &Multipart) -> Result<&Upload, String> {
        let open = self.uploads.get(&upload.id).filter(|open| open.name == upload.name);
        open.map(Rc::as_ref).ok_or_else(|| "NoSuchMultipart".to_owned())
    }

    /// If the command completes a multipart upload that was already completed, returns the file
    /// that resulted.
    pub(super) fn completed(&self, command: &Command) -> Option<&File> {
        let Command::CompleteMultipart { upload, completion } = command else { return None };
        // A completed upload no longer exists, so recognize it by its file. That file has the
        // upload's ID as its UUID, and must have the number of parts and the ETag that the command
        // asks for.
        self.file(&upload.name).ok().filter(|file| {
            file.uuid == upload.id
                && file.layout.len() == completion.parts.len().max(1)
                && completion.etag.as_ref().is_none_or(|etag| *etag == file.etag())
        })
    }

    /// Drops the uploads that have been idle for `MULTIPART_LIFETIME`, and returns how many. If an
    /// upload has no time of last activity, its idle time starts at `now`.
    pub(super) fn expire_uploads(&mut self, now: Timestamp) -> u64 {
        let before = self.uploads.len();
        self.uploads.retain(|_, upload| {
            let touched = *Rc::make_mut(upload).touched.get_or_insert(now);
            now.seconds() < touched.seconds() + MULTIPART_LIFETIME.as_secs().cast_signed()
        });
        (before - self.uploads.len()) as u64
    }

    /// Checks that a part can be added. Returns the size of the existing part with the same number,
    /// which it would replace, or 0.
    fn check_part(&self, upload: &Multipart, label: &PartLabel, size: u64) -> Result<u64, String> {
        let open = self.upload(upload)?;
        let freed = open.parts.get(&label.number).map_or(0, |part| part.content.len() as u64);
        self.check_size(open.bytes() - freed + size)?;
        self.check_quota(&open.name, size, freed)?;
        Ok(freed)
    }

    fn add_part(
        &mut self,
        entry: Entry<'_>,
        upload: &Multipart,
        label: &PartLabel,
        content: Bytes,
    ) -> Verdict {
        let part = Part { label: label.clone(), content, modified: entry.time };
        let answer = Seen::Part(part.seen());

        let mut open = self.upload(upload)?.clone();
        open.touched = entry.time;
        open.parts.insert(label.number, part);
        self.uploads.insert(upload.id, Rc::new(open));
        Ok(answer)
    }

    /// Joins the parts that `completion` lists into a file, and closes the upload.
    fn complete(
        &mut self,
        entry: Entry<'_>,
        upload: &Multipart,
        completion: &Completion,
    ) -> Verdict {
        let open = self.upload(upload)?;
        let numbers_ascend = completion.parts.windows(2).all(|pair| pair[0].0 < pair[1].0);
        require(numbers_ascend && !completion.parts.is_empty(), "PartsOutOfOrder")?;

        // Concatenate the parts. Each must exist, and have the ETag that the client expects.
        let mut content = Vec::new();
        let mut layout = Vec::new();
        for (number, etag) in &completion.parts {
            let part = open.parts.get(number).filter(|part| part.label.etag == *etag);
            let part = part.ok_or("NoSuchPart")?;
            content.extend_from_slice(&part.content);
            layout.push((part.content.len() as u64, part.label.checksum.clone()));
        }

        let mut all_but_last = layout.iter().rev().skip(1);
        require(all_but_last.all(|(size, _)| *size >= completion.min_part_bytes), "PartTooSmall")?;
        self.check_new(entry, &upload.name, content.len() as u64, completion.replace)?;

        // Replace the upload by the file, which takes the upload's ID as its UUID.
        let mut attributes = with_entry_time(&open.attributes, entry);
        attributes.etag = completion.etag.clone().or(attributes.etag);
        attributes.checksum = completion.checksum.clone().or(attributes.checksum);
        self.uploads.remove(&upload.id);
        let replaced = self.add(upload.id, &upload.name, content.into(), attributes, layout);
        Ok(written(self.file(&upload.name)?, replaced))
    }
}

impl Upload {
    /// Describes this upload as a client sees it in a response.
    pub(super) fn seen(&self, id: Uuid) -> UploadSeen {
        UploadSeen {
            upload: Multipart::new(self.name.as_str(), id),
            attributes: self.attributes.clone(),
            began: self.began,
            parts: self.parts.len(),
            bytes: self.bytes(),
        }
    }
}

impl Part {
    /// Describes this part as a client sees it in a response.
    pub(super) fn seen(&self) -> PartSeen {
        let size = self.content.len() as u64;
        PartSeen { label: self.label.clone(), size, modified: self.modified }
    }
}
