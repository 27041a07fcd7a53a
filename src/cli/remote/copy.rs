//! `jangada cp` copies a file or a folder inside the cluster. The copy shares the stored content of
//! its original, so no bytes pass through the client.

use std::slice;

use clap::Args;
use jangada::actors::Consistency;
use jangada::client::{Client, Error, FileInfo, Precondition};
use jangada::files::Attributes;
use jangada_sync::internal::{Route, Settings, StoredFolder, nothing_below};

use super::attributes::AttributeArguments;
use super::report::Report;
use super::{ClientCommand, Failure, Names, Screen, Written, folder};

#[derive(Args)]
pub(crate) struct Cp {
    /// The stored file
    from: String,
    /// The name of the copy, or `DIR/` to keep the base name of FROM
    to: String,
    /// Copy all files whose names begin with `FROM/`, each to `TO/PATH`
    #[arg(short, long)]
    recursive: bool,
    /// Fail if the destination file already exists
    #[arg(long)]
    no_replace: bool,
    /// Preserve the modification time
    #[arg(short, long)]
    preserve: bool,
    #[command(flatten)]
    attributes: AttributeArguments,
}

impl Cp {
    fn changes_attributes(&self) -> bool {
        self.preserve || !self.attributes.is_empty()
    }

    /// Derives the attributes of a copy from the `original` file's attributes. Returns `None` if no
    /// flag affects them: the copy then gets the original's attributes with a new modification
    /// time.
    fn attributes_of_copy(&self, mut original: Attributes) -> Option<Attributes> {
        if !self.changes_attributes() {
            return None;
        }
        if !self.preserve {
            original.modified = None;
        }
        // Drop the ETag and the checksum. They describe the content as it was when the attributes
        // were read, and the file may change before the copy is made.
        original.etag = None;
        original.checksum = None;
        Some(self.attributes.added_to(original))
    }

    async fn copy_file(&self, client: &Client) -> Result<FileInfo, Error> {
        let mut attributes = None;
        if self.changes_attributes() {
            let original = client.details(&self.from, None, Consistency::Linearizable).await?;
            attributes = self.attributes_of_copy(original.attributes);
        }
        let precondition =
            if self.no_replace { Precondition::Absent } else { Precondition::Always };
        client.copy(&self.from, &self.to, attributes.as_ref(), precondition).await
    }

    /// Copies a folder. A stored symbolic link is copied like a file, because the cluster cannot
    /// follow it.
    async fn copy_folder(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let [from, to] = [&self.from, &self.to]
            .map(|prefix| StoredFolder::new(client, prefix, Consistency::Linearizable));

        // List both folders, with their symbolic links, and exclude nothing.
        let source = from.list(true, |_| false).await?;
        if source.entries.is_empty() {
            return Err(nothing_below(&self.from).into());
        }
        let dest = to.list(true, |_| false).await?;

        // Copy every file, and also the folders themselves, including empty ones (`folders`).
        // `Route::Within` copies inside the cluster; its closure gives each copy its attributes.
        let settings = Settings {
            folders: true,
            preserve: self.preserve,
            no_replace: self.no_replace,
            ..Settings::default()
        };
        let report = Report::of_count(screen, "copied", &self.from);
        let route = Route::Within(&from, &to, &|original| self.attributes_of_copy(original));
        route.transfer(&source, dest, settings, &report).await;
        report.finish()
    }
}

impl ClientCommand for Cp {
    fn written(&self) -> Option<Written<'_>> {
        Some(Written { name: &self.to, was_stored: true })
    }

    fn names(&self) -> Names<'_> {
        // `given` is the name that the command writes, and `wanted` are the names that must exist.
        Names { given: Some(&self.to), ..Names::wanted(slice::from_ref(&self.from)) }
    }

    fn prepare(&mut self) -> Result<(), Failure> {
        if self.recursive {
            self.from = folder::prefix(&self.from)?;
            self.to = folder::prefix(&self.to)?;
        } else if self.to.ends_with('/') {
            // Expand the destination `DIR/` to `DIR/BASENAME`.
            self.to.push_str(self.from.rsplit('/').next().unwrap_or(&self.from));
        }
        self.attributes.check()
    }

    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let Self { from, to, .. } = self;
        if self.recursive {
            let is_nested = from != to && (from.starts_with(to) || to.starts_with(from));
            if is_nested {
                return Err(Failure::Usage(format!(
                    "cannot copy `{from}` to `{to}`, because one folder is in the other: choose \
                     another destination"
                )));
            }
            return self.copy_folder(client, screen).await;
        }
        match self.copy_file(client).await {
            Ok(file) => {
                Ok(screen.show(&file, format!("copied {from} to {to}: {} bytes", file.size))?)
            }
            Err(error) => {
                Err(folder::explain_not_found(client, from, error, folder::USE_RECURSIVE)
                    .await
                    .into())
            }
        }
    }
}
