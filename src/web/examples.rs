//! The scenarios of `examples/`, and the files that they load.

use std::collections::BTreeMap;
use std::path::PathBuf;

use bytes::Bytes;

use crate::protocol::Example;

const FILES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/examples.rs"));

fn scenarios() -> impl Iterator<Item = (&'static str, &'static str)> {
    FILES.iter().filter_map(|(file, text)| Some((file.strip_suffix(".jangada")?, *text)))
}

/// Lists them, each with its first comment line.
pub(crate) fn list() -> Vec<Example> {
    let title = |text: &'static str| text.lines().next()?.strip_prefix('#').map(str::trim);
    scenarios().map(|(name, text)| Example { name, title: title(text).unwrap_or(name) }).collect()
}

pub(crate) fn named(name: &str) -> Result<&'static str, String> {
    let found = scenarios().find(|(known, _)| *known == name);
    found.map(|(_, text)| text).ok_or_else(|| format!("there is no example `{name}`"))
}

/// Returns all that a run on the page can read.
pub(crate) fn files() -> BTreeMap<PathBuf, Bytes> {
    FILES.iter().map(|(name, text)| (name.into(), Bytes::from_static(text.as_bytes()))).collect()
}
