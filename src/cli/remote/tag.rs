//! `jangada tag` replaces the tags of a file. A bucket's expiry rules can select files by their
//! tags.

use clap::Args;
use jangada::client::Client;
use jangada::files::Tags;
use serde_json::json;

use super::{ClientCommand, Failure, Screen, Written};

#[derive(Args)]
pub(crate) struct Tag {
    /// The file
    name: String,
    /// The complete new set of tags, at most ten
    #[arg(value_name = "KEY=VALUE", required_unless_present = "clear")]
    tags: Vec<String>,
    /// Remove all tags
    #[arg(long, conflicts_with = "tags")]
    clear: bool,
}

impl ClientCommand for Tag {
    fn written(&self) -> Option<Written<'_>> {
        Some(Written { name: &self.name, was_stored: false })
    }

    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let pairs = self.tags.iter().filter_map(|tag| tag.split_once('='));
        let tags: Tags = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        // Fewer tags than arguments means that an argument lacks `=`, or repeats a key.
        if tags.len() < self.tags.len() {
            return Err(Failure::Usage(
                "invalid tags: write each tag as KEY=VALUE, and use each key once".to_owned(),
            ));
        }
        client.set_tags(&self.name, tags.clone()).await?;
        Ok(screen.show(
            &json!({ "name": self.name, "tags": tags }),
            format!("set the tags of {}", self.name),
        )?)
    }
}
