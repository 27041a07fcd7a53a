//! Which program has last served from a data directory: `applied/program-1.json`.

use std::any::type_name;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::sync::LazyLock;

use jangada_machine::{AnyMachine, Shapes, check_version};
use serde::{Deserialize, Serialize};

/// The name has the number of the format.
const FILE: &str = "program-1.json";

/// What a directory says of the program that was proven in it last.
#[derive(PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct Program {
    /// Tells its executable and its machine from all others, if it could be read.
    pub(super) fingerprint: Option<String>,
    /// The fingerprint of the program before it.
    pub(super) predecessor: Option<String>,
    pub(super) types: Types,
}

/// The types that a cluster's data has.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct Types {
    /// The version in force, for which the state has its shape.
    pub(super) in_force: u32,
    /// The version of the program whose shapes these are. Until a raise, a newer program keeps those of
    /// the earlier one, to which the cluster may go back.
    pub(super) version: u32,
    pub(super) shapes: Shapes,
}

impl Program {
    /// Returns `None` if the folder names no program.
    pub(super) fn read(folder: &Path) -> Result<Option<Self>, String> {
        let path = folder.join(FILE);
        let read = fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
        match read {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            read => read.map(Some).map_err(|error| {
                format!(
                    "cannot read {}: {error}. If it is damaged, remove it: the node then learns the types \
                     of its data from the others",
                    path.display()
                )
            }),
        }
    }

    pub(super) fn write(&self, folder: &Path) -> io::Result<()> {
        let new = folder.join("program.new");
        let mut file = File::create(&new)?;
        file.write_all(&serde_json::to_vec(self)?)?;
        file.sync_all()?;
        fs::rename(new, folder.join(FILE))?;
        File::open(folder)?.sync_all()
    }
}

/// Returns the fingerprint of this program.
pub(super) fn fingerprint<M>() -> Option<String> {
    static EXECUTABLE: LazyLock<Option<blake3::Hash>> = LazyLock::new(|| {
        // The link leads to the running file even if an upgrade has replaced it.
        let file = File::open("/proc/self/exe").or_else(|_| File::open(std::env::current_exe()?));
        Some(blake3::Hasher::new().update_reader(file.ok()?).ok()?.finalize())
    });
    Some(blake3::keyed_hash((*EXECUTABLE)?.as_bytes(), type_name::<M>().as_bytes()).to_string())
}

impl Types {
    pub(super) fn of<M: AnyMachine>(in_force: u32) -> Self {
        Self { in_force, version: M::VERSION, shapes: Shapes::of::<M>(in_force) }
    }

    /// Whether they are those of the version in force, and this program has a later one.
    pub(super) fn are_earlier<M: AnyMachine>(&self, in_force: u32) -> bool {
        self.version == in_force && self.version < M::VERSION
    }

    /// Checks that `M` reads what was written with these types. `source` says where that is.
    pub(super) fn check<M: AnyMachine>(&self, source: &str) -> Result<(), String> {
        check_version::<M>(self.in_force)?;
        Shapes::of::<M>(self.in_force).check_reads(&self.shapes).map_err(|difference| {
            format!("this program would misread the data of `{}` {source}: {difference}", M::NAME)
        })
    }
}
