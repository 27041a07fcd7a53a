//! Runs a command as in a terminal of its own.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use super::process::{send_signal, until};

/// A command that keeps running, with everything that it prints in a file.
pub(crate) struct Terminal {
    pub(crate) process: Child,
    screen: PathBuf,
}

impl Terminal {
    pub(crate) fn open(mut command: Command, folder: &Path) -> Self {
        let (file, screen) = tempfile::NamedTempFile::new_in(folder).unwrap().keep().unwrap();
        let error = File::try_clone(&file).unwrap();
        Self { process: command.stdout(file).stderr(error).spawn().unwrap(), screen }
    }

    pub(crate) fn text(&self) -> String {
        fs::read_to_string(&self.screen).unwrap_or_default()
    }

    /// Waits until it has printed this, and returns all that it has.
    pub(crate) fn wait_for(&self, part: &str) -> String {
        until(part, || Some(self.text()).filter(|text| text.contains(part)))
    }

    pub(crate) fn exit_code(&mut self) -> Option<i32> {
        until("it ends", || self.process.try_wait().unwrap()).code()
    }

    pub(crate) fn end(&mut self, signal: &str) -> Option<i32> {
        send_signal(self.process.id(), signal);
        self.exit_code()
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let _ = self.process.kill().and_then(|()| self.process.wait());
        if std::thread::panicking() {
            println!("a terminal shows:\n{}", self.text());
        }
    }
}
