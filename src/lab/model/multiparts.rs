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
    pub(super) fn change_upload(&mut self, entry: Entry<'_>, command: &Command) -> Verdict {
        match command {
            Command::BeginMultipart { upload, attributes } => {
                let name = upload.name.clone();
                let attributes = (**attributes).clone();
                let began = entry.time;
                let parts = BTreeMap::new();
                let open = Upload { name, attributes, began, touched: began, parts };
                self.uploads.insert(upload.id, Rc::new(open));
                Ok(Seen::Plain(Answer::Begun(upload.clone())))
            }
            Command::PutPart { upload, label, size, staged, .. } => {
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

    pub(super) fn upload(&self, upload: &Multipart) -> Result<&Upload, String> {
        let open = self.uploads.get(&upload.id).filter(|open| open.name == upload.name);
        open.map(Rc::as_ref).ok_or_else(|| "NoSuchMultipart".to_owned())
    }

    /// If the command completes a multipart upload that was already completed, returns the file
    /// that resulted.
    pub(super) fn completed(&self, command: &Command) -> Option<&File> {
        let Command::CompleteMultipart { upload, completion } = command else { return None };
        // The file inherits the upload's ID as its UUID.
        self.file(&upload.name).ok().filter(|file| {
            file.uuid == upload.id
                && file.layout.len() == completion.parts.len().max(1)
                && completion.etag.as_ref().is_none_or(|etag| *etag == file.etag())
        })
    }

    /// Drops the abandoned uploads, and returns how many. An upload without a timestamp gets `now`.
    pub(super) fn expire_uploads(&mut self, now: Timestamp) -> u64 {
        let before = self.uploads.len();
        self.uploads.retain(|_, upload| {
            let touched = *Rc::make_mut(upload).touched.get_or_insert(now);
            now.seconds() < touched.seconds() + MULTIPART_LIFETIME.as_secs().cast_signed()
        });
        (before - self.uploads.len()) as u64
    }

    /// Checks that a part can be added. Returns the size of the one that it replaces.
    fn check_part(&self, upload: &Multipart, label: &PartLabel, size: u64) -> Result<u64, String> {
        let open = self.upload(upload)?;
        let freed = open.parts.get(&label.number).map_or(0, |part| part.content.len() as u64);
        self.check_size(open.bytes() - freed + size)?;
        self.check_quota(&open.name, size, freed).map(|()| freed)
    }

    fn add_part(
        &mut self,
        entry: Entry<'_>,
        upload: &Multipart,
        label: &PartLabel,
        content: Bytes,
    ) -> Verdict {
        let part = Part { label: label.clone(), content, modified: entry.time };
        let mut open = self.upload(upload)?.clone();
        let seen = part.seen();
        open.touched = entry.time;
        open.parts.insert(label.number, part);
        self.uploads.insert(upload.id, Rc::new(open));
        Ok(Seen::Part(seen))
    }

    /// Joins the listed parts of an upload into a file.
    fn complete(&mut self, entry: Entry<'_>, upload: &Multipart, wanted: &Completion) -> Verdict {
        let open = self.upload(upload)?;
        let ascends = wanted.parts.windows(2).all(|pair| pair[0].0 < pair[1].0);
        require(ascends && !wanted.parts.is_empty(), "PartsOutOfOrder")?;
        let mut content = Vec::new();
        let mut layout = Vec::new();
        for (number, etag) in &wanted.parts {
            let part = open.parts.get(number).filter(|part| part.label.etag == *etag);
            let part = part.ok_or("NoSuchPart")?;
            content.extend_from_slice(&part.content);
            layout.push((part.content.len() as u64, part.label.checksum.clone()));
        }
        let mut all_but_last = layout.iter().rev().skip(1);
        require(all_but_last.all(|(size, _)| *size >= wanted.min_part_bytes), "PartTooSmall")?;
        self.check_new(entry, &upload.name, content.len() as u64, wanted.replace)?;
        let mut attributes = with_entry_time(&open.attributes, entry);
        attributes.etag = wanted.etag.clone().or(attributes.etag);
        attributes.checksum = wanted.checksum.clone().or(attributes.checksum);
        self.uploads.remove(&upload.id);
        let replaced = self.add(upload.id, &upload.name, content.into(), attributes, layout);
        Ok(written(self.file(&upload.name)?, replaced))
    }
}

impl Upload {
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
    pub(super) fn seen(&self) -> PartSeen {
        let size = self.content.len() as u64;
        PartSeen { label: self.label.clone(), size, modified: self.modified }
    }
}
