//! Executes the commands that write a file together with its attributes: put, copy, move, and
//! setting the attributes alone.

use uuid::Uuid;

use super::{Entry, Files, extended_name};
use crate::content::Content;
use crate::protocol::attributes::{Attributes, Written};
use crate::protocol::change::ChangeKind;
use crate::protocol::refusal::Refusal;
use crate::protocol::reply::{Answer, Reply};
use crate::protocol::tags::Tags;
use crate::tables::attributes::PackedAttributes;
use crate::tables::file::File;
use crate::tables::history::{Before, ChangeRecord};

/// The file that a command is to create.
#[derive(Clone, Copy)]
pub(crate) struct Target<'a> {
    pub(crate) uuid: Uuid,
    pub(crate) name: &'a str,
    /// Whether an existing file with this name is deleted. Otherwise the command is refused.
    pub(crate) replace: bool,
}

impl Files {
    /// Creates a file with attributes. Its content is the `upload` that the client has staged (sent
    /// ahead in chunks), or else the data in the log entry.
    pub(crate) fn put(
        &mut self,
        entry: Entry<'_>,
        Target { uuid, name, replace }: Target<'_>,
        size: u64,
        upload: Option<Uuid>,
        attributes: Attributes,
    ) -> Reply {
        // These commands accept the extended names that S3 needs, such as those that end with `/`.
        let name = extended_name(name)?;
        attributes.check()?;
        // `freed` is the size of the file that the new one replaces, or 0.
        let freed = self.check_new_file(uuid, &name, size, replace)?;
        self.check_quota(&name, size, freed)?;
        let content = self.take_content(entry, Content::default(), size, upload, freed)?;
        let attributes = PackedAttributes::new(attributes, entry.time);
        let file = self.new_file(entry, name, content).with(attributes);
        Ok(self.write(uuid, file))
    }

    /// Creates a copy of the file `source`, which shares its content. The copy gets `attributes` if
    /// they are given, and otherwise the attributes of the source.
    pub(crate) fn copy(
        &mut self,
        entry: Entry<'_>,
        source: &str,
        Target { uuid, name, replace }: Target<'_>,
        attributes: Option<Attributes>,
    ) -> Reply {
        let (_, source) = self.catalogue.resolve(source)?;
        let name = extended_name(name)?;
        if let Some(attributes) = &attributes {
            attributes.check()?;
        }
        let freed = self.check_new_file(uuid, &name, source.size(), replace)?;
        self.check_quota(&name, source.size(), freed)?;
        self.check_free_bytes(source.size().saturating_sub(freed))?;

        let content = source.content().for_copy(&self.cache);
        // `replaced` takes the given attributes, but keeps the source's ETag and checksum unless
        // new ones are given. `at` keeps all attributes, and only sets the modification time.
        let attributes = match attributes {
            Some(attributes) => source.attributes.replaced(attributes, entry.time),
            None => source.attributes.at(entry.time),
        };
        Ok(self.write(uuid, File::new(name, content, entry.index).with(attributes)))
    }

    /// Adds a file that was [checked](Self::check_new_file).
    pub(crate) fn write(&mut self, uuid: Uuid, file: File) -> Answer {
        let modified = file.attributes.modified;
        let etag = file.etag(uuid);
        let (file, replaced) = self.add_file(uuid, file);
        Answer::Written(Written { file, modified, etag, replaced })
    }

    /// Renames a file. If another file has the new name, `replace` decides whether that file is
    /// deleted or the command is refused.
    pub(crate) fn move_file(
        &mut self,
        entry: Entry<'_>,
        file: &str,
        name: &str,
        replace: bool,
    ) -> Reply {
        let (uuid, file) = self.catalogue.resolve(file)?;
        let name = extended_name(name)?;
        let revision = file.revision();
        match self.catalogue.named(name.as_str()) {
            Some((uuid, _)) if !replace => return Err(Refusal::NameExists { name, uuid }),
            Some((existing, _)) if existing == uuid => {
                // The file already has this name, so nothing changes.
                return Ok(Answer::Renamed { uuid, from: name.clone(), name, revision });
            }
            Some((existing, replaced)) => {
                self.check_quota_for_rename(&file.name, &name, file.size(), replaced.size())?;
                self.remove(entry.index, existing)?;
            }
            None => self.check_quota_for_rename(&file.name, &name, file.size(), 0)?,
        }
        self.rename_to(entry.index, uuid, name)
    }

    /// Replaces the attributes of a file. Its ETag and its checksum stay unless new ones are given.
    pub(crate) fn set_attributes(
        &mut self,
        entry: Entry<'_>,
        file: &str,
        attributes: Attributes,
    ) -> Reply {
        let (uuid, file) = self.catalogue.resolve(file)?;
        attributes.check()?;
        let before = Before::changed(file);
        let index = entry.index;
        let attributes = file.attributes.replaced(attributes, entry.time);
        let file = self.catalogue.change(uuid, |file| file.set_attributes(attributes, index))?;
        self.changes.push(ChangeRecord::new(index, uuid, file, ChangeKind::AttributesSet, before));
        Ok(written(uuid, file))
    }

    /// Calls `change` to edit the attributes of a file, such as its tags. The file keeps its
    /// modification time and its ETag.
    pub(crate) fn amend(
        &mut self,
        entry: Entry<'_>,
        reference: &str,
        change: impl FnOnce(&mut Attributes) -> Result<(), Refusal>,
    ) -> Reply {
        let (uuid, file) = self.catalogue.resolve(reference)?;
        // A file without a stored ETag derives one from its revision, which this command increases.
        // Store the current ETag, so that it does not change.
        let mut attributes = Attributes { etag: Some(file.etag(uuid)), ..file.attributes.unpack() };
        change(&mut attributes)?;
        // `attributes` has the file's modification time, if the file has one. If not, it would get
        // the entry's time, so leave that out.
        self.set_attributes(Entry { time: None, ..entry }, reference, attributes)
    }

    /// Returns the attributes that a [`CopyObject`](crate::Command::CopyObject) gives to the copy.
    /// `given` and `tags` default to the original's. Returns `None` if the result equals the
    /// original's attributes, which the copy can then share.
    pub(crate) fn attributes_of_copy(
        &self,
        source: &str,
        given: Option<Attributes>,
        tags: Option<Tags>,
        is_public: bool,
    ) -> Result<Option<Attributes>, Refusal> {
        let (_, source) = self.catalogue.resolve(source)?;
        // The copy does not inherit the original's modification time.
        let original = Attributes { modified: None, ..source.attributes.unpack() };
        let mut attributes = given.unwrap_or_else(|| original.clone());
        attributes.set_tags(&tags.unwrap_or_else(|| original.tags()))?;
        attributes.set_public_acl(is_public);
        Ok((attributes != original).then_some(attributes))
    }
}

/// Returns the `Written` answer for a file that existed before the command.
pub(crate) fn written(uuid: Uuid, file: &File) -> Answer {
    let modified = file.attributes.modified;
    let etag = file.etag(uuid);
    Answer::Written(Written { file: file.info(uuid), modified, etag, replaced: None })
}

#[cfg(test)]
mod tests;
