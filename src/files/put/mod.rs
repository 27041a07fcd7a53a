//! The commands that write a file with its attributes.

use uuid::Uuid;

use super::attributes::{Attributes, PackedAttributes, Written};
use super::content::Content;
use super::execute::{Entry, Files, extended_name};
use super::file::File;
use super::history::{Before, ChangeKind, ChangeRecord};
use super::refusal::Refusal;
use super::reply::{Answer, Reply};

/// The file that a command is to create.
#[derive(Clone, Copy)]
pub(super) struct Target<'a> {
    pub(super) uuid: Uuid,
    pub(super) name: &'a str,
    pub(super) replace: bool,
}

impl Files {
    pub(super) fn put(
        &mut self,
        entry: Entry<'_>,
        Target { uuid, name, replace }: Target<'_>,
        size: u64,
        upload: Option<Uuid>,
        attributes: Attributes,
    ) -> Reply {
        let name = extended_name(name)?;
        attributes.check()?;
        let freed = self.check_new_file(uuid, &name, size, replace)?;
        let content = self.take_content(entry, Content::default(), size, upload, freed)?;
        let attributes = PackedAttributes::new(attributes, entry.time);
        Ok(self.write(uuid, File::new(name, content, entry.index).with(attributes)))
    }

    pub(super) fn copy(
        &mut self,
        entry: Entry<'_>,
        source: &str,
        Target { uuid, name, replace }: Target<'_>,
        attributes: Option<Attributes>,
    ) -> Reply {
        let (_, source) = self.catalogue.resolve(source)?;
        let name = extended_name(name)?;
        attributes.as_ref().map_or(Ok(()), Attributes::check)?;
        let freed = self.check_new_file(uuid, &name, source.size(), replace)?;
        self.check_free_bytes(source.size().saturating_sub(freed))?;
        let mut content = source.content().clone();
        // The block that has the tail does not describe the copy, and is not kept for it.
        content.load_tail(&self.cache);
        let attributes = match attributes {
            Some(attributes) => source.attributes.replaced(attributes, entry.time),
            None => source.attributes.at(entry.time),
        };
        Ok(self.write(uuid, File::new(name, content, entry.index).with(attributes)))
    }

    /// Adds a file that was [checked](Self::check_new_file).
    pub(super) fn write(&mut self, uuid: Uuid, file: File) -> Answer {
        let (modified, etag) = (file.attributes.modified, file.etag(uuid));
        let (file, replaced) = self.add_file(uuid, file);
        Answer::Written(Written { file, modified, etag, replaced })
    }

    pub(super) fn move_file(
        &mut self,
        entry: Entry<'_>,
        file: &str,
        name: &str,
        replace: bool,
    ) -> Reply {
        let (uuid, file) = self.catalogue.resolve(file)?;
        let (name, revision) = (extended_name(name)?, file.revision());
        match self.catalogue.named(name.as_str()) {
            Some((uuid, _)) if !replace => return Err(Refusal::NameExists { name, uuid }),
            Some((holder, _)) if holder == uuid => {
                return Ok(Answer::Renamed { uuid, from: name.clone(), name, revision });
            }
            Some((holder, _)) => drop(self.remove(entry.index, holder)?),
            None => {}
        }
        self.rename_to(entry.index, uuid, name)
    }

    pub(super) fn set_attributes(
        &mut self,
        entry: Entry<'_>,
        file: &str,
        attributes: Attributes,
    ) -> Reply {
        let (uuid, file) = self.catalogue.resolve(file)?;
        attributes.check()?;
        let (before, index) = (Before::changed(file), entry.index);
        let attributes = file.attributes.replaced(attributes, entry.time);
        let file = self.catalogue.change(uuid, |file| file.set_attributes(attributes, index))?;
        self.changes.push(ChangeRecord::new(index, uuid, file, ChangeKind::AttributesSet, before));
        Ok(written(uuid, file))
    }
}

/// Describes a file that was there before the command.
pub(super) fn written(uuid: Uuid, file: &File) -> Answer {
    let (modified, etag) = (file.attributes.modified, file.etag(uuid));
    Answer::Written(Written { file: file.info(uuid), modified, etag, replaced: None })
}

#[cfg(test)]
mod tests;
