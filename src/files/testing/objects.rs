//! Shorthands with which tests write attributes, copies and multipart uploads.

use bytes::Bytes;

use super::{Harness, uuid};
use crate::protocol::author::Author;
use crate::protocol::envelope::timed;
use crate::{
    Answer, Attributes, BucketChange, Command, Completion, Excerpt, FeatureLevel, FileDetails,
    Multipart, PartLabel, Query, Refusal, Reply, Span, Timestamp, Written,
};

impl Harness {
    /// Runs a command that has no data. Its author is `name`, who has connected through `via` with
    /// a token whose hash is `#NAME`.
    pub(crate) fn run_as(&mut self, via: crate::Via, name: &str, command: Command) -> Reply {
        let request = Author::new(via, name, Some([10, 0, 0, 9].into()))
            .with_token(crate::internal::TokenId::of(&format!("#{name}")))
            .attribute(self.request(command, b""));
        self.apply(timed(request, Timestamp::from_seconds(self.log.len() as i64)))
    }

    /// Returns a harness whose store is at the feature level that has attributes.
    pub(crate) fn with_attributes() -> Self {
        let harness = Self::new();
        Self { store: harness.store.with_level(FeatureLevel::ATTRIBUTES), ..harness }
    }

    /// Returns the next request with a leader's timestamp. The time in seconds equals the log index
    /// that the entry will get.
    pub(crate) fn timed_request(&mut self, command: Command, data: &[u8]) -> Bytes {
        let now = Timestamp::from_seconds(self.log.len() as i64 + 1);
        timed(self.request(command, data), now)
    }

    /// Prepares and applies a [timed](Self::timed_request) request.
    pub(crate) fn run_timed(&mut self, command: Command, data: &[u8]) -> Reply {
        let payload = self.timed_request(command, data);
        // `prepare` does one step of any long work that the command needs, such as hashing an
        // upload. It returns `false` once the command can be applied quickly.
        while self.store.prepare(self.log.len() as u64 + 1, &payload) {}
        self.apply(payload)
    }

    /// Writes a file with attributes. Its uuid is the log index of the entry that writes it.
    pub(crate) fn put(&mut self, name: &str, data: &[u8], attributes: Attributes) -> Reply {
        self.run_timed(put(self.log.len() as u128 + 1, name, data.len(), attributes), data)
    }

    pub(crate) fn get(&self, name: &str, span: Span, limit: u64) -> Result<Excerpt, Refusal> {
        match self.query(&Query::Get { file: format!("/{name}"), span, limit })? {
            Answer::Excerpt(excerpt) => Ok(*excerpt),
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn details(&self, name: &str) -> FileDetails {
        self.get(name, Span::From(0), 0).unwrap().file
    }

    /// Begins a multipart upload. Its ID is the log index of the entry that begins it.
    pub(crate) fn begin(&mut self, name: &str) -> Multipart {
        let upload = Multipart::new(name, uuid(self.log.len() as u128 + 1));
        let attributes = Box::new(typed("video/mp4"));
        self.run_timed(Command::BeginMultipart { upload: upload.clone(), attributes }, b"")
            .unwrap();
        upload
    }

    /// Adds a part that is expected at the file offset `at`. A large part is first staged in
    /// chunks.
    pub(crate) fn part(&mut self, upload: &Multipart, number: u32, at: u64, data: &[u8]) -> Reply {
        const CHUNK: usize = 20_000;
        let staged = (data.len() > CHUNK).then(|| uuid(self.log.len() as u128));
        if let Some(staged_upload) = staged {
            for (offset, chunk) in (0..).step_by(CHUNK).zip(data.chunks(CHUNK)) {
                self.run_timed(Command::StagePart { upload: staged_upload, offset, at }, chunk)?;
            }
        }

        let put = Command::PutPart {
            upload: upload.clone(),
            label: label(number),
            at,
            size: data.len() as u64,
            staged,
        };
        self.run_timed(put, if staged.is_some() { b"" } else { data })
    }

    pub(crate) fn configure(&mut self, bucket: &str, change: BucketChange) -> Reply {
        self.run_timed(
            Command::ConfigureBucket { name: bucket.to_owned(), change: Box::new(change) },
            b"",
        )
    }
}

/// Returns a command that writes a file whose uuid is `number`, replacing any file with that name.
pub(crate) fn put(number: u128, name: &str, size: usize, attributes: Attributes) -> Command {
    Command::Put {
        uuid: uuid(number),
        name: name.to_owned(),
        size: size as u64,
        upload: None,
        replace: true,
        attributes: Box::new(attributes),
    }
}

/// Returns a command that copies `file` to `name`. The copy gets the uuid `number`.
pub(crate) fn copy(
    file: &str,
    number: u128,
    name: &str,
    attributes: Option<Attributes>,
) -> Command {
    Command::Copy {
        file: file.to_owned(),
        uuid: uuid(number),
        name: name.to_owned(),
        replace: true,
        attributes: attributes.map(Box::new),
    }
}

pub(crate) fn set_attributes(file: &str, attributes: Attributes) -> Command {
    Command::SetAttributes { file: file.to_owned(), attributes: Box::new(attributes) }
}

pub(crate) fn move_to(file: &str, name: &str) -> Command {
    Command::Move { file: file.to_owned(), name: name.to_owned(), replace: true }
}

/// Returns the label of the part `number`, with an ETag and a checksum made from that number.
pub(crate) fn label(number: u32) -> PartLabel {
    PartLabel {
        checksum: Some(format!("sum{number}")),
        ..PartLabel::new(number, format!("tag{number}"))
    }
}

/// Returns the list of parts, by number and ETag, with which to complete a multipart upload.
pub(crate) fn completion(numbers: impl IntoIterator<Item = u32>) -> Completion {
    Completion::new(numbers.into_iter().map(|number| (number, label(number).etag)).collect())
}

pub(crate) fn complete(upload: &Multipart, numbers: impl IntoIterator<Item = u32>) -> Command {
    Command::CompleteMultipart { upload: upload.clone(), completion: completion(numbers) }
}

/// Returns attributes that have only a content type.
pub(crate) fn typed(content_type: &str) -> Attributes {
    Attributes { content_type: Some(content_type.to_owned()), ..Attributes::default() }
}

/// Returns attributes in which every field but the modification time is set.
pub(crate) fn rich(etag: &str) -> Attributes {
    Attributes {
        mode: Some(0o640),
        headers: [("cache-control".to_owned(), "no-store".to_owned())].into(),
        metadata: [("owner".to_owned(), "Zoë".to_owned())].into(),
        etag: Some(etag.to_owned()),
        checksum: Some("crc32:AAAAAA==".to_owned()),
        ..typed("text/plain")
    }
}

/// Returns `attributes` with the modification time `seconds`.
pub(crate) fn at(seconds: i64, attributes: Attributes) -> Attributes {
    Attributes { modified: Some(Timestamp::from_seconds(seconds)), ..attributes }
}

#[track_caller]
pub(crate) fn written(reply: Reply) -> Written {
    match reply {
        Ok(Answer::Written(written)) => written,
        other => panic!("{other:?}"),
    }
}
