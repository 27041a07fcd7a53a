//! With the setting `portable`, the paths in a configuration file are relative to that file. Its
//! directory then works wherever it is copied to.

use std::path::{Path, PathBuf, absolute};

use jangada_text::{boolean, expand_home, name, resolve};

use super::file::is_stream;
use super::keys::KEYS;
use super::layers::Layers;
use super::peers::server_id;
use crate::environment::Environment;

impl Layers {
    /// If `portable` is on, makes the paths from the configuration `file` absolute, and gives
    /// `data` its default. `state_directories` is systemd's `STATE_DIRECTORY`: the directories that
    /// the server may write to, separated by colons.
    pub(crate) fn resolve_beside(&mut self, file: &Path, state_directories: Option<&str>) {
        // A configuration that comes from a pipe or a device has no directory to resolve against.
        if !self.required("portable", boolean).unwrap_or(false) || is_stream(file) {
            return;
        }
        let Ok(mut folder) = absolute(expand_home(file)) else { return };
        folder.pop();

        // Resolve the paths that come from the file. `s3-cert = off` is a keyword, not a path.
        let to_text = |path: &Path| path.components().collect::<PathBuf>().display().to_string();
        let is_s3_cert_off = self.is_off("s3-cert") && !self.0.contains_key("s3-key");
        for key in KEYS.iter().filter(|key| matches!(key.value, Some("FILE" | "DIR"))) {
            let is_keyword = is_s3_cert_off && key.name == "s3-cert";
            if is_keyword {
                continue;
            }
            let Some((value, origin)) = self.0.get_mut(key.name) else { continue };
            let is_from_file = *origin == name(file);
            if is_from_file && !value.is_empty() {
                *value = to_text(&resolve(&folder, Path::new(value)));
            }
        }

        // Under systemd, `data` defaults to a state directory. But if `data` already exists next to
        // the file, the server was first run by hand, and must not get a second data directory.
        let next_to_file = folder.join("data");
        let first_state_directory = state_directories
            .and_then(|all| all.split(':').next())
            .filter(|first| !first.is_empty());
        let (data, origin) = match (first_state_directory, self.required("id", server_id)) {
            (Some(directory), Ok(id))
                if Environment::system().files.status(&next_to_file).is_none() =>
            {
                (Path::new(directory).join(id.0.to_string()), "STATE_DIRECTORY")
            }
            _ => (next_to_file, "from `portable`"),
        };
        self.0.entry("data").or_insert_with(|| (to_text(&data), origin.to_owned()));
    }
}
