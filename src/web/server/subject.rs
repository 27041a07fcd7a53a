//! What the page shows, and the engine for it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use jangada_client::Options;
use jangada_lab::confinement;
use jangada_script::Scenario;

use crate::cluster::ClusterEngine;
use crate::protocol::{Engine, Limits};
use crate::recording::{Incident, RecordingEngine};
use crate::sandbox::{Given, SandboxEngine};

/// What a [`Server`](super::Server) shows: by default, a new sandbox.
#[derive(Clone, Default)]
pub struct Subject(Option<Kind>);

#[derive(Clone)]
enum Kind {
    Scenario(Given),
    Cluster(Options),
    Recordings(Arc<Incident>),
}

impl Subject {
    /// A sandbox that begins with this scenario. The files that it names are read now, and no other
    /// file ever is.
    ///
    /// # Errors
    /// What is wrong with the scenario.
    pub fn scenario(path: &Path) -> Result<Self, String> {
        let path = &jangada_text::expand_home(path);
        let shown = jangada_text::name(path);
        let text = jangada_text::read(path, Limits::DEFAULT.script_bytes as u64);
        let text = text.map_err(|error| format!("{shown}: {error}"))?;
        let scenario = Scenario::parse(text.as_bytes());
        let scenario = scenario.map_err(|error| error.report(&shown).trim_end().to_owned())?;
        let files = confinement::files_of(&scenario, path.parent().unwrap_or(Path::new("")))?;
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        Ok(Self(Some(Kind::Scenario(Given { name, text, files }))))
    }

    /// A cluster of processes. The page only looks at it.
    ///
    /// # Errors
    /// Why none of the servers answers.
    pub fn cluster(options: Options) -> Result<Self, String> {
        ClusterEngine::new(options.clone()).check()?;
        Ok(Self(Some(Kind::Cluster(options))))
    }

    /// The black boxes in these data directories.
    ///
    /// # Errors
    /// Why they cannot be replayed.
    pub fn recordings(folders: &[PathBuf]) -> Result<Self, String> {
        Ok(Self(Some(Kind::Recordings(Arc::new(Incident::open(folders)?)))))
    }

    /// Creates an engine for the thread that calls this.
    pub(super) fn engine(self) -> Box<dyn Engine> {
        match self.0 {
            None => Box::new(SandboxEngine::new(None, Limits::DEFAULT)),
            Some(Kind::Scenario(given)) => {
                Box::new(SandboxEngine::new(Some(given), Limits::DEFAULT))
            }
            Some(Kind::Cluster(options)) => Box::new(ClusterEngine::new(options)),
            Some(Kind::Recordings(incident)) => Box::new(RecordingEngine::new(incident)),
        }
    }
}
