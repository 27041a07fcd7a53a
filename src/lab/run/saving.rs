//! Implements `save`, which writes the session as a scenario, and `history`, which writes the
//! clients' calls and responses. Both create a new file on the host.

use std::path::{Path, PathBuf};

use easy_ext::ext;
use jangada_invariants::internal::prelude::*;
use jangada_script::Snapshots;
use jangada_script::internal::{Setting, Statement, pluralize};
use jangada_storage::DiskKind;

use super::host::{AtomicFile, HostError};
use super::{Cluster, Failure, Runner};

impl<C: Cluster> Runner<C> {
    pub(super) fn write_history(&self, path: &str) -> Result<(), Failure> {
        let path = self.new_file(path)?;
        let (history, gaps) = self.history();
        let mut output = AtomicFile::create(&path, self.scenario_dir())?;
        let written = output.write_with(|out| history.write_lines(out));
        written.map_err(|error| HostError::io("write", &path, &error))?;
        output.persist()?;
        let calls = pluralize(history.count(), "call");
        let path = path.display();
        self.screen
            .info(&format!("{calls} written to {path}: `jangada check-history` checks them"));
        if let Some(gaps) = gaps {
            self.screen.print(&gaps);
        }
        Ok(())
    }

    /// Returns the path of a new file on the host. Fails if it exists.
    fn new_file(&self, path: &str) -> Result<PathBuf, Failure> {
        let path = self.host_path(path);
        super::confinement::check_write(&path).map_err(Failure::Host)?;
        if path.exists() {
            let message = format!("{} exists; choose another name, or remove it", path.display());
            return Err(Failure::Other(message));
        }
        Ok(path)
    }
}

/// The methods of [`Runner`] that are for the other crates, and not for programs.
#[ext(RunnerSavingExt)]
pub impl<C: Cluster> Runner<C> {
    /// Returns the statements so far as a scenario for this folder.
    fn recorded_scenario(&self, folder: &Path) -> Result<String, Failure> {
        let defaults =
            [Setting::Disks(DiskKind::default()), Setting::Snapshots(Snapshots::default())];
        let mut settings = self.settings();
        settings.retain(|setting| !defaults.contains(setting));
        let machine = self.blueprint().map(|it| Statement::Machine(it.name().to_owned()));
        let settings: Vec<_> =
            settings.into_iter().map(Statement::Setting).chain(machine).collect();
        let now = self.cluster.clock().now();
        let running = self.jobs.running() > 0;
        self.recording.borrow().scenario(&settings, folder, now, running)
    }

    /// Writes a new scenario file. `text` is called with its folder.
    fn save_with(
        &self,
        path: &str,
        text: impl FnOnce(&Path) -> Result<String, Failure>,
    ) -> Result<(), Failure> {
        let path = self.new_file(path)?;
        let text = text(path.parent().unwrap_or(Path::new("")))?;
        let mut output = AtomicFile::create(&path, self.scenario_dir())?;
        output.write(text.as_bytes()).map_err(|error| HostError::io("write", &path, &error))?;
        output.persist()?;
        self.screen.info(&format!("saved as {}: `jangada run` runs it", path.display()));
        Ok(())
    }
}
