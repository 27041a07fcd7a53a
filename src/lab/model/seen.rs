//! The model is a simple reimplementation of the file store, against which simulations compare the
//! real one. The model cannot construct the store's newer response types, because they are
//! `#[non_exhaustive]`. So it converts the store's responses into the types of this module, and
//! compares those.

use std::ops::Range;

use bytes::Bytes;
use jangada_engine::{ClientError, ClientResponse};
use jangada_files::{
    Answer, Attributes, Capacity, FileDetails, FileInfo, Multipart, MultipartInfo, PartInfo,
    PartLabel, Refusal, Reply, Timestamp,
};
use uuid::Uuid;

use super::PREFIX;

/// A response, either predicted by the model or received from the store: an answer, or the name of
/// a `Refusal` variant, such as `"NoSuchFile"`.
pub(super) type Verdict = Result<Seen, String>;

/// An answer as a client sees it, in a form that the model can construct and compare. `Plain` wraps
/// the store's own `Answer` where the model can construct that. The other variants mirror the
/// answers that it cannot construct.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Seen {
    Plain(Answer),
    Batch(Vec<Seen>),
    Written { file: FileInfo, modified: Option<Timestamp>, etag: String, replaced: Option<Uuid> },
    Excerpt { file: Box<Details>, span: Range<u64>, bytes: Bytes },
    Listing { files: Vec<Details>, folders: Vec<(String, Option<Timestamp>)>, next: Option<String> },
    Part(PartSeen),
    Parts { upload: Box<UploadSeen>, parts: Vec<PartSeen>, more: bool },
    Uploads { uploads: Vec<UploadSeen>, folders: Vec<String>, more: bool },
    Layout(Layout),
    Capacity(Capacity),
}

/// The size and the checksum of each part of a file that a multipart upload created.
pub(super) type Layout = Vec<(u64, Option<String>)>;

/// Mirrors the store's `FileDetails`.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Details {
    pub(super) info: FileInfo,
    pub(super) attributes: Attributes,
    pub(super) parts: usize,
}

/// Mirrors the store's `PartInfo`.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct PartSeen {
    pub(super) label: PartLabel,
    pub(super) size: u64,
    pub(super) modified: Option<Timestamp>,
}

/// Mirrors the store's `MultipartInfo`.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct UploadSeen {
    pub(super) upload: Multipart,
    pub(super) attributes: Attributes,
    pub(super) began: Option<Timestamp>,
    pub(super) parts: usize,
    pub(super) bytes: u64,
}

impl Seen {
    /// Converts the result of a client's call. Returns `None` if the call failed without a response
    /// from the store, for example by a timeout.
    pub(super) fn of_result(result: &Result<ClientResponse, ClientError>) -> Option<Verdict> {
        match result {
            Ok(response) => Some(Ok(Self::of(&response.answer))),
            Err(ClientError::Refused(refusal)) => Some(Err(name_of(refusal))),
            Err(_) => None,
        }
    }

    /// Converts the reply that a server's store gave to a log entry.
    pub(super) fn of_reply(reply: &Reply) -> Verdict {
        reply.as_ref().map(Self::of).map_err(name_of)
    }

    fn of(answer: &Answer) -> Self {
        match answer.clone() {
            Answer::Batch(answers) => Self::Batch(answers.iter().map(Self::of).collect()),
            Answer::Written(written) => Self::Written {
                file: written.file,
                modified: written.modified,
                etag: written.etag,
                replaced: written.replaced,
            },
            Answer::Excerpt(excerpt) => Self::Excerpt {
                file: Box::new(details(excerpt.file)),
                span: excerpt.span,
                bytes: excerpt.bytes,
            },
            Answer::Listing(page) => Self::Listing {
                files: page.files.into_iter().map(details).collect(),
                folders: page
                    .folders
                    .into_iter()
                    .map(|folder| (folder.prefix, folder.modified))
                    .collect(),
                next: page.next,
            },
            Answer::Part(info) => Self::Part(part(info)),
            Answer::Parts(page) => Self::Parts {
                upload: Box::new(upload(page.upload)),
                parts: page.parts.into_iter().map(part).collect(),
                more: page.more,
            },
            Answer::Multiparts(page) => Self::Uploads {
                uploads: page.uploads.into_iter().map(upload).collect(),
                folders: page.folders,
                more: page.more,
            },
            Answer::Layout(parts) => {
                Self::Layout(parts.into_iter().map(|part| (part.size, part.checksum)).collect())
            }
            // Only the capacity is compared. The usage includes the files of other clients, and is
            // checked after every entry.
            Answer::Usage(usage) => Self::Capacity(usage.capacity),
            // The model knows only the access keys of its own clients.
            Answer::AccessKeys(mut keys) => {
                keys.retain(|key| key.id.starts_with(PREFIX));
                Self::Plain(Answer::AccessKeys(keys))
            }
            plain => Self::Plain(plain),
        }
    }
}

/// Returns the refusal with this name unless the condition holds.
pub(super) fn require(holds: bool, refusal: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(refusal.to_owned()) }
}

/// Returns the name of a batch's refusal, given the refusal of its command number `place`, which
/// counts from 1.
pub(super) fn in_batch(place: u64, refusal: &str) -> String {
    format!("command {place}: {refusal}")
}

/// Returns the name of the refusal's variant, without its fields.
fn name_of(refusal: &Refusal) -> String {
    match refusal {
        Refusal::InBatch { place, reason } => in_batch(*place, &name_of(reason)),
        _ => format!("{refusal:?}").chars().take_while(char::is_ascii_alphabetic).collect(),
    }
}

fn details(file: FileDetails) -> Details {
    Details { info: file.info, attributes: file.attributes, parts: file.parts as usize }
}

fn part(info: PartInfo) -> PartSeen {
    PartSeen { label: info.label, size: info.size, modified: info.modified }
}

fn upload(info: MultipartInfo) -> UploadSeen {
    let MultipartInfo { upload, attributes, began, parts, bytes, .. } = info;
    UploadSeen { upload, attributes, began, parts: parts as usize, bytes }
}
