//! Generates random queries for simulated clients: for current files, earlier versions, and pages
//! of changes.
//!
//! `self.model` is a reference model of the file store, which checks each answer. The clients also
//! consult it to choose what to ask for. `self.some_file()` returns a file name, and the model's
//! record of that file if it exists.
//!
//! `self.below(n)` returns a random number in `0..n`, so the ranges of each `match self.below(n)`
//! are the weights of its cases. `self.one_in(n)` is true with a probability of 1/n, and
//! `self.maybe(f)` returns either `None` or a value from `f`. `self.kind(label, x)` returns `x`,
//! and labels the call for the statistics.

use jangada_engine::{ClientError, ClientResponse};
use jangada_files::{Access, AccessKey, Answer, Multipart, Query, Refusal, Selection, Span};
use uuid::Uuid;

use super::changes::ACCESS;
use super::{AllCommands, NAMES};
use crate::model::PREFIX;

impl AllCommands {
    /// Generates one random query, and sends it.
    pub(super) async fn ask(&mut self) {
        let query = match self.below(15) {
            0..2 => return self.watch().await,
            2..4 => self.about_the_past(),
            // The next two queries wrap another query in a condition: that the bucket exists, or
            // that the access key has this permission in the bucket.
            4 => {
                let bucket = self.bucket();
                let query = Box::new(self.about_the_present());
                self.kind("in bucket", Query::InBucket { bucket, query })
            }
            5 => {
                let key = self.access_key();
                let bucket = self.bucket();
                let access = *self.choose(&ACCESS);
                let query = Box::new(self.about_the_present());
                self.kind("if granted", Query::Granted { key, bucket, access, query })
            }
            6 if self.one_in(2) => self.kind("usage", Query::Usage),
            6 => {
                let id = self.maybe(Self::access_key);
                self.kind("access keys", Query::AccessKeys { id })
            }
            7 => self.about_buckets(),
            8..10 => self.without_a_key(),
            _ => self.about_the_present(),
        };
        // The result is not needed, because `query` checks it against the model.
        let _ = self.query(query).await;
    }

    /// Fetches the next page of changes, from any server.
    async fn watch(&mut self) {
        let after = self.watched;
        let limit = *self.choose(&[1, 7, 500]);
        let query = self.kind("watch", Query::Changes { after, limit });
        // Continue after this page next time. If the store has discarded the requested changes,
        // skip ahead to the changes that it still has.
        match self.query(query).await {
            Ok(ClientResponse { answer: Answer::Changes { next, .. }, .. })
            | Err(ClientError::Refused(Refusal::HistoryGone { first: next })) => {
                self.watched = next;
            }
            _ => {}
        }
    }

    /// Generates a query for one bucket, for the list of buckets, or for the size of a folder.
    fn about_buckets(&mut self) -> Query {
        match self.below(3) {
            0 => {
                let name = self.bucket();
                self.kind("bucket", Query::Bucket { name })
            }
            1 => {
                let after = self.maybe(Self::bucket);
                self.kind("buckets", Query::Buckets { after })
            }
            _ => {
                let Selection { prefix, after, .. } = self.selection();
                self.kind("folder size", Query::FolderSize { prefix, after })
            }
        }
    }

    /// Generates a query without an access key. The store answers it only if the bucket or the file
    /// is public.
    fn without_a_key(&mut self) -> Query {
        let query = Box::new(if self.one_in(2) {
            let (name, _) = self.some_file();
            Query::Get { file: format!("/{name}"), span: Span::From(0), limit: 9 }
        } else {
            self.about_the_present()
        });
        let key = AccessKey::ANONYMOUS.to_owned();
        let bucket = self.bucket();
        let access = if self.one_in(10) { Access::Write } else { Access::Read };
        self.kind("if public", Query::Granted { key, bucket, access, query })
    }

    /// Generates a query about the current state of a file, a listing, or a multipart upload.
    fn about_the_present(&mut self) -> Query {
        let (file, known) = self.some_file();
        let (offset, limit) = self.range(known.as_ref().map_or(0, |file| file.size()));
        match self.below(12) {
            0 => self.kind("stat", Query::Stat { file }),
            1 => self.kind("range", Query::Fetch { file, offset, limit }),
            2..5 => {
                let part = Span::Part(1 + self.below(2) as u32);
                let span = *self.choose(&[Span::From(offset), Span::Last(offset), part]);
                self.kind("get", Query::Get { file, span, limit })
            }
            5 => {
                // A file's *layout* lists the parts of the multipart upload that created it. If the
                // file does not exist, ask for the nil uuid, which no file has.
                let uuid = known.map_or(Uuid::nil(), |file| file.uuid);
                self.kind("layout", Query::Layout { uuid })
            }
            6 => {
                let mut selection = self.selection();
                // Sometimes start the listing after a known upload.
                let mut after_id = None;
                if let Some((upload, _)) = self.some_upload()
                    && self.one_in(2)
                {
                    after_id = Some(upload.id);
                    selection.after = Some(upload.name);
                }
                self.kind("list multiparts", Query::Multiparts { selection, after_id })
            }
            7 => {
                // If no multipart upload is open, ask for one that does not exist.
                let known = self.some_upload().map(|(upload, _)| upload);
                let upload = known.unwrap_or_else(|| Multipart::new(file, Uuid::nil()));
                let after = self.below(2) as u32;
                let limit = 1 + self.below(3);
                self.kind("list parts", Query::Parts { upload, after, limit })
            }
            _ => {
                let selection = self.selection();
                self.kind("list", Query::Browse(selection))
            }
        }
    }

    /// Generates a query about an earlier state of the store. As a side effect, sets `self.state`
    /// to that state, so that `some_file` picks a file that existed then.
    fn about_the_past(&mut self) -> Query {
        let changes_ago = self.below(12) as usize;
        self.state = self.model.borrow().state(changes_ago);
        let index = self.state.index;
        let (file, known) = self.some_file();
        let (offset, limit) = self.range(known.as_ref().map_or(0, |file| file.size()));
        match (self.below(5), known) {
            (0 | 1, Some(known)) => {
                let uuid = known.uuid;
                let revision = known.revision;
                self.kind(
                    "range of a revision",
                    Query::ReadRevision { uuid, revision, offset, limit },
                )
            }
            (2, _) => self.kind("stat at", Query::StatAt { file, index }),
            // Only a file from a multipart upload has a layout.
            (3, Some(known)) if !known.layout.is_empty() => {
                self.kind("layout", Query::LayoutAt { file, index })
            }
            (3, _) => self.kind("attributes at", Query::AttributesAt { file, index }),
            _ => self.kind("range at", Query::ReadAt { file, index, offset, limit }),
        }
    }

    /// Returns a random `(offset, limit)` for reading a file of `size` bytes. The range may be the
    /// whole file, and may reach beyond its end. The limit is at most 512 KiB.
    fn range(&mut self, size: u64) -> (u64, u64) {
        let offset = self.maybe(|this| this.below(size + 2)).unwrap_or(0);
        let limit = self.maybe(|this| this.below(size + 2)).unwrap_or(size);
        (offset, limit.min(1 << 19))
    }

    /// Generates the parameters of a listing: its prefix, delimiter, start and page size.
    fn selection(&mut self) -> Selection {
        let prefix = *self.choose(&[PREFIX, "model-a/", "model-a/d", "model-a/d/"]);
        let mut selection = Selection::new(prefix);
        selection.delimiter =
            self.choose(&[None, Some("/"), Some("/"), Some("d/")]).map(Into::into);
        selection.after = self.one_in(3).then(|| (*self.choose(&NAMES)).to_owned());
        selection.limit = self.maybe(|this| this.below(4)).unwrap_or(selection.limit);
        selection
    }
}
