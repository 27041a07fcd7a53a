//! `jangada cp`.

use std::slice;

use clap::Args;
use jangada::actors::Consistency;
use jangada::client::{Client, Error, FileInfo, Precondition};

use super::attributes::AttributeArguments;
use super::{ClientCommand, Failure, Names, Screen, folder};

#[derive(Args)]
pub(crate) struct Cp {
    /// The stored file
    from: String,
    /// The name of the copy, or `DIR/` to keep the last part of FROM
    to: String,
    /// Copy all files whose names begin with `FROM/`, each to `TO/PATH`
    #[arg(short, long)]
    recursive: bool,
    /// Only if no file has the name
    #[arg(long)]
    no_replace: bool,
    /// Keep the time of the last change
    #[arg(short, long)]
    preserve: bool,
    #[command(flatten)]
    attributes: AttributeArguments,
}

impl Cp {
    async fn copy(&self, client: &Client, from: &str, to: &str) -> Result<FileInfo, Error> {
        let mut attributes = None;
        if self.preserve || !self.attributes.is_empty() {
            let mut own = client.details(from, None, Consistency::Linearizable).await?.attributes;
            own.modified = own.modified.filter(|_| self.preserve);
            // These go with the content, whichever the file has by then.
            (own.etag, own.checksum) = (None, None);
            attributes = Some(self.attributes.over(own));
        }
        let precondition =
            if self.no_replace { Precondition::Absent } else { Precondition::Always };
        client.copy(from, to, attributes.as_ref(), precondition).await
    }
}

impl ClientCommand for Cp {
    fn names(&self) -> Names<'_> {
        Names { given: Some(&self.to), ..Names::wanted(slice::from_ref(&self.from)) }
    }

    fn prepare(&mut self) -> Result<(), Failure> {
        if self.recursive {
            (self.from, self.to) = (folder::prefix(&self.from)?, folder::prefix(&self.to)?);
        } else if self.to.ends_with('/') {
            self.to.push_str(self.from.rsplit('/').next().unwrap_or(&self.from));
        }
        self.attributes.check()
    }

    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let Self { from, to, .. } = self;
        if self.recursive {
            if from != to && (from.starts_with(to) || to.starts_with(from)) {
                return Err(Failure::Usage(format!("one of `{from}` and `{to}` is in the other")));
            }
            let files = folder::list(client, from, Consistency::Linearizable).await?;
            let names: Vec<_> = files.into_iter().map(|details| details.file.name).collect();
            let copy = async |name: &str| {
                self.copy(client, name, &format!("{to}{}", &name[from.len()..])).await.map(drop)
            };
            return folder::for_each_file(screen, "copied", &names, copy).await;
        }
        match self.copy(client, from, to).await {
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
