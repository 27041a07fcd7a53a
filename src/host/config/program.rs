//! A program that starts a node sets values by name, in place of flags and environment variables.
//! This module merges those values with a configuration file and the defaults.

use std::collections::BTreeMap;
use std::path::Path;

use uuid::{Builder, Uuid};

use super::ConfigError;
use super::file::hint;
use super::keys::KEYS;
use super::layers::Layers;

/// The origin that is shown for a value that the program has set.
const PROGRAM: &str = "set by the program";

impl Layers {
    /// Merges the values that a program has `given` by name, a configuration file, and the
    /// defaults, in that order of precedence.
    ///
    /// # Errors
    /// If the file cannot be read, or a name is unknown.
    pub fn of_program(
        given: &BTreeMap<String, String>,
        file: Option<&Path>,
    ) -> Result<Self, ConfigError> {
        let mut flags = BTreeMap::new();
        for (name, value) in given {
            let key = KEYS.iter().find(|key| key.name == name.replace('_', "-"));
            let unknown = || ConfigError(format!("unknown setting `{name}`{}", hint(name)));
            flags.insert(key.ok_or_else(unknown)?.name, value.clone());
        }

        // Merge the values as if they were flags, and then correct the origin that is shown for
        // them.
        let mut layers = Self::new(&flags, |_| None, file)?;
        for (name, value) in flags {
            layers.0.insert(name, (value, PROGRAM.to_owned()));
        }
        Ok(layers)
    }

    /// Returns the value of a setting, which may be its default.
    pub fn effective(&self, name: &str) -> Option<&str> {
        let (value, _) = self.0.get(name)?;
        Some(value)
    }

    /// Returns the value of a setting, unless it comes from the default.
    pub fn given(&self, name: &str) -> Option<&str> {
        let (value, origin) = self.0.get(name)?;
        (origin != "default").then_some(value)
    }

    /// Replaces the default of a setting.
    pub fn set_default(&mut self, name: &'static str, value: &str) {
        if self.given(name).is_none() {
            self.0.insert(name, (value.to_owned(), "default".to_owned()));
        }
    }
}

/// Parses a cluster's uuid, or derives one from a name. The same name always gives the same uuid.
///
/// # Errors
/// If the text is empty, or looks like a mistyped uuid.
pub fn cluster_uuid(text: &str) -> Result<Uuid, String> {
    let name = jangada_text::trim(text);
    if let Ok(uuid) = name.parse() {
        return Ok(uuid);
    }

    // Do not take a mistyped uuid for a name, because it would silently identify another cluster. A
    // uuid has 36 characters in five groups, of which the first has 8 characters.
    let looks_like_uuid =
        name.len() > 30 && name.split('-').count() == 5 && name.find('-') == Some(8);
    if name.is_empty() || looks_like_uuid {
        let example = "176832c1-8c8f-4703-a65b-f2e73aea0b4e";
        return Err(format!("expected a name, such as `my-bank`, or a uuid, such as {example}"));
    }

    // The uuid is made from the first 16 bytes of the name's hash.
    let hash = blake3::derive_key("jangada: the uuid of a cluster", name.as_bytes());
    Ok(Builder::from_custom_bytes(std::array::from_fn(|index| hash[index])).into_uuid())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// It is in data directories and certificates.
    #[test]
    fn a_name_keeps_its_uuid() {
        let uuid = cluster_uuid("my-bank").unwrap().to_string();
        assert_eq!(uuid, "271bdb16-8927-8e7c-ab24-9bc60131530f");
        assert_eq!(cluster_uuid(&uuid), cluster_uuid(" my-bank\n"));
        assert!(cluster_uuid(&uuid[..35]).is_err() && cluster_uuid(" ").is_err());
    }
}
