//! Compares what the program does with what `tests/golden/promises/` has promised.
//!
//! A line of such a file is `SUBJECT: FACT FACT ...`. The program may have more subjects, and more
//! facts about each. `JANGADA_BLESS=1` adds those to the file; nothing takes a promise out of it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

#[derive(Default)]
pub(crate) struct Facts(BTreeMap<String, BTreeSet<String>>);

impl Facts {
    pub(crate) fn add(&mut self, subject: &str, facts: impl IntoIterator<Item = String>) {
        self.0.entry(subject.to_owned()).or_default().extend(facts);
    }

    /// Keeps the subjects for which `is_kept` holds, and returns the others.
    pub(crate) fn split_off(&mut self, is_kept: impl Fn(&str) -> bool) -> Self {
        let (kept, others) = std::mem::take(&mut self.0).into_iter().partition(|it| is_kept(&it.0));
        self.0 = kept;
        Self(others)
    }

    /// The lines of the file that do not hold, each with the facts that were found instead.
    pub(crate) fn broken(&self, file: &str) -> Vec<String> {
        let promises = fs::read_to_string(golden("promises").join(file)).unwrap();
        let broken = promises.lines().filter_map(|line| {
            let (subject, facts) = line.split_once(':').unwrap();
            let found = self.0.get(subject);
            let holds = |found: &BTreeSet<_>| facts.split_whitespace().all(|it| found.contains(it));
            (!found.is_some_and(holds)).then(|| format!("promised `{line}`, found {found:?}"))
        });
        broken.collect()
    }

    /// Fails unless every line of the file holds.
    pub(crate) fn assert_kept(&self, file: &str) {
        let broken = self.broken(file);
        assert!(broken.is_empty(), "{file}:\n{}", broken.join("\n"));
        if std::env::var_os("JANGADA_BLESS").is_some() {
            let line = |(subject, facts): (&String, &BTreeSet<String>)| {
                facts.iter().fold(format!("{subject}:"), |line, fact| line + " " + fact) + "\n"
            };
            fs::write(golden("promises").join(file), self.0.iter().map(line).collect::<String>())
                .unwrap();
        }
    }
}

/// A path below `tests/golden`.
pub(crate) fn golden(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(path)
}
