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
    /// Executes `history`: writes the clients' calls and responses to a new file on the host.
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

    /// Resolves the path of a file that is to be created on the host. Fails if the file exists, or
    /// if this run may not write files, as in the browser laboratory.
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

/// The methods of [`Runner`] that only jangada's own crates use. They are not public API.
#[ext(RunnerSavingExt)]
pub impl<C: Cluster> Runner<C> {
    /// Returns the statements so far as the text of a scenario that will be saved in `folder`.
    fn recorded_scenario(&self, folder: &Path) -> Result<String, Failure> {
        // Begin with the cluster's settings, except for default disks and snapshots, and with the
        // name of any custom state machine.
        let defaults =
            [Setting::Disks(DiskKind::default()), Setting::Snapshots(Snapshots::default())];
        let mut settings = self.settings();
        settings.retain(|setting| !defaults.contains(setting));
        let machine = self.blueprint().map(|it| Statement::Machine(it.name().to_owned()));
        let settings: Vec<_> =
            settings.into_iter().map(Statement::Setting).chain(machine).collect();

        let now = self.cluster.clock().now();
        let has_running_jobs = self.jobs.running() > 0;
        self.recording.borrow().scenario(&settings, folder, now, has_running_jobs)
    }

    /// Writes a new scenario file at `path`. `make_text` receives the file's directory, and returns
    /// the content.
    fn save_with(
        &self,
        path: &str,
        make_text: impl FnOnce(&Path) -> Result<String, Failure>,
    ) -> Result<(), Failure> {
        let path = self.new_file(path)?;
        let text = make_text(path.parent().unwrap_or(Path::new("")))?;
        let mut output = AtomicFile::create(&path, self.scenario_dir())?;
        output.write(text.as_bytes()).map_err(|error| HostError::io("write", &path, &error))?;
        output.persist()?;
        self.screen.info(&format!("saved as {}: `jangada run` runs it", path.display()));
        Ok(())
    }
}
