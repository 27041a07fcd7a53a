//! The scenarios and talks of `examples/` are embedded in the binary, with the files that they
//! load. This module lists them for the laboratory page, and finds them by name. A *talk* is a
//! scenario whose comments the page presents as slides.

use std::collections::BTreeMap;
use std::path::PathBuf;

use bytes::Bytes;

use crate::protocol::Example;

/// The path below `examples/` and the content of each embedded file. `build.rs` generates the list.
const FILES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/examples.rs"));

/// Returns the path, without its extension, and the text of each embedded scenario.
fn scenarios() -> impl Iterator<Item = (&'static str, &'static str)> {
    FILES.iter().filter_map(|(file, text)| Some((file.strip_suffix(".jangada")?, *text)))
}

/// Returns the name and the text of each talk, in order. The talk in `talks/01_NAME.jangada` is
/// named `NAME`.
fn scenarios_of_talks() -> impl Iterator<Item = (&'static str, &'static str)> {
    scenarios().filter_map(|(path, text)| {
        let (_number, name) = path.strip_prefix("talks/")?.split_once('_')?;
        Some((name, text))
    })
}

/// Returns the menu item for a scenario. Its title is the comment in the scenario's first line, or
/// else its name.
fn titled((name, text): (&'static str, &'static str)) -> Example {
    let comment = text.lines().next().and_then(|line| line.strip_prefix("# "));
    Example { name, title: comment.unwrap_or(name).trim_start_matches("title: ") }
}

/// Lists the talks for the page's menu.
pub(crate) fn talks() -> Vec<Example> {
    scenarios_of_talks().map(titled).collect()
}

/// Returns the name and the text of each scenario that lies directly in `examples/`. If a talk has
/// the same name, the scenario's name keeps its `.jangada`, so that the two can be told apart.
fn other_scenarios() -> impl Iterator<Item = (&'static str, &'static str)> {
    FILES.iter().filter(|(file, _)| !file.contains('/')).filter_map(|(file, text)| {
        let name = file.strip_suffix(".jangada")?;
        let is_taken = scenarios_of_talks().any(|(talk, _)| talk == name);
        Some((if is_taken { *file } else { name }, *text))
    })
}

/// Lists the scenarios other than talks for the page's menu.
pub(crate) fn list() -> Vec<Example> {
    other_scenarios().map(titled).collect()
}

/// Returns the text of the talk or the scenario with this name.
pub(crate) fn named(name: &str) -> Result<&'static str, String> {
    let found = scenarios_of_talks().chain(other_scenarios()).find(|(known, _)| *known == name);
    found.map(|(_, text)| text).ok_or_else(|| format!("there is no example `{name}`"))
}

/// Returns the embedded files, which a run on the page may read.
pub(crate) fn files() -> BTreeMap<PathBuf, Bytes> {
    FILES.iter().map(|(name, text)| (name.into(), Bytes::from_static(text.as_bytes()))).collect()
}
