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
    /// With `portable`, makes the paths that come from this file absolute, and gives `data` its
    /// default. `state` has the directories that systemd lets the server write to.
    pub(crate) fn resolve_beside(&mut self, file: &Path, state: Option<&str>) {
        if !self.required("portable", boolean).unwrap_or(false) || is_stream(file) {
            return;
        }
        let Ok(mut folder) = absolute(expand_home(file)) else { return };
        folder.pop();
        let text = |path: &Path| path.components().collect::<PathBuf>().display().to_string();
        let is_plain = self.is_off("s3-cert") && !self.0.contains_key("s3-key");
        for key in KEYS.iter().filter(|key| matches!(key.value, Some("FILE" | "DIR"))) {
            if !(is_plain && key.name == "s3-cert")
                && let Some((value, origin)) = self.0.get_mut(key.name)
                && *origin == name(file)
                && !value.is_empty()
            {
                *value = text(&resolve(&folder, Path::new(value)));
            }
        }
        let beside = folder.join("data");
        let state = state.and_then(|all| all.split(':').next()).filter(|it| !it.is_empty());
        // A server that was run by hand first must not get a second disk.
        let (data, origin) = match (state, self.required("id", server_id)) {
            (Some(state), Ok(id)) if Environment::system().files.status(&beside).is_none() => {
                (Path::new(state).join(id.0.to_string()), "STATE_DIRECTORY")
            }
            _ => (beside, "from `portable`"),
        };
        self.0.entry("data").or_insert_with(|| (text(&data), origin.to_owned()));
    }
}
