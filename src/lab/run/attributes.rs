//! This module executes the statements that show and change the attributes of files, and the limits
//! of the store.

use jangada_engine::internal::prelude::*;
use jangada_engine::{ClientError, ClientResponse, Consistency};
use jangada_files::{
    Answer, Attributes, ByteSize, Command, FileInfo, Query, Refusal, Selection, Span, Usage,
    escape_control,
};
use jangada_raft::Index;
use jangada_script::internal::pluralize;

use super::caller::{Caller, as_of, unknown_answer};
use super::failure::Failure;
use super::screen::Table;

/// A file with its attributes.
type Described = (FileInfo, Attributes);

impl Caller {
    /// Prints a file's details and attributes, and returns a summary line.
    pub(super) async fn show_file(&self, file: &str, how: Consistency) -> Result<String, Failure> {
        let ((file, attributes), index) = self.described(file, how).await?;
        let mut lines = vec![
            ("name", file.name.to_string()),
            ("uuid", file.uuid.to_string()),
            ("size", pluralize(file.size as usize, "byte")),
        ];
        if file.hash.is_known() {
            lines.push(("blake3", file.hash.to_string()));
        }
        lines.push(("revision", file.revision.to_string()));
        self.show_lines(lines, &attributes);
        Ok(format!("that was `{}`{}", file.name, as_of(how, index)))
    }

    /// Like `show_file`, for the version that the file had at the log index `at`.
    pub(super) async fn show_version(
        &self,
        file: &str,
        at: Index,
        how: Consistency,
    ) -> Result<String, Failure> {
        let query = Query::AttributesAt { file: file.to_owned(), index: at.0 };
        let answer = self.client.with(how).query(query).await.map(|done| done.answer);
        let (version, attributes) = match answer {
            Ok(Answer::VersionAttributes { version, attributes }) => (version, *attributes),
            // A server of an older release does not know this query.
            Err(ClientError::Refused(Refusal::Malformed { .. })) => {
                (self.version(file, at, how).await?, Attributes::default())
            }
            other => return Err(other.err().unwrap_or_else(unknown_answer).into()),
        };
        let lines = vec![
            ("name", version.name.to_string()),
            ("uuid", version.uuid.to_string()),
            ("size", pluralize(version.size as usize, "byte")),
            ("revision", format!("{}, since entry {}", version.revision, version.index)),
        ];
        self.show_lines(lines, &attributes);
        Ok(format!("that was `{}` at entry {at}", version.name))
    }

    /// Prints these keys and values, followed by the attributes, as two aligned columns.
    fn show_lines<'a>(&self, mut lines: Vec<(&'a str, String)>, attributes: &'a Attributes) {
        let date =
            attributes.modified.and_then(|it| jiff::Timestamp::from_second(it.seconds()).ok());
        lines.extend(date.map(|date| ("modified", date.to_string())));
        lines.extend(labels(attributes));
        let lines = lines.iter().map(|(key, value)| format!("{key:<9} {value}"));
        self.screen.print(&lines.collect::<Vec<_>>().join("\n"));
    }

    /// Shows a table of the files. Below it, lists the attributes of each file that has any besides
    /// its modification time.
    pub(super) async fn show_files(&self, how: Consistency) -> Result<String, Failure> {
        let (files, index) = self.all_described(how).await?;
        self.screen.table(&Table::Files(files.iter().map(|(file, _)| file.clone()).collect()));
        for (file, attributes) in &files {
            let labels = labels(attributes).map(|(key, value)| format!("{key} {value}"));
            let labels = labels.collect::<Vec<_>>().join(", ");
            if !labels.is_empty() {
                self.screen.print(&format!("{}: {labels}", file.name));
            }
        }
        Ok(pluralize(files.len(), "file") + &as_of(how, index))
    }

    /// Sets one attribute, or removes it if `value` is empty. Fails if the file changes between
    /// reading and writing its attributes.
    pub(super) async fn set_attribute(
        &self,
        file: &str,
        key: &str,
        value: &str,
    ) -> Result<String, Failure> {
        let given = (!value.is_empty()).then(|| value.to_owned());
        let ((file, mut attributes), _) = self.described(file, Consistency::default()).await?;
        match (key, given) {
            ("type", given) => attributes.content_type = given,
            ("mode", given) => {
                let mode = given.map(|mode| u32::from_str_radix(&mode, 8)).transpose();
                let advice =
                    |_| Failure::Other("a mode is an octal number, such as 644".to_owned());
                attributes.mode = mode.map_err(advice)?;
            }
            (_, Some(value)) => drop(attributes.metadata.insert(key.to_owned(), value)),
            (_, None) => drop(attributes.metadata.remove(key)),
        }
        attributes.check().map_err(ClientError::from)?;
        let uuid = file.uuid.to_string();
        let attributes = Box::new(attributes);
        let client = self.client.if_revision(&uuid, file.revision);
        client.change(Command::SetAttributes { file: uuid, attributes }, &[]).await?;
        Ok(format!("`{}` has revision {} now", file.name, file.revision + 1))
    }

    /// Sets the store's limits if any is given, and otherwise prints the current ones.
    pub(super) async fn limits(
        &self,
        file_bytes: Option<u64>,
        store_bytes: Option<u64>,
        files: Option<u64>,
    ) -> Result<String, Failure> {
        if file_bytes.or(store_bytes).or(files).is_some() {
            return Ok(describe(self.client.set_capacity(file_bytes, store_bytes, files).await?));
        }
        let text = describe(self.client.capacity().await?);
        self.screen.print(&text);
        Ok(text)
    }

    /// Returns a file with its attributes, and the log index that the answer reflects.
    async fn described(&self, file: &str, how: Consistency) -> Result<(Described, Index), Failure> {
        let query = Query::Get { file: file.to_owned(), span: Span::From(0), limit: 0 };
        match self.client.with(how).query(query).await {
            Ok(ClientResponse { answer: Answer::Excerpt(excerpt), index }) => {
                let info = excerpt.file.info;
                let attributes = excerpt.file.attributes;
                if how != Consistency::Stale {
                    self.calls.borrow_mut().record_name(info.uuid, info.name.as_str());
                }
                Ok(((info, attributes), index))
            }
            // A server of an older release does not know this query.
            Err(ClientError::Refused(Refusal::Malformed { .. })) => {
                let (info, index) = self.stat(file, how).await?;
                Ok(((info, Attributes::default()), index))
            }
            other => Err(other.err().unwrap_or_else(unknown_answer).into()),
        }
    }

    /// Returns every file with its attributes, and the log index that the first page reflects.
    async fn all_described(&self, how: Consistency) -> Result<(Vec<Described>, Index), Failure> {
        let client = self.client.with(how);
        let mut selection = Selection::new("");
        let mut files = Vec::new();
        let mut first = None;
        loop {
            match client.query(Query::Browse(selection.clone())).await {
                Ok(ClientResponse { answer: Answer::Listing(page), index }) => {
                    let index = *first.get_or_insert(index);
                    files.extend(page.files.into_iter().map(|file| (file.info, file.attributes)));
                    selection.after = page.next;
                    if selection.after.is_none() {
                        return Ok((files, index));
                    }
                }
                // A server of an older release does not know this query.
                Err(ClientError::Refused(Refusal::Malformed { .. })) => {
                    let (index, files) = client.list_with_index().await?;
                    let files = files.into_iter().map(|file| (file, Attributes::default()));
                    return Ok((files.collect(), index));
                }
                other => return Err(other.err().unwrap_or_else(unknown_answer).into()),
            }
        }
    }
}

/// Returns all attributes except the modification time, each with its name.
fn labels(attributes: &Attributes) -> impl Iterator<Item = (&str, String)> {
    let Attributes { mode, content_type, headers, metadata, etag, checksum, .. } = attributes;
    let texts = [("type", content_type), ("etag", etag), ("checksum", checksum)];
    let texts = texts.into_iter().filter_map(|(key, text)| Some((key, text.as_ref()?)));
    let named = headers.iter().chain(metadata).map(|(key, text)| (key.as_str(), text));
    let texts = texts.chain(named).map(|(key, text)| (key, escape_control(text).to_string()));
    mode.map(|mode| ("mode", format!("{mode:o}"))).into_iter().chain(texts)
}

fn describe(Usage { capacity, files, bytes, .. }: Usage) -> String {
    format!(
        "{files} of {} files, {} of {}; a file has at most {}",
        capacity.files,
        ByteSize(bytes),
        ByteSize(capacity.store_bytes),
        ByteSize(capacity.file_bytes)
    )
}
