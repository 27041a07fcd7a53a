//! Parses the flags that set a stored file's attributes.

use clap::Args;
use jangada::files::Attributes;
use jangada_client::internal::api::attributes::parse_type;

use super::Failure;

/// The attributes that a user gives.
#[derive(Args)]
pub(super) struct AttributeArguments {
    /// The content type, such as `text/plain`; by default, `put` guesses it from the file name
    #[arg(long = "type", value_name = "TYPE", value_parser = parse_type)]
    content_type: Option<String>,
    /// User metadata, up to 2 KiB in total; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_meta)]
    meta: Vec<(String, String)>,
}

impl AttributeArguments {
    pub(super) fn is_empty(&self) -> bool {
        self.content_type.is_none() && self.meta.is_empty()
    }

    /// Returns `attributes`, overridden by the content type and the metadata from the flags.
    pub(super) fn added_to(&self, mut attributes: Attributes) -> Attributes {
        attributes.content_type = self.content_type.clone().or(attributes.content_type);
        attributes.metadata.extend(self.meta.iter().cloned());
        attributes
    }

    /// Rejects a repeated metadata name, and attributes that the cluster would refuse.
    pub(super) fn check(&self) -> Result<(), Failure> {
        let given = self.added_to(Attributes::default());
        if given.metadata.len() < self.meta.len() {
            return Err(Failure::Usage(
                "--meta gives one name twice: use each name only once (names ignore case)"
                    .to_owned(),
            ));
        }
        given.check().map_err(|refusal| Failure::Usage(refusal.to_string()))
    }
}

/// Parses the value of `--meta` into a lowercase name and a value.
fn parse_meta(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("write it as NAME=VALUE")?;
    Ok((jangada_text::trim(name).to_ascii_lowercase(), value.to_owned()))
}
