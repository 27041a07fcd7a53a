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

/// An answer, or the name of a refusal.
pub(super) type Verdict = Result<Seen, String>;

/// An answer in comparable form. `Plain` holds the answers that the model can construct itself.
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

#[derive(Clone, PartialEq, Debug)]
pub(super) struct Details {
    pub(super) info: FileInfo,
    pub(super) attributes: Attributes,
    pub(super) parts: usize,
}

#[derive(Clone, PartialEq, Debug)]
pub(super) struct PartSeen {
    pub(super) label: PartLabel,
    pub(super) size: u64,
    pub(super) modified: Option<Timestamp>,
}

#[derive(Clone, PartialEq, Debug)]
pub(super) struct UploadSeen {
    pub(super) upload: Multipart,
    pub(super) attributes: Attributes,
    pub(super) began: Option<Timestamp>,
    pub(super) parts: usize,
    pub(super) bytes: u64,
}

impl Seen {
    /// Returns what a client was told; `None` if the store has not answered.
    pub(super) fn of_result(told: &Result<ClientResponse, ClientError>) -> Option<Verdict> {
        match told {
            Ok(response) => Some(Ok(Self::of(&response.answer))),
            Err(ClientError::Refused(refusal)) => Some(Err(name_of(refusal))),
            Err(_) => None,
        }
    }

    pub(super) fn of_reply(reply: &Reply) -> Verdict {
        reply.as_ref().map(Self::of).map_err(name_of)
    }

    fn of(answer: &Answer) -> Self {
        match answer.clone() {
            Answer::Batch(answers) => Self::Batch(answers.iter().map(Self::of).collect()),
            Answer::Written(it) => Self::Written {
                file: it.file,
                modified: it.modified,
                etag: it.etag,
                replaced: it.replaced,
            },
            Answer::Excerpt(it) => {
                Self::Excerpt { file: Box::new(details(it.file)), span: it.span, bytes: it.bytes }
            }
            Answer::Listing(it) => Self::Listing {
                files: it.files.into_iter().map(details).collect(),
                folders: it.folders.into_iter().map(|it| (it.prefix, it.modified)).collect(),
                next: it.next,
            },
            Answer::Part(it) => Self::Part(part(it)),
            Answer::Parts(it) => Self::Parts {
                upload: Box::new(upload(it.upload)),
                parts: it.parts.into_iter().map(part).collect(),
                more: it.more,
            },
            Answer::Multiparts(it) => Self::Uploads {
                uploads: it.uploads.into_iter().map(upload).collect(),
                folders: it.folders,
                more: it.more,
            },
            Answer::Layout(parts) => {
                Self::Layout(parts.into_iter().map(|it| (it.size, it.checksum)).collect())
            }
            // Only the capacity is compared. The usage includes the files of other clients, and is
            // checked after every entry.
            Answer::Usage(usage) => Self::Capacity(usage.capacity),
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

pub(super) fn in_batch(place: u64, refusal: &str) -> String {
    format!("command {place}: {refusal}")
}

/// The name of the refusal's variant, without its fields.
fn name_of(refusal: &Refusal) -> String {
    match refusal {
        Refusal::InBatch { place, reason } => in_batch(*place, &name_of(reason)),
        _ => format!("{refusal:?}").chars().take_while(char::is_ascii_alphabetic).collect(),
    }
}

fn details(it: FileDetails) -> Details {
    Details { info: it.info, attributes: it.attributes, parts: it.parts as usize }
}

fn part(it: PartInfo) -> PartSeen {
    PartSeen { label: it.label, size: it.size, modified: it.modified }
}

fn upload(it: MultipartInfo) -> UploadSeen {
    let MultipartInfo { upload, attributes, began, parts, bytes, .. } = it;
    UploadSeen { upload, attributes, began, parts: parts as usize, bytes }
}
