//! A [`Subject`] is what `jangada web` was asked to show: a scenario, lessons, a cluster or
//! recordings. It is checked once at the start, and creates the engine (the page's back end) for
//! each browser tab.

use std::panic::RefUnwindSafe;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use jangada_client::Options;
use jangada_lab::internal::confinement;
use jangada_lab::internal::lesson::Lesson;
use jangada_script::Scenario;

use crate::cluster::ClusterEngine;
use crate::protocol::{Engine, LessonFile, Limits};
use crate::recording::{Incident, RecordingEngine};
use crate::sandbox::lessons::MAX_OWN;
use crate::sandbox::{Given, SandboxEngine};

/// What a [`Server`](super::Server) shows: by default, a new sandbox.
#[derive(Clone, Default)]
pub struct Subject(Option<Kind>);

#[derive(Clone)]
enum Kind {
    Scenario(Given),
    Cluster(Options),
    Recordings(Arc<Incident>),
    /// A student's exercise. The function makes the calling thread's sandboxes run the student's
    /// program, and returns the name and the text of the scenario to show.
    Exercise(Arc<dyn Fn() -> (String, String) + Send + Sync + RefUnwindSafe>),
}

impl Subject {
    /// Creates a subject that shows a sandbox, which begins with this scenario. The files that the
    /// scenario names are read now; the sandbox never reads any other file from disk.
    ///
    /// # Errors
    /// Returns a message if the scenario is invalid, or if it or its files cannot be read.
    pub fn scenario(path: &Path) -> Result<Self, String> {
        let path = &jangada_text::expand_home(path);
        let display_name = jangada_text::name(path);
        let text = jangada_text::read(path, Limits::DEFAULT.script_bytes as u64);
        let text = text.map_err(|error| format!("{display_name}: {error}"))?;
        let scenario = Scenario::parse(text.as_bytes());
        let scenario =
            scenario.map_err(|error| error.report(&display_name).trim_end().to_owned())?;
        let files = confinement::files_of(&scenario, path.parent().unwrap_or(Path::new("")))?;
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        Ok(Self(Some(Kind::Scenario(Given { name, text, files, lessons: Vec::new() }))))
    }

    /// Creates a subject that offers these lessons in addition to the built-in course, and begins
    /// with the first of them. If `exam` is set, the lessons' solutions, hints, morals and comments
    /// are not sent to the page.
    ///
    /// # Errors
    /// Returns a message if there are too many lessons, or if a lesson is unreadable, is invalid,
    /// or has the same name as another.
    pub fn lessons(paths: &[PathBuf], exam: bool) -> Result<Self, String> {
        let mut lessons: Vec<LessonFile> = Vec::new();
        if paths.len() > MAX_OWN {
            return Err(format!(
                "the page can load at most {MAX_OWN} lessons in addition to the built-in ones"
            ));
        }
        for path in paths.iter().map(|path| jangada_text::expand_home(path)) {
            let with_path = |why: String| format!("{}: {why}", jangada_text::name(&path));
            let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
            let text = jangada_text::read(&path, Lesson::MAX_BYTES as u64);
            let text = text.map_err(|error| with_path(error.to_string()))?;
            Lesson::parse(&name, &text).and_then(|lesson| lesson.try_setup()).map_err(with_path)?;
            if lessons.iter().any(|other| other.name.eq_ignore_ascii_case(&name)) {
                return Err(with_path(
                    "another lesson has this name: rename one of them".to_owned(),
                ));
            }
            let text = if exam { Lesson::for_exam(&text) } else { text };
            lessons.push(LessonFile { name, text });
        }
        let name = lessons.first().map(|it| it.name.clone()).unwrap_or_default();
        Ok(Self(Some(Kind::Scenario(Given { name, lessons, ..Given::default() }))))
    }

    /// Creates a subject that shows a running cluster of real servers, read-only.
    ///
    /// # Errors
    /// Returns the reason if none of the servers responds.
    pub fn cluster(options: Options) -> Result<Self, String> {
        ClusterEngine::new(options.clone()).check()?;
        Ok(Self(Some(Kind::Cluster(options))))
    }

    /// Creates a subject that replays the black box recordings in these data directories.
    ///
    /// # Errors
    /// Returns the reason if the recordings cannot be replayed.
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
            Some(Kind::Exercise(prepare)) => {
                let (name, text) = prepare();
                let given = Given { name, text, ..Given::default() };
                Box::new(SandboxEngine::new(Some(given), Limits::DEFAULT))
            }
            Some(Kind::Cluster(options)) => Box::new(ClusterEngine::new(options)),
            Some(Kind::Recordings(incident)) => Box::new(RecordingEngine::new(incident)),
        }
    }
}

/// Returns the sandbox of an exercise. `prepare` runs on each tab's thread. It makes that thread's
/// sandboxes run the student's program as their servers, and returns the name and the text of the
/// scenario.
pub fn exercise_subject(
    prepare: impl Fn() -> (String, String) + Send + Sync + RefUnwindSafe + 'static,
) -> Subject {
    Subject(Some(Kind::Exercise(Arc::new(prepare))))
}
