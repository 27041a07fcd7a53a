//! The simulation's model of what docs/client.md promises about one run of `sync`, in either
//! direction: which changes the run may make, which it must have made if it succeeds, and when it
//! may report a conflict.
//!
//! Other clients change the store meanwhile, and a sync is not atomic. So each path is checked
//! separately, and any state that the source or the destination had during the run may explain its
//! result.

use std::fmt;
use std::rc::Rc;

use jangada_sync::internal::{Kind, Synchronization};

use super::tree::{Item, Tree, is_folder, is_within};
use crate::random::Rng;

/// A pattern of `--exclude`, and a function that returns whether the pattern excludes a path.
type Exclusion = (&'static str, fn(&str) -> bool);

const EXCLUSIONS: [Exclusion; 4] = [
    ("*.txt", |path| path.split('/').any(|name| name.ends_with(".txt"))),
    ("/a", |path| is_within(path, "a")),
    ("dir/", |path| format!("/{path}").contains("/dir/")),
    ("s[tu]*", |path| path.split('/').any(|name| name.starts_with("st") || name.starts_with("su"))),
];

/// Excludes the simulation's longest file name. That name is 204 folders deep, and the markers of
/// those folders would crowd out all other files.
const DEEP_FOLDERS: Exclusion = ("long/", |path| format!("/{path}").contains("/long/"));

/// A command line of `sync`.
pub(super) struct Command {
    pub(super) job: Synchronization,
    exclusions: Vec<Exclusion>,
}

/// A command that has run, with all states that its two sides had meanwhile.
pub(super) struct Rules {
    pub(super) command: Rc<Command>,
    pub(super) sources: Vec<Tree>,
    pub(super) dests: Vec<Tree>,
}

impl Command {
    pub(super) fn random(rng: &mut Rng, dir: &str, prefix: &str) -> Self {
        let delete = rng.chance(0.5);
        let mut job = Synchronization {
            dir: dir.into(),
            prefix: prefix.to_owned(),
            down: rng.chance(0.5),
            delete,
            max_delete: (delete && rng.chance(0.1)).then_some(1),
            links: rng.chance(0.6),
            dry_run: rng.chance(0.05),
            checksum: rng.chance(0.3),
            files_only: rng.chance(0.3),
            ..Synchronization::default()
        };
        let mut exclusions = Vec::from_iter(EXCLUSIONS.into_iter().filter(|_| rng.chance(0.12)));
        if !job.down || rng.chance(0.9) {
            exclusions.push(DEEP_FOLDERS);
        }
        for (pattern, _) in &exclusions {
            job.rules.add(pattern.as_bytes()).expect("invariant: the patterns are valid");
        }
        Self { job, exclusions }
    }

    fn excludes(&self, path: &str) -> bool {
        self.exclusions.iter().any(|(_, matches)| matches(path))
    }

    /// Returns whether `sync` ignores this item: a lock, or a link without `--links`.
    fn skips(&self, item: &Item) -> bool {
        item.is_lock || (item.kind == Kind::Link && !self.job.links)
    }

    /// Returns whether `sync` treats the two contents as equal. Without `--checksum`, the same size
    /// and modification time are enough.
    fn takes_for_equal(&self, source: &Item, dest: &Item) -> bool {
        let looks_equal =
            (source.content.len(), source.modified) == (dest.content.len(), dest.modified);
        source.kind == Kind::Folder
            || source.content == dest.content
            || (looks_equal && !self.job.checksum)
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let job = &self.job;
        let flags = [
            ("down", job.down),
            ("delete", job.delete),
            ("links", job.links),
            ("dry-run", job.dry_run),
            ("checksum", job.checksum),
            ("files-only", job.files_only),
        ];
        write!(f, "sync {}", job.prefix)?;
        flags.iter().filter(|it| it.1).try_for_each(|(flag, _)| write!(f, " --{flag}"))?;
        job.max_delete.iter().try_for_each(|most| write!(f, " --max-delete {most}"))?;
        self.exclusions.iter().try_for_each(|(pattern, _)| write!(f, " --exclude '{pattern}'"))
    }
}

impl Rules {
    /// Whether the run may make this change to a path of the destination.
    pub(super) fn allows(&self, path: &str, before: Option<&Item>, after: Option<&Item>) -> bool {
        let command = &self.command;
        let job = &self.command.job;
        if job.dry_run || command.excludes(path) || before.is_some_and(|it| command.skips(it)) {
            return false;
        }

        // A deletion needs `--delete`, and a moment at which the source lacked the path.
        let Some(after) = after else {
            return job.delete && versions(&self.sources, path).any(|source| source.is_none());
        };
        if job.down && is_folder(path) {
            // A local directory is created for its contents, and its time changes with them.
            return before.is_some() || self.source_has_folder(path);
        }

        // Anything else must be a copy of some version that the source had.
        versions(&self.sources, path).flatten().any(|source| {
            let keeps_content = before.is_some_and(|before| {
                before.content == after.content && command.takes_for_equal(source, before)
            });
            // With `--checksum`, a file whose hash the store does not know is always copied.
            let is_needed = before != Some(source) || job.checksum || is_folder(path);
            self.copies(source)
                && is_needed
                && after.has_attributes_of(source)
                && (after.content == source.content || keeps_content)
        })
    }

    /// Returns a path that a successful run should have synced, but has not. If no other client has
    /// changed anything, `None` means that both sides are equal.
    pub(super) fn unfinished_path(&self) -> Option<&str> {
        let command = &self.command;
        // Other clients may have changed a stored file again, so any state of the store counts. For
        // the local directory, only the final state counts.
        let first_dest = if command.job.down { self.dests.len() - 1 } else { 0 };
        let dests = &self.dests[first_dest..];
        let is_finished =
            |path: &str, source: Option<&Item>, dest: Option<&Item>| match (source, dest) {
                (Some(source), _) if !self.copies(source) => true,
                (Some(source), Some(dest)) => {
                    dest.is_lock
                        || (dest.has_attributes_of(source) && command.takes_for_equal(source, dest))
                }
                // A folder is skipped, too, if a lock has its name.
                (Some(_), None) => {
                    versions(dests, path.trim_end_matches('/')).flatten().any(|it| it.is_lock)
                }
                (None, Some(_)) => !command.job.delete || self.spares(path),
                (None, None) => true,
            };
        let paths = items(&self.sources).chain(items(dests)).map(|(path, _)| path);
        paths.filter(|path| !command.excludes(path)).find(|path| {
            !versions(&self.sources, path)
                .any(|source| versions(dests, path).any(|dest| is_finished(path, source, dest)))
        })
    }

    /// Returns whether `path` cannot be copied even without concurrent changes. The obstacle is at
    /// the path or at an ancestor, on either side: a skipped item, a folder marker with content, a
    /// link with an invalid target, or a file that has the name of a folder.
    pub(super) fn is_blocked(&self, path: &str) -> bool {
        let all = || items(&self.sources).chain(items(&self.dests));
        let is_also_folder = |file| all().any(|(other, _)| other != file && is_within(other, file));
        all().filter(|(step, _)| is_within(path, step)).any(|(step, item)| match item.kind {
            _ if self.command.skips(item) => true,
            Kind::Folder => step == path && !item.content.is_empty(),
            Kind::Link if !(1..4096).contains(&item.content.len()) => true,
            Kind::File | Kind::Link => is_also_folder(step),
        })
    }

    /// Describes all versions of a path, for a violation.
    pub(super) fn describe(&self, path: &str) -> String {
        let [sources, dests] = [&self.sources, &self.dests].map(|trees| {
            let mut versions = Vec::from_iter(versions(trees, path));
            versions.dedup();
            versions
        });
        format!(
            "during `{}`, `{path}` was {sources:?} in the source, and {dests:?} in the destination",
            self.command
        )
    }

    fn copies(&self, source: &Item) -> bool {
        !(self.command.skips(source)
            || (self.command.job.files_only && source.kind == Kind::Folder))
    }

    fn source_has_folder(&self, path: &str) -> bool {
        is_folder(path) && items(&self.sources).any(|(other, _)| other.starts_with(path))
    }

    /// Returns whether `--delete` must keep a path that only the destination has. It must if the
    /// source has files in that folder, if the path is or contains something excluded or skipped,
    /// or if the source has a skipped item at the path or at an ancestor.
    fn spares(&self, path: &str) -> bool {
        let command = &self.command;
        let mut inside = items(&self.dests).filter(|(other, _)| is_within(other, path));
        self.source_has_folder(path)
            || inside.any(|(other, item)| command.excludes(other) || command.skips(item))
            || items(&self.sources).any(|(step, item)| is_within(path, step) && command.skips(item))
    }
}

/// Returns the item at `path` in each of the trees, or `None` where a tree lacks it.
fn versions<'a>(trees: &'a [Tree], path: &'a str) -> impl Iterator<Item = Option<&'a Item>> {
    trees.iter().map(move |tree| tree.get(path))
}

fn items(trees: &[Tree]) -> impl Iterator<Item = (&str, &Item)> {
    trees.iter().flatten().map(|(path, item)| (path.as_str(), item))
}
