//! [`Table`] is a `DiskMachine` whose replies say nothing, and that can fail in each of its methods.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

use super::*;

/// With these rows, `migrate` refuses, `migrate` returns an error, and `export` does.
pub(super) const UNMIGRATABLE: u64 = 1001;
pub(super) const FATAL_TO_MIGRATE: u64 = 1002;
pub(super) const UNEXPORTABLE: u64 = 1003;
/// All rows from this one on count as equal.
pub(super) const IMMATERIAL: u64 = 1 << 62;

/// A list of numbers, in the file `rows`. Each `FEE` is another binary with another rule.
pub(super) struct Table<const FEE: u64, const VERSION: u32 = 1> {
    directory: PathBuf,
    rows: Vec<u64>,
    committed: (Vec<u64>, Option<Vec<u8>>),
}

pub(super) type Tables<const FEE: u64, const VERSION: u32 = 1> = OnDisk<Table<FEE, VERSION>>;

#[derive(Serialize, Deserialize)]
pub(super) enum Edit {
    Add(u64),
    /// Adds another number on each node.
    AddNoise,
    /// Adds 1 on this node, and 0 on the others.
    AddNoiseOn(u64),
    AddIndex,
    Clear,
    Fail,
    /// Blocks until [`UNBLOCKED`] is set.
    Block,
}

pub(super) static UNBLOCKED: OnceLock<()> = OnceLock::new();
/// A query of this row blocks until [`READABLE`] is set.
pub(super) const SLOW_TO_READ: u64 = 60_606;
pub(super) static READABLE: OnceLock<()> = OnceLock::new();

impl<const FEE: u64, const V: u32> Table<FEE, V> {
    /// Fails if the node's data directory has a file with this name.
    fn check_disk(&self, name: &str) -> DiskResult {
        if self.directory.ancestors().any(|it| it.join(name).exists()) {
            Err("I/O error".into())
        } else {
            Ok(())
        }
    }
}

impl<const FEE: u64, const V: u32> DiskMachine for Table<FEE, V> {
    const NAME: &str = "table";
    const VERSION: u32 = V;
    type Command = Edit;
    type Reply = ();
    type Query = ();
    type Answer = Vec<u64>;
    type Record = u64;

    fn open(directory: &Path) -> DiskResult<Self> {
        let saved = fs::read(directory.join("rows")).ok().map(|it| serde_json::from_slice(&it));
        let committed: (Vec<_>, _) = saved.transpose()?.unwrap_or_default();
        Ok(Self { directory: directory.to_owned(), rows: committed.0.clone(), committed })
    }

    fn apply_with(&mut self, edit: Edit, context: &mut Context<OnDisk<Self>>) -> DiskResult {
        static NOISE: AtomicU64 = AtomicU64::new(1 << 32);
        self.check_disk("fail-apply")?;
        match edit {
            Edit::Add(number) => self.rows.push(number - FEE),
            Edit::AddNoise => self.rows.push(NOISE.fetch_add(1, SeqCst)),
            Edit::AddNoiseOn(id) => {
                self.rows.push(self.directory.ends_with(format!("{id}/machine/state")).into());
            }
            Edit::AddIndex => self.rows.push(context.index()),
            Edit::Clear => self.rows.clear(),
            Edit::Block => _ = UNBLOCKED.wait(),
            Edit::Fail => return Err("no such column".into()),
        }
        Ok(())
    }

    fn migrate(&mut self, context: &mut Context<OnDisk<Self>>) -> DiskResult {
        match self.rows.last() {
            Some(&UNMIGRATABLE) => context.refuse_migration("a row is too large"),
            Some(&FATAL_TO_MIGRATE) => return Err("UNIQUE constraint failed".into()),
            _ => self.rows.push(context.index()),
        }
        Ok(())
    }

    fn query(&self, (): ()) -> DiskResult<Vec<u64>> {
        if self.rows.contains(&SLOW_TO_READ) {
            READABLE.wait();
        }
        Ok(self.rows.clone())
    }

    fn commit(&mut self, checkpoint: &[u8]) -> DiskResult {
        self.check_disk("fail-commit")?;
        self.committed = (self.rows.clone(), Some(checkpoint.to_vec()));
        Ok(fs::write(self.directory.join("rows"), serde_json::to_vec(&self.committed)?)?)
    }

    fn checkpoint(&self) -> DiskResult<Option<Vec<u8>>> {
        Ok(self.committed.1.clone())
    }

    fn export(&self) -> DiskResult<impl Iterator<Item = DiskResult<u64>> + 'static> {
        self.check_disk("fail-export")?;
        let rows = self.committed.0.clone().into_iter();
        Ok(rows.map(|row| if row == UNEXPORTABLE { Err("invalid UTF-8".into()) } else { Ok(row) }))
    }

    fn import(&mut self, row: u64) -> DiskResult {
        self.check_disk("fail-import")?;
        self.rows.push(row);
        Ok(())
    }

    fn normalize(row: u64) -> u64 {
        row.min(IMMATERIAL)
    }
}

/// Starts the only node of a cluster.
pub(super) fn sole<M: AnyMachine>(site: &Site) -> Node<M> {
    site.alone().start_blocking().unwrap()
}

/// Returns why the only node of a cluster does not start, or stops soon after.
pub(super) fn refusal<M: AnyMachine>(site: &Site) -> String {
    let started = site.alone::<M>().start_blocking();
    started.map_or_else(|error| error.to_string(), |node| upgrades::failure(&node))
}

/// Checks that a node accepts a command, and that it had these rows before.
#[track_caller]
pub(super) fn assert_serves<const FEE: u64, const V: u32>(
    node: &Node<Tables<FEE, V>>,
    rows: &[u64],
) {
    let client = upgrades::patient(node);
    client.propose(Edit::Add(FEE)).unwrap();
    assert_eq!(client.query(()).unwrap(), [rows, &[0]].concat());
}

/// Returns a cluster of one node, which has these rows and was stopped.
pub(super) fn site_with(rows: &[u64]) -> Site {
    let site = Site::new();
    let node = sole::<Tables<0>>(&site);
    for row in rows {
        upgrades::patient(&node).propose(Edit::Add(*row)).unwrap();
    }
    node.stop_blocking().unwrap();
    site
}
