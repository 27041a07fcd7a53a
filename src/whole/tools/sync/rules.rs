//! The simulation's model of what docs/client.md promises about one run of `sync`, in either
//! direction: which changes the run may make, which it must have made if it succeeds, and when it
//! may report a conflict.
//!
//! Other clients change the store meanwhile, and a sync is not atomic. So each path is checked
//! separately, and any state that the source or the destination had during the run may explain its
//! result.
//!
//! A `Tree` is the content of one side at one moment, and an `Item` is a file, folder or link in
//! it. The *versions* of a path are its items in all trees of one side. If `job.down` is set, the
//! source is the store and the destination is the local directory; otherwise it is the reverse.
//!
//! The path of a folder ends in `/`. In the store, a folder is an item only if it has a *marker*: a
//! file with that path as its name, which is normally empty. A *lock* is a file too, and `sync`
//! neither copies nor changes it.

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

/// Excludes the simulation's longest file name, which is 204 folders deep. An upload would store a
/// marker file for each of those folders, and the markers would crowd out all other files.
const DEEP_FOLDERS: Exclusion = ("long/", |path| format!("/{path}").contains("/long/"));

/// A command line of `sync`.
pub(super) struct Command {
    pub(super) job: Synchronization,
    /// The `--exclude` patterns of `job`, each with the model's own matcher.
    exclusions: Vec<Exclusion>,
}

/// A command that has run, with all states that its two sides had meanwhile.
pub(super) struct Rules {
    pub(super) command: Rc<Command>,
    /// The states of the source, oldest first.
    pub(super) sources: Vec<Tree>,
    /// The states of the destination, oldest first.
    pub(super) dests: Vec<Tree>,
}

impl Command {
    /// Draws a direction and flags for syncing the local directory `dir` with the folder `prefix`.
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
        for (flag, is_set) in flags {
            if is_set {
                write!(f, " --{flag}")?;
            }
        }
        if let Some(limit) = job.max_delete {
            write!(f, " --max-delete {limit}")?;
        }
        self.exclusions.iter().try_for_each(|(pattern, _)| write!(f, " --exclude '{pattern}'"))
    }
}

impl Rules {
    /// Returns whether the run may change `path` in the destination from `before` to `after`.
    /// `None` means that the path does not exist.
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
            // An existing local directory may always change, because its modification time follows
            // its contents. A new one may be created if the source has that folder or anything in
            // it.
            return before.is_some() || self.source_has_folder(path);
        }

        // Any other new or changed item must be a copy of some version that the source had.
        versions(&self.sources, path).flatten().any(|source| {
            // If `sync` takes the contents for equal, it may update only the attributes.
            let keeps_content = before.is_some_and(|before| {
                before.content == after.content && command.takes_for_equal(source, before)
            });
            // A file that already equals the source must not be copied again. The exception is
            // `--checksum`, which always copies a file whose hash the store does not know.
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

        // If the destination is the store, other clients may have changed a file again after it was
        // synced, so all states count. For the local directory, only the final state counts.
        let first_dest = if command.job.down { self.dests.len() - 1 } else { 0 };
        let dests = &self.dests[first_dest..];

        let paths = items(&self.sources).chain(items(dests)).map(|(path, _)| path);
        paths.filter(|path| !command.excludes(path)).find(|path| !self.is_finished(path, dests))
    }

    /// Returns whether `path` counts as synced. Either side may have changed during the run, so all
    /// pairs of a version in the source and a version in `dests` are tried. It is enough if one
    /// pair leaves `sync` nothing to do.
    fn is_finished(&self, path: &str, dests: &[Tree]) -> bool {
        let command = &self.command;
        let needs_nothing = |source: Option<&Item>, dest: Option<&Item>| match (source, dest) {
            (Some(source), _) if !self.copies(source) => true,
            // `sync` never overwrites a lock.
            (Some(source), Some(dest)) => {
                dest.is_lock
                    || (dest.has_attributes_of(source) && command.takes_for_equal(source, dest))
            }
            // The destination may lack an item only if a lock had its name. The lock `a` also keeps
            // the folder `a/` from being copied.
            (Some(_), None) => {
                versions(dests, path.trim_end_matches('/')).flatten().any(|item| item.is_lock)
            }
            // An item that the source lacks may stay, unless `--delete` has to remove it.
            (None, Some(_)) => !command.job.delete || self.is_spared_by_delete(path),
            (None, None) => true,
        };
        versions(&self.sources, path)
            .any(|source| versions(dests, path).any(|dest| needs_nothing(source, dest)))
    }

    /// Returns whether `path` cannot be copied even without concurrent changes. That is so if
    /// either side has one of these obstacles at the path or at one of its ancestors:
    ///
    /// - an item that `sync` skips,
    /// - a folder marker that has content (only at the path itself),
    /// - a link with an invalid target, or
    /// - a file or link that has the name of a folder, such as the file `a` beside `a/b`.
    pub(super) fn is_blocked(&self, path: &str) -> bool {
        let all_items = || items(&self.sources).chain(items(&self.dests));
        let is_also_folder =
            |file| all_items().any(|(other, _)| other != file && is_within(other, file));

        // Here the path counts as one of its own ancestors.
        let mut ancestors = all_items().filter(|(ancestor, _)| is_within(path, ancestor));
        ancestors.any(|(ancestor, item)| match item.kind {
            _ if self.command.skips(item) => true,
            Kind::Folder => ancestor == path && !item.content.is_empty(),
            // The content of a link is its target, which must have 1 to 4095 bytes.
            Kind::Link if !(1..4096).contains(&item.content.len()) => true,
            Kind::File | Kind::Link => is_also_folder(ancestor),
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

    /// Returns whether the command copies this item of the source, as opposed to ignoring it.
    fn copies(&self, source: &Item) -> bool {
        let is_ignored_folder = self.command.job.files_only && source.kind == Kind::Folder;
        !self.command.skips(source) && !is_ignored_folder
    }

    /// Returns whether `path` is a folder, and the source has ever had it or anything in it.
    fn source_has_folder(&self, path: &str) -> bool {
        is_folder(path) && items(&self.sources).any(|(other, _)| other.starts_with(path))
    }

    /// Returns whether `--delete` must keep a path that only the destination has. That is so if:
    ///
    /// - the path is a folder in which the source has files,
    /// - the path is or contains something excluded or skipped, or
    /// - the source has a skipped item at the path or at an ancestor.
    fn is_spared_by_delete(&self, path: &str) -> bool {
        let command = &self.command;
        let mut inside = items(&self.dests).filter(|(other, _)| is_within(other, path));
        self.source_has_folder(path)
            || inside.any(|(other, item)| command.excludes(other) || command.skips(item))
            || items(&self.sources)
                .any(|(other, item)| is_within(path, other) && command.skips(item))
    }
}

/// Returns the item at `path` in each of the trees, or `None` where a tree lacks it.
fn versions<'a>(trees: &'a [Tree], path: &'a str) -> impl Iterator<Item = Option<&'a Item>> {
    trees.iter().map(move |tree| tree.get(path))
}

/// Returns all items of all trees, with their paths.
fn items(trees: &[Tree]) -> impl Iterator<Item = (&str, &Item)> {
    trees.iter().flatten().map(|(path, item)| (path.as_str(), item))
}
