//! A [`Caller`] executes file commands, such as `load` and `cat`, for the console, for scenarios
//! and for simulated clients. It sends each command through a client, and describes the result to
//! the user.
//!
//! The caller also records what it sees, for three checks:
//!
//! - The *history* lists each call and its outcome. `expect linearizable` gives it to the
//!   linearizability checker. The checker knows files only by name, but a command may use a uuid,
//!   so the caller also records the names that each uuid has had.
//! - `StaleReads` detects a read that misses a change which was acknowledged before the read began.
//!   Such a read is legal if it asked for `Consistency::Stale`.
//! - A *false read* returned content that the file did not have. That is never legal, and it makes
//!   `expect linearizable` fail.

use std::cell::RefCell;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use bytes::Bytes;
use jangada_engine::internal::prelude::*;
use jangada_engine::{Client, ClientError, ClientResponse, Clock, ClockKind, Consistency};
use jangada_files::{
    Answer, ByteSize, Command, FileInfo, MAX_DATA, Query, Refusal, VersionInfo, Written,
};
use jangada_invariants::{Operation, Outcome};
use jangada_raft::{Index, ServerId};
use jangada_script::internal::{Content, FileCommand, FileView, Load};

use super::call_history::{CallHistory, MAX_CONTENT, PendingCall, outcome_of};
use super::failure::Failure;
use super::holders::Holders;
use super::host::{self, AtomicFile, Chunks, HostError, Input};
use super::machine::{OwnMachine, Reply};
use super::references::NOWHERE;
use super::screen::{Progress, Screen};
use super::shown_calls::ShownCalls;

/// Runs file commands, in the foreground or in the background.
#[derive(Clone)]
pub(super) struct Caller {
    /// The client of the file store. Its clones share one session.
    pub(super) client: Client,
    /// The custom state machine, if the cluster runs one instead of the file store.
    pub(super) machine: Option<Rc<dyn OwnMachine>>,
    pub(super) clock: Clock,
    pub(super) clock_kind: ClockKind,
    pub(super) screen: Rc<dyn Screen>,
    /// The history for the linearizability check.
    pub(super) calls: Rc<RefCell<CallHistory>>,
    /// The recent calls, for display.
    pub(super) shown: Rc<RefCell<ShownCalls>>,
    /// The named clients that hold locks or wait for them.
    pub(super) holders: Rc<RefCell<Holders>>,
    /// The only server that the client contacts, if the command is directed at one.
    pub(super) server: Option<ServerId>,
    /// Whether some requests to a custom state machine are sent twice, as if the network had
    /// duplicated them.
    pub(super) duplicates: bool,
    /// The number that identifies this client in the history: 0 for commands in the foreground, and
    /// otherwise the number of the background job.
    pub(super) number: u64,
    /// The directory that relative host paths start from.
    pub(super) base_dir: PathBuf,
    /// Whether `base_dir` is the directory of a scenario. A scenario may write only there.
    pub(super) in_scenario: bool,
    /// Whether `get` may write files on the host.
    pub(super) host_writes: bool,
}

/// Bytes to be sent to the cluster.
pub(super) struct Payload {
    size: u64,
    /// The whole content, for the history. `None` if it is longer than [`MAX_CONTENT`].
    whole: Option<Bytes>,
    /// The source from which the client reads the content while it uploads.
    chunks: Chunks,
}

impl From<Bytes> for Payload {
    fn from(bytes: Bytes) -> Self {
        let whole = Some(bytes.clone()).filter(|bytes| bytes.len() <= MAX_CONTENT);
        Self { size: bytes.len() as u64, whole, chunks: Chunks::Whole(bytes) }
    }
}

/// The result of reading the current version of a file.
pub(super) struct ReadResult {
    pub(super) file: FileInfo,
    /// The whole content, or `None` if it is longer than `MAX_CONTENT`.
    pub(super) content: Option<Bytes>,
    /// A log index up to which the answer includes all changes. A stale read reflects exactly the
    /// state at this index.
    pub(super) index: Index,
}

impl Caller {
    /// Runs a command, and shows any output, such as a listing. Returns a description of the
    /// outcome.
    pub(super) async fn call(&self, command: &FileCommand) -> Result<String, Failure> {
        let mut shown_call = ShownCalls::begin(&self.shown, command, self.server, self.clock);
        let result = match self.carry_out(command).await {
            // If a file was not found, point out an existing name that looks the same.
            Err(Failure::File(error)) => Err(self.name_unicode_variant(error).await),
            result => result,
        };
        shown_call.end(&result);
        result
    }

    /// Dispatches a command to the method that executes it. Returns a description of the outcome.
    async fn carry_out(&self, command: &FileCommand) -> Result<String, Failure> {
        match command {
            FileCommand::Load(load) => self.load(load).await.map(|file| describe_loaded(&file)),
            FileCommand::Write { name, content, revision } => {
                let (data, path) = self.data(content)?;
                let replace = true;
                let result = self.conditional(name, *revision).create(name, data, replace).await;
                let answer = result.map_err(|error| source_failure(error, &path))?.answer;
                self.warn_of_unicode_variant(&answer).await;
                describe_change(&answer)
            }
            FileCommand::List(consistency) => self.show_files(*consistency).await,
            FileCommand::Get { file, path, view, consistency } => {
                self.get(file, path, view, *consistency).await
            }
            FileCommand::Cat { file, view, consistency } => {
                let screen = self.screen.clone();
                let show = |bytes: &[u8]| {
                    screen.content(bytes);
                    Ok(())
                };
                Ok(format!("that was {}", self.view(file, view, *consistency, show).await?))
            }
            FileCommand::Append { file, content, revision } => {
                self.append(file, content, *revision).await
            }
            FileCommand::Delete { file, revision } => {
                let response = self.conditional(file, *revision).delete(file).await?;
                describe_change(&response.answer)
            }
            // A name that ends with `/` is a folder.
            FileCommand::Rename { file, name, revision, .. } if file.ends_with('/') => {
                self.conditional(file, *revision).rename_folder(file, name).await
            }
            // The linearizability checker has no operation for a copy, or for a rename that
            // replaces its target. Both files are therefore left out of the check.
            FileCommand::Rename { name, replace: true, .. } | FileCommand::Copy { name, .. } => {
                let (command, _, file) = self.to_store_command(command)?;
                let affected_files = vec![file, name.clone()];
                let response = self.unmodelled_change(command, &[], affected_files).await?;
                self.warn_of_unicode_variant(&response.answer).await;
                self.calls.borrow_mut().record_names(&response.answer);
                describe_change(&response.answer)
            }
            FileCommand::Rename { file, name, revision, .. } => {
                let response = self.conditional(file, *revision).rename(file, name).await?;
                self.warn_of_unicode_variant(&response.answer).await;
                describe_change(&response.answer)
            }
            FileCommand::Attribute { file, key, value } => {
                self.set_attribute(file, key, value).await
            }
            FileCommand::Limits { file_bytes, store_bytes, files } => {
                self.limits(*file_bytes, *store_bytes, *files).await
            }
            FileCommand::Stat { file, at: None, consistency } => {
                self.show_file(file, *consistency).await
            }
            FileCommand::Stat { file, at: Some(at), consistency } => {
                self.show_version(file, *at, *consistency).await
            }
            FileCommand::Batch(parts) => self.batch(parts).await,
            FileCommand::Take(take) => self.take(take).await,
            FileCommand::Unlock(claim) => self.unlock(claim).await,
            // `claim` names a lock and its holder. The change is sent with that holder's fencing
            // token, so the cluster refuses it if the holder has lost the lock.
            FileCommand::IfLock(claim, change) => {
                Box::pin(self.fenced(claim)?.carry_out(change)).await
            }
            FileCommand::Locks => self.show_locks().await,
            FileCommand::Propose(_) | FileCommand::Query(..) => {
                let Reply { json, index } = self.call_machine(command).await?;
                Ok(json + &as_of(command.read_consistency().unwrap_or_default(), index))
            }
        }
    }

    /// Returns a caller whose changes apply only if `file` has this revision. If `revision` is
    /// `None`, returns a plain clone.
    fn conditional(&self, file: &str, revision: Option<u64>) -> Self {
        match revision {
            Some(revision) => {
                Self { client: self.client.if_revision(file, revision), ..self.clone() }
            }
            None => self.clone(),
        }
    }

    /// Executes `load`: uploads a file from the host. Returns the metadata of the new file.
    pub(super) async fn load(&self, load: &Load) -> Result<FileInfo, Failure> {
        let path = self.host_path(&load.path);
        let data = self.host_data(&path)?;
        let name = name_of(load, &path)?;
        let caller = self.conditional(&name, load.revision);
        let result = caller.create(&name, data, load.replace).await;
        let answer = result.map_err(|error| source_failure(error, &path))?.answer;
        self.warn_of_unicode_variant(&answer).await;
        let Answer::Created { file, .. } = answer else { return Err(unknown_answer().into()) };
        Ok(file)
    }

    /// Creates a file, and records the call. If `replace` is set, the new file replaces an existing
    /// file of that name.
    pub(super) async fn create(
        &self,
        name: &str,
        data: Payload,
        replace: bool,
    ) -> Result<ClientResponse, ClientError> {
        let pending = self.begin(data.whole.as_deref(), |content| Operation::Create {
            name: name.to_owned(),
            content,
            replace,
        });
        let transfer = self.transfer(format!("load {name}"), data.size);
        let progress = |bytes_sent| transfer.show(bytes_sent);
        let result = self.client.load(name, data.size, data.chunks, replace, progress).await;
        self.end(&pending, Some(name), result)
    }

    async fn append(
        &self,
        file: &str,
        content: &Content,
        revision: Option<u64>,
    ) -> Result<String, Failure> {
        let (data, path) = self.data(content)?;
        let result = self.conditional(file, revision).append_data(file, data).await;
        let response = result.map_err(|error| source_failure(error, &path))?;
        describe_change(&response.answer)
    }

    /// Returns the content as a payload, and the host path that it comes from. The path is empty
    /// for literal text.
    fn data(&self, content: &Content) -> Result<(Payload, PathBuf), HostError> {
        match content {
            Content::Text(text) => Ok((Bytes::copy_from_slice(text).into(), PathBuf::new())),
            Content::Path(path) => {
                let path = self.host_path(path);
                Ok((self.host_data(&path)?, path))
            }
        }
    }

    /// Applies several changes atomically. Returns a description of each change.
    async fn batch(&self, parts: &[FileCommand]) -> Result<String, Failure> {
        // Combine the parts into one command.
        let changes =
            parts.iter().map(|part| self.to_store_command(part)).collect::<Result<Vec<_>, _>>()?;
        let commands = changes.iter().map(|(command, data, _)| (command.clone(), &data[..]));
        let (command, data) = Command::batch(commands);

        // Send the command. It affects the file of each part, and the target of each rename or
        // copy.
        let new_names = parts.iter().filter_map(|part| match part {
            FileCommand::Rename { name, .. } | FileCommand::Copy { name, .. } => Some(name.clone()),
            _ => None,
        });
        let files = changes.iter().map(|(.., file)| file.clone()).chain(new_names).collect();
        let response = self.unmodelled_change(command, &data, files).await?;

        // Record and describe the answer to each part.
        let Answer::Batch(answers) = response.answer else { return Err(unknown_answer().into()) };
        for answer in &answers {
            self.warn_of_unicode_variant(answer).await;
        }
        let calls = &mut *self.calls.borrow_mut();
        let descriptions = answers.iter().map(|answer| {
            calls.record_names(answer);
            describe_change(answer)
        });
        Ok(descriptions.collect::<Result<Vec<_>, _>>()?.join("; "))
    }

    /// Renames a folder, by renaming all files whose names begin with the folder's name and `/`.
    async fn rename_folder(&self, folder: &str, name: &str) -> Result<String, Failure> {
        let [folder, name] = [folder, name].map(|it| it.trim_end_matches('/').to_owned());
        let from = format!("{folder}/");
        let to = format!("{name}/");
        let command = Command::RenameFolder { folder, name };
        self.unmodelled_change(command, &[], vec![from.clone(), to.clone()]).await?;
        self.calls.borrow_mut().record_folder(&from, &to);
        Ok(format!("`{from}` is `{to}` now"))
    }

    /// Makes a change that the linearizability checker has no operation for, and excludes the
    /// affected `files` from the check. A name in `files` that ends with `/` is a folder.
    ///
    /// The files are excluded before the request is sent, because other clients may see the change
    /// before it is answered. If the change is known to have failed, the exclusion is undone.
    async fn unmodelled_change(
        &self,
        command: Command,
        data: &[u8],
        files: Vec<String>,
    ) -> Result<ClientResponse, ClientError> {
        let exclusion = self.calls.borrow_mut().exclude_change(files);
        // A read that does not find a file which was written earlier normally counts as stale. This
        // change may delete or rename the file, so from now on such a read may be up to date.
        self.calls.borrow_mut().stale_reads.may_be_gone = true;

        let result = self.client.change(command, data).await;
        match &result {
            Ok(response) => {
                self.calls.borrow_mut().stale_reads.acknowledge(&response.answer, response.index);
            }
            Err(error) if outcome_of(error) != Outcome::Unknown => {
                self.calls.borrow_mut().readmit_change(exclusion);
            }
            Err(_) => {}
        }
        result
    }

    /// Translates a single change, such as one part of a batch, into a command of the file store.
    /// Returns the command, its data, and the file that it changes.
    fn to_store_command(&self, part: &FileCommand) -> Result<(Command, Bytes, String), Failure> {
        // The data travels inside a single command, so it must fit into one.
        let inline_bytes = |data: Payload| {
            data.whole.filter(|bytes| bytes.len() <= MAX_DATA).ok_or_else(|| {
                Failure::Other(format!(
                    "a batch can have at most {} in total; load larger files separately",
                    ByteSize(MAX_DATA as u64)
                ))
            })
        };

        let (command, data, file, revision) = match part {
            FileCommand::Load(load) => {
                let path = self.host_path(&load.path);
                let data = inline_bytes(self.host_data(&path)?)?;
                let name = name_of(load, &path)?;
                let uuid = self.client.new_uuid();
                let size = data.len() as u64;
                let replace = load.replace;
                let file = name.clone();
                let command = Command::Create { uuid, name, size, upload: None, replace };
                (command, data, file, load.revision)
            }
            FileCommand::Write { name, content, revision } => {
                let (payload, _) = self.data(content)?;
                let data = inline_bytes(payload)?;
                let uuid = self.client.new_uuid();
                let size = data.len() as u64;
                let command =
                    Command::Create { uuid, name: name.clone(), size, upload: None, replace: true };
                (command, data, name.clone(), *revision)
            }
            FileCommand::Append { file, content, revision } => {
                let (payload, _) = self.data(content)?;
                let data = inline_bytes(payload)?;
                (Command::Append { file: file.clone() }, data, file.clone(), *revision)
            }
            FileCommand::Delete { file, revision } => {
                (Command::Delete { file: file.clone() }, Bytes::new(), file.clone(), *revision)
            }
            FileCommand::Rename { file, name, replace, revision } if !file.ends_with('/') => {
                let command = if *replace {
                    Command::Move { file: file.clone(), name: name.clone(), replace: true }
                } else {
                    Command::Rename { file: file.clone(), name: name.clone() }
                };
                (command, Bytes::new(), file.clone(), *revision)
            }
            FileCommand::Copy { file, name, revision } => {
                let command = Command::Copy {
                    file: file.clone(),
                    uuid: self.client.new_uuid(),
                    name: name.clone(),
                    replace: true,
                    attributes: None,
                };
                (command, Bytes::new(), file.clone(), *revision)
            }
            _ => return Err(Failure::Other(format!("`{part}` cannot be part of a batch"))),
        };

        let command = match revision {
            Some(revision) => command.if_revision(&*file, revision),
            None => command,
        };
        Ok((command, data, file))
    }

    /// Appends a line to two files atomically, and records the call.
    pub(super) async fn append_both(
        &self,
        names: [&str; 2],
        line: &Bytes,
    ) -> Result<ClientResponse, ClientError> {
        let pending = self.begin(Some(line), |content| Operation::AppendBoth {
            names: names.map(str::to_owned),
            content,
        });
        let parts = names.map(|name| (Command::Append { file: name.to_owned() }, &line[..]));
        let (command, data) = Command::batch(parts);
        let result = self.client.change(command, &data).await;
        self.end(&pending, None, result)
    }

    /// Appends a line to a file, provided that the file has not changed since the read that
    /// returned `seen`. Records the call.
    pub(super) async fn append_if(
        &self,
        seen: &ReadResult,
        line: Bytes,
    ) -> Result<ClientResponse, ClientError> {
        // The history expresses the condition as the content that the file must have. If that
        // content was too long to keep, append without a condition.
        let Some(expected_content) = seen.content.clone() else {
            return self.append_data(seen.file.name.as_str(), line.into()).await;
        };

        let file = &seen.file;
        let name = seen.file.name.as_str();
        let pending = self.begin(Some(&line), |content| Operation::AppendIf {
            name: name.to_owned(),
            holds: jangada_invariants::Content(expected_content),
            content,
        });

        // Refer to the file by its uuid, because another file may have taken its name.
        let uuid = file.uuid.to_string();
        let client = self.client.if_revision(&uuid, file.revision);
        let result = client.append_bytes(&uuid, line).await;

        // The history has this call under the file's name, but the request used the uuid. The
        // refusal `NoSuchFile` means only that the uuid is gone, whereas the checker would conclude
        // that no file has the name. So record every refusal as `NotDone`, which means "no effect".
        let calls = &mut *self.calls.borrow_mut();
        let outcome = match &result {
            Ok(_) => Outcome::Done,
            Err(error) => match outcome_of(error) {
                Outcome::Unknown => Outcome::Unknown,
                _ => Outcome::NotDone,
            },
        };
        calls.end(&pending, self.clock.now(), None, outcome);
        result
    }

    /// Appends data to a file, and records the call.
    pub(super) async fn append_data(
        &self,
        file: &str,
        data: Payload,
    ) -> Result<ClientResponse, ClientError> {
        let pending = self.begin(data.whole.as_deref(), |content| Operation::Append {
            name: file.to_owned(),
            content,
        });
        let transfer = self.transfer(format!("append to {file}"), data.size);
        let progress = |bytes_sent| transfer.show(bytes_sent);
        let result = self.client.append(file, data.size, data.chunks, progress).await;
        self.end(&pending, None, result)
    }

    /// Executes `get`: downloads a file to `path` on the host. Returns a description of the
    /// outcome.
    async fn get(
        &self,
        file: &str,
        path: &str,
        view: &FileView,
        consistency: Consistency,
    ) -> Result<String, Failure> {
        // If host writes are off, or the path is `/dev/null`, the file is read but not kept.
        let path = self.host_path(path);
        let folder = self.in_scenario.then_some(&*self.base_dir);
        let keeps_file = self.host_writes && path != Path::new(NOWHERE);
        let mut output = if keeps_file { Some(AtomicFile::create(&path, folder)?) } else { None };

        // The progress display needs the size in advance.
        let size = match view {
            FileView::Whole => self.stat(file, consistency).await?.0.size,
            FileView::At(index) => self.version(file, *index, consistency).await?.size,
            FileView::Bytes { range, .. } => range.end.saturating_sub(range.start),
        };
        let transfer = self.transfer(format!("get {file}"), size);

        let mut bytes_received = 0;
        let write = |bytes: &[u8]| {
            bytes_received += bytes.len() as u64;
            transfer.show(bytes_received);
            match &mut output {
                Some(output) => output.write(bytes),
                None => Ok(()),
            }
        };
        let read = self.view(file, view, consistency, write).await;
        let written = read.map_err(|error| match error {
            ClientError::Sink(error) => HostError::io("write", &path, &error).into(),
            error => Failure::File(error),
        })?;

        if let Some(output) = output {
            output.persist_large(self.clock_kind).await?;
        }
        Ok(format!("wrote {written} to {}", path.display()))
    }

    /// Returns the metadata of a file, and a log index up to which the answer includes all changes.
    pub(super) async fn stat(
        &self,
        file: &str,
        consistency: Consistency,
    ) -> Result<(FileInfo, Index), Failure> {
        let response =
            self.client.with(consistency).query(Query::Stat { file: file.to_owned() }).await?;
        let Answer::Stat(info) = response.answer else { return Err(unknown_answer().into()) };
        // A stale answer may have an old name, which must not be recorded as the file's latest.
        if consistency != Consistency::Stale {
            self.calls.borrow_mut().record_name(info.uuid, info.name.as_str());
        }
        Ok((info, response.index))
    }

    /// Returns the metadata that a file had at the log index `at`.
    pub(super) async fn version(
        &self,
        file: &str,
        at: Index,
        consistency: Consistency,
    ) -> Result<VersionInfo, Failure> {
        let query = Query::StatAt { file: file.to_owned(), index: at.0 };
        match self.client.with(consistency).query(query).await?.answer {
            Answer::Version(version) => Ok(version),
            _ => Err(unknown_answer().into()),
        }
    }

    /// Reads the current version of a file, an earlier version, or a range of bytes, and passes the
    /// content to `sink`. Returns a description of what was read.
    async fn view(
        &self,
        file: &str,
        view: &FileView,
        consistency: Consistency,
        mut sink: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> Result<String, ClientError> {
        let mut bytes_read = 0;
        let counting_sink = |chunk: &[u8]| {
            bytes_read += chunk.len() as u64;
            sink(chunk)
        };

        let client = self.client.with(consistency);
        let (what, index) = match view {
            FileView::Whole => {
                let ReadResult { file, index, .. } =
                    self.read(file, consistency, counting_sink).await?;
                (format!("`{}`", file.name), index)
            }
            FileView::At(at) => {
                let response = client.read_at(file, *at, counting_sink).await?;
                let Answer::Version(version) = response.answer else {
                    return Err(unknown_answer());
                };
                let name = version.name;
                let revision = version.revision;
                (format!("`{name}` at entry {at}, revision {revision}"), response.index)
            }
            FileView::Bytes { range, revision } => {
                let response =
                    client.read_range(file, range.clone(), *revision, counting_sink).await?;
                let Answer::Stat(info) = response.answer else { return Err(unknown_answer()) };
                let from = range.start;
                let to = range.start + bytes_read;
                let what =
                    format!("bytes {from}..{to} of `{}`, revision {}", info.name, info.revision);
                (what, response.index)
            }
        };

        Ok(format!("{what}: {}{}", ByteSize(bytes_read), as_of(consistency, index)))
    }

    /// Reads the current version of a file, and passes its content to `sink`. Records the call in
    /// the history, unless `consistency` is `Stale`: such a read need not be linearizable.
    pub(super) async fn read(
        &self,
        file: &str,
        consistency: Consistency,
        mut sink: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> Result<ReadResult, ClientError> {
        let pending = match consistency {
            Consistency::Stale => PendingCall::unrecorded(),
            _ => self.begin(Some(&[]), |_| Operation::Read { name: file.to_owned() }),
        };

        // Keep a copy of the content for the history, unless it grows too long.
        let mut kept = Some(Vec::new());
        let keep = |bytes: &[u8]| {
            if let Some(content) = &mut kept {
                content.extend_from_slice(bytes);
                if content.len() > MAX_CONTENT {
                    kept = None;
                }
            }
            sink(bytes)
        };

        // A read is stale if it misses a change that was acknowledged before it began. To detect
        // that, note the index of the last acknowledged change before the request is sent.
        let last_acknowledged = self.calls.borrow().stale_reads.latest();
        let read = self.client.with(consistency).read(file, keep).await;
        let calls = &mut *self.calls.borrow_mut();
        let now = self.clock.now();

        // If the read has failed, record the failure and return it.
        let (file, index) = match read.map(|response| (response.answer, response.index)) {
            Ok((Answer::Stat(file), index)) => (file, index),
            other => {
                let error = other.err().unwrap_or_else(unknown_answer);
                // Content that does not match the file's hash belongs to no version of the file.
                // That makes `expect linearizable` fail, unless stale data was allowed.
                let is_hash_mismatch = matches!(error, ClientError::Damaged { .. });
                if is_hash_mismatch && consistency != Consistency::Stale {
                    calls.record_false_read(format!(
                        "a read of `{file}` was neither of one version nor of another"
                    ));
                }
                // "Not found" can be stale too, if the read has missed the file's creation.
                if let ClientError::Refused(Refusal::NoSuchFile { .. }) = error {
                    calls.stale_reads.check(file, last_acknowledged, None);
                }
                calls.end(&pending, now, None, outcome_of(&error));
                return Err(error);
            }
        };

        // Check whether the read has missed an acknowledged change. A `Stale` read ends there,
        // because it is not in the history.
        calls.stale_reads.check(file.name.as_str(), last_acknowledged, Some(index));
        let content = kept.map(Bytes::from);
        if consistency == Consistency::Stale {
            return Ok(ReadResult { file, content, index });
        }

        // Record what was read. If the content was too long to keep, the linearizability check
        // cannot cover this file.
        let name = file.name.as_str();
        calls.record_name(file.uuid, name);
        let outcome = match &content {
            Some(content) => Outcome::Observed(jangada_invariants::Content(content.clone())),
            None => {
                calls.exclude_file(name);
                Outcome::NotDone
            }
        };
        calls.end(&pending, now, Some(name), outcome);
        Ok(ReadResult { file, content, index })
    }

    /// Verifies the result of a stale read, by reading the file again as of the index `seen.index`.
    /// The cluster must have applied that index, and the file must have had the same content then.
    /// Otherwise, records a false read, which makes `expect linearizable` fail.
    ///
    /// If the second read fails for any other reason, the stale read is taken to be correct.
    pub(super) async fn check_stale(&self, seen: &ReadResult) {
        let mut content_at_index = Vec::new();
        let keep = |bytes: &[u8]| {
            content_at_index.extend_from_slice(bytes);
            Ok(())
        };
        let name = seen.file.name.as_str();
        let index = seen.index;
        let uuid = seen.file.uuid.to_string();
        let discrepancy = match self.client.read_at(&uuid, index, keep).await {
            Ok(_) if seen.content.as_ref().is_none_or(|content| *content == content_at_index) => {
                return;
            }
            Ok(_) => format!("`{name}` had another content then"),
            // The cluster has not reached that index, or the file did not exist then.
            Err(ClientError::Refused(
                refusal @ (Refusal::NotYet { .. } | Refusal::NoSuchFile { .. }),
            )) => refusal.to_string(),
            Err(_) => return,
        };
        self.calls.borrow_mut().record_false_read(format!(
            "a stale read of `{name}` reported the state after entry {index}, but returned another \
             one: {discrepancy}"
        ));
    }

    pub(super) async fn delete(&self, file: &str) -> Result<ClientResponse, ClientError> {
        let command = Command::Delete { file: file.to_owned() };
        self.change(command, |_| Operation::Delete { name: file.to_owned() }).await
    }

    pub(super) async fn rename(
        &self,
        file: &str,
        name: &str,
    ) -> Result<ClientResponse, ClientError> {
        let command = Command::Rename { file: file.to_owned(), name: name.to_owned() };
        let operation = |_| Operation::Rename { from: file.to_owned(), to: name.to_owned() };
        self.change(command, operation).await
    }

    /// Sends a delete or a rename, neither of which carries data. Records the call in the history
    /// as `operation`.
    async fn change(
        &self,
        command: Command,
        operation: impl FnOnce(jangada_invariants::Content) -> Operation,
    ) -> Result<ClientResponse, ClientError> {
        let pending = self.begin(Some(&[]), operation);
        // The file's name may disappear. From now on, a read that does not find a file is therefore
        // not necessarily stale.
        self.calls.borrow_mut().stale_reads.may_be_gone = true;
        let result = self.client.change(command, &[]).await;
        self.end(&pending, None, result)
    }

    fn host_path(&self, path: &str) -> PathBuf {
        host::resolve(&self.base_dir, path)
    }

    /// Opens a file on the host as a payload. A file of at most `MAX_CONTENT` bytes is read at
    /// once, so that the history can keep its content. A longer file is streamed.
    fn host_data(&self, path: &Path) -> Result<Payload, HostError> {
        let mut input = Input::open(path)?;
        let size = input.size;
        let whole =
            input.read_all(MAX_CONTENT).map_err(|error| HostError::io("read", path, &error))?;
        let chunks = match &whole {
            Some(bytes) => Chunks::Whole(bytes.clone()),
            None => input.chunks(self.clock_kind),
        };
        Ok(Payload { size, whole, chunks })
    }

    /// Records the start of a call in the history. `content` is the data that the call writes. It
    /// is empty for a call that writes none, such as a read, and `None` if the data is too long to
    /// keep. `operation` turns that content into the checker's description of the call.
    fn begin(
        &self,
        content: Option<&[u8]>,
        operation: impl FnOnce(jangada_invariants::Content) -> Operation,
    ) -> PendingCall {
        self.calls.borrow_mut().begin(self.number, self.clock.now(), content, operation)
    }

    /// Records the `result` of a change in the history, and returns it unchanged.
    ///
    /// A command may refer to its file by uuid, but the history needs the file's name. The name is
    /// taken from the answer if the answer has one, and from `name` otherwise.
    fn end(
        &self,
        pending: &PendingCall,
        name: Option<&str>,
        result: Result<ClientResponse, ClientError>,
    ) -> Result<ClientResponse, ClientError> {
        let calls = &mut *self.calls.borrow_mut();
        if let Ok(response) = &result {
            calls.stale_reads.acknowledge(&response.answer, response.index);
        }

        let now = self.clock.now();
        let response = match result {
            Ok(response) => response,
            Err(error) => {
                calls.end(pending, now, name, outcome_of(&error));
                return Err(error);
            }
        };

        calls.record_names(&response.answer);
        let name = match &response.answer {
            Answer::Created { file, .. } => Some(file.name.as_str()),
            Answer::Renamed { from, .. } => Some(from.as_str()),
            Answer::Appended { name, .. } | Answer::Deleted { name, .. } => Some(name.as_str()),
            _ => name,
        };
        calls.end(pending, now, name, Outcome::Done);
        Ok(response)
    }

    /// Returns the progress display of a transfer. Only large transfers in the foreground are
    /// shown.
    fn transfer(&self, what: String, total: u64) -> Transfer<'_> {
        let is_foreground = self.number == 0;
        let is_shown = is_foreground && total > MAX_CONTENT as u64;
        Transfer { screen: is_shown.then_some(&*self.screen), what, total }
    }
}

/// The progress display of a transfer. Dropping this value removes the display from the screen.
struct Transfer<'a> {
    /// The screen to draw on, or `None` if this transfer is not shown.
    screen: Option<&'a dyn Screen>,
    what: String,
    total: u64,
}

impl Transfer<'_> {
    fn show(&self, done: u64) {
        if let Some(screen) = self.screen {
            screen.progress(Some(&Progress { what: self.what.clone(), done, total: self.total }));
        }
    }
}

impl Drop for Transfer<'_> {
    fn drop(&mut self) {
        if let Some(screen) = self.screen {
            screen.progress(None);
        }
    }
}

pub(super) fn describe_loaded(file: &FileInfo) -> String {
    format!("loaded `{}`: {}, uuid {}", file.name, ByteSize(file.size), file.uuid)
}

/// Converts the error of a command that uploads the host file at `path`. If reading that file has
/// failed, the failure names the path.
fn source_failure(error: ClientError, path: &Path) -> Failure {
    match error {
        ClientError::Source(error) => HostError::io("read", path, &error).into(),
        error => error.into(),
    }
}

fn describe_change(answer: &Answer) -> Result<String, Failure> {
    Ok(match answer {
        Answer::Created { file, .. } => describe_loaded(file),
        Answer::Appended { name, size, added, .. } => {
            format!("appended {} to `{name}`: {} now", ByteSize(*added), ByteSize(*size))
        }
        Answer::Written(Written { file, .. }) => {
            format!("copied to `{}`: {}, uuid {}", file.name, ByteSize(file.size), file.uuid)
        }
        Answer::Deleted { uuid, name, .. } => format!("deleted `{name}`, uuid {uuid}"),
        Answer::Renamed { from, name, .. } => format!("`{from}` is `{name}` now"),
        _ => return Err(unknown_answer().into()),
    })
}

/// Returns a suffix such as `, as of entry 17` for the description of a stale read. Returns an
/// empty string for any other consistency.
pub(super) fn as_of(consistency: Consistency, index: Index) -> String {
    if consistency == Consistency::Stale { format!(", as of entry {index}") } else { String::new() }
}

/// Returns the name for a loaded file: by default, the last component of its path.
fn name_of(load: &Load, path: &Path) -> Result<String, HostError> {
    match (&load.name, path.file_name()) {
        (Some(name), _) => Ok(name.clone()),
        (None, Some(name)) => Ok(name.to_string_lossy().into_owned()),
        (None, None) => Err(HostError::directory(path)),
    }
}

/// Returns the error for an `Answer` whose variant does not fit the request.
pub(super) fn unknown_answer() -> ClientError {
    Refusal::UnknownAnswer { bytes: 0 }.into()
}
