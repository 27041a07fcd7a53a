//! Generates random changes for the simulated clients that use all commands of the file store, with
//! content, preconditions and idempotency keys.
//!
//! `self.model` is a reference model of the file store, and `self.state` is its state when the
//! client began to generate the change. The clients consult them so that most commands refer to
//! files and uploads that exist. Some commands are invalid on purpose, because the model also
//! predicts refusals.
//!
//! `self.below(n)` returns a random number in `0..n`, so the ranges of each `match self.below(n)`
//! are the weights of its cases. `self.one_in(n)` is true with a probability of 1/n, and
//! `self.maybe(f)` returns either `None` or a value from `f`. `self.kind(label, x)` returns `x`,
//! and adds a label to `self.kinds`, under which the call is counted in the statistics.
//!
//! Content either travels in the command itself, or is *staged*: sent in advance as the chunks of
//! an upload, to which the command then refers. Such a staged upload is not a *multipart upload*,
//! which builds a file from numbered parts, as in S3. The content of one part may be staged, too.

use std::rc::Rc;

use bytes::Bytes;
use jangada_engine::internal::prelude::*;
use jangada_files::{
    Access, AccessKey, Attributes, Command, Completion, Condition, Deletion, IdempotencyKey,
    KEY_WINDOW, Multipart, PartLabel, Test, Timestamp,
};
use uuid::Uuid;

use super::AllCommands;
use crate::model::{File, Upload};

/// The sources and targets of folder renames. They are chosen so that a folder may be moved to a
/// sibling, into itself, or into another bucket.
const FOLDERS: [&str; 4] = ["model-a/d", "model-a/e", "model-a/d/e", "model-b"];
pub(super) const ACCESS: [Access; 3] = [Access::Read, Access::Write, Access::Admin];
/// While the store has more files than this, every change of a single file is a deletion.
const MANY_FILES: usize = 12;
/// While this many multipart uploads are open, the clients usually do not begin another.
const MANY_UPLOADS: usize = 3;
/// If a file has at least this many bytes, `CopyPart` copies only a short range of it.
const MANY_BYTES: u64 = 200 << 10;

/// A command and its data.
type Change = (Command, Bytes);

impl AllCommands {
    /// Generates one random change, and sends it.
    pub(super) async fn make_a_change(&mut self) {
        let (command, data) = match self.below(19) {
            // Some changes lower the store's limits, which makes most writes fail. Restore the
            // limits soon afterwards.
            0..4 if self.has_lowered_limits() => (self.restore_limits(), Bytes::new()),
            0..8 => self.file_change().await,
            8..12 => self.multipart_step().await,
            // A batch of two or three changes, each of which has a condition one time in six.
            12..14 => {
                let mut parts = Vec::new();
                for _ in 0..2 + self.below(2) {
                    let (command, data) = self.file_change().await;
                    parts.push((self.with_condition(command, 6), data));
                }
                let parts = parts.iter().map(|(command, data)| (command.clone(), &data[..]));
                self.kind("batch", Command::batch(parts))
            }
            14 if self.one_in(2) => return self.keep_configuring().await,
            14..16 => (self.configure_bucket(), Bytes::new()),
            _ => (self.store_change(), Bytes::new()),
        };

        // Add a condition one time in three, and sometimes an idempotency key.
        let command = self.with_condition(command, 3);
        let key = self.key();
        self.change(command, data, key).await;
    }

    /// Generates a change of a single file, which can also be part of a batch.
    async fn file_change(&mut self) -> Change {
        // `file` is the file that the command acts on, and usually exists. `uuid` and `name` are
        // for the file that the command creates, or for the target of a rename.
        let uuid = self.new_uuid();
        let name = self.any_name();
        let file = self.reference();
        let replace = !self.one_in(4);

        let command = match self.below(15) {
            _ if self.state.files.len() > MANY_FILES => {
                self.kind("delete", Command::Delete { file })
            }
            0..2 => {
                // `stage(None)` says how to stage the content of a new file, if it is staged.
                let (size, upload, data) = self.content(stage(None)).await;
                let command = Command::Create { uuid, name, size, upload, replace };
                return (self.kind("create", command), data);
            }
            2..4 => {
                let (size, upload, data) = self.content(stage(None)).await;
                let attributes = self.attributes();
                let command = Command::Put { uuid, name, size, upload, replace, attributes };
                return (self.kind("put", command), data);
            }
            4..6 => return self.append().await,
            6..8 => {
                let attributes = self.maybe(Self::attributes);
                self.kind("copy", Command::Copy { file, uuid, name, replace, attributes })
            }
            8 => {
                let attributes = self.attributes();
                self.kind("set attributes", Command::SetAttributes { file, attributes })
            }
            9 => self.kind("rename", Command::Rename { file, name }),
            10 => self.kind("move", Command::Move { file, name, replace }),
            11 => {
                let tags = self.tags();
                self.kind("set tags", Command::SetTags { file, tags })
            }
            12 => {
                let is_public = !self.one_in(4);
                self.kind("set acl", Command::SetAcl { file, is_public })
            }
            13 => {
                let attributes = self.maybe(Self::attributes);
                let tags = self.maybe(Self::tags);
                let is_public = self.one_in(2);
                let copy = Command::CopyObject { file, uuid, name, attributes, tags, is_public };
                self.kind("copy object", copy)
            }
            _ => self.kind("delete", Command::Delete { file }),
        };
        (command, Bytes::new())
    }

    /// Generates an append to a random file. Staged content needs a different command than content
    /// that travels in the command.
    async fn append(&mut self) -> Change {
        let (file, known) = self.some_file();
        let (size, upload, data) = self.content(stage(known.map(|file| file.uuid))).await;
        let command = match upload {
            Some(upload) => {
                self.kind("append staged", Command::AppendStaged { file, upload, size })
            }
            None => self.kind("append", Command::Append { file }),
        };
        (command, data)
    }

    /// Generates a step of a multipart upload.
    async fn multipart_step(&mut self) -> Change {
        let few_are_open = self.state.uploads.len() < MANY_UPLOADS;
        let mut known = self.some_upload();

        // Begin an upload if none is known. While few are open, sometimes begin another anyway.
        if known.is_some() && few_are_open && self.one_in(6) {
            known = None;
        }
        let Some((upload, open)) = known else {
            let upload = Multipart::new(self.any_name(), self.new_uuid());
            let command = Command::BeginMultipart { upload, attributes: self.attributes() };
            return (self.kind("begin multipart", command), Bytes::new());
        };

        // Otherwise, act on the known upload.
        let mut label = PartLabel::new(1 + self.below(3) as u32, self.text());
        label.checksum = self.maybe(Self::text);
        let command = match self.below(12) {
            0..5 => {
                // `at` is the offset that the part is expected to have in the final file.
                let earlier_parts = open.parts.range(..label.number);
                let at = earlier_parts.map(|(_, part)| part.content.len() as u64).sum();
                let stage =
                    |upload, offset| ("stage part", Command::StagePart { upload, offset, at });
                let (size, staged, data) = self.content(stage).await;
                let command = Command::PutPart { upload, label, at, size, staged };
                return (self.kind("put part", command), data);
            }
            5..7 => {
                let (file, known) = self.some_file();
                let size = known.as_ref().map_or(0, |file| file.size());
                // The store keeps a file's content as *pieces*, which are contiguous ranges, and
                // limits how many pieces a copy may have. A file from a multipart upload has the
                // pieces of all its parts. So copy at most 60 bytes of such a file, or of a large
                // one. `layout` lists a file's parts, and is empty for any other file.
                let may_copy_all =
                    known.is_some_and(|file| file.layout.is_empty() && size < MANY_BYTES);
                let start = self.below(size + 1);
                let max_length = (size - start).min(if may_copy_all { size } else { 60 });
                // The length may exceed the maximum by one, and so reach beyond the end of the
                // file.
                let length = self.below(max_length + 2);
                let copies_all = may_copy_all && !self.one_in(2);
                let range = if copies_all { None } else { Some(start..start + length) };
                self.kind("copy part", Command::CopyPart { upload, label, file, range })
            }
            7..11 => {
                let completion = self.completion(&open);
                self.kind("complete multipart", Command::CompleteMultipart { upload, completion })
            }
            _ => self.kind("abort multipart", Command::AbortMultipart { upload }),
        };
        (command, Bytes::new())
    }

    /// Picks a random multipart upload. Returns its identifier and the model's record of it, or
    /// `None` if no upload is open.
    ///
    /// Sometimes the upload is taken from a slightly older state. It may have ended since, which
    /// tests requests such as a repeated completion.
    pub(super) fn some_upload(&mut self) -> Option<(Multipart, Rc<Upload>)> {
        let changes_ago = if self.one_in(4) { self.below(8) } else { 0 };
        let pick = self.below(1000) as usize;
        let state = self.model.borrow().state(changes_ago as usize);
        if state.uploads.is_empty() {
            return None;
        }

        let (id, open) = state.uploads.iter().nth(pick % state.uploads.len())?;
        // Occasionally pair the ID with a name that is probably wrong.
        let name = if self.one_in(30) { self.any_name() } else { open.name.clone() };
        Some((Multipart::new(name, *id), Rc::clone(open)))
    }

    /// Generates the request that completes an upload. It sometimes omits or misorders parts.
    fn completion(&mut self, open: &Upload) -> Completion {
        let labels = open.parts.values().map(|part| (part.label.number, part.label.etag.clone()));
        let mut completion = Completion::new(labels.filter(|_| !self.one_in(8)).collect());
        match self.below(12) {
            0 => completion.parts.reverse(),
            // Require a minimum size that most of the generated parts do not reach.
            1 => completion.min_part_bytes = 1024,
            2 => completion.replace = false,
            3..6 => {
                completion.etag = Some(self.text());
                completion.checksum = Some(self.text());
            }
            _ => {}
        }
        completion
    }

    /// Generates a change that affects several files, a bucket, an access key or the store's
    /// limits.
    fn store_change(&mut self) -> Command {
        match self.below(14) {
            0..3 => {
                let [folder, name] = [(); 2].map(|()| (*self.choose(&FOLDERS)).to_owned());
                self.kind("rename folder", Command::RenameFolder { folder, name })
            }
            3..6 => {
                let deletion = |this: &mut Self| {
                    let (name, file) = this.some_file();
                    let mut deletion = Deletion::new(name);
                    if let Some(test) = this.maybe(|this| this.test(file.as_deref())) {
                        deletion.tests.push(test);
                    }
                    deletion
                };
                let files = (0..1 + self.below(3)).map(|_| deletion(self)).collect();
                self.kind("delete each", Command::DeleteEach { files })
            }
            6..9 => {
                let name = self.bucket();
                self.kind("delete bucket", Command::DeleteBucket { name })
            }
            9..12 => {
                let mut key = AccessKey::new(self.access_key(), [self.below(256) as u8; 32]);
                key.label = self.text();
                key.grants.insert(self.bucket(), *self.choose(&ACCESS));
                // The name `*` grants access to every bucket.
                if self.one_in(2) {
                    key.grants.insert("*".to_owned(), *self.choose(&ACCESS));
                }
                let replace = self.one_in(2);
                self.kind("put access key", Command::PutAccessKey { key, replace })
            }
            12 => {
                let id = self.access_key();
                self.kind("revoke access key", Command::RevokeAccessKey { id })
            }
            _ => {
                // Lower the limits so far that the clients will soon run into them.
                let used_bytes: u64 = self.state.files.values().map(|file| file.size()).sum();
                let file_bytes = self.maybe(|this| 1 + this.below(2000));
                let store_bytes = self.maybe(|this| used_bytes.min(1 << 20) + 1 + this.below(4000));
                let files = self.maybe(|this| 1 + this.below(16));
                self.kind("set limits", Command::SetCapacity { file_bytes, store_bytes, files })
            }
        }
    }

    /// Generates random content, and one time in four stages it in two chunks. Returns the size of
    /// the content, the ID of the staged upload if there is one, and the data that the command must
    /// carry itself. That data is empty if the content was staged.
    ///
    /// `stage` takes the upload's ID and a chunk's offset. It returns the label for the statistics,
    /// and the command that stages the chunk. If staging a chunk fails, the upload is returned
    /// anyway, and the store must refuse the command that uses it.
    async fn content(
        &mut self,
        stage: impl Fn(Uuid, u64) -> (&'static str, Command),
    ) -> (u64, Option<Uuid>, Bytes) {
        let line = self.text() + "\n";
        let size = match self.below(48) {
            // The store buffers up to 64 KiB at the end of a file before it stores them as a
            // separate piece of the content. Exceed that size.
            0 => (64 << 10) + self.below(8 << 10) as usize,
            // If the parts of a multipart upload meet at multiples of 1024 bytes, the store can
            // compute the file's hash from the hashes of the parts. Cover that case.
            1..12 => 1024 * (1 + self.below(2) as usize),
            12 => return (0, None, Bytes::new()),
            _ => line.len(),
        };
        let content = Bytes::from(line.repeat(size.div_ceil(line.len()))).slice(..size);
        if !self.one_in(4) {
            return (size as u64, None, content);
        }

        // Stage the content. Each chunk is sent as a command of its own, and counted under its own
        // label. So set aside the labels of the command that will use the content, and restore them
        // afterwards.
        let upload = self.new_uuid();
        let cut = 1 + self.below(size as u64 - 1) as usize;
        let kinds = std::mem::take(&mut self.kinds);
        for chunk in [0..cut, cut..size] {
            let (kind, command) = stage(upload, chunk.start as u64);
            self.kinds = vec![kind];
            if !self.change(command, content.slice(chunk), None).await {
                break;
            }
        }
        self.kinds = kinds;
        (size as u64, Some(upload), Bytes::new())
    }

    fn attributes(&mut self) -> Box<Attributes> {
        let mut attributes = Box::<Attributes>::default();
        let text = self.text();
        match self.below(6) {
            0 => attributes.modified = Some(Timestamp::from_nanos(self.below(1 << 61) as i64)),
            1 => {
                attributes.mode = Some(0o640);
                attributes.content_type = Some(text);
            }
            2 => {
                attributes.etag = Some(text);
                attributes.checksum = self.maybe(Self::text);
            }
            3 => drop(attributes.metadata.insert("by".to_owned(), text)),
            4 => drop(attributes.headers.insert("expires".to_owned(), text)),
            _ => {}
        }
        attributes
    }

    /// Adds a condition to the command with a probability of 1 in `one_in`. The condition is often
    /// on a file that the command changes.
    fn with_condition(&mut self, command: Command, one_in: u64) -> Command {
        if !self.one_in(one_in) {
            return command;
        }

        let (name, file) = match target_of(&command) {
            Some(name) if !self.one_in(4) => (name.to_owned(), self.state.files.get(name).cloned()),
            _ => self.some_file(),
        };
        let version = file.as_ref().map(|file| (file.uuid, file.revision));

        match self.below(12) {
            0 | 1 => {
                let revision = version.map_or(0, |(_, revision)| revision);
                self.kind("if revision", command.if_revision(name, revision))
            }
            2 | 3 => {
                let versions = Vec::from_iter(version);
                let must_match = !self.one_in(4);
                self.kind("if version", command.if_version(name, versions, must_match))
            }
            4 => {
                let key = self.access_key();
                let bucket = self.bucket();
                let granted = Condition::Granted { key, bucket, access: *self.choose(&ACCESS) };
                self.kind("when granted", command.when(vec![granted]))
            }
            _ => {
                let test = self.test(file.as_deref());
                let bucket = self.maybe(Self::bucket).map(|name| Condition::Bucket { name });
                if bucket.is_some() {
                    self.kinds.push("when bucket");
                }
                command.when(bucket.into_iter().chain([Condition::on(&name, test)]).collect())
            }
        }
    }

    /// Generates a precondition, which may or may not hold. `file` is the model's record of the
    /// file, or `None` if the file does not exist.
    fn test(&mut self, file: Option<&File>) -> Test {
        let etags = Vec::from_iter(file.map(File::etag));
        let seconds = file.and_then(|file| file.attributes.modified).map_or(0, Timestamp::seconds);
        let time = Timestamp::from_seconds(seconds - self.below(2) as i64);
        let (kind, test) = match self.below(10) {
            0 => ("when exists", Test::Exists),
            1 => ("when absent", Test::Absent),
            2..5 if file.is_none() => ("when absent", Test::Absent),
            2..5 => ("when etag", Test::EtagIn(etags)),
            5 => ("when etag", Test::EtagNotIn(etags)),
            6 => ("when time", Test::ModifiedSince(time)),
            7 => ("when time", Test::UnmodifiedSince(time)),
            8 => {
                let (uuid, revision) = file.map(|it| (it.uuid, it.revision)).unwrap_or_default();
                ("when version", Test::Version(uuid, revision))
            }
            _ => ("when size", Test::Size(file.map_or(0, File::size))),
        };
        self.kind(kind, test)
    }

    /// Sometimes generates an idempotency key: a new one, or one that any of the clients may have
    /// used, perhaps long ago or for another request.
    fn key(&mut self) -> Option<IdempotencyKey> {
        // A key consists of a client ID and a serial number. All simulated clients share the IDs 1
        // and 2, so that they repeat each other's keys.
        let client = 1 + self.below(2);
        let highest = self.model.borrow().highest_key(client);
        // The store remembers only the last `KEY_WINDOW` serial numbers of a client, and refuses
        // older ones. Two cases probe the edge of that window. Case 6 jumps so far ahead that
        // `highest` becomes the oldest number in the window. Case 11 repeats the oldest number in
        // the window, or the one before it.
        let (kind, serial) = match self.below(40) {
            0..6 => ("new key", highest + 1),
            6 => ("new key", highest + KEY_WINDOW - 1),
            7..11 => ("repeated key", highest.saturating_sub(self.below(2))),
            11 => ("repeated key", highest.saturating_sub(KEY_WINDOW - self.below(2))),
            _ => return None,
        };
        if kind == "repeated key" {
            // The store will not execute a command with a repeated key, so do not count the command
            // under its own labels.
            self.kinds.clear();
        }

        // The fingerprint stands for a hash of the request. It is usually 0. A different value
        // makes a repeated key look as if it were reused for another request.
        let fingerprint = u64::from(self.one_in(10));
        Some(self.kind(kind, IdempotencyKey { client, serial, fingerprint }))
    }

    fn new_uuid(&self) -> Uuid {
        self.client.caller.client.new_uuid()
    }
}

/// Returns a function that builds the `Stage` command for a chunk of a new file, or of an append to
/// the file `onto`.
fn stage(onto: Option<Uuid>) -> impl Fn(Uuid, u64) -> (&'static str, Command) {
    move |upload, offset| ("stage", Command::Stage { upload, offset, onto })
}

/// Returns the name of the file that a command writes, if it writes a single file.
fn target_of(command: &Command) -> Option<&str> {
    match command {
        Command::Create { name, .. }
        | Command::Put { name, .. }
        | Command::Copy { name, .. }
        | Command::CopyObject { name, .. }
        | Command::Move { name, .. } => Some(name),
        Command::Append { file }
        | Command::AppendStaged { file, .. }
        | Command::Delete { file } => Some(file.trim_start_matches('/')),
        Command::CompleteMultipart { upload, .. } => Some(&upload.name),
        _ => None,
    }
}
