//! Generates random queries for simulated clients: for current files, earlier versions, and pages
//! of changes.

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
        let _ = self.query(query).await;
    }

    /// Fetches the next page of changes, from any server.
    async fn watch(&mut self) {
        let after = self.watched;
        let limit = *self.choose(&[1, 7, 500]);
        let query = self.kind("watch", Query::Changes { after, limit });
        match self.query(query).await {
            Ok(ClientResponse { answer: Answer::Changes { next, .. }, .. })
            | Err(ClientError::Refused(Refusal::HistoryGone { first: next })) => {
                self.watched = next;
            }
            _ => {}
        }
    }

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

    /// Generates a query of an anonymous client, which only a public bucket or file permits.
    fn without_a_key(&mut self) -> Query {
        let query = Box::new(if self.one_in(2) {
            Query::Get { file: format!("/{}", self.some_file().0), span: Span::From(0), limit: 9 }
        } else {
            self.about_the_present()
        });
        let key = AccessKey::ANONYMOUS.to_owned();
        let bucket = self.bucket();
        let access = if self.one_in(10) { Access::Write } else { Access::Read };
        self.kind("if public", Query::Granted { key, bucket, access, query })
    }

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
                let uuid = known.map_or(Uuid::nil(), |file| file.uuid);
                self.kind("layout", Query::Layout { uuid })
            }
            6 => {
                let mut selection = self.selection();
                let after = self.some_upload().filter(|_| self.one_in(2)).map(|(it, _)| it);
                let after_id = after.as_ref().map(|upload| upload.id);
                selection.after = after.map(|upload| upload.name).or(selection.after);
                self.kind("list multiparts", Query::Multiparts { selection, after_id })
            }
            7 => {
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

    /// Generates a query about an earlier state, and sets `state` to that state.
    fn about_the_past(&mut self) -> Query {
        let ago = self.below(12) as usize;
        self.state = self.model.borrow().state(ago);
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
            (3, Some(known)) if !known.layout.is_empty() => {
                self.kind("layout", Query::LayoutAt { file, index })
            }
            (3, _) => self.kind("attributes at", Query::AttributesAt { file, index }),
            _ => self.kind("range at", Query::ReadAt { file, index, offset, limit }),
        }
    }

    /// Draws an offset and a limit: the whole file, or a range that may reach beyond it.
    fn range(&mut self, size: u64) -> (u64, u64) {
        let offset = self.maybe(|this| this.below(size + 2)).unwrap_or(0);
        (offset, self.maybe(|this| this.below(size + 2)).unwrap_or(size).min(1 << 19))
    }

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
