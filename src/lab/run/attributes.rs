//! This module executes the statements that show and change the attributes of files, and the limits
//! of the store. Each such method returns a one-line summary of its result.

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
type FileWithAttributes = (FileInfo, Attributes);

impl Caller {
    /// Prints a file's details and attributes, and returns a summary line.
    pub(super) async fn show_file(
        &self,
        file: &str,
        consistency: Consistency,
    ) -> Result<String, Failure> {
        let ((file, attributes), index) = self.fetch_attributes(file, consistency).await?;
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
        Ok(format!("that was `{}`{}", file.name, as_of(consistency, index)))
    }

    /// Like `show_file`, for the version that the file had at the log index `at`.
    pub(super) async fn show_version(
        &self,
        file: &str,
        at: Index,
        consistency: Consistency,
    ) -> Result<String, Failure> {
        let query = Query::AttributesAt { file: file.to_owned(), index: at.0 };
        let answer =
            self.client.with(consistency).query(query).await.map(|response| response.answer);
        let (version, attributes) = match answer {
            Ok(Answer::VersionAttributes { version, attributes }) => (version, *attributes),
            // A server of an older release does not know this query. Fall back to an older query,
            // which returns no attributes.
            Err(ClientError::Refused(Refusal::Malformed { .. })) => {
                (self.version(file, at, consistency).await?, Attributes::default())
            }
            Ok(_) => return Err(unknown_answer().into()),
            Err(error) => return Err(error.into()),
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
        if let Some(modified) = attributes.modified
            && let Ok(date) = jiff::Timestamp::from_second(modified.seconds())
        {
            lines.push(("modified", date.to_string()));
        }
        lines.extend(labels(attributes));

        let lines = lines.iter().map(|(key, value)| format!("{key:<9} {value}"));
        self.screen.print(&lines.collect::<Vec<_>>().join("\n"));
    }

    /// Prints a table of all files. Below the table, prints the attributes of each file, except for
    /// the modification time. Files without other attributes get no such line.
    pub(super) async fn show_files(&self, consistency: Consistency) -> Result<String, Failure> {
        let (files, index) = self.fetch_all_attributes(consistency).await?;
        self.screen.table(&Table::Files(files.iter().map(|(file, _)| file.clone()).collect()));
        for (file, attributes) in &files {
            let labels = labels(attributes).map(|(key, value)| format!("{key} {value}"));
            let labels = labels.collect::<Vec<_>>().join(", ");
            if !labels.is_empty() {
                self.screen.print(&format!("{}: {labels}", file.name));
            }
        }
        Ok(pluralize(files.len(), "file") + &as_of(consistency, index))
    }

    /// Sets one attribute, or removes it if `value` is empty. Fails if the file changes between
    /// reading and writing its attributes.
    pub(super) async fn set_attribute(
        &self,
        file: &str,
        key: &str,
        value: &str,
    ) -> Result<String, Failure> {
        let new_value = if value.is_empty() { None } else { Some(value.to_owned()) };
        let ((file, mut attributes), _) =
            self.fetch_attributes(file, Consistency::default()).await?;

        // `type` and `mode` have fields of their own. Any other key is user-defined metadata.
        match (key, new_value) {
            ("type", content_type) => attributes.content_type = content_type,
            ("mode", Some(octal)) => {
                let mode = u32::from_str_radix(&octal, 8).map_err(|_| {
                    Failure::Other("a mode is an octal number, such as 644".to_owned())
                })?;
                attributes.mode = Some(mode);
            }
            ("mode", None) => attributes.mode = None,
            (_, Some(value)) => drop(attributes.metadata.insert(key.to_owned(), value)),
            (_, None) => drop(attributes.metadata.remove(key)),
        }
        attributes.check().map_err(ClientError::from)?;

        // Write all attributes back, on the condition that the file still has the same revision.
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
        if file_bytes.is_some() || store_bytes.is_some() || files.is_some() {
            return Ok(describe(self.client.set_capacity(file_bytes, store_bytes, files).await?));
        }
        let text = describe(self.client.capacity().await?);
        self.screen.print(&text);
        Ok(text)
    }

    /// Returns a file with its attributes, and the log index that the answer reflects.
    async fn fetch_attributes(
        &self,
        file: &str,
        consistency: Consistency,
    ) -> Result<(FileWithAttributes, Index), Failure> {
        // With a limit of 0 bytes, `Get` returns only the file's details.
        let query = Query::Get { file: file.to_owned(), span: Span::From(0), limit: 0 };
        match self.client.with(consistency).query(query).await {
            Ok(ClientResponse { answer: Answer::Excerpt(excerpt), index }) => {
                let info = excerpt.file.info;
                let attributes = excerpt.file.attributes;
                // Tell the call history which name this UUID has. A stale answer may have an
                // outdated name.
                if consistency != Consistency::Stale {
                    self.calls.borrow_mut().record_name(info.uuid, info.name.as_str());
                }
                Ok(((info, attributes), index))
            }
            // A server of an older release does not know this query. Fall back to an older query,
            // which returns no attributes.
            Err(ClientError::Refused(Refusal::Malformed { .. })) => {
                let (info, index) = self.stat(file, consistency).await?;
                Ok(((info, Attributes::default()), index))
            }
            Ok(_) => Err(unknown_answer().into()),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns every file with its attributes, and the log index that the first page reflects.
    async fn fetch_all_attributes(
        &self,
        consistency: Consistency,
    ) -> Result<(Vec<FileWithAttributes>, Index), Failure> {
        let client = self.client.with(consistency);
        let mut selection = Selection::new("");
        let mut files = Vec::new();
        let mut first_page_index = None;
        loop {
            match client.query(Query::Browse(selection.clone())).await {
                Ok(ClientResponse { answer: Answer::Listing(page), index }) => {
                    let index = *first_page_index.get_or_insert(index);
                    files.extend(page.files.into_iter().map(|file| (file.info, file.attributes)));
                    selection.after = page.next;
                    if selection.after.is_none() {
                        return Ok((files, index));
                    }
                }
                // A server of an older release does not know this query. Fall back to an older
                // query, which returns no attributes.
                Err(ClientError::Refused(Refusal::Malformed { .. })) => {
                    let (index, files) = client.list_with_index().await?;
                    let files = files.into_iter().map(|file| (file, Attributes::default()));
                    return Ok((files.collect(), index));
                }
                Ok(_) => return Err(unknown_answer().into()),
                Err(error) => return Err(error.into()),
            }
        }
    }
}

/// Returns all attributes except the modification time, each with its name.
fn labels(attributes: &Attributes) -> impl Iterator<Item = (&str, String)> {
    let Attributes { mode, content_type, headers, metadata, etag, checksum, .. } = attributes;
    let optional = [("type", content_type), ("etag", etag), ("checksum", checksum)];
    let present = optional.into_iter().filter_map(|(key, text)| Some((key, text.as_ref()?)));
    let from_maps = headers.iter().chain(metadata).map(|(key, text)| (key.as_str(), text));
    let escaped =
        present.chain(from_maps).map(|(key, text)| (key, escape_control(text).to_string()));

    let octal_mode = mode.map(|mode| ("mode", format!("{mode:o}")));
    octal_mode.into_iter().chain(escaped)
}

/// Formats the store's usage and its limits as one line.
fn describe(Usage { capacity, files, bytes, .. }: Usage) -> String {
    format!(
        "{files} of {} files, {} of {}; a file has at most {}",
        capacity.files,
        ByteSize(bytes),
        ByteSize(capacity.store_bytes),
        ByteSize(capacity.file_bytes)
    )
}
